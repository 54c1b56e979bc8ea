//! The invariants that are checked during a simulation and at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlError, DdlStatement, IndexSpec};
use ilmenite_catalog::{MetaReader, TableInfo};
use ilmenite_codec::key::decode_table_id;
use ilmenite_ddl::{Job, JobState};
use ilmenite_store::Timestamp;
use ilmenite_table::{IndexCodec, check_table_at};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::jobs::{self, finished_jobs, live_jobs};
use crate::node::Node;
use crate::sim::Sim;
use crate::table::{self, Decoder, Values};
use crate::{exchange, recover, rows, search_indexes};

/// The virtual time within which all jobs must finish after fault injection stops.
const JOBS_END: Duration = Duration::from_secs(90);
/// The time within which a cancelled job must finish when no clients are writing.
const CANCEL_ENDS: Duration = Duration::from_secs(5);
/// The time within which all data left by finished jobs must be cleaned up.
const CLEARED: Duration = Duration::from_secs(70);
/// MySQL's error code for a CHECK constraint that does not exist.
const CHECK_MISSING: u16 = 3821;
/// The error codes caused by concurrent repartitioning: an index or column is invalid for the table's
/// partitioning, or a partition or index no longer exists.
const OF_PARTITIONS: [u16; 9] = [1176, 1178, 1214, 1503, 1505, 1507, 1508, 1735, 8200];

/// Periodically checks that every readable index matches its table, and that recoverable tables still have
/// their rows.
pub async fn auditor(sim: Arc<Sim>) {
    loop {
        tokio::time::sleep(Duration::from_millis(1700)).await;
        indexes_equal_tables(&sim).await;
        recover::rows_are_kept(&sim);
    }
}

/// Returns the table definitions at `ts`, except those that only a newer version of Ilmenite can read.
async fn tables_at(sim: &Sim, ts: Timestamp) -> Vec<TableInfo> {
    let meta = MetaReader::at(&sim.truth, ts);
    let mut tables = Vec::new();
    for schema in meta.schemas().await.unwrap_or_default() {
        tables.extend(meta.tables(schema.id).await.unwrap_or_default());
    }
    tables.retain(|table| !table.is_unreadable());
    tables
}

pub async fn indexes_equal_tables(sim: &Sim) {
    let Ok(ts) = sim.truth.timestamp().await else {
        return;
    };
    for table in tables_at(sim, ts).await {
        let checked = check_table_at(&sim.truth, &table, ts, &CancellationToken::new()).await;
        if let Err(error) = checked {
            sim.violation(format!("WRONG INDEX at {ts}: {error}"));
        }
    }
}

/// Waits for all jobs to finish after fault injection has stopped. Reports a violation and returns false on
/// timeout.
pub async fn jobs_end(sim: &Arc<Sim>) -> bool {
    wait_for_jobs(sim, JOBS_END / 2).await;
    // A speed limit alone can make the rewrite of a table with many indexes take longer.
    if let Some(node) = sim.nodes().first() {
        jobs::lift_speed_limits(sim, node).await;
    }
    wait_for_jobs(sim, JOBS_END / 2).await;
    let stuck = live_jobs(sim);
    for job in &stuck {
        sim.violation(format!("JOB STUCK: {}", outline(job)));
    }
    stuck.is_empty()
}

