//! Defines the statement statistics tables STATEMENTS_SUMMARY, SLOW_QUERY and TIDB_INDEX_USAGE for this node,
//! and their `CLUSTER_` variants for all nodes.
//!
//! The columns are TiDB's, plus PREV_PLAN_DIGEST and COUNTED_SINCE. Users without PROCESS see only their own
//! statements.

use futures::FutureExt;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::SchemaState;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::summary::{IndexName, IndexUse, Report, Sample, SummaryRow, digest_hex};
use ilmenite_session::{NodeRequest, SessionContext};
use ilmenite_types::Datum;
use serde::de::DeserializeOwned;

use crate::ddl::datetime;
use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, maybe_uint, timestamp};

/// Defines a per-node table and its `CLUSTER_` variant. `$report` returns this node's data and the request
/// that fetches the same data from other nodes. `$rows` converts that data to rows.
macro_rules! of_node_and_cluster {
    ($name:literal, $report:ident, $rows:ident, $columns:literal) => {
        &[
            VirtualTableDefinition {
                schema: "information_schema",
                name: $name,
                columns: $columns,
                source: VirtualRowSource::Memory(|ctx, filter| Ok($rows(ctx, filter, $report(ctx).0))),
            },
            VirtualTableDefinition {
                schema: "information_schema",
                name: concat!("CLUSTER_", $name),
                columns: concat!("INSTANCE varchar(64)\n", $columns),
                source: VirtualRowSource::Store(|ctx, filter| {
                    of_all(ctx, filter, $report(ctx), $rows).boxed()
                }),
            },
        ]
    };
}

pub(crate) const SUMMARY: &[VirtualTableDefinition] = of_node_and_cluster!(
    "STATEMENTS_SUMMARY",
    statements,
    summary_rows,
    "SUMMARY_BEGIN_TIME timestamp
     SUMMARY_END_TIME timestamp
     STMT_TYPE varchar(64)
     SCHEMA_NAME varchar(64)
     DIGEST varchar(64)
     DIGEST_TEXT text
     TABLE_NAMES text
     INDEX_NAMES text
     SAMPLE_USER varchar(64)
     EXEC_COUNT bigint unsigned
     SUM_ERRORS bigint unsigned
     SUM_WARNINGS bigint unsigned
     SUM_LATENCY bigint unsigned
     MAX_LATENCY bigint unsigned
     MIN_LATENCY bigint unsigned
     AVG_LATENCY bigint unsigned
     AVG_COMPILE_LATENCY bigint unsigned
     AVG_RESULT_ROWS bigint unsigned
     AVG_AFFECTED_ROWS double
     FIRST_SEEN timestamp
     LAST_SEEN timestamp
     QUERY_SAMPLE_TEXT text
     PLAN_DIGEST varchar(64)
     PLAN text
     PREV_PLAN_DIGEST varchar(64)"
);

pub(crate) const SLOW: &[VirtualTableDefinition] = of_node_and_cluster!(
    "SLOW_QUERY",
    slow_statements,
    slow_rows,
    "Time datetime(6)
     User varchar(64)
     Query_time double
     DB varchar(64)
     Index_names text
     Digest varchar(64)
     Result_rows bigint unsigned
     Succ tinyint
     Plan text
     Plan_digest varchar(64)
     Query longtext
     Prev_plan_digest varchar(64)"
);

pub(crate) const INDEX_USAGE: &[VirtualTableDefinition] = of_node_and_cluster!(
    "TIDB_INDEX_USAGE",
    index_uses,
    usage_rows,
    "TABLE_SCHEMA varchar(64)
     TABLE_NAME varchar(64)
     INDEX_NAME varchar(64)
     QUERY_TOTAL bigint unsigned
     LAST_ACCESS_TIME timestamp
     COUNTED_SINCE timestamp"
);

fn statements(ctx: &SessionContext) -> (Report<SummaryRow>, NodeRequest) {
    let account = ctx.only_account();
    (
        ctx.engine.summary.statements(account),
        NodeRequest::Statements(account.map(str::to_owned)),
    )
}

fn slow_statements(ctx: &SessionContext) -> (Report<SummaryRow>, NodeRequest) {
    let account = ctx.only_account();
    (
        ctx.engine.summary.slow_statements(account),
        NodeRequest::SlowStatements(account.map(str::to_owned)),
    )
}

pub(crate) fn index_uses(ctx: &SessionContext) -> (Report<(IndexName, IndexUse)>, NodeRequest) {
    (ctx.engine.summary.index_uses(), NodeRequest::IndexUses)
}

/// Collects the reports of all nodes. Fails if a node does not respond, because partial totals would be
/// indistinguishable from complete ones.
pub(crate) async fn reports_of_all<T: DeserializeOwned>(
    ctx: &SessionContext,
    (own, request): (T, NodeRequest),
) -> Result<Vec<(String, T)>> {
    let answers = ctx.ask_all(own, request).await?.into_iter();
    answers
        .map(|(address, report)| match report {
            Some(report) => Ok((address, report)),
            None => Err(Error::other(
                ErrorClass::Transient,
                format!("node {address} did not answer"),
            )),
        })
        .collect()
}

