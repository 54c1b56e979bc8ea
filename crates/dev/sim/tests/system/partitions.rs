//! Scripted scenarios for partitioned tables that depend on precise timing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::JobSettings;
use ilmenite_ddl::JobStage;
use ilmenite_sim::jobs::{self, live_jobs};
use ilmenite_sim::mutation::Mutation;
use ilmenite_sim::run::{self, Report, Trace, run_course};
use ilmenite_sim::settings::Settings;
use ilmenite_sim::sim::Sim;
use ilmenite_sim::table::{self, Change};
use ilmenite_store::{Transaction, TxnMode};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Updates a row's partitioning column `a`.
async fn update(sim: &Sim, id: i64, a: i64) {
    let nodes = sim.nodes();
    let table = table::find(&nodes[0].catalog, "t0").expect("a table");
    let mut txn = Transaction::begin(&sim.truth, TxnMode::Pessimistic)
        .await
        .expect("begun");
    let values = (Some(a), "x".to_owned());
    let change = Change::Update(id, values.clone());
    table::change(&sim.truth, &mut txn, &table, &change)
        .await
        .expect("written");
    txn.commit(Default::default()).await.expect("committed");
    sim.oracle
        .acknowledged(&BTreeMap::from([((0, id), Some(values))]));
}

/// While a unique index is being built, updates a row to the indexed value of a row in another partition, and
/// then changes it back. The build must repair the other row's index entry, which has the same key.
async fn visit(sim: Arc<Sim>) {
    run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
    let of = |id| {
        sim.oracle
            .possible((0, id))
            .pop()
            .flatten()
            .and_then(|values| values.0)
    };
    let mut known = (0..300).step_by(2).filter_map(|id| Some((id, of(id)?)));
    let (guest, own) = known.next().expect("a row");
    let (_, hosts) = known
        .find(|(_, a)| a % 3 != own % 3)
        .expect("one of another partition");
    let nodes = sim.nodes();
    let table = table::find(&nodes[0].catalog, "t0").expect("a table");
    let index = table::index_on(&table, table::index("u", &["a"], true));
    let slow = JobSettings {
        max_write_speed_bytes: 500,
        ..jobs::plain_settings()
    };
    let statement = table::alter("t0", vec![index]);
    let id = jobs::submit(&sim, &nodes[0], 0, statement, slow, false)
        .await
        .expect("submitted");
    let job = |id| live_jobs(&sim).into_iter().find(|job| job.id == id);
    while job(id).is_some_and(|job| job.stage != JobStage::Backfill) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    update(&sim, guest, hosts).await;
    update(&sim, guest, own).await;
    while job(id).is_some() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    run::verdict(&sim).await;
}

fn visited(mutation: Option<Mutation>) -> Report {
    let mut settings = Settings::still(2, 300);
    settings.divided = true;
    settings.mutation = mutation;
    run_course(settings, Trace::Keep, visit)
}

/// Guards against a global index losing an entry when rows in two partitions temporarily have the same key.
#[test]
fn row_moved_between_partitions_during_a_build_is_reconciled() {
    let report = visited(None);
    assert!(report.passed(), "{report}");
    let report = visited(Some(Mutation::MovesForgotten));
    assert!(!report.passed(), "nobody noticed that moves were not noted");
}
