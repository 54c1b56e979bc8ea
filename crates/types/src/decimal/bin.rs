//! The sortable binary form of MySQL's decimals, as rows, index keys and JSON hold it.
//!
//! Digits are packed in groups of nine to four bytes, counted from the point outwards, a shorter group at either end
//! to as few bytes as hold it. The first bit is flipped, and a negative number is inverted throughout, so that
//! numbers of one (precision, scale) sort as their bytes.

use std::ops::Range;

use ethnum::{I256, U256};

use super::convert::{DIGITS_LEN, digits};
use super::{Decimal, MAX_PRECISION, MAX_SCALE};
use crate::{Error, Result};

const GROUP: usize = 9;
/// Bytes that hold a group of n digits.
const GROUP_BYTES: [usize; GROUP + 1] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

/// Bytes of the binary form of a DECIMAL(`precision`,`scale`).
pub fn bin_size(precision: u8, scale: u8) -> Result<usize> {
    if precision == 0 || precision > MAX_PRECISION || scale > MAX_SCALE || scale > precision {
        return Err(Error::Corrupt {
            what: "decimal",
            detail: format!("precision {precision}, scale {scale}"),
        });
    }
    let (int, frac) = (usize::from(precision - scale), usize::from(scale));
    Ok(int / GROUP * 4 + GROUP_BYTES[int % GROUP] + frac / GROUP * 4 + GROUP_BYTES[frac % GROUP])
}

/// Appends the binary form of a DECIMAL(`precision`,`scale`). The number is rounded to the scale; `OutOfRange` when
/// its integer part does not fit.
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
    /// Appends `precision, scale, binary form`, which is how rows and keys hold decimals.
    pub fn encode(&self, precision: u8, scale: u8, out: &mut Vec<u8>) -> Result<()> {
        out.push(precision);
        out.push(scale);
        let written = write_bin(self, precision, scale, out);
        if written.is_err() {
            out.truncate(out.len() - 2);
        }
        written
    }

    /// Reads `precision, scale, binary form` from the start of `bytes`; returns the number, its precision and the
    /// bytes used.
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

/// Reads the cells of one column, whose numbers fit 128 bits for certain.
#[derive(Debug, Clone, Copy)]
pub struct SmallDecimals {
    precision: u8,
    scale: u8,
    /// Digits of the short group at the front, of how many whole ones, and of the one at the end.
    front: usize,
    whole: usize,
    end: usize,
}

impl SmallDecimals {
    /// `None` where the numbers may be longer.
    pub fn new(precision: u8, scale: u8) -> Option<SmallDecimals> {
        bin_size(precision, scale)
            .ok()
            .filter(|_| precision <= SMALL_PRECISION)?;
        let (int, frac) = (usize::from(precision - scale), usize::from(scale));
        Some(SmallDecimals {
            precision,
            scale,
            front: int % GROUP,
            whole: int / GROUP + frac / GROUP,
            end: frac % GROUP,
        })
    }

    /// `None` where the numbers may not fit 64 bits.
    pub fn short(&self) -> Option<ShortDecimals> {
        let whole = std::iter::repeat_n(GROUP, self.whole);
        let digits = [self.front].into_iter().chain(whole).chain([self.end]);
        let mut digits = digits.filter(|digits| *digits > 0);
        let digits: [usize; 3] = std::array::from_fn(|_| digits.next().unwrap_or(0));
        let [first, second, third] = digits.map(|digits| GROUP_BYTES[digits]);
        let up = |bytes: usize| 1u64.checked_shl(64 - 8 * bytes as u32).unwrap_or(0);
        (self.precision <= SHORT_PRECISION).then(|| ShortDecimals {
            head: u64::from(u16::from_be_bytes([self.precision, self.scale])),
            first_end: (BYTES_BEFORE + 2 + first) as u8,
            end: (BYTES_BEFORE + 2 + first + second + third) as u8,
            first_up: up(2 + first),
            rest_up: up(second + third),
            groups: digits.map(|digits| Group {
                span: 1 << (8 * GROUP_BYTES[digits]),
                base: POWERS[digits].into(),
            }),
        })
    }

    /// The number times 10^scale. `None`: it was written under another definition of the column, or is damaged.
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

/// Reads the cells of one column whose numbers fit 64 bits, without a branch that depends on them. They have three groups at most.
///
/// Bytes are moved by multiplying: a shift by what is not known when compiling takes three times as long on x86-64.
#[derive(Debug, Clone, Copy)]
pub struct ShortDecimals {
    /// Precision and scale, as a cell begins.
    head: u64,
    /// Where the first group ends, and the last, from [`BYTES_BEFORE`] a cell on.
    first_end: u8,
    end: u8,
    /// What brings the bytes up to the first of these ends to the top of a word; and those behind it.
    first_up: u64,
    rest_up: u64,
    groups: [Group; 3],
}

/// With so many the shortest cell fills a word.
const BYTES_BEFORE: usize = 5;

#[derive(Debug, Clone, Copy)]
struct Group {
    /// 256 to the power of its bytes, and 10 to that of its digits.
    span: u64,
    base: u64,
}

impl Group {
    /// Its number, from the top of a word; and the word without it.
    #[inline(always)]
    fn take(&self, word: u64) -> Option<(u64, u64)> {
        let moved = u128::from(word) * u128::from(self.span);
        let number = (moved >> 64) as u64;
        (number < self.base).then_some((number, moved as u64))
    }
}

impl ShortDecimals {
    /// As [`SmallDecimals::read`], of a cell that has five bytes or more before it in `row`.
    #[inline(always)]
    pub fn read(&self, row: &[u8], cell: Range<usize>) -> Option<i128> {
        // As long for every cell: what lies within it need not be asked each time.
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
        // All ones of a negative number.
        let sign = !(first as i64 >> 63);
        let [of_first, of_second, of_third] = &self.groups;
        let (first, _) = of_first.take((first ^ sign as u64) & (u64::MAX >> 1))?;
        let (second, rest) = of_second.take(rest ^ sign as u64)?;
        let (third, _) = of_third.take(rest)?;
        let magnitude = (first * of_second.base + second) * of_third.base + third;
        Some((i128::from(magnitude) ^ i128::from(sign)) - i128::from(sign))
    }
}

/// 10 to the power of a group's length.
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

/// Numbers of so many digits fit 128 bits.
const SMALL_PRECISION: u8 = 38;
/// And of so many 64.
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
        return Err(corrupt("no precision and scale"));
    };
    let size = bin_size(precision, scale)?;
    let body = body.get(..size).ok_or_else(|| corrupt("cut short"))?;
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

/// Hands over each group of digits, from the first: ten to the power of its length, and the number it is. Returns whether the
/// whole is negative.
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
