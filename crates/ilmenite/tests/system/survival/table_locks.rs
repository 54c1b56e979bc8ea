//! Tests metadata locks between transactions and schema changes, and table locks, on one node and across
//! nodes.

use std::time::Duration;

use ilmenite_testkit::rounds;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::support::cluster::Cluster;
use crate::support::{Server, number, refused, rows, run, value, wait_until, within};

/// Runs a statement in a background task, which returns the connection and the result.
fn beside(mut conn: Conn, text: &str) -> JoinHandle<(Conn, Result<(), mysql_async::Error>)> {
    let text = text.to_owned();
    tokio::spawn(async move {
        let done = conn.query_drop(&text).await;
        (conn, done)
    })
}

/// Waits until a schema change is blocked by a transaction.
async fn blocked(conn: &mut Conn) {
    let conn = tokio::sync::Mutex::new(conn);
    wait_until(60, "a job waits for the transaction", || async {
        let blockers = "SELECT COUNT(*) FROM information_schema.ddl_blockers WHERE connection_id <> 0";
        number(*conn.lock().await, blockers).await > 0
    })
    .await;
}

/// Asserts that the background statement is still blocked after 300 ms.
async fn waits<T>(work: &JoinHandle<T>, what: &str) {
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!work.is_finished(), "{what} did not wait");
}

/// Makes a schema change keep its lock while it waits, so that statements queue behind it.
const ONE_LOCK_ATTEMPT: &str = "SET ilmenite_ddl_max_block_ms = 3600000";

async fn new_tables(conn: &mut Conn) {
    run(conn, "DROP TABLE IF EXISTS t, gone, ready").await;
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    run(conn, "CREATE TABLE ready LIKE t").await;
    run(conn, "INSERT INTO t VALUES (1, 1)").await;
    run(conn, "INSERT INTO ready VALUES (100, 1)").await;
}

/// Checks that a schema change by `changer` waits for the open transaction of `holder`, and that a later
/// statement by `late` waits for the change.
async fn keeps_its_table(holder: &mut Conn, mut changer: Conn, mut late: Conn) {
    run(&mut changer, ONE_LOCK_ATTEMPT).await;
    let ends = [
        ("TRUNCATE TABLE t", "SELECT COUNT(*) FROM t", 0),
        (
            "RENAME TABLE t TO gone, ready TO t",
            "SELECT COUNT(*) * 10 + (SELECT COUNT(*) FROM gone) FROM t",
            13,
        ),
        ("ALTER TABLE t RENAME TO gone", "SELECT COUNT(*) FROM gone", 3),
        ("DROP TABLE t", "SELECT COUNT(*) FROM ready", 1),
    ];
    for (change, question, answer) in ends {
        new_tables(holder).await;
        run(holder, "BEGIN").await;
        run(holder, "INSERT INTO t VALUES (2, 2)").await;
        let changing = beside(changer, change);
        blocked(holder).await;
        run(holder, "INSERT INTO t VALUES (3, 3)").await;
        // The open transaction can still use the other tables that the pending change has locked against new
        // transactions.
        run(holder, "SELECT * FROM ready").await;
        assert_eq!(number(holder, "SELECT COUNT(*) FROM t").await, 3, "{change}");
        let reading = beside(late, "SELECT * FROM t");
        waits(&reading, "a transaction that came after the change").await;
        waits(&changing, change).await;
        run(holder, "COMMIT").await;
        let (conn, done) = changing.await.expect("it has run");
        done.unwrap_or_else(|e| panic!("{change}: {e}"));
        changer = conn;
        let (conn, read) = reading.await.expect("it has run");
        let table_is_there = !change.starts_with("DROP") && !change.starts_with("ALTER");
        assert_eq!(read.is_ok(), table_is_there, "{change}: {read:?}");
        late = conn;
        assert_eq!(number(&mut changer, question).await, answer, "{change}");
    }
}

