//! Defines TABLES, PARTITIONS and TIDB_INDEXES, and estimates table sizes.

use futures::future::{BoxFuture, try_join};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use ilmenite_catalog::{SchemaRef, TableId, TableInfo, TableRef};
use ilmenite_codec::{record_range, table_range};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::SessionContext;
use ilmenite_store::{KeyRange, Timestamp};
use ilmenite_types::{Datum, FieldFlags};

use crate::define::{
    MEASURED_AT_ONCE, VirtualRowSource, VirtualTableDefinition, maybe_text, maybe_uint, timestamp, yes_no,
};
use crate::keys::keys;
use crate::objects::{TableLike, stored_tables, table_entries};
use crate::partitions::partition_columns;

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "TABLES",
        columns: "
            TABLE_CATALOG varchar(64) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            TABLE_TYPE enum('BASE TABLE','VIEW','SYSTEM VIEW','SEQUENCE') not null
            ENGINE varchar(64)
            VERSION int
            ROW_FORMAT enum('Fixed','Dynamic','Compressed','Redundant','Compact','Paged')
            TABLE_ROWS bigint unsigned
            AVG_ROW_LENGTH bigint unsigned
            DATA_LENGTH bigint unsigned
            MAX_DATA_LENGTH bigint unsigned
            INDEX_LENGTH bigint unsigned
            DATA_FREE bigint unsigned
            AUTO_INCREMENT bigint unsigned
            CREATE_TIME timestamp
            UPDATE_TIME datetime
            CHECK_TIME datetime
            TABLE_COLLATION varchar(64)
            CHECKSUM bigint
            CREATE_OPTIONS varchar(256)
            TABLE_COMMENT text",
        source: VirtualRowSource::Store(tables),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "PARTITIONS",
        columns: "
            TABLE_CATALOG varchar(64) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            PARTITION_NAME varchar(64)
            SUBPARTITION_NAME varchar(64)
            PARTITION_ORDINAL_POSITION int unsigned
            SUBPARTITION_ORDINAL_POSITION int unsigned
            PARTITION_METHOD varchar(13)
            SUBPARTITION_METHOD varchar(13)
            PARTITION_EXPRESSION varchar(2048)
            SUBPARTITION_EXPRESSION varchar(2048)
            PARTITION_DESCRIPTION text
            TABLE_ROWS bigint unsigned
            AVG_ROW_LENGTH bigint unsigned
            DATA_LENGTH bigint unsigned
            MAX_DATA_LENGTH bigint unsigned
            INDEX_LENGTH bigint unsigned
            DATA_FREE bigint unsigned
            CREATE_TIME timestamp
            UPDATE_TIME datetime
            CHECK_TIME datetime
            CHECKSUM bigint
            PARTITION_COMMENT text not null
            NODEGROUP varchar(256)
            TABLESPACE_NAME varchar(268)",
        source: VirtualRowSource::Store(partitions),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "TIDB_INDEXES",
        columns: "
            TABLE_SCHEMA varchar(64)
            TABLE_NAME varchar(64)
            NON_UNIQUE bigint
            KEY_NAME varchar(64)
            SEQ_IN_INDEX bigint
            COLUMN_NAME varchar(64)
            SUB_PART bigint
            INDEX_COMMENT varchar(1024)
            EXPRESSION varchar(64)
            INDEX_ID bigint
            IS_VISIBLE varchar(64)
            CLUSTERED varchar(64)
            IS_GLOBAL bigint",
        source: VirtualRowSource::Memory(tidb_indexes),
    },
];

/// The columns that need a size estimate. Sizes are computed only if a query reads one of these columns,
/// because most clients only list table names.
const MEASURED: &[&str] = &["TABLE_ROWS", "AVG_ROW_LENGTH", "DATA_LENGTH", "INDEX_LENGTH"];

/// The store's estimate of a table's row count and size.
#[derive(Debug, Clone, Copy, Default)]
struct TableSizeEstimate {
    rows: u64,
    data_bytes: u64,
    index_bytes: u64,
}

impl TableSizeEstimate {
    async fn of(ctx: &SessionContext, table: &TableInfo) -> Result<TableSizeEstimate> {
        let mut size = TableSizeEstimate::default();
        // For a partitioned table, also measure the keys under the table's own id, which belong to its global
        // indexes.
        let mut sizes = stream::iter(table.ids_in_keys())
            .map(|id| TableSizeEstimate::of_one(ctx, id))
            .buffer_unordered(MEASURED_AT_ONCE);
        while let Some(one) = sizes.try_next().await? {
            size.rows += one.rows;
            size.data_bytes += one.data_bytes;
            size.index_bytes += one.index_bytes;
        }
        size.corrected(ctx, table, None).await
    }

