//! Implements SHOW STATS_META and the other SHOW STATS statements, with TiDB's columns.

use ahash::AHashMap;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::ColumnCodec;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_parser::StatisticsView;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, datetime};
use ilmenite_stats::write_counters::{self, WriteCounters};
use ilmenite_stats::{ColumnStatistics, TableStatistics};
use ilmenite_store::Timestamp;
use ilmenite_types::Datum;

use super::columns;
use crate::objects::stored_tables;

/// The leading columns of every SHOW STATS result. The partition name is always empty, because statistics
/// cover the whole table.
const TABLE: &[(&str, &str)] = &[
    ("Db_name", "varchar(64)"),
    ("Table_name", "varchar(64)"),
    ("Partition_name", "varchar(64)"),
];

const META: &[(&str, &str)] = &[
    ("Update_time", "datetime(6)"),
    ("Modify_count", "bigint"),
    ("Row_count", "bigint"),
    ("Last_analyze_time", "datetime(6)"),
];

const HEALTHY: &[(&str, &str)] = &[("Healthy", "bigint")];

const LOCKED: &[(&str, &str)] = &[("Status", "varchar(64)")];

const HISTOGRAMS: &[(&str, &str)] = &[
    ("Column_name", "varchar(64)"),
    ("Is_index", "tinyint"),
    ("Update_time", "datetime(6)"),
    ("Distinct_count", "bigint"),
    ("Null_count", "bigint"),
    ("Avg_col_size", "double"),
    ("Correlation", "double"),
    ("Load_status", "varchar(64)"),
    ("Total_mem_usage", "bigint"),
    ("Hist_mem_usage", "bigint"),
    ("Topn_mem_usage", "bigint"),
    ("Cms_mem_usage", "bigint"),
];

const TOPN: &[(&str, &str)] = &[
    ("Column_name", "varchar(64)"),
    ("Is_index", "tinyint"),
    ("Value", "text"),
    ("Count", "bigint"),
];

const BUCKETS: &[(&str, &str)] = &[
    ("Column_name", "varchar(64)"),
    ("Is_index", "tinyint"),
    ("Bucket_id", "bigint"),
    ("Count", "bigint"),
    ("Repeats", "bigint"),
    ("Lower_Bound", "text"),
    ("Upper_Bound", "text"),
    ("Ndv", "bigint"),
];

pub(super) async fn rows(ctx: &SessionContext, view: StatisticsView) -> Result<RowSet> {
    let more = match view {
        StatisticsView::Meta => META,
        StatisticsView::Histograms => HISTOGRAMS,
        StatisticsView::TopN => TOPN,
        StatisticsView::Buckets => BUCKETS,
        StatisticsView::Healthy => HEALTHY,
        StatisticsView::Locked => LOCKED,
    };
    let engine = &ctx.engine;
    engine.flush_written_rows().await?;
    let written: AHashMap<_, _> = write_counters::of_all(&engine.store).await?.into_iter().collect();
    let mut found = RowSet::new(columns(&[TABLE, more].concat()));
    for (schema, table) in stored_tables(ctx, &VirtualFilter::default()) {
        let names = [&*schema.name.original, &*table.name.original, ""];
        // Require SELECT, because statistics contain column values.
        if ctx.check(Privilege::Select, names[0], names[1]).is_err() {
            continue;
        }
        let written = written.get(&table.id).copied().unwrap_or_default();
        let known = engine.known_tables.get(&engine.store, &table).await?;
        let rows = match &known.statistics {
            _ if view == StatisticsView::Locked => {
                let status = written.locked.then(|| vec![Datum::text("locked")]);
                status.into_iter().collect()
            }
            None => Vec::new(),
            Some(statistics) => {
                let shown = StatisticsFormatter {
                    ctx,
                    table: &table,
                    statistics,
                };
                match view {
                    StatisticsView::Histograms => shown.histograms()?,
                    StatisticsView::TopN => shown.frequent()?,
                    StatisticsView::Buckets => shown.buckets()?,
                    StatisticsView::Healthy => vec![vec![Datum::Int(healthy(&written))]],
                    StatisticsView::Meta | StatisticsView::Locked => {
                        let modified = Datum::Int(written.since_analyzed() as i64);
                        let rows = Datum::Int(known.rows.round() as i64);
                        vec![vec![shown.time()?, modified, rows, shown.time()?]]
                    }
                }
            }
        };
        let of_table = names.map(Datum::text);
        let rows = rows
            .into_iter()
            .map(|row| of_table.iter().cloned().chain(row).collect());
        found.rows.extend(rows);
    }
    Ok(found)
}

