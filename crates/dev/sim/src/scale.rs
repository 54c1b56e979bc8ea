//! Simulates one very large index build on many workers, and measures how the system scales.
//!
//! The DDL worker, the planner, the scheduler, the executors and their rows in the store are real. The table
//! and the running of subtasks are modelled (`data_model`). Two SQL nodes run no subtasks. During the build,
//! workers are killed or stopped and then replaced, some workers are slow, and the DDL owner is killed.

mod report;

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, JobId, JobSettings};
use ilmenite_backfill::BackfillTuning;
use ilmenite_catalog::NodeRole;
use ilmenite_ddl::JobState;
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::Timestamp;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use crate::bucket::SimObjects;
use crate::data_model::{DataModel, ENTRY_BYTES, ROW_BYTES, SLOT_BYTES_PER_SECOND};
use crate::link::{Link, OUTSIDE, StoreUsage};
use crate::node::{Node, NodeSettings};
use crate::run::{self, Trace, run_course};
use crate::settings::Settings;
use crate::sim::Sim;
use crate::{check, heap, jobs, table};
pub use report::{Growth, ScaleReport};

/// The configuration of all nodes. The intervals are longer than the defaults, which makes failures more
/// expensive for the build and hours of virtual time affordable for the simulation.
const NODE: NodeSettings = NodeSettings {
    lease: Duration::from_secs(60),
    poll: Duration::from_secs(20),
    follow: Duration::from_secs(60),
    heartbeat: Duration::from_secs(30),
    wakeups: true,
    slots: 8,
    memory_bytes: 8 << 30,
    worker_scope: "workers",
    tuning: BackfillTuning {
        checkpoint_interval: None,
        max_fan_in: None,
        range_bytes: None,
        blocks_during_training: true,
    },
    mutation: None,
};
/// One in this many workers is killed during the build, and as many are stopped with SIGTERM.
const WORKERS_PER_FAILURE: usize = 20;
/// One in this many workers is `SLOWDOWN` times slower than the others.
const WORKERS_PER_STRAGGLER: usize = 50;
const SLOWDOWN: f64 = 5.0;
const REPLACEMENT_TIME: Duration = Duration::from_secs(60);
/// The interval at which the simulation checks whether the build has ended.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScaleSettings {
    pub seed: u64,
    pub index_bytes: u64,
    pub workers: usize,
}

impl ScaleSettings {
    fn slots(&self) -> u64 {
        self.workers as u64 * u64::from(NODE.slots)
    }

    fn failures(&self) -> usize {
        self.workers.div_ceil(WORKERS_PER_FAILURE)
    }

    fn stragglers(&self) -> usize {
        self.workers.div_ceil(WORKERS_PER_STRAGGLER)
    }

    /// Returns a lower bound on the duration: that of a build without merge passes, requests or idle slots.
    fn least_time(&self) -> Duration {
        let bytes = self.index_bytes / ENTRY_BYTES * (2 * ROW_BYTES + 4 * ENTRY_BYTES);
        Duration::from_secs_f64(bytes as f64 / (self.slots() * SLOT_BYTES_PER_SECOND) as f64)
    }
}

/// Runs the simulation on the current thread. Fails with the violated expectations.
pub fn run_scale(scale: ScaleSettings) -> Result<ScaleReport, Vec<String>> {
    let settings = Settings {
        seed: scale.seed,
        node: NODE,
        ..Settings::still(0, 1)
    };
    let mut measured = None;
    let result = &mut measured;
    let report = heap::measure(|| {
        run_course(settings, Trace::No, |sim| async move {
            match build(&sim, scale).await {
                Ok(report) => *result = Some(report),
                Err(violation) => sim.violation(violation),
            }
        })
    });
    measured.filter(|_| report.passed()).ok_or(report.violations)
}

/// Starts a node in a task of its own, so that the memory that it allocates while starting counts as its own.
async fn start(sim: &Arc<Sim>, role: NodeRole) -> Result<Arc<Node>, String> {
    let sim = sim.clone();
    let started = tokio::spawn(async move { sim.start(role).await });
    let node = started.await.map_err(|error| error.to_string())?;
    if role == NodeRole::Sql {
        // A server samples the progress of its builds, which is a large part of the owner's reads.
        tokio::spawn(node.ddl.clone().run_sampler());
    }
    Ok(node)
}

/// Creates the table, and replaces its data with the model.
async fn model_table(sim: &Arc<Sim>, scale: ScaleSettings) -> Result<&DataModel, String> {
    run::setup(sim, &mut StdRng::seed_from_u64(scale.seed)).await;
    let table = table::find(&sim.nodes()[0].catalog, "t0").ok_or("the table was not created")?;
    let bucket = SimObjects {
        world: sim.world.clone(),
        link: Arc::new(Link::new(OUTSIDE)),
        prefix: String::new(),
    };
    let storage = ObjectStorage::with_backend(Arc::new(bucket), "model");
    let slot_bytes = NODE.memory_bytes / u64::from(NODE.slots);
    let new = || DataModel::new(table.id, scale.index_bytes, slot_bytes, storage);
    let model = sim.world.model.get_or_init(new);
    let [first, last] = model.outer_row_keys();
    let mut core = sim.world.core.lock();
    let (row, now) = (core.memory.newest(&first), core.timestamp(sim.world.log.now_ms()));
    core.memory.put(last, now, row);
    Ok(model)
}

