//! Tests that a node stops and restarts without disturbing the cluster.

use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::{Server, http, rows, run, wait_until, within};

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_turns_unready_and_finishes_its_transactions() {
    let mut server = Server::with_args(&["--drain-ms=100000"]).await;
    let conn = &mut server.connect().await;
    for sql in ["CREATE TABLE t (id INT)", "BEGIN", "INSERT INTO t VALUES (1)"] {
        run(conn, sql).await;
    }
    server.signal("TERM");
    wait_until(60, "the node is unready", || async {
        http::request(server.status_address(), "GET /readyz", &[], "")
            .await
            .status
            == 503
    })
    .await;
    run(conn, "INSERT INTO t VALUES (2)").await;
    run(conn, "COMMIT").await;
    assert_eq!(server.exit(60).await.code(), Some(0));

    server.set_args(&["--drain-ms=100"]);
    server.restart().await;
    let conn = &mut server.connect().await;
    run(conn, "BEGIN").await;
    run(conn, "INSERT INTO t VALUES (3)").await;
    server.stop().await;
    assert!(conn.query_drop("COMMIT").await.is_err());
    server.restart().await;
    assert_eq!(
        rows(&mut server.connect().await, "SELECT id FROM t").await,
        [["1"], ["2"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_tells_a_client_that_its_job_continues() {
    let mut server = Server::with_args(&["--drain-ms=100"]).await;
    let (conn, observer) = (&mut server.connect().await, &mut server.connect().await);
    run(conn, "CREATE TABLE t (id INT)").await;
    run(conn, "INSERT INTO t VALUES (1)").await;
    // This job never ends, so the next one stays queued.
    run(conn, "SET ilmenite_ddl_postpone_publish = ON").await;
    run(conn, "CREATE INDEX postponed ON t (id)").await;
    let stopping = async {
        let jobs = "SELECT 1 FROM information_schema.ddl_jobs WHERE QUERY LIKE '%queued%'";
        while rows(observer, jobs).await.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        server.stop().await;
    };
    let altering = async { tokio::join!(conn.query_drop("CREATE INDEX queued ON t (id)"), stopping).0 };
    let error = within(120, "the node stops", altering).await.unwrap_err();
    assert!(
        error.to_string().contains("continues in the background"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_ends_the_lease_of_its_crashed_run() {
    let mut cluster = Cluster::start(2, &[], &["--node-lease-ms=600000"]).await;
    for (at, sql) in ["CREATE TABLE t (id INT)", "CREATE INDEX i ON t (id)"]
        .into_iter()
        .enumerate()
    {
        // The first node is the DDL owner.
        cluster.nodes[at].kill();
        cluster.nodes[at].restart().await;
        within(120, sql, run(&mut cluster.nodes[1 - at].connect().await, sql)).await;
    }

    // A copy of a running node's directory proves nothing about that node.
    let mut copy = Server::stopped(Some(cluster.store.url()), &[]);
    let mut copying = std::process::Command::new("cp");
    copying
        .arg("-R")
        .arg(cluster.nodes[0].data_dir())
        .arg(copy.data_dir());
    assert!(copying.status().unwrap().success());
    cluster.nodes[0].signal("STOP");
    copy.restart().await;
    tokio::time::sleep(2 * ilmenite_store::COMMIT_WINDOW).await;
    let nodes = rows(
        &mut copy.connect().await,
        "SELECT * FROM information_schema.cluster_info",
    )
    .await;
    assert_eq!(nodes.len(), 3);
}
