//! Reads and assigns the numbers of a [`RowNumbering`], in stored rows and in rows that are being written.

use bytes::Bytes;
use ilmenite_catalog::{Catalog, RowNumbering, TableId, TableInfo};
use ilmenite_codec::row::{Cell, RowWriter};
use ilmenite_codec::{ColumnCodec, HandleRef, RowView};
use ilmenite_error::Error as SqlError;
use ilmenite_types::{Datum, TypeCode};

use crate::change::RowChange;
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;

/// The column that a job fills with row numbers.
pub struct NumberColumn {
    pub numbering: RowNumbering,
    table: TableId,
    pub name: String,
    offset: usize,
    codec: ColumnCodec,
    /// Converts a number to a value of the column's type.
    to_datum: fn(u64) -> Datum,
    max_number: u64,
    /// Whether 0 is a number, as in a column that an undo restores. Only NULL is then replaced.
    keeps_zero: bool,
    /// Whether the column replaces an existing one that becomes AUTO_INCREMENT. Statements then supply
    /// numbers too, as values of that column.
    pub is_shadow: bool,
}

/// A reader of the numbers that stored rows have before a scan numbers them.
pub struct NumberReader {
    pub column: NumberColumn,
    /// The conversion that gives a row its value in a shadow column.
    conversion: RowExtender,
    converted: Vec<u8>,
}

impl NumberReader {
    /// Returns `None` if the table's rows are not being numbered.
    pub fn for_table(table: &TableInfo) -> Result<Option<NumberReader>> {
        let Some(column) = NumberColumn::for_table(table)? else {
            return Ok(None);
        };
        let conversion = RowExtender::for_validation(table, |other| other.id == column.numbering.column)?;
        Ok(Some(NumberReader {
            // The numbers of an earlier attempt must not count as values of the original column.
            conversion: match column.fills_gaps() {
                true => conversion.recomputing_shadows(),
                false => conversion,
            },
            column,
            converted: Vec::new(),
        }))
    }

    /// Returns the number of a stored row, if it has one.
    pub fn read(&mut self, row: &[u8], handle: HandleRef<'_>) -> Result<Option<u64>> {
        match self.conversion.extend(row, handle, &mut self.converted) {
            // The row must not get a number, because the job's rewrite has to report its value.
            Err(Error::Expression(_)) => Ok(Some(0)),
            converted => self.column.read(converted?),
        }
    }
}

/// Returns the number that a value stands for. A negative value counts as 0, because it is below all numbers.
fn to_row_number(value: &Datum, keeps_zero: bool) -> Option<u64> {
    match *value {
        Datum::Int(number) if number != 0 => Some(u64::try_from(number).unwrap_or(0)),
        Datum::UInt(number) if number != 0 => Some(number),
        Datum::Float(number) if number != 0.0 => Some(number.ceil() as u64),
        Datum::Double(number) if number != 0.0 => Some(number.ceil() as u64),
        Datum::Null => None,
        _ => keeps_zero.then_some(0),
    }
}

impl NumberColumn {
    /// Returns `None` if the table's rows are not being numbered.
    pub fn for_table(table: &TableInfo) -> Result<Option<NumberColumn>> {
        let Some(numbering) = table.row_numbering else {
            return Ok(None);
        };
        let missing = || {
            Error::Damaged(format!(
                "table {} lacks the column that is being numbered",
                table.name
            ))
        };
        let column = table.column_by_id(numbering.column).ok_or_else(missing)?;
        let (ty, rules) = (&column.field_type, column.generated.pending_rules);
        let (to_datum, max_number): (fn(u64) -> Datum, u64) = match ty.tp {
            TypeCode::Float => (|number| Datum::Float(number as f32), 1 << f32::MANTISSA_DIGITS),
            TypeCode::Double => (|number| Datum::Double(number as f64), 1 << f64::MANTISSA_DIGITS),
            _ if ty.is_unsigned() => (Datum::UInt, ty.integer_range().1),
            _ => (|number| Datum::Int(number as i64), ty.integer_range().1),
        };
        Ok(Some(NumberColumn {
            numbering,
            table: table.id,
            name: column.name.original.clone(),
            offset: column.offset,
            codec: ColumnCodec::new(ty)?,
            to_datum,
            max_number,
            keeps_zero: table.restored_from(column.id).is_some()
                || (rules.numbers_nulls && !rules.numbers_zeros),
            is_shadow: rules.numbers_nulls,
        }))
    }

