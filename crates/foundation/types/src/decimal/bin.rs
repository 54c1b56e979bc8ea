//! Implements MySQL's order-preserving binary format for decimals, which rows, index keys and JSON use.
//!
//! Digits are grouped in nines, counting outwards from the decimal point, and each full group takes four
//! bytes. A shorter group at either end takes as few bytes as it needs. The first bit is flipped, and all
//! bits of a negative number are inverted. Numbers of the same precision and scale therefore sort by their
//! bytes.

use std::ops::Range;

use ethnum::{I256, U256};

use super::convert::{DIGITS_LEN, digits};
use super::{Decimal, MAX_PRECISION, MAX_SCALE};
use crate::{Error, Result};

const GROUP: usize = 9;
/// The number of bytes needed for a group of n digits, indexed by n.
const GROUP_BYTES: [usize; GROUP + 1] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

/// Returns the size in bytes of a binary DECIMAL(`precision`,`scale`).
pub fn bin_size(precision: u8, scale: u8) -> Result<usize> {
    if precision == 0 || precision > MAX_PRECISION || scale > MAX_SCALE || scale > precision {
        return Err(Error::Corrupt {
            what: "decimal",
            detail: format!("invalid precision {precision} or scale {scale}"),
        });
    }
    let (int, frac) = (usize::from(precision - scale), usize::from(scale));
    Ok(int / GROUP * 4 + GROUP_BYTES[int % GROUP] + frac / GROUP * 4 + GROUP_BYTES[frac % GROUP])
}

/// Appends `value` as a binary DECIMAL(`precision`,`scale`), rounded to the scale. Fails with `OutOfRange` if
/// the integer part does not fit.
pub fn write_bin(value: &Decimal, precision: u8, scale: u8, out: &mut Vec<u8>) -> Result<()> {
    bin_size(precision, scale)?;
    let value = value.fit(precision, scale)?;
    let mut buf = [b'0'; DIGITS_LEN];
    digits(value.unscaled.unsigned_abs(), &mut buf);
    let mut rest = &buf[DIGITS_LEN - usize::from(precision)..];
    let start = out.len();
    let mask = if value.is_negative() { 0xff } else { 0 };
    let (int, frac) = (usize::from(precision - scale), usize::from(scale));
    let mut group = |len: usize| {
        let (head, tail) = rest.split_at(len);
        rest = tail;
        let number = head.iter().fold(0u32, |n, d| n * 10 + u32::from(d - b'0'));
        let size = GROUP_BYTES[len];
        out.extend(number.to_be_bytes()[4 - size..].iter().map(|b| b ^ mask));
    };
    if int % GROUP > 0 {
        group(int % GROUP);
    }
    for _ in 0..int / GROUP + frac / GROUP {
        group(GROUP);
    }
    if frac % GROUP > 0 {
        group(frac % GROUP);
    }
    out[start] ^= 0x80;
    Ok(())
}

impl Decimal {
    /// Appends the encoding used in rows and keys: a precision byte, a scale byte and the binary decimal.
    pub fn encode(&self, precision: u8, scale: u8, out: &mut Vec<u8>) -> Result<()> {
        out.push(precision);
        out.push(scale);
        let written = write_bin(self, precision, scale, out);
        if written.is_err() {
            out.truncate(out.len() - 2);
        }
        written
    }

    /// Decodes a precision byte, a scale byte and a binary decimal from the start of `bytes`. Returns the
    /// number, its precision and the number of bytes consumed.
    pub fn decode(bytes: &[u8]) -> Result<(Decimal, u8, usize)> {
        let (precision, scale, body) = parts(bytes)?;
        let unscaled = if precision <= SMALL_PRECISION {
            I256::from(small(body, precision, scale)?)
        } else {
            let mut unscaled = U256::ZERO;
            let negative = groups(body, precision, scale, |base, number| {
                unscaled = unscaled * U256::from(base) + U256::from(number);
            })?;
            let unscaled = unscaled.as_i256();
            if negative { -unscaled } else { unscaled }
        };
        Ok((Decimal { unscaled, scale }, precision, 2 + body.len()))
    }
}

/// A fast decoder for a DECIMAL column whose values always fit in 128 bits.
#[derive(Debug, Clone, Copy)]
pub struct Decimal128Decoder {
    precision: u8,
    scale: u8,
    /// The digit groups: `front` digits in the leading partial group, `whole` full groups, and `end` digits
    /// in the trailing partial group.
    front: usize,
    whole: usize,
    end: usize,
}

