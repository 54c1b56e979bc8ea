//! The bounds on key columns, as intervals whose endpoints are expressions. The planner's range analysis
//! derives them from predicates, and `key_ranges` evaluates them at execution time.

use ilmenite_expr::{Comparer, Expr, SpatialSearch};
use ilmenite_types::{Datum, FieldType, TypeCode};

/// The restrictions on one key column, as an AND of ORs. The value must be in at least one interval of every
/// list in `all`.
#[derive(Debug, Clone, PartialEq)]
pub struct ColumnBound {
    /// The column's position in `TableInfo::columns`.
    pub column: usize,
    pub all: Vec<Vec<Interval>>,
}

/// A set of column values, defined by expressions that do not reference the column's own table.
#[derive(Debug, Clone, PartialEq)]
pub enum Interval {
    Point {
        value: Box<Expr>,
        comparer: Comparer,
        null_safe: bool,
    },
    Between {
        low: Option<Box<IntervalEndpoint>>,
        high: Option<Box<IntervalEndpoint>>,
    },
    Null,
    /// The strings that start with the literal prefix of a LIKE pattern.
    Prefix {
        pattern: Box<Expr>,
        escape: Option<char>,
    },
    /// The values in one column of an uncorrelated subquery. `count` is their estimated number.
    Selected {
        subquery: Box<Expr>,
        column: usize,
        comparer: Comparer,
        count: usize,
    },
    /// The multi-valued index entries for the elements of the JSON document `of`. If `any` is set, every
    /// element is looked up. Otherwise a row must contain all elements, and only the first is looked up.
    Elements {
        of: Box<Expr>,
        any: bool,
    },
    /// The entries of a SPATIAL index in the area of a search.
    Cells(Box<SpatialSearch>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct IntervalEndpoint {
    pub value: Expr,
    pub comparer: Comparer,
    pub inclusive: bool,
}

impl ColumnBound {
    /// Returns the number of non-NULL values in the shortest equality or IN list that restricts the column,
    /// or `None` if there is no such predicate. A count of 1 is exact, but a higher count may be an estimate.
    pub fn points(&self) -> Option<usize> {
        let is_value = |i: &Interval| {
            matches!(
                i,
                Interval::Point { null_safe: false, .. } | Interval::Selected { .. }
            )
        };
        let unions = self.all.iter().filter(|union| union.iter().all(is_value));
        unions.filter_map(|union| pinned(union)).min()
    }

    /// Returns the other operand if the bound is exactly one integer equality.
    pub(crate) fn only_int(&self) -> Option<&Expr> {
        let [union] = &self.all[..] else { return None };
        match &union[..] {
            [
                Interval::Point {
                    value,
                    comparer: Comparer::Int,
                    null_safe: false,
                },
            ] => Some(&**value),
            _ => None,
        }
    }

    /// Returns the number of values in the shortest equality or IN list that restricts the column, like
    /// `points`, but also counts IS NULL and `<=>` as equalities.
    pub fn pinned(&self) -> Option<usize> {
        self.all.iter().filter_map(|union| pinned(union)).min()
    }

    /// Returns whether all rows within the bound have the same value in this column, which may be NULL. `ty`
    /// is the column's type.
    pub fn is_single(&self, ty: &FieldType) -> bool {
        let is_one = |comparer: &Comparer| match ty.tp {
            // An equality can match several stored values: a local time may map to two TIMESTAMPs, a double
            // may equal many large integers, and the empty string may match two ENUM values.
            TypeCode::Timestamp => false,
            TypeCode::LongLong | TypeCode::Bit => *comparer != Comparer::Real,
            TypeCode::Enum => is_exact(comparer, ty),
            _ => true,
        };
        self.all.iter().any(|union| match &union[..] {
            [Interval::Point { comparer, .. }] => is_one(comparer),
            other => matches!(other, [Interval::Null]),
        })
    }

    /// Returns whether the bound is guaranteed to allow at most one non-NULL value, regardless of the
    /// operand's value.
    pub fn is_surely_one(&self) -> bool {
        self.all.iter().any(|union| {
            matches!(
                union[..],
                [Interval::Point {
                    null_safe: false,
                    comparer: Comparer::Int | Comparer::Bytes(_),
                    ..
                }]
            )
        })
    }

    /// Returns whether the bound is an equality or IN list in which each value matches at most one number in
    /// the column. That does not hold for a comparison as doubles, in which one value may equal many
    /// integers.
    pub fn is_surely_numbers(&self) -> bool {
        let is_number = |interval: &Interval| match interval {
            Interval::Point { comparer, .. } | Interval::Selected { comparer, .. } => {
                matches!(comparer, Comparer::Int | Comparer::Decimal)
            }
            _ => false,
        };
        self.all.iter().any(|union| union.iter().all(is_number))
    }

    /// Returns a bound that allows every non-NULL value.
    pub fn not_null(column: usize) -> ColumnBound {
        let all = vec![vec![Interval::Between {
            low: None,
            high: None,
        }]];
        ColumnBound { column, all }
    }

    pub fn exprs<'b>(&'b self, into: &mut Vec<&'b Expr>) {
        self.all
            .iter()
            .flatten()
            .for_each(|interval| interval.exprs(into));
    }
}

/// Returns the number of single values in a union of intervals, or `None` if any interval is a range.
pub fn pinned(union: &[Interval]) -> Option<usize> {
    let counts = union.iter().map(|interval| match interval {
        Interval::Between { .. } | Interval::Prefix { .. } | Interval::Cells(_) => None,
        Interval::Selected { count, .. } => Some(*count),
        Interval::Point { .. } | Interval::Null | Interval::Elements { .. } => Some(1),
    });
    counts.sum()
}

impl Interval {
    /// Collects the expressions from which the interval's endpoints are computed.
    pub fn exprs<'i>(&'i self, into: &mut Vec<&'i Expr>) {
        match self {
            Interval::Point { value, .. }
            | Interval::Elements { of: value, .. }
            | Interval::Prefix { pattern: value, .. }
            | Interval::Selected { subquery: value, .. } => into.push(value),
            Interval::Between { low, high } => {
                into.extend(low.iter().chain(high.iter()).map(|edge| &edge.value));
            }
            Interval::Cells(search) => into.extend(search.inputs()),
            Interval::Null => {}
        }
    }

