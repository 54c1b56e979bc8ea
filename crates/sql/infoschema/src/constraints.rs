//! Defines the tables that describe indexes and constraints: STATISTICS, KEY_COLUMN_USAGE, TABLE_CONSTRAINTS,
//! CHECK_CONSTRAINTS, REFERENTIAL_CONSTRAINTS, INNODB_FOREIGN and INNODB_FOREIGN_COLS.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_catalog::{ForeignKey, ReferentialAction, TableInfo};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::SessionContext;
use ilmenite_stats::TableStatistics;
use ilmenite_types::Datum;

use crate::columns::quotes_escaped;
use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, yes_no};
use crate::keys::{Key, checks, foreign_keys, keys};
use crate::objects::stored_tables;

/// The number of tables whose statistics are read in one batch.
const TABLES_PER_BATCH: usize = 64;

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "STATISTICS",
        columns: "
            TABLE_CATALOG varchar(64) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            NON_UNIQUE int not null
            INDEX_SCHEMA varchar(64) not null
            INDEX_NAME varchar(64)
            SEQ_IN_INDEX int unsigned not null
            COLUMN_NAME varchar(64)
            COLLATION varchar(1)
            CARDINALITY bigint
            SUB_PART bigint
            PACKED binary(0)
            NULLABLE varchar(3) not null
            INDEX_TYPE varchar(11) not null
            COMMENT varchar(8) not null
            INDEX_COMMENT varchar(2048) not null
            IS_VISIBLE varchar(3) not null
            EXPRESSION longtext",
        source: VirtualRowSource::Store(statistics),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "KEY_COLUMN_USAGE",
        columns: "
            CONSTRAINT_CATALOG varchar(64) not null
            CONSTRAINT_SCHEMA varchar(64) not null
            CONSTRAINT_NAME varchar(64)
            TABLE_CATALOG varchar(64) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            COLUMN_NAME varchar(64)
            ORDINAL_POSITION int unsigned not null
            POSITION_IN_UNIQUE_CONSTRAINT int unsigned
            REFERENCED_TABLE_SCHEMA varchar(64)
            REFERENCED_TABLE_NAME varchar(64)
            REFERENCED_COLUMN_NAME varchar(64)",
        source: VirtualRowSource::Memory(key_column_usage),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "TABLE_CONSTRAINTS",
        columns: "
            CONSTRAINT_CATALOG varchar(64) not null
            CONSTRAINT_SCHEMA varchar(64) not null
            CONSTRAINT_NAME varchar(64)
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            CONSTRAINT_TYPE varchar(11) not null
            ENFORCED varchar(3) not null",
        source: VirtualRowSource::Memory(table_constraints),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "CHECK_CONSTRAINTS",
        columns: "
            CONSTRAINT_CATALOG varchar(64) not null
            CONSTRAINT_SCHEMA varchar(64) not null
            CONSTRAINT_NAME varchar(64) not null
            CHECK_CLAUSE longtext not null",
        source: VirtualRowSource::Memory(check_constraints),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "REFERENTIAL_CONSTRAINTS",
        columns: "
            CONSTRAINT_CATALOG varchar(64) not null
            CONSTRAINT_SCHEMA varchar(64) not null
            CONSTRAINT_NAME varchar(64)
            UNIQUE_CONSTRAINT_CATALOG varchar(64) not null
            UNIQUE_CONSTRAINT_SCHEMA varchar(64) not null
            UNIQUE_CONSTRAINT_NAME varchar(64)
            MATCH_OPTION enum('NONE','PARTIAL','FULL') not null
            UPDATE_RULE enum('NO ACTION','RESTRICT','CASCADE','SET NULL','SET DEFAULT') not null
            DELETE_RULE enum('NO ACTION','RESTRICT','CASCADE','SET NULL','SET DEFAULT') not null
            TABLE_NAME varchar(64) not null
            REFERENCED_TABLE_NAME varchar(64) not null",
        source: VirtualRowSource::Memory(referential_constraints),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "INNODB_FOREIGN",
        columns: "
            ID varchar(129)
            FOR_NAME varchar(129)
            REF_NAME varchar(129)
            N_COLS bigint not null
            TYPE bigint unsigned not null",
        source: VirtualRowSource::Memory(innodb_foreign),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "INNODB_FOREIGN_COLS",
        columns: "
            ID varchar(129)
            FOR_COL_NAME varchar(64) not null
            REF_COL_NAME varchar(64) not null
            POS int unsigned not null",
        source: VirtualRowSource::Memory(innodb_foreign_cols),
    },
];

