//! Compiles CAST, CONVERT and `JSON_VALUE`, which name the type of their result.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_parser::sql::{self, Cast, CastType, Expr as Ast, JsonFallback, TemporalKind};
use ilmenite_types::{Collation, Datum, TypeCode};

use super::ExprBuilder;
use super::volatile_bindings::VolatileBindings;
use crate::declared_type::binary_collation;
use crate::json_value::JsonValue;
use crate::node::{Expr, Op};
use crate::typing::{cast, control_flow, time};

impl ExprBuilder<'_> {
    pub(super) fn cast(&mut self, cast: &Cast) -> Result<Expr> {
        let mut x = self.operand(&cast.operand)?;
        if cast.array {
            return Err(Error::array_outside_index());
        }
        if let Some(zone) = &cast.time_zone {
            x = self.at_time_zone(x, zone)?;
        }
        if let CastType::Vector(dimension) = cast.target {
            let dimension =
                dimension.map(|n| Expr::constant(Datum::UInt(n), ilmenite_kernel::types::uint(20)));
            return self.call_built("VEC_CAST", [x].into_iter().chain(dimension).collect());
        }
        let built = self.converted(x, &cast.target)?;
        self.finish(built)
    }

    /// Compiles `x AT TIME ZONE 'zone'`. As in MySQL, the only zone is UTC.
    fn at_time_zone(&mut self, x: Expr, zone: &str) -> Result<Expr> {
        let is_literal = x.ty.tp == TypeCode::DateTime && x.const_value().is_some();
        if !is_literal && !matches!(x.ty.tp, TypeCode::Timestamp | TypeCode::Null) {
            return Err(Error::invalid_cast("TIMESTAMP WITH TIME ZONE"));
        }
        if zone != "+00:00" && !zone.eq_ignore_ascii_case("UTC") {
            return Err(Error::unknown_time_zone(zone));
        }
        let mut once = VolatileBindings::default();
        let x = once.bind(x);
        let seconds = self.call_built("UNIX_TIMESTAMP", vec![x.clone()])?;
        let epoch = self.temporal(TemporalKind::Timestamp, b"1970-01-01 00:00:00")?;
        let in_utc = time::date_arith(epoch, seconds.clone(), IntervalUnit::Second, false);
        // The zero timestamp is not an instant, so it stays as it is.
        Ok(once.around(control_flow::case(vec![seconds, in_utc, x], "cast")?))
    }

    pub(super) fn convert_using(&mut self, x: &Ast, charset: &str) -> Result<Expr> {
        let built = cast::using(self.operand(x)?, self.options.collation_of_charset(charset)?)?;
        self.finish(built)
    }

    fn converted(&self, x: Expr, target: &CastType) -> Result<Expr> {
        let CastType::Char { charset, binary, .. } = target else {
            return cast::cast(x, target);
        };
        let collation = match charset {
            Some(charset) => self.options.collation_of_charset(charset)?,
            None => self.options.collation,
        };
        match (collation.is_binary(), charset) {
            (true, Some(_)) => cast::using(cast::cast(x, target)?, collation),
            (true, None) => cast::cast(x, target),
            (false, _) if *binary => cast_in(x, target, binary_collation(collation)),
            (false, _) => cast_in(x, target, collation),
        }
    }

    pub(super) fn json_value(&mut self, call: &sql::JsonValue) -> Result<Expr> {
        let document = self.operand(&call.document)?;
        let mut ty = self.converted(document.clone(), &call.returning)?.ty;
        // Strings extracted from JSON use a binary collation. If the connection uses `utf8mb4_bin`, keep that
        // collation, because the connection's literals could not be compared with a different `_bin`
        // collation.
        if let CastType::Char {
            charset: None,
            binary: false,
            ..
        } = call.returning
            && self.options.collation != Collation::UTF8MB4_BIN
        {
            ty.collation = Collation::by_name("utf8mb4_0900_bin").unwrap_or(Collation::UTF8MB4_BIN);
        }
        let Some(Datum::Bytes(path)) = self.operand(&call.path)?.const_value().cloned() else {
            return Err(Error::syntax(format!("'{}'", call.path)));
        };
        let mut default = |fallback: &JsonFallback| match fallback {
            JsonFallback::Error => Ok(None),
            JsonFallback::Null => Ok(Some(Expr::null())),
            JsonFallback::Default(value) => self.operand(value).map(Some),
        };
        let otherwise = [default(&call.on_empty)?, default(&call.on_error)?];
        let value = JsonValue::new(&path, ty.clone(), otherwise)?;
        self.finish(Expr::new(Op::JsonValue(value.into()), vec![document], ty))
    }
}

/// Builds a cast of `x` to a string type with the given collation.
fn cast_in(x: Expr, target: &CastType, collation: Collation) -> Result<Expr> {
    let mut plain = cast::cast(x.clone(), target)?;
    if plain.ty.charset() == collation.charset() {
        plain.ty.collation = collation;
        return Ok(plain);
    }
    // Convert to the target character set first, so that truncation counts characters of that set.
    cast::cast(cast::using(x, collation)?, target)
}
