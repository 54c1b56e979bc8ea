//! Supports table expressions that have a time zone of their own, although the rows that they read are in UTC.

use ilmenite_error::Result;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{TimeConstant, time_of_constant};
use ilmenite_types::{Collation, Datum, TypeCode};
use jiff::tz::TimeZone;

use crate::node::{Args, Coercibility, Expr, FuncDef, Op, Purity};

/// Converts a TIMESTAMP from UTC to the context's zone. The second argument names that zone. SQL cannot call it.
static LOCAL_TIME: FuncDef = FuncDef {
    name: "LOCAL_TIME",
    min_args: 2,
    max_args: 2,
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
    /// Converts this TIMESTAMP column from UTC to `zone`, in which the caller must evaluate the result.
    pub fn into_local_time(self, zone: &str) -> Expr {
        let ty = self.ty.clone();
        let zone = Expr::constant(
            Datum::text(zone),
            types::string(zone.len() as i32, Collation::BINARY),
        );
        Expr::new(Op::Func(&LOCAL_TIME), vec![self, zone], ty)
    }

    /// Returns the column and the zone, if this is a result of [`Expr::into_local_time`].
    pub fn as_local_time(&self) -> Option<(&Expr, &Datum)> {
        match (&self.op, &self.args[..]) {
            (Op::Func(def), [column, zone]) if def.name == LOCAL_TIME.name => {
                Some((column, zone.const_value()?))
            }
            _ => None,
        }
    }

    /// Returns whether the result may differ between time zones, because the expression reads the local time of a
    /// TIMESTAMP, calls FROM_UNIXTIME, or converts a string that may have a UTC offset.
    pub fn depends_on_time_zone(&self) -> bool {
        let is_instant = |arg: &Expr| matches!(arg.op, Op::Column { .. }) && arg.ty.tp == TypeCode::Timestamp;
        let compares_instants = matches!(self.op, Op::Compare(..)) || self.ignores_time_zone();
        if compares_instants && self.args.iter().all(is_instant) {
            return false;
        }
        let reads_times = match &self.op {
            Op::Func(def) if def.name == "FROM_UNIXTIME" => return true,
            Op::Func(def) => def.purity == Purity::Calendar,
            Op::Extract(_) | Op::TimestampDiff(_) | Op::DateArith { .. } => true,
            Op::Compare(..) | Op::Between { .. } | Op::In { .. } => {
                self.args.iter().any(|arg| arg.ty.is_time())
            }
            _ => self.ty.is_time(),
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
