//! One scenario for each deliberate bug. It passes without the bug, and reports the expected kind of violation with it.

use std::collections::BTreeMap;

use ilmenite_alter::{DdlStatement, JobSettings, PartitionChange, TableName, VerifyLevel};
use ilmenite_sim::mutation::Mutation;
use ilmenite_sim::table::Change;
use ilmenite_sim::{dml, newer_version};
use ilmenite_store::{Transaction, TxnMode};

use super::*;

fn assert_detects(
    mutation: Mutation,
    violation: &str,
    settings: Settings,
    scenario: impl AsyncFn(&Arc<Sim>),
) {
    let run = |mutation| {
        let mut settings = Settings { mutation, ..settings };
        settings.node.mutation = mutation;
        run_course(settings, Trace::No, async |sim| {
            run::setup(&sim, &mut StdRng::seed_from_u64(1)).await;
            scenario(&sim).await;
            run::verdict(&sim).await;
        })
    };
    let sound = run(None);
    assert!(sound.passed(), "{sound}");
    let broken = run(Some(mutation));
    let is_detected = broken.violations.iter().any(|found| found.starts_with(violation));
    assert!(is_detected, "expected {violation}: {broken}");
}

/// Returns settings with which a wrong index is published, so that only the simulation's own checks can find it.
fn unverified(settings: JobSettings) -> JobSettings {
    JobSettings {
        verify: VerifyLevel::Off,
        ..settings
    }
}

fn partitioned(nodes: usize, rows: i64) -> Settings {
    Settings {
        divided: true,
        ..Settings::still(nodes, rows)
    }
}

async fn start(sim: &Arc<Sim>, statement: DdlStatement, settings: JobSettings) -> i64 {
    let id = jobs::submit(sim, &owner(sim), 0, statement, settings, false).await;
    id.expect("submitted")
}

/// Starts a slow build of a unique index on `a`, and waits until it has taken its snapshot.
async fn start_unique_build(sim: &Arc<Sim>) -> i64 {
    let table = table::find(&owner(sim).catalog, "t0").expect("a table");
    let index = table::index_on(&table, table::index("u", &["a"], true));
    let id = start(sim, table::alter("t0", vec![index]), unverified(slow())).await;
    at_stage(sim, id, JobStage::Backfill).await;
    owner(sim).catalog.refresh().await.expect("refreshed");
    id
}

/// Returns the id and the value of `a` of two rows that are in different partitions, if the table has any.
fn two_rows(sim: &Sim) -> [(i64, i64); 2] {
    let row = |id| Some((id, sim.oracle.possible((0, id)).pop()??.0?));
    let mut rows = (0..300).step_by(2).filter_map(row);
    let first = rows.next().expect("a row");
    [
        first,
        rows.find(|(_, a)| a % 3 != first.1 % 3).expect("another row"),
    ]
}

/// Sets a row's `a` in a transaction of its own. With `is_undone`, the transaction commits only its locks.
async fn update(sim: &Sim, id: i64, a: i64, is_undone: bool) {
    let (node, values) = (owner(sim), (Some(a), "x".to_owned()));
    let table = table::find(&node.catalog, "t0").expect("a table");
    let mut txn = Transaction::begin(&sim.truth, TxnMode::Pessimistic)
        .await
        .expect("begun");
    let savepoint = txn.savepoint();
    let change = Change::Update(id, values.clone());
    table::change(&sim.truth, &mut txn, &table, &change)
        .await
        .expect("written");
    if is_undone {
        txn.rollback_to(savepoint);
        // A transaction without a write commits nothing.
        txn.put("i/planted", "", ilmenite_store::Check::None)
            .expect("written");
    } else {
        sim.oracle
            .acknowledged(&BTreeMap::from([((0, id), Some(values))]));
    }
    ilmenite_table::write_locked_keys(&mut txn, &node.catalog, &[table])
        .await
        .expect("protected");
    txn.commit(Default::default()).await.expect("committed");
}

/// Gives a row the key of another one during a unique build, and changes it back. The second change deletes the other
/// row's entry, which the build must restore.
async fn borrow_a_key(sim: &Arc<Sim>) {
    let [(row, own), (_, borrowed)] = two_rows(sim);
    let id = start_unique_build(sim).await;
    update(sim, row, borrowed, false).await;
    update(sim, row, own, false).await;
    ended(sim, id).await;
}

#[test]
fn skipped_reconciliation_is_detected() {
    assert_detects(
        Mutation::NoReconcile,
        "WRONG INDEX",
        Settings::still(2, 300),
        borrow_a_key,
    );
}

#[test]
fn unnoted_move_between_partitions_is_detected() {
    assert_detects(
        Mutation::MovesForgotten,
        "WRONG INDEX",
        partitioned(2, 300),
        borrow_a_key,
    );
}

#[test]
fn lock_record_above_an_ingested_entry_is_detected() {
    // Only an odd seed imitates TiKV's Lock records.
    let settings = Settings {
        seed: 1,
        ..Settings::still(2, 300)
    };
    assert_detects(Mutation::LockRecordsLeft, "WRONG INDEX", settings, async |sim| {
        let [(row, _), (_, locked)] = two_rows(sim);
        let id = start_unique_build(sim).await;
        update(sim, row, locked, true).await;
        ended(sim, id).await;
    });
}