async fn build(sim: &Arc<Sim>, scale: ScaleSettings) -> Result<ScaleReport, String> {
    let owners = [start(sim, NodeRole::Sql).await?, start(sim, NodeRole::Sql).await?];
    let model = model_table(sim, scale).await?;
    for _ in 0..scale.workers {
        start(sim, NodeRole::Worker).await?;
    }
    for worker in sim.workers().iter().rev().take(scale.stragglers()) {
        model.slow_down(worker.number, SLOWDOWN);
    }
    let janitor = tokio::spawn(drop_old_versions(sim.clone()));
    sleep(NODE.lease).await;
    let mut before = owners[0].link.usage();
    sleep(NODE.lease * 10).await;
    let idle_operations = owners[0].link.usage().since(&before).operations;

    before = owners[0].link.usage();
    let began = Instant::now();
    let job = submit(sim, &owners[0]).await?;
    let failures = tokio::spawn(fail_workers(sim.clone(), scale));
    sleep_until(began + scale.least_time() * 2 / 5).await;
    if owners[0].catalog.owner_term().is_none() {
        return Err("the first SQL node is not the DDL owner".into());
    }
    sim.kill(&owners[0]);
    let (first_term, before) = (owners[0].link.usage().since(&before), owners[1].link.usage());
    until_synced(
        sim,
        job,
        began + scale.least_time() * 10 + Duration::from_secs(3600),
    )
    .await?;
    let elapsed = began.elapsed();
    until_purged(sim).await;
    let owner_usage: StoreUsage = first_term.plus(&owners[1].link.usage().since(&before));
    let workers = failures.await.map_err(|error| error.to_string())??;
    check::nothing_is_left(sim).await;
    janitor.abort();

    let peak = |nodes: &[Arc<Node>]| {
        let peaks = nodes.iter().map(|node| heap::usage_of(node.number).peak_bytes);
        peaks.max().unwrap_or(0)
    };
    let of_workers = workers.iter().map(|worker| worker.link.usage());
    Ok(ScaleReport {
        settings: scale,
        elapsed,
        steps: model.steps(),
        owner_usage,
        owner_idle_operations_per_second: idle_operations as f64 / (NODE.lease * 10).as_secs_f64(),
        worker_usage: of_workers.fold(StoreUsage::default(), |all, one| all.plus(&one)),
        owner_peak_bytes: peak(&owners),
        worker_peak_bytes: peak(&workers),
        unattributed_peak_bytes: heap::unattributed_usage().peak_bytes,
    })
}

async fn submit(sim: &Arc<Sim>, node: &Node) -> Result<JobId, String> {
    let index = AlterAction::AddIndex(table::index("i", &["a", "b"], false));
    let settings = JobSettings {
        concurrency: 0,
        service_scope: NODE.worker_scope.into(),
        ..jobs::plain_settings()
    };
    let job = jobs::submit(sim, node, 0, table::alter("t0", vec![index]), settings, false).await;
    job.ok_or_else(|| "the job was not submitted".into())
}

/// Alternately kills and stops workers, at even intervals within the build's least duration. Returns all
/// workers that have existed.
async fn fail_workers(sim: Arc<Sim>, scale: ScaleSettings) -> Result<Vec<Arc<Node>>, String> {
    let (mut workers, began) = (sim.workers(), Instant::now());
    let count = 2 * scale.failures();
    let mut replacements = Vec::new();
    for (number, victim) in workers.iter().cloned().enumerate().take(count) {
        sleep_until(began + scale.least_time() * (number as u32 + 1) / (count as u32 + 1)).await;
        let sim = sim.clone();
        replacements.push(tokio::spawn(async move {
            match number % 2 {
                0 => sim.kill(&victim),
                _ => sim.stop(&victim).await,
            }
            sleep(REPLACEMENT_TIME).await;
            start(&sim, NodeRole::Worker).await
        }));
    }
    for replacement in replacements {
        workers.push(replacement.await.map_err(|error| error.to_string())??);
    }
    Ok(workers)
}

async fn until_synced(sim: &Sim, id: JobId, deadline: Instant) -> Result<(), String> {
    while let Some(job) = jobs::live_jobs(sim).into_iter().find(|job| job.id == id) {
        if job.state == JobState::Paused || Instant::now() > deadline {
            return Err(format!("JOB STUCK: {}", check::outline(&job)));
        }
        sleep(WATCH_INTERVAL).await;
    }
    match jobs::finished_jobs(sim).into_iter().find(|job| job.id == id) {
        Some(job) if job.state == JobState::Synced => Ok(()),
        job => Err(format!("JOB FAILED: {:?}", job.as_ref().map(check::outline))),
    }
}

/// Waits for a limited time until the owner has deleted the subtasks of the finished tasks.
async fn until_purged(sim: &Sim) {
    let deadline = Instant::now() + NODE.heartbeat * 30;
    while !sim.world.pairs(b"i/task/x/").is_empty() && Instant::now() < deadline {
        sleep(WATCH_INTERVAL).await;
    }
}

/// Discards old versions to limit the simulation's own memory. Delete markers stay, because the build's GC
/// hold keeps them in a real store too, where they slow scans down.
async fn drop_old_versions(sim: Arc<Sim>) {
    const RETAINED: Duration = Duration::from_secs(600);
    loop {
        sleep(RETAINED).await;
        let mut core = sim.world.core.lock();
        let oldest = Timestamp::from_millis(core.last_ms() - RETAINED.as_millis() as u64);
        for versions in core.memory.data.values_mut() {
            if let Some(visible) = versions.iter().position(|(ts, _)| *ts <= oldest) {
                versions.truncate(visible + 1);
            }
        }
    }
}