impl Decimal128Decoder {
    /// Returns `None` if the type is invalid or its values may not fit in 128 bits.
    pub fn new(precision: u8, scale: u8) -> Option<Decimal128Decoder> {
        bin_size(precision, scale)
            .ok()
            .filter(|_| precision <= SMALL_PRECISION)?;
        let (int, frac) = (usize::from(precision - scale), usize::from(scale));
        Some(Decimal128Decoder {
            precision,
            scale,
            front: int % GROUP,
            whole: int / GROUP + frac / GROUP,
            end: frac % GROUP,
        })
    }

    /// Returns the faster 64-bit decoder, or `None` if the values may not fit in 64 bits.
    pub fn short(&self) -> Option<Decimal64Decoder> {
        let whole = std::iter::repeat_n(GROUP, self.whole);
        let digits = [self.front].into_iter().chain(whole).chain([self.end]);
        let mut digits = digits.filter(|digits| *digits > 0);
        let digits: [usize; 3] = std::array::from_fn(|_| digits.next().unwrap_or(0));
        let [first, second, third] = digits.map(|digits| GROUP_BYTES[digits]);
        let up = |bytes: usize| 1u64.checked_shl(64 - 8 * bytes as u32).unwrap_or(0);
        (self.precision <= SHORT_PRECISION).then(|| Decimal64Decoder {
            head: u64::from(u16::from_be_bytes([self.precision, self.scale])),
            first_end: (BYTES_BEFORE + 2 + first) as u8,
            end: (BYTES_BEFORE + 2 + first + second + third) as u8,
            first_up: up(2 + first),
            rest_up: up(second + third),
            groups: digits.map(|digits| DigitGroup {
                span: 1 << (8 * GROUP_BYTES[digits]),
                base: POWERS[digits].into(),
            }),
        })
    }

    /// Decodes a cell to its value multiplied by 10^scale. Returns `None` if the cell is corrupt or was
    /// written with a different precision or scale.
    #[inline]
    pub fn read(&self, cell: &[u8]) -> Option<i128> {
        let [precision, scale, body @ ..] = cell else {
            return None;
        };
        if (*precision, *scale) != (self.precision, self.scale) {
            return None;
        }
        let negative = body.first()? & 0x80 == 0;
        let unscaled = self.magnitude(body, negative)?;
        Some(if negative { -unscaled } else { unscaled })
    }

    fn magnitude(&self, body: &[u8], negative: bool) -> Option<i128> {
        let mut rest = body;
        let mut group = |digits: usize| -> Option<i128> {
            let size = GROUP_BYTES[digits];
            let (bytes, behind) = rest.split_at_checked(size)?;
            let mut number = bytes
                .iter()
                .fold(0u32, |number, byte| number << 8 | u32::from(*byte));
            if rest.len() == body.len() {
                number ^= 0x80 << (8 * (size - 1));
            }
            rest = behind;
            if negative {
                number ^= u32::MAX >> (32 - 8 * size);
            }
            (number < POWERS[digits]).then_some(number.into())
        };
        let mut unscaled = if self.front > 0 { group(self.front)? } else { 0 };
        for _ in 0..self.whole {
            unscaled = unscaled * i128::from(POWERS[GROUP]) + group(GROUP)?;
        }
        if self.end > 0 {
            unscaled = unscaled * i128::from(POWERS[self.end]) + group(self.end)?;
        }
        Some(unscaled)
    }
}

/// A decoder for a DECIMAL column whose values fit in 64 bits, and so have at most three digit groups. It
/// does not branch on the values.
///
/// It shifts bytes by multiplying, because a shift by a variable amount takes three times as long on x86-64.
#[derive(Debug, Clone, Copy)]
pub struct Decimal64Decoder {
    /// The precision and scale bytes that each encoded decimal starts with.
    head: u64,
    /// The end offsets of an encoded decimal's first and last digit group, measured from [`BYTES_BEFORE`]
    /// bytes before the start of the decimal.
    first_end: u8,
    end: u8,
    /// Multipliers that shift an encoded decimal's bytes to the top of a 64-bit word: `first_up` for the
    /// bytes up to `first_end`, and `rest_up` for the remaining bytes.
    first_up: u64,
    rest_up: u64,
    groups: [DigitGroup; 3],
}

/// The number of bytes that are loaded before an encoded decimal, so that even the shortest decimal fills a
/// 64-bit word.
const BYTES_BEFORE: usize = 5;

#[derive(Debug, Clone, Copy)]
struct DigitGroup {
    /// For one digit group of an encoded decimal, `span` is 256 to the power of its byte count, and `base` is
    /// 10 to the power of its digit count.
    span: u64,
    base: u64,
}

