//! Defines `information_schema.VIEWS` and `information_schema.SEQUENCES`.

use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, yes_no};
use crate::objects::{TableLike, table_entries};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VIEWS, SEQUENCES];

const SEQUENCES: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "SEQUENCES",
    columns: "
        TABLE_CATALOG varchar(512) not null
        TABLE_SCHEMA varchar(64) not null
        TABLE_NAME varchar(64) not null
        CACHE tinyint not null
        CACHE_VALUE bigint
        CYCLE tinyint not null
        INCREMENT bigint not null
        MAX_VALUE bigint
        MIN_VALUE bigint
        START bigint
        COMMENT varchar(64)",
    source: VirtualRowSource::Memory(sequences),
};

fn sequences(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for found in table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME") {
        if let TableLike::Stored(schema, table) = &found
            && let Some(of) = &table.sequence
        {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(&schema.name.original),
                Datum::text(&table.name.original),
                Datum::Int(of.cache.into()),
                Datum::Int(of.cache_size),
                Datum::Int(of.cycle.into()),
                Datum::Int(of.increment),
                Datum::Int(of.max),
                Datum::Int(of.min),
                Datum::Int(of.start),
                Datum::text(&of.comment),
            ]);
        }
    }
    Ok(rows)
}

const VIEWS: VirtualTableDefinition = VirtualTableDefinition {
    schema: "information_schema",
    name: "VIEWS",
    columns: "
        TABLE_CATALOG varchar(64) not null
        TABLE_SCHEMA varchar(64) not null
        TABLE_NAME varchar(64) not null
        VIEW_DEFINITION longtext
        CHECK_OPTION enum('NONE','LOCAL','CASCADED')
        IS_UPDATABLE enum('NO','YES')
        DEFINER varchar(288)
        SECURITY_TYPE varchar(7)
        CHARACTER_SET_CLIENT varchar(64) not null
        COLLATION_CONNECTION varchar(64) not null",
    source: VirtualRowSource::Memory(views),
};

fn views(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for table in table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME") {
        let TableLike::View(schema, table) = &table else {
            continue;
        };
        let database = schema.name.original.as_str();
        let table = ctx.with_portable_query(database, table)?;
        let Some(view) = table.view.as_deref() else {
            continue;
        };
        // The view's definition is shown only to users with SHOW VIEW.
        let shown = ctx
            .check(Privilege::ShowView, database, &table.name.original)
            .is_ok();
        rows.push(vec![
            Datum::text("def"),
            Datum::text(database),
            Datum::text(&table.name.original),
            Datum::text(if shown { view.select.as_str() } else { "" }),
            Datum::text(view.check.as_str()),
            yes_no(ctx.is_view_updatable(database, view)?),
            Datum::text(format!("{}@{}", view.definer.user, view.definer.host)),
            Datum::text(view.security.as_str()),
            Datum::text(&table.charset),
            Datum::text(&table.collate),
        ]);
    }
    Ok(rows)
}
