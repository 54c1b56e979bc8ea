//! Tests that named locks, accounts and global variables are consistent across nodes.

use std::time::Duration;

use ilmenite_testkit::rounds;
use mysql_async::prelude::Queryable;

use crate::support::cluster::{Cluster, lease_arg};
use crate::support::{refused, rows, run, value, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_named_lock_has_one_holder_among_all_nodes() {
    let mut cluster = Cluster::start(2, &[], &[&lease_arg()]).await;
    let (mut a, mut b) = (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    assert_eq!(
        rows(&mut a, "SELECT GET_LOCK('x', 0), GET_LOCK('x', 0)").await,
        [["1", "1"]]
    );
    let asked = "SELECT GET_LOCK('x', 0.1), IS_FREE_LOCK('x'), RELEASE_LOCK('x'), IS_USED_LOCK('x')";
    let holder = value(&mut a, "SELECT CONNECTION_ID()").await;
    assert_eq!(rows(&mut b, asked).await, [["0", "0", "0", &holder]]);
    for is_free in ["0", "1"] {
        assert_eq!(value(&mut a, "SELECT RELEASE_LOCK('x')").await, "1");
        assert_eq!(value(&mut b, "SELECT GET_LOCK('x', 0)").await, is_free);
    }
    let (had, _) = tokio::join!(value(&mut a, "SELECT GET_LOCK('x', 60)"), b.disconnect());
    assert_eq!(had, "1", "it goes with its connection");
    let mut b = cluster.nodes[1].connect().await;
    cluster.nodes[0].kill();
    assert_eq!(
        value(&mut b, "SELECT GET_LOCK('x', 100)").await,
        "1",
        "and with its node"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn account_and_variable_changes_apply_on_all_nodes_immediately() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (mut a, mut b) = (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    run(&mut a, "CREATE TABLE t (a INT)").await;
    for round in 1..=rounds(2, 15) {
        run(&mut a, "CREATE USER u").await;
        run(&mut b, "GRANT SELECT ON test.t TO u").await;
        let mut u = crate::support::connect_as(&cluster.nodes[1], "u").await;
        run(&mut a, "REVOKE SELECT ON test.t FROM u").await;
        assert_eq!(refused(&mut u, "SELECT * FROM test.t").await, 1142);
        run(&mut b, "DROP USER IF EXISTS u").await;
        run(&mut a, &format!("SET GLOBAL group_concat_max_len = {round}000")).await;
        let known = value(&mut b, "SELECT @@global.group_concat_max_len").await;
        assert_eq!(known, format!("{round}000"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_lose_named_locks_and_temporary_tables_with_their_lease() {
    let cluster = Cluster::start(2, &[], &[&lease_arg()]).await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let (stays, away) = (&cluster.nodes[owner], &cluster.nodes[1 - owner]);
    let (mut staging, mut locking) = (away.connect().await, away.connect().await);
    run(&mut staging, "CREATE TEMPORARY TABLE staged (id INT PRIMARY KEY)").await;
    run(&mut staging, "INSERT INTO staged VALUES (1)").await;
    assert_eq!(value(&mut locking, "SELECT GET_LOCK('x', 0)").await, "1");
    away.signal("STOP");
    let mut other = stays.connect().await;
    assert_eq!(value(&mut other, "SELECT GET_LOCK('x', 100)").await, "1");
    wait_until(120, "its table is removed", || async {
        stays
            .log()
            .contains("removed an abandoned temporary or unpublished table")
    })
    .await;
    away.signal("CONT");
    for tries in 0.. {
        assert!(tries < 600, "the connection that had the lock goes on");
        // Until the connection is closed, it must not act as a second holder of the lock.
        assert!(locking.query_drop("SELECT IS_USED_LOCK('x')").await.is_err());
        if locking.ping().await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(refused(&mut staging, "SELECT * FROM staged").await, 1194);
    run(&mut staging, "DROP TEMPORARY TABLE staged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_node_does_not_describe_an_outdated_schema() {
    let cluster = Cluster::start(2, &[], &[&lease_arg()]).await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let (stays, away) = (
        &mut cluster.nodes[owner].connect().await,
        &cluster.nodes[1 - owner],
    );
    run(stays, "CREATE TABLE t (a INT)").await;
    let (mut shows, mut selects) = (away.connect().await, away.connect().await);
    away.signal("STOP");
    run(stays, "ALTER TABLE t ADD b INT").await;
    // The statements wait in the sockets, so they run before the node has rejoined.
    let (shown, selected, ()) = tokio::join!(
        shows.query::<mysql_async::Row, _>("SHOW COLUMNS FROM t"),
        selects
            .query::<mysql_async::Row, _>("SELECT 1 FROM information_schema.columns WHERE TABLE_NAME = 't'"),
        async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            away.signal("CONT");
        }
    );
    for result in [shown, selected] {
        match result {
            Ok(columns) => assert_eq!(columns.len(), 2),
            Err(error) => assert!(
                matches!(&error, mysql_async::Error::Server(it) if it.code == 8027),
                "{error}"
            ),
        }
    }
}
