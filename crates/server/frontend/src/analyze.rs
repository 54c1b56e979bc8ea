//! Statements that manage optimizer statistics: ANALYZE TABLE, DROP STATS, LOCK STATS, UNLOCK STATS and FLUSH
//! STATS_DELTA.

mod job;

use std::sync::Arc;

use ilmenite_alter::JobId;
use ilmenite_base::lanes::{self, Lane};
use ilmenite_catalog::{ColumnId, ColumnInfo, IndexInfo, SchemaState, TableInfo, TableRef};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{AnalyzeOptions, AnalyzeSelection, GrantLevel, StatisticsChange, TableName};
use ilmenite_plan::Privilege;
use ilmenite_session::jobs::{registered, runs_async};
use ilmenite_session::{NodeRequest, NodeServices, SessionContext};
use ilmenite_stats::write_counters::{self, WriteCounters};
use ilmenite_stats::{SAMPLE_BYTES, StatisticsDetail, TableStatistics, is_gathered};
use ilmenite_types::TypeCode;

use crate::admin::find_table;
pub(crate) use job::AnalyzeJob;
use job::{Analysis, AnalyzedRows};

/// The maximum number of histogram buckets, and also of most frequent values (TopN).
const MAX_KEPT: u64 = 1024;
const MAX_SAMPLES: u64 = 1_000_000;
/// ANALYZE TABLE is a job if the table may have this many rows. A smaller table takes about as long as a query, and would
/// only fill the history.
const JOB_ROWS: u64 = 1_000_000;

fn detail(ctx: &mut SessionContext, options: &AnalyzeOptions) -> StatisticsDetail {
    let default = StatisticsDetail::default();
    let mut within = |said: Option<u64>, most: u64, word: &str| {
        let said = said?;
        if said > most {
            let text = format!("{said} {word} exceeds the maximum; using {most} instead");
            ctx.warnings.push(WarningLevel::Warning, code::unknown, text);
        }
        Some(said.min(most) as usize)
    };
    let samples = options.samples.or(options.sample_rate.map(|_| MAX_SAMPLES));
    StatisticsDetail {
        frequent: within(options.top, MAX_KEPT, "TOPN").unwrap_or(default.frequent),
        buckets: within(options.buckets, MAX_KEPT, "BUCKETS").unwrap_or(default.buckets),
        samples: within(samples, MAX_SAMPLES, "SAMPLES").unwrap_or(default.samples),
        sample_rate: options.sample_rate.unwrap_or(default.sample_rate),
    }
}

fn shown_column<'t>(table: &'t TableInfo, name: &str) -> Option<&'t ColumnInfo> {
    table.column(name).filter(|column| column.is_shown())
}

/// Returns a message that explains why no statistics are collected for the column, or `None` if they are
/// collected.
fn left_out(table: &TableInfo, column: &ColumnInfo) -> Option<String> {
    let why = match column.field_type.tp {
        TypeCode::Json => "has an unsupported data type",
        _ => "is a virtual column that is not part of any index",
    };
    (!is_gathered(table, column)).then(|| format!("The column '{}' {why}.", column.name.original))
}

/// Returns the columns of the named indexes, or of all indexes if `names` is empty.
fn indexed_columns(table: &TableInfo, names: &[String]) -> Result<Vec<ColumnId>> {
    let handle = table.handle_column().map(|column| column.id);
    let of_index = |index: &IndexInfo| -> Vec<ColumnId> {
        let columns = index
            .columns
            .iter()
            .filter_map(|part| table.columns.get(part.offset));
        columns.map(|column| column.id).collect()
    };
    let is_public = |index: &&IndexInfo| index.state == SchemaState::Public;
    if names.is_empty() {
        return Ok(table
            .indexes
            .iter()
            .filter(is_public)
            .flat_map(of_index)
            .chain(handle)
            .collect());
    }
    let mut ids = Vec::new();
    for name in names {
        match (table.index(name).filter(is_public), handle) {
            (Some(index), _) => ids.extend(of_index(index)),
            (None, Some(id)) if name.eq_ignore_ascii_case("PRIMARY") => ids.push(id),
            (None, _) => return Err(Error::key_does_not_exist(name, &table.name.original)),
        }
    }
    Ok(ids)
}

/// Returns the columns to analyze for a COLUMNS clause. As in TiDB, indexed columns are always included.
fn named_columns(ctx: &mut SessionContext, table: &TableInfo, names: &[String]) -> Result<Vec<ColumnId>> {
    let mut ids = indexed_columns(table, &[])?;
    for name in names {
        let column = shown_column(table, name).ok_or_else(|| Error::unknown_column(name, "ANALYZE TABLE"))?;
        if let Some(said) = left_out(table, column) {
            ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
        }
        ids.push(column.id);
    }
    Ok(ids)
}

