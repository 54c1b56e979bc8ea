//! The `sys` views on statement digests. Each selects and orders digests, and `value` computes a column from
//! its name, which means the same in all of them.

use std::cmp::Reverse;

use ilmenite_error::{Error, Result};
use ilmenite_executor::Row;
use ilmenite_session::SessionContext;
use ilmenite_session::summary::{DigestStatistics, digest_hex};
use ilmenite_types::{Datum, Decimal};

use super::SCHEMA;
use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, parse_columns};
use crate::digests::{NOT_MEASURED, average_nanos, digest_text, picoseconds, seen, temporary_tables};

macro_rules! views {
    ($($name:literal $select:ident $columns:literal;)*) => {
        pub(crate) const TABLES: &[VirtualTableDefinition] = &[$(VirtualTableDefinition {
            schema: SCHEMA,
            name: $name,
            columns: $columns,
            source: VirtualRowSource::Memory(|ctx, _| rows(ctx, &$select(ctx), $columns)),
        }),*];
    };
}

views! {
    "x$statement_analysis" by_total_time "
        query longtext
        db varchar(64)
        full_scan varchar(1) not null
        exec_count bigint unsigned not null
        exec_secondary_count bigint unsigned not null
        err_count bigint unsigned not null
        warn_count bigint unsigned not null
        total_latency bigint unsigned not null
        max_latency bigint unsigned not null
        avg_latency bigint unsigned not null
        lock_latency bigint unsigned not null
        cpu_latency bigint unsigned not null
        rows_sent bigint unsigned not null
        rows_sent_avg decimal(21,0) not null
        rows_examined bigint unsigned not null
        rows_examined_avg decimal(21,0) not null
        rows_affected bigint unsigned not null
        rows_affected_avg decimal(21,0) not null
        tmp_tables bigint unsigned not null
        tmp_disk_tables bigint unsigned not null
        rows_sorted bigint unsigned not null
        sort_merge_passes bigint unsigned not null
        max_controlled_memory bigint unsigned not null
        max_total_memory bigint unsigned not null
        digest varchar(64)
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null";
    "x$statements_with_errors_or_warnings" with_errors_or_warnings "
        query longtext
        db varchar(64)
        exec_count bigint unsigned not null
        errors bigint unsigned not null
        error_pct decimal(27,4) not null
        warnings bigint unsigned not null
        warning_pct decimal(27,4) not null
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null
        digest varchar(64)";
    "x$statements_with_full_table_scans" with_full_scans "
        query longtext
        db varchar(64)
        exec_count bigint unsigned not null
        total_latency bigint unsigned not null
        no_index_used_count bigint unsigned not null
        no_good_index_used_count bigint unsigned not null
        no_index_used_pct decimal(24,0) not null
        rows_sent bigint unsigned not null
        rows_examined bigint unsigned not null
        rows_sent_avg decimal(21,0)
        rows_examined_avg decimal(21,0)
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null
        digest varchar(64)";
    "x$statements_with_runtimes_in_95th_percentile" slowest_on_average "
        query longtext
        db varchar(64)
        full_scan varchar(1) not null
        exec_count bigint unsigned not null
        err_count bigint unsigned not null
        warn_count bigint unsigned not null
        total_latency bigint unsigned not null
        max_latency bigint unsigned not null
        avg_latency bigint unsigned not null
        rows_sent bigint unsigned not null
        rows_sent_avg decimal(21,0) not null
        rows_examined bigint unsigned not null
        rows_examined_avg decimal(21,0) not null
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null
        digest varchar(64)";
    "x$statements_with_sorting" with_sorting "
        query longtext
        db varchar(64)
        exec_count bigint unsigned not null
        total_latency bigint unsigned not null
        sort_merge_passes bigint unsigned not null
        avg_sort_merges decimal(21,0) not null
        sorts_using_scans bigint unsigned not null
        sort_using_range bigint unsigned not null
        rows_sorted bigint unsigned not null
        avg_rows_sorted decimal(21,0) not null
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null
        digest varchar(64)";
    "x$statements_with_temp_tables" with_temporary_tables "
        query longtext
        db varchar(64)
        exec_count bigint unsigned not null
        total_latency bigint unsigned not null
        memory_tmp_tables bigint unsigned not null
        disk_tmp_tables bigint unsigned not null
        avg_tmp_tables_per_query decimal(21,0) not null
        tmp_tables_to_disk_pct decimal(24,0) not null
        first_seen timestamp(6) not null
        last_seen timestamp(6) not null
        digest varchar(64)";
}

fn by_total_time(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = ctx.engine.summary.by_digest();
    digests.sort_by_key(|digest| Reverse(digest.totals.nanos));
    digests
}

