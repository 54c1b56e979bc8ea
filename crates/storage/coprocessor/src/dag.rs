//! The expressions and operators of a query fragment.

use bytes::Bytes;
use ilmenite_types::Datum;

/// The largest limit of a top-N. It bounds the reply, because a top-N cannot be paged.
pub const MAX_TOP_N: u64 = 4096;

#[derive(Debug, Clone, PartialEq)]
pub enum Expr {
    /// A position in the columns that the source was created with.
    Column(usize),
    /// A constant. A time that is compared with a TIMESTAMP column must be in UTC.
    Constant(Datum),
    /// A comparison of operands of the same type, or of a number with a constant that converts to its type.
    /// Strings are compared in the column's collation.
    Compare(Comparison, Box<Expr>, Box<Expr>),
    In(Box<Expr>, Vec<Datum>),
    IsNull(Box<Expr>),
    /// A pattern match, for `binary` and the `_bin` collations.
    Like {
        column: usize,
        pattern: Bytes,
        escape: u8,
    },
    Not(Box<Expr>),
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    Xor(Box<Expr>, Box<Expr>),
    /// Integer arithmetic. It is supported only if the operands' types rule out an overflow.
    Arithmetic(Operator, Box<Expr>, Box<Expr>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Lt,
    Le,
    Gt,
    Ge,
    Eq,
    Ne,
    NullEq,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Plus,
    Minus,
    Multiply,
    /// The remainder of a division by a positive constant.
    Mod,
}

/// An aggregate function. COUNT returns a `Datum::Int` and SUM a decimal. The others return a value of their
/// column.
#[derive(Debug, Clone, PartialEq)]
pub enum Aggregate {
    CountRows,
    Count(Expr),
    /// The sum of integers or decimals. A sum of doubles is unsupported, because it depends on the order.
    Sum(Expr),
    Min(usize),
    Max(usize),
    First(usize),
}

/// A column to sort by. NULL is smaller than every other value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SortKey {
    pub column: usize,
    pub descending: bool,
}

/// The result of a query fragment.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// The first `limit` rows, in scan order.
    Rows { columns: Vec<usize>, limit: Option<u64> },
    /// Rows in no particular order, which include the first `limit` rows in the order of `keys`.
    TopN {
        columns: Vec<usize>,
        keys: Vec<SortKey>,
        limit: u64,
    },
    /// Partial aggregates followed by their keys. The caller must merge them, because a group can occur many
    /// times. Without input there is no row, even if there are no keys.
    Groups {
        aggregates: Vec<Aggregate>,
        keys: Vec<usize>,
    },
}