    /// Returns whether a scan gives a row the number after the greatest one among the preceding rows, as
    /// MySQL does for an existing column. Otherwise the new numbers follow those of all rows.
    pub fn fills_gaps(&self) -> bool {
        self.is_shadow && !self.numbering.writers_allocate
    }

    /// Returns whether a job replaces `value` with a number.
    pub(crate) fn replaces(&self, value: &Datum) -> bool {
        to_row_number(value, self.keeps_zero).is_none()
    }

    /// Returns the number of a stored row, if it has one.
    pub(crate) fn read(&self, row: &[u8]) -> Result<Option<u64>> {
        Ok(match RowView::new(row)?.find(self.numbering.column)? {
            Cell::Value(cell) => to_row_number(
                &self.codec.decode_cell(cell, &Bytes::new(), None)?,
                self.keeps_zero,
            ),
            Cell::Null | Cell::Missing => None,
        })
    }

    /// Replaces `out` with the stored row `row`, numbered `number`. All other cells are preserved.
    pub fn write(&self, row: &[u8], number: u64, writer: &mut RowWriter, out: &mut Vec<u8>) -> Result<()> {
        let (column_id, mut pending) = (self.numbering.column, Some((self.to_datum)(number)));
        let mut put_number = |writer: &mut RowWriter| match pending.take() {
            Some(value) => writer.value(column_id as u32, |data| {
                self.codec.encode_cell(&value, None, data)
            }),
            None => Ok(()),
        };
        writer.clear();
        for cell in RowView::new(row)?.cells() {
            match cell? {
                (id, _) if id == column_id => {}
                (id, Cell::Value(bytes)) => {
                    if id > column_id {
                        put_number(writer)?;
                    }
                    writer.value(id as u32, |data| {
                        data.extend_from_slice(bytes);
                        Ok(())
                    })?;
                }
                (id, Cell::Null | Cell::Missing) => writer.null(id as u32),
            }
        }
        put_number(writer)?;
        out.clear();
        writer.finish(out);
        Ok(())
    }

    /// Fails with error 1264 unless the `count` numbers after `last` fit the column's type.
    pub fn check_fit(&self, last: u64, count: u64) -> Result<()> {
        match self.max_number.saturating_sub(last) {
            left if left < count => Err(SqlError::out_of_range(&self.name, left + 1).into()),
            _ => Ok(()),
        }
    }

    /// Reserves `count` consecutive numbers, and returns the number that precedes them.
    pub async fn reserve(&self, catalog: &Catalog, count: u64) -> Result<u64> {
        let last = catalog
            .alloc_row_numbers(self.table, count)
            .await
            .map_err(SqlError::from)?
            - 1;
        self.check_fit(last, count).map(|()| last)
    }

    /// Ensures that the numbers that are reserved from now on are greater than `used`.
    pub async fn skip_past(&self, catalog: &Catalog, used: u64) -> Result<()> {
        Ok(catalog
            .raise_row_numbers(self.table, used)
            .await
            .map_err(SqlError::from)?)
    }

    /// Returns, for each change whose new row lacks a number, the row's values with a new number.
    pub(crate) async fn number_changes(
        &self,
        catalog: Option<&Catalog>,
        changes: &[RowChange<'_>],
    ) -> Result<Vec<Option<Vec<Datum>>>> {
        let values = changes
            .iter()
            .filter_map(|change| change.new?.datums.get(self.offset));
        let greatest = values
            .filter_map(|value| to_row_number(value, self.keeps_zero))
            .max();
        if let Some((catalog, used)) = catalog.zip(greatest).filter(|_| self.is_shadow) {
            self.skip_past(catalog, used).await?;
        }
        let unnumbered = |change: &RowChange<'_>| {
            let datums = change.new?.datums;
            (self.numbering.writers_allocate && self.replaces(datums.get(self.offset)?))
                .then(|| datums.to_vec())
        };
        let mut rows: Vec<_> = changes.iter().map(unnumbered).collect();
        let count = rows.iter().flatten().count() as u64;
        if count > 0 {
            let missing = || Error::Bug("cannot number a written row without the catalog".into());
            let last = self.reserve(catalog.ok_or_else(missing)?, count).await?;
            for (row, ordinal) in rows.iter_mut().flatten().zip(1..) {
                row[self.offset] = (self.to_datum)(last + ordinal);
            }
        }
        Ok(rows)
    }
}
