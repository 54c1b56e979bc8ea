//! Rounds floating-point numbers to the scale of a `FLOAT(M,D)` or `DOUBLE(M,D)` column.
//!
//! The two methods can differ in the last bits: 1.14 is 1.1400000000000001 in MySQL. All values of a column
//! must use one method, because indexes, grouping and joins compare bits.

use crate::{FieldFlags, FieldType, TypeCode};

/// Returns the double that is nearest to `number` written with `scale` fractional digits.
pub fn round_scaled(number: f64, scale: i32) -> f64 {
    let unit = 10f64.powi(scale);
    // From 2^53 upwards there is no fraction to round, and scaling up and back down could change the last
    // bit.
    match (number * unit).abs() < 2f64.powi(53) {
        true => (number * unit).round_ties_even() / unit,
        false => number,
    }
}

/// Rounds as MySQL's columns do: the fraction is rounded separately, and added to the integer below.
pub fn round_fraction(number: f64, scale: i32) -> f64 {
    if !number.is_finite() {
        return number;
    }
    // `powi` accumulates rounding errors above 10^22.
    let unit = 10u128.pow(scale.clamp(0, 30).unsigned_abs()) as f64;
    let whole = number.floor();
    whole + ((number - whole) * unit).round_ties_even() / unit
}

impl FieldType {
    /// Returns whether this is `FLOAT(M,D)` or `DOUBLE(M,D)`.
    pub fn is_rounded_float(&self) -> bool {
        matches!(self.tp, TypeCode::Float | TypeCode::Double)
            && (0..=30).contains(&self.decimal)
            && self.flen > 0
    }

    /// Returns whether both types have a fixed scale, but round to it by different methods.
    pub fn rounds_differently(&self, other: &FieldType) -> bool {
        let is_scaled = |ty: &FieldType| ty.flags.has(FieldFlags::ROUNDS_SCALED);
        self.is_rounded_float() && other.is_rounded_float() && is_scaled(self) != is_scaled(other)
    }

    /// Rounds a number for a column of this type, for which [`Self::is_rounded_float`] must hold.
    pub fn round_float(&self, number: f64) -> f64 {
        match self.flags.has(FieldFlags::ROUNDS_SCALED) {
            // Adding zero removes the sign of -0, which such a column never stores.
            true => round_scaled(number, self.decimal) + 0.0,
            false => round_fraction(number, self.decimal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_columns_keep_their_rounding_method() {
        let reloaded = |ty: &FieldType| -> FieldType {
            serde_json::from_value(serde_json::to_value(ty).unwrap()).unwrap()
        };
        let old: FieldType = serde_json::from_str(r#"{"Tp":5,"Flen":8,"Decimal":2}"#).unwrap();
        let new = FieldType {
            flags: FieldFlags(0),
            ..old.clone()
        };
        assert_eq!(reloaded(&old).round_float(1.14).to_string(), "1.14");
        assert_eq!(reloaded(&new).round_float(1.14).to_string(), "1.1400000000000001");
    }
}
