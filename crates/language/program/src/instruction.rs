//! The compiled form of a stored program: a flat list of instructions over numbered variables (slots).
//!
//! Scopes are static. Each instruction names the scope whose variables and handlers it sees, so no
//! instruction enters or leaves a block. Expressions and queries are as parsed, and the host binds the names
//! of variables in them.

use std::ops::Range;
use std::sync::Arc;

use ilmenite_parser::{
    Call, ConditionItem, ConditionValue, DataType, DiagnosticsItem, ParameterMode, ParsedStatement, sql,
};

use crate::effects::Effects;
use crate::references::NameSets;

#[derive(Debug, Default)]
pub struct Program {
    /// Execution starts at index 0, and ends at the index `instructions.len()`.
    pub instructions: Vec<Instruction>,
    /// The variables by slot. The parameters come first, in order.
    pub variables: Vec<Variable>,
    /// The scopes. Scope 0 is the outermost, and has the parameters and the columns of NEW and OLD.
    pub scopes: Vec<Scope>,
    pub cursors: Vec<Cursor>,
    /// The operations of the program's own statements that a function or trigger must not cause.
    pub effects: Effects,
    pub(crate) names: NameSets,
}

#[derive(Debug)]
pub struct Variable {
    /// The name as written. Names are case-insensitive.
    pub name: String,
    pub kind: VariableKind,
}

#[derive(Debug)]
pub enum VariableKind {
    Parameter(ParameterMode, DataType),
    Local(DataType),
    /// `NEW.name` in a trigger. Only the columns that the program mentions have slots.
    New,
    /// `OLD.name` in a trigger.
    Old,
    /// The operand of a simple CASE, which has the type of its value. Each WHEN is a comparison with
    /// this variable.
    CaseValue,
}

#[derive(Debug, Default)]
pub struct Scope {
    pub parent: Option<usize>,
    /// The slots that this scope adds. They hide variables of the same name in the scope's ancestors.
    pub variables: Vec<usize>,
    /// The handlers of one block. They are in a scope of their own, below the scope with the block's
    /// variables, so that they do not apply to the block's declarations or to each other's bodies.
    pub handlers: Vec<Handler>,
}

#[derive(Debug)]
pub struct Handler {
    pub conditions: Vec<ConditionValue>,
    /// The index of the body's first instruction. The body ends with [`Op::HandlerReturn`].
    pub body: usize,
    /// The instruction at which an EXIT handler continues. It is `None` for a CONTINUE handler.
    pub exit_to: Option<usize>,
    /// The instructions of the declaring block from its first handler on, including the bodies of all handlers
    /// inside it. An EXIT handler also ends the running handlers whose bodies start in this range.
    pub block: Range<usize>,
}

#[derive(Debug)]
pub struct Cursor {
    /// A `Statement::Query`.
    pub query: Arc<ParsedStatement>,
    /// The scope of the declaration, in which the query's names are bound.
    pub scope: usize,
}

#[derive(Debug)]
pub struct Instruction {
    pub op: Op,
    pub scope: usize,
    /// The instruction at which a CONTINUE handler resumes. For the test of an IF, CASE, WHILE or REPEAT, it
    /// is the one after the whole statement.
    pub continue_at: usize,
}

#[derive(Debug)]
pub enum Op {
    /// Runs a statement that has no instruction of its own.
    Statement(Arc<ParsedStatement>),
    /// Runs a `Statement::Query`, and stores its only row.
    SelectInto {
        query: Arc<ParsedStatement>,
        targets: Vec<Target>,
    },
    /// Calls a procedure. `targets` has an entry for each argument, which is `Some` if the argument is a
    /// variable that an OUT parameter can assign to.
    Call {
        call: Arc<Call>,
        targets: Vec<Option<Target>>,
    },
    /// Assigns to a slot. A `value` of `None` is NULL.
    Set {
        slot: usize,
        value: Option<Arc<sql::Expr>>,
    },
    Jump(usize),
    /// Jumps if the condition is false or NULL.
    JumpUnless {
        condition: Arc<sql::Expr>,
        to: usize,
    },
    /// Raises error 1339, for a CASE without ELSE.
    CaseNotFound,
    Return(Arc<sql::Expr>),
    /// Closes the cursor if it is open. This instruction is at both the start and the end of the cursor's
    /// block, because a jump can skip the end.
    ResetCursor(usize),
    Open(usize),
    Fetch {
        cursor: usize,
        slots: Vec<usize>,
    },
    Close(usize),
    /// Ends the body of the innermost running handler.
    HandlerReturn,
    Signal {
        sql_state: [u8; 5],
        items: Vec<(ConditionItem, sql::Expr)>,
    },
    Resignal {
        sql_state: Option<[u8; 5]>,
        items: Vec<(ConditionItem, sql::Expr)>,
    },
    GetDiagnostics {
        stacked: bool,
        /// The number in `CONDITION n`.
        condition: Option<Arc<sql::Expr>>,
        items: Vec<(Target, DiagnosticsItem)>,
    },
}

/// The destination of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Slot(usize),
    /// A user variable, in lowercase and without the `@`.
    User(String),
}
