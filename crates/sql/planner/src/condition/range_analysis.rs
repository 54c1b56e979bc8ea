//! Range analysis: converts predicates on key columns to intervals.
//!
//! This module decides at planning time which predicates form ranges. The plan's `KeyBuilder` computes the
//! actual endpoints at execution time, because values may come from parameters, outer rows or the other side
//! of a join. The endpoints are encoded bytes, so that ranges can be intersected and sorted without type
//! information.

use ilmenite_expr::{CmpOp, Comparer, EvalContext, Expr, Op, SubqueryUse};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{Interval, IntervalEndpoint, Slot, is_exact, like_prefix, pinned};
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use super::conjuncts;

/// A predicate converted to a union of intervals on one column.
pub(crate) struct RangeMatch {
    pub union: Vec<Interval>,
    /// Whether the intervals are exactly equivalent to the predicate, so that it need not be rechecked.
    pub exact: bool,
}

/// Converts `condition` to intervals on the column in `slot`, if possible. `fixed` determines which
/// expressions may be used as endpoints.
pub(crate) fn match_condition(
    condition: &Expr,
    slot: Slot,
    ty: &FieldType,
    fixed: &dyn Fn(&Expr) -> bool,
    eval: &EvalContext,
) -> Option<RangeMatch> {
    RangeMatcher {
        slot,
        ty,
        fixed,
        eval,
    }
    .matched(condition)
}

/// Converts a short NOT IN on the column in `slot` to one union of intervals for each item, all of which a value must
/// be in. The result is empty for other predicates. The predicate must be rechecked.
pub(crate) fn match_exclusions(
    condition: &Expr,
    slot: Slot,
    ty: &FieldType,
    fixed: &dyn Fn(&Expr) -> bool,
    eval: &EvalContext,
) -> Vec<Vec<Interval>> {
    const MAX_ITEMS: usize = 16;
    let matcher = RangeMatcher {
        slot,
        ty,
        fixed,
        eval,
    };
    match (&condition.op, &condition.args[..]) {
        (
            Op::In {
                negated: true,
                comparers,
                ..
            },
            [x, items @ ..],
        ) if items.len() <= MAX_ITEMS && matcher.is(x) => {
            let beside = |item| Some(matcher.outside(x, item, item)?.union);
            items.iter().zip(comparers.iter()).filter_map(beside).collect()
        }
        _ => Vec::new(),
    }
}

/// Matches predicates against one column during range analysis.
struct RangeMatcher<'c> {
    slot: Slot,
    ty: &'c FieldType,
    fixed: &'c dyn Fn(&Expr) -> bool,
    eval: &'c EvalContext,
}