fn statistics<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let mut rows = Vec::new();
        for tables in stored_tables(ctx, filter).chunks(TABLES_PER_BATCH) {
            let ids: Vec<_> = tables.iter().map(|(_, table)| table.id).collect();
            let known = ilmenite_stats::read(&ctx.engine.store, &ids).await?;
            for ((schema, table), known) in tables.iter().zip(known) {
                key_parts(&schema.name.original, table, known.as_ref(), &mut rows);
            }
        }
        Ok(rows)
    }
    .boxed()
}

/// Returns the number of distinct values in the first `columns` columns of an index, or NULL if there are no
/// statistics for it.
fn cardinality(known: Option<&TableStatistics>, key: &Key<'_>, columns: usize) -> Datum {
    let distinct = known.and_then(|known| {
        if key.id == 0 {
            return Some(known.rows);
        }
        let index = known.indexes.iter().find(|index| index.id == key.id)?;
        index.distinct.get(columns - 1).copied()
    });
    distinct.map_or(Datum::Null, |distinct| Datum::Int(distinct as i64))
}

fn key_parts(schema: &str, table: &TableInfo, known: Option<&TableStatistics>, rows: &mut Vec<Row>) {
    for key in keys(table) {
        for (at, part) in key.parts.iter().enumerate() {
            let nullable = !part.column.field_type.is_not_null();
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&table.name.original),
                Datum::Int(i64::from(!key.unique)),
                Datum::text(schema),
                Datum::text(key.name),
                Datum::UInt(at as u64 + 1),
                match part.expression() {
                    Some(_) => Datum::Null,
                    None => Datum::text(&part.column.name.original),
                },
                match key.kind.fulltext() {
                    Some(_) => Datum::Null,
                    None => Datum::text(if part.descending { "D" } else { "A" }),
                },
                cardinality(known, &key, at + 1),
                // MySQL shows the size of a bounding rectangle as the prefix length of a SPATIAL index.
                part.prefix
                    .or(key.kind.is_spatial().then_some(32))
                    .map_or(Datum::Null, |n| Datum::Int(n.into())),
                Datum::Null,
                Datum::text(if nullable { "YES" } else { "" }),
                Datum::text(key.kind.name()),
                Datum::text(
                    table
                        .index_by_id(key.id)
                        .map(|index| index.search_status())
                        .unwrap_or_default(),
                ),
                Datum::text(key.comment),
                yes_no(key.visible),
                maybe_text(part.expression().map(quotes_escaped)),
            ]);
        }
    }
}

fn key_column_usage(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        let schema = &schema.name.original;
        for key in keys(&table).iter().filter(|key| key.unique) {
            let parts = key.parts.iter().enumerate();
            for (at, part) in parts.filter(|(_, part)| part.expression().is_none()) {
                rows.push(vec![
                    Datum::text("def"),
                    Datum::text(schema),
                    Datum::text(key.name),
                    Datum::text("def"),
                    Datum::text(schema),
                    Datum::text(&table.name.original),
                    Datum::text(&part.column.name.original),
                    Datum::UInt(at as u64 + 1),
                    Datum::Null,
                    Datum::Null,
                    Datum::Null,
                    Datum::Null,
                ]);
            }
        }
        rows.extend(foreign_key_columns(schema, &table));
    }
    Ok(rows)
}

fn table_constraints(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        let schema = &schema.name.original;
        for key in keys(&table).iter().filter(|key| key.unique) {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(key.name),
                Datum::text(schema),
                Datum::text(&table.name.original),
                Datum::text(if key.primary { "PRIMARY KEY" } else { "UNIQUE" }),
                Datum::text("YES"),
            ]);
        }
        for key in foreign_keys(&table) {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&key.name.original),
                Datum::text(schema),
                Datum::text(&table.name.original),
                Datum::text("FOREIGN KEY"),
                Datum::text("YES"),
            ]);
        }
        for check in checks(&table) {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&check.name.original),
                Datum::text(schema),
                Datum::text(&table.name.original),
                Datum::text("CHECK"),
                yes_no(check.is_validated()),
            ]);
        }
    }
    Ok(rows)
}

