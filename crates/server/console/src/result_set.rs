//! Collects a statement's result as text values, up to a size that is suitable for display.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row as Values};
use ilmenite_plan::ResultColumn;
use serde_json::Value;

/// The maximum number of rows per result. Further rows are discarded.
pub(crate) const ROWS_MAX: usize = 2000;
/// The maximum size of one value in a result, in bytes. Longer values are truncated.
const VALUE_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct ResultSet {
    columns: Arc<[ResultColumn]>,
    rows: Vec<Vec<Option<String>>>,
    /// Whether rows were discarded because of `ROWS_MAX`.
    pub is_truncated: bool,
}

/// Returns whether the error is one of MySQL's access-denied errors.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(error.code, 1044 | 1045 | 1095 | 1142 | 1143 | 1227 | 1370)
}

/// A row whose values are looked up by column name.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    columns: &'a [ResultColumn],
    values: &'a [Option<String>],
}

impl ResultSet {
    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = Row<'_>> + ExactSizeIterator + Clone {
        self.rows.iter().map(|values| Row {
            columns: &self.columns,
            values,
        })
    }

    pub(crate) fn first(&self) -> Option<Row<'_>> {
        self.rows().next()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

impl<'a> Row<'a> {
    /// Returns the value, or `None` if it is NULL or the column does not exist.
    pub(crate) fn get(self, column: &str) -> Option<&'a str> {
        let at = self.columns.iter().position(|known| known.name == column)?;
        self.values.get(at)?.as_deref()
    }

    /// Returns the value, or an empty string where `get` returns `None`.
    pub(crate) fn text(self, column: &str) -> &'a str {
        self.get(column).unwrap_or_default()
    }

    /// Converts the row to a JSON object with lower-case keys, JSON numbers and RFC 3339 times.
    pub(crate) fn json(self) -> Value {
        let pairs = self.columns.iter().zip(self.values).map(|(column, text)| {
            let value = match text.as_deref() {
                None => Value::Null,
                Some(text) if column.field_type.is_string() => text.into(),
                Some(text) if column.field_type.is_time() => (text.replace(' ', "T") + "Z").into(),
                Some(text) => text.parse().map_or_else(|_| text.into(), Value::Number),
            };
            (column.name.to_lowercase(), value)
        });
        pairs.collect()
    }

    pub(crate) fn number(self, column: &str) -> Option<f64> {
        self.get(column)?.parse().ok()
    }
}

#[boxed_async]
impl ResultSink for ResultSet {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        // A procedure can send several result sets, of which the last is retained.
        *self = ResultSet {
            columns: columns.clone(),
            ..ResultSet::default()
        };
        Ok(())
    }

    async fn rows(&mut self, rows: &[Values]) -> Result<()> {
        let capacity = ROWS_MAX.saturating_sub(self.rows.len());
        self.is_truncated |= rows.len() > capacity;
        let shown = rows.iter().take(capacity).map(|row| {
            let texts = row.iter().zip(&*self.columns).map(|(value, column)| {
                let mut text = value.to_text(&column.field_type)?;
                text.truncate(VALUE_BYTES_MAX);
                // The bytes of a geometry or vector are not text, so they are shown as a hexadecimal literal.
                if column.field_type.subtype.is_some() {
                    let digits = text
                        .iter()
                        .take(VALUE_BYTES_MAX / 2 - 1)
                        .map(|byte| format!("{byte:02X}"));
                    return Some(format!("0x{}", digits.collect::<String>()));
                }
                Some(String::from_utf8_lossy(&text).into_owned())
            });
            texts.collect()
        });
        self.rows.extend(shown);
        Ok(())
    }

    async fn finish(&mut self, _: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _: &str) -> Result<()> {
        Err(Error::local_infile_disabled())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::local_infile_disabled())
    }
}
