//! Tests log shipping with real stores, a local directory as the object store, and injected faults.

mod gaps;
mod repair;
mod stalls;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_objstore::{ObjectStorage, Op, StorageErrorKind};
use ilmenite_storage_testing::object_faults::{Fault, Faults, Rule};
use ilmenite_store::{Check, CommitRequest, KeyRange, KvBatch, Mutation, ScanOptions, Store, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::{Error, Leader, ShipOptions, Standby, restore};

type Rows = BTreeMap<Bytes, Bytes>;

struct ShippingFixture {
    dir: tempfile::TempDir,
    ship: ShipOptions,
    /// The faults injected into the first leader's object store requests.
    faults: Faults,
}

fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        sync: false,
        cache_bytes: 8 << 20,
        partition: |key| key.starts_with(b"t").then_some(2),
        gc_life_time: Duration::ZERO,
        ..Default::default()
    }
}

impl ShippingFixture {
    fn new() -> ShippingFixture {
        let dir = ilmenite_testkit::data_directory();
        let uri = format!(
            "file://{}/objects?encryption-key={}",
            dir.path().display(),
            "5a".repeat(32)
        );
        ShippingFixture {
            ship: ShipOptions {
                interval: Duration::from_millis(10),
                ..ShipOptions::new(ObjectStorage::from_uri(&uri).unwrap())
            },
            dir,
            faults: Faults::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    async fn lead(&self) -> Leader {
        let ship = ShipOptions {
            storage: self.faults.wrap(&self.ship.storage),
            ..self.ship.clone()
        };
        Leader::open(&self.path("first"), options(), &ship).await.unwrap()
    }

    fn standby(&self, name: &str) -> Standby {
        Standby::new(&self.path(name), options(), self.ship.clone())
    }

    async fn restored(&self, until: Option<Timestamp>) -> crate::Result<Rows> {
        let dir = tempfile::tempdir().unwrap();
        restore(&self.ship.storage, dir.path(), &options(), until).await?;
        Ok(rows(&EmbeddedStore::open(dir.path(), options()).unwrap()).await)
    }

    /// Returns the sorted paths of the archive's objects under the directory `of`.
    fn objects(&self, of: &str) -> Vec<PathBuf> {
        let groups = std::fs::read_dir(self.path("objects").join(of)).unwrap();
        let files = groups.flat_map(|group| std::fs::read_dir(group.unwrap().path()).into_iter().flatten());
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.retain(|file| file.extension().is_none());
        files.sort();
        files
    }

    fn bases(&self) -> usize {
        self.objects("base")
            .iter()
            .filter(|path| path.ends_with("manifest"))
            .count()
    }
}

async fn rows(store: &EmbeddedStore) -> Rows {
    let ts = store.begin_timestamp().await.unwrap();
    let mut scan = store
        .scan(KeyRange::new("s", "u"), ts, ScanOptions::default())
        .unwrap();
    let (mut rows, mut batch) = (Rows::new(), KvBatch::new());
    while scan.next_batch(&mut batch).await.unwrap() {
        rows.extend(
            batch
                .iter()
                .map(|(key, value)| (key.to_vec().into(), value.to_vec().into())),
        );
    }
    store.unlock(ts, None).await.unwrap();
    rows
}

fn mutations(writes: &BTreeMap<String, Option<String>>) -> Vec<Mutation> {
    let mutation = |(key, value): (&String, &Option<String>)| Mutation {
        key: key.clone().into(),
        value: value.clone().map(Into::into),
        check: Check::None,
    };
    writes.iter().map(mutation).collect()
}

async fn commit(
    store: &EmbeddedStore,
    start_ts: Timestamp,
    mutations: Vec<Mutation>,
) -> ilmenite_store::Result<Timestamp> {
    let request = CommitRequest {
        start_ts,
        mutations,
        ..Default::default()
    };
    store.commit(request).await
}

async fn put(store: &EmbeddedStore, key: &str, value: &str) -> ilmenite_store::Result<Timestamp> {
    let writes = BTreeMap::from([(key.to_owned(), Some(value.to_owned()))]);
    commit(store, store.begin_timestamp().await?, mutations(&writes)).await
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting)
        .await
        .expect(what);
}

async fn shipped(leader: &Leader) {
    let lag = || leader.store.shipping().unwrap().lag_ms(Timestamp::MAX);
    until("all is shipped", || lag() == Some(0)).await;
}

/// Applies a random operation: a commit, a staged transaction, an ingest that may be abandoned, a range
/// deletion or garbage collection.
async fn change(store: &EmbeddedStore, rng: &mut StdRng) {
    let mut writes = |count: usize| -> BTreeMap<_, _> {
        let write = |_| {
            let key = format!(
                "{}{:02}",
                ["s", "t1", "t2"][rng.random_range(0..3)],
                rng.random_range(0..40)
            );
            (key, rng.random_bool(0.7).then(|| rng.random::<u32>().to_string()))
        };
        (0..count).map(write).collect()
    };
    let (some, more) = (writes(5), writes(30));
    let ts = store.begin_timestamp().await.unwrap();
    match rng.random_range(0..8) {
        0 | 1 => {
            let mut stage = store.stage(ts).unwrap();
            let small = stage.write(mutations(&more)).await.unwrap();
            // Wait so that the replica sees the staged writes before they are committed or rolled back.
            store.run_gc().unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
            if rng.random() {
                commit(store, ts, small).await.unwrap();
            }
        }
        2 => {
            let value = "v".repeat(rng.random_range(1..3000));
            let mut ingest = store.ingest(KeyRange::prefix(b"t3"), ts).await.unwrap();
            for keys in [0..500, 500..1000] {
                let mut batch = KvBatch::new();
                keys.for_each(|at| batch.push(format!("t3{at:04}").as_bytes(), value.as_bytes()));
                ingest.write(&batch).await.unwrap();
                // Wait so that the ingest spans several segments.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            if rng.random_bool(0.7) {
                ingest.finish().await.unwrap();
            }
        }
        3 => {
            let range = [KeyRange::prefix(b"t3"), KeyRange::new("t110", "t120")];
            store
                .delete_range(range[rng.random_range(0..2)].clone())
                .await
                .unwrap();
        }
        4 => drop(store.run_gc().unwrap()),
        _ => drop(commit(store, ts, mutations(&some)).await.unwrap()),
    }
    store.unlock(ts, None).await.unwrap();
}

/// Point-in-time recovery reproduces every recorded state, across leader restarts and lost responses. A
/// standby takes over with the latest state and fences the old leader.
#[tokio::test(flavor = "multi_thread")]
async fn every_point_in_time_restores_and_standby_has_latest_state() {
    let (world, rng) = (ShippingFixture::new(), &mut StdRng::seed_from_u64(23));
    let before = EmbeddedStore::open(world.path("first"), options()).unwrap();
    for _ in 0..20 {
        change(&before, rng).await;
    }
    drop(before);
    let mut leader = world.lead().await;
    shipped(&leader).await;
    let standby = world.standby("second");
    let told = standby.failover_trigger();
    let following = tokio::spawn(standby.lead());
    let mut history = Vec::new();
    for step in 0..120 {
        change(&leader.store, rng).await;
        if step % 8 == 0 {
            // Log records other than commits have no timestamp, so a restore applies all of them up to the
            // first commit after its target. Commit immediately before and after recording the state, so that
            // the restore reproduces exactly this state.
            let ts = put(&leader.store, "s", &step.to_string()).await.unwrap();
            history.push((ts, rows(&leader.store).await));
            put(&leader.store, "s", "later").await.unwrap();
            world.faults.add(Rule::next(Op::Put, 1, Fault::LoseAnswer));
        }
        if step % 50 == 49 {
            // Restart while part of the log is still unshipped.
            leader.close(Duration::ZERO).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
            world.faults.clear();
            leader = world.lead().await;
        }
    }
    shipped(&leader).await;
    assert_eq!(world.bases(), 1, "a restart goes on with the log");
    for (ts, expected) in history {
        assert!(world.restored(Some(ts)).await.unwrap() == expected, "at {ts}");
    }
    let last = rows(&leader.store).await;
    told.notify_one();
    let second = following.await.unwrap().unwrap();
    assert!(rows(&second.store).await == last);
    // The old leader discovers that it is fenced when it next ships a segment.
    drop(put(&leader.store, "s", "lost").await);
    leader.fenced().await;
    assert!(put(&leader.store, "s", "refused").await.is_err());
    leader.close(Duration::ZERO).await.unwrap();
    put(&second.store, "s", "second").await.unwrap();
    shipped(&second).await;
    assert_eq!(world.restored(None).await.unwrap()[&b"s"[..]], "second");
    assert_eq!(world.bases(), 1, "so does a take-over");
    for again in [
        Leader::open(&world.path("first"), options(), &world.ship).await,
        world.standby("first").lead().await,
    ] {
        assert!(matches!(again, Err(Error::Refused(_))), "{:?}", again.err());
    }
}

/// An object store outage does not block commits. If the local buffer of unshipped records overflows, a new
/// base backup is written, and a restore to a time in the resulting log gap is refused.
#[tokio::test(flavor = "multi_thread")]
async fn commits_continue_during_an_object_store_outage() {
    let mut world = ShippingFixture::new();
    world.ship.spool_bytes = 64 << 10;
    let leader = world.lead().await;
    shipped(&leader).await;
    let first = put(&leader.store, "t1a", "before").await.unwrap();
    shipped(&leader).await;
    world
        .faults
        .add(Rule::always(Op::Put, Fault::Fail(StorageErrorKind::Permission)));
    put(&leader.store, "t1a", "on its way").await.unwrap();
    let shown = || leader.store.shipping().unwrap();
    until("it says why", || {
        shown().error.is_some_and(|error| error.contains("403"))
    })
    .await;
    let lost = put(&leader.store, "t1a", "meanwhile").await.unwrap();
    assert!(shown().waiting_bytes > 0 && shown().until < lost);
    for at in 0..100 {
        put(&leader.store, &format!("t2{at:03}"), &"x".repeat(1000))
            .await
            .unwrap();
    }
    assert!(!shown().has_base, "the spool was full");
    world.faults.clear();
    shipped(&leader).await;
    assert!(world.restored(None).await.unwrap() == rows(&leader.store).await);
    assert_eq!(world.restored(Some(first)).await.unwrap().len(), 1);
    for (ts, said) in [
        (lost, "has a gap"),
        (Timestamp(1), "begins at"),
        (lost.plus(Duration::from_secs(3600)), "ends at"),
    ] {
        let refused = world.restored(Some(ts)).await.unwrap_err().to_string();
        assert!(refused.contains(said), "{refused}");
    }
}

/// Changes made while log shipping was off reach the standby through a new base backup.
#[tokio::test(flavor = "multi_thread")]
async fn unlogged_changes_trigger_a_new_base_backup() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    shipped(&leader).await;
    let standby = world.standby("second");
    let told = standby.failover_trigger();
    let following = tokio::spawn(standby.lead());
    put(&leader.store, "t1a", "logged").await.unwrap();
    leader.close(Duration::from_secs(60)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let alone = EmbeddedStore::open(world.path("first"), options()).unwrap();
    alone.delete_range(KeyRange::prefix(b"t1")).await.unwrap();
    put(&alone, "t2a", "not logged").await.unwrap();
    drop(alone);
    let leader = world.lead().await;
    shipped(&leader).await;
    let expected = rows(&leader.store).await;
    // Stop the leader so that no segment follows the new base backup.
    drop(leader);
    told.notify_one();
    let second = tokio::time::timeout(Duration::from_secs(60), following)
        .await
        .unwrap();
    assert_eq!(rows(&second.unwrap().unwrap().store).await, expected);
}

/// Guards against split brain: a leader that cannot reach the object store stops serving before the standby
/// takes over.
#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_stops_before_the_standby_takes_over() {
    for sync in [false, true] {
        let mut world = ShippingFixture::new();
        (world.ship.sync, world.ship.lease) = (Some(sync), Some(Duration::from_secs(3)));
        let leader = world.lead().await;
        put(&leader.store, "t1a", "shipped").await.unwrap();
        if !sync {
            shipped(&leader).await;
        }
        world
            .faults
            .add(Rule::always(Op::Put, Fault::Fail(StorageErrorKind::Other)));
        let second = world.standby("second").lead().await.unwrap();
        let refused = leader.store.timestamp().await.unwrap_err().to_string();
        assert!(refused.contains("lease"), "{refused}");
        assert_eq!(rows(&second.store).await[&b"t1a"[..]], "shipped");
        world.faults.clear();
        leader.fenced().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_forgets_the_earlier_directory_of_its_own_machine() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    let standbys = |leader: &Leader| leader.store.shipping().unwrap().standbys.len();
    let earlier = tokio::spawn(world.standby("earlier").lead());
    until("the first directory reports", || standbys(&leader) == 1).await;
    put(&leader.store, "t1a", "shipped").await.unwrap();
    shipped(&leader).await;
    drop(leader);
    earlier.abort();
    assert!(earlier.await.is_err());
    tokio::time::sleep(Duration::from_millis(5)).await;
    let later = world.standby("later");
    let takeover = later.failover_trigger();
    let later = tokio::spawn(later.lead());
    let reports = || {
        let files = std::fs::read_dir(world.path("objects/standbys"))
            .unwrap()
            .flatten();
        files.filter(|file| file.path().extension().is_none()).count()
    };
    until("the second directory reports", || reports() == 2).await;
    takeover.notify_one();
    let leader = later.await.unwrap().unwrap();
    until("only the leader's report remains", || reports() == 1).await;
    until("the leader has no standby", || standbys(&leader) == 0).await;
}

/// A missing, misplaced or corrupt segment or base backup part fails the restore with an error that names the
/// object.
#[tokio::test(flavor = "multi_thread")]
async fn restore_error_names_the_missing_or_corrupt_object() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    for at in 0..4 {
        shipped(&leader).await;
        put(&leader.store, &format!("t1{at}"), "v").await.unwrap();
    }
    leader.close(Duration::from_secs(60)).await.unwrap();
    let segments = world.objects("log");
    let (segment, part) = (&segments[segments.len() - 3], &world.objects("base")[0]);
    for file in [segment, part] {
        let sound = std::fs::read(file).unwrap();
        let mut flipped = sound.clone();
        flipped[40] ^= 1;
        let swapped = std::fs::read(&segments[segments.len() - 2]).unwrap();
        for damaged in [None, Some(flipped), Some(swapped)] {
            match damaged {
                Some(bytes) => std::fs::write(file, bytes).unwrap(),
                None => std::fs::remove_file(file).unwrap(),
            }
            let dir = tempfile::tempdir().unwrap();
            let refused = restore(&world.ship.storage, dir.path(), &options(), None).await;
            let name = file.file_name().unwrap().to_str().unwrap();
            assert!(refused.unwrap_err().to_string().contains(name));
            assert!(
                EmbeddedStore::open(dir.path(), options()).is_err(),
                "half of it is no store"
            );
        }
        std::fs::write(file, sound).unwrap();
    }
    assert_eq!(world.restored(None).await.unwrap().len(), 4);
}

