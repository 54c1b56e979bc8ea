//! Function calls, their windows, and the functions that have clauses of their own.

use super::{ColumnRef, Expr, Literal, OrderItem, Span};

/// A call of a built-in, aggregate, window or stored function.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Function {
    pub database: Option<String>,
    pub name: String,
    /// Whether an unqualified name was written in quotes.
    pub quoted: bool,
    /// The position of the name, including its qualifier.
    pub span: Span,
    /// The arguments. `COUNT(*)` has none. The name of a sequence is an `Expr::Column`.
    pub args: Vec<Expr>,
    /// Whether an aggregate function has DISTINCT.
    pub distinct: bool,
    /// The ORDER BY clause of GROUP_CONCAT.
    pub order_by: Vec<OrderItem>,
    /// The SEPARATOR of GROUP_CONCAT, for which [`Literal::bytes`] is `Some`.
    pub separator: Option<Literal>,
    pub over: Option<Over>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Over {
    /// `OVER name`.
    Named(String),
    /// `OVER (…)`.
    Window(Box<Window>),
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Window {
    /// The named window that this one extends.
    pub base: Option<String>,
    pub partition_by: Vec<Expr>,
    pub order_by: Vec<OrderItem>,
    pub frame: Option<Frame>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Frame {
    /// `true` for ROWS and `false` for RANGE.
    pub by_rows: bool,
    pub start: FrameBound,
    pub end: FrameBound,
}

#[derive(Debug, Clone, PartialEq)]
pub enum FrameBound {
    UnboundedPreceding,
    Preceding(Expr),
    CurrentRow,
    Following(Expr),
    UnboundedFollowing,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Cast {
    pub operand: Expr,
    pub target: CastType,
    /// Whether ARRAY follows the type, as in a multi-valued index.
    pub array: bool,
    /// The zone of `CAST(operand AT TIME ZONE 'zone' AS DATETIME)`, which is not validated.
    pub time_zone: Option<String>,
}

/// The target of a cast. Lengths and precisions are not validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CastType {
    Signed,
    Unsigned,
    Binary(Option<u64>),
    Char {
        length: Option<u64>,
        charset: Option<String>,
        /// Whether the BINARY attribute selects the character set's binary collation.
        binary: bool,
    },
    Date,
    Time(Option<u64>),
    DateTime(Option<u64>),
    Year,
    Decimal {
        precision: Option<u64>,
        scale: Option<u64>,
    },
    Float,
    Double,
    Json,
    FixedBinary(ilmenite_types::FixedBinaryType),
    Vector(Option<u64>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrimSide {
    Both,
    Leading,
    Trailing,
}

/// `MATCH (columns) AGAINST (text mode)`.
#[derive(Debug, Clone, PartialEq)]
pub struct Match {
    pub columns: Vec<ColumnRef>,
    pub text: Expr,
    pub mode: MatchMode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MatchMode {
    Natural,
    Boolean,
    Expansion,
}

#[derive(Debug, Clone, PartialEq)]
pub struct JsonValue {
    pub document: Expr,
    pub path: Expr,
    /// The RETURNING type, which defaults to `CHAR(512)`.
    pub returning: CastType,
    pub on_empty: JsonFallback,
    pub on_error: JsonFallback,
}

/// An ON EMPTY or ON ERROR clause. An omitted clause is `Null`.
#[derive(Debug, Clone, PartialEq)]
pub enum JsonFallback {
    Null,
    Error,
    Default(Box<Expr>),
}