    /// Scales the store's estimate to the planner's row count for the table or for one of its partitions, because
    /// the store counts old versions, and a remote store measures whole regions.
    async fn corrected(
        self,
        ctx: &SessionContext,
        table: &TableInfo,
        partition: Option<usize>,
    ) -> Result<TableSizeEstimate> {
        let engine = &ctx.engine;
        if table.view.is_some() || ctx.simulated_schema.is_some() {
            return Ok(self);
        }
        let known = engine.known_tables.get(&engine.store, table).await?;
        if engine.store.exclusive() && known.statistics.is_none() {
            return Ok(self);
        }
        let share = known
            .partition_rows
            .zip(partition)
            .and_then(|(all, at)| Some(all.get(at)? / all.iter().sum::<f64>().max(1.0)));
        let rows = (known.rows * share.unwrap_or(1.0)).round() as u64;
        let data_bytes = if rows < self.rows {
            rows * self.average()
        } else {
            self.data_bytes
        };
        Ok(TableSizeEstimate {
            rows,
            data_bytes,
            ..self
        })
    }

    /// Estimates the size of the keys under one table id or partition id.
    async fn of_one(ctx: &SessionContext, table: TableId) -> Result<TableSizeEstimate> {
        let both = try_join(
            measure(ctx, record_range(table)),
            measure(ctx, table_range(table)),
        );
        let ((rows, data_bytes), (_, all_bytes)) = both.await?;
        Ok(TableSizeEstimate {
            rows,
            data_bytes,
            index_bytes: all_bytes.saturating_sub(data_bytes),
        })
    }

    fn average(&self) -> u64 {
        self.data_bytes.checked_div(self.rows).unwrap_or(0)
    }
}

/// Returns the estimated number of keys and bytes in a range.
async fn measure(ctx: &SessionContext, range: (Vec<u8>, Vec<u8>)) -> Result<(u64, u64)> {
    let size = ctx
        .engine
        .store
        .approximate_size(&KeyRange::new(range.0, range.1))
        .await?;
    Ok((size.keys, size.bytes))
}

/// Returns the next AUTO_INCREMENT value, or `None` if the table has no such column.
pub(crate) async fn auto_increment(ctx: &SessionContext, table: &TableInfo) -> Result<Option<u64>> {
    let has_one = table
        .public_columns()
        .any(|c| c.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
    if !has_one {
        return Ok(None);
    }
    Ok(Some(ctx.engine.catalog.next_auto_id(table.id).await?))
}

/// Returns the time at which the table's definition last changed.
fn changed_at(ctx: &SessionContext, table: &TableInfo) -> Datum {
    timestamp(ctx, Timestamp(table.update_ts).millis())
}

fn tables<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let row = |table: TableLike| async move {
            ctx.statement.check()?;
            Ok(match &table {
                TableLike::Stored(schema, info) => stored(ctx, filter, schema, info).await?,
                TableLike::View(_, info) => view_row(ctx, &table, info),
                TableLike::Virtual(_) => virtual_row(&table),
            })
        };
        let tables = stream::iter(table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME"));
        tables.map(row).buffered(MEASURED_AT_ONCE).try_collect().await
    }
    .boxed()
}

async fn stored(
    ctx: &SessionContext,
    filter: &VirtualFilter,
    schema: &SchemaRef,
    table: &TableRef,
) -> Result<Row> {
    let size = match filter.reads(MEASURED) {
        true => TableSizeEstimate::of(ctx, table).await?,
        false => TableSizeEstimate::default(),
    };
    let next_id = match filter.reads(&["AUTO_INCREMENT"]) {
        true => auto_increment(ctx, table).await?,
        false => None,
    };
    Ok(vec![
        Datum::text("def"),
        Datum::text(&schema.name.original),
        Datum::text(&table.name.original),
        Datum::text(table.kind()),
        Datum::text("InnoDB"),
        Datum::Int(10),
        Datum::text(row_format(table)),
        Datum::UInt(size.rows),
        Datum::UInt(size.average()),
        Datum::UInt(size.data_bytes),
        Datum::UInt(0),
        Datum::UInt(size.index_bytes),
        Datum::UInt(0),
        maybe_uint(next_id),
        changed_at(ctx, table),
        Datum::Null,
        Datum::Null,
        Datum::text(&table.collate),
        Datum::Null,
        Datum::text(create_options(table)),
        Datum::text(&table.comment),
    ])
}

/// Builds the TABLES row of a view. All storage-related columns are NULL.
fn view_row(ctx: &SessionContext, table: &TableLike, info: &TableInfo) -> Row {
    let comment = match table.info(ctx) {
        Ok(_) => "VIEW".to_owned(),
        Err(error) => error.message,
    };
    let mut row = vec![
        Datum::text("def"),
        Datum::text(table.schema()),
        Datum::text(table.name()),
        Datum::text(table.kind()),
    ];
    row.extend(std::iter::repeat_n(Datum::Null, 10));
    row.push(changed_at(ctx, info));
    row.extend(std::iter::repeat_n(Datum::Null, 5));
    row.push(Datum::text(comment));
    row
}