/// Guards against TRUNCATE, RENAME or DROP replacing a table in the middle of a transaction that uses it.
#[tokio::test(flavor = "multi_thread")]
async fn schema_changes_wait_for_open_transactions() {
    within(600, "the test", async {
        let server = Server::start().await;
        let mut holder = server.connect().await;
        keeps_its_table(&mut holder, server.connect().await, server.connect().await).await;

        let cluster = Cluster::start(2, &[], &[]).await;
        for (at, other) in [(0, 1), (1, 0)] {
            let mut holder = cluster.nodes[at].connect().await;
            let changer = cluster.nodes[other].connect().await;
            keeps_its_table(&mut holder, changer, cluster.nodes[other].connect().await).await;
        }
    })
    .await;
}

/// Guards against DDL that waits forever regardless of `lock_wait_timeout`.
#[tokio::test(flavor = "multi_thread")]
async fn schema_changes_obey_lock_wait_timeout() {
    within(600, "the test", async {
        let server = Server::start().await;
        let (mut holder, mut changer) = (server.connect().await, server.connect().await);
        let mut late = server.connect().await;
        new_tables(&mut holder).await;
        let shown = rows(&mut holder, "SHOW CREATE TABLE t").await;
        run(&mut changer, "SET lock_wait_timeout = 1").await;
        run(&mut holder, "BEGIN").await;
        run(&mut holder, "INSERT INTO t VALUES (2, 2)").await;
        for change in [
            "TRUNCATE TABLE t",
            "RENAME TABLE t TO gone, ready TO t",
            "DROP TABLE ready, t",
            "DROP DATABASE test",
            "ALTER TABLE t ADD COLUMN b INT",
            "ALTER TABLE t ADD INDEX (a)",
        ] {
            assert_eq!(refused(&mut changer, change).await, 1205, "{change}");
            // The timed-out change leaves no trace and blocks no other session.
            assert_eq!(rows(&mut late, "SHOW CREATE TABLE t").await, shown, "{change}");
            within(
                60,
                "reading what was to be changed",
                run(&mut late, "SELECT * FROM t, ready"),
            )
            .await;
        }
        // The timeout also applies while a change is queued behind another change.
        let mut truncater = server.connect().await;
        run(&mut truncater, ONE_LOCK_ATTEMPT).await;
        let waiting = beside(truncater, "TRUNCATE TABLE t");
        blocked(&mut changer).await;
        assert_eq!(
            refused(&mut changer, "ALTER TABLE t ADD COLUMN b INT").await,
            1205
        );
        // The timeout also applies to DML that waits for the table.
        run(&mut late, "SET lock_wait_timeout = 1").await;
        assert_eq!(refused(&mut late, "INSERT INTO t VALUES (9, 9)").await, 1205);
        run(&mut holder, "COMMIT").await;
        let (_, truncated) = waiting.await.expect("it has run");
        truncated.expect("nobody is in the way any more");

        // A single-step schema change that has already taken effect succeeds with a warning when its wait for
        // open transactions times out.
        run(&mut holder, "BEGIN").await;
        run(&mut holder, "SELECT * FROM t").await;
        run(&mut changer, "ALTER TABLE t COMMENT 'new'").await;
        assert_eq!(rows(&mut changer, "SHOW WARNINGS").await[0][1], "1205");
        let comment = "SELECT table_comment FROM information_schema.tables WHERE table_name = 't'";
        assert_eq!(value(&mut late, comment).await, "new");
    })
    .await;
}

/// Asserts that each statement fails with the error `code`.
async fn all_refused(conn: &mut Conn, code: u16, texts: &[&str]) {
    for text in texts {
        assert_eq!(refused(conn, text).await, code, "{text}");
    }
}

/// Asserts that each statement waits for a lock until it times out.
async fn all_time_out(conn: &mut Conn, texts: &[&str]) {
    run(conn, "SET lock_wait_timeout = 1").await;
    all_refused(conn, 1205, texts).await;
    run(conn, "SET lock_wait_timeout = DEFAULT").await;
}

