//! Defines HOT_RANGES, which estimates from a sample how many rows all nodes wrote to each region of a table
//! in each recent minute.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use ilmenite_base::ErrorClass;
use ilmenite_codec::key::{decode_table_id, record_range};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::write_key_sampler::MINUTES;
use ilmenite_session::{NodeRequest, SessionContext};
use ilmenite_store::KeyRange;
use ilmenite_types::Datum;

use crate::define::{MEASURED_AT_ONCE, VirtualRowSource, VirtualTableDefinition, timestamp};
use crate::key_text::key_text;

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "information_schema",
    name: "HOT_RANGES",
    columns: "
        TABLE_SCHEMA varchar(64)
        TABLE_NAME varchar(64)
        START_KEY varchar(256)
        END_KEY varchar(256)
        MINUTE timestamp
        ROWS_WRITTEN bigint unsigned",
    source: VirtualRowSource::Store(ranges),
}];

fn ranges<'a>(ctx: &'a SessionContext, filter: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        let (engine, view) = (&ctx.engine, ctx.engine.catalog.view());
        let now = engine.store.timestamp().await?.millis() / 60_000;
        // Maps each table or partition id to its samples: (key, minute, number of rows).
        let mut written: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let own = engine.written_rows.keys.minutes();
        for (address, minutes) in ctx.ask_all(own, NodeRequest::WrittenKeys).await? {
            let silent = || Error::other(ErrorClass::Transient, format!("node {address} did not answer"));
            let minutes = minutes.ok_or_else(silent)?.into_iter();
            for minute in minutes.filter(|minute| minute.number + MINUTES > now) {
                for key in minute.keys {
                    let of_table = written.entry(decode_table_id(&key).unwrap_or_default());
                    of_table.or_default().push((key, minute.number, minute.rows_each));
                }
            }
        }
        let mut tables = Vec::new();
        for table in view.all_tables() {
            let database = view
                .schema_of(table.id)
                .map_or("", |schema| &schema.name.original);
            let name = &table.name.original;
            for id in table.physical_ids() {
                // Require SELECT, because region boundaries reveal row keys.
                if let Some(keys) = written.remove(&id)
                    && filter.admits("TABLE_SCHEMA", database)
                    && ctx.check(Privilege::Select, database, name).is_ok()
                {
                    tables.push(async move {
                        let (start, end) = record_range(id);
                        let regions = engine.store.regions(&KeyRange::new(start, end)).await?;
                        Ok::<_, Error>((database, name, keys, regions))
                    });
                }
            }
        }
        let mut rows = Vec::new();
        let mut tables = stream::iter(tables).buffered(MEASURED_AT_ONCE);
        while let Some((database, name, keys, regions)) = tables.try_next().await? {
            let mut cells: BTreeMap<(usize, u64), u64> = BTreeMap::new();
            for (key, minute, rows) in keys {
                let before = regions.partition_point(|region| region.range.start[..] <= key[..]);
                *cells.entry((before.saturating_sub(1), minute)).or_default() += rows;
            }
            rows.extend(cells.into_iter().filter_map(|((at, minute), written)| {
                let range = &regions.get(at)?.range;
                Some(vec![
                    Datum::text(database),
                    Datum::text(name),
                    Datum::text(key_text(&range.start)),
                    Datum::text(key_text(&range.end)),
                    timestamp(ctx, minute * 60_000),
                    Datum::UInt(written),
                ])
            }));
        }
        Ok(rows)
    }
    .boxed()
}
