//! Runs one simulation, from setup to the final checks.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ilmenite_base::SimulatedEnvironment;
use ilmenite_catalog::NodeRole;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::log::Log;
use crate::mutation::Mutation;
use crate::settings::Settings;
use crate::sim::Sim;
use crate::store_state::{BEGIN_MS, GC_LIFE};
use crate::table::{self, Values};
use crate::world::World;
use crate::{check, dml, exchange, jobs, nemesis, recover, rows, search_indexes};

/// The result of one simulation.
#[derive(Debug, Clone)]
pub struct Report {
    pub seed: u64,
    pub hash: u64,
    pub events: u64,
    pub virtual_ms: u64,
    pub commits: u64,
    pub jobs: u64,
    pub violations: Vec<String>,
    /// The rare branches that the run reached. See [`ilmenite_base::mark`].
    pub marks: BTreeSet<&'static str>,
    pub lines: Vec<String>,
}

impl Report {
    pub fn passed(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}: {} ({} ms of virtual time, {} events, hash {:016x}, {} commits, {} jobs)",
            self.seed,
            if self.passed() { "passed" } else { "FAILED" },
            self.virtual_ms,
            self.events,
            self.hash,
            self.commits,
            self.jobs
        )?;
        self.violations.iter().try_for_each(|v| writeln!(f, "  {v}"))
    }
}

/// Whether the text of events is discarded, retained, or also printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trace {
    No,
    Keep,
    Echo,
}

/// Runs a seed on the current thread. The same seed always produces the same report, regardless of machine
/// load.
pub fn run_seed(seed: u64, mutation: Option<Mutation>, trace: Trace) -> Report {
    run_settings(Settings::of(seed, mutation), trace)
}

/// Runs the standard random workload with explicit settings instead of settings derived from a seed.
pub fn run_settings(settings: Settings, trace: Trace) -> Report {
    run_course(settings, trace, |sim| async move { phases(&sim).await })
}

/// Runs a scripted scenario instead of the random workload, for tests that need precise timing.
pub fn run_course<F>(settings: Settings, trace: Trace, course: impl FnOnce(Arc<Sim>) -> F) -> Report
where
    F: Future<Output = ()>,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => panic!("cannot create the Tokio runtime: {error}"),
    };
    let report = runtime.block_on(simulate(settings, trace, course));
    // Dropping the runtime also drops the tasks that are blocked forever on killed nodes.
    drop(runtime);
    ilmenite_base::simulate(None);
    report
}

async fn simulate<F>(settings: Settings, trace: Trace, course: impl FnOnce(Arc<Sim>) -> F) -> Report
where
    F: Future<Output = ()>,
{
    let log = Log::new(trace != Trace::No, trace == Trace::Echo);
    let broken = settings.mutation.map(Mutation::broken_store).unwrap_or_default();
    let world = World::new(settings.seed, broken, log);
    let began = Instant::now();
    let off = world.wall_off_ms.clone();
    ilmenite_base::simulate(Some(SimulatedEnvironment {
        rng: StdRng::seed_from_u64(settings.seed ^ 0xa3b1),
        wall_ms: Box::new(move || {
            (BEGIN_MS + began.elapsed().as_millis() as u64).saturating_add_signed(*off.lock())
        }),
    }));
    let sim = Sim::new(settings, world.clone());
    sim.world.log.note(|| format!("{settings:#?}"));
    course(sim.clone()).await;
    Report {
        seed: settings.seed,
        hash: world.log.hash(),
        events: world.log.events(),
        virtual_ms: world.log.now_ms(),
        commits: sim.commits.load(Ordering::Relaxed),
        jobs: sim.jobs.submitted.load(Ordering::Relaxed),
        violations: world.violations(),
        marks: ilmenite_base::take_marks(),
        lines: world.log.lines(),
    }
}

