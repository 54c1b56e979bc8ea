//! Tests that results stay correct when the data is large enough to trigger spilling or a different
//! algorithm.

use std::time::{Duration, Instant};

use ilmenite_testkit::by_tier;

use super::{numbers, ok, rows};
use crate::testing::{Node, run};

/// Aggregations, set operations, subqueries, window functions and recursive CTEs give the same result under
/// any memory quota. This guards against a window function returning no rows when its partition reaches 1/8
/// of the quota or 16 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_do_not_depend_on_the_memory_quota() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    let (left, right) = (
        "SELECT n % 7000 AS x FROM numbers",
        "SELECT n % 4000 * 2 FROM numbers",
    );
    let sets = [
        ("EXCEPT", 3500),
        ("EXCEPT ALL", 5000),
        ("INTERSECT", 3500),
        ("INTERSECT ALL", 5000),
    ];
    let sets = sets.map(|(word, count)| (format!("{left} {word} {right}"), count));
    let others = [
        (
            "SELECT ROW_NUMBER() OVER (ORDER BY n DESC) * n AS x FROM numbers",
            10_000,
        ),
        (
            "SELECT SUM(n) OVER (PARTITION BY n % 3) AS x FROM numbers",
            10_000,
        ),
        (
            "SELECT MAX(NULLIF(n % 2, 0)) AS x FROM numbers GROUP BY n % 6000",
            6000,
        ),
        (
            "SELECT n AS x FROM numbers WHERE n + 0 IN (SELECT n % 10 FROM numbers)",
            10,
        ),
        (
            "SELECT n AS x FROM numbers WHERE NULLIF(n, 2) IN (SELECT NULLIF(n % 7000, 5) * 2 FROM numbers)",
            4998,
        ),
        (
            "SELECT n AS x FROM numbers WHERE (n + 0, n % 3) IN (SELECT n * 2, NULLIF(n % 3, 1) FROM numbers)",
            1667,
        ),
        (
            "SELECT n AS x FROM numbers WHERE NULLIF(n, 1) NOT IN (SELECT n * 2 FROM numbers)",
            4999,
        ),
        (
            "SELECT n AS x FROM numbers WHERE n + 0 NOT IN (SELECT NULLIF(n, 9000) * 2 FROM numbers)",
            0,
        ),
        (
            "SELECT n AS x FROM numbers WHERE n >= ALL (SELECT n - 1 FROM numbers)",
            2,
        ),
        (
            "WITH RECURSIVE r (x, step) AS (SELECT n, 0 FROM numbers UNION ALL SELECT x * 2, step + 1 FROM r WHERE step < 2) SELECT x FROM r",
            30_000,
        ),
    ];
    for (query, count) in sets
        .into_iter()
        .chain(others.map(|(query, count)| (query.to_owned(), count)))
    {
        let mut answers = Vec::new();
        for quota_bytes in [1 << 30, 4 << 20, 256 << 10] {
            ok(ctx, &format!("SET tidb_mem_quota_query = {quota_bytes}")).await;
            answers.extend(rows(ctx, &format!("SELECT COUNT(*), SUM(x) FROM ({query}) q")).await);
        }
        answers.dedup();
        assert!(
            matches!(&answers[..], [one] if one.starts_with(&format!("{count}|"))),
            "{query}: {answers:?}"
        );
    }
    node.stop().await;
}

