//! Computes the handles of new rows.

use ilmenite_catalog::TableInfo;
use ilmenite_codec::{Handle, HandleEncoder, HandleLayout};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use crate::encoding::handle_layout;
use crate::error::{Error, Result};

/// The method by which a table's new rows get their handles.
pub enum HandleMaker {
    /// The handle is the integer primary key, which is the column at this position.
    Column(usize),
    /// The handle is encoded from the clustered key's columns, which are at these positions.
    Columns(Vec<usize>, HandleEncoder),
    /// The handle is built from an allocated row id.
    Generated(fn(i64) -> Handle),
}

impl HandleMaker {
    pub fn new(table: &TableInfo) -> Result<Self> {
        Ok(match (&handle_layout(table)?, table.handle_column()) {
            (_, Some(column)) => HandleMaker::Column(column.offset),
            _ if table.has_common_row_ids() => HandleMaker::Generated(Handle::common_row_id),
            (HandleLayout::Common { columns }, None) => {
                let positions = columns
                    .iter()
                    .map(|part| Some(table.column_by_id(part.id)?.offset));
                let missing =
                    || Error::Bug("a primary key column is missing from the table definition".into());
                let positions = positions.collect::<Option<_>>().ok_or_else(missing)?;
                HandleMaker::Columns(positions, HandleEncoder::new(columns)?)
            }
            _ => HandleMaker::Generated(Handle::Int),
        })
    }

    /// Returns the handle of a row with these values. `row_id` is used if the table has no clustered key.
    pub fn handle(&self, datums: &[Datum], row_id: Option<i64>, zone: Option<&TimeZone>) -> Result<Handle> {
        match self {
            HandleMaker::Column(at) => match datums.get(*at) {
                Some(Datum::Int(id)) => Ok(Handle::Int(*id)),
                Some(Datum::UInt(id)) => Ok(Handle::Int(*id as i64)),
                _ => Err(Error::Bug(
                    "the value of an integer primary key is missing or is not an integer".into(),
                )),
            },
            HandleMaker::Columns(positions, encoder) => {
                let value = |at: &usize| datums.get(*at).cloned().unwrap_or(Datum::Null);
                let values: Vec<Datum> = positions.iter().map(value).collect();
                Ok(encoder.encode(&values, zone)?)
            }
            HandleMaker::Generated(make) => {
                let missing = || {
                    Error::Bug("no row id was allocated for a row in a table without a clustered key".into())
                };
                row_id.map(make).ok_or_else(missing)
            }
        }
    }
}
