//! Syntax trees for the statements in the body of a stored program. Names are as written, and the `program`
//! crate resolves them.

use std::sync::Arc;

use super::ParsedStatement;
use super::ddl::DataType;
use super::program::VariableName;
use crate::sql;

/// The name by which the tests of a CASE statement refer to its operand.
pub const CASE_OPERAND: &str = "<CASE operand>";

/// A statement in a body. Expressions and embedded statements are shared with the compiled program, because
/// cloning a deep syntax tree needs much stack.
#[derive(Debug, Clone, PartialEq)]
pub enum BodyStatement {
    /// A statement that is also valid outside a program, other than SET and SELECT … INTO.
    Sql(Arc<ParsedStatement>),
    /// `SELECT … INTO`. `query` is a `Statement::Query` without the INTO clause.
    SelectInto {
        query: Arc<ParsedStatement>,
        targets: Vec<VariableName>,
    },
    Set(Vec<BodyAssignment>),
    /// `BEGIN … END`.
    Block {
        label: Option<String>,
        declarations: Vec<Declaration>,
        statements: Vec<BodyStatement>,
    },
    /// IF with its ELSEIF branches. `otherwise` is empty if there is no ELSE.
    If {
        branches: Vec<Branch>,
        otherwise: Vec<BodyStatement>,
    },
    /// CASE. With an `operand`, each branch's test compares [`CASE_OPERAND`] with the value after WHEN.
    /// `otherwise` is empty if there is no ELSE.
    Case {
        operand: Option<Arc<sql::Expr>>,
        branches: Vec<Branch>,
        otherwise: Vec<BodyStatement>,
    },
    Loop {
        label: Option<String>,
        test: LoopTest,
        statements: Vec<BodyStatement>,
    },
    Leave(String),
    Iterate(String),
    Return(Arc<sql::Expr>),
    Open(String),
    Fetch {
        cursor: String,
        variables: Vec<String>,
    },
    Close(String),
}

/// One assignment of a SET statement.
#[derive(Debug, Clone, PartialEq)]
pub struct BodyAssignment {
    /// The target as written, if it may be a local variable (`name`) or a column of a trigger's row
    /// (`qualifier.name`). It is `None` if the target has `@` or a scope keyword.
    pub target: Option<(Option<String>, String)>,
    /// A `Statement::Set` with only this assignment, in which such a target is a system variable.
    pub statement: Arc<ParsedStatement>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Branch {
    pub test: Arc<sql::Expr>,
    pub statements: Vec<BodyStatement>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LoopTest {
    /// `LOOP … END LOOP`.
    None,
    /// `WHILE condition DO … END WHILE`.
    While(Arc<sql::Expr>),
    /// `REPEAT … UNTIL condition END REPEAT`.
    Until(Arc<sql::Expr>),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Declaration {
    Variables {
        names: Vec<String>,
        data_type: DataType,
        default: Option<Arc<sql::Expr>>,
    },
    /// `DECLARE name CONDITION FOR …`, whose value is an error code or an SQLSTATE.
    Condition { name: String, value: ConditionValue },
    Cursor {
        name: String,
        query: Arc<ParsedStatement>,
    },
    Handler {
        /// `true` for EXIT and `false` for CONTINUE.
        exits: bool,
        conditions: Vec<HandlerCondition>,
        body: BodyStatement,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerCondition {
    Value(ConditionValue),
    /// A condition that DECLARE … CONDITION has named.
    Named(String),
}

/// The conditions that a handler catches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConditionValue {
    ErrorCode(u32),
    SqlState([u8; 5]),
    /// SQLWARNING.
    Warning,
    /// NOT FOUND.
    NotFound,
    /// SQLEXCEPTION.
    Exception,
}