/// Returns the warning text for a table whose statistics are locked, or `None` if they are not locked.
async fn locked(ctx: &SessionContext, table: &TableInfo) -> Result<Option<String>> {
    let is_locked = write_counters::of_table(&ctx.engine.store, table.id)
        .await?
        .locked;
    let name = &table.name;
    Ok(is_locked
        .then(|| format!("The statistics of {name} are locked and were not updated; run UNLOCK STATS first")))
}

async fn run_in_session(ctx: &SessionContext, analysis: &Analysis) -> Result<AnalyzedRows> {
    let memory = ctx.memory.hold(SAMPLE_BYTES)?;
    // Move this task to the runtime for long statements, because it merges the partial statistics from other
    // nodes.
    lanes::change_to(Lane::Long);
    tokio::task::yield_now().await;
    let statement = ctx.statement.clone();
    let seen = move |rows: u64| statement.progress.set_rows(rows);
    let found = analysis
        .run(&ctx.engine, memory.bytes(), ctx.statement.cancel.clone(), seen)
        .await;
    found.map_err(|error| ctx.statement.check().err().unwrap_or(error))
}

/// Stores modified statistics without marking the table as freshly analyzed.
async fn keep_changed(engine: &NodeServices, table: &TableInfo, statistics: &TableStatistics) -> Result<()> {
    let options = engine.catalog.commit_options()?;
    ilmenite_stats::write(&engine.store, table.id, statistics, options).await?;
    engine.known_tables.forget(table.id);
    Ok(())
}

/// Scans the table and stores its statistics. ANALYZE neither blocks nor waits for DML or schema changes.
/// Returns the id of a job for which the statement does not wait.
pub(crate) async fn analyze(
    ctx: &mut SessionContext,
    name: ilmenite_alter::TableName,
    table: &TableRef,
    options: &AnalyzeOptions,
) -> Result<Option<JobId>> {
    let only = match &options.only {
        None => None,
        Some(AnalyzeSelection::Columns(names)) => Some(named_columns(ctx, table, names)?),
        Some(AnalyzeSelection::Indexes(names)) => Some(indexed_columns(table, names)?),
    };
    if let Some(said) = locked(ctx, table).await? {
        ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
        return Ok(None);
    }
    let analysis = Analysis {
        name,
        table: table.id,
        only,
        detail: detail(ctx, options),
        is_complete: !matches!(options.only, Some(AnalyzeSelection::Indexes(_))),
    };
    let (engine, is_async) = (ctx.engine.clone(), runs_async(ctx)?);
    engine.flush_written_rows().await?;
    let written = write_counters::of_table(&engine.store, table.id).await?;
    let most_rows = written.analyzed.map_or(0, |analyzed| analyzed.rows) + written.since_analyzed();
    let found = if (is_async || most_rows >= JOB_ROWS) && registered::is_available(ctx).await? {
        let id = registered::submit(
            ctx,
            &AnalyzeJob(Arc::downgrade(&engine)),
            &analysis,
            String::new(),
        )
        .await?;
        if is_async {
            return Ok(Some(id));
        }
        let found = registered::wait_unlogged(ctx, id).await?;
        engine.known_tables.forget(table.id);
        found
    } else {
        run_in_session(ctx, &analysis).await?
    };
    if found.sampled < found.rows {
        let (sampled, rows) = (found.sampled, found.rows);
        let said = format!(
            "The most frequent values and histograms are based on a sample of {sampled} of {rows} rows"
        );
        ctx.warnings.push(WarningLevel::Note, code::unknown, said);
    }
    Ok(None)
}

