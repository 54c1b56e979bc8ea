//! Tests that a standby equals its leader, and that neither discards a good state.

use ilmenite_embedded::{Replica, ReplicaCondition, log_directory};

use super::*;
use crate::archive::Archive;

/// Runs a standby in the directory "second" until it has taken over from a closed leader.
async fn take_over(world: &ShippingFixture) -> Leader {
    let standby = world.standby("second");
    standby.failover_trigger().notify_one();
    standby.lead().await.unwrap()
}

async fn close(leader: Leader) {
    leader.close(Duration::from_secs(60)).await.unwrap();
}

/// Opens the replica in the directory "second", once its previous user has released it.
async fn replica(world: &ShippingFixture) -> Replica {
    let open = || Replica::open(&world.path("second"), &options());
    until("the replica is closed", || open().is_ok()).await;
    open().unwrap()
}

/// Creates a replica of the leader in the directory "second".
async fn replicate(world: &ShippingFixture, leader: &Leader) {
    shipped(leader).await;
    let path = world.path("second");
    restore(&world.ship.storage, &path, &options(), None)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_ingest_reaches_neither_a_restore_nor_a_standby() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    put(&leader.store, "t1a", "committed").await.unwrap();
    shipped(&leader).await;
    let (log, mut batch) = (leader.store.log().unwrap(), KvBatch::new());
    batch.push(b"t1a", &[7; 5000]);
    let ts = leader.store.ingest_timestamp().await.unwrap();
    let mut ingest = leader.store.ingest(KeyRange::prefix(b"t1"), ts).await.unwrap();
    let before = log.end().offset;
    ingest.write(&batch).await.unwrap();
    until("the entry is shipped", || log.shipped_to().offset > before + 5000).await;
    let expected = rows(&leader.store).await;
    assert_eq!(world.restored(None).await.unwrap(), expected);
    drop((ingest, log));
    close(leader).await;
    assert_eq!(rows(&take_over(&world).await.store).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn checksums_match_after_every_kind_of_change() {
    let (world, rng) = (
        ShippingFixture::new(),
        &mut StdRng::seed_from_u64(ilmenite_testkit::seed()),
    );
    let leader = world.lead().await;
    shipped(&leader).await;
    for _ in 0..ilmenite_testkit::rounds(40, 400) {
        change(&leader.store, rng).await;
        leader.store.run_gc().unwrap();
    }
    replicate(&world, &leader).await;
    assert_eq!(replica(&world).await.condition(), ReplicaCondition::Sound);
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_that_differs_gets_a_new_base_backup() {
    let mut world = ShippingFixture::new();
    // The archive is checked every 10 seconds, and the next regular base backup is due after 40.
    world.ship.retention = Some(Duration::from_secs(80));
    let leader = world.lead().await;
    put(&leader.store, "t1a", "right").await.unwrap();
    replicate(&world, &leader).await;

    let other = ShippingFixture::new();
    let stranger = other.lead().await;
    put(&stranger.store, "t1a", "wrong").await.unwrap();
    let records = stranger
        .store
        .log()
        .unwrap()
        .base()
        .unwrap()
        .read(usize::MAX)
        .unwrap();
    replica(&world).await.apply(&records, Timestamp::MAX).unwrap();

    // A replica compares nothing in the first segment after it is opened.
    put(&leader.store, "t1b", "later").await.unwrap();
    shipped(&leader).await;
    leader.store.run_gc().unwrap();
    shipped(&leader).await;
    let following = tokio::spawn(world.standby("second").lead());
    until("the standby reports", || {
        world.path("objects/reports/difference").exists()
    })
    .await;
    let archive = Archive::new(&world.ship.storage);
    let differs = ReplicaCondition::DiffersAt(archive.reported_difference().await.unwrap().unwrap());
    following.abort();
    assert_eq!(replica(&world).await.condition(), differs);
    until("the leader responds", || world.bases() == 2).await;
    let expected = rows(&leader.store).await;
    close(leader).await;
    assert_eq!(rows(&take_over(&world).await.store).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn base_backup_of_format_1_is_replaced_in_the_archive_and_on_the_standby() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    shipped(&leader).await;
    let archive = Archive::new(&world.ship.storage);
    let mut base = archive.extent().await.unwrap().0.remove(0);
    base.has_ingest_outcomes = false;
    archive.put_manifest(&base).await.unwrap();
    replicate(&world, &leader).await;
    assert_eq!(replica(&world).await.condition(), ReplicaCondition::Suspect);
    close(leader).await;
    let leader = world.lead().await;
    until("there is a new base backup", || world.bases() == 2).await;
    let marker = world.path("second/keyspaces/0/marker");
    std::fs::write(&marker, "").unwrap();
    close(leader).await;
    take_over(&world).await;
    assert!(!marker.exists(), "the standby has not reloaded");
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_keeps_its_data_until_a_new_base_backup_is_loaded() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    put(&leader.store, "t1a", "good").await.unwrap();
    replicate(&world, &leader).await;
    close(leader).await;
    let old = world.objects("base");
    drop(EmbeddedStore::open(world.path("first"), options()).unwrap());
    close(world.lead().await).await;
    let is_new_part = |path: &PathBuf| !old.contains(path) && !path.ends_with("manifest");
    std::fs::remove_file(world.objects("base").into_iter().find(is_new_part).unwrap()).unwrap();

    let faults = Faults::new();
    faults.add(Rule::always(Op::Get, Fault::Delay(Duration::from_millis(100))));
    let ship = ShipOptions {
        storage: faults.wrap(&world.ship.storage),
        ..world.ship.clone()
    };
    let following = tokio::spawn(Standby::new(&world.path("second"), options(), ship).lead());
    until("it loads", || world.path("second/replacement.loading").exists()).await;
    following.abort();
    drop(replica(&world).await);
    let second = EmbeddedStore::open(world.path("second"), options()).unwrap();
    assert_eq!(rows(&second).await[&b"t1a"[..]], "good");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_spool_needs_no_base_backup_if_the_archive_has_every_commit() {
    let mut world = ShippingFixture::new();
    world.ship.sync = Some(true);
    let leader = world.lead().await;
    put(&leader.store, "t1a", "before").await.unwrap();
    // These records follow the last batch.
    leader.store.run_gc().unwrap();
    close(leader).await;
    for file in std::fs::read_dir(log_directory(&world.path("first")))
        .unwrap()
        .flatten()
    {
        if file.path().extension().is_some() {
            std::fs::write(file.path(), "").unwrap();
        }
    }
    let leader = world.lead().await;
    put(&leader.store, "t1b", "after").await.unwrap();
    assert_eq!(world.bases(), 1);
    assert_eq!(world.restored(None).await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_of_the_archive_does_not_count_as_the_leaders_silence() {
    let mut world = ShippingFixture::new();
    let lease = Duration::from_secs(6);
    (world.ship.sync, world.ship.lease) = (Some(false), Some(lease));
    let leader = world.lead().await;
    shipped(&leader).await;
    let faults = Faults::new();
    let ship = ShipOptions {
        storage: faults.wrap(&world.ship.storage),
        ..world.ship.clone()
    };
    let following = tokio::spawn(Standby::new(&world.path("second"), options(), ship).lead());
    until("the standby follows", || world.path("second/log/writer").exists()).await;
    tokio::time::sleep(lease / 6).await;
    for op in Op::ALL {
        world
            .faults
            .add(Rule::always(op, Fault::Fail(StorageErrorKind::Other)));
    }
    // The standby first reads the last segment.
    tokio::time::sleep(lease / 12).await;
    for op in Op::ALL {
        faults.add(Rule::always(op, Fault::Fail(StorageErrorKind::Other)));
    }
    tokio::time::sleep(lease * 5 / 4).await;
    faults.clear();
    tokio::time::sleep(lease / 2).await;
    world.faults.clear();
    let serves_again = async {
        while put(&leader.store, "t1a", "served").await.is_err() {
            assert!(!following.is_finished(), "the standby has taken over");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), serves_again)
        .await
        .unwrap();
    following.abort();
}
