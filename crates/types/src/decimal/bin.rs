//! The sortable binary form of MySQL's decimals, as rows, index keys and JSON hold it.
//!
//! Digits are packed in groups of nine to four bytes, counted from the point outwards, a shorter group at either end
//! to as few bytes as hold it. The first bit is flipped, and a negative number is inverted throughout, so that
//! numbers of one (precision, scale) sort as their bytes.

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
    /// Of numbers that fit 64 bits: the bytes of a cell, and its groups, which are three at most.
    short: Option<(usize, [Group; 3])>,
}

/// Where in a cell a group of digits is: in the four bytes from `at` on, above `shift` bits.
#[derive(Debug, Clone, Copy)]
struct Group {
    at: usize,
    shift: usize,
    mask: u32,
    /// The bit that is flipped, of the first.
    flipped: u32,
    /// 10 to the power of its digits.
    base: u32,
}

impl Group {
    /// Of no digits.
    const NONE: Group = Group {
        at: 0,
        shift: 0,
        mask: 0,
        flipped: 0,
        base: 1,
    };

    /// The bytes of a cell whose groups have so many digits each, and the groups. `None`: it has fewer than four.
    fn all(digits: impl Iterator<Item = usize>) -> Option<(usize, [Group; 3])> {
        let (mut groups, mut end) = ([Group::NONE; 3], 2usize);
        for (nth, digits) in digits.filter(|digits| *digits > 0).enumerate() {
            let size = GROUP_BYTES[digits];
            end += size;
            *groups.get_mut(nth)? = Group {
                at: end.max(4) - 4,
                shift: 8 * (end.max(4) - end),
                mask: u32::MAX >> (32 - 8 * size),
                flipped: if nth == 0 { 0x80 << (8 * (size - 1)) } else { 0 },
                base: POWERS[digits],
            };
        }
        (end >= 4).then_some((end, groups))
    }
}

impl SmallDecimals {
    /// `None` where the numbers may be longer.
    pub fn new(precision: u8, scale: u8) -> Option<SmallDecimals> {
        bin_size(precision, scale)
            .ok()
            .filter(|_| precision <= SMALL_PRECISION)?;
        let (int, frac) = (usize::from(precision - scale), usize::from(scale));
        let (front, whole, end) = (int % GROUP, int / GROUP + frac / GROUP, frac % GROUP);
        let digits = [front]
            .into_iter()
            .chain(std::iter::repeat_n(GROUP, whole))
            .chain([end]);
        Some(SmallDecimals {
            precision,
            scale,
            front,
            whole,
            end,
            short: Group::all(digits).filter(|_| precision <= 18),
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
        let unscaled = match &self.short {
            Some((len, groups)) if cell.len() == *len => {
                let inverted = if negative { u32::MAX } else { 0 };
                let mut small = 0u64;
                for group in groups {
                    let word = u32::from_be_bytes(*cell.get(group.at..)?.first_chunk::<4>()?) ^ inverted;
                    let number = ((word >> group.shift) ^ group.flipped) & group.mask;
                    if number >= group.base {
                        return None;
                    }
                    small = small * u64::from(group.base) + u64::from(number);
                }
                i128::from(small)
            }
            _ => self.magnitude(body, negative)?,
        };
        Some(if negative { -unscaled } else { unscaled })
    }

    /// Of however many groups.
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
