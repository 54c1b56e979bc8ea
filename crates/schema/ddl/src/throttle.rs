//! Throttles this node's builds, either to meet a statement latency target on all nodes
//! (`ilmenite_ddl_target_p99_ms`) or to a fixed percentage of time (`ilmenite_ddl_max_time_percent`). It also
//! publishes this node's latency and health to the other nodes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::Result;
use ilmenite_base::cpu::{self, CpuUsage};
use ilmenite_base::pacing::{
    BackgroundActivity, FULL_SHARE, LatencyHistogram, StatementLoad, ThrottleController,
};
use ilmenite_base::{background, memory};
use ilmenite_catalog::{Catalog, NodeHealth, NodeThrottling};
use ilmenite_sort::MemoryBudget;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The interval between measurements of statement latency. `THROTTLING_INTERVAL` is used instead while a
/// latency target is set.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);
const THROTTLING_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum number of statements for a meaningful p99. Measurement rounds are combined until it is
/// reached, for at most `MAX_MEASUREMENT_PERIOD`.
const MIN_STATEMENTS: u64 = 500;
const MAX_MEASUREMENT_PERIOD: Duration = Duration::from_secs(3);
/// A node that runs fewer statements than this in a measurement period counts as idle.
const IDLE_STATEMENTS: u64 = 6;
/// The timeout for reading the other nodes' latencies.
const NODE_READ_TIMEOUT: Duration = Duration::from_millis(500);
/// If the fraction of time for which builds may run changes by more than this threshold, the new value is
/// published to the other nodes immediately.
const PUBLISH_THRESHOLD: u32 = FULL_SHARE / 5;
/// The number of recent measurement rounds from which the CPU cost per statement is estimated.
const COST_SAMPLE_ROUNDS: usize = 5;
/// When the CPU cost per statement is estimated, a measurement round is ignored if its statement rate was
/// lower than the current rate by more than this factor. In such a round, unrelated CPU use is divided among
/// few statements and inflates their cost.
const MAX_RATE_RATIO: f64 = 20.0;

/// The throttling limits for a node's builds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ThrottleLimits {
    /// The target for the p99 statement latency. With `None`, builds use all the capacity that statements
    /// leave idle.
    pub target_p99: Option<Duration>,
    /// The maximum percentage of time for which each build thread may run.
    pub max_percent: u32,
}

pub(crate) struct BuildThrottler {
    catalog: Arc<Catalog>,
    memory: MemoryBudget,
    limits: Mutex<ThrottleLimits>,
    demand: Mutex<CpuDemandEstimator>,
}

impl BuildThrottler {
    pub(crate) fn new(catalog: Arc<Catalog>, memory: MemoryBudget) -> Arc<BuildThrottler> {
        let limits = ThrottleLimits {
            target_p99: None,
            max_percent: 100,
        };
        Arc::new(BuildThrottler {
            catalog,
            memory,
            limits: Mutex::new(limits),
            demand: Mutex::default(),
        })
    }

    pub(crate) fn set_limits(&self, limits: ThrottleLimits) {
        *self.limits.lock() = limits;
    }

    pub(crate) fn limits(&self) -> ThrottleLimits {
        *self.limits.lock()
    }

    /// Returns the CPU utilization of statements. See `BuildCost::load`.
    pub(crate) fn load(&self) -> f64 {
        self.demand.lock().load()
    }

    /// Returns the number of CPUs to which build threads are restricted, or 0 for no restriction. See
    /// `BuildCost::processors`.
    pub(crate) fn allowed_cpus(&self) -> u32 {
        match background::leaves_one_cpu_free(self.demand.lock().per_second) {
            true => cpu::count() as u32 - 1,
            false => 0,
        }
    }

