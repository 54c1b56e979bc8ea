//! Implements `ilmenite salvage`, and describes its losses in terms of tables, rows and times.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use ilmenite_catalog::{MetaReader, TableInfo};
use ilmenite_codec::key::{Handle, decode_record_handle, decode_table_id, partition_prefix_len};
use ilmenite_embedded::{EmbeddedOptions, Loss};
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_table::{handle_text, row_text};
use jiff::tz::TimeZone;

use crate::{partition_names, shipping};

const EXIT_WITH_LOSSES: u8 = 3;
const ADVICE_FOR_TABLES: &str = "In these ranges, rows can be missing, outdated or undeleted. Start a server on the \
    new directory, run SET ilmenite_ddl_undo_hours = 0, and rebuild all indexes of the named tables before you \
    use them.";
const ADVICE_FOR_STORE: &str = "Any table can be affected, and the counters for table ids, row ids and \
    AUTO_INCREMENT can be behind. Start a server on the new directory only to dump the tables, and load the dump \
    into a new store.";

#[derive(Debug, Args)]
pub(crate) struct SalvageArgs {
    /// Damaged data directory, which no server may be using
    #[arg(long, value_name = "DIR", help_heading = "Salvage")]
    store: PathBuf,

    /// Data directory to create; it must be empty or not exist
    #[arg(long, value_name = "DIR", help_heading = "Salvage")]
    to: PathBuf,
}

pub(crate) async fn run(args: SalvageArgs) -> Result<ExitCode, String> {
    let options = EmbeddedOptions {
        partition: partition_prefix_len,
        ..Default::default()
    };
    let (to, for_copy) = (args.to.clone(), options.clone());
    let copied = tokio::task::spawn_blocking(move || ilmenite_embedded::salvage(&args.store, &to, &for_copy));
    let losses = copied
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    let store: StoreRef = Arc::new(shipping::open(&args.to, options).await?);
    let ts = store.timestamp().await.map_err(|e| e.to_string())?;
    let tables = tables(&store, ts).await.unwrap_or_else(|error| {
        eprintln!("ilmenite: cannot read the table definitions, so tables are named by their ids: {error}");
        Vec::new()
    });
    let report = LossReport {
        store: &store,
        ts,
        tables,
    };
    let mut text = String::new();
    for loss in &losses {
        text += &format!("lost: {}\n", report.describe(loss).await);
    }
    shipping::detach_copy(&store, &args.to).await?;
    let is_in_table = |loss: &Loss| matches!(loss, Loss::Keys { prefix, .. } if !prefix.is_empty());
    let advice = match losses.iter().all(is_in_table) {
        true => ADVICE_FOR_TABLES,
        false => ADVICE_FOR_STORE,
    };
    let (summary, status) = match losses.is_empty() {
        true => ("copied all data; nothing was lost".into(), ExitCode::SUCCESS),
        false => (
            format!("copied the readable data, with the losses above\n{advice}"),
            EXIT_WITH_LOSSES.into(),
        ),
    };
    match writeln!(std::io::stdout(), "{text}{}: {summary}", args.to.display()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot print the report: {error}"))
        }
        _ => Ok(status),
    }
}

/// Returns the qualified name and the definition of each table.
async fn tables(store: &StoreRef, ts: Timestamp) -> Result<Vec<(String, TableInfo)>, String> {
    let (meta, mut all) = (MetaReader::at(store, ts), Vec::new());
    for schema in meta.schemas().await.map_err(|e| e.to_string())? {
        for table in meta.tables(schema.id).await.map_err(|e| e.to_string())? {
            all.push((format!("{}.{}", schema.name, table.name), table));
        }
    }
    Ok(all)
}

struct LossReport<'s> {
    store: &'s StoreRef,
    ts: Timestamp,
    tables: Vec<(String, TableInfo)>,
}

impl LossReport<'_> {
    async fn describe(&self, loss: &Loss) -> String {
        let (what, file) = match loss {
            Loss::Metadata { file } => ("a part of the store's internal metadata".into(), file),
            Loss::Commits { after, before, file } => {
                let after = after.map_or("an unknown time".into(), time_text);
                let before = before.map_or("the end".into(), time_text);
                (format!("commits between {after} and {before}"), file)
            }
            Loss::Keys { prefix, file, .. } if prefix.is_empty() => (
                "a part of the system metadata, which has the table definitions, accounts and jobs".into(),
                file,
            ),
            Loss::Keys {
                prefix,
                first,
                last,
                file,
            } => (
                self.describe_keys(prefix, first.as_deref(), last.as_deref())
                    .await,
                file,
            ),
        };
        format!("{what} (in {})", file.display())
    }

    async fn describe_keys(&self, prefix: &[u8], first: Option<&[u8]>, last: Option<&[u8]>) -> String {
        let table = self
            .tables
            .iter()
            .find(|(_, table)| partition_names::has_key(table, prefix));
        let table = table.map(|(name, table)| (&name[..], table));
        let mut text = partition_names::describe(prefix, table);
        let Some((_, table)) = table else {
            if decode_table_id(prefix).is_some_and(|id| id != ilmenite_source::BINARY_LOG_TABLE_ID) {
                text += ", which was dropped or truncated, or whose definition is lost";
            }
            return text;
        };
        let mut partitions = table
            .partition
            .iter()
            .flat_map(|partitioning| &partitioning.definitions);
        if let Some(partition) = partitions.find(|partition| Some(partition.id) == decode_table_id(prefix)) {
            text += &format!(", partition {}", partition.name);
        }
        for (word, bound) in [("from", first), ("up to", last)] {
            if let Some(bound) = bound
                && let Some(row) = self.describe_row(table, bound).await
            {
                text += &format!(", {word} {row}");
            }
        }
        text
    }

    /// Describes the row with this key. Returns `None` for the key of an index entry.
    async fn describe_row(&self, table: &TableInfo, key: &[u8]) -> Option<String> {
        let handle = decode_record_handle(key).ok()?.to_owned();
        let text = handle_text(table, &handle);
        if let Handle::Int(_) = handle {
            let column = table.handle_column().map(|column| column.name.to_string());
            return Some(format!("{} = {text}", column.as_deref().unwrap_or("_tidb_rowid")));
        }
        // Such a key can hold sort weights instead of values, so the values come from the row if it exists.
        let row = self.store.get(key, self.ts).await.ok().flatten();
        Some(
            match row.and_then(|row| row_text(table, key, &row, &TimeZone::UTC).ok()) {
                Some(row) => format!("the row ({row})"),
                None => format!("the encoded key {text}"),
            },
        )
    }
}

fn time_text(ts: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(ts.millis() as i64);
    time.map_or_else(|_| format!("timestamp {ts}"), |time| time.to_string())
}
