//! Switches a session to a program's environment for one call.

use std::future::poll_fn;
use std::mem::{replace, swap};

use ilmenite_error::{Error, Result, Warnings};
use ilmenite_executor::ResultSink;
use ilmenite_parser::ConditionValue;
use ilmenite_program::{Ending, Program, interpret};
use ilmenite_session::program_state::{Frame, ResultUse, convert_instant};
use ilmenite_session::{SecurityContext, SessionContext};
use ilmenite_types::Datum;
use ilmenite_vars::ProgramSettings;
use jiff::tz::TimeZone;

use super::cache::{self, LoadedProgram};
use super::connection::Connection;
use super::host::ProgramHost;

/// The maximum number of programs that can be running inside each other. It leaves room for the 256 calls
/// that the highest `max_sp_recursion_depth` allows.
const MAX_NESTING: usize = 320;
/// The free stack that a program's own statements may need, and the size of each further stack segment. The
/// futures of nested calls poll each other recursively, so a thread's stack alone would limit the nesting.
const STACK_RESERVE_BYTES: usize = 3 << 20;
const STACK_SEGMENT_BYTES: usize = 16 << 20;
/// Up to this nesting depth, a program has almost as much stack as a client's statement. It then asks only for
/// a small reserve, because mapping a segment costs more than a short trigger does.
const SHALLOW_NESTING: usize = 4;
const SHALLOW_RESERVE_BYTES: usize = 768 << 10;

/// One call of a program. While it exists, the session has the program's database, settings, privileges and
/// variables. Dropping it restores the caller's, also after a panic or if the statement is abandoned.
pub(super) struct Activation<'a> {
    connection: Connection<'a>,
    /// The program, which returns to the cache when the activation is dropped.
    loaded: Option<Box<LoadedProgram>>,
    caller: Environment,
    caller_result_use: ResultUse,
    caller_has_error_handler: bool,
    /// Whether the program has assigned each slot.
    pub assigned: Vec<bool>,
}

/// The parts of a session that a program replaces.
struct Environment {
    database: Option<String>,
    settings: ProgramSettings,
    /// `None` leaves the session's security context in place.
    security: Option<SecurityContext>,
    frame: Frame,
}

impl Environment {
    fn swap_with(&mut self, ctx: &mut SessionContext) {
        swap(&mut ctx.database, &mut self.database);
        ctx.vars.swap_program_settings(&mut self.settings);
        if let Some(security) = &mut self.security {
            ctx.swap_security_context(security);
        }
        swap(&mut ctx.program_state.frame, &mut self.frame);
    }
}

fn has_error_handler(program: &Program) -> bool {
    let handlers = program.scopes.iter().flat_map(|scope| &scope.handlers);
    let mut conditions = handlers.flat_map(|handler| &handler.conditions);
    conditions.any(|condition| !matches!(condition, ConditionValue::Warning | ConditionValue::NotFound))
}

impl<'a> Activation<'a> {
    /// Enters a program of `database`. `values` are those of its first slots, and the others start as NULL.
    /// `caller` replaces the session's security context for a program with SQL SECURITY INVOKER.
    pub(super) fn enter(
        mut connection: Connection<'a>,
        database: &str,
        loaded: Box<LoadedProgram>,
        mut values: Vec<Datum>,
        caller: Option<SecurityContext>,
    ) -> Result<Self> {
        let ctx = connection.ctx_mut();
        if ctx.program_state.call_stack.len() >= MAX_NESTING {
            return Err(Error::stack_overrun());
        }
        let slots = loaded.layout.slots.len();
        values.resize(slots, Datum::Null);
        let mut environment = Environment {
            database: Some(database.to_owned()),
            settings: loaded.settings.clone(),
            security: loaded.definer.clone().or(caller),
            frame: Frame {
                layout: Some(loaded.layout.clone()),
                scope: None,
                is_in_expression: false,
                into_targets: Vec::new(),
                values,
            },
        };
        environment.swap_with(ctx);
        ctx.program_state.call_stack.push(loaded.id);
        let caller_result_use = replace(&mut ctx.program_state.result_use, ResultUse::Sent);
        let caller_has_error_handler = ctx.program_state.has_error_handler;
        ctx.program_state.has_error_handler |= has_error_handler(&loaded.program);
        Ok(Activation {
            caller_has_error_handler,
            connection,
            loaded: Some(loaded),
            caller: environment,
            caller_result_use,
            assigned: vec![false; slots],
        })
    }

    /// Runs the program. The conditions of its last instruction are added to the caller's diagnostics area.
    pub(super) async fn run(&mut self, sink: &mut dyn ResultSink) -> Result<Ending> {
        let loaded = self.loaded.as_deref_mut();
        let loaded = loaded.ok_or_else(|| Error::bug("a program ran after its activation had ended"))?;
        let ctx = self.connection.ctx_mut();
        let mut own = Warnings::default();
        own.configure(ctx.vars.max_error_count, ctx.vars.sql_notes);
        let of_caller = replace(&mut ctx.warnings, own);
        let reserve_bytes = match ctx.program_state.call_stack.len() <= SHALLOW_NESTING {
            true => SHALLOW_RESERVE_BYTES,
            false => STACK_RESERVE_BYTES,
        };
        let result = {
            let mut host = ProgramHost::new(self.connection.reborrow(), sink, &mut loaded.plans, &[]);
            host.running(&loaded.program, &mut self.assigned);
            let mut running = interpret(&loaded.program, &mut host);
            poll_fn(|cx| {
                stacker::maybe_grow(reserve_bytes, STACK_SEGMENT_BYTES, || running.as_mut().poll(cx))
            })
            .await
        };
        let ctx = self.connection.ctx_mut();
        let own = replace(&mut ctx.warnings, of_caller);
        for condition in own.kept() {
            ctx.warnings.add(condition.clone());
        }
        // SLEEP() reports an interruption only through its result, so it may be the last instruction's.
        result.and_then(|ending| ctx.statement.check().map(|()| ending))
    }

    /// Removes the value of a slot, and returns it in the time zone `zone`, which defaults to the session's.
    pub(super) fn take_value(&mut self, slot: usize, zone: Option<&TimeZone>) -> Datum {
        let ctx = self.connection.ctx_mut();
        let frame = &mut ctx.program_state.frame;
        let mut value = replace(&mut frame.values[slot], Datum::Null);
        if let Some(layout) = &frame.layout {
            let zone = zone.unwrap_or(&ctx.vars.time_zone);
            convert_instant(&mut value, &layout.slots[slot].field_type, &TimeZone::UTC, zone);
        }
        value
    }
}

impl Drop for Activation<'_> {
    fn drop(&mut self) {
        let ctx = self.connection.ctx_mut();
        self.caller.swap_with(ctx);
        ctx.program_state.call_stack.pop();
        ctx.program_state.has_error_handler = self.caller_has_error_handler;
        ctx.program_state.result_use = self.caller_result_use;
        if let (Some(mut loaded), Some(layout)) = (self.loaded.take(), self.caller.frame.layout.take()) {
            // The layout may have gained the types of CASE operands, and the plans were built for those.
            loaded.layout = layout;
            cache::put_back(ctx, loaded);
        }
    }
}
