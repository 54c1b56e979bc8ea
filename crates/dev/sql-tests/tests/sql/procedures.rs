//! Tests the limits of stored programs: nesting and memory. Their semantics are tested in `tests/slt`.

use ilmenite_error::code;

use super::{fails, ok, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deep_recursion_ends_in_an_error_and_restores_the_session() {
    let node = Node::open().await;
    let s = &mut node.session();
    let down = "CREATE PROCEDURE down(n INT, INOUT calls INT) \
                BEGIN SET calls = calls + 1; IF n > 0 THEN CALL down(n - 1, calls); END IF; END";
    ok(s, down).await;
    ok(s, "CREATE PROCEDURE ping() CALL pong()").await;
    ok(s, "CREATE PROCEDURE pong() CALL ping()").await;
    ok(s, "SET max_sp_recursion_depth = 255, sql_mode = '', @calls = 0").await;
    ok(s, "CALL down(255, @calls)").await;
    assert_eq!(rows(s, "SELECT @calls").await, ["256"]);
    assert_eq!(fails(s, "CALL ping()").await, code::stack_overrun);
    assert_eq!(rows(s, "SELECT @@sql_mode").await, [""]);
    assert_eq!(fails(s, "SELECT calls").await, code::unknown_column);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_cursors_count_against_the_memory_quota() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    let fill = "INSERT INTO t WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 500) \
                SELECT n FROM r";
    ok(s, fill).await;
    // Each cursor holds about 5 MB.
    let open = "CREATE PROCEDURE open_both(closes INT) BEGIN \
                DECLARE a CURSOR FOR SELECT REPEAT('a', 10000), id FROM t; \
                DECLARE b CURSOR FOR SELECT REPEAT('b', 10000), id FROM t; \
                OPEN a; IF closes THEN CLOSE a; END IF; OPEN b; END";
    ok(s, open).await;
    ok(s, "SET tidb_mem_quota_query = 8000000").await;
    assert_eq!(fails(s, "CALL open_both(0)").await, code::query_memory_exceeded);
    ok(s, "CALL open_both(1)").await;
    assert!(s.memory.used_bytes() < 1 << 20, "{}", s.memory.used_bytes());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loop_in_a_function_plans_its_instructions_once() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a DECIMAL(9,2))").await;
    ok(s, "INSERT INTO t VALUES (1, NULL), (2, 1), (3, 1000.5)").await;
    let total = "CREATE FUNCTION total() RETURNS DECIMAL(9,2) READS SQL DATA BEGIN \
                 DECLARE i INT DEFAULT 0; DECLARE sum, part DECIMAL(9,2) DEFAULT 0; \
                 WHILE i < 3 DO SET i = i + 1; SELECT a INTO part FROM t WHERE id = i; \
                 SET sum = sum + IFNULL(part, 0); END WHILE; RETURN sum; END";
    ok(s, total).await;
    // SET plans its own expression without counting the time, so all counted time is the function's.
    let planning =
        |s: &ilmenite_session::SessionContext| s.planning_nanos.load(std::sync::atomic::Ordering::Relaxed);
    ok(s, "SET @total = total()").await;
    assert!(planning(s) > 0);
    // A plan also expires with age, so one of several calls must succeed without planning.
    let mut planned_always = true;
    for _ in 0..3 {
        ok(s, "SET @total = total()").await;
        planned_always &= planning(s) > 0;
    }
    assert!(!planned_always);
    assert_eq!(rows(s, "SELECT @total").await, ["1001.50"]);
    node.stop().await;
}
