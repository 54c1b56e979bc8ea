//! Comparison kernels. The comparison method for a pair of operands is chosen at compile time.

use std::cmp::Ordering;

use ahash::AHashSet;
use bytes::Bytes;
use ilmenite_error::Result;
use ilmenite_types::{Collation, Datum, FieldType, Time, TimeKind, TypeCode};

use crate::context::EvalContext;
use crate::types::{self, EvalType};
use crate::value::{self, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CmpOp {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    /// The `<=>` operator, for which NULL equals NULL.
    NullSafeEq,
}

impl CmpOp {
    #[inline]
    pub fn holds(self, ordering: Ordering) -> bool {
        // The mask has one bit for each ordering (greater, equal, less), which is set if the operator is true
        // for that ordering. Loops over rows can thus apply the operator without branching.
        let holds_of: u8 = match self {
            CmpOp::Eq | CmpOp::NullSafeEq => 0b010,
            CmpOp::Ne => 0b101,
            CmpOp::Lt => 0b001,
            CmpOp::Le => 0b011,
            CmpOp::Gt => 0b100,
            CmpOp::Ge => 0b110,
        };
        (holds_of >> (ordering as i8 + 1)) & 1 == 1
    }

    /// Returns the operator for swapped operands: `a op b` is equivalent to `b op.swapped() a`.
    pub fn swapped(self) -> CmpOp {
        match self {
            CmpOp::Lt => CmpOp::Gt,
            CmpOp::Le => CmpOp::Ge,
            CmpOp::Gt => CmpOp::Lt,
            CmpOp::Ge => CmpOp::Le,
            same => same,
        }
    }

    /// Returns the opposite operator: `NOT (a op b)` is equivalent to `a op.negated() b`. `<=>` has no
    /// opposite.
    pub fn negated(self) -> Option<CmpOp> {
        Some(match self {
            CmpOp::Eq => CmpOp::Ne,
            CmpOp::Ne => CmpOp::Eq,
            CmpOp::Lt => CmpOp::Ge,
            CmpOp::Le => CmpOp::Gt,
            CmpOp::Gt => CmpOp::Le,
            CmpOp::Ge => CmpOp::Lt,
            CmpOp::NullSafeEq => return None,
        })
    }

    pub fn symbol(self) -> &'static str {
        match self {
            CmpOp::Eq => "=",
            CmpOp::Ne => "<>",
            CmpOp::Lt => "<",
            CmpOp::Le => "<=",
            CmpOp::Gt => ">",
            CmpOp::Ge => ">=",
            CmpOp::NullSafeEq => "<=>",
        }
    }
}

/// The type in which two values are compared.
#[derive(Debug, Clone, PartialEq)]
pub enum Comparer {
    /// Integer comparison, for any mix of signed and unsigned operands.
    Int,
    Real,
    Decimal,
    /// Comparison of an integer with a string that is known only at run time. The comparison is exact if the
    /// whole string is a number, and uses doubles otherwise.
    IntAndText,
    Bytes(Collation),
    Time,
    Duration,
    Json,
}

impl Comparer {
    /// Returns the comparer for two values of type `ty`, as used by ORDER BY, GROUP BY, MIN, MAX and merge
    /// joins. ENUM and SET values are ordered by their numeric value.
    pub fn for_type(ty: &FieldType) -> Comparer {
        if matches!(ty.tp, TypeCode::Enum | TypeCode::Set) {
            return Comparer::Int;
        }
        match types::eval_type(ty) {
            EvalType::Int => Comparer::Int,
            EvalType::Real => Comparer::Real,
            EvalType::Decimal => Comparer::Decimal,
            EvalType::String => Comparer::Bytes(ty.collation),
            EvalType::Time => Comparer::Time,
            EvalType::Duration => Comparer::Duration,
            EvalType::Json => Comparer::Json,
        }
    }

