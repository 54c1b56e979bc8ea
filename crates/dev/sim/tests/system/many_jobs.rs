//! Tests that a job's cost does not grow with the number of earlier jobs, and that concurrent submissions get
//! distinct jobs.

use std::sync::Arc;

use ilmenite_alter::{AlterAction, DdlStatement, JobSettings, TableName};
use ilmenite_sim::run::{self, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::world::SimCommitFault;
use ilmenite_sim::{check, jobs, table};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Creates, truncates and drops a table `count` times. Returns the median number of deleted rows that scans
/// skipped per round. The median excludes periodic background scans, which affect only a few rounds.
async fn rounds(sim: &Arc<Sim>, count: usize) -> u64 {
    let (nodes, name) = (sim.nodes(), TableName::new("test", "x"));
    let skipped = || {
        nodes
            .iter()
            .map(|node| node.link.usage().rows_skipped)
            .sum::<u64>()
    };
    let mut passed: Vec<u64> = Vec::new();
    for node in nodes.iter().cycle().take(count) {
        let before = skipped();
        let statements = [
            table::create_table("x", false),
            DdlStatement::TruncateTable { table: name.clone() },
            DdlStatement::DropTables {
                tables: vec![name.clone()],
                if_exists: false,
                temporary: false,
            },
        ];
        for statement in statements {
            jobs::submit(sim, node, 0, statement, JobSettings::default(), true)
                .await
                .expect("submitted");
        }
        passed.push(skipped() - before);
    }
    passed.sort_unstable();
    passed[count / 2]
}

async fn course(sim: Arc<Sim>) {
    run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
    // This index build postpones its completion, so it stays at the head of the job queue throughout the
    // test.
    let index = AlterAction::AddIndex(table::index("i", &["a"], false));
    let postponed = JobSettings {
        postpones: true,
        ..jobs::plain_settings()
    };
    let (nodes, statement) = (sim.nodes(), table::alter("t0", vec![index]));
    jobs::submit(&sim, &nodes[0], 0, statement, postponed, true)
        .await
        .expect("submitted");
    let early = rounds(&sim, 15).await;
    rounds(&sim, 100).await;
    let late = rounds(&sim, 15).await;
    assert!(late <= early * 3 / 2 + 20, "{early} at first, {late} later");
    assert_eq!(jobs::live_jobs(&sim).len(), 1);
    assert!(check::jobs_end(&sim).await);
    assert!(jobs::finished_jobs(&sim).iter().all(|job| job.error.is_none()));
    run::verdict(&sim).await;
}

#[test]
fn job_scans_do_not_slow_down_with_earlier_jobs_tombstones() {
    for nodes in [1, 3] {
        let report = run_course(Settings::still(nodes, 10), Trace::No, course);
        assert!(report.passed(), "{report}");
    }
}

async fn two_at_once(sim: Arc<Sim>) {
    run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
    let nodes = sim.nodes();
    let submit = |at: usize| {
        let statement = DdlStatement::DropTables {
            tables: vec![TableName::new("test", "x")],
            if_exists: true,
            temporary: false,
        };
        jobs::submit(&sim, &nodes[at], at, statement, JobSettings::default(), true)
    };
    for _ in 0..10 {
        sim.world.plan_mishap(b"i/ddl/job/", 1, SimCommitFault::Lost);
        let (one, other) = tokio::join!(submit(0), submit(1));
        assert_ne!(one.expect("submitted"), other.expect("submitted"));
    }
    run::verdict(&sim).await;
}

#[test]
fn lost_submission_does_not_adopt_another_job_with_the_same_id() {
    let report = run_course(Settings::still(2, 10), Trace::No, two_at_once);
    assert!(report.passed(), "{report}");
}