/// Returns the percentage of the table that is unmodified since it was last analyzed.
fn healthy(written: &WriteCounters) -> i64 {
    ((1.0 - written.part_since_analyzed()).max(0.0) * 100.0).round() as i64
}

struct StatisticsFormatter<'a> {
    ctx: &'a SessionContext,
    table: &'a TableInfo,
    statistics: &'a TableStatistics,
}

impl<'a> StatisticsFormatter<'a> {
    fn time(&self) -> Result<Datum> {
        datetime(Timestamp(self.statistics.version), &self.ctx.vars.time_zone)
    }

    fn columns(&self) -> impl Iterator<Item = (&'a ColumnInfo, &'a ColumnStatistics)> {
        let table = self.table;
        let known = self.statistics.columns.iter();
        known.filter_map(|known| Some((table.column_by_id(known.id)?, known)))
    }

    fn histograms(&self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        let count = |number: usize| Datum::Int(number as i64);
        for (column, known) in self.columns() {
            let (buckets, frequent) = known.sizes();
            rows.push(vec![
                Datum::text(&column.name.original),
                Datum::Int(0),
                self.time()?,
                Datum::Int(known.distinct as i64),
                Datum::Int(known.nulls as i64),
                Datum::Double(known.width),
                Datum::Null,
                Datum::text("allLoaded"),
                count(buckets + frequent),
                count(buckets),
                count(frequent),
                count(0),
            ]);
        }
        for known in &self.statistics.indexes {
            let Some(index) = self.table.indexes.iter().find(|index| index.id == known.id) else {
                continue;
            };
            let distinct = known.distinct.last().copied().unwrap_or_default();
            let mut row = vec![
                Datum::text(&index.name.original),
                Datum::Int(1),
                self.time()?,
                Datum::Int(distinct as i64),
            ];
            // An index has no histogram, because selectivity is estimated from column statistics.
            row.extend([Datum::Int(0), Datum::Double(0.0), Datum::Null]);
            row.push(Datum::text("allLoaded"));
            row.extend(std::iter::repeat_n(Datum::Int(0), 4));
            rows.push(row);
        }
        Ok(rows)
    }

    fn frequent(&self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for (column, known) in self.columns() {
            for frequent in &known.frequent {
                rows.push(vec![
                    Datum::text(&column.name.original),
                    Datum::Int(0),
                    self.value(column, &frequent.value)?,
                    Datum::Int(frequent.rows as i64),
                ]);
            }
        }
        Ok(rows)
    }

    fn buckets(&self) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        for (column, known) in self.columns() {
            // The Count column is cumulative over all buckets so far.
            let mut count = 0;
            for (at, bucket) in known.buckets.iter().enumerate() {
                count += bucket.rows;
                rows.push(vec![
                    Datum::text(&column.name.original),
                    Datum::Int(0),
                    Datum::Int(at as i64),
                    Datum::Int(count as i64),
                    Datum::Int(bucket.at_high as i64),
                    self.value(column, &bucket.low)?,
                    self.value(column, &bucket.high)?,
                    Datum::Int(bucket.distinct as i64),
                ]);
            }
        }
        Ok(rows)
    }

    /// Formats a value from the statistics as text. Collation sort keys and bytes that are not valid UTF-8
    /// are shown in hexadecimal.
    fn value(&self, column: &ColumnInfo, key: &[u8]) -> Result<Datum> {
        let ty = &column.field_type;
        let (value, _) = ColumnCodec::new(ty)?.decode_key(key, Some(&self.ctx.vars.time_zone))?;
        Ok(match value {
            Datum::Bytes(key) if !ty.is_binary_string() && !ty.collation.has_text_as_key() => {
                Datum::text(hex::encode(key))
            }
            value => value.to_text(ty).map_or(Datum::Null, |text| {
                Datum::text(String::from_utf8(text).unwrap_or_else(|bytes| hex::encode(bytes.as_bytes())))
            }),
        })
    }
}