    pub fn point(value: &Expr, comparer: &Comparer, null_safe: bool) -> Interval {
        Interval::Point {
            value: Box::new(value.clone()),
            comparer: comparer.clone(),
            null_safe,
        }
    }
}

impl IntervalEndpoint {
    pub fn new(value: &Expr, comparer: &Comparer, inclusive: bool) -> IntervalEndpoint {
        IntervalEndpoint {
            value: value.clone(),
            comparer: comparer.clone(),
            inclusive,
        }
    }
}

/// Returns a literal prefix that all strings matching a LIKE pattern share. It may be shorter than the
/// longest such prefix.
pub fn like_prefix(pattern: &Datum, escape: Option<char>) -> String {
    let mut prefix = String::new();
    let Datum::Bytes(pattern) = pattern else {
        return prefix;
    };
    let text = pattern.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            _ if Some(c) == escape => prefix.extend(chars.next()),
            '%' | '_' => break,
            _ => prefix.push(c),
        }
    }
    prefix
}

/// Returns whether an endpoint that is compared with `comparer` always converts to the column's type without
/// failure or loss.
pub fn is_exact(comparer: &Comparer, ty: &FieldType) -> bool {
    match comparer {
        Comparer::Int => true,
        Comparer::Bytes(_) => ty.tp != TypeCode::Enum || ty.member_number(b"").is_none(),
        Comparer::Decimal => ty.is_integer() || ty.tp == TypeCode::NewDecimal,
        _ => false,
    }
}
