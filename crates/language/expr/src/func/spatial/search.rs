//! Recognizes the predicates that a SPATIAL index can serve, and computes the cells in which their rows are.

use std::ops::RangeInclusive;

use ilmenite_error::Result;
use ilmenite_kernel::value;
use ilmenite_spatial::cells::{Cell, search_ranges};
use ilmenite_spatial::{Bounds, Reach};
use ilmenite_types::{BlobSubtype, Datum, FieldType, GeometryType};

use super::optional;
use crate::node::{Args, Expr, Op};
use crate::{CmpOp, Comparer, EvalContext};

/// The predicates that are false for operands whose bounds do not meet.
const MEETING: [&str; 12] = [
    "ST_CONTAINS",
    "ST_WITHIN",
    "ST_INTERSECTS",
    "ST_EQUALS",
    "MBRCONTAINS",
    "MBRWITHIN",
    "MBRCOVERS",
    "MBRCOVEREDBY",
    "MBRINTERSECTS",
    "MBREQUALS",
    "MBROVERLAPS",
    "MBRTOUCHES",
];

/// A requirement that a column meets another geometry, or is within a distance of it.
#[derive(Debug, Clone, PartialEq)]
pub struct SpatialSearch {
    /// The call of the predicate or the distance function.
    pub call: Expr,
    /// The position of the other geometry among the arguments.
    other: usize,
    max_distance: Option<Expr>,
}

pub enum SearchArea {
    Cells(Vec<RangeInclusive<Cell>>),
    Everywhere,
}

fn without_casts(expr: &Expr) -> &Expr {
    match (&expr.op, &expr.args[..]) {
        (Op::Cast { implicit: true, .. }, [inner]) => without_casts(inner),
        _ => expr,
    }
}

impl SpatialSearch {
    /// Returns the requirement that `condition` puts on the column in `slot`.
    pub fn of(condition: &Expr, slot: usize) -> Option<SpatialSearch> {
        use CmpOp::{Eq, Ge, Gt, Le, Lt};
        let (call, max_distance) = match (&condition.op, &condition.args[..]) {
            (Op::Compare(Lt | Le, Comparer::Real), [call, limit])
            | (Op::Compare(Gt | Ge, Comparer::Real), [limit, call]) => (call, Some(limit)),
            (Op::CompareInt(Eq), [call, one])
                if matches!(
                    one.op,
                    Op::Const {
                        value: Datum::Int(1),
                        ..
                    }
                ) =>
            {
                (call, None)
            }
            _ => (condition, None),
        };
        let call = without_casts(call);
        let Op::Func(def) = &call.op else { return None };
        let is_served = match max_distance {
            Some(_) => matches!(def.name, "ST_DISTANCE" | "ST_DISTANCE_SPHERE"),
            None => MEETING.contains(&def.name),
        };
        let column = call
            .args
            .iter()
            .take(2)
            .position(|arg| matches!(arg.op, Op::Column { slot: own, .. } if own == slot));
        Some(SpatialSearch {
            other: 1 - column.filter(|_| is_served)?,
            call: call.clone(),
            max_distance: max_distance.cloned(),
        })
    }

    /// Returns the expressions that determine the area.
    pub fn inputs(&self) -> impl Iterator<Item = &Expr> {
        [&self.call.args[self.other]]
            .into_iter()
            .chain(self.call.args.get(2))
            .chain(&self.max_distance)
    }

    /// Returns the area to search in a column of type `ty`. With invalid inputs it is everywhere, so that the
    /// predicate itself reports them.
    pub fn area(&self, ty: &FieldType, row: &[Datum], ctx: &EvalContext) -> SearchArea {
        let (a, warnings) = (
            Args {
                expr: &self.call,
                row,
                ctx,
            },
            ctx.warnings.mark(),
        );
        let bounds = a
            .bytes(self.other)
            .and_then(|other| other.map(|other| self.bounds(&other, &a)).transpose());
        ctx.warnings.back_to(&warnings);
        let only_points = ty.subtype == Some(BlobSubtype::Geometry(GeometryType::Point));
        match bounds {
            Ok(None) => SearchArea::Cells(Vec::new()),
            Ok(Some(Some(bounds))) if Some(bounds.srid()) == ty.srid => {
                SearchArea::Cells(search_ranges(&bounds, only_points))
            }
            _ => SearchArea::Everywhere,
        }
    }

    fn bounds(&self, other: &[u8], a: &Args<'_>) -> Result<Option<Bounds>> {
        let (bounds, unit) = (Bounds::of(other), optional(a, 2, || a.string(2))?.flatten());
        let Some(limit) = &self.max_distance else {
            return Ok(bounds);
        };
        let limit = match &*limit.eval_for_number(a.row, a.ctx)? {
            Datum::Null => 0.0,
            number => value::to_f64(number, a.ctx)?,
        };
        let reach = match self.call.op {
            Op::Func(def) if def.name == "ST_DISTANCE" => Reach::Distance(limit, unit.as_deref()),
            _ => Reach::OnSphere(limit, optional(a, 2, || a.real(2))?.flatten()),
        };
        Ok(bounds.and_then(|bounds| bounds.within(reach)))
    }
}
