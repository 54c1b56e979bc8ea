//! Tests CPU-intensive statements and very long SQL text.

use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier};

use super::wait_for_computation;
use crate::support::{Server, number, refused, run, within};

/// Returns queries with long lists and operator chains, whose lengths are proportional to `terms`.
fn long_queries(terms: usize) -> [String; 4] {
    let ids: Vec<String> = (0..terms).map(|id| id.to_string()).collect();
    [
        format!("SELECT COUNT(*) FROM t WHERE id IN ({})", ids.join(",")),
        format!(
            "SELECT COUNT(*) FROM t WHERE a = 2{}",
            " OR a = 0 OR a = 1".repeat(terms / 2)
        ),
        format!(
            "SELECT COUNT(*) FROM t WHERE a < 3{}",
            " AND a <> 7".repeat(terms)
        ),
        format!(
            "SELECT 2 FROM (SELECT 1{}) x LIMIT 1",
            " UNION ALL SELECT 1".repeat(terms / 80)
        ),
    ]
}

/// Guards against quadratic parsing time, and against a stack overflow on long operator chains.
#[tokio::test(flavor = "multi_thread")]
async fn long_sql_is_parsed_in_linear_time_without_stack_overflow() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    let mut cpu_time = async |text: &str| {
        let before = server.cpu_time();
        let count = within(600, "a long text", number(&mut conn, text)).await;
        assert_eq!(count, 2, "{text:.60}…");
        server.cpu_time() - before
    };
    for (short, long) in long_queries(4000).iter().zip(&long_queries(40_000)) {
        let (short_time, long_time) = (cpu_time(short).await, cpu_time(long).await);
        // Quadratic growth would give a factor of 100. The extra second covers the clock's resolution and the
        // server's background work.
        assert!(
            long_time < short_time * 30 + Duration::from_secs(1),
            "{long:.60}…: {long_time:?} of CPU time, but {short_time:?} for a tenth of the length"
        );
        let limit = Duration::from_secs(if cfg!(debug_assertions) { 20 } else { 2 });
        assert_time_limit(long_time, limit, &long[..60]);
    }
    let items = vec!["1"; 4000].join(",");
    run(&mut conn, &format!("SELECT {items}")).await;
    for text in [
        format!("SELECT 1{}", "+1".repeat(100_000)),
        format!("SELECT 1{} )", "+1".repeat(100_000)),
        format!("SELECT {}1{}", "(".repeat(30_000), ")".repeat(30_000)),
        format!("SELECT {}1", "-".repeat(30_000)),
        format!("SELECT {}1", "NOT ".repeat(30_000)),
        format!("SELECT 1{}", " IS NULL".repeat(50_000)),
        format!("SELECT 1{}", " UNION SELECT 1 EXCEPT SELECT 2".repeat(5_000)),
    ] {
        let code = within(300, "a deep text", refused(&mut conn, &text)).await;
        assert!([1064, 1235, 1436].contains(&code), "{code}: {}…", &text[..40]);
    }
    for first in ["1", "id"] {
        let text = format!("SELECT {first}{} FROM t WHERE id = 1", "+1".repeat(400));
        assert_eq!(number(&mut conn, &text).await, 401);
    }
}

/// Guards against an infinite loop in the lexer on input such as `SELECT 1..2`.
#[tokio::test(flavor = "multi_thread")]
async fn parsing_terminates_on_malformed_numbers() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for text in [
        "SELECT 1..2",
        "SELECT ..1",
        "SELECT 1...",
        "SELECT .e1.e2",
        "SELECT 0x..1",
    ] {
        let code = within(60, text, refused(&mut conn, text)).await;
        assert!([1064, 1054].contains(&code), "{text}: {code}");
    }
}

/// Guards against CPU-intensive statements that delay logins, KILL, timeouts or the renewal of the node's
/// lease.
#[tokio::test(flavor = "multi_thread")]
async fn cpu_bound_statements_do_not_starve_other_clients() {
    const IN_TIME: Duration = Duration::from_millis(if cfg!(debug_assertions) { 3000 } else { 1000 });
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (id INT PRIMARY KEY, g INT)").await;
    for from in (0..3000).step_by(1000) {
        let rows: Vec<String> = (from..from + 1000).map(|id| format!("({id}, 1)")).collect();
        run(&mut root, &format!("INSERT INTO t VALUES {}", rows.join(","))).await;
    }
    let endless = [
        "SELECT COUNT(*) FROM t a, t b, t c",
        "SELECT COUNT(*) FROM t a JOIN t b ON a.g = b.g JOIN t c ON b.g = c.g",
        "SELECT BENCHMARK(1000000000000, 1 + 1)",
        "SELECT COUNT(*) FROM (SELECT a.id FROM t a, t b, t c ORDER BY a.g + b.id) x",
        "SELECT COUNT(DISTINCT a.id + b.id) FROM t a, t b, t c",
    ];
    for text in endless {
        let mut running = Vec::new();
        for _ in 0..4 {
            running.push(server.start_statement(text).await);
        }
        wait_for_computation(&server).await;
        // Logins, short statements and the status port stay responsive.
        for _ in 0..by_tier(2, 10) {
            let began = Instant::now();
            let mut conn = server.connect().await;
            run(&mut conn, "SELECT 1").await;
            assert_time_limit(began.elapsed(), IN_TIME, &format!("{text}: a login"));
        }
        let began = Instant::now();
        server.get("/status").await;
        assert_time_limit(began.elapsed(), IN_TIME, &format!("{text}: the status"));
        // The statement stops at its `max_execution_time`, and when its client disconnects.
        let mut limited = server.connect().await;
        run(&mut limited, "SET max_execution_time = 200").await;
        let began = Instant::now();
        let code = within(120, "the timeout", refused(&mut limited, text)).await;
        assert_eq!(code, 3024, "{text}");
        assert_time_limit(began.elapsed(), Duration::from_millis(200) + IN_TIME, text);
        let (gone, leaving) = server.start_statement(text).await;
        leaving.abort();
        let began = Instant::now();
        let still = format!("SELECT COUNT(*) FROM information_schema.processlist WHERE id = {gone}");
        while number(&mut root, &still).await > 0 {
            assert!(
                began.elapsed() < Duration::from_secs(120),
                "{text}: still runs after its client disconnected"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_time_limit(began.elapsed(), Duration::from_secs(1) + IN_TIME, text);
        for (id, task) in running {
            let began = Instant::now();
            run(&mut root, &format!("KILL QUERY {id}")).await;
            let ended = within(60, "ending after KILL", task).await.expect("no panic");
            assert!(ended.is_err_and(|e| e.to_string().contains("1317")), "{text}");
            assert_time_limit(began.elapsed(), IN_TIME, &format!("{text}: KILL"));
        }
    }
    assert!(
        !server.log().contains("lease"),
        "no lease was lost: {}",
        server.log()
    );
}
