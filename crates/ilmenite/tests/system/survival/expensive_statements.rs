//! Tests statements whose cost grows faster than their length, and statements that could hold shared
//! resources while they wait.

use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier};
use mysql_async::prelude::Queryable;

use super::wait_for_computation;
use crate::support::{Server, number, refused, rows, run, within};

/// The time allowed for a short statement while other clients overload the server.
const IN_TIME: Duration = Duration::from_millis(if cfg!(debug_assertions) { 5000 } else { 1000 });

async fn assert_served(server: &Server, meanwhile: &str) {
    for _ in 0..by_tier(2, 5) {
        let began = Instant::now();
        let mut conn = server.connect().await;
        run(&mut conn, "SELECT 1").await;
        assert_time_limit(began.elapsed(), IN_TIME, &format!("{meanwhile}: a login"));
    }
}

/// Guards against exponential planning time for a chain of CTEs in which each references the previous one
/// twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_ctes_is_planned_and_run_once_each() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let chain = |first: &str, links: usize| {
        let mut text = format!("WITH c0 AS ({first})");
        for link in 1..=links {
            let before = link - 1;
            text += &format!(", c{link} AS (SELECT x.a FROM c{before} x JOIN c{before} y ON x.a = y.a)");
        }
        text
    };
    let text = format!("{} SELECT COUNT(*) FROM c28", chain("SELECT 1 a", 28));
    let count = within(60, "a chain of 28 CTEs", number(&mut conn, &text)).await;
    assert_eq!(count, 1);
    let explained = rows(&mut conn, &format!("EXPLAIN FORMAT = ROW {text}")).await;
    assert!(explained.len() < 300, "{} rows", explained.len());
    // All references to a CTE see the same rows, wherever they appear in the query.
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, r DOUBLE)").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)").await;
    let same = [
        "WITH c AS (SELECT id, RAND() r FROM t) SELECT COUNT(*) FROM c JOIN c d ON c.id = d.id AND c.r = d.r",
        "WITH c AS (SELECT RAND() r) SELECT COUNT(*) FROM t WHERE (SELECT r FROM c WHERE t.id > 0) = (SELECT r FROM c)",
        "WITH c AS (SELECT id, RAND() r FROM t) SELECT COUNT(*) FROM c WHERE r IN (SELECT r FROM c)",
    ];
    for text in same {
        assert_eq!(number(&mut conn, text).await, 3, "{text}");
    }
    run(
        &mut conn,
        "INSERT INTO t WITH c AS (SELECT id, RAND() r FROM t) SELECT c.id + 10, c.r - d.r FROM c JOIN c d USING (id)",
    )
    .await;
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t WHERE r = 0").await, 6);
    // A CTE whose materialized result exceeds the statement's memory quota must still work.
    run(&mut conn, "SET tidb_mem_quota_query = 4000000").await;
    let doubled = "WITH c AS (SELECT a.id x FROM t a, t b, t c, t d, t e, t f) \
                   SELECT COUNT(*) FROM (SELECT x FROM c UNION ALL SELECT x FROM c) u";
    assert_eq!(number(&mut conn, doubled).await, 2 * 46_656);
}

/// Guards against hundreds of connections in SLEEP or GET_LOCK exhausting the thread pool, and against such
/// waits ignoring KILL.
#[tokio::test(flavor = "multi_thread")]
async fn sleeping_and_lock_waiting_statements_hold_no_thread() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "SELECT GET_LOCK('l', 0)").await;
    let mut waiting = Vec::new();
    for at in 0..600 {
        let mut conn = server.connect().await;
        let text = [
            "SELECT SLEEP(1000)",
            "SELECT GET_LOCK('l', 1000)",
            "DO SLEEP(1000)",
        ][at % 3];
        let id = conn.id();
        waiting.push((id, tokio::spawn(async move { conn.query_drop(text).await })));
    }
    let sleeping = "SELECT COUNT(*) FROM information_schema.processlist WHERE command = 'Query'";
    while number(&mut root, sleeping).await < 601 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_served(&server, "600 connections wait").await;
    for (id, _) in &waiting {
        run(&mut root, &format!("KILL QUERY {id}")).await;
    }
    within(60, "ending after KILL", async {
        for (_, task) in waiting {
            // Accept both success and failure: an interrupted SLEEP returns a value, whereas an interrupted
            // GET_LOCK fails.
            drop(task.await.expect("no panic"));
        }
    })
    .await;
}

