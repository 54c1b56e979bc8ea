//! A client that drops and truncates its own tables, and restores them with RECOVER TABLE or FLASHBACK TABLE
//! within the undo window.
//!
//! A table must keep all its rows while it exists or is recoverable, and all its rows must be deleted
//! afterwards.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{DdlError, DdlStatement, JobId, JobSettings, TableName};
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_codec::key::record_range;
use ilmenite_ddl::Job;
use ilmenite_store::{Transaction, TxnMode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::jobs::{self, live_jobs};
use crate::sim::Sim;
use crate::table::{self, Change};

const NAMES: [&str; 2] = ["r0", "r1"];
/// The number of rows written to each table. Each table is populated only once.
const ROWS: usize = 7;
/// The error codes for a name that is in use, a missing table, or a table that cannot be recovered. They
/// occur when another job ran first or the undo window has expired.
const TOO_LATE: [u16; 4] = [1050, 1051, 1146, 8292];

/// Runs the client until `ddl_stop` is cancelled.
pub async fn client(sim: Arc<Sim>, me: usize, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    while !sim.ddl_stop.is_cancelled() {
        tokio::time::sleep(Duration::from_millis(rng.random_range(1..1500))).await;
        let Some(node) = sim.any_node(&mut rng) else {
            continue;
        };
        if live_jobs(&sim).iter().filter(|job| is_own(job)).count() >= 2 {
            continue;
        }
        let name = NAMES[rng.random_range(0..NAMES.len())];
        let statement = match table::find(&node.catalog, name) {
            Some(table) => {
                fill(&sim, table).await;
                take_away(name, &mut rng)
            }
            None => bring(&sim, name, &mut rng),
        };
        let settings = JobSettings {
            undo_seconds: [3, 30][rng.random_range(0..2)],
            ..JobSettings::default()
        };
        let waits = rng.random_bool(0.5);
        tokio::select! {
            biased;
            () = node.killed.cancelled() => {}
            () = sim.ddl_stop.cancelled() => {}
            _ = jobs::submit(&sim, &node, me, statement, settings, waits) => {}
        }
    }
}

fn take_away(name: &str, rng: &mut StdRng) -> DdlStatement {
    let table = TableName::new("test", name);
    match rng.random_bool(0.4) {
        true => DdlStatement::TruncateTable { table },
        false => DdlStatement::DropTables {
            tables: vec![table],
            if_exists: false,
            temporary: false,
        },
    }
}

/// Builds a statement that creates a table with this name. Usually it recovers a dropped table, by its former
/// name or by job ID.
fn bring(sim: &Sim, name: &str, rng: &mut StdRng) -> DdlStatement {
    let dropped = dropped(sim);
    if dropped.is_empty() || rng.random_bool(0.2) {
        return table::create_table(name, rng.random_bool(0.3));
    }
    let (_, job) = dropped[rng.random_range(0..dropped.len())];
    let then = TableName::new("test", NAMES[rng.random_range(0..NAMES.len())]);
    let by_job = rng.random_bool(0.5);
    DdlStatement::RecoverTable {
        table: (!by_job).then_some(then),
        job: by_job.then_some(job),
        to: Some(TableName::new("test", name)),
        with_outside_keys: true,
    }
}

/// Returns the recoverable tables, each with the job that dropped it.
fn dropped(sim: &Sim) -> Vec<(TableId, JobId)> {
    let ids = |raw: &[u8]| {
        let row: Value = serde_json::from_slice(raw).ok()?;
        row["table"]["id"].as_i64().zip(row["job"].as_i64())
    };
    let rows = sim.world.pairs(b"i/ddl/dropped/");
    rows.iter().filter_map(|(_, raw)| ids(raw)).collect()
}

/// Populates the table, unless it is already populated or has been dropped. This takes no virtual time, so
/// the table's keys cannot be deleted concurrently.
async fn fill(sim: &Sim, table: TableRef) {
    let is_filled = sim.oracle.filled.lock().iter().any(|known| known.id == table.id);
    let is_there = sim.world.core.lock().has_table(table.id);
    // A recovered partition of another client's table brings its own rows.
    let has_rows = table
        .physical_ids()
        .any(|id| !sim.world.pairs(&record_range(id).0).is_empty());
    if is_filled || has_rows || !is_there || table.is_unreadable() {
        return;
    }
    let Ok(mut txn) = Transaction::begin(&sim.truth, TxnMode::Pessimistic).await else {
        return;
    };
    for id in 0..ROWS as i64 {
        let change = Change::Insert(id, (Some(id), "x".to_owned()));
        match table::change(&sim.truth, &mut txn, &table, &change).await {
            Ok(_) => {}
            // The transaction lost its locks.
            Err(ilmenite_table::Error::Store(_)) => return,
            Err(error) => return sim.violation(format!("table {} could not be filled: {error}", table.id)),
        }
    }
    if txn.commit(Default::default()).await.is_ok() {
        sim.oracle.filled.lock().push(table);
    }
}

fn is_own(job: &Job) -> bool {
    matches!(
        job.statement,
        DdlStatement::CreateTable(_)
            | DdlStatement::DropTables { .. }
            | DdlStatement::TruncateTable { .. }
            | DdlStatement::RecoverTable { .. }
    )
}

/// Returns whether the job belongs to the RECOVER TABLE client and failed with an error that is expected when
/// another job ran first or the undo window expired.
pub fn came_too_late(job: &Job, error: &DdlError) -> bool {
    is_own(job) && TOO_LATE.contains(&error.code())
}

/// The current state of a populated table.
struct PopulatedTableState {
    id: TableId,
    in_schema: bool,
    can_come_back: bool,
    rows: usize,
}

fn found(sim: &Sim) -> Vec<PopulatedTableState> {
    let (dropped, filled) = (dropped(sim), sim.oracle.filled.lock().clone());
    let look = |table: &TableRef| {
        let in_schema = sim.world.core.lock().has_table(table.id);
        let rows_in = |id| sim.world.pairs(&record_range(id).0).len();
        PopulatedTableState {
            id: table.id,
            in_schema,
            can_come_back: dropped.iter().any(|(id, _)| *id == table.id),
            rows: table.physical_ids().map(rows_in).sum(),
        }
    };
    filled.iter().map(look).collect()
}

/// Checks that existing and recoverable tables have all their rows. This invariant holds at all times.
pub fn rows_are_kept(sim: &Sim) {
    for table in found(sim) {
        let (id, rows) = (table.id, table.rows);
        if table.in_schema && table.can_come_back {
            sim.violation(format!("table {id} exists but is also listed as recoverable"));
        }
        if (table.in_schema || table.can_come_back) && rows != ROWS {
            sim.violation(format!("LOST WRITE: table {id} has {rows} rows of {ROWS}"));
        }
    }
}

/// Describes the rows that remain from dropped tables that are no longer recoverable.
pub fn leftovers(sim: &Sim) -> Vec<String> {
    let mut left = found(sim);
    left.retain(|table| !table.in_schema && !table.can_come_back && table.rows > 0);
    let shown = |table: &PopulatedTableState| format!("{} rows of dropped table {}", table.rows, table.id);
    left.iter().map(shown).collect()
}
