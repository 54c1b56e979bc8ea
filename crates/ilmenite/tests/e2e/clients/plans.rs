//! Tests the plan cache, plan bindings, optimizer hints and EXPLAIN FOR CONNECTION.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::{Server, code, rows, run, value, within};

const TABLE: &str = "CREATE TABLE t (id BIGINT PRIMARY KEY, a TINYINT, b VARCHAR(4) COLLATE utf8mb4_general_ci, \
                     d DATE, e ENUM('x', '1'), KEY a (a), UNIQUE KEY b (b))";

/// Runs `sql` and returns a description of its rows or error, its affected row count and its warning count.
async fn outcome(conn: &mut Conn, sql: &str) -> String {
    let result = conn.query::<mysql_async::Row, _>(sql).await;
    format!(
        "{sql}: {result:?} {} {}",
        conn.affected_rows(),
        conn.get_warnings()
    )
}

/// Guards against a cached plan that is reused for a value of another type, contains literals or constants
/// folded from its first execution, or writes to a dropped table.
#[tokio::test]
async fn cached_plans_give_the_same_results_as_fresh_plans() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let forms = [
        "INSERT INTO t (id, a, b) VALUES (#, #, #)",
        "SELECT id = 1, b FROM t WHERE id = #",
        "SELECT id FROM t WHERE b = #",
        "SELECT id FROM t WHERE id = 1 AND a = #",
        "SELECT id FROM t WHERE id = 1 AND d = #",
        "UPDATE t SET e = # WHERE id = 1",
        "UPDATE t SET d = # WHERE id = 1",
        "SELECT * FROM t WHERE id = 1",
        "DELETE FROM t WHERE id = #",
    ];
    let values = [
        "1",
        "2",
        "1",
        "300",
        "20200101",
        "'1'",
        "'x'",
        "'X '",
        "'2x'",
        "'2020-01-01'",
        "''",
        "3",
    ];
    let mut seen = [Vec::new(), Vec::new()];
    for (keeps, seen) in seen.iter_mut().enumerate() {
        run(
            &mut conn,
            &format!("SET tidb_enable_non_prepared_plan_cache = {keeps}, sql_mode = DEFAULT"),
        )
        .await;
        for before in [
            TABLE,
            "SET sql_mode = ''",
            "TRUNCATE t",
            "ALTER TABLE t DROP KEY b, ADD f INT FIRST",
            "DROP TABLE t",
        ] {
            run(&mut conn, before).await;
            for sql in forms
                .iter()
                .flat_map(|form| values.map(|value| form.replace('#', value)))
            {
                seen.push(outcome(&mut conn, &sql).await);
            }
        }
    }
    seen[0]
        .iter()
        .zip(&seen[1])
        .for_each(|(fresh, kept)| assert_eq!(fresh, kept));
}

#[tokio::test]
async fn plan_binding_applies_until_it_or_its_index_is_dropped() {
    let server = Server::start().await;
    let (mut admin, mut conn) = (server.connect().await, server.connect().await);
    run(&mut admin, TABLE).await;
    run(&mut admin, "INSERT INTO t (id, a) VALUES (1, 9), (2, 8)").await;
    // The order of the rows reveals which access path was used.
    let order = async |conn: &mut Conn| {
        conn.exec::<i64, _, _>("select `id` from t where id > ? and d is null", (0,))
            .await
            .unwrap()
    };
    let plain = "SELECT id FROM t WHERE id > 5 AND d IS NULL";
    let create = format!(
        "CREATE GLOBAL BINDING FOR {plain} USING SELECT id FROM t FORCE INDEX (a) WHERE id > 5 AND d IS NULL"
    );
    assert_eq!(order(&mut conn).await, [1, 2]);
    assert_eq!(code(&mut admin, &format!("{create} LIMIT 1")).await.0, 1210);
    for end in [&format!("DROP GLOBAL BINDING FOR {plain}"), "DROP INDEX a ON t"] {
        run(&mut admin, &create).await;
        assert_eq!(rows(&mut admin, "SHOW GLOBAL BINDINGS").await.len(), 1);
        assert_eq!(order(&mut conn).await, [2, 1]);
        let plan = value(&mut conn, &format!("EXPLAIN FORMAT = 'dot' {plain}")).await;
        assert!(plan.contains("index:a(a)") && plan.contains("n0 -> n1"), "{plan}");
        run(&mut admin, end).await;
        assert_eq!(order(&mut conn).await, [1, 2]);
    }
}

#[tokio::test]
async fn a_hint_sets_a_variable_for_its_statement() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    assert_eq!(
        value(
            &mut conn,
            "SELECT /*+ SET_VAR(div_precision_increment = 1) */ 1 / 3"
        )
        .await,
        "0.3"
    );
    assert_eq!(
        value(
            &mut conn,
            "SELECT /*+ MEMORY_QUOTA(2 MB) */ @@tidb_mem_quota_query"
        )
        .await,
        "2097152"
    );
    assert_eq!(
        value(
            &mut conn,
            "SELECT /*+ SET_VAR(autocommit = 0) */ @@autocommit / 3"
        )
        .await,
        "0.3333"
    );
    assert_eq!(conn.get_warnings(), 1);
    let hints = "SET_VAR(div_precision_increment = 1) MEMORY_QUOTA(2 MB) MAX_EXECUTION_TIME(60000)";
    for explain in ["EXPLAIN", "EXPLAIN ANALYZE", "DESC FORMAT = 'brief'"] {
        run(&mut conn, &format!("{explain} SELECT /*+ {hints} */ 1 / 3")).await;
        assert_eq!(conn.get_warnings(), 0, "{explain}");
    }
    assert_eq!(value(&mut conn, "SELECT 1 / 3").await, "0.3333");
}

#[tokio::test]
async fn the_plan_of_a_running_statement_is_shown() {
    let server = Server::start().await;
    let (mut admin, mut conn) = (server.connect().await, server.connect().await);
    run(&mut admin, TABLE).await;
    run(&mut admin, "INSERT INTO t (id, a) VALUES (1, 9)").await;
    let explain = format!("EXPLAIN FORMAT = ROW FOR CONNECTION {}", conn.id());
    assert!(rows(&mut admin, &explain).await.is_empty());
    let sleeper = tokio::spawn(async move {
        conn.exec_drop("SELECT SLEEP(3600) FROM t FORCE INDEX (a) WHERE a = ?", (9,))
            .await
    });
    within(60, "the plan", async {
        while !format!("{:?}", rows(&mut admin, &explain).await).contains("range:[9,9]") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    sleeper.abort();
    assert_eq!(code(&mut admin, "EXPLAIN FOR CONNECTION 999").await.0, 1094);
}

#[tokio::test]
async fn the_plan_of_a_running_statement_hides_a_definers_tables() {
    let server = Server::start().await;
    let setup = "CREATE TABLE t AS SELECT 1 a; CREATE VIEW v AS SELECT a FROM t; CREATE USER u; GRANT SELECT ON v TO u";
    run(&mut server.connect().await, setup).await;
    let opts = server.opts().user(Some("u"));
    let (mut observer, mut conn) = (
        server.connect_with(opts.clone()).await,
        server.connect_with(opts).await,
    );
    let explain = format!("EXPLAIN FOR CONNECTION {}", conn.id());
    let sleeper = tokio::spawn(async move { conn.query_drop("SELECT SLEEP(3600) FROM v").await });
    within(60, "the statement", async {
        while observer.query_drop(&explain).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert_eq!(code(&mut observer, &explain).await.0, 1345);
    sleeper.abort();
}
