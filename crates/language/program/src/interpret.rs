//! Runs a compiled [`Program`].
//!
//! The interpreter decides which instruction runs next, and keeps the cursors and the running handlers. It
//! does no I/O: a [`Host`] (`host`) stores the variables, evaluates expressions and runs statements.
//!
//! 1. [`interpret`] lets the host check for KILL and yield, so that even an empty loop can be stopped.
//! 2. `Interpreter::execute` runs one instruction. As in MySQL, every instruction that evaluates something
//!    first clears the diagnostics area. `signal` implements SIGNAL and RESIGNAL, and `diagnostics`
//!    implements GET DIAGNOSTICS.
//! 3. If the instruction raised an error or a warning, `handlers` looks for a handler and jumps to its body.
//!    An error without a handler ends the program.

mod diagnostics;
mod handlers;
mod host;
mod signal;

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result, Warning, WarningLevel, code};
use ilmenite_parser::{Call, ParsedStatement, sql};

use crate::instruction::{Handler, Instruction, Op, Program, Target, VariableKind};
use handlers::{RunningHandler, find_handler};
pub use host::{Host, RowBuffer, TypedValue};

/// How a program ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Execution passed the last instruction.
    LastInstruction,
    /// RETURN has assigned the result to the slot after the program's variables.
    Return,
}

/// Runs `program` to its end. The host's diagnostics area then holds the conditions of the last instruction,
/// including the error if the program failed.
pub fn interpret<'a>(program: &'a Program, host: &'a mut dyn Host) -> BoxFuture<'a, Result<Ending>> {
    Box::pin(async move {
        let mut interpreter = Interpreter {
            program,
            host,
            cursors: program.cursors.iter().map(|_| None).collect(),
            handlers: Vec::new(),
        };
        interpreter.run().await
    })
}

struct Interpreter<'a> {
    program: &'a Program,
    host: &'a mut dyn Host,
    /// The remaining rows of each cursor, or `None` if it is closed.
    cursors: Vec<Option<RowBuffer>>,
    /// The handlers whose bodies are running, innermost last.
    handlers: Vec<RunningHandler<'a>>,
}

/// Where execution continues after an instruction.
enum Flow {
    Next,
    Jump(usize),
    Return,
}

impl<'a> Interpreter<'a> {
    async fn run(&mut self) -> Result<Ending> {
        let (program, mut at) = (self.program, 0);
        while let Some(instruction) = program.instructions.get(at) {
            self.host.checkpoint().await?;
            let next = at + 1;
            // These instructions raise no conditions, and leave those of the previous one in place.
            at = match &instruction.op {
                Op::Jump(to) => *to,
                Op::HandlerReturn => self.leave_handler()?,
                Op::ResetCursor(cursor) => {
                    self.cursors[*cursor] = None;
                    next
                }
                _ => match self.execute(instruction).await {
                    Ok(Flow::Return) => return Ok(Ending::Return),
                    Ok(Flow::Next) => self.handle_warnings(instruction).await?.unwrap_or(next),
                    Ok(Flow::Jump(to)) => self.handle_warnings(instruction).await?.unwrap_or(to),
                    Err(error) => self.handle_error(instruction, error).await?,
                },
            };
        }
        Ok(Ending::LastInstruction)
    }

    async fn execute(&mut self, instruction: &'a Instruction) -> Result<Flow> {
        let reads_diagnostics = match &instruction.op {
            Op::Statement(statement) | Op::SelectInto { query: statement, .. } => statement.reads_diagnostics,
            Op::GetDiagnostics { .. } | Op::Resignal { .. } => true,
            _ => false,
        };
        match reads_diagnostics {
            true => self.host.diagnostics().keep(),
            false => self.host.diagnostics().clear(),
        }
        self.host.begin_instruction(match &instruction.op {
            Op::Open(cursor) => self.program.cursors[*cursor].scope,
            _ => instruction.scope,
        });
        match &instruction.op {
            Op::Statement(statement) => self.host.run(statement).await?,
            Op::SelectInto { query, targets } => self.select_into(query, targets).await?,
            Op::Call { call, targets } => self.call(call, targets).await?,
            Op::Set { slot, value } => self.set(*slot, value.as_deref()).await?,
            Op::JumpUnless { condition, to } => {
                if !self.host.test(condition).await? {
                    return Ok(Flow::Jump(*to));
                }
            }
            Op::CaseNotFound => return Err(Error::case_not_found()),
            Op::Return(value) => {
                let value = self.host.evaluate(value, true).await?;
                self.host
                    .assign(&Target::Slot(self.program.variables.len()), value)?;
                return Ok(Flow::Return);
            }
            Op::Open(cursor) => self.open(*cursor).await?,
            Op::Fetch { cursor, slots } => self.fetch(*cursor, slots)?,
            Op::Close(cursor) => drop(self.cursors[*cursor].take().ok_or_else(Error::cursor_not_open)?),
            Op::Signal { sql_state, items } => signal::signal(self.host, *sql_state, items).await?,
            Op::Resignal { sql_state, items } => {
                let handler = self.handlers.last().ok_or_else(Error::resignal_without_handler)?;
                signal::resignal(self.host, handler, *sql_state, items).await?;
            }
            Op::GetDiagnostics {
                stacked,
                condition,
                items,
            } => {
                let handler = match stacked {
                    true => {
                        Some((self.handlers.last()).ok_or_else(Error::stacked_diagnostics_without_handler)?)
                    }
                    false => None,
                };
                diagnostics::get(self.host, handler, condition.as_deref(), items).await?;
            }
            Op::Jump(_) | Op::HandlerReturn | Op::ResetCursor(_) => {
                return Err(Error::bug("a jump instruction was executed as a statement"));
            }
        }
        Ok(Flow::Next)
    }

