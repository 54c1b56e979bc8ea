//! Tests the status variables, metrics, system tables and routes that monitoring tools read.

use std::collections::HashMap;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, code, http, job, rows, run, value, wait_until, within};

/// Returns the numeric status variables of a scope.
async fn status(conn: &mut Conn, scope: &str) -> HashMap<String, u64> {
    let found = rows(conn, &format!("SHOW {scope} STATUS")).await.into_iter();
    let numbers = found.filter_map(|row| Some((row[0].clone(), row[1].parse().ok()?)));
    numbers.collect()
}

/// Repeats a query until it returns rows.
async fn awaited_rows(conn: &mut Conn, query: &str) -> Vec<Vec<String>> {
    within(60, query, async {
        loop {
            match rows(conn, query).await {
                found if found.is_empty() => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
                found => return found,
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn status_variables_count_statements_and_rows_per_session_and_in_total() {
    let server = Server::start().await;
    let (mut observer, mut conn) = (server.connect().await, server.connect().await);
    let before = status(&mut observer, "GLOBAL").await;
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, a INT)",
        "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)",
        "INSERT INTO t SELECT 4, 4",
        "UPDATE t SET a = 0 WHERE id < 3",
        "DELETE FROM t WHERE id = 4",
        "SET ilmenite_slow_statement_ms = 1",
        "DO SLEEP(0.01)",
        "SET ilmenite_slow_statement_ms = 0",
    ] {
        run(&mut conn, statement).await;
    }
    assert_eq!(code(&mut conn, "INSERT INTO t VALUES (1, 1)").await.0, 1062);
    conn.exec_drop("DO ?", (1,)).await.expect("executed");
    let (own, after) = (
        status(&mut conn, "SESSION").await,
        status(&mut observer, "GLOBAL").await,
    );
    for (name, expected) in [
        ("Com_create_table", 1),
        ("Com_insert", 2),
        ("Com_insert_select", 1),
        ("Com_update", 1),
        ("Com_delete", 1),
        ("Com_do", 2),
        ("Com_stmt_prepare", 1),
        ("Com_stmt_execute", 1),
        ("Innodb_rows_inserted", 4),
        ("Innodb_rows_updated", 2),
        ("Innodb_rows_deleted", 1),
        ("Ilmenite_errors_user", 1),
    ] {
        assert_eq!(
            (own[name], after[name] - before[name]),
            (expected, expected),
            "{name}"
        );
    }
    assert!(own["Slow_queries"] >= 1);
    assert_eq!((own["Prepared_stmt_count"], own["Max_used_connections"]), (1, 2));
    assert_eq!(status(&mut observer, "SESSION").await["Com_insert"], 0);

    let long = format!(
        "SELECT REPEAT('x', 10000) FROM t WHERE a = 0 -- {}",
        "y".repeat(5000)
    );
    run(&mut conn, &long).await;
    let later = status(&mut conn, "SESSION").await;
    let grown = |name: &str| later[name] - own[name];
    assert_eq!((grown("Innodb_rows_read"), grown("Questions")), (3, 2));
    assert!((5000..5200).contains(&grown("Bytes_received")), "{later:?}");
    assert!((20_000..30_000).contains(&grown("Bytes_sent")), "{later:?}");

    conn.disconnect().await.expect("closed");
    wait_until(60, "the session has ended", || async {
        server.metric("ilmenite_connections").await == 1.0
    })
    .await;
    let closed = status(&mut observer, "GLOBAL").await;
    assert_eq!(
        (closed["Com_insert"], closed["Aborted_clients"]),
        (after["Com_insert"], 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_and_error_metrics_start_at_zero() {
    let server = Server::start().await;
    let metrics = server.get("/metrics").await;
    let expected = [
        ("ilmenite_connections", 0.0),
        ("ilmenite_connections_total", 4.0),
        ("ilmenite_connections_failed_total", 3.0),
        ("ilmenite_connections_aborted_total", 1.0),
        ("ilmenite_logins_refused_total", 1.0),
        ("ilmenite_statement_errors_total{class=\"user\"}", 1.0),
        ("ilmenite_statement_errors_total{class=\"bug\"}", 0.0),
    ];
    for (name, _) in expected {
        assert!(metrics.contains(&format!("\n{name} 0\n")), "{name}");
    }
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(raw.query("SELEKT").await, 1064);
    drop(raw);
    drop(RawMysqlClient::greeted(server.address()).await);
    drop(RawMysqlClient::greeted(server.address()).await);
    let (_, refused) = RawMysqlClient::log_in(server.address(), "nobody", 0).await;
    assert_eq!(refused[0], 0xff);
    for (name, count) in expected {
        wait_until(60, name, || async { server.metric(name).await == count }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_attributes_are_listed_for_those_who_may_see_the_connection() {
    let server = Server::start().await;
    let opts = server.opts().connect_attribute("program_name", "billing");
    let mut root = server.connect_with(opts).await;
    run(&mut root, "CREATE USER guest").await;
    let opts = server.opts().user(Some("guest")).db_name(None::<&str>);
    let mut guest = server
        .connect_with(opts.connect_attribute("padding", "x".repeat(9000)))
        .await;
    let query = |name: &str| {
        format!(
            "SELECT PROCESSLIST_ID, ATTR_VALUE FROM performance_schema.session_connect_attrs \
             WHERE ATTR_NAME = '{name}' AND ATTR_VALUE <> 'mysql_async'"
        )
    };
    let own = [root.id().to_string(), "billing".to_owned()];
    assert!(
        rows(&mut root, &query("program_name"))
            .await
            .contains(&own.to_vec())
    );
    assert!(
        !rows(&mut guest, &query("program_name"))
            .await
            .contains(&own.to_vec())
    );
    assert_eq!(rows(&mut root, &query("_truncated")).await.len(), 1);
    assert!(rows(&mut root, &query("padding")).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn data_locks_show_who_waits_for_whom() {
    const LOCKS: &str = "SELECT INDEX_NAME, LOCK_MODE, LOCK_STATUS, LOCK_DATA \
        FROM performance_schema.data_locks WHERE OBJECT_SCHEMA = 'test' AND OBJECT_NAME = 't' ORDER BY 1, 3, 4";
    const WAITS: &str = "SELECT r.trx_mysql_thread_id, r.trx_state, b.trx_mysql_thread_id, l.LOCK_DATA \
        FROM performance_schema.data_lock_waits w \
        JOIN information_schema.innodb_trx r ON r.trx_requested_lock_id = w.REQUESTING_ENGINE_LOCK_ID \
        JOIN information_schema.innodb_trx b ON b.trx_id = w.BLOCKING_ENGINE_TRANSACTION_ID \
        JOIN performance_schema.data_locks l ON l.ENGINE_LOCK_ID = w.BLOCKING_ENGINE_LOCK_ID";
    let server = Server::start().await;
    let (mut root, mut holder) = (server.connect().await, server.connect().await);
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(9) BINARY, a INT, UNIQUE KEY by_name (name))",
        "INSERT INTO t VALUES (1, NULL, 0)",
        "CREATE USER guest, watcher",
        "GRANT PROCESS ON *.* TO watcher",
        "BEGIN",
        "SELECT * FROM t WHERE id = 1 FOR UPDATE",
        "INSERT INTO t VALUES (2, 'bob', 0)",
    ] {
        run(&mut holder, statement).await;
    }
    let mut waiter = server.connect().await;
    let (waiter_id, holder_id) = (waiter.id().to_string(), holder.id().to_string());
    let waiting = tokio::spawn(async move { run(&mut waiter, "UPDATE t SET a = 1 WHERE id = 1").await });
    assert_eq!(
        awaited_rows(&mut root, WAITS).await,
        [[&*waiter_id, "LOCK WAIT", &*holder_id, "1"]]
    );
    assert_eq!(
        rows(&mut root, LOCKS).await,
        [
            ["by_name", "X,REC_NOT_GAP", "GRANTED", "'bob'"],
            ["PRIMARY", "X,REC_NOT_GAP", "GRANTED", "1"],
            ["PRIMARY", "X,REC_NOT_GAP", "GRANTED", "2"],
            ["PRIMARY", "X,REC_NOT_GAP", "WAITING", "1"],
        ]
    );
    assert_eq!(
        status(&mut root, "GLOBAL").await["Innodb_row_lock_current_waits"],
        1
    );
    for (user, expected) in [("guest", ["0", "0"]), ("watcher", ["4", "0"])] {
        let opts = server.opts().user(Some(user)).db_name(None::<&str>);
        let query = "SELECT COUNT(*), COUNT(LOCK_DATA) FROM performance_schema.data_locks";
        assert_eq!(
            rows(&mut server.connect_with(opts).await, query).await,
            [expected],
            "{user}"
        );
    }
    run(&mut holder, "COMMIT").await;
    waiting.await.expect("updated");
    assert!(rows(&mut root, LOCKS).await.is_empty());
    let after = status(&mut root, "GLOBAL").await;
    assert_eq!(after["Innodb_row_lock_current_waits"], 0);
    assert!(after["Innodb_row_lock_waits"] >= 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blockers_age_grows_on_every_node() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let mut conns = [cluster.nodes[0].connect().await, cluster.nodes[1].connect().await];
    run(&mut conns[0], "CREATE TABLE t (a INT)").await;
    let mut blockers = Vec::new();
    for node in &cluster.nodes {
        let mut blocker = node.connect().await;
        run(&mut blocker, "BEGIN").await;
        run(&mut blocker, "INSERT INTO t VALUES (1)").await;
        blockers.push(blocker);
    }
    run(&mut conns[0], "SET ilmenite_ddl_async = ON").await;
    run(&mut conns[0], "ALTER TABLE t ADD INDEX (a)").await;
    let both = "FROM information_schema.ddl_blockers WHERE CONNECTION_ID <> 0 HAVING COUNT(*) = 2";
    for conn in &mut conns {
        let first = awaited_rows(conn, &format!("SELECT MAX(AGE_SECONDS) {both}")).await;
        let older = format!("SELECT 1 {both} AND MIN(AGE_SECONDS) > {} + 0.2", first[0][0]);
        awaited_rows(conn, &older).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn job_routes_show_row_values_only_after_a_login() {
    const ROOT: &str = "Basic cm9vdDo=";
    const GUEST: &str = "Basic Z3Vlc3Q6";
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE USER guest").await;
    run(&mut conn, "CREATE TABLE t (a CHAR(20))").await;
    run(
        &mut conn,
        "INSERT INTO t VALUES ('duplicated-value'), ('duplicated-value')",
    )
    .await;
    assert_eq!(code(&mut conn, "ALTER TABLE t ADD UNIQUE (a)").await.0, 1062);
    let failed = format!("/api/v1/jobs/{}", job::newest(&mut conn).await.id);
    let mut blocker = server.connect().await;
    run(&mut blocker, "BEGIN").await;
    run(&mut blocker, "INSERT INTO t VALUES ('blocking-value')").await;
    run(&mut conn, "SET ilmenite_ddl_async = ON").await;
    run(&mut conn, "ALTER TABLE t ADD INDEX (a)").await;
    awaited_rows(&mut conn, "SELECT 1 FROM information_schema.ddl_blockers").await;

    for (login, is_shown) in [(None, false), (Some(GUEST), false), (Some(ROOT), true)] {
        let headers: Vec<_> = login.iter().map(|login| ("Authorization", *login)).collect();
        let answer = http::request(server.status_address(), &format!("GET {failed}"), &headers, "").await;
        assert_eq!(answer.body.contains("duplicated-value"), is_shown, "{answer:?}");
    }
    let unauthenticated = http::request(server.status_address(), "GET /api/ddl/jobs", &[], "").await;
    assert_ne!(unauthenticated.status, 200);
    for path in ["/status", "/metrics"] {
        assert!(!server.get(path).await.contains("-value"), "{path}");
    }
    assert_eq!(value(&mut blocker, "SELECT COUNT(*) FROM t").await, "3");
}