/// Waits until no job is left or `limit` has elapsed, and resumes paused and postponed jobs meanwhile.
async fn wait_for_jobs(sim: &Arc<Sim>, limit: Duration) {
    let deadline = Instant::now() + limit;
    while !live_jobs(sim).is_empty() && Instant::now() <= deadline {
        if let Some(node) = sim.nodes().first() {
            jobs::resume_all(sim, node).await;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Checks that the cluster recovers without intervention. Every node must regain its lease and be able to
/// read all table definitions, and one node must become the DDL owner.
pub async fn nodes_come_back(sim: &Arc<Sim>) {
    let deadline = Instant::now() + sim.settings.node.lease * 2 + Duration::from_secs(5);
    while Instant::now() < deadline {
        let nodes = sim.nodes();
        let owned = nodes.iter().any(|node| node.catalog.owner_term().is_some());
        let has_unreadable = |node: &Arc<Node>| node.catalog.view().has_unreadable();
        let is_back = |node: &Arc<Node>| node.catalog.is_live() && !has_unreadable(node);
        if owned && nodes.iter().chain(&sim.workers()).all(is_back) {
            return;
        }
        if nodes.iter().any(has_unreadable) {
            ilmenite_base::mark("final checks wait for an unreadable table");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    sim.violation(
        "after all faults ended, a node did not regain its lease or its table definitions, or no node \
         became the DDL owner"
            .into(),
    );
}

fn statement(job: &Job) -> String {
    let ilmenite_alter::DdlStatement::AlterTable { table, actions } = &job.statement else {
        return format!("{:?}", job.statement);
    };
    let action = |action: &AlterAction| match action {
        AlterAction::AddIndex(spec) => {
            let parts = spec.columns.iter().map(|c| match c.length {
                Some(n) => format!("{}({n})", c.column),
                None => c.column.to_string(),
            });
            let name = spec.name.as_ref().map(|n| n.to_string()).unwrap_or_default();
            let kind = match (spec.unique, &spec.fulltext) {
                (true, _) => "UNIQUE ",
                (false, Some(_)) => "FULLTEXT ",
                (false, None) => "",
            };
            format!(
                "ADD {kind}INDEX {name} ({})",
                parts.collect::<Vec<_>>().join(", ")
            )
        }
        other => format!("{other:?}"),
    };
    format!(
        "{} {}",
        table.table,
        actions.iter().map(action).collect::<Vec<_>>().join(", ")
    )
}

pub(crate) fn outline(job: &Job) -> String {
    format!(
        "job {} <{}> is {} at {:?}, error {:?}, retry {:?}, pause reason {:?}",
        job.id,
        statement(job),
        job.state.as_str(),
        job.stage,
        job.error,
        job.retry,
        job.pause_reason
    )
}

async fn ended(sim: &Sim, id: i64, within: Duration) -> Option<Job> {
    let deadline = Instant::now() + within;
    while Instant::now() < deadline {
        if let Some(job) = finished_jobs(sim).into_iter().find(|job| job.id == id) {
            return Some(job);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    None
}

/// Builds a statement that adds an index to the first table, for the final checks. The simulated clients no
/// longer change that table by then.
fn add_index(sim: &Sim, index: IndexSpec) -> Option<DdlStatement> {
    let (name, nodes) = (sim.table_name(0), sim.nodes());
    let table = nodes.iter().find_map(|node| table::find(&node.catalog, &name));
    let Some(table) = table else {
        sim.violation(format!("table {name} is missing"));
        return None;
    };
    Some(table::alter(&name, vec![table::index_on(&table, index)]))
}

/// Checks that a job cancelled at a random stage finishes promptly when no clients are writing.
pub async fn job_can_be_cancelled(sim: &Arc<Sim>, rng: &mut StdRng) {
    let nodes = sim.nodes();
    let (node, other) = (
        &nodes[rng.random_range(0..nodes.len())],
        &nodes[rng.random_range(0..nodes.len())],
    );
    let index = table::index("cancelled", &["b", "id"], rng.random_bool(0.5));
    let Some(statement) = add_index(sim, index) else {
        return;
    };
    let mut settings = jobs::plain_settings();
    settings.max_write_speed_bytes = 500;
    let Some(id) = jobs::submit_surely(sim, node, statement, settings).await else {
        return;
    };
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..3000))).await;
    let cancelled = jobs::cancel(sim, other, id).await;
    if ended(sim, id, CANCEL_ENDS).await.is_none() {
        let live = live_jobs(sim);
        let job = live.iter().find(|job| job.id == id).map(outline);
        sim.violation(format!("JOB STILL RUNNING AFTER CANCEL ({cancelled:?}): {job:?}"));
    }
}

/// Checks that an index build succeeds promptly in a healthy cluster.
pub async fn index_can_be_built(sim: &Arc<Sim>) {
    let nodes = sim.nodes();
    let Some(statement) = add_index(sim, table::index("last", &["b", "id"], true)) else {
        return;
    };
    let node = &nodes[nodes.len() - 1];
    let Some(id) = jobs::submit_surely(sim, node, statement, jobs::plain_settings()).await else {
        return;
    };
    match ended(sim, id, Duration::from_secs(20)).await {
        Some(job) if job.state == JobState::Synced => {}
        Some(job) => sim.violation(format!("JOB FAILED IN A HEALTHY CLUSTER: {}", outline(&job))),
        None => {
            let live = live_jobs(sim);
            let job = live.iter().find(|job| job.id == id).map(outline);
            sim.violation(format!("JOB STUCK IN A HEALTHY CLUSTER: {job:?}"));
        }
    }
}

/// Checks that finished jobs eventually leave nothing behind except their history records.
pub async fn nothing_is_left(sim: &Sim) {
    let deadline = Instant::now() + CLEARED;
    loop {
        let left = leftovers(sim);
        if left.is_empty() {
            return;
        }
        if Instant::now() > deadline {
            for what in left {
                sim.violation(format!("NOT CLEANED UP: {what}"));
            }
            return;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

fn leftovers(sim: &Sim) -> Vec<String> {
    let mut left = Vec::new();
    for prefix in [
        "i/ddl/job/",
        "i/ddl/delete_range/",
        "i/ddl/storage/",
        "i/task/",
        "i/note/",
        "i/mdl/",
        "i/sync/",
    ] {
        let mut rows = sim.world.pairs(prefix.as_bytes());
        rows.retain(|(key, _)| key != "i/task/id");
        if !rows.is_empty() {
            let keys: Vec<_> = rows
                .iter()
                .take(3)
                .map(|(k, _)| crate::trace_format::shown(k))
                .collect();
            left.push(format!("{} rows under {prefix}: {keys:?}", rows.len()));
        }
    }
    left.extend(entries_of_no_partition(sim));
    left.extend(recover::leftovers(sim));
    if sim.settings.exchanges {
        left.extend(exchange::leftovers(sim));
    }
    let core = sim.world.core.lock();
    if !core.holds.is_empty() {
        left.push(format!("GC holds: {:?}", core.holds));
    }
    // A leaked transaction would block garbage collection. Recent transactions are ignored because they
    // belong to running background work.
    let now = core.last_ms();
    let old = core
        .txns
        .iter()
        .filter(|(start, _)| start.millis() + 20_000 < now);
    let old: Vec<_> = old.map(|(start, txn)| (*start, txn.node)).collect();
    if !old.is_empty() {
        left.push(format!(
            "{} leaked transactions: {:?}",
            old.len(),
            &old[..old.len().min(5)]
        ));
    }
    if !core.memory.locks.is_empty() {
        let locks: Vec<_> = core
            .memory
            .locks
            .iter()
            .take(5)
            .map(|(k, ts)| (crate::trace_format::shown(k), ts))
            .collect();
        left.push(format!("{} locks: {locks:?}", core.memory.locks.len()));
    }
    drop(core);
    let objects = sim.world.objects.lock();
    if !objects.objects.is_empty() {
        let paths: Vec<_> = objects.objects.keys().take(5).collect();
        left.push(format!("{} objects: {paths:?}", objects.objects.len()));
    }
    left
}

/// Finds global index entries that refer to dropped partitions. This needs its own check because readers
/// silently skip such entries.
fn entries_of_no_partition(sim: &Sim) -> Vec<String> {
    let mut left = Vec::new();
    let nodes = sim.nodes();
    let names = (0..sim.settings.tables).map(|number| sim.table_name(number));
    let tables = names.filter_map(|name| nodes.iter().find_map(|node| table::find(&node.catalog, &name)));
    for table in tables {
        let partitions: Vec<_> = table.physical_ids().collect();
        for index in table.maintained_indexes().filter(|index| index.is_global()) {
            let Ok(codec) = IndexCodec::new(&table, index) else {
                continue;
            };
            let entries = sim.world.pairs(&ilmenite_codec::index_prefix(table.id, index.id));
            let of = entries
                .iter()
                .filter_map(|(key, value)| codec.row_of(key, value).ok());
            let count = of.filter(|row| !partitions.contains(&row.table)).count();
            if count > 0 {
                left.push(format!(
                    "{count} entries of dropped partitions in index {}",
                    index.name
                ));
            }
        }
    }
    left
}

/// Checks that every row matches its last acknowledged write, or a later write whose outcome is unknown. Also
/// checks the rows' entries in SPATIAL and VECTOR indexes.
pub fn rows_are_as_acknowledged(sim: &Sim) {
    let nodes = sim.nodes();
    for number in 0..sim.settings.tables {
        let Some(table) = nodes
            .iter()
            .find_map(|n| table::find(&n.catalog, &sim.table_name(number)))
        else {
            return sim.violation(format!("table {number} is missing"));
        };
        let rows = rows::read(sim, &table, table.physical_ids());
        search_indexes::entries_match_rows(sim, &table, &rows);
        rows::compare_with_oracle(sim, number, rows);
    }
}

/// Checks that every failed job has an error that the events of the simulation explain.
pub fn jobs_ended_rightly(sim: &Sim) {
    for job in finished_jobs(sim) {
        let error = match (&job.state, &job.error) {
            (JobState::Synced, None) => continue,
            (JobState::Synced, Some(error)) => {
                sim.violation(format!(
                    "job is synced but has the error {error}: {}",
                    outline(&job)
                ));
                continue;
            }
            (JobState::RollbackDone | JobState::Cancelled, Some(error)) => error,
            _ => {
                sim.violation(format!("UNEXPECTED FINAL JOB STATE: {}", outline(&job)));
                continue;
            }
        };
        let explained = match error {
            DdlError::JobCancelled => sim.jobs.was_cancelled(job.id),
            DdlError::CannotDrop { .. } => !job.is_reorg(),
            // Another client has already undone the same job, or has since changed the table or index that
            // the undo would restore.
            DdlError::CannotUndo { .. } | DdlError::DuplicateKeyName { .. } => {
                job.state == JobState::Cancelled
            }
            // Another client has already dropped the constraint.
            other if other.code() == CHECK_MISSING => !job.is_reorg(),
            // The table was repartitioned after the client built the statement.
            other if OF_PARTITIONS.contains(&other.code()) => job.snapshot == Timestamp::ZERO,
            other if other.code() == exchange::MISPLACED_ROW => {
                ilmenite_base::mark("exchange found a misplaced row");
                exchange::may_have_found_misplaced_row(sim, &job)
            }
            other if recover::came_too_late(&job, other) => true,
            DdlError::DuplicateEntry { entry, key } => duplicate_was_there(sim, &job, entry, key),
            // Any other error is acceptable only if it comes from an injected object store fault: denied
            // access, or objects that disappeared with the bucket.
            other => {
                let text = other.to_string();
                let of_objects = text.contains("object storage") || text.contains("simulated: 404");
                sim.settings.enabled_faults.object_refusals && of_objects
            }
        };
        if !explained {
            sim.violation(format!("UNEXPLAINED JOB FAILURE: {}", outline(&job)));
        }
    }
}

/// Returns whether two rows ever had the reported duplicate value at the same time while the job was running.
fn duplicate_was_there(sim: &Sim, job: &Job, entry: &str, key: &str) -> bool {
    let index_name = key.rsplit('.').next().unwrap_or_default();
    let ilmenite_alter::DdlStatement::AlterTable { actions, .. } = &job.statement else {
        return false;
    };
    let mut specs = actions.iter().filter_map(|action| match action {
        AlterAction::AddIndex(spec) => Some(spec),
        _ => None,
    });
    let is_it = |spec: &&IndexSpec| spec.name.as_ref().is_some_and(|n| n.original == index_name);
    let Some(spec) = specs.find(is_it).filter(|spec| spec.unique) else {
        return false;
    };
    let versions = sim.world.core.lock().versions(job.table_id);
    let decoders = Decoder::of_versions(&versions);
    // Include every partition that the table has ever had. This covers the row copies that repartitioning
    // makes, which are updated together with their source rows.
    let places: BTreeSet<_> = versions.iter().flat_map(|table| table.physical_ids()).collect();
    let value = |id: i64, values: &Values| -> Option<String> {
        let mut parts = Vec::new();
        for part in &spec.columns {
            parts.push(match part.column.lower.as_str() {
                "a" => values.0?.to_string(),
                "b" => match part.length {
                    Some(n) => values.1.chars().take(n as usize).collect(),
                    None => values.1.clone(),
                },
                "s" => format!("{}!", values.1),
                _ => id.to_string(),
            });
        }
        Some(parts.join("-"))
    };
    // Replay all row versions in commit order.
    let mut steps: Vec<(Timestamp, i64, Option<String>)> = Vec::new();
    for (key, versions) in sim
        .world
        .core
        .lock()
        .row_history
        .iter()
        .filter(|(key, _)| decode_table_id(key).is_some_and(|id| places.contains(&id)))
    {
        let Ok(ilmenite_codec::Handle::Int(id)) =
            ilmenite_codec::key::decode_record_handle(key).map(|h| h.to_owned())
        else {
            continue;
        };
        for (ts, stored) in versions {
            let read = |stored| decoders.iter().find_map(|decoder| decoder.values(id, stored));
            let values = stored.as_ref().and_then(read);
            steps.push((*ts, id, values.and_then(|v| value(id, &v))));
        }
    }
    steps.sort();
    let mut held: BTreeMap<i64, Option<String>> = BTreeMap::new();
    let count =
        |held: &BTreeMap<i64, Option<String>>| held.values().flatten().filter(|v| *v == entry).count();
    for (ts, id, value) in steps {
        if ts >= job.real_start_ts && count(&held) >= 2 {
            return true;
        }
        if ts > job.end_ts {
            break;
        }
        held.insert(id, value);
    }
    count(&held) >= 2
}
