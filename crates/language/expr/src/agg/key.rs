//! Encodes values as hash keys for grouping, DISTINCT and hash joins.

use ilmenite_error::Result;
use ilmenite_kernel::compare::{Comparer, is_number};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::value::{self, json};
use ilmenite_types::{Collation, Datum};

/// Appends the hash key of `value` to `out`. Values that are equal under `comparer` produce identical bytes.
/// Used for grouping, DISTINCT and hash joins.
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
            // Adding 0.0 turns -0.0 into 0.0, so that both get the same key.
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

/// Appends the group key of a number that is compared as a date or time but is not a valid one. The key is
/// that of a double, because such a number equals no date or time. An invalid string, in contrast, compares
/// as the zero date or time.
fn append_no_time(number: &Datum, ctx: &EvalContext, out: &mut Vec<u8>) -> Result<()> {
    out.push(2);
    append_group_key(number, &Comparer::Real, ctx, out)
}

/// Appends the key that `append_group_key` produces for an integer.
pub(crate) fn append_int(n: i128, out: &mut Vec<u8>) {
    let mut key = [1; 10];
    key[1] = u8::from(n < 0);
    key[2..].copy_from_slice(&(n as u64).to_be_bytes());
    out.extend_from_slice(&key);
}

/// The first key byte of a decimal that does not fit in 128 bits. The keys of other decimals start with their
/// scale plus one.
const LONG_DECIMAL: u8 = 0xff;

/// Appends the key that `append_group_key` produces for the decimal `unscaled` / 10^`scale`.
pub(crate) fn append_small_decimal(unscaled: i128, scale: u8, out: &mut Vec<u8>) {
    let (mut unscaled, mut scale) = (unscaled, scale);
    // Strip trailing zeros, so that 1.50 and 1.5 get the same key.
    while scale > 0 && unscaled % 10 == 0 {
        unscaled /= 10;
        scale -= 1;
    }
    out.push(scale + 1);
    out.extend_from_slice(&unscaled.to_be_bytes());
}

/// Appends the key that `append_group_key` produces for a string.
pub(crate) fn append_text(text: &[u8], collation: Collation, out: &mut Vec<u8>) {
    out.push(1);
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    if collation.is_bin() {
        out.extend_from_slice(collation.trimmed(text));
    } else {
        collation.sort_key(text, out);
    }
    // The length prefix keeps multi-column keys unambiguous: ('a', 'bc') must differ from ('ab', 'c').
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