fn check_constraints(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        for check in checks(&table) {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(&schema.name.original),
                Datum::text(&check.name.original),
                Datum::text(quotes_escaped(&check.condition)),
            ]);
        }
    }
    Ok(rows)
}

fn referential_constraints(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let view = ctx.schema();
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        let schema = &schema.name.original;
        for key in foreign_keys(&table) {
            let parent = key.parent.and_then(|parent| view.table_by_id(parent.table));
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&key.name.original),
                Datum::text("def"),
                Datum::text(&key.ref_schema.original),
                parent
                    .and_then(|parent| unique_constraint(parent, key))
                    .map_or(Datum::Null, Datum::text),
                Datum::text("NONE"),
                Datum::text(key.on_update.as_str()),
                Datum::text(key.on_delete.as_str()),
                Datum::text(&table.name.original),
                Datum::text(&key.ref_table.original),
            ]);
        }
    }
    Ok(rows)
}

/// Returns the name of the parent table's unique index that has exactly the foreign key's referenced columns.
fn unique_constraint<'t>(parent: &'t TableInfo, key: &ForeignKey) -> Option<&'t str> {
    let is_it = |found: &crate::keys::Key<'_>| {
        found.unique
            && found.parts.len() == key.ref_columns.len()
            && found
                .parts
                .iter()
                .zip(&key.ref_columns)
                .all(|(part, name)| part.prefix.is_none() && part.column.name.lower == name.lower)
    };
    keys(parent).into_iter().find(is_it).map(|found| found.name)
}

/// Returns the KEY_COLUMN_USAGE rows for a table's foreign keys.
fn foreign_key_columns(schema: &str, table: &TableInfo) -> Vec<Row> {
    let mut rows = Vec::new();
    for key in foreign_keys(table) {
        for (at, (column, ref_column)) in key.columns.iter().zip(&key.ref_columns).enumerate() {
            rows.push(vec![
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&key.name.original),
                Datum::text("def"),
                Datum::text(schema),
                Datum::text(&table.name.original),
                Datum::text(&column.original),
                Datum::UInt(at as u64 + 1),
                Datum::UInt(at as u64 + 1),
                Datum::text(&key.ref_schema.original),
                Datum::text(&key.ref_table.original),
                Datum::text(&ref_column.original),
            ]);
        }
    }
    rows
}

fn innodb_foreign(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        for key in foreign_keys(&table) {
            rows.push(vec![
                Datum::text(format!("{}/{}", schema.name, key.name)),
                Datum::text(format!("{}/{}", schema.name, table.name)),
                Datum::text(format!("{}/{}", key.ref_schema, key.ref_table)),
                Datum::Int(key.columns.len() as i64),
                Datum::UInt(kind(key.on_delete, [1, 2, 16]) | kind(key.on_update, [4, 8, 32])),
            ]);
        }
    }
    Ok(rows)
}

/// Returns the bit of `INNODB_FOREIGN.TYPE` for a referential action, given the bits for CASCADE, SET NULL
/// and NO ACTION.
fn kind(action: ReferentialAction, [cascade, set_null, no_action]: [u64; 3]) -> u64 {
    match action {
        ReferentialAction::Cascade => cascade,
        ReferentialAction::SetNull => set_null,
        ReferentialAction::None | ReferentialAction::NoAction => no_action,
        ReferentialAction::Restrict | ReferentialAction::SetDefault => 0,
    }
}

fn innodb_foreign_cols(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        for key in foreign_keys(&table) {
            for (at, (column, ref_column)) in key.columns.iter().zip(&key.ref_columns).enumerate() {
                rows.push(vec![
                    Datum::text(format!("{}/{}", schema.name, key.name)),
                    Datum::text(&column.original),
                    Datum::text(&ref_column.original),
                    Datum::UInt(at as u64 + 1),
                ]);
            }
        }
    }
    Ok(rows)
}