impl DigitGroup {
    /// Extracts the group's value from the top of `word`, and returns it with the remaining bytes shifted up.
    /// Returns `None` if the value is invalid.
    #[inline(always)]
    fn take(&self, word: u64) -> Option<(u64, u64)> {
        let moved = u128::from(word) * u128::from(self.span);
        let number = (moved >> 64) as u64;
        (number < self.base).then_some((number, moved as u64))
    }
}

impl Decimal64Decoder {
    /// Works like [`Decimal128Decoder::read`], for a cell that is preceded by at least five bytes in `row`.
    #[inline(always)]
    pub fn read(&self, row: &[u8], cell: Range<usize>) -> Option<i128> {
        // This slice has the same length for every decimal in the column, so the compiler need not repeat the
        // bounds checks inside it for each row.
        let bytes = row
            .get(cell.start.checked_sub(BYTES_BEFORE)?..)?
            .get(..usize::from(self.end))?;
        let before = |end: u8| Some(u64::from_be_bytes(*bytes.get(..end.into())?.last_chunk::<8>()?));
        let first = before(self.first_end)?.wrapping_mul(self.first_up);
        let rest = before(self.end)?.wrapping_mul(self.rest_up);
        if first >> 48 != self.head || cell.start - BYTES_BEFORE + bytes.len() != cell.end {
            return None;
        }
        let first = first << 16;
        // The mask is all ones for a negative number, and zero otherwise.
        let sign = !(first as i64 >> 63);
        let [of_first, of_second, of_third] = &self.groups;
        let (first, _) = of_first.take((first ^ sign as u64) & (u64::MAX >> 1))?;
        let (second, rest) = of_second.take(rest ^ sign as u64)?;
        let (third, _) = of_third.take(rest)?;
        let magnitude = (first * of_second.base + second) * of_third.base + third;
        Some((i128::from(magnitude) ^ i128::from(sign)) - i128::from(sign))
    }
}

/// The powers of ten, indexed by the number of digits in a group.
const POWERS: [u32; GROUP + 1] = [
    1,
    10,
    100,
    1_000,
    10_000,
    100_000,
    1_000_000,
    10_000_000,
    100_000_000,
    1_000_000_000,
];

/// The maximum precision whose values fit in 128 bits.
const SMALL_PRECISION: u8 = 38;
/// The maximum precision whose magnitudes fit in 64 bits.
const SHORT_PRECISION: u8 = 19;

fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "decimal",
        detail: detail.into(),
    }
}

#[inline]
fn parts(bytes: &[u8]) -> Result<(u8, u8, &[u8])> {
    let &[precision, scale, ref body @ ..] = bytes else {
        return Err(corrupt("the precision and scale bytes are missing"));
    };
    let size = bin_size(precision, scale)?;
    let body = body
        .get(..size)
        .ok_or_else(|| corrupt("the value is truncated"))?;
    Ok((precision, scale, body))
}

#[inline]
fn small(body: &[u8], precision: u8, scale: u8) -> Result<i128> {
    let mut unscaled = 0i128;
    let negative = groups(body, precision, scale, |base, number| {
        unscaled = unscaled * i128::from(base) + i128::from(number);
    })?;
    Ok(if negative { -unscaled } else { unscaled })
}

/// Calls `each` for every digit group, most significant first, with 10 to the power of the group's length and
/// the group's value. Returns whether the number is negative.
#[inline]
fn groups(body: &[u8], precision: u8, scale: u8, mut each: impl FnMut(u32, u32)) -> Result<bool> {
    let negative = body[0] & 0x80 == 0;
    let mask = if negative { 0xff } else { 0 };
    let mut at = 0;
    let mut group = |len: usize| -> Result<()> {
        let size = GROUP_BYTES[len];
        let mut number = 0u32;
        for (i, byte) in body[at..at + size].iter().enumerate() {
            let byte = if at + i == 0 { byte ^ 0x80 } else { *byte };
            number = number << 8 | u32::from(byte ^ mask);
        }
        at += size;
        let base = POWERS[len];
        if number >= base {
            return Err(corrupt("a group of digits is too large"));
        }
        each(base, number);
        Ok(())
    };
    let (int, frac) = (usize::from(precision - scale), usize::from(scale));
    if int % GROUP > 0 {
        group(int % GROUP)?;
    }
    for _ in 0..int / GROUP + frac / GROUP {
        group(GROUP)?;
    }
    if frac % GROUP > 0 {
        group(frac % GROUP)?;
    }
    Ok(negative)
}
