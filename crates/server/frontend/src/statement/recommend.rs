//! The index advisor: `RECOMMEND INDEX RUN FOR '…'` suggests indexes with which a statement would read far
//! fewer rows. It neither builds an index nor runs the statement.
//!
//! The advisor plans the statement with a hypothetical index on each column that it reads. It then greedily
//! extends the best index with more columns for as long as the estimate improves.

use std::collections::BTreeSet;
use std::sync::Arc;

use ilmenite_alter::schema::build_index;
use ilmenite_alter::{IndexPart, IndexSpec};
use ilmenite_catalog::{IndexId, SchemaState, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, Row, StatementOutcome};
use ilmenite_parser::{Statement, parse_single};
use ilmenite_plan::{PlannedStatement, Privilege};
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_session::simulation::{HypotheticalPlanner, rows_read};
use ilmenite_types::{Datum, identifier};

const TEXT_BYTES_MAX: usize = 16 << 10;
const COLUMNS_MAX: usize = 3;
/// A column is added to the recommended index only if it reduces the estimated rows read to less than this
/// fraction of the previous estimate.
const SHARE_LEFT: f64 = 0.5;
/// The minimum number of rows that a statement must read for an index to be worth maintaining.
const ROWS_LEAST: f64 = 100.0;
/// The ID of the hypothetical index. No real index has this ID, so no real index's statistics are applied to
/// it.
const HYPOTHETICAL: IndexId = 1 << 30;

pub(crate) async fn recommend(
    ctx: &mut SessionContext,
    text: &str,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    let found = recommendations(ctx, text).await;
    ctx.txn.statement_done();
    let mut answer = RowSet::new(vec![
        text_column("database", 64),
        text_column("table", 64),
        text_column("index_columns", 256),
        uint_column("est_rows_before"),
        uint_column("est_rows_after"),
        text_column("create_index_statement", 1024),
    ]);
    answer.rows = found?;
    answer.send(sink).await
}

async fn recommendations(ctx: &SessionContext, text: &str) -> Result<Vec<Row>> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::not_supported_yet(
            "RECOMMEND INDEX for a statement of over 16 KiB",
        ));
    }
    let parsed = parse_single(text.as_bytes(), ctx.lex_mode())?;
    let Statement::Query(statement) = &parsed.statement else {
        return Err(Error::wrong_arguments("RECOMMEND INDEX"));
    };
    let mut trial = HypotheticalPlanner::new(ctx, statement, parsed.params > 0).await?;
    // Skip tables that the user may not read, such as the underlying tables of a view.
    let is_shown = |database: &str, table: &str| ctx.check(Privilege::Select, database, table).is_ok();
    let named = trial
        .tables
        .used()
        .filter(|named| is_shown(&named.database, &named.name));
    let mut tables: Vec<_> = named
        .map(|named| (named.found.database.clone(), named.found.info.clone()))
        .collect();
    tables.sort_by_key(|(_, table)| table.id);
    tables.dedup_by_key(|(_, table)| table.id);
    let present = trial.plan().await?;
    let mut rows = Vec::new();
    for (database, table) in tables {
        let (columns, rows_after) = best_index(&mut trial, &table, &present).await?;
        if columns.is_empty() {
            continue;
        }
        let names: Vec<&str> = columns
            .iter()
            .map(|at| &*table.columns[*at].name.original)
            .collect();
        let quoted: Vec<String> = names.iter().map(|name| identifier(name)).collect();
        let name = &table.name.original;
        rows.push(vec![
            Datum::text(&*database),
            Datum::text(name),
            Datum::text(names.join(",")),
            Datum::UInt(rows_read(&present).ceil() as u64),
            Datum::UInt(rows_after.ceil() as u64),
            Datum::text(format!(
                "ALTER TABLE {}.{} ADD INDEX ({})",
                identifier(&database),
                identifier(name),
                quoted.join(", ")
            )),
        ]);
    }
    Ok(rows)
}

/// Returns the columns of the best hypothetical index on `table`, and the estimated rows read with that
/// index. The list is empty if no index helps.
async fn best_index(
    trial: &mut HypotheticalPlanner<'_>,
    table: &TableRef,
    present: &PlannedStatement,
) -> Result<(Vec<usize>, f64)> {
    let mut candidates = BTreeSet::new();
    present.outline(&mut |step| {
        let scans = step.scan.iter().filter(|scan| scan.table.id == table.id);
        candidates.extend(scans.flat_map(|scan| &scan.columns).map(|(column, _)| *column));
    });
    let (mut columns, mut rows) = (Vec::new(), rows_read(present));
    while columns.len() < COLUMNS_MAX && rows >= ROWS_LEAST {
        let mut best: Option<(Vec<usize>, f64)> = None;
        for candidate in &candidates {
            let longer = [&columns[..], &[*candidate]].concat();
            let Some(supposed) = with_index(table, &longer) else {
                continue;
            };
            trial.tables.suppose(&supposed);
            let read = rows_read(&trial.plan().await?);
            if read < best.as_ref().map_or(rows * SHARE_LEFT, |(_, least)| *least) {
                best = Some((longer, read));
            }
        }
        let Some(best) = best else { break };
        (columns, rows) = best;
    }
    trial.tables.suppose(table);
    Ok((columns, rows))
}

/// Returns a copy of `table` with a hypothetical index on `columns`, or `None` if such an index is invalid.
fn with_index(table: &TableInfo, columns: &[usize]) -> Option<TableRef> {
    let part = |at: &usize| {
        Some(IndexPart {
            column: table.columns.get(*at)?.name.clone(),
            column_id: None,
            length: None,
            expression: None,
            descending: false,
        })
    };
    let spec = IndexSpec {
        columns: columns.iter().map(part).collect::<Option<_>>()?,
        ..IndexSpec::default()
    };
    let mut index = build_index(table, &spec, SchemaState::Public).ok()?;
    index.id = HYPOTHETICAL;
    let mut table = table.clone();
    table.indexes.push(index);
    Some(Arc::new(table))
}
