//! Tests of functions that block during expression evaluation, such as SLEEP and GET_LOCK.

use std::time::{Duration, Instant};

use ilmenite_session::SessionContext;

use super::{affected, ok, rows};
use crate::testing::Node;

/// Runs a query and returns its rows and the elapsed time.
async fn timed(s: &mut SessionContext, text: &str) -> (Vec<String>, Duration) {
    let began = Instant::now();
    (rows(s, text).await, began.elapsed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sleep_runs_for_each_row_that_evaluates_it() {
    const STEP: Duration = Duration::from_millis(50);
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT, KEY (a))").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)").await;
    // Each case lists a statement, its result rows, and the number of times it sleeps.
    let cases: &[(&str, &[&str], u32)] = &[
        ("SELECT SLEEP(0.05) FROM t", &["0", "0", "0"], 3),
        (
            "SELECT id FROM t WHERE id < 3 AND SLEEP(0.05) = 0",
            &["1", "2"],
            2,
        ),
        ("SELECT id FROM t WHERE a > 1 AND a + SLEEP(0.05) = 3", &["3"], 2),
        ("SELECT IF(id = 2, SLEEP(0.05), 7) FROM t", &["7", "0", "7"], 1),
        ("SELECT COUNT(SLEEP(0.05)), SUM(a) FROM t", &["3|6"], 3),
        ("SELECT COUNT(*) FROM t GROUP BY SLEEP(0.05)", &["3"], 3),
        ("SELECT id FROM t ORDER BY SLEEP(0.05), id", &["1", "2", "3"], 3),
        ("SELECT (SELECT SLEEP(0.05) + t.id) FROM t", &["1", "2", "3"], 3),
        (
            "SELECT COUNT(*) FROM t x JOIN t y ON x.id + SLEEP(0.05) = y.id",
            &["3"],
            3,
        ),
        ("SELECT SLEEP(0.05) + SLEEP(0.05)", &["0"], 2),
        ("SELECT BENCHMARK(3, SLEEP(0.05))", &["0"], 3),
        ("SELECT BENCHMARK(100000, 1 + 1), SLEEP(0.05)", &["0|0"], 1),
    ];
    for (text, expected, sleeps) in cases {
        let (found, took) = timed(s, text).await;
        assert_eq!(found, *expected, "{text}");
        assert!(took >= STEP * *sleeps, "{text}: {took:?}");
    }
    // SYSDATE advances across a SLEEP within one row.
    let moved = "SELECT TIMESTAMPDIFF(MICROSECOND, began, ended) >= 50000 \
                 FROM (SELECT SYSDATE(6) began, SLEEP(0.05), SYSDATE(6) ended) x";
    assert_eq!(rows(s, moved).await, ["1"]);
    assert_eq!(
        affected(s, "UPDATE t SET a = id + 10 + SLEEP(0.05) WHERE id < 3").await,
        2
    );
    ok(
        s,
        "INSERT INTO t VALUES (4, 14 + SLEEP(0.05)), (5 + SLEEP(0.05), 15)",
    )
    .await;
    assert_eq!(
        rows(s, "SELECT a FROM t ORDER BY id").await,
        ["11", "12", "3", "14", "15"]
    );
    let began = Instant::now();
    ok(s, "SET @a = SLEEP(0.05) + 5").await;
    assert!(began.elapsed() >= STEP);
    assert_eq!(rows(s, "SELECT @a").await, ["5"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn side_effects_are_not_repeated_when_evaluation_resumes_after_a_wait() {
    let node = Node::open().await;
    let s = &mut node.session();
    let text = "SELECT GET_LOCK('l', 1) + SLEEP(0.01) + SLEEP(0.01) + 1/0 IS NULL";
    let captured = ok(s, text).await;
    assert_eq!(captured.text(), [["1"]]);
    assert_eq!(s.warnings.count_u16(), 1);
    assert_eq!(
        rows(
            s,
            "SELECT RELEASE_LOCK('l'), RELEASE_LOCK('l'), IS_FREE_LOCK('l')"
        )
        .await,
        ["1|NULL|1"]
    );
    // RAND() is not evaluated again when the row's evaluation resumes after SLEEP.
    let text = "SELECT COUNT(*) FROM (SELECT RAND() r, SLEEP(0.01) s) x WHERE r + SLEEP(0.01) = r";
    assert_eq!(rows(s, text).await, ["1"]);
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    ok(s, "INSERT INTO t VALUES (1, 1)").await;
    let text = "INSERT INTO t VALUES (1, 1) ON DUPLICATE KEY UPDATE a = a + 1 + SLEEP(0.01)";
    assert_eq!(affected(s, text).await, 2);
    assert_eq!(rows(s, "SELECT a FROM t").await, ["2"]);
}
