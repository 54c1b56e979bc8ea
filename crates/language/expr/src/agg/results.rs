//! Converts accumulated values to the results of JSON aggregates, SUM and AVG.

use ilmenite_error::Result;
use ilmenite_kernel::arith::divide;
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types;
use ilmenite_kernel::value::{self, json};
use ilmenite_types::{Datum, Decimal, Json};

use super::call::{AggregateCall, AggregateKind};
use crate::detach::detached;
use crate::node::Expr;

pub(super) fn element(value: &Datum, of: &Expr, ctx: &EvalContext) -> Result<Json> {
    match value {
        Datum::Null => Ok(Json::null()),
        _ if of.is_condition() => Ok(Json::bool(value::truth(value, ctx)? == Some(true))),
        Datum::Json(_) => json::of_type(&detached(value), &of.ty),
        other => json::of_type(other, &of.ty),
    }
}

/// Returns the result of SUM or AVG over integers or decimals. Like any quotient, an average keeps more
/// fractional digits than its type displays.
pub(crate) fn total(sum: Decimal, count: u64, call: &AggregateCall) -> Result<Datum> {
    let scale = call.field_type().decimal.clamp(0, types::MAX_DECIMAL_SCALE);
    if call.kind != AggregateKind::Avg {
        return Ok(Datum::Decimal(value::round_decimal(&sum, scale)));
    }
    let more = (scale - i32::from(sum.scale())).max(0) as u8;
    let average = divide(&sum, &Decimal::from(count), more)?;
    Ok(average.map_or(Datum::Null, Datum::Decimal))
}
