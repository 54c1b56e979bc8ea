//! Scripted regression tests for bugs that random seeds exposed. Each test fails without its fix.

mod failover;
mod planted_bugs;
mod rare_branches;
mod registered_kinds;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlError};
use ilmenite_catalog::NodeRole;
use ilmenite_ddl::{Job, JobStage, JobState};
use ilmenite_sim::bucket_state::BucketFault;
use ilmenite_sim::jobs::{self, finished_jobs, live_jobs};
use ilmenite_sim::link::Target;
use ilmenite_sim::node::Node;
use ilmenite_sim::run::{self, Report, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::table;
use ilmenite_sim::world::SimCommitFault;
use ilmenite_testkit::by_tier;
use rand::SeedableRng;
use rand::rngs::StdRng;

fn course<F: Future<Output = ()>>(settings: Settings, course: impl FnOnce(Arc<Sim>) -> F) -> Report {
    let report = run_course(settings, Trace::Keep, |sim| async move {
        run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
        course(sim.clone()).await;
        run::verdict(&sim).await;
    });
    assert!(
        report.passed(),
        "{report}{}",
        report.lines[report.lines.len().saturating_sub(60)..].join("\n")
    );
    report
}

fn add_index(name: &str, unique: bool) -> ilmenite_alter::DdlStatement {
    table::alter(
        "t0",
        vec![AlterAction::AddIndex(table::index(name, &["b", "id"], unique))],
    )
}

async fn submit(sim: &Arc<Sim>, node: &Node, unique: bool, settings: ilmenite_alter::JobSettings) -> i64 {
    jobs::submit(sim, node, 0, add_index("i", unique), settings, false)
        .await
        .expect("submitted")
}

/// Returns job settings that throttle the build enough for a test to interfere with it.
fn slow() -> ilmenite_alter::JobSettings {
    ilmenite_alter::JobSettings {
        max_write_speed_bytes: 500,
        ..jobs::plain_settings()
    }
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..60_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("it never came to that: {what}");
}

fn live(sim: &Sim, id: i64) -> Option<Job> {
    live_jobs(sim).into_iter().find(|job| job.id == id)
}

async fn at_stage(sim: &Arc<Sim>, id: i64, stage: JobStage) {
    until(&format!("{stage:?}"), || {
        live(sim, id).is_some_and(|job| job.stage == stage)
    })
    .await;
}

async fn ended(sim: &Arc<Sim>, id: i64) -> Job {
    until("the job's end", || live(sim, id).is_none()).await;
    finished_jobs(sim)
        .into_iter()
        .find(|job| job.id == id)
        .expect("in the history")
}

async fn synced(sim: &Arc<Sim>, id: i64) {
    let job = ended(sim, id).await;
    assert_eq!((job.state, job.record.error), (JobState::Synced, None));
}

fn owner(sim: &Sim) -> Arc<Node> {
    let nodes = sim.nodes();
    nodes
        .into_iter()
        .find(|n| n.catalog.owner_term().is_some() && !n.link.is_frozen())
        .expect("an owner")
}

/// Checks that a job completes when commits of any kind of DDL or task metadata are lost, delayed or
/// unacknowledged. Guards against a lost schema version acknowledgement stalling the job.
#[test]
fn lost_or_delayed_commits_do_not_fail_a_job() {
    for (nth, prefix) in [
        "i/mdl/",
        "i/sync/",
        "i/task/t/",
        "i/task/s/",
        "i/task/o/",
        "i/task/q/",
        "i/task/n/",
        "i/ddl/job/",
        "i/node/",
    ]
    .into_iter()
    .enumerate()
    {
        let mishaps = [
            SimCommitFault::ReplyLost,
            SimCommitFault::Lost,
            SimCommitFault::Late(Duration::from_secs(1)),
        ];
        // The fast tier gives each kind of metadata one of the faults.
        for mishap in mishaps.into_iter().cycle().skip(nth).take(by_tier(1, 3)) {
            course(Settings::still(3, 300), |sim| async move {
                let node = owner(&sim);
                sim.world.plan_mishap(prefix.as_bytes(), 3, mishap);
                let mut submitted = None;
                while submitted.is_none() {
                    submitted = jobs::submit(
                        &sim,
                        &node,
                        0,
                        add_index("i", true),
                        jobs::plain_settings(),
                        false,
                    )
                    .await;
                }
                let id = submitted.expect("submitted");
                synced(&sim, id).await;
                // Check that a retried submission did not create a second job.
                let adds = finished_jobs(&sim).iter().filter(|job| job.is_reorg()).count();
                assert_eq!(adds, 1);
            });
        }
    }
}

/// Guards against a pause or cancel waiting for a subtask that is assigned to a node which is not running it.
#[test]
fn unacknowledged_subtask_claim_does_not_block_pause_or_cancel() {
    for pauses in [true, false] {
        course(Settings::still(1, 300), |sim| async move {
            let node = owner(&sim);
            let id = submit(&sim, &node, false, slow()).await;
            at_stage(&sim, id, JobStage::Backfill).await;
            // Lose the reply to the commit with which the node claims a subtask. The store records the claim,
            // but the node never learns that it succeeded.
            sim.world.plan_mishap(b"i/task/s/", 2, SimCommitFault::ReplyLost);
            until("a claim", || {
                let rows = sim.world.pairs(b"i/task/s/");
                rows.iter()
                    .any(|(_, row)| row.windows(9).any(|w| w == b"\"running\""))
            })
            .await;
            if pauses {
                let paused = node.ddl.pause(&[id]).await;
                assert!(paused[0].1.is_ok(), "{paused:?}");
                until("paused", || {
                    live(&sim, id).is_some_and(|job| job.state == JobState::Paused)
                })
                .await;
                node.ddl.resume(&[id]).await;
                synced(&sim, id).await;
            } else {
                jobs::cancel(&sim, &node, id).await.expect("taken on");
                assert_eq!(ended(&sim, id).await.error, Some(DdlError::JobCancelled));
            }
        });
    }
}

#[test]
fn next_job_waits_for_the_schema_version_of_a_job_cancelled_early() {
    course(Settings::still(3, 10), |sim| async move {
        let node = owner(&sim);
        let other = sim
            .nodes()
            .into_iter()
            .find(|n| n.number != node.number)
            .expect("another");
        // The other node stops acknowledging schema versions for a while, but its lease remains valid.
        let id = submit(&sim, &node, false, jobs::plain_settings()).await;
        at_stage(&sim, id, JobStage::DeleteOnly).await;
        other.catalog.refresh().await.expect("refreshed");
        other.link.cut(Target::Store, true);
        jobs::cancel(&sim, &node, id).await.expect("taken on");
        ended(&sim, id).await;
        let next = jobs::submit(
            &sim,
            &node,
            0,
            add_index("next", false),
            jobs::plain_settings(),
            false,
        )
        .await
        .expect("submitted");
        tokio::time::sleep(Duration::from_secs(2)).await;
        other.link.cut(Target::Store, false);
        synced(&sim, next).await;
    });
}

/// Checks that store errors during a cancellation are retried with backoff. The cancellation must not get
/// stuck, and the job's final error must not change.
#[test]
fn errors_during_cancel_are_retried_and_keep_the_cancel_reason() {
    let mut settings = Settings::still(2, 300);
    settings.rates.error = 0.15;
    course(settings, |sim| async move {
        let node = owner(&sim);
        for _ in 0..ilmenite_testkit::rounds(2, 8) {
            let id = submit(&sim, &node, false, slow()).await;
            at_stage(&sim, id, JobStage::Backfill).await;
            jobs::cancel(&sim, &node, id).await.expect("taken on");
            *sim.world.rates.lock() = sim.settings.rates;
            for _ in 0..20_000 {
                let Some(job) = live(&sim, id) else { break };
                if let Some(retry) = job.record.retry.filter(|retry| retry.attempts >= 6) {
                    // The five backoffs before the sixth attempt last at least 50, 100, 200, 400 and 800 ms.
                    let took_ms = ilmenite_base::clock::wall_ms() - retry.since_ms;
                    assert!(took_ms > 1500, "{} attempts within {took_ms} ms", retry.attempts);
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            *sim.world.rates.lock() = Default::default();
            assert_eq!(ended(&sim, id).await.error, Some(DdlError::JobCancelled));
        }
    });
}

/// Guards against leaking objects that were missing from the listing when the job cleaned up.
#[test]
fn objects_listed_late_are_cleaned_up() {
    course(Settings::still(2, 300), |sim| async move {
        let node = owner(&sim);
        sim.world.objects.lock().set_fault(BucketFault::ListingLag);
        let id = submit(&sim, &node, false, jobs::plain_settings()).await;
        synced(&sim, id).await;
        assert!(!sim.world.objects.lock().objects.is_empty(), "nothing was missed");
        sim.world.objects.lock().set_fault(BucketFault::None);
    });
}

/// Guards against leaking objects that a frozen node uploads after the job has finished.
#[test]
fn objects_uploaded_by_a_thawed_node_are_cleaned_up() {
    let mut settings = Settings::still(3, 300);
    settings.rates.object_slow = 1.0;
    settings.rates.slow_max_ms = 400;
    course(settings, |sim| async move {
        let sleeper = owner(&sim);
        *sim.world.rates.lock() = sim.settings.rates;
        let id = submit(&sim, &sleeper, false, jobs::plain_settings()).await;
        at_stage(&sim, id, JobStage::Backfill).await;
        until("an object", || !sim.world.objects.lock().objects.is_empty()).await;
        sleeper.link.freeze(true);
        synced(&sim, id).await;
        sleeper.link.thaw();
        // Wait for the upload that the node was about to make when it froze.
        until("an object", || !sim.world.objects.lock().objects.is_empty()).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
}

#[test]
fn gc_hold_registered_after_its_job_ended_is_released() {
    course(Settings::still(2, 10), |sim| async move {
        let hold = ilmenite_store::GcHold {
            id: "ddl/77/1".into(),
            ts: ilmenite_store::Timestamp(1),
        };
        // Simulate a former DDL owner that froze just before it protected its job's snapshot from garbage
        // collection, and that registers this GC hold after the job has ended.
        sim.truth.set_gc_hold(hold).await.expect("held");
    });
}

/// Guards against a job failing after a network partition because of its own node's stale lock or a cancelled
/// request.
#[test]
fn repeated_store_partitions_do_not_fail_a_job() {
    course(Settings::still(1, 300), |sim| async move {
        let node = owner(&sim);
        let id = submit(&sim, &node, false, slow()).await;
        at_stage(&sim, id, JobStage::Backfill).await;
        for _ in 0..2 {
            until("a subtask at work", || node_works(&sim)).await;
            node.link.cut(Target::Store, true);
            tokio::time::sleep(Duration::from_secs(3)).await;
            node.link.cut(Target::Store, false);
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        synced(&sim, id).await;
    });
}

fn node_works(sim: &Sim) -> bool {
    let rows = sim.world.pairs(b"i/task/s/");
    rows.iter()
        .any(|(_, row)| row.windows(9).any(|w| w == b"\"running\""))
}

#[test]
fn a_job_that_fails_while_it_is_paused_ends_with_its_error() {
    let mut settings = Settings::still(2, 300);
    settings.enabled_faults.object_refusals = true;
    course(settings, |sim| async move {
        let node = owner(&sim);
        let duplicates = table::alter("t0", vec![AlterAction::AddIndex(table::index("i", &["b"], true))]);
        let settings = jobs::plain_settings();
        let id = jobs::submit(&sim, &node, 0, duplicates, settings, false)
            .await
            .expect("submitted");
        let reverting = || {
            let rows = sim.world.pairs(b"i/task/t/");
            rows.iter()
                .any(|(_, row)| row.windows(11).any(|w| w == b"\"reverting\""))
        };
        until("an object", || !sim.world.objects.lock().objects.is_empty()).await;
        sim.world.objects.lock().set_fault(BucketFault::NoDelete);
        until("the task fails", reverting).await;
        let paused = node.ddl.pause(&[id]).await;
        assert!(paused[0].1.is_ok(), "{paused:?}");
        tokio::time::sleep(Duration::from_secs(1)).await;
        sim.world.objects.lock().set_fault(BucketFault::None);
        let job = ended(&sim, id).await;
        assert_eq!(job.record.error.map(|e| e.code()), Some(1062));
    });
}

#[test]
fn long_object_store_outage_rolls_back_the_job_and_leaks_nothing() {
    let mut settings = Settings::still(2, 300);
    settings.enabled_faults.object_refusals = true;
    course(settings, |sim| async move {
        let node = owner(&sim);
        let id = submit(&sim, &node, false, jobs::plain_settings()).await;
        until("an object", || !sim.world.objects.lock().objects.is_empty()).await;
        sim.world.objects.lock().set_fault(BucketFault::Down);
        let began = tokio::time::Instant::now();
        while live(&sim, id).is_some() {
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert!(
                began.elapsed() < Duration::from_secs(3600),
                "no end: {:?}",
                live(&sim, id)
            );
        }
        let job = ended(&sim, id).await;
        assert_eq!(job.state, JobState::RollbackDone);
        assert!(!sim.world.objects.lock().objects.is_empty());
        sim.world.objects.lock().set_fault(BucketFault::None);
    });
}

#[test]
fn a_job_that_is_paused_and_resumed_in_the_queue_keeps_its_place() {
    course(Settings::still(2, 300), |sim| async move {
        let node = owner(&sim);
        let very_slow = ilmenite_alter::JobSettings {
            max_write_speed_bytes: 100,
            ..jobs::plain_settings()
        };
        let first = submit(&sim, &node, false, very_slow).await;
        at_stage(&sim, first, JobStage::Backfill).await;
        let second = jobs::submit(&sim, &node, 0, add_index("second", false), slow(), false)
            .await
            .expect("submitted");
        let row = [&b"i/ddl/job/"[..], &(second as u64).to_be_bytes()].concat();
        for _ in 0..30 {
            let paused = node.ddl.pause(&[second]).await;
            assert!(paused[0].1.is_ok(), "{paused:?}");
            // Lose the reply to the next write of the job's record. The DDL worker then does not know that it
            // has paused the job, and processes the job again.
            sim.world.plan_mishap(&row, 1, SimCommitFault::ReplyLost);
            while node.ddl.resume(&[second]).await[0].1.is_err() {}
            tokio::time::sleep(Duration::from_millis(20)).await;
            let (job, before) = (live(&sim, second).expect("alive"), live(&sim, first));
            assert!(before.is_some(), "the first has ended too soon for this");
            assert_eq!(job.stage, JobStage::Begin, "out of turn");
        }
        let unthrottled = ilmenite_alter::JobChange {
            concurrency: None,
            batch_size: None,
            max_write_speed_bytes: Some(0),
        };
        node.ddl.alter(first, unthrottled).await.expect("altered");
        synced(&sim, first).await;
        synced(&sim, second).await;
    });
}

#[test]
fn schema_change_waits_for_a_delayed_commit() {
    course(Settings::still(2, 10), |sim| async move {
        let first = owner(&sim);
        let node = sim
            .nodes()
            .into_iter()
            .find(|n| n.number != first.number)
            .expect("another");
        let mut pins = node.catalog.pins(1, "root");
        let table = table::pin(&node.catalog, &mut pins, "t0").expect("there");
        let mut txn = ilmenite_store::Transaction::begin(&node.store, ilmenite_store::TxnMode::Pessimistic)
            .await
            .expect("begun");
        let start_ts = txn.start_ts();
        let change = table::Change::Insert(5_000_000, (Some(1), "x".into()));
        table::change(&node.store, &mut txn, &table, &change)
            .await
            .expect("written");
        sim.world.expect_versions(start_ts, std::slice::from_ref(&table));
        sim.world
            .plan_mishap(b"t", 1, SimCommitFault::Late(Duration::from_secs(3)));
        let options = pins.commit_options().expect("live");
        let committed = txn.commit(options).await;
        assert!(
            matches!(committed, Err(ilmenite_store::Error::Undetermined(_))),
            "{committed:?}"
        );
        // Make all store requests fail, so that the rollback after the commit with an unknown outcome fails
        // too.
        sim.world.rates.lock().error = 1.0;
        pins.linger(&node.store, start_ts, options.max_commit_ts);
        pins.clear();
        tokio::time::sleep(Duration::from_millis(300)).await;
        sim.world.rates.lock().error = 0.0;
        let possible = std::collections::BTreeMap::from([((0, 5_000_000), Some((Some(1), "x".to_owned())))]);
        sim.oracle.unknown(&possible);
        let id = submit(&sim, &first, false, jobs::plain_settings()).await;
        synced(&sim, id).await;
        tokio::time::sleep(Duration::from_secs(4)).await;
    });
}

/// Checks that a duplicate is detected when different subtasks read the two rows.
#[test]
fn a_duplicate_across_subtasks_is_found() {
    course(Settings::still(2, 300), |sim| async move {
        let node = owner(&sim);
        let table = table::find(&node.catalog, "t0").expect("there");
        let (mut txn, mut written) = (
            ilmenite_store::Transaction::begin(&sim.truth, ilmenite_store::TxnMode::Pessimistic)
                .await
                .expect("begun"),
            std::collections::BTreeMap::new(),
        );
        for id in [-5, 5_000_000] {
            let values = (Some(-7), "x".to_owned());
            let change = table::Change::Insert(id, values.clone());
            table::change(&sim.truth, &mut txn, &table, &change)
                .await
                .expect("written");
            written.insert((0, id), Some(values));
        }
        txn.commit(Default::default()).await.expect("committed");
        sim.oracle.acknowledged(&written);
        let unique = table::alter("t0", vec![AlterAction::AddIndex(table::index("u", &["a"], true))]);
        let id = jobs::submit(&sim, &node, 0, unique, jobs::plain_settings(), false)
            .await
            .expect("submitted");
        let mut reads = 0;
        until("the job's end", || {
            reads = reads.max(sim.world.pairs(b"i/task/s/").len());
            live(&sim, id).is_none()
        })
        .await;
        assert!(reads > 1, "one subtask read all of it");
        let error = ended(&sim, id).await.record.error.expect("a duplicate");
        assert_eq!(error.to_string(), "Duplicate entry '-7' for key 't0.u'");
    });
}

/// Kills nodes during ingestion and makes ingests fail partway. Entries that are ingested twice must not be
/// reported as duplicates.
#[test]
fn reingested_entries_are_not_reported_as_duplicates() {
    let mut settings = Settings::still(3, 300);
    settings.rates.partial_ingest = 0.5;
    course(settings, |sim| async move {
        let id = submit(&sim, &owner(&sim), true, slow()).await;
        at_stage(&sim, id, JobStage::Backfill).await;
        sim.world.rates.lock().partial_ingest = 0.5;
        for _ in 0..3 {
            until("a subtask at work", || node_works(&sim)).await;
            tokio::time::sleep(Duration::from_millis(700)).await;
            let victim = sim.nodes().into_iter().next().expect("a node");
            sim.kill(&victim);
            sim.start(NodeRole::Sql).await;
        }
        *sim.world.rates.lock() = Default::default();
        synced(&sim, id).await;
    });
}
