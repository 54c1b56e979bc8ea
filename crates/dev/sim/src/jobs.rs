//! Simulated DDL clients. They submit schema changes on random nodes, and run ADMIN statements on existing
//! jobs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ilmenite_alter::{
    AlterAction, DdlError, DdlStatement, IndexSpec, JobChange, JobId, JobRequest, JobSettings, VerifyLevel,
};
use ilmenite_catalog::{Name, SchemaState};
use ilmenite_ddl::{Job, JobStage, JobState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::node::Node;
use crate::sim::Sim;
use crate::{exchange, search_indexes, table};

/// Returns the unfinished jobs, read directly from the store.
pub fn live_jobs(sim: &Sim) -> Vec<Job> {
    decode(sim, b"i/ddl/job/")
}

pub fn finished_jobs(sim: &Sim) -> Vec<Job> {
    decode(sim, b"i/ddl/history/")
}

fn decode(sim: &Sim, prefix: &[u8]) -> Vec<Job> {
    let rows = sim.world.pairs(prefix);
    let job = |raw: &[u8]| match serde_json::from_slice(raw) {
        Ok(job) => Some(job),
        Err(error) => {
            sim.violation(format!("cannot parse a stored job: {error}"));
            None
        }
    };
    rows.iter().filter_map(|(_, raw)| job(raw)).collect()
}

/// Runs one DDL client until `ddl_stop` is cancelled.
pub async fn client(sim: Arc<Sim>, me: usize, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    while !sim.ddl_stop.is_cancelled() {
        let think = rng.random_range(0..=sim.settings.ddl_think_ms);
        tokio::time::sleep(Duration::from_millis(think)).await;
        let Some(node) = sim.any_node(&mut rng) else {
            continue;
        };
        tokio::select! {
            biased;
            () = node.killed.cancelled() => {}
            () = sim.ddl_stop.cancelled() => {}
            () = statement(&sim, &node, me, &mut rng) => {}
        }
    }
}

async fn statement(sim: &Arc<Sim>, node: &Node, me: usize, rng: &mut StdRng) {
    let jobs = live_jobs(sim);
    let steers = !jobs.is_empty() && rng.random_bool(0.5);
    if steers {
        let job = &jobs[rng.random_range(0..jobs.len())];
        return steer(sim, node, job, rng).await;
    }
    // Limit the queue length, because jobs that only wait behind other jobs add no coverage.
    if jobs.len() >= 3 {
        return;
    }
    if rng.random_bool(0.15) {
        return undo(sim, node, me, rng).await;
    }
    let number = rng.random_range(0..sim.settings.tables);
    let name = sim.table_name(number);
    let Some(table) = table::find(&node.catalog, &name) else {
        return;
    };
    let indexes: Vec<Name> = table
        .maintained_indexes()
        .filter(|i| i.state == SchemaState::Public && !i.primary)
        .map(|i| i.name.clone())
        .collect();
    let drops = !indexes.is_empty() && (indexes.len() > 4 || rng.random_bool(0.3));
    let divides = !table.has_clustered_key() && rng.random_bool(0.35);
    let remade = match !divides && rng.random_bool(0.25) {
        true => table::remake(&table, sim.jobs.next_index.fetch_add(1, Ordering::Relaxed), rng),
        false => None,
    };
    let actions = if let Some(actions) = remade {
        actions
    } else if drops {
        vec![AlterAction::DropIndex {
            name: indexes[rng.random_range(0..indexes.len())].clone(),
            if_exists: false,
        }]
    } else {
        let n = if rng.random_bool(0.25) {
            rng.random_range(2..=3)
        } else {
            1
        };
        (0..n)
            .map(|_| table::index_on(&table, random_index(sim, rng)))
            .collect()
    };
    let statement = match divides {
        _ if sim.settings.exchanges && rng.random_bool(0.5) => exchange::statement(rng),
        true => table::divide(&table, rng),
        false => table::alter(&name, actions),
    };
    let settings = JobSettings {
        concurrency: rng.random_range(0..4),
        batch_size: [32, 256][rng.random_range(0..2)],
        max_write_speed_bytes: if rng.random_bool(0.2) { 2000 } else { 0 },
        cloud_storage_uri: if rng.random_bool(sim.settings.cloud) {
            "s3://bucket/prefix".into()
        } else {
            String::new()
        },
        verify: sim.settings.verify.unwrap_or_default(),
        service_scope: String::new(),
        postpones: rng.random_bool(0.1),
        // Derive this choice from the seed's value instead of drawing it from the RNG. An extra draw would
        // shift all later random numbers and so change the behaviour of every seed.
        shuffles: sim.settings.seed % 4 == 2,
        undo_seconds: [0, 15][rng.random_range(0..2)],
        ..JobSettings::default()
    };
    let waits = rng.random_bool(0.5);
    submit(sim, node, me, statement, settings, waits).await;
}

/// Undoes one of the most recent jobs, if it can be undone and has not been undone yet.
async fn undo(sim: &Arc<Sim>, node: &Node, me: usize, rng: &mut StdRng) {
    let done = finished_jobs(sim).into_iter().rev();
    let done: Vec<JobId> = done
        .filter(|job| job.undo.is_some())
        .map(|job| job.id)
        .take(3)
        .collect();
    if done.is_empty() {
        return;
    }
    let id = done[rng.random_range(0..done.len())];
    let mut settings = plain_settings();
    if let Ok(statement) = node.ddl.prepare_undo(id, &mut settings).await {
        submit(sim, node, me, statement, settings, rng.random_bool(0.5)).await;
    }
}

fn random_index(sim: &Sim, rng: &mut StdRng) -> IndexSpec {
    let n = sim.jobs.next_index.fetch_add(1, Ordering::Relaxed);
    let name = format!("i{n}");
    if sim.settings.fulltext && rng.random_bool(0.5) {
        return crate::fulltext::random_index(&name, rng);
    }
    if let Some(kind) = sim.settings.search.filter(|_| rng.random_bool(0.5)) {
        return search_indexes::index(&name, kind);
    }
    let columns: &[&str] = match rng.random_range(0..9) {
        8 => {
            return IndexSpec {
                condition: Some("a > 2".into()),
                ..table::index(&name, &["b", "a"], false)
            };
        }
        7 => return table::index(&name, &["=CONCAT(b, a)"], false),
        6 => &["s"],
        0 | 1 => &["a"],
        2 => &["b"],
        3 => &["a", "b"],
        4 => &["b(1)", "a"],
        _ => &["a", "id"],
    };
    table::index(&name, columns, rng.random_bool(0.5))
}

/// Submits a job. If `waits` is set, also waits for the job, as a client running ALTER TABLE does.
pub async fn submit(
    sim: &Arc<Sim>,
    node: &Node,
    me: usize,
    statement: DdlStatement,
    settings: JobSettings,
    waits: bool,
) -> Option<JobId> {
    let request = JobRequest {
        query: format!("client {me}"),
        statement,
        settings,
    };
    let text = format!("{:?}", request.statement);
    let id = match node.ddl.submit(request).await {
        Ok(id) => id,
        Err(error) => {
            sim.world
                .log
                .note(|| format!("submitting on n{} failed: {error}", node.number));
            return None;
        }
    };
    sim.jobs.submitted.fetch_add(1, Ordering::Relaxed);
    sim.world.log.event(&[202, id as u64], || {
        format!("job {id} submitted on n{}: {text}", node.number)
    });
    if waits {
        let cancel = CancellationToken::new();
        let waited = tokio::time::timeout(Duration::from_secs(20), node.ddl.wait(id, &cancel)).await;
        if let Ok(Err(DdlError::JobNotFound { .. })) = waited {
            sim.violation(format!("job {id} was lost"));
        }
    }
    Some(id)
}

/// Submits a job on a healthy node. Retries for a while, because the node may have just lost its lease
/// without noticing.
pub async fn submit_surely(
    sim: &Arc<Sim>,
    node: &Node,
    statement: DdlStatement,
    settings: JobSettings,
) -> Option<JobId> {
    for _ in 0..10 {
        let submitted = submit(sim, node, 0, statement.clone(), settings.clone(), false).await;
        if submitted.is_some() {
            return submitted;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    sim.violation("a job could not be submitted to a healthy cluster".into());
    None
}

/// Runs a random ADMIN statement on a job: cancel, pause, complete, resume or alter.
async fn steer(sim: &Sim, node: &Node, job: &Job, rng: &mut StdRng) {
    let id = job.id;
    let result = match rng.random_range(0..10) {
        0..2 if sim.settings.cancels => cancel(sim, node, id).await,
        0..4 => first(node.ddl.pause(&[id]).await),
        _ if job.stage == JobStage::Postponed => first(node.ddl.complete(&[id]).await),
        4..8 => first(node.ddl.resume(&[id]).await),
        _ => {
            let change = JobChange {
                concurrency: Some(rng.random_range(1..5)),
                batch_size: Some(64),
                max_write_speed_bytes: Some([0, 3000][rng.random_range(0..2)]),
            };
            node.ddl.alter(id, change).await
        }
    };
    sim.world.log.event(&[203, id as u64], || {
        format!("ADMIN statement for job {id} on n{}: {result:?}", node.number)
    });
}

pub async fn cancel(sim: &Sim, node: &Node, id: JobId) -> Result<(), DdlError> {
    // Record the request before sending it, because the cancellation may take effect even if its reply is
    // lost.
    sim.jobs.cancel_asked(id, sim.world.log.now_ms());
    first(node.ddl.cancel(&[id]).await)
}

fn first(results: Vec<(JobId, Result<(), DdlError>)>) -> Result<(), DdlError> {
    results.into_iter().next().map_or(Ok(()), |(_, result)| result)
}

/// Resumes paused jobs and completes postponed jobs, as an operator would.
pub async fn resume_all(sim: &Sim, node: &Node) {
    for job in live_jobs(sim) {
        if job.stage == JobStage::Postponed {
            let completed = first(node.ddl.complete(&[job.id]).await);
            sim.world
                .log
                .note(|| format!("job {} completed: {completed:?}", job.id));
        }
        if job.state == JobState::Paused {
            let resumed = first(node.ddl.resume(&[job.id]).await);
            sim.world
                .log
                .note(|| format!("job {} resumed: {resumed:?}", job.id));
        }
    }
}

pub async fn lift_speed_limits(sim: &Sim, node: &Node) {
    for job in live_jobs(sim) {
        if job.reorg.max_write_speed > 0 {
            let change = JobChange {
                max_write_speed_bytes: Some(0),
                ..JobChange::default()
            };
            let lifted = node.ddl.alter(job.id, change).await;
            sim.world
                .log
                .note(|| format!("speed limit of job {} lifted: {lifted:?}", job.id));
        }
    }
}

/// Returns the standard job settings: sorting through object storage, with full verification.
pub fn plain_settings() -> JobSettings {
    JobSettings {
        cloud_storage_uri: "s3://bucket/prefix".into(),
        verify: VerifyLevel::Full,
        ..JobSettings::default()
    }
}
