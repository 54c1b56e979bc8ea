//! Syntax trees for the statements that define and call stored programs: procedures, functions, triggers and
//! events. The statements inside a program's body are in `compound`.

use super::compound::BodyStatement;
use super::ddl::DataType;
use super::name::{AccountName, TableName};
use crate::lexer::LexMode;
use crate::sql;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProgramKind {
    Procedure,
    Function,
    Trigger,
    Event,
}

impl ProgramKind {
    pub fn as_str(self) -> &'static str {
        match self {
            ProgramKind::Procedure => "PROCEDURE",
            ProgramKind::Function => "FUNCTION",
            ProgramKind::Trigger => "TRIGGER",
            ProgramKind::Event => "EVENT",
        }
    }
}

/// A statement that creates, alters or drops a stored program.
#[derive(Debug, Clone, PartialEq)]
pub enum ProgramDdl {
    CreateRoutine(CreateRoutine),
    CreateTrigger(CreateTrigger),
    CreateEvent(CreateEvent),
    /// ALTER PROCEDURE or ALTER FUNCTION, which cannot change `deterministic`.
    AlterRoutine {
        kind: ProgramKind,
        name: TableName,
        characteristics: RoutineCharacteristics,
    },
    AlterEvent(AlterEvent),
    Drop {
        kind: ProgramKind,
        name: TableName,
        if_exists: bool,
    },
}

