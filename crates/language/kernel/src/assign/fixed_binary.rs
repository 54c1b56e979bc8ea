//! Converts values for UUID, INET4 and INET6 columns.

use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, FieldType, FixedBinaryType};

use super::ColumnConverter;
use crate::value;

impl ColumnConverter<'_> {
    pub(super) fn fixed_binary(
        &self,
        kind: FixedBinaryType,
        value: &Datum,
        from: &FieldType,
    ) -> Result<Datum> {
        if let Some(converted) = value::to_fixed_binary(value, from, kind) {
            return Ok(converted);
        }
        let (text, row) = (value::shown(&value::to_text(value)), self.ctx.row_number());
        self.ctx.lossy(Error::incorrect_time_for_column(
            kind.name(),
            text,
            self.column,
            row,
        ))?;
        Ok(if self.ty.is_not_null() {
            Datum::implicit_default(self.ty)
        } else {
            Datum::Null
        })
    }
}