/// Expired segments and base backups are deleted, and every point within the retention period can still be
/// restored.
#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_old_data_and_keeps_recent_points_restorable() {
    let mut world = ShippingFixture::new();
    world.ship.retention = Some(Duration::from_secs(3));
    let leader = world.lead().await;
    let (early, mut history) = (world.path("objects/log/00000000/0000000000000004"), Vec::new());
    // Count the base backups while the leader writes, because expiry is measured by the store's timestamps.
    while early.exists() || history.len() < 100 || !(2..=6).contains(&world.bases()) {
        let value = history.len().to_string();
        history.push((put(&leader.store, "t1a", &value).await.unwrap(), value));
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(history.len() < 3000, "nothing is deleted");
    }
    leader.close(Duration::from_secs(60)).await.unwrap();
    let begin_ms = history[history.len() - 1].0.millis() - 400;
    for (ts, value) in history
        .iter()
        .rev()
        .take_while(|(ts, _)| ts.millis() >= begin_ms)
        .step_by(5)
    {
        assert_eq!(world.restored(Some(*ts)).await.unwrap()[&b"t1a"[..]], value);
    }
    // Simulate a leader that stalled for so long that its next segment was written by another leader and then
    // deleted as expired. Its append must fail although the number is free.
    let archive = crate::archive::Archive::new(&world.ship.storage);
    assert!(!archive.append(2, "late".into(), false).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn time_of_a_base_backup_is_restorable_without_a_later_segment() {
    let mut world = ShippingFixture::new();
    world.ship.retention = Some(Duration::from_secs(1));
    let leader = world.lead().await;
    put(&leader.store, "t1a", "last").await.unwrap();
    shipped(&leader).await;
    // No segment covers this timestamp, because nothing more is written.
    let idle = leader.store.begin_timestamp().await.unwrap();
    let restorable = || leader.store.shipping().unwrap().until;
    until("a base backup covers the timestamp", || restorable() >= idle).await;
    let end = restorable();
    leader.close(Duration::from_secs(60)).await.unwrap();
    assert_eq!(world.restored(Some(end)).await.unwrap()[&b"t1a"[..]], "last");
}

/// The retention policy must not delete a base backup or segments while a restore is reading them.
#[tokio::test(flavor = "multi_thread")]
async fn retention_keeps_data_that_a_restore_is_reading() {
    let mut world = ShippingFixture::new();
    let leader = world.lead().await;
    until("there is a base", || {
        leader.store.shipping().unwrap().since > Timestamp::ZERO
    })
    .await;
    let ts = put(&leader.store, "t1a", "then").await.unwrap();
    shipped(&leader).await;
    leader.close(Duration::from_secs(60)).await.unwrap();
    let first = world.objects("base").remove(0);
    world.ship.retention = Some(Duration::from_millis(200));

    let (options, path, slow) = (options(), world.path("restored"), Faults::new());
    slow.add(Rule::always(Op::Get, Fault::Delay(Duration::from_millis(200))));
    let storage = slow.wrap(&world.ship.storage);
    let mut restoring = Box::pin(restore(&storage, &path, &options, Some(ts)));
    let is_pinned = async { while crate::pinned_since(&world.ship.storage).await.unwrap() > ts {} };
    tokio::select! {
        _ = &mut restoring => panic!("it has had no pin"),
        () = is_pinned => {}
    }
    let leader = world.lead().await;
    let write_until = async |what: &str, holds: &dyn Fn() -> bool| {
        for round in (0..).take_while(|_| !holds()) {
            assert!(round < 3000, "{what}");
            put(&leader.store, "t1a", "later").await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    write_until("bases pile up", &|| world.bases() > 8).await;
    // An expired pin from a restore that crashed long ago must not prevent deletion.
    let stale = crate::archive::Pin {
        since: ts,
        renewed_ms: 0,
    };
    crate::archive::Archive::new(&storage)
        .put_in("pins", "0", &stale)
        .await
        .unwrap();
    restoring.await.unwrap();
    assert_eq!(
        rows(&EmbeddedStore::open(&path, options.clone()).unwrap()).await[&b"t1a"[..]],
        "then"
    );
    write_until("the first base goes", &|| !first.exists()).await;
    leader.close(Duration::from_secs(60)).await.unwrap();

    slow.clear();
    slow.add(Rule::always(Op::Put, Fault::Fail(StorageErrorKind::Permission)));
    slow.add(Rule::deny_deletes());
    restore(&storage, &world.path("by keys that only read"), &options, None)
        .await
        .unwrap();
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let mut cp = std::process::Command::new("cp");
    assert!(cp.arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_copy_of_the_leader_directory_cannot_become_leader() {
    let world = ShippingFixture::new();
    for older in ["by a start", "by a commit"] {
        let leader = world.lead().await;
        put(&leader.store, "t1a", older).await.unwrap();
        shipped(&leader).await;
        leader.close(Duration::from_secs(60)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
        if older == "by a start" {
            copy(&world.path("first"), &world.path(older));
        }
    }
    copy(&world.path("by a start"), &world.path("by a commit"));
    let epoch = |name| ilmenite_embedded::log_directory(&world.path(name)).join("epoch");
    std::fs::copy(epoch("first"), epoch("by a commit")).unwrap();
    for (older, said) in [
        ("by a start", "belongs to another store"),
        ("by a commit", "is older than its archived log"),
    ] {
        for _ in 0..2 {
            let refused = world.standby(older).lead().await.err().unwrap().to_string();
            assert!(refused.contains(said), "{refused}");
        }
    }
    assert_eq!(rows(&world.lead().await.store).await[&b"t1a"[..]], "by a commit");
}

#[tokio::test(flavor = "multi_thread")]
async fn late_base_backup_from_old_leader_does_not_hide_new_commits() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    shipped(&leader).await;
    leader.close(Duration::from_secs(60)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(EmbeddedStore::open(world.path("first"), options()).unwrap());
    let early = world.objects("base");
    let leader = world.lead().await;
    shipped(&leader).await;
    leader.close(Duration::from_secs(60)).await.unwrap();
    let is_late = |path: &PathBuf| path.ends_with("manifest") && !early.contains(path);
    let late = world.objects("base").into_iter().find(is_late).unwrap();
    std::fs::rename(&late, world.path("on its way")).unwrap();
    let refused = world.restored(None).await.unwrap_err().to_string();
    assert!(refused.contains("has a gap"), "{refused}");

    let standby = world.standby("second");
    standby.failover_trigger().notify_one();
    let second = standby.lead().await.unwrap();
    std::fs::rename(world.path("on its way"), late).unwrap();
    put(&second.store, "t1a", "second").await.unwrap();
    shipped(&second).await;
    assert_eq!(world.restored(None).await.unwrap()[&b"t1a"[..]], "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_base_backup_is_rewritten() {
    let mut world = ShippingFixture::new();
    // The archive is checked every 17 seconds. The next regular base backup is due after 68 seconds, which is
    // longer than `until` waits.
    world.ship.retention = Some(Duration::from_secs(136));
    let leader = world.lead().await;
    shipped(&leader).await;
    // A rename cannot collide with the leader's writes, as a recursive removal can.
    std::fs::rename(world.path("objects/base"), world.path("lost")).unwrap();
    until("there is another", || world.path("objects/base").exists()).await;
}
