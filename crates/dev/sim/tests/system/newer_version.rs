//! Tests tables whose definitions no node can read because a newer version wrote them, as happens during a
//! rolling upgrade.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ilmenite_alter::{AlterAction, JobSettings};
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{JobStage, JobState};
use ilmenite_sim::jobs::{self, finished_jobs, live_jobs};
use ilmenite_sim::node::Node;
use ilmenite_sim::run::{self, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::{dml, newer_version, table};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Checks that nodes reject access to an unreadable table with a transient error that names the table.
/// Clients and a running job must resume when the table becomes readable again.
#[test]
fn unreadable_table_is_reported_and_jobs_wait_for_it() {
    let mut settings = Settings::still(3, 300);
    settings.dml.clients = 4;
    let report = run_course(settings, Trace::Keep, |sim| async move {
        run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
        let mut clients = tokio::task::JoinSet::new();
        for me in 0..sim.settings.dml.clients {
            clients.spawn(dml::client(sim.clone(), me, me as u64));
        }
        let slow = JobSettings {
            max_write_speed_bytes: 500,
            ..jobs::plain_settings()
        };
        let add = AlterAction::AddIndex(table::index("i", &["b", "id"], true));
        let nodes = sim.nodes();
        let id = jobs::submit(&sim, &nodes[0], 0, table::alter("t0", vec![add]), slow, false).await;
        let id = id.expect("submitted");
        let job = || live_jobs(&sim).into_iter().find(|job| job.id == id);
        while job().expect("at work").stage != JobStage::Backfill {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        let visit = tokio::spawn(newer_version::visit(
            sim.clone(),
            0,
            Duration::from_secs(10),
            true,
        ));
        let unreadable =
            |node: &Arc<Node>| table::find(&node.catalog, "t0").is_some_and(|table| table.is_unreadable());
        while !nodes.iter().all(unreadable) {
            assert!(!visit.is_finished());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for node in &nodes {
            let view = node.catalog.view();
            let error = view.check_usable(view.table("test", "t0").expect("listed"));
            let error = error.expect_err("nobody knows what it is");
            let text = error.to_string();
            assert!(
                text.contains("'test.t0'") && text.contains("cannot be read"),
                "{text}"
            );
            assert_eq!(error.class(), ErrorClass::Transient);
        }
        // Wait for earlier transactions to finish, and then check that no further transaction commits.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let commits = || sim.commits.load(Ordering::Relaxed);
        let before = commits();
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(nodes.iter().all(unreadable) && before > 0);
        assert_eq!(commits(), before);
        assert!(job().is_some(), "the job ended without its table");

        visit.await.expect("it ends");
        while job().is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(commits() > before);
        let ended = finished_jobs(&sim)
            .into_iter()
            .find(|job| job.id == id)
            .expect("in the history");
        assert_eq!((ended.state, ended.record.error), (JobState::Synced, None));
        sim.writers_stop.cancel();
        while clients.join_next().await.is_some() {}
        run::verdict(&sim).await;
    });
    assert!(report.passed(), "{report}");
}
