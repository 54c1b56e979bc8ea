//! Tests of requests that get no response.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn stalled_segment_write_neither_ends_the_lease_nor_starts_a_failover() {
    let mut world = ShippingFixture::new();
    let lease = Duration::from_secs(6);
    (world.ship.sync, world.ship.lease) = (Some(false), Some(lease));
    let leader = world.lead().await;
    shipped(&leader).await;
    let following = tokio::spawn(world.standby("second").lead());
    world
        .faults
        .add(Rule::next(Op::Put, 1, Fault::Delay(Duration::from_secs(3600))));
    let began = std::time::Instant::now();
    while began.elapsed() < lease * 3 / 2 {
        put(&leader.store, "t1a", "served").await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(!following.is_finished(), "the standby has taken over");
    following.abort();
}

/// Opens a synchronous leader with one shipped row, and makes its object store reject writes.
async fn cut_off(lease: Option<Duration>) -> (ShippingFixture, Leader) {
    let mut world = ShippingFixture::new();
    (world.ship.sync, world.ship.lease) = (Some(true), lease);
    let leader = world.lead().await;
    put(&leader.store, "t1a", "safe").await.unwrap();
    world
        .faults
        .add(Rule::always(Op::Put, Fault::Fail(StorageErrorKind::Other)));
    (world, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn synchronous_commit_is_invisible_and_locked_until_it_is_shipped() {
    let (world, leader) = cut_off(None).await;
    let (store, writer) = (&leader.store, leader.store.clone());
    let writing = tokio::spawn(async move { put(&writer, "t1a", "new").await });
    while store.shipping().unwrap().error.is_none() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(rows(store).await[&b"t1a"[..]], "safe");
    let start_ts = store.begin_timestamp().await.unwrap();
    let locking = store.lock(ilmenite_store::LockRequest {
        start_ts,
        for_update_ts: Timestamp::MAX,
        keys: vec!["t1a".into()],
        ..Default::default()
    });
    assert!(!matches!(
        tokio::time::timeout(Duration::from_millis(50), locking).await,
        Ok(Ok(_))
    ));
    world.faults.clear();
    writing.await.unwrap().unwrap();
    assert_eq!(rows(store).await[&b"t1a"[..]], "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_commit_keeps_its_row_locks_until_it_is_shipped() {
    let (world, leader) = cut_off(None).await;
    let store = &leader.store;
    let lock = |start_ts, wait| {
        store.lock(ilmenite_store::LockRequest {
            start_ts,
            for_update_ts: Timestamp::MAX,
            keys: vec!["t1a".into()],
            wait,
            ..Default::default()
        })
    };
    let (writer, reader) = (
        store.begin_timestamp().await.unwrap(),
        store.begin_timestamp().await.unwrap(),
    );
    lock(writer, Duration::ZERO).await.unwrap();
    let commit = store.commit(ilmenite_store::CommitRequest {
        start_ts: writer,
        mutations: vec![ilmenite_store::Mutation {
            key: "t1a".into(),
            value: Some("new".into()),
            check: ilmenite_store::Check::None,
        }],
        ..Default::default()
    });
    assert!(
        tokio::time::timeout(Duration::from_millis(50), commit)
            .await
            .is_err()
    );
    store.unlock(writer, None).await.unwrap();
    assert!(lock(reader, Duration::ZERO).await.is_err());
    world.faults.clear();
    let locked = lock(reader, Duration::from_secs(60)).await.unwrap();
    assert_eq!(locked.values, [Some("new".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_unreachable_archive() {
    let (_world, leader) = cut_off(Some(Duration::from_secs(3))).await;
    let archive = format!("log archive {}", leader.store.shipping().unwrap().archive_uri);
    let of_write = put(&leader.store, "t1a", "new").await.unwrap_err();
    for error in [of_write, leader.store.timestamp().await.unwrap_err()] {
        assert!(error.to_string().contains(&archive), "{error}");
    }
}
