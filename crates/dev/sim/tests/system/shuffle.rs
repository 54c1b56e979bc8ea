//! Tests index builds that shuffle entries directly to the sorting nodes, including recovery when shuffled
//! entries are lost.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, JobSettings};
use ilmenite_ddl::{Job, JobState};
use ilmenite_sim::node::Node;
use ilmenite_sim::run::{self, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::{jobs, table};
use rand::SeedableRng;
use rand::rngs::StdRng;

const ROWS: u64 = 300;

/// The subtask count and row count of each build step, by step name.
type Steps = BTreeMap<&'static str, (u32, u64)>;

/// Runs an index build with shuffling. `trouble` is called during ingestion with the DDL owner and the job
/// ID, and `check` receives the finished job.
fn build<F: Future<Output = ()>>(
    before: impl FnOnce(&Sim),
    trouble: impl FnOnce(Arc<Sim>, Arc<Node>, i64) -> F,
    check: impl FnOnce(Job, Steps),
) {
    let mut settings = Settings::still(3, ROWS as i64);
    settings.node.memory_bytes = 64 << 20;
    let report = run_course(settings, Trace::Keep, |sim| async move {
        run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
        let node = sim
            .nodes()
            .into_iter()
            .find(|node| node.catalog.owner_term().is_some())
            .unwrap();
        let index = AlterAction::AddIndex(table::index("i", &["b", "id"], true));
        let settings = JobSettings {
            shuffles: true,
            max_write_speed_bytes: 500,
            ..jobs::plain_settings()
        };
        before(&sim);
        let statement = table::alter("t0", vec![index]);
        let id = jobs::submit(&sim, &node, 0, statement, settings, false)
            .await
            .unwrap();
        let (mut trouble, mut steps) = (Some(trouble), Steps::new());
        while jobs::live_jobs(&sim).iter().any(|job| job.id == id) {
            let key = format!("ddl/backfill/{id}/0");
            if let Some(status) = node.tasks.get_by_key(&key).await.unwrap() {
                let planned = status.steps.iter().filter(|step| step.subtasks > 0);
                steps.extend(planned.map(|step| (step.name, (step.subtasks, step.progress.rows))));
                let ingesting = &status.steps[2];
                let all_are_claimed =
                    ingesting.running > 0 && ingesting.running + ingesting.succeeded == ingesting.subtasks;
                if let Some(trouble) = trouble.take_if(|_| all_are_claimed) {
                    trouble(sim.clone(), node.clone(), id).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(trouble.is_none(), "{steps:?}");
        let job = jobs::finished_jobs(&sim)
            .into_iter()
            .find(|job| job.id == id)
            .unwrap();
        assert_eq!(
            (job.state, &job.error, job.reorg.round),
            (JobState::Synced, &None, 0)
        );
        check(job, steps);
        run::verdict(&sim).await;
    });
    assert!(report.passed(), "{report}");
}

fn nothing_was_lost(job: Job, steps: Steps) {
    assert_eq!(
        steps.keys().copied().collect::<Vec<_>>(),
        ["read-index", "write&ingest"]
    );
    assert_eq!(steps["write&ingest"], (6, ROWS));
    assert_eq!(
        job.actual_cost.map(|taken| (taken.is_shuffled, taken.requests)),
        Some((true, 0))
    );
}

#[test]
fn shuffle_ingests_one_range_per_slot_without_object_requests() {
    build(|_| {}, |_, _, _| async {}, nothing_was_lost);
}

#[test]
fn pause_keeps_the_shuffled_entries() {
    let pause = |_, node: Arc<Node>, id| async move {
        node.ddl.pause(&[id]).await.remove(0).1.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        node.ddl.resume(&[id]).await.remove(0).1.unwrap();
    };
    build(|_| {}, pause, nothing_was_lost);
}

#[test]
fn only_a_dead_nodes_ranges_are_rebuilt_through_run_files() {
    let kill = |sim: Arc<Sim>, node: Arc<Node>, _| async move {
        sim.kill(
            sim.nodes()
                .iter()
                .find(|other| other.number != node.number)
                .unwrap(),
        );
    };
    build(
        |_| {},
        kill,
        |job, steps| {
            assert_eq!(steps["read-lost"], steps["read-index"]);
            assert!(
                (ROWS / 6..ROWS / 2).contains(&steps["ingest-lost"].1),
                "{steps:?}"
            );
            assert!(job.actual_cost.unwrap().objects > 0);
        },
    );
}

#[test]
fn unreachable_nodes_ranges_are_rebuilt_through_run_files() {
    let deafen = |sim: &Sim| drop(sim.world.listeners.lock().pop_last());
    build(
        deafen,
        |_, _, _| async {},
        |_, steps| {
            assert_eq!(steps["write&ingest"].1 + steps["ingest-lost"].1, ROWS);
        },
    );
}
