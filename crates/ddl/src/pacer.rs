//! Holds this node's builds to what statements bear, on all nodes: `ilmenite_ddl_target_p99_ms`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_base::background;
use ilmenite_base::pacing::{ALL, Governor, Latencies, Load};
use ilmenite_catalog::{Catalog, NodeInfo, NodePace};
use tokio_util::sync::CancellationToken;

use crate::error::Result;

/// From one judgement to the next.
const ROUND: Duration = Duration::from_secs(1);
/// Of fewer statements no hundredth is known: more rounds are taken together, up to so many.
const MIN_STATEMENTS: u64 = 100;
const MAX_ROUNDS: u32 = 5;
/// Fewer within them hinder nobody.
const FEW_STATEMENTS: u64 = 10;
/// Others' word is waited for so long.
const PATIENCE: Duration = Duration::from_millis(500);
/// A share that changes by more is shown to other nodes at once.
const NEWS: u32 = ALL / 5;

pub(crate) struct Pacer {
    catalog: Arc<Catalog>,
    /// 0: builds are not held.
    target_ms: AtomicU64,
}

impl Pacer {
    pub(crate) fn new(catalog: Arc<Catalog>) -> Arc<Pacer> {
        Arc::new(Pacer {
            catalog,
            target_ms: AtomicU64::new(0),
        })
    }

    pub(crate) fn set_target_ms(&self, target_ms: u64) {
        self.target_ms.store(target_ms, Ordering::Relaxed);
    }

    fn target(&self) -> Option<Duration> {
        let target_ms = self.target_ms.load(Ordering::Relaxed);
        (target_ms > 0).then(|| Duration::from_millis(target_ms))
    }

    /// Statements are measured with or without a target: a build's history shows how they fared beside it.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut meter = Meter::default();
        let mut governor: Option<Governor> = None;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(ROUND) => {}
            }
            let target = self.target();
            if target.is_none() && governor.take().is_some() {
                background::hold_to(ALL);
                self.catalog.show_pace(NodePace::default(), true);
            }
            match (meter.round(), target) {
                (Some(own), Some(target)) => self.hold(governor.get_or_insert_default(), own, target).await,
                (Some(own), None) => self.catalog.show_pace(pace(own, 0), false),
                (None, _) => {}
            }
        }
    }

    async fn hold(&self, governor: &mut Governor, own: Load, target: Duration) {
        let catalog = &self.catalog;
        // A store that this node has to itself has no others' statements.
        let others = match catalog.is_alone() {
            true => Ok(Vec::new()),
            false => match tokio::time::timeout(PATIENCE, catalog.live_nodes()).await {
                Ok(Ok(nodes)) => Ok(nodes),
                _ => Err(()),
            },
        };
        let share = governor.judge(worst(own, others, catalog.node_id()), target);
        background::hold_to(share);
        let (shown, pace) = (catalog.node_info().pace, pace(own, share));
        let is_over = |pace: NodePace| u128::from(pace.p99_micros) > target.as_micros();
        let is_news = is_over(pace) != is_over(shown) || pace.share.abs_diff(shown.share) > NEWS;
        catalog.show_pace(pace, is_news);
    }

    /// Of all nodes: this one's as it is, the others' as of the last renewal of their leases.
    pub(crate) async fn paces(&self) -> Result<Vec<NodePace>> {
        let mut nodes = self.catalog.live_nodes().await?;
        nodes.retain(|node| node.id != self.catalog.node_id());
        nodes.push(self.catalog.node_info());
        Ok(nodes.iter().map(|node| node.pace).collect())
    }

    /// Why builds are not faster, for people: `held to 40 %: …`. `None`: they are not held.
    pub(crate) async fn reason(&self) -> Option<String> {
        let target = self.target()?;
        let paces = self.paces().await.ok()?;
        let share = paces
            .iter()
            .map(|pace| pace.share)
            .filter(|share| *share > 0)
            .min()?;
        let p99_micros = paces.iter().map(|pace| pace.p99_micros).max()?;
        (share < ALL).then(|| {
            format!(
                "held to {} %: p99 of statements {:.1} ms, target {} ms",
                share * 100 / ALL,
                p99_micros as f64 / 1000.0,
                target.as_millis()
            )
        })
    }
}

/// How long this node's statements take.
#[derive(Default)]
struct Meter {
    latencies: Latencies,
    rounds: u32,
}

impl Meter {
    /// `None`: too few have ended yet to tell.
    fn round(&mut self) -> Option<Load> {
        self.latencies.gather();
        self.rounds += 1;
        let statements = self.latencies.statements();
        if statements < MIN_STATEMENTS && self.rounds < MAX_ROUNDS {
            return None;
        }
        let p99 = std::mem::take(self).latencies.p99();
        Some(match statements < FEW_STATEMENTS {
            true => Load::Idle,
            false => Load::P99(p99),
        })
    }
}

fn pace(own: Load, share: u32) -> NodePace {
    let p99_micros = match own {
        Load::P99(p99) => p99.as_micros() as u64,
        _ => 0,
    };
    NodePace { p99_micros, share }
}

/// Of all nodes: what is done here may keep the others' statements waiting, in the store.
fn worst(own: Load, others: std::result::Result<Vec<NodeInfo>, ()>, own_id: &str) -> Load {
    let Ok(others) = others else {
        return Load::Unknown;
    };
    let others = others.iter().filter(|node| node.id != own_id);
    let slowest = others.map(|node| node.pace.p99_micros).max().unwrap_or(0);
    let slowest = Duration::from_micros(slowest);
    match own {
        Load::P99(own) => Load::P99(own.max(slowest)),
        own if slowest.is_zero() => own,
        _ => Load::P99(slowest),
    }
}
