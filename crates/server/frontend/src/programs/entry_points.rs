//! Runs the programs that CALL does not start: triggers, functions and events, and a client's own SIGNAL,
//! RESIGNAL and GET DIAGNOSTICS.

use futures::future::BoxFuture;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{DatabaseProgram, Definer, EventInfo};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{StatementOutcome, StopReason};
use ilmenite_expr::{EvalContext, StoredFunctionCall};
use ilmenite_parser::{ParsedStatement, ProgramKind};
use ilmenite_program::{Ending, TypedValue, compile_statement, interpret};
use ilmenite_session::SessionContext;
use ilmenite_session::program_state::convert_instant;
use ilmenite_session::programs::{StoredPrograms, TriggerFiring};
use ilmenite_session::statement::DiscardSink;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;

use super::activation::Activation;
use super::cache::{self, Definition, Plans};
use super::call::outcome_of_program;
use super::connection::Connection;
use super::host::{ProgramHost, convert};
use crate::session::Session;

/// Runs triggers and functions for the statements that fire or call them.
pub(crate) struct ProgramRunner;

#[boxed_async]
impl StoredPrograms for ProgramRunner {
    async fn run_trigger(&self, ctx: &mut SessionContext, firing: TriggerFiring<'_>) -> Result<()> {
        if ctx.program_state.call_stack.contains(&firing.trigger.id) {
            return Err(Error::recursive_function_or_trigger());
        }
        let definition = Definition::Trigger(firing.trigger, firing.table);
        let loaded = cache::take(ctx, firing.database, definition)?;
        let mut values = vec![Datum::Null; loaded.layout.slots.len()];
        let rows = [
            (&loaded.old_columns, firing.old),
            (&loaded.new_columns, firing.new.as_deref()),
        ];
        for (columns, row) in rows {
            for (slot, offset) in columns {
                let value = row.and_then(|row| row.get(*offset));
                let value = value.ok_or_else(|| Error::bug("a trigger reads a row that its event lacks"))?;
                values[*slot] = value.clone();
                let field_type = &loaded.layout.slots[*slot].field_type;
                convert_instant(&mut values[*slot], field_type, firing.time_zone, &TimeZone::UTC);
            }
        }
        let new_columns = loaded.new_columns.clone();
        let connection = Connection::Nested(ctx, ProgramKind::Trigger);
        let mut activation = Activation::enter(connection, firing.database, loaded, values, None)?;
        activation.run(&mut DiscardSink).await?;
        if let Some(new) = firing.new {
            for (slot, offset) in new_columns {
                if activation.assigned[slot] {
                    new[offset] = activation.take_value(slot, Some(firing.time_zone));
                    firing.assigned[offset] = true;
                }
            }
        }
        Ok(())
    }

    async fn call_function(
        &self,
        ctx: &mut SessionContext,
        call: &StoredFunctionCall,
        arguments: Vec<Datum>,
        caller: &EvalContext,
    ) -> Result<Datum> {
        if ctx.program_state.call_stack.contains(&call.id) {
            return Err(Error::recursive_function_or_trigger());
        }
        // The planner has checked the arguments and the caller's privilege.
        let routine = match ctx.engine.catalog.view().program_by_id(call.id) {
            Some((_, DatabaseProgram::Routine(routine))) => routine.clone(),
            _ => {
                let name = format!("{}.{}", call.database, call.name);
                return Err(Error::does_not_exist("FUNCTION", name));
            }
        };
        let loaded = cache::take(ctx, &call.database, Definition::Routine(&routine))?;
        let view_definer = call.caller.as_ref().filter(|_| loaded.definer.is_none());
        let view_definer = view_definer.map(|(user, host)| {
            ctx.security_context_of(&Definer {
                user: user.clone(),
                host: host.clone(),
                unknown: Default::default(),
            })
        });
        let view_definer = view_definer.transpose()?;
        let slots = &loaded.layout.slots;
        let mut values = Vec::with_capacity(slots.len());
        for ((mut value, field_type), slot) in arguments.into_iter().zip(&call.argument_types).zip(slots) {
            convert_instant(&mut value, field_type, &caller.time_zone, &ctx.vars.time_zone);
            let field_type = field_type.clone();
            values.push(convert(
                ctx,
                TypedValue { value, field_type },
                slot,
                !caller.ignores(),
            )?);
        }
        let result_slot = loaded.program.variables.len();
        let connection = Connection::Nested(ctx, ProgramKind::Function);
        let mut activation = Activation::enter(connection, &call.database, loaded, values, view_definer)?;
        match activation.run(&mut DiscardSink).await? {
            Ending::Return => Ok(activation.take_value(result_slot, Some(&caller.time_zone))),
            Ending::LastInstruction => Err(Error::function_ended_without_return(&routine.name.original)),
        }
    }
}

impl Session {
    /// Runs the body of an event of `database` as one statement, which appears in the process list and which
    /// KILL stops. Result sets are discarded.
    pub(crate) fn run_event<'a>(
        &'a mut self,
        database: &'a str,
        event: &'a EventInfo,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // The body may contain a password, so the process list shows only the event's name.
            let text = format!("EVENT {database}.{}", event.name.original);
            self.ctx.renew_statement(text.into());
            let (statement, entry) = (self.ctx.statement.clone(), self.entry.clone());
            let loaded = cache::take(&mut self.ctx, database, Definition::Event(event))?;
            let mut activation =
                Activation::enter(Connection::Session(self), database, loaded, Vec::new(), None)?;
            entry.begin(statement.clone(), &Some(database.to_owned()));
            if entry.killed().is_cancelled() {
                statement.stop(StopReason::Killed);
            }
            let result = activation.run(&mut DiscardSink).await;
            entry.end(std::time::Instant::now());
            result.map(drop)
        })
    }

    /// Runs a client's SIGNAL, RESIGNAL or GET DIAGNOSTICS, as a program of one instruction.
    pub(crate) fn run_condition_statement<'a>(
        &'a mut self,
        parsed: &'a ParsedStatement,
    ) -> BoxFuture<'a, Result<StatementOutcome>> {
        Box::pin(async move {
            let program = compile_statement(parsed)?;
            let (mut plans, mut sink) = (Plans::default(), DiscardSink);
            let mut host = ProgramHost::new(Connection::Session(self), &mut sink, &mut plans, &[]);
            interpret(&program, &mut host).await?;
            Ok(outcome_of_program(host.connection.ctx()))
        })
    }
}