    /// Returns the fraction of time for which build threads may run. See `BuildCost::share`.
    pub(crate) fn share(&self) -> f64 {
        let limits = *self.limits.lock();
        let tolerated_share = match (limits.target_p99, self.catalog.node_info().pace.share) {
            (None, _) | (_, 0) => FULL_SHARE,
            (_, published) => published,
        };
        f64::from((limits.max_percent * FULL_SHARE / 100).clamp(1, tolerated_share)) / f64::from(FULL_SHARE)
    }

    /// Runs the throttling control loop until `stop` fires. Statement latency is measured even without a
    /// target, because a build's history shows the latency during the build.
    pub(crate) async fn run(&self, stop: CancellationToken) {
        let (mut meter, mut controller, mut busy) = (
            LatencyMeter::default(),
            ThrottleController::default(),
            CpuUsage::start(),
        );
        let (mut own, mut has_worked, mut affects_latency, mut applied_share) =
            (StatementLoad::Idle, false, false, FULL_SHARE);
        let mut round_start = Instant::now();
        loop {
            let round = self
                .limits
                .lock()
                .target_p99
                .map_or(MEASUREMENT_INTERVAL, |_| THROTTLING_INTERVAL);
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(round) => {}
            }
            let (pace, has_just_worked) = (*self.limits.lock(), background::has_worked());
            has_worked |= has_just_worked;
            let (statements, measured) = meter.round(round);
            let busy_share = busy.utilization();
            let elapsed = std::mem::replace(&mut round_start, Instant::now()).elapsed();
            self.publish_health(busy_share, statements as f64 / elapsed.max(round).as_secs_f64());
            let without_builds = busy_share.filter(|_| !has_just_worked);
            self.demand.lock().record(round, statements, without_builds);
            if let Some(load) = measured {
                own = load;
                match pace.target_p99 {
                    Some(target) => {
                        let others = self.other_nodes_throttling().await;
                        let work = BackgroundActivity {
                            is_local: has_worked,
                            affects_latency_elsewhere: others
                                .iter()
                                .flatten()
                                .any(|pace| pace.affects_latency),
                        };
                        controller.update(worst_load(own, others.as_deref()), target, work);
                    }
                    None => controller = ThrottleController::default(),
                }
                affects_latency = has_worked && controller.affects_latency() && pace.target_p99.is_some();
                has_worked = false;
            }
            let tolerated_share = pace.target_p99.map_or(FULL_SHARE, |_| controller.share());
            let share = tolerated_share.min(pace.max_percent * FULL_SHARE / 100);
            if std::mem::replace(&mut applied_share, share) != share {
                background::throttle_to(share);
            }
            let micros = |time: Duration| time.as_micros() as u64;
            let published = NodeThrottling {
                p99_micros: match own {
                    StatementLoad::P99(p99) => micros(p99),
                    _ => 0,
                },
                share,
                affects_latency,
                baseline_p99_micros: controller.baseline_p99().map_or(0, micros),
            };
            self.publish(published, pace.target_p99);
        }
    }

    /// Returns each other node's statement latency and the fraction of time for which its builds may run, or
    /// `None` if reading them times out.
    async fn other_nodes_throttling(&self) -> Option<Vec<NodeThrottling>> {
        let catalog = &self.catalog;
        // No other node runs statements on a store that this node uses exclusively.
        if catalog.is_alone() {
            return Some(Vec::new());
        }
        let nodes = tokio::time::timeout(NODE_READ_TIMEOUT, catalog.live_nodes())
            .await
            .ok()?
            .ok()?;
        let others = nodes.iter().filter(|node| node.id != catalog.node_id());
        Some(others.map(|node| node.pace).collect())
    }

    /// Returns the highest p99 statement latency of the nodes that can be read in time, or `None` if they are
    /// idle.
    pub(crate) async fn highest_p99_micros(&self) -> Option<u64> {
        let mut nodes = self.other_nodes_throttling().await.unwrap_or_default();
        nodes.push(self.catalog.node_info().pace);
        let highest = nodes.iter().map(|pace| pace.p99_micros).max();
        highest.filter(|micros| *micros > 0)
    }

    fn publish(&self, pace: NodeThrottling, target: Option<Duration>) {
        let published = self.catalog.node_info().pace;
        let is_over = |pace: NodeThrottling| {
            target.is_some_and(|limit| u128::from(pace.p99_micros) > limit.as_micros())
        };
        let has_changed = published.share > 0 && pace.share.abs_diff(published.share) > PUBLISH_THRESHOLD;
        let is_significant = has_changed
            || is_over(pace) != is_over(published)
            || pace.affects_latency != published.affects_latency;
        self.catalog.publish_throttling(pace, is_significant);
    }

    fn publish_health(&self, busy: Option<f64>, statements_per_second: f64) {
        let budget = self.memory.status();
        self.catalog.show_health(NodeHealth {
            busy_percent: busy.map(|share| (share * 100.0).round() as u8),
            memory_bytes: memory::resident_bytes(),
            memory_limit_bytes: memory::limit(),
            build_bytes: budget.held_bytes,
            build_budget_bytes: budget.limit_bytes,
            object_retries: ilmenite_objstore::object_retries(),
            statements_per_second: Some(statements_per_second.round() as u64),
            ..NodeHealth::default()
        });
    }

    /// Returns each node's statement latency and the fraction of time for which its builds may run. This
    /// node's values are current, and the other nodes' values date from their last lease renewal.
    pub(crate) async fn all_nodes_throttling(&self) -> Result<Vec<NodeThrottling>> {
        let mut nodes = self.catalog.live_nodes().await?;
        nodes.retain(|node| node.id != self.catalog.node_id());
        nodes.push(self.catalog.node_info());
        Ok(nodes.iter().map(|node| node.pace).collect())
    }

    /// Returns a human-readable explanation of how much builds are throttled and why, or `None` if they are
    /// not throttled.
    pub(crate) async fn reason(&self) -> Option<String> {
        let pace = *self.limits.lock();
        let manual_limit = || {
            format!(
                "throttled to {} % by ilmenite_ddl_max_time_percent",
                pace.max_percent
            )
        };
        let manual_limit = (pace.max_percent < 100).then(manual_limit);
        let Some(target) = pace.target_p99 else {
            return manual_limit;
        };
        let nodes = self.all_nodes_throttling().await.ok()?;
        let shares = nodes.iter().map(|pace| pace.share).filter(|share| *share > 0);
        let (share, p99_micros) = shares.min().zip(nodes.iter().map(|pace| pace.p99_micros).max())?;
        if share >= pace.max_percent * FULL_SHARE / 100 {
            return manual_limit;
        }
        let baseline = match nodes.iter().map(|pace| pace.baseline_p99_micros).max()? {
            0 => String::new(),
            micros => format!(" ({:.2} ms without builds)", micros as f64 / 1000.0),
        };
        Some(format!(
            "throttled to {} %: p99 statement latency is {:.2} ms{baseline}, target {} ms",
            share * 100 / FULL_SHARE,
            p99_micros as f64 / 1000.0,
            target.as_micros() as f64 / 1000.0
        ))
    }
}