/// Guards against LOCK TABLES having no effect on other nodes, and against table locks that outlive their
/// connection or node.
#[tokio::test(flavor = "multi_thread")]
async fn locked_tables_are_locked_on_all_nodes() {
    within(600, "the test", async {
        let mut cluster = Cluster::start(2, &[], &[]).await;
        let mut holder = cluster.nodes[0].connect().await;
        let mut other = cluster.nodes[1].connect().await;
        new_tables(&mut holder).await;
        run(&mut holder, "LOCK TABLES t READ /*!32311 LOCAL */, ready WRITE").await;
        all_refused(
            &mut holder,
            1099,
            &["INSERT INTO t VALUES (5, 5)", "TRUNCATE TABLE t"],
        )
        .await;
        let elsewhere = ["SELECT * FROM gone", "CREATE TABLE u (a INT)"];
        run(&mut other, "CREATE TABLE gone (a INT)").await;
        all_refused(&mut holder, 1100, &elsewhere).await;
        run(&mut holder, "INSERT INTO ready VALUES (5, 5)").await;
        run(&mut other, "SELECT * FROM t").await;
        let kept_out = [
            "INSERT INTO t VALUES (5, 5)",
            "SELECT * FROM t FOR UPDATE",
            "SELECT * FROM ready",
            "ALTER TABLE t ADD COLUMN b INT",
            "DROP TABLE ready",
            "LOCK TABLES t WRITE",
        ];
        all_time_out(&mut other, &kept_out).await;
        run(&mut other, "LOCK TABLES t READ").await;
        run(&mut other, "UNLOCK TABLES").await;
        // The holder of a WRITE lock can run DDL on the table and keeps the lock.
        run(&mut holder, "TRUNCATE TABLE ready").await;
        all_time_out(&mut other, &["INSERT INTO ready VALUES (6, 6)"]).await;
        run(&mut holder, "BEGIN").await;
        run(&mut other, "INSERT INTO t VALUES (5, 5)").await;
        run(&mut other, "INSERT INTO ready VALUES (6, 6)").await;
        run(&mut holder, "COMMIT").await;

        // A schema change that waits for the lock does not block the lock's holder.
        run(&mut holder, "LOCK TABLES gone WRITE").await;
        let dropping = beside(cluster.nodes[1].connect().await, "DROP TABLE gone");
        waits(&dropping, "a change of a locked table").await;
        run(&mut holder, "ALTER TABLE gone ADD INDEX (a)").await;
        run(&mut holder, "UNLOCK TABLES").await;
        let (_, dropped) = dropping.await.expect("it has run");
        dropped.expect("the lock has gone");

        // Locks are released when their connection closes, or when the lease of their dead node expires.
        run(&mut holder, "LOCK TABLES t WRITE").await;
        drop(holder);
        run(&mut other, "INSERT INTO t VALUES (7, 7)").await;
        run(&mut other, "LOCK TABLES t WRITE").await;
        let mut last = cluster.nodes[0].connect().await;
        cluster.nodes[1].kill();
        run(&mut last, "INSERT INTO t VALUES (8, 8)").await;
        assert_eq!(number(&mut last, "SELECT COUNT(*) FROM t").await, 4);
    })
    .await;
}