/// A row of ANALYZE TABLE's result: the message type and the message text.
type AnalyzeMessage = (&'static str, String);

/// Runs UPDATE HISTOGRAM, or DROP HISTOGRAM if `buckets` is `None`. A column's histogram consists of its most
/// frequent values and its buckets.
pub(crate) async fn change_histograms(
    ctx: &SessionContext,
    name: ilmenite_alter::TableName,
    table: &TableRef,
    names: &[String],
    buckets: Option<u64>,
) -> Result<Vec<AnalyzeMessage>> {
    if table.view.is_some() || table.sequence.is_some() {
        return Ok(vec![(
            "Error",
            "Cannot create histogram statistics for a view.".to_owned(),
        )]);
    }
    if let Some(said) = locked(ctx, table).await? {
        return Ok(vec![("Error", said)]);
    }
    match buckets {
        Some(buckets) => update_histograms(ctx, name, table, names, buckets as usize).await,
        None => drop_histograms(ctx, table, names).await,
    }
}

/// Returns whether the column alone is a unique key. MySQL builds no histogram for such a column.
fn is_unique(table: &TableInfo, column: &ColumnInfo) -> bool {
    let covers = |index: &IndexInfo| {
        index.unique && matches!(&index.columns[..], [part] if part.offset == column.offset)
    };
    table.indexes.iter().any(covers) || table.handle_column().is_some_and(|handle| handle.id == column.id)
}

async fn update_histograms(
    ctx: &SessionContext,
    name: ilmenite_alter::TableName,
    table: &TableRef,
    names: &[String],
    buckets: usize,
) -> Result<Vec<AnalyzeMessage>> {
    let (mut said, mut ids) = (Vec::<AnalyzeMessage>::new(), Vec::new());
    for name in names {
        let Some(column) = shown_column(table, name) else {
            said.push(("Error", format!("The column '{name}' does not exist.")));
            continue;
        };
        let name = &column.name.original;
        if let Some(why) = left_out(table, column) {
            said.push(("Error", why));
        } else if is_unique(table, column) {
            said.push((
                "Error",
                format!("The column '{name}' is covered by a single-part unique index."),
            ));
        } else {
            said.push((
                "status",
                format!("Histogram statistics created for column '{name}'."),
            ));
            ids.push(column.id);
        }
    }
    if !ids.is_empty() {
        // Like MySQL's singleton histograms, this stores every distinct value individually if there are no
        // more values than buckets.
        let detail = StatisticsDetail {
            frequent: buckets,
            buckets,
            ..StatisticsDetail::default()
        };
        let analysis = Analysis {
            name,
            table: table.id,
            only: Some(ids),
            detail,
            is_complete: false,
        };
        run_in_session(ctx, &analysis).await?;
    }
    Ok(said)
}

async fn drop_histograms(
    ctx: &SessionContext,
    table: &TableInfo,
    names: &[String],
) -> Result<Vec<AnalyzeMessage>> {
    let known = ilmenite_stats::read(&ctx.engine.store, &[table.id]).await?.pop();
    let mut known = known.flatten().unwrap_or_default();
    let (mut said, mut is_changed) = (Vec::<AnalyzeMessage>::new(), false);
    for name in names {
        let column = shown_column(table, name).filter(|column| !is_unique(table, column));
        let id = column.map(|column| column.id);
        match known
            .columns
            .iter_mut()
            .find(|of| Some(of.id) == id && of.has_values())
        {
            Some(of) => {
                of.frequent.clear();
                of.buckets.clear();
                is_changed = true;
                said.push((
                    "status",
                    format!("Histogram statistics removed for column '{name}'."),
                ));
            }
            None => said.push((
                "Error",
                format!("No histogram statistics found for column '{name}'."),
            )),
        }
    }
    if is_changed {
        keep_changed(&ctx.engine, table, &known).await?;
    }
    Ok(said)
}

/// Runs DROP STATS, LOCK STATS or UNLOCK STATS.
pub(crate) async fn change_statistics(
    ctx: &SessionContext,
    change: StatisticsChange,
    tables: &[TableName],
) -> Result<StatementOutcome> {
    for name in tables {
        let (database, table) = find_table(ctx, name)?;
        ctx.check(Privilege::Insert, &database, &table.name.original)?;
        let engine = &ctx.engine;
        let options = engine.catalog.commit_options()?;
        if change == StatisticsChange::Drop {
            ilmenite_stats::remove(&engine.store, table.id, options).await?;
            engine.known_tables.forget(table.id);
        }
        let changed = move |written: &mut WriteCounters| match change {
            StatisticsChange::Drop => written.analyzed = None,
            StatisticsChange::Lock => written.locked = true,
            StatisticsChange::Unlock => written.locked = false,
        };
        write_counters::update(&engine.store, table.id, options, changed).await?;
    }
    Ok(StatementOutcome::default())
}

/// Runs FLUSH STATS_DELTA. It flushes the modified row counts of all tables, not only `targets`, because the
/// others would be flushed within seconds anyway.
pub(crate) async fn flush(
    ctx: &mut SessionContext,
    targets: &[GrantLevel],
    cluster: bool,
) -> Result<StatementOutcome> {
    let engine = ctx.engine.clone();
    for target in targets {
        let (database, table) = match target {
            GrantLevel::Global => ("", ""),
            GrantLevel::Database(Some(database)) => (database.as_str(), ""),
            GrantLevel::Database(None) => (ctx.current_database()?, ""),
            GrantLevel::Table(table) => (ctx.database_of(table)?, table.name.as_str()),
            GrantLevel::Routine(..) => return Err(Error::bug("FLUSH STATS_DELTA names a routine")),
        };
        ctx.check(Privilege::Select, database, table)?;
        let view = engine.catalog.view();
        let missing = match (database, table) {
            ("", _) => None,
            (_, "") => view
                .schema(database)
                .is_none()
                .then(|| Error::unknown_database(database)),
            _ => view
                .table(database, table)
                .is_none()
                .then(|| Error::no_such_table(database, table)),
        };
        if let Some(missing) = missing {
            ctx.warnings.warn(&missing);
        }
    }
    ctx.txn.commit().await?;
    engine.flush_written_rows().await?;
    if cluster {
        let answers = ctx.ask_all(true, NodeRequest::TellWrittenRows).await?;
        for (address, _) in answers.iter().filter(|(_, told)| *told != Some(true)) {
            let said = format!(
                "Node {address} did not confirm that it flushed its modified row counts; they will be \
                     flushed later"
            );
            ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
        }
    }
    Ok(StatementOutcome::default())
}