async fn phases(sim: &Arc<Sim>) {
    let mut rng = StdRng::seed_from_u64(sim.settings.seed ^ 0x9e37);
    setup(sim, &mut rng).await;
    let mut writers = tokio::task::JoinSet::new();
    for me in 0..sim.settings.dml.clients {
        writers.spawn(dml::client(sim.clone(), me, rng.random()));
    }
    let mut changers = tokio::task::JoinSet::new();
    for me in 0..sim.settings.ddl_clients {
        changers.spawn(jobs::client(sim.clone(), me, rng.random()));
    }
    // Run the client that drops and recovers tables only for some seeds, because its jobs displace other jobs
    // from the queue.
    if sim.settings.seed % 5 == 2 {
        let me = sim.settings.ddl_clients;
        changers.spawn(recover::client(sim.clone(), me, rng.random()));
    }
    let auditor = tokio::spawn(check::auditor(sim.clone()));
    let janitor = tokio::spawn(collect_garbage(sim.clone()));
    nemesis::run(sim.clone(), rng.random()).await;

    // All faults have ended, so all pending work must complete.
    sim.ddl_stop.cancel();
    while changers.join_next().await.is_some() {}
    if !check::jobs_end(sim).await {
        return;
    }
    sim.writers_stop.cancel();
    while writers.join_next().await.is_some() {}
    check::nodes_come_back(sim).await;
    check::job_can_be_cancelled(sim, &mut rng).await;
    check::index_can_be_built(sim).await;
    auditor.abort();
    janitor.abort();
    verdict(sim).await;
}

/// Runs the final checks, after all clients have stopped.
pub async fn verdict(sim: &Arc<Sim>) {
    check::nothing_is_left(sim).await;
    check::rows_are_as_acknowledged(sim);
    recover::rows_are_kept(sim);
    if sim.settings.exchanges {
        exchange::rows_have_moved(sim);
    }
    check::indexes_equal_tables(sim).await;
    crate::fulltext::entries_match_rows(sim);
    check::jobs_ended_rightly(sim);
}

/// Starts the nodes, creates the tables and inserts the initial rows.
pub async fn setup(sim: &Arc<Sim>, rng: &mut StdRng) {
    for _ in 0..sim.settings.nodes {
        sim.start(NodeRole::Sql).await;
    }
    for _ in 0..sim.settings.workers {
        sim.start(NodeRole::Worker).await;
    }
    let nodes = sim.nodes();
    let node = &nodes[0];
    for number in 0..sim.settings.tables {
        let name = sim.table_name(number);
        let mut definition = table::definition(&name, sim.settings.divided);
        definition
            .table
            .columns
            .extend(sim.settings.search.map(search_indexes::column));
        rows::create_table(sim, node, definition).await;
        rows::insert(sim, node, &name, number, first_rows(sim, rng)).await;
    }
    if sim.settings.exchanges {
        exchange::setup(sim, node).await;
    }
    let mut core = sim.world.core.lock();
    core.region_bytes = sim.settings.region_bytes;
    nemesis::split_regions(&mut core, sim.settings.boundaries, rng);
}

fn first_rows(sim: &Sim, rng: &mut StdRng) -> Vec<(i64, Values)> {
    let dml = &sim.settings.dml;
    let row = |n: i64| {
        // Clients modify the rows with small IDs. The rows with large IDs never change.
        let id = if n % 2 == 0 { n } else { 1_000_000 + n };
        let a = (!rng.random_bool(0.1)).then(|| {
            if dml.values > 1000 {
                n * 1000
            } else {
                rng.random_range(0..dml.values * 50)
            }
        });
        (id, (a, ["x", "y", "zz"][rng.random_range(0..3)].to_owned()))
    };
    (0..sim.settings.rows_first).map(row).collect()
}

async fn collect_garbage(sim: Arc<Sim>) {
    loop {
        tokio::time::sleep(Duration::from_secs(4)).await;
        let mut core = sim.world.core.lock();
        core.collect_garbage(sim.world.log.now_ms(), GC_LIFE);
    }
}