/// Guards against string and JSON functions on long values that block logins or ignore KILL.
#[tokio::test(flavor = "multi_thread")]
async fn functions_on_long_values_do_not_block_others_and_can_be_killed() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    // These statements must run in linear time. With a naive algorithm, each would take minutes.
    let quick = [
        "SELECT LOCATE(CONCAT(REPEAT('a', 200000), 'b'), REPEAT('a', 400000))",
        "SELECT LOCATE(CONCAT(REPEAT('a', 200000), 'b') COLLATE utf8mb4_general_ci, REPEAT('A', 400000))",
        "SELECT INSTR(REPEAT('a', 400000), CONCAT(REPEAT('a', 200000), 'b'))",
        "SELECT LENGTH(REPLACE(REPEAT('a', 400000), CONCAT(REPEAT('a', 200000), 'b'), '')) - 400000",
        "SELECT LENGTH(SUBSTRING_INDEX(REPEAT('a', 400000), CONCAT(REPEAT('a', 200000), 'b'), 1)) - 400000",
        "SELECT FIND_IN_SET(CONCAT('a', REPEAT(' ', 400000)), REPEAT('b,', 200000))",
        "SELECT JSON_LENGTH(JSON_EXTRACT(CONCAT(REPEAT('[', 90), REPEAT(']', 90)), CONCAT('$', REPEAT('**[0]', 40)))) * 0",
    ];
    for text in quick {
        let before = server.cpu_time();
        let found = within(600, text, number(&mut root, text)).await;
        assert!(server.cpu_time() - before < Duration::from_secs(30), "{text}");
        assert_eq!(found, 0, "{text}");
    }
    assert_eq!(
        refused(
            &mut root,
            "SELECT JSON_EXTRACT('1', CONCAT('$', REPEAT('[0]', 1000000)))"
        )
        .await,
        3143
    );
    // These statements are inherently slow. They must not block other clients and must respond to KILL.
    let long = [
        "SELECT REPEAT('a', 4000000) LIKE CONCAT('%', REPEAT('a', 2000000), '_b%')",
        "SELECT JSON_CONTAINS(CONCAT('[', REPEAT('1,', 1000000), '3]'), CONCAT('[', REPEAT('3,', 1000000), '2]'))",
    ];
    for text in long {
        let mut running = Vec::new();
        for _ in 0..4 {
            running.push(server.start_statement(text).await);
        }
        wait_for_computation(&server).await;
        assert_served(&server, text).await;
        for (id, task) in running {
            let began = Instant::now();
            run(&mut root, &format!("KILL QUERY {id}")).await;
            let ended = within(60, "ending after KILL", task).await.expect("no panic");
            assert!(ended.is_err_and(|e| e.to_string().contains("1317")), "{text}");
            assert_time_limit(began.elapsed(), IN_TIME, &format!("{text}: KILL"));
        }
    }
}

