//! ANALYZE TABLE; DROP, LOCK and UNLOCK STATS; FLUSH STATS_DELTA.

use ilmenite_base::lanes::{self, Lane};
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{AnalyzeOptions, GrantLevel, StatisticsChange, TableName};
use ilmenite_planner::Privilege;
use ilmenite_stats::written::{self, Written};
use ilmenite_stats::{Detail, Gathering, SAMPLE_BYTES};

use crate::admin::{find_table, stopped};
use crate::auto_analyze::keep_gathered;
use crate::context::SessionContext;
use crate::steering::Question;

fn detail(options: AnalyzeOptions) -> Detail {
    let default = Detail::default();
    let or = |said: Option<u64>, default: usize, most: u64| match said {
        Some(said) => said.min(most) as usize,
        None => default,
    };
    Detail {
        frequent: or(options.top, default.frequent, 1024),
        buckets: or(options.buckets, default.buckets, 1024),
        samples: or(options.samples, default.samples, 1_000_000).max(1),
    }
}

/// Reads the table and keeps what is known of it from then on. Neither DML nor schema changes wait for it, nor it for them.
pub(crate) async fn analyze(
    ctx: &mut SessionContext,
    table: &TableRef,
    options: AnalyzeOptions,
) -> Result<()> {
    let engine = ctx.engine.clone();
    if written::of_table(&engine.store, table.id).await?.locked {
        let said = format!(
            "The statistics of {} are locked, and stay as they are",
            table.name
        );
        ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
        return Ok(());
    }
    let _sample = ctx.memory.hold(SAMPLE_BYTES)?;
    let gathering = Gathering {
        store: engine.store.clone(),
        table: table.clone(),
        detail: detail(options),
        cancel: ctx.statement.cancel.clone(),
    };
    // Whoever reads a whole table leaves the threads of short statements, and so do those it starts.
    lanes::change_to(Lane::Long);
    tokio::task::yield_now().await;
    let statement = ctx.statement.clone();
    let gathered = gathering.run(move |rows| statement.progress.set_rows(rows));
    let gathered = async { gathered.await.map_err(|error| stopped(ctx, error)) };
    let found = keep_gathered(&engine, table.id, gathered).await?;
    if found.sampled < found.rows {
        let (sampled, rows) = (found.sampled, found.rows);
        let said = format!("Frequent values and buckets are those of a sample: {sampled} of {rows} rows");
        ctx.warnings.push(WarningLevel::Note, code::unknown, said);
    }
    Ok(())
}

/// DROP, LOCK and UNLOCK STATS.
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
        let changed = move |written: &mut Written| match change {
            StatisticsChange::Drop => written.analyzed = None,
            StatisticsChange::Lock => written.locked = true,
            StatisticsChange::Unlock => written.locked = false,
        };
        written::update(&engine.store, table.id, options, changed).await?;
    }
    Ok(StatementOutcome::default())
}

/// FLUSH STATS_DELTA. The counts of other tables go along with those of `targets`, as they would within seconds.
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
    if cluster {
        let own: Option<Vec<(TableId, u64)>> = Some(Vec::new());
        let answers = ctx.ask_all(own, Question::HandOverWrittenRows).await?;
        for (address, counts) in answers {
            match counts.flatten() {
                Some(counts) => engine.written_rows.add(&counts),
                None => {
                    let said = format!(
                        "Node {address} has not handed over its counts: they may come a little later"
                    );
                    ctx.warnings.push(WarningLevel::Warning, code::unknown, said);
                }
            }
        }
    }
    engine.tell_written_rows().await?;
    Ok(StatementOutcome::default())
}
