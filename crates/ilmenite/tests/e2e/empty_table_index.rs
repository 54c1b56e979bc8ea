//! Tests the bug that motivated this project (tidb#49770): ADD INDEX on an empty table with global sort
//! enabled must finish, and quickly.

use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, rounds};
use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::s3::S3;
use crate::support::{Server, job, rows, run, within};

/// Adds and drops an index repeatedly and returns how long each ADD took.
async fn add_and_drop(conn: &mut Conn, job_type: &str) -> Vec<Duration> {
    run(
        conn,
        "CREATE TABLE t (a INT NOT NULL PRIMARY KEY, b INT, c VARCHAR(20))",
    )
    .await;
    let mut times = Vec::new();
    for round in 0..rounds(3, 100) {
        let began = Instant::now();
        run(conn, "ALTER TABLE t ADD INDEX i_b (b, c)").await;
        times.push(began.elapsed());
        let added = job::newest(conn).await;
        assert_eq!(
            (added.state.as_str(), added.schema_state.as_str()),
            ("synced", "public"),
            "round {round}: {added:?}"
        );
        assert_eq!(
            (added.job_type.as_str(), added.row_count),
            (job_type, 0),
            "round {round}: {added:?}"
        );
        assert_ne!(added.end_time, "NULL", "round {round}: {added:?}");
        let index = rows(conn, "SHOW INDEX FROM t WHERE Key_name = 'i_b'").await;
        assert_eq!(index.len(), 2, "round {round}: {index:?}");
        run(conn, "ALTER TABLE t DROP INDEX i_b").await;
        let dropped = job::newest(conn).await;
        assert_eq!(
            (dropped.state.as_str(), dropped.job_type.as_str()),
            ("synced", "drop index"),
            "round {round}"
        );
        assert!(dropped.id > added.id);
    }
    job::assert_columns(conn).await;
    times
}

fn assert_quick(what: &str, mut times: Vec<Duration>) {
    times.sort();
    let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
    let count = times.len();
    println!("{what}: {count} × ADD INDEX on an empty table: median {median:?}, worst {worst:?}");
    let (median_limit, worst_limit) = if cfg!(debug_assertions) {
        (Duration::from_millis(1000), Duration::from_secs(5))
    } else {
        (Duration::from_millis(50), Duration::from_millis(500))
    };
    assert_time_limit(median, median_limit, &format!("{what}: the median build"));
    assert_time_limit(worst, worst_limit, &format!("{what}: the slowest build"));
}

// The cases share one test so that they run sequentially and do not distort each other's timings.
/// Guards against a hang in which the task planner waits forever for subtask output that an empty table never
/// produces.
#[tokio::test(flavor = "multi_thread")]
async fn add_index_on_an_empty_table_finishes_quickly() {
    within(600, "the starting case", async {
        let server = Server::start().await;
        let mut conn = server.connect().await;
        run(
            &mut conn,
            &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri()),
        )
        .await;
        assert_quick(
            "file://",
            add_and_drop(&mut conn, "add index /* ingest cloud */").await,
        );
        job::assert_no_objects(&server);

        let server = Server::start().await;
        let s3 = S3::start(&[]).await;
        let mut conn = server.connect().await;
        run(
            &mut conn,
            &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", s3.uri()),
        )
        .await;
        assert_quick(
            "s3://",
            add_and_drop(&mut conn, "add index /* ingest cloud */").await,
        );
        assert!(s3.objects().is_empty(), "{:?}", s3.objects());

        let server = Server::start().await;
        let mut conn = server.connect().await;
        assert_quick(
            "no object storage",
            add_and_drop(&mut conn, "add index /* ingest */").await,
        );
    })
    .await;
}

/// Adds an index to an empty table through each of three nodes in turn. Guards against a hang with global
/// sort when another node is the DDL owner.
#[tokio::test(flavor = "multi_thread")]
async fn add_index_on_an_empty_table_is_fast_on_three_nodes() {
    within(600, "the rounds", async {
        let cluster = Cluster::start(3, &[], &[]).await;
        let mut conns: Vec<Conn> = Vec::new();
        for node in &cluster.nodes {
            conns.push(node.connect().await);
        }
        run(
            &mut conns[0],
            "CREATE TABLE t (a INT NOT NULL PRIMARY KEY, b INT, c VARCHAR(20))",
        )
        .await;
        let mut times = Vec::new();
        let count = rounds(6, 100) as usize;
        for round in 0..count {
            let at = round % conns.len();
            let began = Instant::now();
            run(&mut conns[at], "ALTER TABLE t ADD INDEX i_b (b, c)").await;
            times.push(began.elapsed());
            // Every node can use the new index immediately.
            for conn in &mut conns {
                let plan = format!(
                    "{:?}",
                    rows(
                        conn,
                        "EXPLAIN FORMAT = ROW SELECT b, c FROM t FORCE INDEX (i_b) WHERE b = 1"
                    )
                    .await
                );
                assert!(plan.contains("index:i_b"), "round {round}: {plan}");
            }
            run(&mut conns[(at + 1) % 3], "ALTER TABLE t DROP INDEX i_b").await;
        }
        times.sort();
        let (median, worst) = (times[count / 2], times[count - 1]);
        println!("3 nodes: {count} × ADD INDEX on an empty table: median {median:?}, worst {worst:?}");
        let limit = Duration::from_millis(if cfg!(debug_assertions) { 2000 } else { 150 });
        assert_time_limit(median, limit, "the median build");
        let jobs = job::jobs(&mut conns[0], 200).await;
        assert!(jobs.iter().all(|job| job.state == "synced"));
        assert!(cluster.objects().is_empty());
    })
    .await;
}
