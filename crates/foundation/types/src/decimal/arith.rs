//! Implements decimal arithmetic, with MySQL's rules for the scale of the result.

use ethnum::{I256, U256};

use super::wide::U512;
use super::{Decimal, MAX_SCALE, digit_count, div_round, out_of_range, pow10};
use crate::Result;

impl Decimal {
    /// Returns the sum, at the larger of the two scales.
    pub fn checked_add(&self, other: &Decimal) -> Result<Decimal> {
        let (a, b, scale) = aligned(self, other)?;
        Decimal::fitted(a.checked_add(b).ok_or_else(out_of_range)?, scale)
    }

    /// Returns the difference, at the larger of the two scales.
    pub fn checked_sub(&self, other: &Decimal) -> Result<Decimal> {
        self.checked_add(&other.negated())
    }

    /// Returns the product. Its scale is the sum of the two scales, capped at 30.
    pub fn checked_mul(&self, other: &Decimal) -> Result<Decimal> {
        let scale = u32::from(self.scale) + u32::from(other.scale);
        if let Some(product) = self.unscaled.checked_mul(other.unscaled) {
            return Decimal::fitted(product, scale);
        }
        // The product overflows 256 bits, but most digits may be fractional. Compute it in 512 bits and drop
        // the fractional digits that cannot be kept.
        let int_digits = u32::from(self.int_digits()) + u32::from(other.int_digits());
        let keep = scale
            .min(u32::from(MAX_SCALE))
            .min(75u32.saturating_sub(int_digits));
        let wide = U512::product(self.unscaled.unsigned_abs(), other.unscaled.unsigned_abs());
        let (quotient, remainder) = wide
            .div_rem(pow10(scale - keep).unsigned_abs())
            .ok_or_else(out_of_range)?;
        let magnitude = round_up_half(quotient, remainder, pow10(scale - keep).unsigned_abs());
        signed(magnitude, self.is_negative() != other.is_negative(), keep)
    }

    /// Returns the quotient truncated to `scale` fractional digits, or `None` if `other` is zero. If `scale`
    /// exceeds 30, the quotient is rounded to 30 digits instead.
    ///
    /// The caller chooses the scale, because a division inside a larger expression needs more digits than it
    /// would display. MySQL computes with at least 9 fractional digits.
    pub fn div_to_scale(&self, other: &Decimal, scale: u8) -> Result<Option<Decimal>> {
        if other.is_zero() {
            return Ok(None);
        }
        let rounds = scale > MAX_SCALE;
        let scale = u32::from(scale.min(MAX_SCALE));
        // self / other = (a / 10^s) / (b / 10^t) = a * 10^(t - s) / b. Multiplying by 10^scale gives the
        // unscaled result.
        let shift = i64::from(scale) + i64::from(other.scale) - i64::from(self.scale);
        let numerator = self.unscaled.unsigned_abs();
        let mut divisor = other.unscaled.unsigned_abs();
        let mut factor = U256::ONE;
        if shift >= 0 {
            factor = pow10(shift as u32).unsigned_abs();
        } else {
            divisor = divisor
                .checked_mul(pow10((-shift) as u32).unsigned_abs())
                .ok_or_else(out_of_range)?;
        }
        let (quotient, remainder) = match numerator.checked_mul(factor) {
            Some(product) => {
                let quotient = product / divisor;
                (quotient, product - quotient * divisor)
            }
            None => U512::product(numerator, factor)
                .div_rem(divisor)
                .ok_or_else(out_of_range)?,
        };
        let magnitude = match rounds {
            true => round_up_half(quotient, remainder, divisor),
            false => quotient,
        };
        signed(magnitude, self.is_negative() != other.is_negative(), scale).map(Some)
    }

    /// Returns the remainder, with the sign of the dividend and the larger of the two scales. Returns `None`
    /// if `other` is zero.
    pub fn checked_rem(&self, other: &Decimal) -> Result<Option<Decimal>> {
        if other.is_zero() {
            return Ok(None);
        }
        let scale = self.scale.max(other.scale);
        let up_self = pow10(u32::from(scale - self.scale)).unsigned_abs();
        let up_other = pow10(u32::from(scale - other.scale)).unsigned_abs();
        let Some(divisor) = other.unscaled.unsigned_abs().checked_mul(up_other) else {
            // The rescaled divisor overflows, so it exceeds the dividend, which is therefore the remainder.
            return Ok(Some(*self));
        };
        let remainder = match self.unscaled.unsigned_abs().checked_mul(up_self) {
            Some(dividend) => dividend % divisor,
            // Avoid overflow by reducing first: (a * u) mod d = ((a mod d) * u) mod d, with the product
            // computed in 512 bits.
            None => U512::product(self.unscaled.unsigned_abs() % divisor, up_self)
                .div_rem(divisor)
                .map(|(_, r)| r)
                .ok_or_else(out_of_range)?,
        };
        signed(remainder, self.is_negative(), u32::from(scale)).map(Some)
    }

