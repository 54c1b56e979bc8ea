//! Keys of groups.

use ilmenite_error::Result;
use ilmenite_types::{Collation, Datum};

use crate::context::EvalContext;
use crate::kernel::compare::{Comparer, is_number};
use crate::value::{self, json};

/// Appends bytes that are equal for values that compare as equal under `comparer`: for grouping, DISTINCT and hash joins.
pub fn append_group_key(
    value: &Datum,
    comparer: &Comparer,
    ctx: &EvalContext,
    out: &mut Vec<u8>,
) -> Result<()> {
    if *value == Datum::Null {
        out.push(0);
        return Ok(());
    }
    match comparer {
        Comparer::Int => append_int(value::to_i128(value, ctx)?, out),
        Comparer::Real => {
            out.push(1);
            // -0 equals 0.
            let n = value::to_f64(value, ctx)? + 0.0;
            out.extend_from_slice(&n.to_bits().to_be_bytes());
        }
        Comparer::Decimal | Comparer::IntAndText => {
            let mut value = value::to_decimal(value, ctx)?;
            if value.to_unscaled().is_none() {
                value = value.normalized();
            }
            match value.to_unscaled() {
                Some(unscaled) => append_small_decimal(unscaled, value.scale(), out),
                None => {
                    out.push(LONG_DECIMAL);
                    out.extend_from_slice(value.to_string().as_bytes());
                    out.push(0);
                }
            }
        }
        Comparer::Bytes(collation) => {
            append_text(&value::to_text(value), *collation, out);
        }
        Comparer::Time => match value::to_time(value, ctx)? {
            None if is_number(value) => append_no_time(value, ctx, out)?,
            time => {
                out.push(1);
                out.extend_from_slice(&time.map_or(0, |t| t.to_packed()).to_be_bytes());
            }
        },
        Comparer::Duration => match value::to_duration(value, ctx)? {
            None if is_number(value) => append_no_time(value, ctx, out)?,
            time => {
                out.push(1);
                out.extend_from_slice(&time.map_or(0, |d| d.micros()).to_be_bytes());
            }
        },
        Comparer::Json => {
            out.push(1);
            let start = out.len();
            out.extend_from_slice(&[0; 4]);
            json::from_datum(value)?.root().append_equal_key(out);
            let len = (out.len() - start - 4) as u32;
            out[start..start + 4].copy_from_slice(&len.to_be_bytes());
        }
    }
    Ok(())
}

/// A number that is no time equals none: only a text that is none counts as the time of zeros.
fn append_no_time(number: &Datum, ctx: &EvalContext, out: &mut Vec<u8>) -> Result<()> {
    out.push(2);
    append_group_key(number, &Comparer::Real, ctx, out)
}

/// `append_group_key` of an integer.
pub(crate) fn append_int(n: i128, out: &mut Vec<u8>) {
    let mut key = [1; 10];
    key[1] = u8::from(n < 0);
    key[2..].copy_from_slice(&(n as u64).to_be_bytes());
    out.extend_from_slice(&key);
}

/// What the key of a decimal begins with that does not fit 128 bits; others begin with their scale.
const LONG_DECIMAL: u8 = 0xff;

/// `append_group_key` of `unscaled` / 10^`scale`.
pub(crate) fn append_small_decimal(unscaled: i128, scale: u8, out: &mut Vec<u8>) {
    let (mut unscaled, mut scale) = (unscaled, scale);
    // 1.50 equals 1.5.
    while scale > 0 && unscaled % 10 == 0 {
        unscaled /= 10;
        scale -= 1;
    }
    out.push(scale + 1);
    out.extend_from_slice(&unscaled.to_be_bytes());
}

/// `append_group_key` of a string.
pub(crate) fn append_text(text: &[u8], collation: Collation, out: &mut Vec<u8>) {
    out.push(1);
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    if collation.is_bin() {
        out.extend_from_slice(collation.trimmed(text));
    } else {
        collation.sort_key(text, out);
    }
    // The length first, so that no two lists of strings run together.
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