    /// Compares two non-NULL values. In a temporal comparison, an invalid string counts as the zero value,
    /// and a number that is not a valid temporal value is compared numerically.
    pub fn order(&self, l: &Datum, r: &Datum, ctx: &EvalContext) -> Result<Ordering> {
        Ok(match (self, l, r) {
            (Comparer::Int | Comparer::Decimal, Datum::Int(l), Datum::Int(r)) => l.cmp(r),
            (Comparer::Int, Datum::UInt(l), Datum::UInt(r)) => l.cmp(r),
            (Comparer::Int, ..) => value::to_i128(l, ctx)?.cmp(&value::to_i128(r, ctx)?),
            (Comparer::Bytes(collation), Datum::Bytes(l), Datum::Bytes(r)) => collation.compare(l, r),
            (Comparer::Bytes(collation), ..) => collation.compare(&value::to_text(l), &value::to_text(r)),
            (Comparer::Time, Datum::Time(l), Datum::Time(r)) => l.cmp(r),
            (Comparer::Time, ..) => match (value::to_time(l, ctx)?, value::to_time(r, ctx)?) {
                (None, _) | (_, None) if is_number(l) || is_number(r) => Comparer::Real.order(l, r, ctx)?,
                (l, r) => {
                    let zero = Time::zero(TimeKind::DateTime, 0);
                    l.unwrap_or(zero).cmp(&r.unwrap_or(zero))
                }
            },
            (Comparer::Duration, ..) => match (value::to_duration(l, ctx)?, value::to_duration(r, ctx)?) {
                (None, _) | (_, None) if is_number(l) || is_number(r) => Comparer::Real.order(l, r, ctx)?,
                (l, r) => l
                    .map_or(0, |time| time.micros())
                    .cmp(&r.map_or(0, |time| time.micros())),
            },
            (Comparer::Decimal, Datum::Decimal(l), Datum::Decimal(r)) => l.cmp(r),
            (Comparer::Decimal, ..) => value::to_decimal(l, ctx)?.cmp(&value::to_decimal(r, ctx)?),
            (Comparer::IntAndText, ..) => {
                let exact = |value: &Datum| match value {
                    Datum::Bytes(text) => value::exact_number(text),
                    other => Some(other.clone()),
                };
                return match (exact(l), exact(r)) {
                    (Some(l), Some(r)) => Comparer::Decimal.order(&l, &r, ctx),
                    _ => Comparer::Real.order(l, r, ctx),
                };
            }
            (Comparer::Real, ..) => value::to_f64(l, ctx)?
                .partial_cmp(&value::to_f64(r, ctx)?)
                .unwrap_or(Ordering::Equal),
            (Comparer::Json, ..) => json::compare(l, r)?,
        })
    }

    /// Compares two values for sorting. NULL sorts first and equals NULL.
    pub fn sort_order(&self, l: &Datum, r: &Datum, ctx: &EvalContext) -> Result<Ordering> {
        match (l, r) {
            (Datum::Null, Datum::Null) => Ok(Ordering::Equal),
            (Datum::Null, _) => Ok(Ordering::Less),
            (_, Datum::Null) => Ok(Ordering::Greater),
            // Local time is ambiguous in the hour that repeats when daylight saving time ends, so compare in
            // UTC.
            (Datum::Time(l), Datum::Time(r)) if l.is_repeated() != r.is_repeated() => {
                let zone = &ctx.time_zone;
                Ok(match (l.to_unix_micros(zone), r.to_unix_micros(zone)) {
                    (Ok(l), Ok(r)) => l.cmp(&r),
                    _ => l.cmp(r),
                })
            }
            _ => self.order(l, r, ctx),
        }
    }

    /// Returns an abbreviated sort key for the value, if one is cheap to compute. A smaller key sorts first
    /// under `sort_order`. Values with equal keys still need a full comparison.
    pub fn leading(&self, value: &Datum) -> Option<u64> {
        let of_int = |n: i64| (n as u64) ^ (1 << 63);
        match (self, value) {
            (_, Datum::Null) => Some(0),
            (Comparer::Int, Datum::Int(n)) => Some(of_int(*n)),
            (Comparer::Int, Datum::UInt(n)) => Some(i64::try_from(*n).map_or(u64::MAX, of_int)),
            (Comparer::Bytes(collation), Datum::Bytes(text)) => collation.leading(text),
            _ => None,
        }
    }
}

pub fn is_number(value: &Datum) -> bool {
    matches!(
        value,
        Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Float(_) | Datum::Double(_)
    )
}