    /// Returns the integer quotient (`DIV`), truncated towards zero, or `None` if `other` is zero.
    pub fn int_div(&self, other: &Decimal) -> Result<Option<Decimal>> {
        let Some(remainder) = self.checked_rem(other)? else {
            return Ok(None);
        };
        self.checked_sub(&remainder)?.div_to_scale(other, 0)
    }

    pub fn negated(&self) -> Decimal {
        Decimal {
            unscaled: -self.unscaled,
            scale: self.scale,
        }
    }

    pub fn abs(&self) -> Decimal {
        if self.is_negative() { self.negated() } else { *self }
    }

    /// Rounds half away from zero to `frac` fractional digits. A negative `frac` rounds the integer part:
    /// `round_to(-2)` turns 1250 into 1300. A number with fewer fractional digits is returned unchanged.
    pub fn round_to(&self, frac: i32) -> Decimal {
        self.cut(frac, div_round)
    }

    /// Works like [`Decimal::round_to`], but truncates towards zero.
    pub fn truncate_to(&self, frac: i32) -> Decimal {
        self.cut(
            frac,
            |n, power| {
                if power > 76 { I256::ZERO } else { n / pow10(power) }
            },
        )
    }

    fn cut(&self, frac: i32, divide: impl Fn(I256, u32) -> I256) -> Decimal {
        let scale = i32::from(self.scale);
        if frac >= scale {
            return *self;
        }
        // Clamp `frac`, because rounding to more than 65 places left of the decimal point turns any number
        // into zero.
        let frac = frac.max(-i32::from(super::MAX_PRECISION) - 1);
        let cut = divide(self.unscaled, (scale - frac) as u32);
        if frac >= 0 {
            return Decimal {
                unscaled: cut,
                scale: frac as u8,
            };
        }
        let unscaled = cut.checked_mul(pow10((-frac) as u32)).unwrap_or(I256::ZERO);
        // Rounding up 65 nines overflows the maximum precision. Saturate, as MySQL does.
        Decimal::fitted(unscaled, 0).unwrap_or_else(|_| {
            let max = Decimal::max_value(super::MAX_PRECISION, 0);
            if self.is_negative() { max.negated() } else { max }
        })
    }

    /// Rounds up to an integer.
    pub fn ceil(&self) -> Result<Decimal> {
        let whole = self.truncate_to(0);
        if whole < *self {
            whole.checked_add(&Decimal::from(1i64))
        } else {
            Ok(whole)
        }
    }

    /// Rounds down to an integer.
    pub fn floor(&self) -> Result<Decimal> {
        let whole = self.truncate_to(0);
        if whole > *self {
            whole.checked_sub(&Decimal::from(1i64))
        } else {
            Ok(whole)
        }
    }

    /// Returns the number with `scale` fractional digits, by rounding or by padding with zeros. Padding stops
    /// at 65 digits in total.
    pub fn with_scale(&self, scale: u8) -> Decimal {
        let scale = scale.min(MAX_SCALE);
        if scale <= self.scale {
            return self.round_to(i32::from(scale));
        }
        let room = super::MAX_PRECISION - self.int_digits();
        let scale = scale.min(room).max(self.scale);
        Decimal {
            unscaled: self.unscaled * pow10(u32::from(scale - self.scale)),
            scale,
        }
    }
}

/// Returns both unscaled values at a common scale, and that scale. It is the larger of the two scales,
/// reduced if a value would exceed 75 digits.
fn aligned(a: &Decimal, b: &Decimal) -> Result<(I256, I256, u32)> {
    let scale = a.scale.max(b.scale);
    let small = |d: &Decimal| {
        let factor = 10_i64.checked_pow((scale - d.scale).into())?;
        Some(I256::from(
            i128::from(i64::try_from(d.unscaled).ok()?) * i128::from(factor),
        ))
    };
    if let (Some(a), Some(b)) = (small(a), small(b)) {
        return Ok((a, b, scale.into()));
    }
    let int_digits = a.int_digits().max(b.int_digits());
    let scale = u32::from(scale).min(75 - u32::from(int_digits));
    let bring = |d: &Decimal| {
        let own = u32::from(d.scale);
        if own <= scale {
            d.unscaled
                .checked_mul(pow10(scale - own))
                .ok_or_else(out_of_range)
        } else {
            Ok(div_round(d.unscaled, own - scale))
        }
    };
    Ok((bring(a)?, bring(b)?, scale))
}

fn round_up_half(quotient: U256, remainder: U256, divisor: U256) -> U256 {
    if remainder != U256::ZERO && remainder >= divisor - remainder {
        quotient.saturating_add(U256::ONE)
    } else {
        quotient
    }
}

fn signed(magnitude: U256, negative: bool, scale: u32) -> Result<Decimal> {
    if digit_count(magnitude) > 76 {
        return Err(out_of_range());
    }
    let value = magnitude.as_i256();
    Decimal::fitted(if negative { -value } else { value }, scale)
}
