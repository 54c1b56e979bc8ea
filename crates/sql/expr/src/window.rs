//! Window functions: what is called, and over which rows of a partition.

use std::fmt;

use ilmenite_error::{Error, Result};
use ilmenite_types::{Datum, FieldType};

use crate::agg::call::AggregateCall;
use crate::context::EvalContext;
use crate::kernel::compare::Comparer;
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
    /// That of the name, upper case, besides the aggregates.
    pub(crate) fn from_name(name: &str) -> Option<WindowFunction> {
        use WindowFunction::*;
        Some(match name {
            "ROW_NUMBER" => RowNumber,
            "RANK" => Rank,
            "DENSE_RANK" => DenseRank,
            "PERCENT_RANK" => PercentRank,
            "CUME_DIST" => CumeDist,
            "NTILE" => Ntile,
            "LAG" => Lag,
            "LEAD" => Lead,
            "FIRST_VALUE" => FirstValue,
            "LAST_VALUE" => LastValue,
            "NTH_VALUE" => NthValue,
            _ => return None,
        })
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

/// Where a frame begins or ends.
#[derive(Debug, Clone, PartialEq)]
pub enum Bound {
    /// With the partition.
    Unbounded,
    /// With the row; where the frame is one of values, with those that are sorted equal to it.
    Current,
    /// So many rows before or after it.
    Rows { count: Expr, following: bool },
    /// With the rows whose `value` comes to `limit`, as the row itself has it.
    Value {
        value: Expr,
        limit: Expr,
        comparer: Comparer,
        descending: bool,
        /// The limit is less than the row's value.
        is_below: bool,
    },
}

/// Of a partition's rows, those that a function sees.
#[derive(Debug, Clone, PartialEq)]
pub struct Frame {
    pub start: Bound,
    pub end: Bound,
    /// ROWS: a row stands for itself, not for those that are sorted equal to it.
    pub by_rows: bool,
}

impl Frame {
    pub(crate) const WHOLE: Frame = Frame {
        start: Bound::Unbounded,
        end: Bound::Unbounded,
        by_rows: false,
    };
}

/// One window function of a query, compiled.
#[derive(Debug, Clone, PartialEq)]
pub struct WindowCall {
    pub function: WindowFunction,
    /// Besides those of an aggregate: the value; of LAG and LEAD also what stands where no row is.
    pub args: Vec<Expr>,
    /// The constant that NTILE, NTH_VALUE, LAG and LEAD take.
    pub(crate) count: Option<Expr>,
    pub partition: Vec<Expr>,
    /// Whether descending.
    pub order: Vec<(Expr, bool)>,
    pub frame: Frame,
    pub(crate) ty: FieldType,
}

impl WindowCall {
    pub fn field_type(&self) -> &FieldType {
        &self.ty
    }

    /// What the function and its frame read, and what the window is parted and sorted by.
    pub fn exprs_mut(&mut self) -> (Vec<&mut Expr>, Vec<&mut Expr>) {
        let of_call = match &mut self.function {
            WindowFunction::Aggregate(call) => &mut call.args[..],
            _ => &mut [],
        };
        let of_frame =
            [&mut self.frame.start, &mut self.frame.end]
                .into_iter()
                .flat_map(|bound| match bound {
                    Bound::Value { value, limit, .. } => vec![value, limit],
                    _ => Vec::new(),
                });
        let order = self.order.iter_mut().map(|(expr, _)| expr);
        (
            of_call.iter_mut().chain(&mut self.args).chain(of_frame).collect(),
            self.partition.iter_mut().chain(order).collect(),
        )
    }

    /// What NTILE, NTH_VALUE, LAG or LEAD was given; 1210 where it may not be that.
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

/// The number of rows that a frame reaches to a side; 3586 where it is none.
pub fn frame_rows(value: &Datum) -> Result<usize> {
    whole_number(value).ok_or_else(|| Error::window_frame_illegal(UNNAMED_WINDOW))
}

/// What messages call a window without a name.
pub const UNNAMED_WINDOW: &str = "<unnamed window>";

fn whole_number(value: &Datum) -> Option<usize> {
    match value {
        Datum::Int(n) => usize::try_from(*n).ok(),
        Datum::UInt(n) => usize::try_from(*n).ok(),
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