/// Evaluates `l op r`. `None` means UNKNOWN.
#[inline]
pub fn compare(
    op: CmpOp,
    comparer: &Comparer,
    l: &Datum,
    r: &Datum,
    ctx: &EvalContext,
) -> Result<Option<bool>> {
    match (l, r) {
        (Datum::Null, Datum::Null) if op == CmpOp::NullSafeEq => Ok(Some(true)),
        (Datum::Null, _) | (_, Datum::Null) => Ok((op == CmpOp::NullSafeEq).then_some(false)),
        _ => Ok(Some(op.holds(comparer.order(l, r, ctx)?))),
    }
}

/// A hash set of the constants in an IN list, which avoids comparing with each item.
#[derive(Debug, PartialEq)]
pub struct InSet {
    members: InSetMembers,
    has_null: bool,
}

#[derive(Debug, PartialEq)]
enum InSetMembers {
    Ints(AHashSet<i128>),
    /// Strings in a `_bin` collation. Trailing spaces are stripped if the collation is PAD SPACE (`padded`).
    Bytes {
        set: AHashSet<Bytes>,
        padded: bool,
    },
    SortKeys(AHashSet<Vec<u8>>, Collation),
}

fn sort_key(text: &[u8], collation: Collation) -> Vec<u8> {
    let mut key = Vec::with_capacity(2 * text.len());
    collation.sort_key(text, &mut key);
    key
}

impl InSet {
    /// Builds a hash set from the `constants` of an IN list. Returns `None` if the list is too short to
    /// benefit. Also returns `None` unless the `comparers` all compare integers or all compare strings in a
    /// `_bin` collation.
    pub fn build(constants: &[&Datum], comparers: &[Comparer]) -> Option<InSet> {
        const WORTH_IT: usize = 4;
        if constants.len() < WORTH_IT {
            return None;
        }
        let has_null = constants.contains(&&Datum::Null);
        let known = || constants.iter().filter(|value| ***value != Datum::Null);
        let members = if comparers.iter().all(|c| *c == Comparer::Int) {
            InSetMembers::Ints(
                known()
                    .map(|value| match value {
                        Datum::Int(n) => Some(i128::from(*n)),
                        Datum::UInt(n) => Some(i128::from(*n)),
                        _ => None,
                    })
                    .collect::<Option<_>>()?,
            )
        } else if comparers
            .iter()
            .all(|c| matches!(c, Comparer::Bytes(collation) if collation.is_bin()))
        {
            let Some(Comparer::Bytes(collation)) = comparers.first() else {
                return None;
            };
            let trimmed = |value: &&&Datum| match value {
                Datum::Bytes(b) => Some(b.slice(..collation.trimmed(b).len())),
                _ => None,
            };
            InSetMembers::Bytes {
                set: known().map(|value| trimmed(&value)).collect::<Option<_>>()?,
                padded: collation.is_pad_space(),
            }
        } else if let [Comparer::Bytes(collation), others @ ..] = comparers
            && others.iter().all(|other| *other == comparers[0])
        {
            let key = |value: &&Datum| match value {
                Datum::Bytes(text) => Some(sort_key(text, *collation)),
                _ => None,
            };
            InSetMembers::SortKeys(known().map(key).collect::<Option<_>>()?, *collation)
        } else {
            return None;
        };
        Some(InSet { members, has_null })
    }

    /// Tests whether `value` is in the set. `Some(None)` means UNKNOWN, and `None` means that the set does
    /// not support the value's type.
    pub fn contains(&self, value: &Datum) -> Option<Option<bool>> {
        let found = match (&self.members, value) {
            (_, Datum::Null) => return Some(None),
            (InSetMembers::Ints(set), Datum::Int(n)) => set.contains(&i128::from(*n)),
            (InSetMembers::Ints(set), Datum::UInt(n)) => set.contains(&i128::from(*n)),
            (InSetMembers::Bytes { set, padded }, Datum::Bytes(b)) => {
                let len = match b.last() {
                    Some(b' ') if *padded => b.iter().rposition(|c| *c != b' ').map_or(0, |at| at + 1),
                    _ => b.len(),
                };
                set.contains(&b[..len])
            }
            (InSetMembers::SortKeys(set, collation), Datum::Bytes(b)) => {
                set.contains(&sort_key(b, *collation))
            }
            _ => return None,
        };
        Some(if found {
            Some(true)
        } else if self.has_null {
            None
        } else {
            Some(false)
        })
    }
}
