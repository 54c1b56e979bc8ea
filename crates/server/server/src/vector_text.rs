//! Converts the vectors of a result to text, which TiDB's clients expect. `positions` lists their columns.

use std::borrow::Cow;
use std::sync::Arc;

use ilmenite_executor::Row;
use ilmenite_plan::ResultColumn;
use ilmenite_types::{Datum, FieldType, TypeCode};
use ilmenite_vector::Vector;

pub(crate) fn columns(columns: &Arc<[ResultColumn]>, positions: &[usize]) -> Arc<[ResultColumn]> {
    let mut converted = columns.clone();
    for at in positions {
        Arc::make_mut(&mut converted)[*at].field_type = FieldType::new(TypeCode::MediumBlob);
    }
    converted
}

pub(crate) fn row<'r>(row: &'r Row, positions: &[usize]) -> Cow<'r, Row> {
    let mut converted = Cow::Borrowed(row);
    for at in positions {
        if let Datum::Bytes(stored) = &row[*at]
            && let Some(vector) = Vector::new(stored)
        {
            converted.to_mut()[*at] = Datum::text(vector.to_exact_text());
        }
    }
    converted
}