/// A write that depends on a job's earlier row reaches the store after the job has ended.
#[test]
fn unfenced_write_is_detected() {
    assert_detects(
        Mutation::NoFencing,
        "NOT CLEANED UP",
        Settings::still(1, 10),
        async |sim| {
            let node = owner(sim);
            let id = start(sim, add_index("i", false), jobs::plain_settings()).await;
            at_stage(sim, id, JobStage::Backfill).await;
            let (key, row) = sim.world.pairs(b"i/ddl/job/").remove(0);
            let mut paused: Job = serde_json::from_slice(&row).expect("a job");
            paused.state = JobState::Paused;
            ended(sim, id).await;
            let mut txn = Transaction::begin(&node.store, TxnMode::Optimistic)
                .await
                .expect("begun");
            txn.require(key.clone(), Some(row));
            let paused = serde_json::to_vec(&paused).expect("encoded");
            txn.put(key, paused, ilmenite_store::Check::None)
                .expect("written");
            drop(txn.commit(Default::default()).await);
        },
    );
}

/// A node freezes just before a commit, and thaws after the others have built an index without it.
#[test]
fn commit_after_the_lease_is_detected() {
    assert_detects(
        Mutation::NoLeaseCheck,
        "WRONG INDEX",
        Settings::still(2, 10),
        async |sim| {
            let first = owner(sim);
            let node = sim.nodes().into_iter().find(|node| node.number != first.number);
            let node = node.expect("another node");
            let mut pins = node.catalog.pins(1, "root");
            let table = table::pin(&node.catalog, &mut pins, "t0").expect("a table");
            let mut txn = Transaction::begin(&sim.truth, TxnMode::Optimistic)
                .await
                .expect("begun");
            let values = (Some(1), "x".to_owned());
            let change = Change::Insert(5_000_000, values.clone());
            table::change(&sim.truth, &mut txn, &table, &change)
                .await
                .expect("written");
            sim.oracle
                .unknown(&BTreeMap::from([((0, 5_000_000), Some(values))]));
            let options = pins.commit_options().expect("a lease");
            node.link.freeze(true);
            ended(
                sim,
                start(sim, add_index("i", false), jobs::plain_settings()).await,
            )
            .await;
            drop(txn.commit(options).await);
            pins.clear();
            node.link.thaw();
        },
    );
}

/// Store errors interrupt the planning of builds. A plan must cover the whole table or fail.
#[test]
fn error_taken_for_an_empty_table_is_detected() {
    assert_detects(
        Mutation::ErrorIsEmpty,
        "WRONG INDEX",
        Settings::still(2, 300),
        async |sim| {
            for n in 0..12 {
                let statement = add_index(&format!("i{n}"), n % 2 == 0);
                let id = start(sim, statement, unverified(jobs::plain_settings())).await;
                at_stage(sim, id, JobStage::WriteOnly).await;
                sim.world.rates.lock().error = 0.1;
                until("a plan", || {
                    !sim.world.pairs(b"i/task/s/").is_empty() || live(sim, id).is_none()
                })
                .await;
                *sim.world.rates.lock() = Default::default();
                synced(sim, id).await;
            }
        },
    );
}

#[test]
fn unread_range_is_detected() {
    assert_detects(
        Mutation::GapInRanges,
        "WRONG INDEX",
        Settings::still(2, 300),
        async |sim| {
            let id = start(sim, add_index("i", false), unverified(jobs::plain_settings())).await;
            ended(sim, id).await;
        },
    );
}

#[test]
fn early_deletion_of_inputs_is_detected() {
    let violation = "UNEXPLAINED JOB FAILURE";
    assert_detects(
        Mutation::InputsDeletedEarly,
        violation,
        Settings::still(1, 300),
        async |sim| {
            ended(sim, start(sim, add_index("i", false), slow()).await).await;
        },
    );
}

#[test]
fn entries_of_a_truncated_partition_are_detected() {
    assert_detects(
        Mutation::EntriesLeft,
        "NOT CLEANED UP",
        partitioned(1, 100),
        async |sim| {
            let table = table::find(&owner(sim).catalog, "t0").expect("a table");
            let index = table::index_on(&table, table::index("g", &["b", "id"], true));
            let truncation = DdlStatement::AlterPartitions {
                table: TableName::new("test", "t0"),
                change: PartitionChange::Truncate(vec![
                    table.partition.as_ref().expect("partitions").definitions[0]
                        .name
                        .clone(),
                ]),
                indexes: Vec::new(),
            };
            for statement in [table::alter("t0", vec![index]), truncation] {
                ended(sim, start(sim, statement, jobs::plain_settings()).await).await;
            }
        },
    );
}

/// Clients write while a newer version makes the table unreadable and adds an index to it.
#[test]
fn writes_to_an_unreadable_table_are_detected() {
    let mut settings = Settings::still(3, 100);
    settings.dml.clients = 4;
    settings.dml.think_ms = 20;
    for violation in ["TWO VERSIONS APART", "WRONG INDEX"] {
        assert_detects(Mutation::GoesOnWriting, violation, settings, async |sim| {
            let mut clients = tokio::task::JoinSet::new();
            for me in 0..sim.settings.dml.clients {
                clients.spawn(dml::client(sim.clone(), me, me as u64));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            newer_version::visit(sim.clone(), 0, Duration::from_secs(3), true).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            for node in sim.nodes() {
                let table = table::find(&node.catalog, "t0").expect("a table");
                assert!(
                    table.index("n0").is_some(),
                    "n{} lacks the new index",
                    node.number
                );
            }
            sim.writers_stop.cancel();
            clients.join_all().await;
            assert!(sim.commits.load(std::sync::atomic::Ordering::Relaxed) > 50);
        });
    }
}