/// A collector of this node's statement latencies.
#[derive(Default)]
struct LatencyMeter {
    latencies: LatencyHistogram,
    gathered_for: Duration,
}

impl LatencyMeter {
    /// Returns the number of statements that finished in a measurement round, and their latency. The latency
    /// is `None` until enough statements have been collected.
    fn round(&mut self, round: Duration) -> (u64, Option<StatementLoad>) {
        let before = self.latencies.statements();
        self.latencies.gather();
        self.gathered_for += round;
        let statements = self.latencies.statements();
        let load = (statements >= MIN_STATEMENTS || self.gathered_for >= MAX_MEASUREMENT_PERIOD).then(|| {
            let p99 = std::mem::take(self).latencies.p99();
            match statements < IDLE_STATEMENTS {
                true => StatementLoad::Idle,
                false => StatementLoad::P99(p99),
            }
        });
        (statements - before, load)
    }
}

/// An estimator of the CPU utilization caused by statements and their clients, based on the CPU cost per
/// statement in several measurement rounds. The latest total utilization would mislead, because it can
/// include a compaction or a row count that ends before the build starts. Rounds with background work are not
/// used, because the statements' part cannot be measured in them.
#[derive(Default)]
struct CpuDemandEstimator {
    /// The statement rate per second and the CPU cost per statement (in seconds of the whole machine), for
    /// each recent usable round.
    costs: VecDeque<(f64, f64)>,
    /// The statement rate in the last round. `busy` is the total CPU utilization in that round.
    per_second: f64,
    busy: Option<f64>,
}

