//! Scenarios for branches that very few random seeds reach. Each asserts that it reached its mark.

use ilmenite_alter::{DdlStatement, PartitionChange, TableName};
use ilmenite_sim::{check, newer_version};

use super::*;

#[track_caller]
fn assert_reached(report: &Report, mark: &str) {
    assert!(report.marks.contains(mark), "reached only {:?}", report.marks);
}

async fn assert_succeeds(sim: &Sim, id: i64) {
    until("the job's end", || live(sim, id).is_none()).await;
    let job = finished_jobs(sim).into_iter().find(|job| job.id == id);
    let job = job.expect("the job is in the history");
    assert_eq!((job.state, job.record.error), (JobState::Synced, None));
}

/// Guards against a "snapshot too old" error rolling back a job instead of being retried.
#[test]
fn job_whose_snapshot_is_garbage_collected_is_retried() {
    let report = course(Settings::still(1, 100), |sim| async move {
        let id = submit(&sim, &sim.nodes()[0], true, jobs::plain_settings()).await;
        // Without a life time, garbage collection overtakes every read that no transaction or hold protects.
        for _ in 0..500 {
            let now_ms = sim.world.log.now_ms();
            sim.world.core.lock().collect_garbage(now_ms, Duration::ZERO);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_succeeds(&sim, id).await;
    });
    assert_reached(&report, "job reads a snapshot that is too old");
}

/// Guards against a node treating a table with an unparsable definition as having no indexes, which leaves a
/// truncated partition's entries in a global index.
#[test]
fn truncated_partition_leaves_a_global_index_although_the_table_was_unreadable() {
    let mut settings = Settings::still(1, 100);
    settings.divided = true;
    let report = course(settings, |sim| async move {
        let node = &sim.nodes()[0];
        let run = async |statement| {
            let id = jobs::submit(&sim, node, 0, statement, jobs::plain_settings(), false).await;
            id.expect("submitted")
        };
        let definition = table::find(&node.catalog, "t0").expect("a table");
        let index = table::index_on(&definition, table::index("g", &["b", "id"], true));
        assert_succeeds(&sim, run(table::alter("t0", vec![index])).await).await;

        let partitions = &definition.partition.as_ref().expect("partitions").definitions;
        let id = run(DdlStatement::AlterPartitions {
            table: TableName::new("test", "t0"),
            change: PartitionChange::Truncate(vec![partitions[0].name.clone()]),
            indexes: Vec::new(),
        })
        .await;
        at_stage(&sim, id, JobStage::Dropping).await;
        // The table becomes unreadable while no node runs, so the next owner starts the cleanup with it.
        sim.kill(node);
        tokio::time::sleep(settings.node.lease * 2).await;
        let unreadable = tokio::spawn(newer_version::visit(
            sim.clone(),
            0,
            Duration::from_secs(10),
            false,
        ));
        tokio::time::sleep(Duration::from_secs(1)).await;
        sim.start(NodeRole::Sql).await;
        unreadable.await.expect("the table becomes readable");
        assert_succeeds(&sim, id).await;
    });
    assert_reached(&report, "global index cleanup finds its table unreadable");
}

/// Guards against running the final checks before the only node has reloaded a table definition that it could
/// not read. No job is left to wait for, so the checks could start immediately.
#[test]
fn final_checks_wait_until_the_node_has_reloaded_an_unreadable_table() {
    let report = course(Settings::still(1, 100), |sim| async move {
        newer_version::visit(sim.clone(), 0, Duration::from_secs(3), false).await;
        check::nodes_come_back(&sim).await;
    });
    assert_reached(&report, "final checks wait for an unreadable table");
}