/// Wraps `inner` in `count` nested copies of the template `form`, in which `@@` marks the nesting point.
fn nested(form: &str, count: usize, inner: &str) -> String {
    let (before, behind) = form.split_once("@@").expect("a place");
    format!("{}{inner}{}", before.repeat(count), behind.repeat(count))
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_expand_into_huge_trees_are_rejected() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (a INT, b INT)").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 2)").await;
    run(&mut conn, "SET tidb_mem_quota_query = 100000000").await;
    // A chain of set operations is a list, so its length does not count as depth.
    let unions = " UNION SELECT 1".repeat(10_000);
    run(&mut conn, &format!("SELECT (SELECT 1{unions}) DIV 1")).await;
    let sum = format!("(1{})", "+1".repeat(10_000));
    let windows = |count| {
        (0..count)
            .map(|at| format!("SUM(a) OVER (ORDER BY a + {at}) w{at}, "))
            .collect::<String>()
    };
    let columns = |count| nested("NESTED PATH '$' COLUMNS (@@)", count, "x INT PATH '$'");
    let doubled = |form| nested(form, 40, "a");
    for (selected, code) in [
        (format!("{sum} DIV 1"), 1436),
        (format!("{sum} SOUNDS LIKE 'a'"), 1436),
        (format!("{sum} IN ((SELECT 1))"), 1436),
        (
            format!(
                "(SELECT 1 FROM JSON_TABLE('[1]', '$' COLUMNS ({})) j)",
                columns(2000)
            ),
            1436,
        ),
        (
            nested(&format!("COALESCE(@@{}, 1)", "+1".repeat(1000)), 100, "1"),
            1436,
        ),
        (
            format!("({}a) < ({}b)", "a, ".repeat(20_000), "b, ".repeat(20_000)),
            1436,
        ),
        (format!("{} 1", windows(3000)), 4177),
        (
            format!(
                "(SELECT a FROM ({}) e)",
                nested(
                    &format!("SELECT {} a FROM (@@) d", windows(127)),
                    5,
                    "SELECT a FROM t"
                )
            ),
            1436,
        ),
        (doubled("CASE @@ WHEN 1 THEN 1 WHEN 2 THEN 2 END"), 8175),
        (doubled("((@@, 1) IN ((1, 1), (2, 2)))"), 8175),
        (doubled("((@@, 1) < (2, 2))"), 8175),
        (doubled("POSITION(@@)"), 1064),
        (
            format!(
                "(SELECT a FROM ({}) e)",
                nested(
                    &format!("SELECT {} a FROM t WHERE EXISTS (@@)", windows(120)),
                    5,
                    "SELECT 1"
                )
            ),
            1436,
        ),
        (
            format!(
                "a x0{}",
                (0..3000)
                    .map(|at| format!(", (SELECT x{at}) x{}", at + 1))
                    .collect::<String>()
            ),
            1436,
        ),
        (
            format!("(SELECT a{0} x FROM t HAVING x{0} > 0)", "+1".repeat(490)),
            1436,
        ),
        (
            format!(
                "(SELECT COALESCE({}a) x FROM t HAVING x IN ({}x))",
                "a, ".repeat(3000),
                "x, ".repeat(3000)
            ),
            8175,
        ),
        (
            format!(
                "(SELECT {}* FROM (SELECT {} a FROM t) d)",
                "*, ".repeat(1500),
                (0..1500).map(|at| format!("a c{at},")).collect::<String>()
            ),
            1117,
        ),
        (
            format!("(SELECT 1 FROM t GROUP BY {}a WITH ROLLUP)", "a, ".repeat(5000)),
            1117,
        ),
    ] {
        let text = format!("SELECT {selected} FROM t");
        assert_eq!(
            within(300, "a refusal", refused(&mut conn, &text)).await,
            code,
            "{}",
            &text[..60]
        );
    }
    let link = |at| {
        format!(
            ", c{} AS (SELECT {} a FROM c{at} WHERE a <= (SELECT MAX(a) FROM c{at}))",
            at + 1,
            windows(120)
        )
    };
    let chain = format!(
        "WITH c0 AS (SELECT a FROM t){} SELECT a FROM c4",
        (0..4).map(link).collect::<String>()
    );
    assert_eq!(refused(&mut conn, &chain).await, 1436);
    let paths = ", '$'".repeat(100);
    for selected in [
        format!("JSON_EXTRACT(CONCAT('[\"', REPEAT('k', 10000000), '\"]'){paths})"),
        "JSON_SEARCH(CONCAT('{\"', REPEAT('k', 60000), '\":[', REPEAT('\"a\",', 12000), '\"a\"]}'), 'all', 'a')".into(),
        "LPAD('a', 5, x'80')".into(),
    ] {
        assert_eq!(number(&mut conn, &format!("SELECT {selected} IS NULL")).await, 1);
    }
    assert!(
        server.peak_resident_bytes() < 700 << 20,
        "{}",
        server.peak_resident_bytes()
    );
    let pairs =
        "JSON_CONTAINS(CONCAT('[', REPEAT('1,', 60000), '2]'), CONCAT('[', REPEAT('2,', 60000), '2]'))";
    let text = format!("SELECT /*+ MAX_EXECUTION_TIME(200) */ {pairs} FROM t");
    let before = server.cpu_time();
    assert_eq!(within(300, "its end", refused(&mut conn, &text)).await, 3024);
    assert!(server.cpu_time() - before < Duration::from_secs(20));
}