/// Exhausts the memory quota at different times during a query. The query must finish or fail without
/// hanging, whether the allocation fails in a parallel worker or in the consumer of the workers' rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_out_of_memory_at_any_point_does_not_hang_the_query() {
    let moments: u32 = by_tier(3, 10);
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    ok(
        ctx,
        "SET ilmenite_vectorized_min_rows = 0, tidb_executor_concurrency = 4",
    )
    .await;
    // A query that can spill everything needs no quota, so only some are refused.
    let mut refused = 0;
    for query in [
        "SELECT COUNT(*), SUM(c) FROM (SELECT COUNT(*) c FROM numbers GROUP BY n % 7000) q",
        "SELECT COUNT(*), SUM(b.n) FROM numbers a JOIN numbers b ON a.n % 5000 = b.n + 0",
        "SELECT COUNT(DISTINCT b.n) FROM numbers a JOIN numbers b ON b.n = a.n DIV 2",
        "SELECT COUNT(*) FROM numbers WHERE n + 0 IN (SELECT n * 2 FROM numbers)",
        "SELECT SUM(x) FROM (SELECT n * RANK() OVER (ORDER BY -n) x FROM numbers WHERE n % 9 > 0) q",
    ] {
        let began = Instant::now();
        let (expected, took) = (ok(ctx, query).await.text(), began.elapsed());
        let memory = ctx.statement.memory.clone();
        let held = memory.used_bytes();
        for moment in 0..moments {
            if moment == 0 {
                // The thread could start too late, and at least one run must be refused.
                memory.set_quota(1);
            }
            let tracker = memory.clone();
            let ending = std::thread::spawn(move || {
                std::thread::sleep(took * moment / moments);
                tracker.set_quota(1);
            });
            let answer = tokio::time::timeout(Duration::from_secs(60), run(ctx, query)).await;
            match answer.unwrap_or_else(|_| panic!("{query} hangs")) {
                Ok(answer) => assert_eq!(answer.text(), expected, "{query}"),
                Err(error) => {
                    assert_eq!(error.code, 8175, "{query}: {error}");
                    refused += 1;
                }
            }
            ending.join().unwrap();
            memory.set_quota(1 << 30);
            // Parallel workers release their memory shortly after the statement ends.
            let began = Instant::now();
            while memory.used_bytes() > held {
                assert!(began.elapsed() < Duration::from_secs(60), "{query} keeps memory");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }
    assert!(refused > 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_subquery_larger_than_the_memory_quota_runs_once() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    ok(ctx, "SET tidb_mem_quota_query = 1048576").await;
    let query = "SELECT COUNT(*) FROM numbers WHERE n + 0 IN (SELECT n * 2 FROM numbers)";
    for least_rows in [0, 1_000_000] {
        ok(ctx, &format!("SET ilmenite_vectorized_min_rows = {least_rows}")).await;
        assert_eq!(rows(ctx, query).await, ["5000"]);
        let plan = ok(ctx, &format!("EXPLAIN ANALYZE FORMAT = ROW {query}")).await;
        let given = plan.column("actRows");
        let most = given.iter().filter_map(|count| count.parse::<u64>().ok()).max();
        assert_eq!(most, Some(10_000), "{:?}", plan.text());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_analyze_reports_operators_that_spill() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    for (quota_bytes, expected) in [(1 << 30, ""), (256 << 10, "Sort_1")] {
        ok(ctx, &format!("SET tidb_mem_quota_query = {quota_bytes}")).await;
        let plan = ok(
            ctx,
            "EXPLAIN ANALYZE FORMAT = ROW SELECT n, -n FROM numbers ORDER BY 2",
        )
        .await
        .text();
        let spilling = plan.iter().filter(|row| row[5].contains("spilled:"));
        let names: String = spilling.map(|row| row[0].as_str()).collect();
        assert_eq!(names, expected, "{plan:?}");
    }
    node.stop().await;
}

/// DISTINCT aggregates spill their sets of values to disk when they exceed the memory quota.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distinct_aggregates_spill_to_disk() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    let calls = "COUNT(DISTINCT NULLIF(n % 7000, 5)) a, COUNT(DISTINCT n % 90, CONCAT('x', n % 101)) b, \
                 SUM(DISTINCT n % 6000) c, AVG(DISTINCT n * 0.5) d, SUM(DISTINCT 1e0 / (n + 1)) e, COUNT(*) f";
    for (query, begins) in [
        (format!("SELECT {calls} FROM numbers"), "6999|9090|17997000|"),
        (
            format!("SELECT {calls} FROM numbers GROUP BY n % 2 ORDER BY a"),
            "3499|4545|9000000|",
        ),
        // In this query the groups themselves also exceed the quota.
        (
            format!(
                "SELECT SUM(a), SUM(b), SUM(c), SUM(d) FROM (SELECT {calls} FROM numbers GROUP BY n % 1000) q"
            ),
            "6999|10000|17997000|",
        ),
    ] {
        let mut answers = Vec::new();
        for quota_bytes in by_tier(vec![1 << 30, 512 << 10], vec![1 << 30, 2 << 20, 512 << 10]) {
            ok(ctx, &format!("SET tidb_mem_quota_query = {quota_bytes}")).await;
            answers.push(rows(ctx, &query).await);
        }
        answers.dedup();
        assert!(
            matches!(&answers[..], [one] if one[0].starts_with(begins)),
            "{query}: {answers:?}"
        );
    }
    node.stop().await;
}

/// Guards against a key prefix being looked up as a complete key when a condition expands to more than 8,192
/// ranges.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_in_lists_on_unique_keys_find_all_rows() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    ok(
        ctx,
        "CREATE TABLE t (a INT, b INT, u INT, PRIMARY KEY (a, b), UNIQUE KEY u (u))",
    )
    .await;
    ok(
        ctx,
        "INSERT INTO t VALUES (1, 2, 3), (4, 5, 8999), (4, 500, 9000)",
    )
    .await;
    let list = |end: u32| (0..end).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
    for rest in [
        format!("(u) WHERE u IN ({})", list(9000)),
        format!("(PRIMARY) WHERE a IN ({0}) AND b IN ({0})", list(100)),
    ] {
        assert_eq!(
            rows(ctx, &format!("SELECT b FROM t FORCE INDEX {rest}")).await,
            ["2", "5"]
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spilled_and_vectorized_results_match_in_memory_row_execution() {
    let node = Node::open().await;
    let s = &mut node.session();
    for statement in [
        "SET time_zone = '+00:00', cte_max_recursion_depth = 100000",
        "CREATE TABLE z (id INT PRIMARY KEY, ts TIMESTAMP NULL, pad VARCHAR(220))",
        "INSERT INTO z WITH RECURSIVE r (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM r WHERE n < 7199) \
         SELECT n, TIMESTAMP'2023-10-29 00:00:00' + INTERVAL n SECOND, CONCAT(n, REPEAT('x', 200)) FROM r",
        "CREATE TABLE copy LIKE z",
        "CREATE TABLE p (a INT, g DOUBLE)",
        "INSERT INTO p VALUES (1, 0.3333), (2, 0.6667), (3, 1)",
        "SET time_zone = 'Europe/Berlin', tidb_mem_quota_query = 2097152",
    ] {
        ok(s, statement).await;
    }
    // The rows cover the hour that repeats when daylight saving time ends. The second occurrence must still
    // sort after the first.
    let sorted =
        "SELECT id FROM (SELECT id, ROW_NUMBER() OVER (ORDER BY ts, pad) n FROM z) d WHERE n IN (3600, 3601)";
    assert_eq!(rows(s, sorted).await, ["3599", "3600"]);
    let grouped = "SELECT LENGTH(pad), COUNT(*) c FROM z GROUP BY pad ORDER BY c, pad LIMIT 1";
    assert_eq!(rows(s, grouped).await, ["201|1"]);
    for least in [0, 10_000] {
        ok(s, &format!("SET ilmenite_vectorized_min_rows = {least}")).await;
        assert_eq!(
            rows(s, "SELECT COUNT(*) FROM p x JOIN p y ON x.a / 3 = y.g").await,
            ["1"]
        );
        let case = "SELECT SUM(CASE WHEN (SELECT COUNT(*) FROM p) > 1 THEN a WHEN (SELECT a FROM p) > 0 THEN 2 END) FROM p";
        assert_eq!(rows(s, case).await, ["6"]);
        ok(s, "INSERT INTO copy (id) SELECT a FROM p WHERE a IN (1, 2, 3, 'x') ON DUPLICATE KEY UPDATE pad = ''").await;
    }
    node.stop().await;
}
