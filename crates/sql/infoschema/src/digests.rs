//! Defines `performance_schema.events_statements_summary_by_digest` from this node's statement summary.

mod text;

use ilmenite_auth::DIGEST_TABLE;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::SessionContext;
use ilmenite_session::summary::{DigestStatistics, digest_hex};
use ilmenite_types::{Datum, Time, TimeKind};

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "performance_schema",
    name: DIGEST_TABLE,
    columns: "
        SCHEMA_NAME varchar(64)
        DIGEST varchar(64)
        DIGEST_TEXT longtext
        COUNT_STAR bigint unsigned not null
        SUM_TIMER_WAIT bigint unsigned not null
        MIN_TIMER_WAIT bigint unsigned not null
        AVG_TIMER_WAIT bigint unsigned not null
        MAX_TIMER_WAIT bigint unsigned not null
        SUM_LOCK_TIME bigint unsigned not null
        SUM_ERRORS bigint unsigned not null
        SUM_WARNINGS bigint unsigned not null
        SUM_ROWS_AFFECTED bigint unsigned not null
        SUM_ROWS_SENT bigint unsigned not null
        SUM_ROWS_EXAMINED bigint unsigned not null
        SUM_CREATED_TMP_DISK_TABLES bigint unsigned not null
        SUM_CREATED_TMP_TABLES bigint unsigned not null
        SUM_SELECT_FULL_JOIN bigint unsigned not null
        SUM_SELECT_FULL_RANGE_JOIN bigint unsigned not null
        SUM_SELECT_RANGE bigint unsigned not null
        SUM_SELECT_RANGE_CHECK bigint unsigned not null
        SUM_SELECT_SCAN bigint unsigned not null
        SUM_SORT_MERGE_PASSES bigint unsigned not null
        SUM_SORT_RANGE bigint unsigned not null
        SUM_SORT_ROWS bigint unsigned not null
        SUM_SORT_SCAN bigint unsigned not null
        SUM_NO_INDEX_USED bigint unsigned not null
        SUM_NO_GOOD_INDEX_USED bigint unsigned not null
        SUM_CPU_TIME bigint unsigned not null
        MAX_CONTROLLED_MEMORY bigint unsigned not null
        MAX_TOTAL_MEMORY bigint unsigned not null
        COUNT_SECONDARY bigint unsigned not null
        FIRST_SEEN timestamp(6) not null
        LAST_SEEN timestamp(6) not null
        QUANTILE_95 bigint unsigned not null
        QUANTILE_99 bigint unsigned not null
        QUANTILE_999 bigint unsigned not null
        QUERY_SAMPLE_TEXT longtext
        QUERY_SAMPLE_SEEN timestamp(6) not null
        QUERY_SAMPLE_TIMER_WAIT bigint unsigned not null",
    source: VirtualRowSource::Memory(rows),
}];

/// The value of a column for which there is no measurement, as for a disabled instrument in MySQL.
pub(crate) const NOT_MEASURED: Datum = Datum::UInt(0);

pub(crate) fn picoseconds(nanos: u64) -> Datum {
    Datum::UInt(nanos.saturating_mul(1000))
}

pub(crate) fn average_nanos(digest: &DigestStatistics) -> u64 {
    digest.totals.nanos / digest.totals.count.max(1)
}

/// Returns the number of intermediate results. A hash join counts as one only if it has spilled.
pub(crate) fn temporary_tables(digest: &DigestStatistics) -> u64 {
    digest.operators.temporary_tables.max(digest.totals.spills)
}

pub(crate) fn digest_text(digest: &DigestStatistics) -> Datum {
    maybe_text(digest.first_text.as_deref().map(text::normalize))
}

/// Converts milliseconds since the Unix epoch to a TIMESTAMP(6).
pub(crate) fn seen(ctx: &SessionContext, millis: u64) -> Datum {
    Time::from_unix_micros(millis as i64 * 1000, &ctx.vars.time_zone, TimeKind::Timestamp, 6)
        .map_or(Datum::Null, Datum::Time)
}

fn rows(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let row = |digest: DigestStatistics| {
        let (totals, operators) = (&digest.totals, &digest.operators);
        let [p95, p99, p999] = digest.quantile_nanos.map(picoseconds);
        vec![
            maybe_text(digest.database.as_ref()),
            maybe_text(digest.digest.map(digest_hex)),
            digest_text(&digest),
            Datum::UInt(totals.count),
            picoseconds(totals.nanos),
            picoseconds(totals.min_nanos),
            picoseconds(average_nanos(&digest)),
            picoseconds(totals.max_nanos),
            picoseconds(totals.lock_nanos),
            Datum::UInt(totals.errors),
            Datum::UInt(totals.warnings),
            Datum::UInt(totals.affected_rows),
            Datum::UInt(totals.result_rows),
            Datum::UInt(totals.examined_rows),
            Datum::UInt(totals.spills),
            Datum::UInt(temporary_tables(&digest)),
            Datum::UInt(operators.full_joins),
            Datum::UInt(operators.range_joins),
            Datum::UInt(operators.ranges),
            NOT_MEASURED,
            Datum::UInt(operators.scans),
            Datum::UInt(totals.sort_merges),
            NOT_MEASURED,
            Datum::UInt(totals.sorted_rows),
            Datum::UInt(operators.sorts),
            Datum::UInt(operators.without_index),
            NOT_MEASURED,
            NOT_MEASURED,
            NOT_MEASURED,
            NOT_MEASURED,
            NOT_MEASURED,
            seen(ctx, digest.first_ms),
            seen(ctx, totals.last_ms),
            p95,
            p99,
            p999,
            maybe_text(digest.first_text),
            seen(ctx, digest.first_ms),
            picoseconds(digest.first_nanos),
        ]
    };
    Ok(ctx.engine.summary.by_digest().into_iter().map(row).collect())
}
