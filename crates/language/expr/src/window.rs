//! Compiled window function calls and their frames.

use std::fmt;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::EvalContext;
use ilmenite_types::{Datum, FieldType};

use crate::agg::call::AggregateCall;
use crate::node::Expr;

#[derive(Debug, Clone, PartialEq)]
pub enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    FirstValue,
    LastValue,
    NthValue,
    Aggregate(AggregateCall),
}

impl WindowFunction {
    pub(crate) const NAMES: &[(&str, WindowFunction)] = &[
        ("ROW_NUMBER", Self::RowNumber),
        ("RANK", Self::Rank),
        ("DENSE_RANK", Self::DenseRank),
        ("PERCENT_RANK", Self::PercentRank),
        ("CUME_DIST", Self::CumeDist),
        ("NTILE", Self::Ntile),
        ("LAG", Self::Lag),
        ("LEAD", Self::Lead),
        ("FIRST_VALUE", Self::FirstValue),
        ("LAST_VALUE", Self::LastValue),
        ("NTH_VALUE", Self::NthValue),
    ];

    /// Looks up a non-aggregate window function by its upper-case name.
    pub(crate) fn from_name(name: &str) -> Option<WindowFunction> {
        let entry = Self::NAMES.iter().find(|(known, _)| *known == name);
        entry.map(|(_, function)| function.clone())
    }

    fn name(&self) -> &'static str {
        use WindowFunction::*;
        match self {
            RowNumber => "row_number",
            Rank => "rank",
            DenseRank => "dense_rank",
            PercentRank => "percent_rank",
            CumeDist => "cume_dist",
            Ntile => "ntile",
            Lag => "lag",
            Lead => "lead",
            FirstValue => "first_value",
            LastValue => "last_value",
            NthValue => "nth_value",
            Aggregate(call) => call.kind.name(),
        }
    }
}

/// The start or end of a window frame.
#[derive(Debug, Clone, PartialEq)]
pub enum FrameBound {
    /// The start or end of the partition.
    Unbounded,
    /// The current row. In a RANGE frame, the bound includes the row's peers.
    Current,
    /// A ROWS bound: `count` rows before or after the current row.
    Rows { count: Expr, following: bool },
    /// A RANGE bound with an offset, such as `5 PRECEDING`. The bound is the position in the partition at
    /// which the ORDER BY key `value` reaches `limit`, which is the current row's key plus or minus the
    /// offset.
    Value {
        value: Expr,
        limit: Expr,
        /// The offset, which is checked at execution time if it is a parameter.
        offset: Box<Expr>,
        comparer: Comparer,
        descending: bool,
        /// Whether the RANGE offset is subtracted from the current row's ORDER BY key, so that `limit` is
        /// below that key.
        is_below: bool,
    },
}

/// A window frame: the rows of a partition over which a function is computed.
#[derive(Debug, Clone, PartialEq)]
pub struct Frame {
    pub start: FrameBound,
    pub end: FrameBound,
    /// Whether this is a ROWS frame, in which the current row does not include its peers.
    pub by_rows: bool,
}

impl Frame {
    pub(crate) const WHOLE: Frame = Frame {
        start: FrameBound::Unbounded,
        end: FrameBound::Unbounded,
        by_rows: false,
    };
}

/// A compiled call of a window function.
#[derive(Debug, Clone, PartialEq)]
pub struct WindowCall {
    pub function: WindowFunction,
    /// The arguments of a non-aggregate function: the value and, for LAG and LEAD, the default value.
    pub args: Vec<Expr>,
    /// The constant count or offset argument of `NTILE`, `NTH_VALUE`, `LAG` and `LEAD`.
    pub(crate) count: Option<Expr>,
    pub partition: Vec<Expr>,
    /// The `ORDER BY` keys. The flag is true for descending order.
    pub order: Vec<(Expr, bool)>,
    pub frame: Frame,
    pub(crate) ty: FieldType,
}

