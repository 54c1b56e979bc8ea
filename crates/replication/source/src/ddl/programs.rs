//! Logs routines, triggers and events, each with the definer and the settings that it was created with.
//!
//! An event with a new schedule or body is dropped and created again, because MySQL refuses ALTER EVENT for a
//! schedule that has ended. A replica disables the events that it receives, and the log has the rows that they
//! change.

use std::collections::BTreeSet;

use ilmenite_auth::quote::{authorization, quoted};
use ilmenite_binlog::{QueryStatus, sql_mode_bits, sql_mode_names};
use ilmenite_catalog::{
    DataAccess, DatabaseProgram, EventInfo, EventSchedule, EventStatus, ProgramContext, RoutineInfo,
    RoutineKind, TriggerInfo,
};
use ilmenite_types::{Collation, identifier, time_zone};
use jiff::Timestamp;

use super::{Located, Script, UTC, qualified};
use crate::schema_change::{LogAction, SchemaChange};
use crate::time_zones::{offset_at, utc_offset};

/// Logs the routines and events that the change has created, altered or dropped. `is_by_client` is whether a
/// client's statement has defined them.
pub(super) fn changed_programs(log: &mut Script, change: &SchemaChange<'_>, is_by_client: bool) {
    let ids: BTreeSet<_> = change.diffs.iter().flat_map(|diff| &diff.programs).collect();
    for id in ids {
        let (old, new) = (change.before.program_by_id(*id), change.after.program_by_id(*id));
        match old.zip(new) {
            Some(((_, DatabaseProgram::Routine(old)), (schema, DatabaseProgram::Routine(new)))) => {
                alter_routine(log, &schema.name.original, new, old.comment != new.comment);
                continue;
            }
            Some(((was_in, DatabaseProgram::Event(old)), (schema, DatabaseProgram::Event(new))))
                if was_in.id == schema.id && can_alter(old, new, change) =>
            {
                alter_event(log, &schema.name.original, new);
                continue;
            }
            _ => {}
        }
        if let Some((schema, old)) = old {
            drop_program(
                log,
                old.kind().as_str(),
                &schema.name.original,
                &old.name().original,
            );
        }
        match new {
            Some((schema, DatabaseProgram::Routine(new))) => create_routine(log, &schema.name.original, new),
            Some((schema, DatabaseProgram::Event(new))) => {
                let database = &schema.name.original;
                // The old server of a migration has accepted the zone of a client's new schedule or body.
                let is_zone_known = is_by_client
                    && change
                        .before
                        .reverse_stream()
                        .is_some_and(|stream| stream.covers(database))
                    && !matches!(old, Some((_, DatabaseProgram::Event(old))) if (old.schedule, &old.body) == (new.schedule, &new.body));
                create_event(log, database, new, is_zone_known);
            }
            None => {}
        }
    }
}

/// Logs the statements that give `table` its triggers, on a replica that has the triggers `old`.
pub(super) fn changed_triggers(log: &mut Script, old: &[TriggerInfo], table: &Located) {
    let new = &table.table.triggers;
    let is_in = |triggers: &[TriggerInfo], one: &TriggerInfo| triggers.iter().any(|other| other.id == one.id);
    for dropped in old.iter().filter(|trigger| !is_in(new, trigger)) {
        drop_program(log, "TRIGGER", &table.database, &dropped.name.original);
    }
    for (at, trigger) in new.iter().enumerate().filter(|(_, trigger)| !is_in(old, trigger)) {
        let fires_later = |other: &&TriggerInfo| {
            (other.timing, other.event) == (trigger.timing, trigger.event) && is_in(old, other)
        };
        let mut positioned = trigger.clone();
        if let Some(next) = new[at + 1..].iter().find(fires_later) {
            positioned.body = format!("PRECEDES {} {}", identifier(&next.name.original), trigger.body);
        }
        let sql = positioned.create_statement(&table.table.name);
        create(log, &table.database, sql, &trigger.context, UTC);
    }
}

fn drop_program(log: &mut Script, kind: &str, database: &str, name: &str) {
    log.run(
        database,
        format!("DROP {kind} IF EXISTS {}", qualified(database, name)),
    );
}

/// Returns whether a MySQL replica with a binary log would refuse the routine's data access with error 1418,
/// unless it has `log_bin_trust_function_creators`.
fn is_unsafe_for_mysql(routine: &RoutineInfo) -> bool {
    let may_write = matches!(
        routine.data_access,
        DataAccess::ContainsSql | DataAccess::ModifiesSqlData
    );
    routine.kind == RoutineKind::Function && !routine.deterministic && may_write
}

