//! Scripted scenarios in which workers join, stop and die during a build.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, JobSettings};
use ilmenite_catalog::NodeRole;
use ilmenite_ddl::{JobStage, JobState};
use ilmenite_sim::node::Node;
use ilmenite_sim::run::{self, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::{check, jobs, table};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// The lease is much longer than everything else in these scenarios, so that any wait for it is evident.
const LEASE: Duration = Duration::from_secs(60);
const PROMPTLY: Duration = Duration::from_secs(5);

async fn promptly(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PROMPTLY, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn runs_a_subtask(sim: &Sim, node: &Node) -> bool {
    sim.world.pairs(b"i/task/s/").iter().any(|(_, row)| {
        let subtask: serde_json::Value = serde_json::from_slice(row).expect("JSON");
        subtask["state"] == "running" && subtask["node"] == node.catalog.node_id()
    })
}

async fn course(sim: Arc<Sim>) {
    run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
    sim.kill(&sim.start(NodeRole::Worker).await);
    let settings = JobSettings {
        service_scope: "workers".into(),
        max_write_speed_bytes: 500,
        ..jobs::plain_settings()
    };
    let index = AlterAction::AddIndex(table::index("i", &["b", "id"], true));
    let nodes = sim.nodes();
    jobs::submit(
        &sim,
        &nodes[0],
        0,
        table::alter("t0", vec![index]),
        settings,
        false,
    )
    .await;
    let is_at_backfill = || jobs::live_jobs(&sim)[0].stage == JobStage::Backfill;
    promptly("the schema changes pass the dead worker", is_at_backfill).await;

    let first = sim.start(NodeRole::Worker).await;
    promptly("the new worker has work", || runs_a_subtask(&sim, &first)).await;
    // The ingest is throttled, so the worker is in the middle of it after this time.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(runs_a_subtask(&sim, &first));
    sim.stop(&first).await;
    assert!(!runs_a_subtask(&sim, &first), "the worker kept its claims");
    let second = sim.start(NodeRole::Worker).await;
    promptly("the next worker takes over", || runs_a_subtask(&sim, &second)).await;

    assert!(check::jobs_end(&sim).await);
    let job = jobs::finished_jobs(&sim).pop().expect("a finished job");
    assert_eq!((job.state, job.reorg.round), (JobState::Synced, 0));
    run::verdict(&sim).await;
}

#[test]
fn workers_join_stop_and_die_without_a_wait_for_their_leases() {
    for wakeups in [false, true] {
        let mut settings = Settings::still(2, 300);
        settings.node.lease = LEASE;
        settings.node.worker_scope = "workers";
        settings.node.wakeups = wakeups;
        let report = run_course(settings, Trace::No, course);
        assert!(report.passed(), "{report}");
    }
}
