//! Defines `information_schema.EVENTS`.

use futures::future::BoxFuture;
use ilmenite_catalog::{EventInfo, EventSchedule};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text};
use crate::routines::{collations, definer, sql_mode, times};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[EVENTS];

const EVENTS: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "EVENTS",
    columns: "
        EVENT_CATALOG varchar(64) not null
        EVENT_SCHEMA varchar(64) not null
        EVENT_NAME varchar(64) not null
        DEFINER varchar(288) not null
        TIME_ZONE varchar(64) not null
        EVENT_BODY varchar(3) not null
        EVENT_DEFINITION longtext not null
        EVENT_TYPE varchar(9) not null
        EXECUTE_AT datetime
        INTERVAL_VALUE varchar(256)
        INTERVAL_FIELD enum('YEAR','QUARTER','MONTH','DAY','HOUR','MINUTE','WEEK','SECOND','MICROSECOND','YEAR_MONTH','DAY_HOUR','DAY_MINUTE','DAY_SECOND','HOUR_MINUTE','HOUR_SECOND','MINUTE_SECOND','DAY_MICROSECOND','HOUR_MICROSECOND','MINUTE_MICROSECOND','SECOND_MICROSECOND')
        SQL_MODE varchar(1024) not null
        STARTS datetime
        ENDS datetime
        STATUS varchar(21) not null
        ON_COMPLETION varchar(12) not null
        CREATED timestamp not null
        LAST_ALTERED timestamp not null
        LAST_EXECUTED datetime
        EVENT_COMMENT varchar(2048) not null
        ORIGINATOR int unsigned not null
        CHARACTER_SET_CLIENT varchar(64) not null
        COLLATION_CONNECTION varchar(64) not null
        DATABASE_COLLATION varchar(64) not null",
    source: VirtualRowSource::Store(events),
};

fn events<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    Box::pin(async move {
        let view = ctx.schema();
        let mut visible: Vec<_> = view.all_events().collect();
        visible.retain(|(schema, _)| {
            filter.admits("EVENT_SCHEMA", &schema.name.original)
                && ctx
                    .privileges
                    .grants
                    .has(Privilege::Event, &schema.name.lower, "")
        });
        if visible.is_empty() {
            return Ok(Vec::new());
        }
        let executions = ctx.engine.catalog.last_executions().await?;
        let rows = visible.into_iter().map(|(schema, event)| {
            let executed = executions.get(&event.id).copied();
            row(ctx, &schema.name.original, event, executed)
        });
        Ok(rows.collect())
    })
}

/// Builds an event's row. As in MySQL, the schedule and the last execution are in the event's time zone.
fn row(ctx: &SessionContext, database: &str, event: &EventInfo, executed_seconds: Option<i64>) -> Row {
    let time = |seconds: Option<i64>| {
        let time = seconds.and_then(|seconds| event.local_time(seconds));
        time.map_or(Datum::Null, Datum::Time)
    };
    let (kind, at, interval, starts, ends) = match event.schedule {
        EventSchedule::Once { at_seconds } => ("ONE TIME", Some(at_seconds), None, None, None),
        EventSchedule::Recurring {
            interval,
            starts_seconds,
            ends_seconds,
        } => (
            "RECURRING",
            None,
            Some(interval),
            Some(starts_seconds),
            ends_seconds,
        ),
    };
    let mut row = vec![
        Datum::text("def"),
        Datum::text(database),
        Datum::text(&event.name.original),
        definer(&event.context),
        Datum::text(&event.time_zone),
        Datum::text("SQL"),
        Datum::text(&event.body),
        Datum::text(kind),
        time(at),
        maybe_text(interval.map(|interval| interval.value_text())),
        maybe_text(interval.map(|interval| interval.unit.as_str())),
        sql_mode(&event.context),
        time(starts),
        time(ends),
        Datum::text(event.status.as_str()),
        Datum::text(if event.preserve {
            "PRESERVE"
        } else {
            "NOT PRESERVE"
        }),
    ];
    row.extend(times(ctx, &event.context));
    row.extend([
        time(executed_seconds),
        Datum::text(&event.comment),
        Datum::UInt(event.originator.into()),
    ]);
    row.extend(collations(&event.context));
    row
}
