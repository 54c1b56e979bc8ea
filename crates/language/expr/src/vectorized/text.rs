//! Vectorized string operations, which allocate once for a batch.
//!
//! They raise no error or warning. If a row might, they decline the batch, which is then evaluated row by row.

use std::sync::Arc;

use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::column::{StringVector, Values};
use ilmenite_types::{Column, Datum, JsonPath, TypeCode};

use super::Batch;
use crate::func::string::{LetterCase, part};
use crate::node::{Expr, Op};

/// The size up to which the results for one batch are collected in a buffer, without a memory reservation.
const MAX_RESULT_BYTES: usize = super::UNRESERVED_TEXT_BYTES as usize;

/// An operation on one operand whose other parameters are constant. Its result is at most a few times as long
/// as the operand.
pub(super) enum TextOperation {
    /// SUBSTRING or LEFT.
    Part { start: i64, count: i64 },
    /// LOWER or UPPER.
    Case(LetterCase),
    /// `document ->> path`, for a path that matches at most one value.
    Member(JsonPath),
    /// COLLATE, or a cast that changes no string of at most `max_bytes`.
    Unchanged { max_bytes: usize },
}

impl Expr {
    /// Returns the expression as an operation and its operand, if it has a vectorized implementation.
    pub(super) fn text_operation(&self) -> Option<(TextOperation, &Expr)> {
        let int = |arg: &Expr| match arg.const_value() {
            Some(Datum::Int(number)) => Some(*number),
            _ => None,
        };
        let part = |start, count| TextOperation::Part { start, count };
        let operand = self.args.first()?;
        let is_text = !operand.ty.collation.is_binary();
        let operation = match &self.op {
            Op::Func(def) => match (def.name, &self.args[1..]) {
                ("JSON_UNQUOTE", []) => return operand.json_member(),
                ("LEFT", [count]) => part(1, int(count)?),
                ("SUBSTRING" | "SUBSTR", [start]) => part(int(start)?, i64::MAX),
                ("SUBSTRING" | "SUBSTR" | "MID", [start, count]) => part(int(start)?, int(count)?),
                ("LOWER" | "LCASE", []) if is_text => TextOperation::Case(LetterCase::Lower),
                ("UPPER" | "UCASE", []) if is_text => TextOperation::Case(LetterCase::Upper),
                _ => return None,
            },
            Op::Collate => TextOperation::Unchanged {
                max_bytes: usize::MAX,
            },
            Op::Cast { target, .. } => match &**target {
                CastTarget::Char { length, charset }
                    if is_text && charset.holds_all_of(operand.ty.charset()) =>
                {
                    let max_bytes = length.unwrap_or(usize::MAX);
                    TextOperation::Unchanged { max_bytes }
                }
                _ => return None,
            },
            _ => return None,
        };
        operand.ty.is_string().then_some((operation, operand))
    }

    fn json_member(&self) -> Option<(TextOperation, &Expr)> {
        let (Op::Func(def), [document, path]) = (&self.op, &self.args[..]) else {
            return None;
        };
        let Some(Datum::Bytes(path)) = path.const_value().filter(|_| def.name == "JSON_EXTRACT") else {
            return None;
        };
        let path = JsonPath::parse(std::str::from_utf8(path).ok()?).ok()?;
        let is_plain = document.ty.tp == TypeCode::Json && !path.is_multiple();
        is_plain.then_some((TextOperation::Member(path), document))
    }

    /// Evaluates a chain of string operations on a column. Returns `None` for any other expression.
    pub(super) fn text_column(&self, batch: &Batch, rows: &[u32], ctx: &EvalContext) -> Option<Arc<Column>> {
        if let Op::Column { slot, .. } = self.op {
            return batch.selected(slot, rows);
        }
        let (operation, operand) = self.text_operation()?;
        let column = operand.text_column(batch, rows, ctx)?;
        let max_bytes = MAX_RESULT_BYTES.min(usize::try_from(ctx.max_allowed_packet).unwrap_or(usize::MAX));
        let (texts, nulls) = match (operation, &column.values) {
            (TextOperation::Part { start, count }, Values::Text(texts)) => {
                let is_binary = operand.ty.collation.is_binary();
                (parts(texts, is_binary, start, count), column.nulls().to_vec())
            }
            (TextOperation::Case(case), Values::Text(texts)) => {
                let charset = self.ty.charset();
                let converted = collect(rows.len(), max_bytes, |at, out| {
                    case.append(texts.get(at), charset, out);
                    Some(())
                });
                (converted?, column.nulls().to_vec())
            }
            (TextOperation::Member(path), Values::Datums(documents)) => members(documents, &path, max_bytes)?,
            (TextOperation::Unchanged { max_bytes }, Values::Text(texts)) => {
                let fits = |(start, end): &(u32, u32)| (end - start) as usize <= max_bytes;
                return texts.places.iter().all(fits).then(|| column.clone());
            }
            _ => return None,
        };
        Some(Arc::new(Column::with_nulls(Values::Text(texts), nulls)))
    }
}

/// Returns substrings as slices of the same buffer.
fn parts(texts: &StringVector, is_binary: bool, start: i64, count: i64) -> StringVector {
    let place = |at: usize| {
        let part = part(texts.get(at), is_binary, start, count);
        let begin = texts.places[at].0;
        (begin + part.start as u32, begin + part.end as u32)
    };
    StringVector {
        data: texts.data.clone(),
        places: (0..texts.places.len()).map(place).collect(),
    }
}

/// Returns the unquoted value at `path` in each document, and the NULL flags.
fn members(documents: &[Datum], path: &JsonPath, max_bytes: usize) -> Option<(StringVector, Vec<bool>)> {
    let mut nulls = Vec::new();
    let texts = collect(documents.len(), max_bytes, |at, out| {
        let member = match &documents[at] {
            Datum::Json(document) => document.root().find(path),
            Datum::Null => None,
            _ => return None,
        };
        match member.map(|member| member.string_bytes().ok_or(member)) {
            Some(Ok(text)) => out.extend_from_slice(text),
            Some(Err(other)) => out.extend_from_slice(other.unquoted().as_bytes()),
            None => {
                nulls.resize(documents.len(), false);
                nulls[at] = true;
            }
        }
        Some(())
    })?;
    Some((texts, nulls))
}

/// Collects the strings that `append` writes for each row. Returns `None` if they exceed `max_bytes` together.
fn collect(
    rows: usize,
    max_bytes: usize,
    mut append: impl FnMut(usize, &mut Vec<u8>) -> Option<()>,
) -> Option<StringVector> {
    let (mut data, mut places) = (Vec::with_capacity(rows * 32), Vec::with_capacity(rows));
    for at in 0..rows {
        let start = data.len();
        append(at, &mut data)?;
        if data.len() > max_bytes {
            return None;
        }
        places.push((start as u32, data.len() as u32));
    }
    let data = data.into();
    Some(StringVector { data, places })
}
