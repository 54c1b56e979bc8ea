//! Tests that the work of schema changes grows at most in proportion to the number of partitions. The work is
//! counted as store operations and as allocated memory, which unlike time do not depend on the machine's
//! load.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{AlterAction, DdlStatement, JobSettings};
use ilmenite_catalog::Name;
use ilmenite_sim::link::StoreUsage;
use ilmenite_sim::run::{Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::table::{self, Change};
use ilmenite_sim::{heap, jobs};
use ilmenite_store::{Transaction, TxnMode};
use ilmenite_testkit::by_tier;

#[derive(Debug, Default, Clone, Copy)]
struct Cost {
    store: StoreUsage,
    allocated_bytes: u64,
}

/// Runs a statement on the only node, and waits until its obsolete key ranges are deleted.
async fn cost_of(sim: &Arc<Sim>, statement: DdlStatement, settings: JobSettings) -> Cost {
    let node = sim.nodes().remove(0);
    let (store, heap) = (node.link.usage(), heap::usage_of(node.number));
    let job = jobs::submit(sim, &node, 0, statement, settings, false).await;
    while !jobs::live_jobs(sim).is_empty() || !sim.world.pairs(b"i/ddl/delete_range/").is_empty() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let finished = jobs::finished_jobs(sim).pop().expect("a finished job");
    assert_eq!((Some(finished.id), finished.record.error), (job, None));
    Cost {
        store: node.link.usage().since(&store),
        allocated_bytes: heap::usage_of(node.number).allocated_bytes - heap.allocated_bytes,
    }
}

async fn insert_rows(sim: &Sim, count: u64) {
    let table = table::find(&sim.nodes()[0].catalog, "t0").expect("a table");
    for id in 0..count as i64 {
        let mut txn = Transaction::begin(&sim.truth, TxnMode::Optimistic)
            .await
            .expect("begun");
        let insert = Change::Insert(id, (Some(id), "x".into()));
        table::change(&sim.truth, &mut txn, &table, &insert)
            .await
            .expect("written");
        txn.commit(Default::default()).await.expect("committed");
    }
}

/// Returns the costs of adding a local index, of adding a unique index through object storage, and of
/// dropping the local index.
fn costs(partitions: u64, rows_each: u64) -> Vec<Cost> {
    let mut settings = Settings::still(1, 0);
    settings.node.memory_bytes = 64 << 20;
    let mut costs = Vec::new();
    let found = &mut costs;
    let course = |sim: Arc<Sim>| async move {
        sim.start(ilmenite_catalog::NodeRole::Sql).await;
        let create = table::create_partitioned_table("t0", partitions);
        cost_of(&sim, create, JobSettings::default()).await;
        insert_rows(&sim, partitions * rows_each).await;
        let drop = AlterAction::DropIndex {
            name: Name::new("local"),
            if_exists: false,
        };
        let add = |name, columns, unique| AlterAction::AddIndex(table::index(name, columns, unique));
        for (action, settings) in [
            (add("local", &["b"], false), JobSettings::default()),
            (add("unique", &["a"], true), jobs::plain_settings()),
            (drop, JobSettings::default()),
        ] {
            found.push(cost_of(&sim, table::alter("t0", vec![action]), settings).await);
        }
    };
    let report = heap::measure(|| run_course(settings, Trace::No, course));
    assert!(report.passed(), "{report}");
    costs
}

#[test]
fn ten_times_the_partitions_cost_at_most_twelve_times_the_work() {
    let (few, many) = by_tier((40, 400), (819, 8192));
    for rows_each in [0, 2] {
        let (small, large) = (costs(few, rows_each), costs(many, rows_each));
        for (small, large) in small.iter().zip(&large) {
            let text = format!("with {rows_each} rows in each partition: {small:?}, then {large:?}");
            println!("{text}");
            assert!(small.allocated_bytes > 0, "{text}");
            assert!(large.allocated_bytes <= 12 * small.allocated_bytes, "{text}");
            assert!(large.store.operations <= 12 * small.store.operations, "{text}");
        }
        // Dropping an index needs one request to delete each partition's entries, and no further one.
        let added_requests = large[2].store.requests - small[2].store.requests;
        assert!(
            added_requests < 2 * (many - few),
            "{:?}, then {:?}",
            small[2],
            large[2]
        );
    }
}
