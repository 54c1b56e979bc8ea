//! The interface through which the interpreter reaches variables, the session and its tables.

use std::collections::VecDeque;

use ilmenite_base::memory::MemoryReservation;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result, Warnings};
use ilmenite_parser::{Call, ParsedStatement, sql};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::instruction::Target;

/// A value with the type of the expression that produced it.
#[derive(Debug, Clone)]
pub struct TypedValue {
    pub value: Datum,
    pub field_type: FieldType,
}

impl TypedValue {
    pub fn null() -> Self {
        TypedValue {
            value: Datum::Null,
            field_type: FieldType::new(TypeCode::Null),
        }
    }
}

/// The materialized result of a query. A TIMESTAMP is in UTC, because the time zone may change before FETCH.
pub struct RowBuffer {
    pub types: Vec<FieldType>,
    pub rows: VecDeque<Vec<Datum>>,
    /// The error that ended SELECT … INTO after some or all values of its first row had been computed.
    pub failure: Option<Error>,
    /// The memory of the rows, which counts against the session's quota until the buffer is dropped.
    pub memory: MemoryReservation,
}

impl RowBuffer {
    /// Passes the positions and values of the row of SELECT … INTO to `assign`, and returns whether there is a row. As
    /// in MySQL, the `failure` follows the assignments.
    pub fn assign_only_row(
        mut self,
        mut assign: impl FnMut(usize, TypedValue) -> Result<()>,
    ) -> Result<bool> {
        let Some(row) = self.next_row() else {
            return Ok(false);
        };
        row.enumerate().try_for_each(|(at, value)| assign(at, value))?;
        self.failure.map_or(Ok(true), Err)
    }

    /// Removes and returns the first row.
    pub fn next_row(&mut self) -> Option<impl Iterator<Item = TypedValue> + '_> {
        let values = self.rows.pop_front()?.into_iter().zip(&self.types);
        Some(values.map(|(value, field_type)| TypedValue {
            value,
            field_type: field_type.clone(),
        }))
    }
}

/// The environment of one running program.
///
/// The expressions and statements that the interpreter passes are parts of the [`Program`](crate::Program),
/// so a host can cache their plans by address. A host adds the warnings that they raise to the diagnostics
/// area, which the interpreter clears.
#[boxed_async]
pub trait Host: Send {
    /// Fails if the statement that runs the program has been stopped, and yields to other tasks if its time
    /// slice is over.
    async fn checkpoint(&mut self) -> Result<()>;

    /// Starts an instruction whose expressions see the variables of `scope`.
    fn begin_instruction(&mut self, scope: usize);

    /// Evaluates an expression. If `strict` is set and `sql_mode` is strict, an invalid value is an error, as
    /// in a statement that writes.
    async fn evaluate(&mut self, expr: &sql::Expr, strict: bool) -> Result<TypedValue>;

    /// Evaluates an expression strictly for the variable in `slot`. If the value does not fit the variable, the
    /// evaluation may already fail, so that the writes of its stored functions are rolled back.
    async fn evaluate_for(&mut self, expr: &sql::Expr, slot: usize) -> Result<TypedValue>;

    /// Returns whether a condition is true. NULL is not.
    async fn test(&mut self, condition: &sql::Expr) -> Result<bool>;

    /// Stores a value. A slot converts it as a column of the slot's type does.
    fn assign(&mut self, target: &Target, value: TypedValue) -> Result<()>;

    /// Stores a value like `assign`, but truncates it with a warning even in strict mode.
    fn assign_leniently(&mut self, target: &Target, value: TypedValue) -> Result<()>;

    /// Runs a statement, and sends its result set to the client.
    async fn run(&mut self, statement: &ParsedStatement) -> Result<()>;

    /// Runs the query of SELECT … INTO `targets`, or that of a cursor if there are no targets. It assigns nothing.
    async fn query(&mut self, query: &ParsedStatement, targets: &[Target]) -> Result<RowBuffer>;

    /// Converts a value of a [`RowBuffer`] to the session's current time zone, in which all other values are.
    fn in_session_zone(&self, value: TypedValue) -> TypedValue;

    /// Calls a procedure, and returns the positions and values of its OUT and INOUT parameters. `assignable`
    /// specifies for each argument whether it can receive a value.
    async fn call(&mut self, call: &Call, assignable: &[bool]) -> Result<Vec<(usize, TypedValue)>>;

    /// Ends the result set that a failed statement had begun to send, if there is one.
    async fn end_partial_result(&mut self) -> Result<()>;

    /// Returns whether a handler may catch the error. KILL, for example, must end the program.
    fn may_handle(&self, error: &Error) -> bool;

    /// Returns whether `sql_mode` is strict.
    fn is_strict(&self) -> bool;

    fn diagnostics(&mut self) -> &mut Warnings;

    /// Returns the value of ROW_COUNT().
    fn row_count(&self) -> i64;

    fn set_row_count(&mut self, rows: i64);
}