fn create_routine(log: &mut Script, database: &str, routine: &RoutineInfo) {
    let mut accepted = routine.clone();
    if is_unsafe_for_mysql(routine) {
        // The declaration is advisory, so the function still does the same.
        accepted.data_access = DataAccess::ReadsSqlData;
    }
    create(log, database, accepted.create_statement(), &routine.context, UTC);
    if is_unsafe_for_mysql(routine) {
        alter_routine(log, database, routine, false);
    }
}

fn alter_routine(log: &mut Script, database: &str, routine: &RoutineInfo, sets_comment: bool) {
    let (kind, name) = (routine.kind.as_str(), qualified(database, &routine.name.original));
    let mut sql = format!("ALTER {kind} {name} SQL SECURITY {}", routine.security.as_str());
    if sets_comment {
        sql += &format!(" COMMENT {}", quoted(&routine.comment));
    }
    let access = routine.data_access.as_str();
    sql += &match is_unsafe_for_mysql(routine) {
        // MySQL skips this comment, and an Ilmenite replica executes it.
        true => format!(" /*T! {access} */"),
        false => format!(" {access}"),
    };
    log.run(database, sql);
}

/// Returns whether only the event's definer, status or comment has changed, and MySQL certainly has the event.
/// It does not create an event whose schedule has ended.
fn can_alter(old: &EventInfo, new: &EventInfo, change: &SchemaChange<'_>) -> bool {
    (&old.name, old.schedule, old.preserve, &old.body) == (&new.name, new.schedule, new.preserve, &new.body)
        && (old.context.sql_mode, &old.time_zone) == (new.context.sql_mode, &new.time_zone)
        && (new.preserve || !new.schedule.has_ended((change.commit_ts.millis() / 1000) as i64))
}

fn alter_event(log: &mut Script, database: &str, event: &EventInfo) {
    let definer = authorization(&event.context.definer.user, &event.context.definer.host);
    let status = if event.status == EventStatus::Disabled {
        "DISABLE"
    } else {
        "ENABLE"
    };
    let (name, comment) = (qualified(database, &event.name.original), quoted(&event.comment));
    let sql = format!("ALTER DEFINER={definer} EVENT {name} {status} COMMENT {comment}");
    // MySQL replaces the event's collation with the session's.
    create(log, database, sql, &event.context, UTC);
}

fn create_event(log: &mut Script, database: &str, event: &EventInfo, is_zone_known: bool) {
    let mut event = event.clone();
    // The replica gives an enabled event this status, whose keyword depends on the replica's version.
    if event.status == EventStatus::ReplicaSideDisabled {
        event.status = EventStatus::Enabled;
    }
    // A replica may lack the time zone tables, and may have another system time zone.
    let (EventSchedule::Once { at_seconds: first }
    | EventSchedule::Recurring {
        starts_seconds: first,
        ..
    }) = event.schedule;
    if !is_zone_known || event.time_zone == "SYSTEM" || utc_offset(&event.time_zone).is_some() {
        let offset = time_zone(&event.time_zone).zip(Timestamp::from_second(first).ok());
        event.time_zone = offset.map_or_else(|| UTC.to_owned(), |(zone, first)| offset_at(&zone, first));
    }
    create(
        log,
        database,
        event.create_statement(),
        &event.context,
        &event.time_zone,
    );
}

/// Logs a definition with the session settings that the replica will store in the program.
fn create(log: &mut Script, database: &str, sql: String, context: &ProgramContext, zone: &str) {
    let sql_mode = sql_mode_bits(&sql_mode_names(context.sql_mode, false).join(","));
    let mut status = QueryStatus {
        time_zone: Some(zone.to_owned()),
        ..QueryStatus::utf8mb4(sql_mode)
    };
    if let (Some(ids), Some(connection)) = (
        &mut status.charsets,
        Collation::by_name(&context.connection_collation),
    ) {
        ids.connection = connection.id();
        // The text is in UTF-8, so another client character set is right only if the text is ASCII.
        if connection.charset().name == context.client_charset && sql.is_ascii() {
            ids.client = connection.id();
        }
    }
    log.actions.push(LogAction::Statement {
        database: database.to_owned(),
        uses_database: true,
        sql,
        status: Box::new(status),
    });
}
