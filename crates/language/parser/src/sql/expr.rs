//! Expressions.

use super::{
    Cast, Function, JsonValue, Literal, Match, Query, Span, TableName, TemporalKind, TimeUnit, TrimSide,
};

#[derive(Debug, Clone, PartialEq)]
pub enum Expr {
    /// A column, a select list alias, or a variable of a stored program.
    Column(ColumnRef),
    Literal(Literal),
    /// `_charset literal`. The name is in lowercase, without the underscore, and [`Literal::bytes`] is `Some`.
    Introduced {
        charset: String,
        literal: Literal,
    },
    /// `DATE '…'`, `TIME '…'` or `TIMESTAMP '…'`.
    Temporal {
        kind: TemporalKind,
        text: String,
    },
    /// A `?`, numbered from 0 in the order of the text.
    Parameter(usize),
    /// `@name`.
    UserVariable(String),
    /// `@@[scope.]name`. The name may contain a dot.
    SystemVariable {
        scope: Option<VariableScope>,
        name: String,
    },
    /// `@variable := value`.
    Assign {
        variable: String,
        value: Box<Expr>,
    },
    /// The keyword DEFAULT, as a whole value of a row or an assignment.
    Default,
    /// `DEFAULT(column)`.
    DefaultOf(Box<ColumnRef>),
    /// `VALUES(column)`.
    InsertedValue(Box<ColumnRef>),
    Parenthesized(Box<Expr>),
    /// `(a, b, …)` or `ROW(a, b, …)`, with at least two values.
    Row(Vec<Expr>),
    Unary {
        op: UnaryOp,
        operand: Box<Expr>,
    },
    Binary {
        op: BinaryOp,
        left: Box<Expr>,
        right: Box<Expr>,
    },
    /// A chain of at least two operands.
    Logical {
        op: LogicalOp,
        operands: Vec<Expr>,
    },
    Compare {
        op: CompareOp,
        left: Box<Expr>,
        right: Box<Expr>,
    },
    /// `left op ALL (query)`, or ANY if `all` is false.
    Quantified {
        op: CompareOp,
        all: bool,
        left: Box<Expr>,
        query: Box<Query>,
    },
    Is {
        operand: Box<Expr>,
        negated: bool,
        test: IsTest,
    },
    InList {
        operand: Box<Expr>,
        negated: bool,
        list: Vec<Expr>,
    },
    InQuery {
        operand: Box<Expr>,
        negated: bool,
        query: Box<Query>,
    },
    Between {
        operand: Box<Expr>,
        negated: bool,
        low: Box<Expr>,
        high: Box<Expr>,
    },
    Like {
        operand: Box<Expr>,
        negated: bool,
        pattern: Box<Expr>,
        escape: Option<Box<Expr>>,
    },
    Regexp {
        operand: Box<Expr>,
        negated: bool,
        pattern: Box<Expr>,
    },
    MemberOf {
        operand: Box<Expr>,
        array: Box<Expr>,
    },
    Exists {
        negated: bool,
        query: Box<Query>,
    },
    Subquery(Box<Query>),
    /// CASE, with the expressions after each WHEN and THEN.
    Case {
        operand: Option<Box<Expr>>,
        branches: Vec<(Expr, Expr)>,
        otherwise: Option<Box<Expr>>,
    },
    Collate {
        operand: Box<Expr>,
        collation: String,
    },
    /// `CAST(x AS type)`, `CONVERT(x, type)` or `BINARY x`.
    Cast(Box<Cast>),
    /// `CONVERT(operand USING charset)`.
    ConvertUsing {
        operand: Box<Expr>,
        charset: String,
    },
    /// `INTERVAL amount unit`. It is an operand of `+` or `-`, the second argument of DATE_ADD and related
    /// functions, or a distance in a window frame. TIMESTAMPADD is parsed as DATE_ADD.
    Interval {
        amount: Box<Expr>,
        unit: TimeUnit,
    },
    Extract {
        unit: TimeUnit,
        operand: Box<Expr>,
    },
    TimestampDiff {
        unit: TimeUnit,
        from: Box<Expr>,
        to: Box<Expr>,
    },
    /// GET_FORMAT, whose `kind` is `DATE`, `TIME`, `DATETIME` or `TIMESTAMP`.
    GetFormat {
        kind: &'static str,
        standard: Box<Expr>,
    },
    /// `TRIM([[side] removed FROM] operand)`.
    Trim {
        side: Option<TrimSide>,
        removed: Option<Box<Expr>>,
        operand: Box<Expr>,
    },
    /// `NEXT VALUE FOR sequence`. Unlike `NEXTVAL(sequence)`, it cannot call a stored function.
    NextValue(TableName),
    Match(Box<Match>),
    JsonValue(Box<JsonValue>),
    Function(Box<Function>),
}

/// `[[database.]table.]name`.
#[derive(Debug, Clone, PartialEq)]
pub struct ColumnRef {
    pub database: Option<String>,
    pub table: Option<String>,
    pub name: String,
    /// The position of an unqualified name that was parsed.
    pub span: Span,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VariableScope {
    Global,
    Session,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnaryOp {
    Plus,
    Minus,
    BitNot,
    Not,
    /// `!`, which differs from NOT only in precedence.
    Bang,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BinaryOp {
    Add,
    Subtract,
    Multiply,
    Divide,
    IntegerDivide,
    Modulo,
    BitAnd,
    BitOr,
    BitXor,
    ShiftLeft,
    ShiftRight,
    Xor,
    /// `->`.
    JsonExtract,
    /// `->>`.
    JsonExtractText,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogicalOp {
    And,
    Or,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareOp {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    NullSafeEq,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsTest {
    /// IS NULL or IS UNKNOWN.
    Null,
    True,
    False,
}

impl ColumnRef {
    pub fn unqualified(name: impl Into<String>) -> ColumnRef {
        ColumnRef {
            database: None,
            table: None,
            name: name.into(),
            span: Span::default(),
        }
    }
}

impl Expr {
    pub fn column(name: impl Into<String>) -> Expr {
        Expr::Column(ColumnRef::unqualified(name))
    }

    pub fn string(text: impl Into<String>) -> Expr {
        Expr::Literal(Literal::String(text.into()))
    }

    pub fn number(value: u64) -> Expr {
        Expr::Literal(Literal::Number(value.to_string()))
    }

    /// Builds a call of a built-in function.
    pub fn call(name: impl Into<String>, args: Vec<Expr>) -> Expr {
        Expr::Function(Box::new(Function {
            name: name.into(),
            args,
            ..Function::default()
        }))
    }

    pub fn unary(op: UnaryOp, operand: Expr) -> Expr {
        Expr::Unary {
            op,
            operand: Box::new(operand),
        }
    }

    pub fn binary(left: Expr, op: BinaryOp, right: Expr) -> Expr {
        Expr::Binary {
            op,
            left: Box::new(left),
            right: Box::new(right),
        }
    }

    pub fn compare(left: Expr, op: CompareOp, right: Expr) -> Expr {
        Expr::Compare {
            op,
            left: Box::new(left),
            right: Box::new(right),
        }
    }

    pub fn parenthesized(self) -> Expr {
        Expr::Parenthesized(Box::new(self))
    }

    pub fn without_parentheses(&self) -> &Expr {
        let mut expr = self;
        while let Expr::Parenthesized(inner) = expr {
            expr = inner;
        }
        expr
    }
}
