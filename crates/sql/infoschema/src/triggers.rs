//! Defines `information_schema.TRIGGERS`.

use ilmenite_catalog::{TriggerEvent, TriggerInfo, TriggerTiming};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::{Datum, Time, TimeKind};

use crate::define::{VirtualRowSource, VirtualTableDefinition};
use crate::routines::{collations, definer, sql_mode};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[TRIGGERS];

const TRIGGERS: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "TRIGGERS",
    columns: "
        TRIGGER_CATALOG varchar(64) not null
        TRIGGER_SCHEMA varchar(64) not null
        TRIGGER_NAME varchar(64) not null
        EVENT_MANIPULATION enum('INSERT','UPDATE','DELETE') not null
        EVENT_OBJECT_CATALOG varchar(64) not null
        EVENT_OBJECT_SCHEMA varchar(64) not null
        EVENT_OBJECT_TABLE varchar(64) not null
        ACTION_ORDER int unsigned not null
        ACTION_CONDITION binary(0)
        ACTION_STATEMENT longtext not null
        ACTION_ORIENTATION varchar(3) not null
        ACTION_TIMING enum('BEFORE','AFTER') not null
        ACTION_REFERENCE_OLD_TABLE binary(0)
        ACTION_REFERENCE_NEW_TABLE binary(0)
        ACTION_REFERENCE_OLD_ROW varchar(3) not null
        ACTION_REFERENCE_NEW_ROW varchar(3) not null
        CREATED timestamp(2) not null
        SQL_MODE varchar(1024) not null
        DEFINER varchar(288) not null
        CHARACTER_SET_CLIENT varchar(64) not null
        COLLATION_CONNECTION varchar(64) not null
        DATABASE_COLLATION varchar(64) not null",
    source: VirtualRowSource::Memory(triggers),
};

/// Returns the trigger's time of creation as a TIMESTAMP(2).
pub(crate) fn created(ctx: &SessionContext, trigger: &TriggerInfo) -> Datum {
    let micros = trigger.context.created_micros / 10_000 * 10_000;
    Time::from_unix_micros(micros, &ctx.vars.time_zone, TimeKind::Timestamp, 2)
        .map_or(Datum::Null, Datum::Time)
}

/// Lists the triggers by table, event, timing and firing order. A dump recreates them in this order.
fn triggers(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let (view, mut rows) = (ctx.schema(), Vec::new());
    for schema in view.schemas() {
        let database = schema.name.original.as_str();
        if !filter.admits("TRIGGER_SCHEMA", database) || !filter.admits("EVENT_OBJECT_SCHEMA", database) {
            continue;
        }
        for table in view.tables(database).filter(|table| !table.triggers.is_empty()) {
            let name = table.name.original.as_str();
            if !ctx.privileges.grants.has(Privilege::Trigger, database, name) {
                continue;
            }
            for event in [TriggerEvent::Insert, TriggerEvent::Update, TriggerEvent::Delete] {
                for timing in [TriggerTiming::Before, TriggerTiming::After] {
                    let ordered = (1..).zip(table.triggers_for(timing, event));
                    rows.extend(ordered.map(|(order, trigger)| row(ctx, database, name, order, trigger)));
                }
            }
        }
    }
    Ok(rows)
}

fn row(ctx: &SessionContext, database: &str, table: &str, order: u64, trigger: &TriggerInfo) -> Row {
    let names = [
        "def",
        database,
        &trigger.name.original,
        trigger.event.as_str(),
        "def",
        database,
        table,
    ];
    let mut row: Row = names.map(Datum::text).into();
    row.extend([
        Datum::UInt(order),
        Datum::Null,
        Datum::text(&trigger.body),
        Datum::text("ROW"),
        Datum::text(trigger.timing.as_str()),
        Datum::Null,
        Datum::Null,
        Datum::text("OLD"),
        Datum::text("NEW"),
        created(ctx, trigger),
        sql_mode(&trigger.context),
        definer(&trigger.context),
    ]);
    row.extend(collations(&trigger.context));
    row
}
