//! Bitwise operations on binary strings, which operate on the full length of the string.

use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;

use crate::arith::BitOp;
use crate::context::EvalContext;
use crate::value;

pub fn bit(op: BitOp, l: &Datum, r: &Datum, ctx: &EvalContext) -> Result<Datum> {
    if *l == Datum::Null || *r == Datum::Null {
        return Ok(Datum::Null);
    }
    let left = value::to_text(l);
    let of_pairs = |of: fn(u8, u8) -> u8| {
        let right = value::to_text(r);
        if left.len() != right.len() {
            return Err(Error::bit_operands_of_other_lengths());
        }
        Ok(left.iter().zip(&right[..]).map(|(l, r)| of(*l, *r)).collect())
    };
    let made: Vec<u8> = match op {
        BitOp::And => of_pairs(|l, r| l & r)?,
        BitOp::Or => of_pairs(|l, r| l | r)?,
        BitOp::Xor => of_pairs(|l, r| l ^ r)?,
        BitOp::Left => shifted(&left, value::to_bits(r, ctx)?, true),
        BitOp::Right => shifted(&left, value::to_bits(r, ctx)?, false),
    };
    Ok(value::of_text(made))
}

pub fn bit_not(x: &Datum) -> Datum {
    match x {
        Datum::Null => Datum::Null,
        other => value::of_text(value::to_text(other).iter().map(|b| !b).collect::<Vec<u8>>()),
    }
}

/// Shifts `bytes` by `by` bits towards the start or the end, filling with zeros.
fn shifted(bytes: &[u8], by: u64, to_start: bool) -> Vec<u8> {
    let whole = usize::try_from(by / 8).unwrap_or(usize::MAX);
    let bits = (by % 8) as u32;
    let at = |at: Option<usize>| u16::from(at.and_then(|at| bytes.get(at)).copied().unwrap_or(0));
    let moved = |i: usize| match to_start {
        true => {
            let from = i.checked_add(whole);
            let pair = at(from) << 8 | at(from.and_then(|from| from.checked_add(1)));
            (pair << bits >> 8) as u8
        }
        false => {
            let from = i.checked_sub(whole);
            let pair = at(from.and_then(|from| from.checked_sub(1))) << 8 | at(from);
            (pair >> bits) as u8
        }
    };
    (0..bytes.len()).map(moved).collect()
}