impl RangeMatcher<'_> {
    fn matched(&self, condition: &Expr) -> Option<RangeMatch> {
        let args = &condition.args[..];
        match (&condition.op, args) {
            (Op::CompareInt(op), [l, r]) => self.comparison(*op, &Comparer::Int, l, r),
            (Op::Compare(op, comparer), [l, r]) => self.comparison(*op, comparer, l, r),
            (
                Op::Between {
                    negated: false,
                    low,
                    high,
                },
                [x, l, h],
            ) if self.is(x) && self.ty.tp != TypeCode::Enum => self.between((l, low), (h, high)),
            (
                Op::In {
                    negated: false,
                    comparers,
                    ..
                },
                [x, items @ ..],
            ) if self.is(x) => self.one_of(items, comparers),
            (Op::IsNull { negated }, [x]) if self.is(x) => Some(null_or_not(*negated)),
            (
                Op::Like {
                    negated: false,
                    escape,
                    collation,
                    ..
                },
                [x, pattern],
            ) if self.is(x) => self.like(pattern, *escape, *collation),
            (
                Op::Between {
                    negated: true,
                    low,
                    high,
                },
                [x, l, h],
            ) if self.is(x) => self.outside(x, (l, low), (h, high)),
            (
                Op::Subquery {
                    usage: SubqueryUse::In { negated: false },
                    comparers,
                    rows,
                    ..
                },
                _,
            ) => self.selected(condition, comparers, *rows),
            (
                Op::IsTruth {
                    truth: true,
                    negated: false,
                },
                [x],
            ) => self.matched(x),
            (Op::Column { .. }, _) if self.ty.is_integer() => self.beside_zero(CmpOp::Ne, condition),
            (
                Op::Not
                | Op::IsTruth {
                    truth: false,
                    negated: false,
                },
                [x],
            ) if self.ty.is_integer() => self.beside_zero(CmpOp::Eq, x),
            (Op::Or, branches) => self.any_of(branches),
            _ => None,
        }
    }

    fn is(&self, expr: &Expr) -> bool {
        match (&expr.op, &expr.args[..]) {
            (Op::Column { slot, .. }, _) => *slot == self.slot,
            // An ENUM is compared by member name, through an implicit cast.
            (Op::Cast { implicit: true, .. }, [column]) => self.ty.tp == TypeCode::Enum && self.is(column),
            (Op::Collate, [column]) => {
                self.ty.is_string() && expr.field_type().collation == self.ty.collation && self.is(column)
            }
            _ => false,
        }
    }

    /// Returns whether `comparer` uses a stricter collation than the column, so that strings equal under
    /// `comparer` are also equal under the column's collation.
    fn is_stricter(&self, comparer: &Comparer) -> bool {
        let (own, Comparer::Bytes(other)) = (self.ty.collation, comparer) else {
            return false;
        };
        // Only utf8mb4 qualifies, because the binary form of a string in another character set differs from
        // its stored bytes.
        let is_utf8 = self.ty.is_string() && own.charset().name == Collation::UTF8MB4_BIN.charset().name;
        is_utf8
            && *other != own
            && (other.is_binary()
                || other.name() == "utf8mb4_0900_bin"
                || (*other == Collation::UTF8MB4_BIN && own.is_pad_space()))
    }

    /// Returns whether `value` can be a range endpoint when it is compared with the column using `comparer`.
    fn usable(&self, value: &Expr, comparer: &Comparer) -> bool {
        (self.fixed)(value) && comparer_fits(comparer, self.ty, value)
    }

    fn comparison(&self, op: CmpOp, comparer: &Comparer, l: &Expr, r: &Expr) -> Option<RangeMatch> {
        let (op, column, value) = if self.is(l) {
            (op, l, r)
        } else if self.is(r) {
            (op.swapped(), r, l)
        } else {
            return None;
        };
        if op == CmpOp::Eq && self.is_stricter(comparer) {
            // For a predicate such as `name = BINARY 'x'`, scan the values that are equal under the key's
            // collation, and recheck the predicate.
            let as_the_key = self.comparison(op, &Comparer::Bytes(self.ty.collation), column, value)?;
            return Some(RangeMatch {
                exact: false,
                ..as_the_key
            });
        }
        // Keys store ENUM values by member number, which is not the order of their names, so only equality
        // can use the key.
        let ordered = self.ty.tp != TypeCode::Enum || matches!(op, CmpOp::Eq | CmpOp::NullSafeEq);
        if !ordered || !self.usable(value, comparer) {
            return None;
        }
        let edge = |inclusive| Some(Box::new(IntervalEndpoint::new(value, comparer, inclusive)));
        let (low, high) = match op {
            CmpOp::Eq | CmpOp::NullSafeEq => {
                return Some(RangeMatch {
                    union: vec![Interval::point(value, comparer, op == CmpOp::NullSafeEq)],
                    exact: is_exact(comparer, self.ty),
                });
            }
            CmpOp::Lt => (None, edge(false)),
            CmpOp::Le => (None, edge(true)),
            CmpOp::Gt => (edge(false), None),
            CmpOp::Ge => (edge(true), None),
            CmpOp::Ne => return self.outside(column, (value, comparer), (value, comparer)),
        };
        Some(RangeMatch {
            union: vec![Interval::Between { low, high }],
            exact: is_exact(comparer, self.ty),
        })
    }

    /// Matches an integer column used as a truth value, as in `WHERE active` or `WHERE NOT active`, by
    /// comparing it with zero.
    fn beside_zero(&self, op: CmpOp, x: &Expr) -> Option<RangeMatch> {
        self.comparison(
            op,
            &Comparer::Int,
            x,
            &Expr::constant(Datum::Int(0), FieldType::new(TypeCode::LongLong)),
        )
    }

    /// Matches BETWEEN. If only one endpoint is usable, the interval is unbounded on the other side.
    fn between(&self, low: (&Expr, &Comparer), high: (&Expr, &Comparer)) -> Option<RangeMatch> {
        let edge = |(value, comparer): (&Expr, &Comparer)| {
            let usable = self.usable(value, comparer);
            usable.then(|| Box::new(IntervalEndpoint::new(value, comparer, true)))
        };
        let (low, high) = (edge(low), edge(high));
        let is_exact = |edge: &Option<Box<IntervalEndpoint>>| {
            edge.as_ref()
                .is_some_and(|edge| is_exact(&edge.comparer, self.ty))
        };
        let exact = is_exact(&low) && is_exact(&high);
        (low.is_some() || high.is_some()).then(|| RangeMatch {
            union: vec![Interval::Between { low, high }],
            exact,
        })
    }

    /// Matches `<>` and NOT BETWEEN as the two ranges below and above the excluded values. The operands must
    /// be constant: these predicates usually match nearly all rows, so they are useless for lookups per outer
    /// row.
    fn outside(
        &self,
        column: &Expr,
        low: (&Expr, &Comparer),
        high: (&Expr, &Comparer),
    ) -> Option<RangeMatch> {
        let mut union = Vec::new();
        for (op, (value, comparer)) in [(CmpOp::Lt, low), (CmpOp::Gt, high)] {
            if !is_fixed(value) || value.has_outer() {
                return None;
            }
            union.extend(self.comparison(op, comparer, column, value)?.union);
        }
        Some(RangeMatch { union, exact: false })
    }

    /// Matches `IN (SELECT …)`. `rows` is the subquery's estimated row count.
    fn selected(&self, condition: &Expr, comparers: &[Comparer], rows: usize) -> Option<RangeMatch> {
        let column = condition.args.iter().position(|arg| self.is(arg))?;
        let subquery = Box::new(Expr::new(
            condition.op.clone(),
            Vec::new(),
            condition.field_type().clone(),
        ));
        let comparer = comparers[column].clone();
        let count = rows.clamp(2, u32::MAX as usize);
        self.usable(&subquery, &comparer).then(|| RangeMatch {
            union: vec![Interval::Selected {
                subquery,
                column,
                comparer,
                count,
            }],
            exact: false,
        })
    }

    fn one_of(&self, items: &[Expr], comparers: &[Comparer]) -> Option<RangeMatch> {
        let mut union = Vec::with_capacity(items.len());
        for (item, comparer) in items.iter().zip(comparers) {
            if !self.usable(item, comparer) {
                return None;
            }
            union.push(Interval::point(item, comparer, false));
        }
        let exact = comparers.iter().all(|comparer| is_exact(comparer, self.ty));
        Some(RangeMatch { union, exact })
    }

    /// Matches LIKE if the pattern's current value has a literal prefix. A cached plan remains correct for
    /// any other pattern, but scans the whole index if the pattern starts with `%`.
    fn like(&self, pattern: &Expr, escape: Option<char>, collation: Collation) -> Option<RangeMatch> {
        let as_the_key = collation == self.ty.collation && self.ty.is_string();
        if !as_the_key || !is_fixed(pattern) || pattern.has_outer() || pattern.may_be_long() {
            return None;
        }
        let warnings = self.eval.warnings.mark();
        let value = pattern.eval(&[], self.eval);
        self.eval.warnings.back_to(&warnings);
        let pattern = Box::new(pattern.clone());
        let begins = !like_prefix(&value.ok()?, escape).is_empty();
        begins.then(|| RangeMatch {
            union: vec![Interval::Prefix { pattern, escape }],
            exact: false,
        })
    }

    /// Matches an OR as the union of one matching conjunct from each branch, preferring an equality to a
    /// range. If a chosen range lacks an endpoint, another conjunct of the same branch may supply it.
    fn any_of(&self, branches: &[Expr]) -> Option<RangeMatch> {
        let (mut union, mut exact) = (Vec::new(), true);
        for branch in branches {
            let parts = conjuncts(branch);
            let mut matched = Vec::from_iter(parts.iter().filter_map(|part| self.matched(part)));
            exact &= parts.len() == 1 && matched.iter().all(|part| part.exact);
            let points = matched.iter().position(|part| pinned(&part.union).is_some());
            let mut rest = matched.drain(points.unwrap_or(0)..);
            let mut best = rest.next()?.union;
            if let [Interval::Between { low, high }] = &mut best[..] {
                for other in rest {
                    if let [Interval::Between { low: from, high: to }] = &other.union[..] {
                        *low = low.take().or_else(|| from.clone());
                        *high = high.take().or_else(|| to.clone());
                    }
                }
            }
            union.extend(best);
        }
        Some(RangeMatch { union, exact })
    }
}

