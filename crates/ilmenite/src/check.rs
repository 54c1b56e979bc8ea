//! `ilmenite check`: compares tables with their indexes on a running TiDB or Ilmenite cluster.
//!
//! The command reads the schema, all rows and all index entries directly from the store at a single
//! timestamp. It writes no data and does not join the cluster as a node.

mod progress;
mod report;
mod target;

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use ilmenite_catalog::{MetaReader, SchemaState};
use ilmenite_store::{Store, StoreRef, Timestamp};
use ilmenite_table::{TableCheckContext, compare_table_at};
use ilmenite_tikv::{TikvOptions, TikvStore};
use tokio_util::sync::CancellationToken;

use crate::config::ClusterTlsArgs;
use crate::logging::{self, LogFormat};
use crate::units::ByteSize;
use progress::Progress;
use report::{Report, TableCheckOutcome, TableCheckVerdict};
use target::{CheckUnit, TableToCheck};

/// Arguments of `ilmenite check`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CheckArgs {
    /// PD addresses of the cluster: tikv://PD1:2379[,PD2:2379…]
    #[arg(long, env = "ILMENITE_STORE", value_name = "URL", help_heading = "Selection")]
    store: String,

    #[command(flatten)]
    security: ClusterTlsArgs,

    /// Check only this table; can be repeated [default: all]
    #[arg(long = "table", value_name = "DB.TABLE", help_heading = "Selection")]
    tables: Vec<String>,

    /// Number of key ranges to read concurrently [default: one per CPU core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), help_heading = "Throttling")]
    threads: Option<u16>,

    /// Maximum amount of data to read per second, such as 50MiB; 0 means no limit
    #[arg(long, value_name = "SIZE", default_value = "0", help_heading = "Throttling")]
    read_limit: ByteSize,

    /// Maximum number of differences to list per index; entry counts always cover the whole index
    #[arg(long, value_name = "N", default_value_t = 100, help_heading = "Output")]
    differences: usize,

    /// Output format on stdout: human-readable text, or one JSON object
    #[arg(long, value_enum, default_value = "text", help_heading = "Output")]
    format: LogFormat,

    /// Log level (error, warn, info, debug, trace) or a log filter
    #[arg(long, default_value = "warn", value_name = "LEVEL", help_heading = "Output")]
    log_level: String,
}

/// The maximum age of the check's snapshot. It is effectively unlimited because a check can take days. The
/// snapshot is protected from garbage collection while the check runs and for two minutes afterwards.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// Runs the check and returns the exit code. An error means that nothing could be checked.
pub(crate) async fn run(args: CheckArgs) -> Result<u8, String> {
    logging::init(&args.log_level, LogFormat::Text)?;
    let options = TikvOptions {
        tls: args.security.files()?,
        gc: false,
        max_transaction_age: LONGEST,
        ..TikvOptions::default()
    };
    let store = TikvStore::connect(&args.store, options).await;
    let store = Arc::new(store.map_err(|e| e.to_string())?);
    let checked = check(&store, &args).await;
    if let Err(error) = store.close().await {
        tracing::warn!(%error, "cannot release the check's GC safe point; it will expire automatically");
    }
    let report = checked?;
    match args.format {
        LogFormat::Text => print!("{report}"),
        LogFormat::Json => println!("{}", report.json()),
    }
    Ok(report.exit_code())
}

async fn check(store: &Arc<TikvStore>, args: &CheckArgs) -> Result<Report, String> {
    // Register the timestamp like a read-only transaction, so that garbage collection retains the MVCC
    // versions that the check reads.
    let ts = store.begin_timestamp().await.map_err(|e| e.to_string())?;
    store.register().await.map_err(|e| e.to_string())?;
    let shared: StoreRef = store.clone();
    let subjects = subjects(&shared, ts, &args.tables).await?;
    let mut checking = TableCheckContext::new(CancellationToken::new());
    checking.max_differences = args.differences.max(1);
    checking.workers = args.threads.map_or(checking.workers, usize::from);
    checking.limiter.set_rate(args.read_limit.0);
    let checking = Arc::new(checking);
    let progress = Progress::start(checking.clone(), subjects.len());
    let mut outcomes = Vec::with_capacity(subjects.len());
    for subject in subjects {
        progress.begins(&subject.name);
        let verdict = match subject.parts {
            Ok(parts) => judge(&shared, &parts, ts, &checking).await,
            Err(why) => TableCheckVerdict::Unknown(why),
        };
        outcomes.push(TableCheckOutcome {
            table: subject.name,
            verdict,
            left_out: subject.left_out,
        });
    }
    let report = Report::new(ts, outcomes, progress.end());
    store.unlock(ts, None).await.map_err(|e| e.to_string())?;
    Ok(report)
}

async fn judge(
    store: &StoreRef,
    parts: &[CheckUnit],
    ts: Timestamp,
    checking: &Arc<TableCheckContext>,
) -> TableCheckVerdict {
    let mut indexes = Vec::new();
    for part in parts {
        match compare_table_at(store, &part.table, None, ts, checking).await {
            Ok(reports) => indexes.extend(reports.into_iter().map(|report| (part.partition.clone(), report))),
            Err(error) => return TableCheckVerdict::Unknown(error.to_string()),
        }
    }
    TableCheckVerdict::Compared(indexes)
}

/// Returns the tables to check, ordered by name. Fails if a table listed in `named` does not exist.
async fn subjects(store: &StoreRef, ts: Timestamp, named: &[String]) -> Result<Vec<TableToCheck>, String> {
    let meta = MetaReader::at(store, ts);
    let mut schemas = meta.schemas().await.map_err(|e| e.to_string())?;
    if schemas.is_empty() {
        return Err("the cluster has no schemas: neither TiDB nor Ilmenite has been started on it".into());
    }
    schemas.sort_by(|a, b| a.name.cmp(&b.name));
    let collates = target::has_collations(store, ts, &schemas).await?;
    let wanted: Vec<String> = named.iter().map(|name| name.to_lowercase()).collect();
    let mut subjects = Vec::new();
    for schema in schemas {
        let mut tables = meta.tables(schema.id).await.map_err(|e| e.to_string())?;
        tables.sort_by(|a, b| a.name.cmp(&b.name));
        for table in tables {
            let lower = format!("{}.{}", schema.name.lower, table.name.lower);
            let has_rows = table.view.is_none() && table.sequence.is_none() && !table.ends_with_transaction;
            let is_wanted = wanted.is_empty() || wanted.contains(&lower);
            if table.state == SchemaState::Public && has_rows && is_wanted {
                subjects.push(TableToCheck::new(
                    format!("{}.{}", schema.name, table.name),
                    table,
                    collates,
                ));
            }
        }
    }
    for name in named {
        if !subjects
            .iter()
            .any(|subject| subject.name.to_lowercase() == name.to_lowercase())
        {
            return Err(format!(
                "--table {name}: there is no such table; expected DB.TABLE"
            ));
        }
    }
    Ok(subjects)
}