impl ProgramDdl {
    /// Returns the program body that the statement defines, if it has one.
    pub fn body(&self) -> Option<&ProgramBody> {
        match self {
            ProgramDdl::CreateRoutine(routine) => Some(&routine.body),
            ProgramDdl::CreateTrigger(trigger) => Some(&trigger.body),
            ProgramDdl::CreateEvent(event) => Some(&event.body),
            ProgramDdl::AlterEvent(event) => event.body.as_ref(),
            ProgramDdl::AlterRoutine { .. } | ProgramDdl::Drop { .. } => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct ProgramBody {
    /// The text as MySQL stores it: as written, but without the markers of version comments. Passwords in it
    /// are not masked.
    pub text: String,
    /// The mode in which the text was parsed.
    pub mode: LexMode,
    pub statement: BodyStatement,
}

/// CREATE PROCEDURE or CREATE FUNCTION.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateRoutine {
    /// The DEFINER account. The default is the user that creates the routine.
    pub definer: Option<AccountName>,
    pub if_not_exists: bool,
    pub name: TableName,
    pub parameters: Vec<RoutineParameter>,
    /// The text between the parentheses, in the same form as [`ProgramBody::text`].
    pub parameters_text: String,
    /// The result type of a function. It is `None` for a procedure.
    pub returns: Option<DataType>,
    pub characteristics: RoutineCharacteristics,
    pub body: ProgramBody,
}

impl CreateRoutine {
    pub fn kind(&self) -> ProgramKind {
        match self.returns {
            Some(_) => ProgramKind::Function,
            None => ProgramKind::Procedure,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct RoutineParameter {
    pub mode: ParameterMode,
    pub name: String,
    pub data_type: DataType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
}

/// The characteristics of a routine. A field is `None` if the statement does not specify it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RoutineCharacteristics {
    pub comment: Option<String>,
    pub deterministic: Option<bool>,
    pub data_access: Option<DataAccess>,
    /// `true` for SQL SECURITY INVOKER and `false` for SQL SECURITY DEFINER.
    pub invoker: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataAccess {
    ContainsSql,
    NoSql,
    ReadsSqlData,
    ModifiesSqlData,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateTrigger {
    pub definer: Option<AccountName>,
    pub if_not_exists: bool,
    pub name: TableName,
    pub timing: TriggerTiming,
    pub event: TriggerEvent,
    pub table: TableName,
    pub order: Option<TriggerOrder>,
    pub body: ProgramBody,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TriggerTiming {
    Before,
    After,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TriggerEvent {
    Insert,
    Update,
    Delete,
}

/// The position of a new trigger relative to the named one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TriggerOrder {
    Follows(String),
    Precedes(String),
}

#[derive(Debug, Clone, PartialEq)]
pub struct CreateEvent {
    pub definer: Option<AccountName>,
    pub if_not_exists: bool,
    pub name: TableName,
    pub schedule: EventSchedule,
    pub options: EventOptions,
    pub body: ProgramBody,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AlterEvent {
    pub definer: Option<AccountName>,
    pub name: TableName,
    pub schedule: Option<EventSchedule>,
    pub rename_to: Option<TableName>,
    pub options: EventOptions,
    pub body: Option<ProgramBody>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum EventSchedule {
    At(sql::Expr),
    Every {
        count: sql::Expr,
        /// The interval's unit in uppercase, such as `DAY` or `HOUR_MINUTE`.
        unit: &'static str,
        starts: Option<sql::Expr>,
        ends: Option<sql::Expr>,
    },
}

/// The optional clauses of an event. A field is `None` if the statement does not specify it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventOptions {
    /// The clause `ON COMPLETION [NOT] PRESERVE`.
    pub preserve: Option<bool>,
    pub status: Option<EventStatus>,
    pub comment: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventStatus {
    Enabled,
    Disabled,
    /// DISABLE ON REPLICA or DISABLE ON SLAVE.
    ReplicaSideDisabled,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Call {
    pub name: TableName,
    pub args: Vec<sql::Expr>,
}

/// The destination of a value in SELECT … INTO or GET DIAGNOSTICS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VariableName {
    /// A local variable or a parameter, as written.
    Local(String),
    /// A user variable, in lowercase and without the `@`.
    User(String),
}

/// SIGNAL or RESIGNAL.
#[derive(Debug, Clone, PartialEq)]
pub struct Signal {
    pub resignal: bool,
    /// The condition to raise. Only RESIGNAL may omit it.
    pub condition: Option<SignalCondition>,
    /// The SET clause. It names no item twice, and never RETURNED_SQLSTATE.
    pub items: Vec<(ConditionItem, sql::Expr)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignalCondition {
    SqlState([u8; 5]),
    /// A condition that DECLARE … CONDITION has named.
    Named(String),
}

/// A property of one condition in the diagnostics area.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionItem {
    ClassOrigin,
    SubclassOrigin,
    ConstraintCatalog,
    ConstraintSchema,
    ConstraintName,
    CatalogName,
    SchemaName,
    TableName,
    ColumnName,
    CursorName,
    MessageText,
    MysqlErrno,
    ReturnedSqlstate,
}

impl ConditionItem {
    pub(crate) const ALL: [ConditionItem; 13] = [
        ConditionItem::ClassOrigin,
        ConditionItem::SubclassOrigin,
        ConditionItem::ConstraintCatalog,
        ConditionItem::ConstraintSchema,
        ConditionItem::ConstraintName,
        ConditionItem::CatalogName,
        ConditionItem::SchemaName,
        ConditionItem::TableName,
        ConditionItem::ColumnName,
        ConditionItem::CursorName,
        ConditionItem::MessageText,
        ConditionItem::MysqlErrno,
        ConditionItem::ReturnedSqlstate,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            ConditionItem::ClassOrigin => "CLASS_ORIGIN",
            ConditionItem::SubclassOrigin => "SUBCLASS_ORIGIN",
            ConditionItem::ConstraintCatalog => "CONSTRAINT_CATALOG",
            ConditionItem::ConstraintSchema => "CONSTRAINT_SCHEMA",
            ConditionItem::ConstraintName => "CONSTRAINT_NAME",
            ConditionItem::CatalogName => "CATALOG_NAME",
            ConditionItem::SchemaName => "SCHEMA_NAME",
            ConditionItem::TableName => "TABLE_NAME",
            ConditionItem::ColumnName => "COLUMN_NAME",
            ConditionItem::CursorName => "CURSOR_NAME",
            ConditionItem::MessageText => "MESSAGE_TEXT",
            ConditionItem::MysqlErrno => "MYSQL_ERRNO",
            ConditionItem::ReturnedSqlstate => "RETURNED_SQLSTATE",
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct GetDiagnostics {
    /// Whether the statement reads the STACKED diagnostics area instead of the CURRENT one.
    pub stacked: bool,
    /// The number in `CONDITION n`. If it is present, all items are [`DiagnosticsItem::Condition`], and
    /// otherwise none is.
    pub condition: Option<sql::Expr>,
    pub items: Vec<(VariableName, DiagnosticsItem)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagnosticsItem {
    Number,
    RowCount,
    Condition(ConditionItem),
}
