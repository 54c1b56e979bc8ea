//! Builds the result of `GROUP_CONCAT` from the collected strings.

use std::cmp::Ordering;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::Datum;

use super::call::AggregateCall;

/// Returns the length of `text` as counted against `group_concat_max_len`: in bytes of the result's character
/// set, which may differ from the internal encoding.
pub(super) fn length(text: &[u8], call: &AggregateCall) -> usize {
    call.field_type().charset().encode(text).len()
}

/// Returns the longest prefix of `text` that consists of whole characters and fits in `room` bytes.
fn fitting<'t>(text: &'t [u8], mut room: usize, call: &AggregateCall) -> &'t [u8] {
    if call.field_type().collation.is_binary() {
        return &text[..room.min(text.len())];
    }
    let mut end = 0;
    for character in text.chunk_by(|_, next| *next & 0xC0 == 0x80) {
        let Some(left) = room.checked_sub(length(character, call)) else {
            break;
        };
        room = left;
        end += character.len();
    }
    &text[..end]
}

/// Sorts the strings by their `ORDER BY` keys, joins them, and truncates the result to
/// `group_concat_max_len`.
pub(super) fn finish(
    mut pieces: Vec<(Vec<Datum>, Bytes)>,
    call: &AggregateCall,
    ctx: &EvalContext,
) -> Result<Datum> {
    if pieces.is_empty() {
        return Ok(Datum::Null);
    }
    if !call.order_by.is_empty() {
        let comparers: Vec<(Comparer, bool)> = call
            .order_by
            .iter()
            .map(|(key, descending)| (Comparer::for_type(key.field_type()), *descending))
            .collect();
        let mut failed = None;
        pieces.sort_by(|(l, _), (r, _)| {
            for ((comparer, descending), (l, r)) in comparers.iter().zip(l.iter().zip(r)) {
                match comparer.sort_order(l, r, ctx) {
                    Ok(Ordering::Equal) => {}
                    Ok(order) => return if *descending { order.reverse() } else { order },
                    Err(e) => failed = Some(e),
                }
            }
            Ordering::Equal
        });
        if let Some(e) = failed {
            return Err(e);
        }
    }
    let mut room = usize::try_from(ctx.group_concat_max_len).unwrap_or(usize::MAX);
    let mut out: Vec<u8> = Vec::new();
    for (at, (_, text)) in pieces.iter().enumerate() {
        let separator: &[u8] = if at > 0 { call.separator.as_bytes() } else { &[] };
        for part in [separator, &text[..]] {
            let Some(left) = room.checked_sub(length(part, call)) else {
                out.extend_from_slice(fitting(part, room, call));
                ctx.lossy(Error::cut_value_group_concat(at + 1))?;
                return Ok(Datum::Bytes(out.into()));
            };
            room = left;
            out.extend_from_slice(part);
        }
    }
    Ok(Datum::Bytes(out.into()))
}