    async fn set(&mut self, slot: usize, value: Option<&sql::Expr>) -> Result<()> {
        let (target, kind) = (Target::Slot(slot), &self.program.variables[slot].kind);
        let value = match value {
            Some(value) if matches!(kind, VariableKind::CaseValue) => self.host.evaluate(value, false).await,
            Some(value) => self.host.evaluate_for(value, slot).await,
            None => Ok(TypedValue::null()),
        };
        match value {
            Ok(value) => self.assign(&target, value),
            // As in MySQL, a handler finds NULL in the target, unless the evaluation never started.
            Err(error) => {
                let has_started = match kind {
                    VariableKind::CaseValue => false,
                    VariableKind::New if error.code == code::unknown_column => false,
                    _ => error.code != code::no_such_table,
                };
                if has_started {
                    self.host.assign(&target, TypedValue::null())?;
                }
                Err(error)
            }
        }
    }

    /// Stores a value. If it does not fit, a variable becomes NULL as in MySQL. A column of NEW keeps its value,
    /// where MySQL would store a truncated one.
    fn assign(&mut self, target: &Target, value: TypedValue) -> Result<()> {
        let assigned = self.host.assign(target, value);
        if assigned.is_err()
            && let Target::Slot(slot) = target
            && !matches!(self.program.variables[*slot].kind, VariableKind::New)
        {
            self.host.assign(target, TypedValue::null())?;
        }
        assigned
    }

    async fn call(&mut self, call: &Call, targets: &[Option<Target>]) -> Result<()> {
        let assignable: Vec<bool> = targets.iter().map(Option::is_some).collect();
        for (position, value) in self.host.call(call, &assignable).await? {
            if let Some(target) = &targets[position] {
                self.assign(target, value)?;
            }
        }
        Ok(())
    }

    async fn select_into(&mut self, query: &ParsedStatement, targets: &[Target]) -> Result<()> {
        let result = self.host.query(query, targets).await?;
        let has_row = result
            .assign_only_row(|at, value| self.assign(&targets[at], self.host.in_session_zone(value)))?;
        self.host.set_row_count(has_row.into());
        if !has_row {
            self.host.diagnostics().warn(&Error::no_data());
        }
        Ok(())
    }

    async fn open(&mut self, cursor: usize) -> Result<()> {
        if self.cursors[cursor].is_some() {
            return Err(Error::cursor_already_open());
        }
        let query = &self.program.cursors[cursor].query;
        self.cursors[cursor] = Some(self.host.query(query, &[]).await?);
        Ok(())
    }

    fn fetch(&mut self, cursor: usize, slots: &[usize]) -> Result<()> {
        let result = self.cursors[cursor].as_mut().ok_or_else(Error::cursor_not_open)?;
        if result.types.len() != slots.len() {
            return Err(Error::wrong_fetch_variable_count());
        }
        let row: Vec<_> = result.next_row().ok_or_else(Error::no_data)?.collect();
        for (slot, value) in slots.iter().zip(row) {
            self.assign(&Target::Slot(*slot), self.host.in_session_zone(value))?;
        }
        Ok(())
    }

    /// Starts the handler for an instruction's error, and returns the position of its body. Returns the error
    /// itself if no handler applies.
    async fn handle_error(&mut self, instruction: &Instruction, error: Error) -> Result<usize> {
        self.host.set_row_count(-1);
        if !self.host.may_handle(&error) {
            return Err(error);
        }
        let area = self.host.diagnostics();
        area.fail(&error);
        // Only the recorded condition has the items that SIGNAL has set.
        let recorded = area
            .raised()
            .iter()
            .rfind(|known| known.is_error(&error))
            .cloned();
        let condition = recorded.unwrap_or_else(|| Warning::new(WarningLevel::Error, error.clone()));
        match find_handler(self.program, instruction.scope, &condition) {
            Some(handler) => self.enter_handler(handler, condition, instruction).await,
            None => Err(error),
        }
    }

    /// Starts the handler for the last of a successful instruction's warnings that has one, and returns the
    /// position of its body.
    async fn handle_warnings(&mut self, instruction: &Instruction) -> Result<Option<usize>> {
        let program = self.program;
        let raised = self.host.diagnostics().raised().iter().rev();
        let found = raised
            .filter(|condition| condition.level != WarningLevel::Error)
            .find_map(|condition| {
                let handler = find_handler(program, instruction.scope, condition)?;
                Some((handler, condition.clone()))
            });
        match found {
            Some((handler, condition)) => self
                .enter_handler(handler, condition, instruction)
                .await
                .map(Some),
            None => Ok(None),
        }
    }

    async fn enter_handler(
        &mut self,
        handler: &'a Handler,
        condition: Warning,
        instruction: &Instruction,
    ) -> Result<usize> {
        self.host.end_partial_result().await?;
        self.handlers.push(RunningHandler {
            handler,
            condition,
            resume_at: handler.exit_to.unwrap_or(instruction.continue_at),
            stacked: self.host.diagnostics().clone(),
            row_count: self.host.row_count(),
        });
        self.host.diagnostics().keep();
        Ok(handler.body)
    }

    /// Ends the innermost handler, and returns the position at which the program continues.
    fn leave_handler(&mut self) -> Result<usize> {
        let ended = self.handlers.pop();
        let ended = ended.ok_or_else(|| Error::bug("the body of a handler ran without a condition"))?;
        // The handled conditions disappear, and those that the body's last statement raised remain.
        self.host.diagnostics().discard_earlier();
        if ended.handler.exit_to.is_some() {
            let block = &ended.handler.block;
            self.handlers
                .retain(|running| !block.contains(&running.handler.body));
        }
        Ok(ended.resume_at)
    }
}
