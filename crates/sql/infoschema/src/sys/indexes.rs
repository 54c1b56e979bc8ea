//! The `sys` views on unused and redundant indexes, and on tables that are read without an index.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use futures::FutureExt;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::SessionContext;
use ilmenite_types::{Datum, identifier};

use super::SCHEMA;
use crate::define::{VirtualRowSource, VirtualTableDefinition};
use crate::digests::picoseconds;
use crate::keys::{Key, keys};
use crate::objects::stored_tables;
use crate::statements::{index_uses, reports_of_all};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: SCHEMA,
        name: "schema_unused_indexes",
        columns: "
            object_schema varchar(64)
            object_name varchar(64)
            index_name varchar(64)",
        source: VirtualRowSource::Store(|ctx, _| unused_indexes(ctx).boxed()),
    },
    VirtualTableDefinition {
        schema: SCHEMA,
        name: "schema_redundant_indexes",
        columns: "
            table_schema varchar(64) not null
            table_name varchar(64) not null
            redundant_index_name varchar(64)
            redundant_index_columns text
            redundant_index_non_unique int
            dominant_index_name varchar(64)
            dominant_index_columns text
            dominant_index_non_unique int
            subpart_exists int not null
            sql_drop_index varchar(223)",
        source: VirtualRowSource::Memory(redundant_indexes),
    },
    VirtualTableDefinition {
        schema: SCHEMA,
        name: "x$schema_tables_with_full_table_scans",
        columns: "
            object_schema varchar(64)
            object_name varchar(64)
            rows_full_scanned bigint unsigned not null
            latency bigint unsigned not null",
        source: VirtualRowSource::Memory(scanned_tables),
    },
];

/// Lists the non-unique indexes that no statement has read. It asks all nodes, because an index that only
/// another node uses must not be dropped.
async fn unused_indexes(ctx: &SessionContext) -> Result<Vec<Row>> {
    let mut used = BTreeSet::new();
    for (_, report) in reports_of_all(ctx, index_uses(ctx)).await? {
        if report.since_ms.is_none() {
            let message = "index usage is not being recorded; set tidb_enable_stmt_summary to ON";
            return Err(Error::other(ErrorClass::User, message));
        }
        used.extend(report.rows.into_iter().map(|(name, _)| name));
    }
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, &VirtualFilter::default()) {
        for key in keys(&table).iter().filter(|key| !key.unique) {
            let name = [&*schema.name.original, &*table.name.original, key.name];
            if !used.contains(&name.map(str::to_owned).into()) {
                rows.push(name.map(Datum::text).into());
            }
        }
    }
    Ok(rows)
}

fn redundant_indexes(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, &VirtualFilter::default()) {
        let (database, name) = (&schema.name.original, &table.name.original);
        let mut keys = keys(&table);
        keys.retain(|key| {
            let has_only_columns = key.parts.iter().all(|part| part.expression().is_none());
            has_only_columns && key.kind.has_column_keys() && key.condition.is_empty()
        });
        keys.sort_by_key(|key| key.name.to_lowercase());
        for key in &keys {
            for dominant in keys.iter().filter(|other| dominates(other, key)) {
                let mut row = vec![Datum::text(database), Datum::text(name)];
                for key in [key, dominant] {
                    row.extend([
                        Datum::text(key.name),
                        Datum::text(column_names(key).join(",")),
                        Datum::Int((!key.unique).into()),
                    ]);
                }
                let has_prefix = key
                    .parts
                    .iter()
                    .chain(&dominant.parts)
                    .any(|part| part.prefix.is_some());
                let [database, table, index] = [database, name, key.name].map(identifier);
                row.extend([
                    Datum::Int(has_prefix.into()),
                    Datum::text(format!("ALTER TABLE {database}.{table} DROP INDEX {index}")),
                ]);
                rows.push(row);
            }
        }
    }
    Ok(rows)
}

fn column_names<'a>(key: &Key<'a>) -> Vec<&'a str> {
    key.parts.iter().map(|part| &*part.column.name.original).collect()
}

/// Returns whether MySQL reports `key` as redundant because of `other`. It compares only column names, and
/// also reports an index that extends a unique one.
fn dominates(other: &Key<'_>, key: &Key<'_>) -> bool {
    let (columns, other_columns) = (column_names(key), column_names(other));
    if columns == other_columns {
        let rank = |key: &Key<'_>| (!key.primary, !key.unique, key.name.to_lowercase());
        return rank(other) < rank(key);
    }
    (!key.unique && other_columns.starts_with(&columns))
        || (other.unique && columns.starts_with(&other_columns))
}

fn scanned_tables(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let view = ctx.schema();
    let mut tables = Vec::from_iter(ctx.engine.summary.full_scans());
    tables.retain(|(_, scans)| scans.rows > 0);
    tables.sort_by_key(|(_, scans)| Reverse(scans.rows));
    let rows = tables.into_iter().filter_map(|(id, scans)| {
        Some(vec![
            Datum::text(&view.schema_of(id)?.name.original),
            Datum::text(&view.table_by_id(id)?.name.original),
            Datum::UInt(scans.rows),
            picoseconds(scans.nanos),
        ])
    });
    Ok(rows.collect())
}
