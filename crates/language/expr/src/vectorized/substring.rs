//! Vectorized substring functions. The results are slices of the input buffer, so no bytes are copied.

use ilmenite_types::column::{StringVector, Values};
use ilmenite_types::{Column, Datum};

use super::Batch;
use crate::func::string::part;
use crate::node::{Expr, Op};

impl Expr {
    /// Evaluates SUBSTRING or LEFT of a column with constant position and length. Returns `None` for any
    /// other call.
    pub(super) fn parts_of_texts(&self, function: &str, batch: &Batch, rows: &[u32]) -> Option<Column> {
        let int = |arg: &Expr| match arg.const_value() {
            Some(Datum::Int(number)) => Some(*number),
            _ => None,
        };
        let (text, start, count) = match (function, &self.args[..]) {
            ("LEFT", [text, count]) => (text, 1, int(count)?),
            ("SUBSTRING" | "SUBSTR", [text, start]) => (text, int(start)?, i64::MAX),
            ("SUBSTRING" | "SUBSTR" | "MID", [text, start, count]) => (text, int(start)?, int(count)?),
            _ => return None,
        };
        let Op::Column { slot, .. } = text.op else {
            return None;
        };
        let column = batch
            .columns
            .get(slot)?
            .as_ref()
            .filter(|_| text.ty.is_string())?
            .take(rows);
        let Values::Text(texts) = &column.values else {
            return None;
        };
        let place = |at: usize| {
            let part = part(texts.get(at), text.ty.collation.is_binary(), start, count);
            let begin = texts.places[at].0;
            (begin + part.start as u32, begin + part.end as u32)
        };
        let parts = StringVector {
            data: texts.data.clone(),
            places: (0..rows.len()).map(place).collect(),
        };
        Some(Column::with_nulls(Values::Text(parts), column.nulls().to_vec()))
    }
}