fn with_errors_or_warnings(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = by_total_time(ctx);
    digests.retain(|digest| digest.totals.errors + digest.totals.warnings > 0);
    digests.sort_by_key(|digest| Reverse((digest.totals.errors, digest.totals.warnings)));
    digests
}

fn with_full_scans(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = by_total_time(ctx);
    digests.retain(|digest| digest.operators.without_index > 0);
    digests.sort_by_key(|digest| {
        Reverse(ratio(
            digest.operators.without_index * 100,
            digest.totals.count,
            0,
        ))
    });
    digests
}

/// Returns the 5% of digests with the longest average time, and at least one.
fn slowest_on_average(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = by_total_time(ctx);
    digests.sort_by_key(|digest| Reverse(average_nanos(digest)));
    digests.truncate(digests.len().div_ceil(20));
    digests
}

fn with_sorting(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = by_total_time(ctx);
    digests.retain(|digest| digest.totals.sorted_rows > 0);
    digests
}

fn with_temporary_tables(ctx: &SessionContext) -> Vec<DigestStatistics> {
    let mut digests = by_total_time(ctx);
    digests.retain(|digest| temporary_tables(digest) > 0);
    digests.sort_by_key(|digest| Reverse((digest.totals.spills, temporary_tables(digest))));
    digests
}

fn rows(ctx: &SessionContext, digests: &[DigestStatistics], columns: &'static str) -> Result<Vec<Row>> {
    let columns = parse_columns(columns);
    let row = |digest| {
        columns
            .iter()
            .map(|column| value(ctx, digest, column.name))
            .collect()
    };
    digests.iter().map(row).collect()
}

/// Returns the quotient rounded to `scale` decimal places.
fn ratio(dividend: u64, divisor: u64, scale: u8) -> Decimal {
    let (dividend, divisor) = (
        i128::from(dividend) * 10_i128.pow(scale.into()),
        i128::from(divisor.max(1)),
    );
    Decimal::of_unscaled((dividend + divisor / 2) / divisor, scale)
}

fn value(ctx: &SessionContext, digest: &DigestStatistics, column: &str) -> Result<Datum> {
    let (totals, operators) = (&digest.totals, &digest.operators);
    let average = |total| Datum::Decimal(ratio(total, totals.count, 0));
    Ok(match column {
        "query" => digest_text(digest),
        "db" => maybe_text(digest.database.as_ref()),
        "digest" => maybe_text(digest.digest.map(digest_hex)),
        "first_seen" => seen(ctx, digest.first_ms),
        "last_seen" => seen(ctx, totals.last_ms),
        "exec_count" => Datum::UInt(totals.count),
        "err_count" | "errors" => Datum::UInt(totals.errors),
        "error_pct" => Datum::Decimal(ratio(totals.errors * 100, totals.count, 4)),
        "warn_count" | "warnings" => Datum::UInt(totals.warnings),
        "warning_pct" => Datum::Decimal(ratio(totals.warnings * 100, totals.count, 4)),
        "total_latency" => picoseconds(totals.nanos),
        "max_latency" => picoseconds(totals.max_nanos),
        "avg_latency" => picoseconds(average_nanos(digest)),
        "lock_latency" => picoseconds(totals.lock_nanos),
        "rows_sent" => Datum::UInt(totals.result_rows),
        "rows_sent_avg" => average(totals.result_rows),
        "rows_examined" => Datum::UInt(totals.examined_rows),
        "rows_examined_avg" => average(totals.examined_rows),
        "rows_affected" => Datum::UInt(totals.affected_rows),
        "rows_affected_avg" => average(totals.affected_rows),
        "full_scan" => Datum::text(if operators.without_index > 0 { "*" } else { "" }),
        "no_index_used_count" => Datum::UInt(operators.without_index),
        "no_index_used_pct" => average(operators.without_index * 100),
        "tmp_tables" | "memory_tmp_tables" => Datum::UInt(temporary_tables(digest)),
        "avg_tmp_tables_per_query" => average(temporary_tables(digest)),
        "tmp_disk_tables" | "disk_tmp_tables" => Datum::UInt(totals.spills),
        "tmp_tables_to_disk_pct" => Datum::Decimal(ratio(totals.spills * 100, temporary_tables(digest), 0)),
        "rows_sorted" => Datum::UInt(totals.sorted_rows),
        "avg_rows_sorted" => average(totals.sorted_rows),
        "sort_merge_passes" => Datum::UInt(totals.sort_merges),
        "avg_sort_merges" => average(totals.sort_merges),
        "sorts_using_scans" => Datum::UInt(operators.sorts),
        "cpu_latency"
        | "exec_secondary_count"
        | "max_controlled_memory"
        | "max_total_memory"
        | "no_good_index_used_count"
        | "sort_using_range" => NOT_MEASURED,
        _ => return Err(Error::bug(format!("the sys column {column} has no definition"))),
    })
}
