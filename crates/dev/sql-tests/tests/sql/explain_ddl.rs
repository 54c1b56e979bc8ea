//! Tests of EXPLAIN for schema changes, build cost estimates, asynchronous DDL and postponed publishing.

use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_describes_and_estimates_a_schema_change() {
    let node = Node::open().await;
    let a = &mut node.session();
    fill(a, 5000).await;
    let add = "ALTER TABLE t ADD INDEX i_s (s), ADD INDEX i_one (k) WHERE k = 1";
    let planned = rows(a, &format!("EXPLAIN {add}")).await;
    let of = |row: usize| -> Vec<&str> { planned[row].split('|').collect() };
    assert_eq!(planned.len(), 8, "{planned:?}");
    assert_eq!(of(6)[..2], ["index i_one", "is superfluous"]);
    assert_eq!(of(0)[1], "online");
    let near = |text: &str, expected: u64| {
        let n: u64 = text.parse().expect("a number");
        assert!(n.abs_diff(expected) * 10 <= expected, "{n} for {expected}");
    };
    near(of(0)[2], 5000);
    assert_eq!((of(1)[0], of(1)[1]), ("index i_s", "built"));
    near(of(1)[2], 5000);
    near(of(2)[2], 500);
    assert_eq!(
        (of(3)[0], of(3)[4]),
        ("time", "unknown until the first index build has been measured")
    );
    assert_eq!((of(4)[0], of(5)[0]), ("memory", "disk"));
    // The sizes of the built indexes match the estimates.
    ok(a, add).await;
    let text = rows(a, "ADMIN CHECKSUM TABLE t").await;
    let in_all: u64 = text[0].split('|').next_back().unwrap().parse().unwrap();
    assert!(in_all > of(1)[3].parse::<u64>().unwrap(), "{text:?}");
    let job = rows(
        a,
        "SELECT row_count, est_rows, index_bytes, est_index_bytes, seconds > 0, est_seconds, objects \
         FROM information_schema.ddl_jobs WHERE est_rows IS NOT NULL AND job_type NOT LIKE '%subjob%'",
    )
    .await;
    let of: Vec<&str> = job[0].split('|').collect();
    near(of[1], of[0].parse().unwrap());
    near(of[3], of[2].parse().unwrap());
    assert_eq!(of[4..], ["1", "NULL", "0"], "{job:?}");
    // The first build has measured the build rate, so EXPLAIN can estimate the duration.
    let json = rows(a, "EXPLAIN FORMAT = JSON ALTER TABLE t ADD INDEX i_two (k, s)").await;
    assert!(json[0].contains("estSeconds"), "{json:?}");

    // EXPLAIN changes nothing, and fails with the same error as the statement would.
    assert_eq!(rows(a, "EXPLAIN ALTER TABLE t ADD COLUMN c INT").await.len(), 2);
    let instant = rows(a, "EXPLAIN ALTER TABLE t ADD COLUMN c INT").await;
    assert!(
        instant[0].starts_with("add column|instant|NULL|NULL|"),
        "{instant:?}"
    );
    assert_eq!(fails(a, "SELECT c FROM t").await, 1054);
    assert_eq!(fails(a, "EXPLAIN ALTER TABLE t ADD INDEX i_k (s)").await, 1061);
    assert_eq!(fails(a, "EXPLAIN ALTER TABLE none ADD INDEX i_k (s)").await, 1146);
    let json = rows(a, "EXPLAIN FORMAT = JSON ALTER TABLE t DROP INDEX i_k").await;
    assert!(json[0].contains(r#""how": "instant""#), "{json:?}");

    // EXPLAIN lists the connections whose transactions would block the change.
    let b = &mut node.session();
    ok(b, "BEGIN").await;
    ok(b, "SELECT COUNT(*) FROM t").await;
    let waits = rows(a, "EXPLAIN ALTER TABLE t DROP INDEX i_k").await;
    let blocker = format!("connection {}|waits for|", b.connection_id);
    assert!(waits[1].starts_with(&blocker), "{waits:?}");
    ok(b, "COMMIT").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_reports_an_exchange_that_scans_or_copies_as_online() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(
        a,
        "CREATE TABLE p (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 2",
    )
    .await;
    ok(a, "CREATE TABLE same_layout (id INT PRIMARY KEY)").await;
    ok(a, "CREATE TABLE other_layout (id INT PRIMARY KEY NONCLUSTERED)").await;
    for (with, how, info) in [
        ("same_layout", "online", "every row is validated"),
        ("same_layout WITHOUT VALIDATION", "instant", "no row is read"),
        ("other_layout", "online", "rewritten"),
        ("other_layout WITHOUT VALIDATION", "online", "rewritten"),
    ] {
        let explain = format!("EXPLAIN ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE {with}");
        let planned = rows(a, &explain).await;
        assert_eq!(planned[0].split('|').nth(1), Some(how), "{with}");
        assert!(planned[0].contains(info), "{with}: {planned:?}");
    }
    node.stop().await;
}

/// Creates table `t` with `count` rows.
async fn fill(a: &mut SessionContext, count: u32) {
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, s VARCHAR(20), KEY i_k (k))",
    )
    .await;
    let values: Vec<String> = (0..count)
        .map(|n| format!("({n}, {}, 'text {n}')", n % 10))
        .collect();
    ok(a, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_supports_every_schema_change_without_applying_it() {
    let node = Node::open().await;
    let a = &mut node.session();
    fill(a, 10).await;
    let before = rows(a, "SHOW CREATE TABLE t").await;
    for (change, first) in [
        ("CREATE TABLE u (id INT)", "create table|instant|"),
        ("CREATE TABLE u SELECT * FROM t", "create table|copied|"),
        ("CREATE VIEW u AS SELECT 1", "create view|instant|"),
        ("CREATE DATABASE u", "create schema|instant|"),
        ("DROP TABLE t", "drop table|instant|"),
        ("TRUNCATE TABLE t", "truncate table|instant|"),
        ("RENAME TABLE t TO u", "rename table|instant|"),
        ("CREATE INDEX i_s ON t (s)", "add index|online|10|"),
        (
            "ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES t (id)",
            "add foreign key|online|",
        ),
    ] {
        let planned = rows(a, &format!("EXPLAIN {change}")).await;
        assert!(planned[0].starts_with(first), "{change}: {planned:?}");
        assert!(planned[0].contains("schema versions: "), "{change}: {planned:?}");
    }
    assert_eq!(fails(a, "EXPLAIN DROP TABLE u").await, 1051);
    assert_eq!(fails(a, "EXPLAIN CREATE TABLE t (id INT)").await, 1050);
    assert_eq!(fails(a, "EXPLAIN CREATE TABLE t SELECT 1 AS n").await, 1050);
    assert_eq!(fails(a, "EXPLAIN CREATE TABLE u SELECT c FROM t").await, 1054);
    assert_eq!(fails(a, "EXPLAIN DROP TEMPORARY TABLE t").await, 1051);
    ok(a, "CREATE TEMPORARY TABLE own SELECT 1 AS n").await;
    for (change, expected) in [
        (
            "CREATE TEMPORARY TABLE u (id INT)",
            &["create temporary table|instant|"][..],
        ),
        ("CREATE TABLE u LIKE own", &["create table|instant|"][..]),
        (
            "ALTER TABLE own ADD m INT",
            &["alter temporary table|copied|"][..],
        ),
        ("TRUNCATE TABLE own", &["truncate temporary table|instant|"][..]),
        (
            "DROP TABLE own, t",
            &["drop temporary table|", "data loss|destructive|", "drop table|"][..],
        ),
    ] {
        let planned = rows(a, &format!("EXPLAIN {change}")).await;
        for (at, start) in expected.iter().enumerate() {
            assert!(planned[at].starts_with(*start), "{change}: {planned:?}");
        }
    }
    assert_eq!(fails(a, "EXPLAIN ALTER TABLE own ADD n INT").await, 1060);
    assert_eq!(fails(a, "SELECT * FROM u").await, 1146);
    assert_eq!(rows(a, "SELECT * FROM own").await, ["1"]);
    assert_eq!(rows(a, "SHOW TABLES").await, ["t"]);
    assert_eq!(rows(a, "SHOW CREATE TABLE t").await, before);
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["10"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_build_reports_its_price_and_verification_result() {
    let (node, bucket) = (Node::open().await, tempfile::tempdir().unwrap());
    let a = &mut node.session();
    fill(a, 1000).await;
    let uri = format!("file://{}", bucket.path().display());
    ok(a, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'")).await;
    let explain = "EXPLAIN FORMAT = JSON CREATE INDEX i_s ON t (s)";
    assert!(
        !rows(a, explain).await[0].contains("estPrice"),
        "nobody has named one"
    );
    ok(a, "SET GLOBAL ilmenite_ddl_price_per_1000_requests = 2000").await;
    assert!(rows(a, explain).await[0].contains("estPrice"));
    ok(a, "SET GLOBAL ilmenite_ddl_price_per_gib = 0.25").await;
    let cost = ilmenite_ddl::BuildCost {
        requests: 3,
        object_bytes: 2 << 30,
        ..Default::default()
    };
    assert_eq!(node.engine.price(&cost), Some(6.5));
    // This build sorts in memory, so it has no object storage cost.
    ok(a, "CREATE INDEX i_s ON t (s)").await;
    let job = rows(
        a,
        "SELECT price, est_price, verified FROM information_schema.ddl_jobs WHERE est_rows IS NOT NULL",
    )
    .await;
    assert!(job[0].starts_with("0|0|i_s: 1000 entries, hash "), "{job:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hot_ranges_lists_ranges_with_recent_writes() {
    let node = Node::open().await;
    let a = &mut node.session();
    fill(a, 100).await;
    ok(a, "CREATE TABLE cold (id INT)").await;
    let hot = "SELECT table_name, SUM(rows_written) FROM information_schema.hot_ranges GROUP BY 1";
    assert_eq!(rows(a, hot).await, ["t|100"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_ddl_returns_a_job_id_and_runs_in_the_background() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, k INT)").await;
    ok(a, "INSERT INTO t VALUES (1, 1), (2, 1)").await;
    ok(a, "SET ilmenite_ddl_async = ON").await;
    let good = rows(a, "ALTER TABLE t ADD INDEX i_k (k)").await;
    let bad = rows(a, "ALTER TABLE t ADD UNIQUE u_k (k)").await;
    let ended = rows(a, &format!("ADMIN WAIT FOR DDL JOBS {}, {}", good[0], bad[0])).await;
    assert_eq!(ended[0], format!("{}|successful", good[0]));
    assert!(
        ended[1].starts_with(&format!("{}|error: [ddl:1062]", bad[0])),
        "{ended:?}"
    );
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t USE INDEX (i_k)").await, ["2"]);
    assert_eq!(fails(a, "SELECT COUNT(*) FROM t USE INDEX (u_k)").await, 1176);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postponed_index_is_published_by_admin_complete() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, k INT, KEY i_id (id))").await;
    ok(a, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    ok(a, "SET ilmenite_ddl_postpone_publish = ON").await;
    ok(a, "ALTER TABLE t ADD UNIQUE u_k (k)").await;
    let job = rows(a, "ADMIN SHOW DDL JOBS 1 WHERE state = 'running'").await;
    assert!(
        job[0].contains("built and verified, ADMIN COMPLETE DDL JOBS"),
        "{job:?}"
    );
    let job = job[0].split('|').next().unwrap();
    let offered = "SELECT JOB_ID FROM information_schema.ddl_jobs WHERE OFFERS = 'complete'";
    assert_eq!(rows(a, offered).await, [job]);
    assert_eq!(fails(a, "SELECT * FROM t USE INDEX (u_k)").await, 1176);
    // Writes maintain and enforce the index whose publication is postponed as if it were public. Other schema
    // changes on the table wait.
    assert_eq!(fails(a, "INSERT INTO t VALUES (3, 2)").await, 1062);
    ok(a, "UPDATE t SET k = 5 WHERE id = 2").await;
    ok(a, "INSERT INTO t VALUES (3, 2)").await;
    let paused = rows(a, &format!("ADMIN PAUSE DDL JOBS {job}")).await;
    assert!(paused[0].contains("[ddl:8260]"), "{paused:?}");

    let completed = rows(a, &format!("ADMIN COMPLETE DDL JOBS {job}")).await;
    assert_eq!(completed, [format!("{job}|successful")]);
    assert_eq!(
        rows(a, "SELECT id FROM t FORCE INDEX (u_k) WHERE k > 1 ORDER BY k").await,
        ["3", "2"]
    );
    ok(a, "ADMIN CHECK TABLE t").await;
    let again = rows(a, &format!("ADMIN COMPLETE DDL JOBS {job}")).await;
    assert!(again[0].contains("[ddl:8265]"), "{again:?}");
    for (command, said) in [
        ("PAUSE", "paused: the job has already finished"),
        ("RESUME", "resumed: the job has already finished"),
    ] {
        let late = rows(a, &format!("ADMIN {command} DDL JOBS {job}")).await;
        assert!(late[0].contains(said), "{late:?}");
    }
    assert_eq!(
        fails(a, &format!("ADMIN ALTER DDL JOBS {job} THREAD = 2")).await,
        8265
    );

    // An index build that is waiting to be published (a postponed job) can be cancelled instead.
    ok(a, "CREATE INDEX i_k ON t (k)").await;
    let job = rows(a, "ADMIN SHOW DDL JOBS 1 WHERE state = 'running'").await;
    let job = job[0].split('|').next().unwrap();
    ok(a, &format!("ADMIN CANCEL DDL JOBS {job}")).await;
    ok(a, "SET ilmenite_ddl_postpone_publish = OFF").await;
    ok(a, "CREATE INDEX i_k ON t (k)").await;
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}