/// Guards against FLUSH TABLES WITH READ LOCK being accepted but having no effect.
#[tokio::test(flavor = "multi_thread")]
async fn a_global_read_lock_stops_writes_on_all_nodes() {
    within(600, "the test", async {
        let cluster = Cluster::start(2, &[], &[]).await;
        let mut holder = cluster.nodes[0].connect().await;
        let mut other = cluster.nodes[1].connect().await;
        new_tables(&mut holder).await;
        let writes = [
            "INSERT INTO t VALUES (5, 5)",
            "CREATE TABLE u (a INT)",
            "DROP TABLE t",
        ];
        // FLUSH TABLES WITH READ LOCK waits for open write transactions. After it times out, it blocks no
        // other session.
        run(&mut other, "BEGIN").await;
        run(&mut other, "INSERT INTO t VALUES (4, 4)").await;
        all_time_out(&mut holder, &["FLUSH TABLES WITH READ LOCK"]).await;
        run(&mut other, "INSERT INTO ready VALUES (4, 4)").await;
        run(&mut other, "COMMIT").await;

        run(&mut other, "BEGIN").await;
        run(&mut other, "SELECT * FROM t").await;
        run(&mut holder, "FLUSH TABLES WITH READ LOCK").await;
        all_refused(&mut holder, 1223, &writes).await;
        run(&mut other, "SELECT * FROM ready").await;
        all_time_out(&mut other, &writes).await;
        // As in a consistent dump, take a snapshot under the global read lock, and keep reading that snapshot
        // after the lock is released.
        run(&mut holder, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        all_time_out(&mut other, &writes[..1]).await;
        run(&mut holder, "UNLOCK TABLES").await;
        run(&mut other, "INSERT INTO t VALUES (5, 5)").await;
        assert_eq!(number(&mut holder, "SELECT COUNT(*) FROM t").await, 2);
    })
    .await;
}

/// Guards against `read_only` and `super_read_only` being accepted but not enforced on every node.
#[tokio::test(flavor = "multi_thread")]
async fn read_only_applies_to_all_nodes_immediately() {
    within(600, "the test", async {
        let cluster = Cluster::start(2, &[], &[]).await;
        let mut root = cluster.nodes[0].connect().await;
        new_tables(&mut root).await;
        run(&mut root, "CREATE USER plain").await;
        run(&mut root, "GRANT ALL ON test.* TO plain").await;
        let opts = cluster.nodes[1].opts().user(Some("plain"));
        wait_until(60, "the other node knows the account", || async {
            Conn::new(opts.clone()).await.is_ok()
        })
        .await;
        let mut plain = cluster.nodes[1].connect_with(opts.clone()).await;
        let mut other_root = cluster.nodes[1].connect().await;
        run(&mut plain, "BEGIN").await;
        run(&mut plain, "INSERT INTO t VALUES (2, 2)").await;
        all_time_out(&mut root, &["SET GLOBAL read_only = ON"]).await;
        run(&mut plain, "INSERT INTO t VALUES (3, 3)").await;
        run(&mut plain, "COMMIT").await;
        let writes = [
            "INSERT INTO t VALUES (4, 4)",
            "CREATE TABLE u (a INT)",
            "TRUNCATE TABLE t",
        ];
        for _ in 0..rounds(1, 5) {
            run(&mut root, "SET GLOBAL read_only = ON").await;
            all_refused(&mut plain, 1290, &writes).await;
            assert_eq!(value(&mut other_root, "SELECT @@global.read_only").await, "1");
            run(&mut other_root, "REPLACE INTO t VALUES (1, 2)").await;
            run(&mut other_root, "SET GLOBAL super_read_only = ON").await;
            all_refused(&mut root, 1290, &writes).await;
            run(&mut root, "SET GLOBAL read_only = OFF").await;
            run(&mut plain, "REPLACE INTO t VALUES (1, 3)").await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_table_can_be_locked_and_flush_commits() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for text in [
        "CREATE TABLE t (a INT)",
        "CREATE TEMPORARY TABLE own (a INT)",
        "LOCK TABLES own WRITE, t READ",
        "INSERT INTO own SELECT * FROM t",
        "UNLOCK TABLES",
        "BEGIN",
        "INSERT INTO t VALUES (1)",
        "FLUSH TABLES",
        "ROLLBACK",
    ] {
        run(&mut conn, text).await;
    }
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_rename_precedes_the_writes_that_wait_for_the_same_lock() {
    let server = Server::start().await;
    let (mut holder, mut observer) = (server.connect().await, server.connect().await);
    // Without the DROP, the rename fails, and must release the lock that it has inherited.
    for swaps in [true, false] {
        new_tables(&mut holder).await;
        run(&mut holder, "CREATE TABLE gone (a INT)").await;
        run(&mut holder, "LOCK TABLES t WRITE, gone WRITE").await;
        let writing = beside(server.connect().await, "INSERT INTO t VALUES (2, 2)");
        let renaming = beside(server.connect().await, "RENAME TABLE t TO gone, ready TO t");
        blocked(&mut observer).await;
        if swaps {
            run(&mut holder, "DROP TABLE gone").await;
        }
        run(&mut holder, "UNLOCK TABLES").await;
        assert_eq!(renaming.await.unwrap().1.is_ok(), swaps);
        writing.await.unwrap().1.unwrap();
        assert_eq!(
            number(&mut holder, "SELECT SUM(id) FROM t").await,
            if swaps { 102 } else { 3 }
        );
    }
}
