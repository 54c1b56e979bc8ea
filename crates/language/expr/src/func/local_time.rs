//! Supports table expressions that have a time zone of their own, although the rows that they read are in UTC.

use ilmenite_error::Result;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{TimeConstant, time_of_constant};
use ilmenite_types::{Datum, TypeCode};
use jiff::tz::TimeZone;

use super::{clock, date, time};
use crate::node::{Args, Coercibility, Expr, FuncDef, Op, Purity};

/// Converts a TIMESTAMP from UTC to the context's zone. SQL cannot call it.
static LOCAL_TIME: FuncDef = FuncDef {
    name: "LOCAL_TIME",
    min_args: 1,
    max_args: 1,
    purity: Purity::Calendar,
    ty: |args, _| Ok((args[0].ty.clone(), Coercibility::Numeric)),
    eval: local_time,
};

fn local_time(a: &Args<'_>) -> Result<Datum> {
    Ok(match &*a.datum(0)? {
        Datum::Time(time) => Datum::Time(time.convert_zone(&TimeZone::UTC, &a.ctx.time_zone)?),
        other => other.clone(),
    })
}

impl Expr {
    /// Converts this TIMESTAMP column from UTC to the zone of the context in which it is evaluated.
    pub fn into_local_time(self) -> Expr {
        let ty = self.ty.clone();
        Expr::new(Op::Func(&LOCAL_TIME), vec![self], ty)
    }

    /// Returns the column, if this is a result of [`Expr::into_local_time`].
    pub fn as_local_time(&self) -> Option<&Expr> {
        let is_local_time = matches!(self.op, Op::Func(def) if def.name == LOCAL_TIME.name);
        self.args.first().filter(|_| is_local_time)
    }

    /// Returns whether the result may differ between time zones, because the expression reads the local time of a
    /// TIMESTAMP, calls FROM_UNIXTIME, or converts a string that may have a UTC offset.
    pub fn depends_on_time_zone(&self) -> bool {
        let is_instant = |arg: &Expr| matches!(arg.op, Op::Column { .. }) && arg.ty.tp == TypeCode::Timestamp;
        let is_temporal = |expr: &Expr| expr.ty.is_time() || expr.ty.tp == TypeCode::Duration;
        let compares_instants = matches!(self.op, Op::Compare(..)) || self.ignores_time_zone();
        if compares_instants && self.args.iter().all(is_instant) {
            return false;
        }
        let reads_times = match &self.op {
            Op::Func(def) if def.name == "FROM_UNIXTIME" => return true,
            Op::Func(def) => {
                let mut temporal = [clock::FUNCTIONS, date::FUNCTIONS, time::FUNCTIONS]
                    .into_iter()
                    .flatten();
                is_temporal(self) || temporal.any(|known| known.name == def.name)
            }
            Op::Extract(_) | Op::TimestampDiff(_) | Op::DateArith { .. } => true,
            Op::Compare(..) | Op::Between { .. } | Op::In { .. } => self.args.iter().any(is_temporal),
            _ => is_temporal(self),
        };
        is_instant(self)
            || (reads_times && self.args.iter().any(Expr::may_have_utc_offset))
            || self.args.iter().any(Expr::depends_on_time_zone)
    }

    /// Returns whether the value may be a string such as `2024-03-01 05:00+09:00`.
    pub fn may_have_utc_offset(&self) -> bool {
        match self.const_value() {
            Some(value) => matches!(time_of_constant(value), TimeConstant::AtRunTime),
            None => matches!(types::eval_type(&self.ty), EvalType::String | EvalType::Json),
        }
    }
}
