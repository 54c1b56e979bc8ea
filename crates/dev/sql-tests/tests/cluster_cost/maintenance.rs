//! Tests range deletion and garbage collection while a store is unreachable or lags.

use std::time::Duration;

use futures::future::join_all;
use ilmenite_fake_tikv::{Latency, SharedClusterState, connect_in_process};
use ilmenite_store::{KeyRange, Store};
use ilmenite_tikv::TikvOptions;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, new_world, rows};

const REGIONS: usize = 100;

/// Returns a cluster whose regions are all led by store 1, and whose store 2 is unreachable.
fn world_with_unreachable_store() -> SharedClusterState {
    let world = new_world();
    for at in 1..REGIONS {
        world.lock().split(&[b't', at as u8]);
    }
    world.lock().latency = Latency::Fixed(Duration::from_millis(1));
    world.lock().unreachable = Some(2);
    world
}

fn take_calls(world: &SharedClusterState, method: &str) -> usize {
    world.lock().calls.remove(method).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn deletions_share_lock_sweeps_and_reach_the_other_stores() {
    let world = world_with_unreachable_store();
    let options = TikvOptions {
        gc: false,
        ..TikvOptions::default()
    };
    let store = connect_in_process(&world, options).await;
    let delete_all = || join_all((0..20).map(|at| store.delete_range(KeyRange::prefix(&[b't', at]))));
    let outcomes = timeout(Duration::from_secs(5), delete_all()).await.unwrap();
    assert!(outcomes.iter().all(Result::is_err));
    assert_eq!(take_calls(&world, "UnsafeDestroyRange"), 2 * 20);
    // The first deletion sweeps alone, and the others arrive meanwhile.
    assert_eq!(take_calls(&world, "KvScanLock"), 2 * REGIONS);

    world.lock().unreachable = None;
    assert!(delete_all().await.iter().all(Result::is_ok));
    assert_eq!(take_calls(&world, "UnsafeDestroyRange"), 3 * 20);
    assert_eq!(take_calls(&world, "KvScanLock"), 0);
}

#[tokio::test(start_paused = true)]
async fn garbage_collection_retries_only_the_failed_region() {
    let world = world_with_unreachable_store();
    world.lock().regions[REGIONS / 2].leader = 2;
    let options = TikvOptions {
        gc_interval: Duration::from_secs(5),
        gc_life_time: Duration::from_secs(600),
        ..TikvOptions::default()
    };
    let _store = connect_in_process(&world, options).await;
    sleep(Duration::from_secs(120)).await;
    assert_eq!(world.lock().safe_point, 0);
    assert!(take_calls(&world, "KvScanLock") >= REGIONS - 1);

    world.lock().unreachable = None;
    sleep(Duration::from_secs(20)).await;
    assert!(world.lock().safe_point > 0);
    assert!(take_calls(&world, "KvScanLock") < 5);
}

#[tokio::test(start_paused = true)]
async fn lagging_replica_does_not_restore_rows_in_a_reused_range() {
    let cluster = Cluster::start().await;
    cluster.world.lock().has_lagging_replica = true;
    let conn = &mut cluster.connect().await;
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "INSERT INTO t VALUES (1), (50), (99)",
        "SPLIT TABLE t BY (30), (60)",
        "ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2",
        "DELETE FROM t WHERE id <> 50",
        "ALTER TABLE t REMOVE PARTITIONING",
    ] {
        rows(conn, sql).await;
    }
    assert_eq!(rows(conn, "SELECT id FROM t").await, [["50"]]);
}