async fn of_all<T: DeserializeOwned>(
    ctx: &SessionContext,
    filter: &VirtualFilter,
    request: (T, NodeRequest),
    rows_of: fn(&SessionContext, &VirtualFilter, T) -> Vec<Row>,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (address, report) in reports_of_all(ctx, request).await? {
        for mut row in rows_of(ctx, filter, report) {
            row.insert(0, Datum::text(&address));
            rows.push(row);
        }
    }
    Ok(rows)
}

fn digest(digest: Option<u64>) -> Datum {
    maybe_text(digest.map(digest_hex))
}

fn listed(names: impl Iterator<Item = String>) -> Datum {
    maybe_text(names.reduce(|list, name| list + "," + &name))
}

fn index_names(sample: &Sample) -> Datum {
    listed(
        sample
            .indexes
            .iter()
            .map(|(_, table, index)| format!("{table}:{index}")),
    )
}

fn summary_rows(ctx: &SessionContext, _: &VirtualFilter, report: Report<SummaryRow>) -> Vec<Row> {
    let row = |SummaryRow { key, sample, totals }| {
        let (key, count) = (key.as_ref(), totals.count.max(1));
        let indexes = index_names(&sample);
        vec![
            timestamp(ctx, report.since_ms.unwrap_or(0)),
            timestamp(ctx, ctx.statement.now.as_millisecond() as u64),
            Datum::text(sample.kind),
            maybe_text(key.and_then(|key| key.database.as_ref())),
            digest(key.map(|key| key.digest)),
            Datum::text(sample.digest_text),
            listed(sample.tables.into_iter()),
            indexes,
            maybe_text(key.map(|key| &key.user)),
            Datum::UInt(totals.count),
            Datum::UInt(totals.errors),
            Datum::UInt(totals.warnings),
            Datum::UInt(totals.nanos),
            Datum::UInt(totals.max_nanos),
            Datum::UInt(totals.min_nanos),
            Datum::UInt(totals.nanos / count),
            Datum::UInt(totals.planning_nanos / count),
            Datum::UInt(totals.result_rows / count),
            Datum::Double(totals.affected_rows as f64 / count as f64),
            timestamp(ctx, sample.at_ms),
            timestamp(ctx, totals.last_ms),
            Datum::text(sample.text),
            digest(key.and_then(|key| key.plan)),
            Datum::text(sample.plan),
            digest(sample.previous_plan),
        ]
    };
    report.rows.into_iter().map(row).collect()
}

fn slow_rows(ctx: &SessionContext, _: &VirtualFilter, report: Report<SummaryRow>) -> Vec<Row> {
    let row = |SummaryRow { key, sample, totals }| {
        let key = key.unwrap_or_default();
        vec![
            datetime(ctx, totals.last_ms),
            Datum::text(key.user),
            Datum::Double(totals.nanos as f64 / 1e9),
            maybe_text(key.database),
            index_names(&sample),
            digest(Some(key.digest)),
            Datum::UInt(totals.result_rows),
            Datum::Int((totals.errors == 0).into()),
            Datum::text(sample.plan),
            digest(key.plan),
            Datum::text(sample.text),
            digest(sample.previous_plan),
        ]
    };
    report.rows.into_iter().map(row).collect()
}

/// Returns one row per secondary index of the tables that the user may see. While usage tracking is off,
/// QUERY_TOTAL is NULL and not 0.
fn usage_rows(
    ctx: &SessionContext,
    filter: &VirtualFilter,
    report: Report<(IndexName, IndexUse)>,
) -> Vec<Row> {
    let mut rows = Vec::new();
    let view = ctx.engine.catalog.view();
    for table in view
        .all_tables()
        .filter(|table| table.state == SchemaState::Public)
    {
        let Some(schema) = view.schema_of(table.id) else {
            continue;
        };
        let database = &schema.name.original;
        if !filter.admits("TABLE_SCHEMA", database)
            || !ctx.privileges.grants.sees_table(database, &table.name.original)
        {
            continue;
        }
        let secondary = table
            .indexes
            .iter()
            .filter(|index| !index.primary && index.state == SchemaState::Public);
        for index in secondary {
            let name: IndexName = [&schema.name, &table.name, &index.name]
                .map(|name| name.original.clone())
                .into();
            let found = report.rows.binary_search_by(|(used, _)| used.cmp(&name));
            let used = found.map_or(IndexUse::default(), |at| report.rows[at].1);
            rows.push(vec![
                Datum::text(name.0),
                Datum::text(name.1),
                Datum::text(name.2),
                maybe_uint(report.since_ms.map(|_| used.count)),
                timestamp(ctx, used.last_ms),
                timestamp(ctx, report.since_ms.unwrap_or(0)),
            ]);
        }
    }
    rows
}