fn null_or_not(negated: bool) -> RangeMatch {
    let interval = if negated {
        Interval::Between {
            low: None,
            high: None,
        }
    } else {
        Interval::Null
    };
    RangeMatch {
        union: vec![interval],
        exact: true,
    }
}

/// Returns whether `comparer` orders values in the same way as a key on a column of type `ty`.
fn comparer_fits(comparer: &Comparer, ty: &FieldType, value: &Expr) -> bool {
    let is_int = ty.is_integer() || matches!(ty.tp, TypeCode::Year | TypeCode::Bit);
    match comparer {
        Comparer::Int | Comparer::IntAndText => is_int,
        // An integer column and a string are compared as doubles. Many strings convert to the same number,
        // but that does not matter, because the range is on the numeric column.
        Comparer::Real => is_int || matches!(ty.tp, TypeCode::Float | TypeCode::Double),
        Comparer::Decimal => is_int || ty.tp == TypeCode::NewDecimal,
        Comparer::Bytes(collation) => {
            let is_text = ty.is_string() || ty.tp == TypeCode::Enum;
            is_text && *collation == ty.collation && !value.field_type().is_time()
        }
        Comparer::Time => ty.is_time(),
        Comparer::Duration => ty.tp == TypeCode::Duration,
        Comparer::Json => false,
    }
}