/// Returns the declared row format, because schema comparison tools read it from ROW_FORMAT.
fn row_format(table: &TableInfo) -> &'static str {
    let option = |name| table.options.iter().find(|(given, _)| given == name);
    match option("ROW_FORMAT") {
        Some((_, declared)) => ["Compressed", "Redundant", "Compact"]
            .into_iter()
            .find(|format| format.eq_ignore_ascii_case(declared))
            .unwrap_or("Dynamic"),
        None if option("KEY_BLOCK_SIZE").is_some() => "Compressed",
        None => "Dynamic",
    }
}

/// The order of the options in CREATE_OPTIONS, which is not their order in SHOW CREATE TABLE.
const OPTION_ORDER: [&str; 12] = [
    "MAX_ROWS",
    "MIN_ROWS",
    "AVG_ROW_LENGTH",
    "ROW_FORMAT",
    "STATS_SAMPLE_PAGES",
    "STATS_AUTO_RECALC",
    "KEY_BLOCK_SIZE",
    "COMPRESSION",
    "STATS_PERSISTENT",
    "PACK_KEYS",
    "CHECKSUM",
    "DELAY_KEY_WRITE",
];

fn create_options(table: &TableInfo) -> String {
    let mut options = Vec::from_iter(&table.options);
    options.sort_by_key(|(name, _)| OPTION_ORDER.iter().position(|known| known == name));
    let partitioned = table.partition.as_ref().map(|_| "partitioned".to_owned());
    let written = options
        .into_iter()
        .map(|(name, value)| match name.as_str() {
            "ROW_FORMAT" => format!("row_format={}", value.to_uppercase()),
            "KEY_BLOCK_SIZE" => format!("{name}={value}"),
            "COMPRESSION" => format!("{name}=\"{value}\""),
            name => format!("{}={value}", name.to_lowercase()),
        })
        .chain(partitioned);
    written.collect::<Vec<_>>().join(" ")
}

fn virtual_row(table: &TableLike) -> Row {
    let mut row = vec![
        Datum::text("def"),
        Datum::text(table.schema()),
        Datum::text(table.name()),
        Datum::text(table.kind()),
    ];
    row.extend([Datum::Null, Datum::Int(10), Datum::Null]);
    row.extend(std::iter::repeat_n(Datum::UInt(0), 6));
    row.extend(std::iter::repeat_n(Datum::Null, 4));
    row.extend([
        Datum::text(crate::define::COLLATION.name()),
        Datum::Null,
        Datum::text(""),
        Datum::text(""),
    ]);
    row
}

/// Returns the rows of PARTITIONS. An unpartitioned table appears as a single partition with no name.
fn partitions<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let mut rows = Vec::new();
        for (schema, table) in stored_tables(ctx, filter) {
            ctx.statement.check()?;
            let count = table.partition.as_ref().map_or(1, |of| of.published().len());
            for (at, id) in table.physical_ids().enumerate().take(count) {
                let size = match filter.reads(MEASURED) {
                    true => {
                        let size = TableSizeEstimate::of_one(ctx, id).await?;
                        size.corrected(ctx, table.as_ref(), Some(at)).await?
                    }
                    false => TableSizeEstimate::default(),
                };
                let definition = table.partition.as_ref().map(|of| &of.definitions[at]);
                let mut row = vec![
                    Datum::text("def"),
                    Datum::text(&schema.name.original),
                    Datum::text(&table.name.original),
                ];
                row.extend(partition_columns(&table, at));
                row.extend([
                    Datum::UInt(size.rows),
                    Datum::UInt(size.average()),
                    Datum::UInt(size.data_bytes),
                    Datum::UInt(0),
                    Datum::UInt(size.index_bytes),
                    Datum::UInt(0),
                    changed_at(ctx, &table),
                    Datum::Null,
                    Datum::Null,
                    Datum::Null,
                    Datum::text(definition.map_or("", |one| &one.comment)),
                    Datum::text(definition.map_or("", |_| "default")),
                    Datum::Null,
                ]);
                rows.push(row);
            }
        }
        Ok(rows)
    }
    .boxed()
}

fn tidb_indexes(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (schema, table) in stored_tables(ctx, filter) {
        for key in keys(&table) {
            for (at, part) in key.parts.iter().enumerate() {
                rows.push(vec![
                    Datum::text(&schema.name.original),
                    Datum::text(&table.name.original),
                    Datum::Int(i64::from(!key.unique)),
                    Datum::text(key.name),
                    Datum::Int(at as i64 + 1),
                    Datum::text(&part.column.name.original),
                    part.prefix.map_or(Datum::Null, |n| Datum::Int(n.into())),
                    Datum::text(key.comment),
                    maybe_text(None::<String>),
                    Datum::Int(key.id),
                    yes_no(key.visible),
                    yes_no(key.clustered),
                    Datum::Int(key.global.into()),
                ]);
            }
        }
    }
    Ok(rows)
}