impl CpuDemandEstimator {
    /// Records a measurement round in which `statements` statements finished. `busy` is the total CPU
    /// utilization, or `None` if it is unknown or includes background work.
    fn record(&mut self, round: Duration, statements: u64, busy: Option<f64>) {
        self.busy = busy;
        if statements <= IDLE_STATEMENTS {
            self.per_second = 0.0;
            return;
        }
        self.per_second = statements as f64 / round.as_secs_f64();
        if let Some(busy) = busy {
            self.costs.push_front((self.per_second, busy / self.per_second));
            self.costs.truncate(COST_SAMPLE_ROUNDS);
        }
    }

    /// Returns the statements' CPU utilization, from 0 to 1. It uses the lower quartile of the recent costs
    /// per statement, because unrelated work can only inflate them. The result is capped at the last round's
    /// total utilization.
    fn load(&self) -> f64 {
        let significant = self
            .costs
            .iter()
            .filter(|round| round.0 * MAX_RATE_RATIO >= self.per_second);
        let mut costs: Vec<f64> = significant.map(|round| round.1).collect();
        costs.sort_by(f64::total_cmp);
        let cost = costs.get(costs.len() / 4);
        cost.map_or(0.0, |cost| (cost * self.per_second).min(self.busy.unwrap_or(1.0)))
    }
}

/// Returns the worst statement latency of all nodes, because a build on this node can delay other nodes'
/// statements through the shared store.
fn worst_load(own: StatementLoad, others: Option<&[NodeThrottling]>) -> StatementLoad {
    let Some(others) = others else {
        return StatementLoad::Unknown;
    };
    let slowest = others.iter().map(|pace| pace.p99_micros).max().unwrap_or(0);
    let slowest = Duration::from_micros(slowest);
    match own {
        StatementLoad::P99(own) => StatementLoad::P99(own.max(slowest)),
        own if slowest.is_zero() => own,
        _ => StatementLoad::P99(slowest),
    }
}

#[cfg(test)]
#[test]
fn statement_load_excludes_unrelated_cpu_use() {
    let mut demand = CpuDemandEstimator::default();
    let mut percent = |statements, busy| {
        demand.record(MEASUREMENT_INTERVAL, statements, busy);
        (demand.load() * 100.0).round() as u32
    };
    assert_eq!(percent(1000, None), 0, "nothing is made up");
    assert_eq!(percent(1000, Some(0.5)), 50);
    assert_eq!(percent(1000, Some(0.9)), 50, "beside a compaction");
    assert_eq!(percent(0, Some(0.9)), 0);
    assert_eq!(percent(600, None), 30, "while statistics are gathered");
    assert_eq!(percent(9000, None), 100);
    let of_dearer_ones: Vec<u32> = (0..4).map(|_| percent(1000, Some(0.8))).collect();
    assert_eq!(of_dearer_ones, [50, 80, 80, 80]);
    assert_eq!(percent(1000, Some(0.4)), 40, "cheaper ones have come");
    for _ in 0..COST_SAMPLE_ROUNDS {
        percent(10, Some(0.1));
    }
    percent(1000, Some(0.5));
    assert_eq!(percent(1000, None), 50, "after rounds with hardly any");
}