impl WindowCall {
    pub fn field_type(&self) -> &FieldType {
        &self.ty
    }

    /// Returns two lists of expressions: the inputs of the function and its frame, and the window's
    /// `PARTITION BY` and `ORDER BY` keys.
    pub fn exprs_mut(&mut self) -> (Vec<&mut Expr>, Vec<&mut Expr>) {
        let of_call = match &mut self.function {
            WindowFunction::Aggregate(call) => &mut call.args[..],
            _ => &mut [],
        };
        let of_frame =
            [&mut self.frame.start, &mut self.frame.end]
                .into_iter()
                .flat_map(|bound| match bound {
                    FrameBound::Value { value, limit, .. } => vec![value, limit],
                    _ => Vec::new(),
                });
        let order = self.order.iter_mut().map(|(expr, _)| expr);
        (
            of_call.iter_mut().chain(&mut self.args).chain(of_frame).collect(),
            self.partition.iter_mut().chain(order).collect(),
        )
    }

    /// Evaluates the count or offset argument, which defaults to 1. Fails with error 1210 if the value is not
    /// allowed.
    pub fn count(&self, ctx: &EvalContext) -> Result<usize> {
        let Some(count) = &self.count else { return Ok(1) };
        self.checked_count(&count.eval(&[], ctx)?)
    }

    pub(crate) fn checked_count(&self, value: &Datum) -> Result<usize> {
        let least = usize::from(!matches!(
            self.function,
            WindowFunction::Lag | WindowFunction::Lead
        ));
        let count = whole_number(value).filter(|count| *count >= least);
        count.ok_or_else(|| Error::wrong_arguments(self.function.name()))
    }
}

/// Converts the offset of a ROWS bound to a row count. Fails with error 3586 unless it is a non-negative
/// integer.
pub fn frame_rows(value: &Datum) -> Result<usize> {
    whole_number(value).ok_or_else(|| Error::window_frame_illegal(UNNAMED_WINDOW))
}

/// Returns whether a value can be the offset of a RANGE bound, which must be neither NULL nor negative.
pub fn is_frame_offset(value: &Datum) -> bool {
    match value {
        Datum::Null => false,
        Datum::Int(n) => *n >= 0,
        Datum::Double(n) => *n >= 0.0,
        Datum::Decimal(n) => !n.is_negative(),
        Datum::Bytes(text) => !text.starts_with(b"-"),
        _ => true,
    }
}

/// The name that error messages use for an unnamed window.
pub const UNNAMED_WINDOW: &str = "<unnamed window>";

fn whole_number(value: &Datum) -> Option<usize> {
    match value {
        Datum::Int(n) => usize::try_from(*n).ok(),
        Datum::UInt(n) => usize::try_from(*n).ok(),
        // Some drivers send numeric parameters as strings.
        Datum::Bytes(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

impl fmt::Display for WindowCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let WindowFunction::Aggregate(call) = &self.function {
            write!(f, "{call}")?;
        } else {
            write!(f, "{}(", self.function.name())?;
            let value = self.args.first();
            for (at, arg) in value
                .into_iter()
                .chain(&self.count)
                .chain(self.args.get(1))
                .enumerate()
            {
                write!(f, "{}{arg}", if at > 0 { "," } else { "" })?;
            }
            f.write_str(")")?;
        }
        f.write_str(" over (")?;
        for (at, expr) in self.partition.iter().enumerate() {
            write!(f, "{}{expr}", if at > 0 { "," } else { "partition by " })?;
        }
        for (at, (expr, descending)) in self.order.iter().enumerate() {
            let before = match (at, self.partition.is_empty()) {
                (0, true) => "order by ",
                (0, false) => " order by ",
                _ => ",",
            };
            write!(f, "{before}{expr}{}", if *descending { " desc" } else { "" })?;
        }
        f.write_str(")")
    }
}
