//! Compares the planner's cardinality estimates with actual row counts.

use ilmenite_session::SessionContext;
use ilmenite_session::auto_analyze::{analyze_next, minute_of_day};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::gated_store::{ScanGate, gated_node};
use super::{ok, rows};
use crate::testing::{Node, run};

const ROWS: u64 = 8_000;

/// Returns a Zipf-distributed number in `0..end`: the n-th number is about n times rarer than the first.
fn skewed(rng: &mut StdRng, end: u64) -> u64 {
    ((end as f64 + 1.0).powf(rng.random()) - 1.0) as u64
}

/// Returns a random row of `t`: the id, a uniform number, a number correlated with it, a skewed number, a
/// date skewed towards late days, a string, and a value that is mostly NULL.
fn row(rng: &mut StdRng, id: u64) -> String {
    let even = rng.random_range(0..2_000);
    // Scatter the skewed values so that adjacent values have unrelated frequencies.
    let apart = skewed(rng, 5_000) * 2_654_435_761 % 5_003;
    let day = 1_000 - skewed(rng, 1_000);
    let text = rng.random_range(0..3_000);
    let rare = match rng.random_range(0..10) {
        0 => rng.random_range(0..40).to_string(),
        _ => "NULL".into(),
    };
    format!(
        "({id},{even},{},{apart},DATE('2020-01-01') + INTERVAL {day} DAY,'name {text:04}',{rare})",
        even / 20
    )
}

async fn fill(s: &mut SessionContext) {
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, even INT, part INT, skewed INT, day DATE, name VARCHAR(20), rare INT, KEY (part, even))",
    )
    .await;
    let mut rng = StdRng::seed_from_u64(7);
    for first in (0..ROWS).step_by(2_000) {
        let values: Vec<String> = (first..first + 2_000).map(|id| row(&mut rng, id)).collect();
        ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    }
}

/// Returns the q-error of a query's row estimate, which is the factor by which the estimate is too large or
/// too small.
async fn error_of(s: &mut SessionContext, from: &str) -> f64 {
    let plan = ok(s, &format!("EXPLAIN FORMAT = ROW SELECT * FROM {from}")).await;
    let estimated: f64 = plan.column("estRows")[0].parse().unwrap();
    let real: f64 = rows(s, &format!("SELECT COUNT(*) FROM {from}")).await[0]
        .parse()
        .unwrap();
    let (estimated, real) = (estimated.max(1.0), real.max(1.0));
    (estimated / real).max(real / estimated)
}

/// Returns a random predicate built from the values of an existing row, so that frequent values are queried
/// frequently.
fn condition(rng: &mut StdRng, row: &[String]) -> String {
    let [_, even, part, skewed, day, name, _] = row else {
        panic!("seven columns")
    };
    let days = 1 + rng.random_range(0..200);
    let width = rng.random_range(0..300);
    match rng.random_range(0..14) {
        0 => format!("even = {even}"),
        1 => format!("skewed = {skewed}"),
        2 => format!("day = '{day}'"),
        3 => format!("day >= '{day}'"),
        4 => format!("day BETWEEN '{day}' AND '{day}' + INTERVAL {days} DAY"),
        5 => format!("even < {even} AND skewed <> {skewed}"),
        6 => format!("even BETWEEN {even} AND {even} + {width}"),
        7 => format!("part = {part} AND even = {even}"),
        8 => format!("name LIKE '{}%'", &name[..7]),
        9 => format!("name > '{name}' AND day < '{day}'"),
        10 => format!("skewed IN ({skewed}, {even}, 17)"),
        11 => format!("part = {part} OR day = '{day}'"),
        12 if width < 150 => format!("name LIKE '%{}' AND even < part * 20 + 7", &name[8..]),
        12 => "rare IS NULL".into(),
        _ => format!("rare IS NOT NULL AND even >= {even}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn estimates_are_close_to_actual_row_counts() {
    let node = Node::open().await;
    let s = &mut node.session();
    fill(s).await;
    ok(s, "ANALYZE TABLE t").await;
    let mut rng = StdRng::seed_from_u64(11);
    let mut errors = Vec::new();
    for _ in 0..120 {
        let id = rng.random_range(0..ROWS);
        let row = ok(s, &format!("SELECT * FROM t WHERE id = {id}"))
            .await
            .text()
            .remove(0);
        let condition = condition(&mut rng, &row);
        errors.push((error_of(s, &format!("t WHERE {condition}")).await, condition));
    }
    errors.sort_by(|a, b| a.0.total_cmp(&b.0));
    let most = errors.len() * 95 / 100;
    assert!(errors[most].0 <= 2.0, "{:#?}", &errors[most..]);

    let mut errors = Vec::new();
    for join in [
        "t JOIN t u ON t.id = u.id",
        "t JOIN t u ON t.even = u.id",
        "t JOIN t u ON t.even = u.even",
        "t JOIN t u ON t.part = u.part AND t.even = u.even",
        "t JOIN t u ON t.rare = u.id",
        "t JOIN t u ON t.id = u.even WHERE u.day = '2022-09-27'",
        "t JOIN t u ON t.name = u.name WHERE t.skewed = 0",
    ] {
        errors.push((error_of(s, join).await, join));
    }
    assert!(errors.iter().all(|(error, _)| *error <= 4.0), "{errors:#?}");
    node.stop().await;
}

/// Rows inserted after ANALYZE with values beyond the histogram's upper bound must be included in estimates,
/// and must not be counted twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn estimates_include_new_rows_beyond_the_histogram() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, n INT, KEY (n))").await;
    let numbers = |from: u64, to: u64| {
        let values: Vec<String> = (from..to).map(|n| format!("({n},{n})")).collect();
        format!("INSERT INTO t VALUES {}", values.join(","))
    };
    ok(s, &numbers(0, 4_000)).await;
    ok(s, "ANALYZE TABLE t").await;
    ok(s, &numbers(4_000, 8_000)).await;
    for from in [
        "t WHERE n >= 4000",
        "t WHERE n BETWEEN 5000 AND 5999",
        "t WHERE n < 1000",
    ] {
        let error = error_of(s, from).await;
        assert!(error < 2.5, "{from}: {error}");
    }
    // Statistics collected from an empty table carry no information about rows inserted later.
    ok(s, "CREATE TABLE e (id INT PRIMARY KEY, n INT)").await;
    ok(s, "ANALYZE TABLE e").await;
    ok(s, &numbers(0, 4_000).replace(" t ", " e ")).await;
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    let error = error_of(s, "e WHERE n = 7").await;
    assert!(error < 10.0, "{error}");
    node.stop().await;
}

/// ANALYZE TABLE must respond to KILL in every phase and must leave the previous statistics in place.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_analyze_keeps_the_previous_statistics() {
    let node = Node::open().await;
    let s = &mut node.session();
    // Disable auto-analyze, which would soon run because the table grows by half.
    ok(s, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1), (2)").await;
    ok(s, "ANALYZE TABLE t").await;
    ok(s, "INSERT INTO t VALUES (3)").await;
    s.statement.stop(ilmenite_executor::StopReason::Killed);
    assert_eq!(run(s, "ANALYZE TABLE t").await.err().unwrap().code, 1317);
    let mut other = node.session();
    let known = ok(&mut other, "SHOW STATS_HISTOGRAMS").await;
    assert_eq!(known.column("Distinct_count"), ["2"]);
    node.stop().await;
}

/// Auto-analyze picks a table once enough of its rows have been modified. Even small modification counts must
/// be recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_analyze_picks_tables_with_many_modified_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    ok(s, "CREATE TABLE small (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO small VALUES (1)").await;
    let values: Vec<String> = (0..2_000).map(|n| format!("({n}, 0)")).collect();
    ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    let stop = CancellationToken::new();
    let next = async || {
        node.engine.flush_written_rows().await.unwrap();
        let table = analyze_next(&node.engine, &stop).await.unwrap();
        table.map(|table| table.name.original.clone())
    };
    assert_eq!(next().await.as_deref(), Some("t"));
    assert_eq!(next().await, None);
    ok(s, "UPDATE t SET a = 1 WHERE id < 900").await;
    let meta = ok(s, "SHOW STATS_META").await;
    assert_eq!(meta.column("Table_name"), ["t"]);
    assert_eq!(meta.column("Modify_count"), ["900"]);
    assert_eq!(ok(s, "SHOW STATS_HEALTHY").await.column("Healthy"), ["55"]);
    assert_eq!(next().await, None);
    ok(s, "BEGIN").await;
    ok(s, "UPDATE t SET a = 2").await;
    ok(s, "ROLLBACK").await;
    assert_eq!(next().await, None);
    ok(s, "UPDATE t SET a = 3 WHERE id < 200").await;
    ok(s, "LOCK STATS t").await;
    assert_eq!(next().await, None);
    ok(s, "UNLOCK STATS t").await;
    ok(s, "LOCK TABLES t WRITE").await;
    assert_eq!(next().await, None);
    ok(s, "UNLOCK TABLES").await;
    assert_eq!(next().await.as_deref(), Some("t"));
    ok(
        s,
        "CREATE TABLE p (id INT PRIMARY KEY, a INT) PARTITION BY HASH (id) PARTITIONS 3",
    )
    .await;
    ok(s, "INSERT INTO p SELECT * FROM t").await;
    assert_eq!(next().await.as_deref(), Some("p"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_stats_delta_persists_modified_row_counts() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    for (id, flush, warnings) in [(1u64, "t", 0), (2, "*.* CLUSTER", 0), (3, "gone.*, gone", 2)] {
        ok(s, &format!("INSERT INTO t VALUES ({id})")).await;
        ok(s, &format!("FLUSH STATS_DELTA {flush}")).await;
        assert_eq!(s.warnings.count(), warnings, "{flush}");
        let stored = ilmenite_stats::write_counters::of_all(&node.engine.store)
            .await
            .unwrap();
        assert_eq!(stored.iter().map(|(_, written)| written.rows).sum::<u64>(), id);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn modified_rows_are_counted_when_a_large_transaction_spills() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, v LONGBLOB, KEY (k))",
    )
    .await;
    ok(s, "BEGIN").await;
    for id in 0..80 {
        ok(
            s,
            &format!("INSERT INTO t VALUES ({id}, {id}, REPEAT('x', 1 << 20))"),
        )
        .await;
    }
    ok(s, "COMMIT").await;
    ok(s, "FLUSH STATS_DELTA t").await;
    let stored = ilmenite_stats::write_counters::of_all(&node.engine.store)
        .await
        .unwrap();
    assert_eq!(stored.iter().map(|(_, written)| written.rows).sum::<u64>(), 80);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_flush_request_persists_modified_row_counts_once() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1), (2), (3)").await;
    let answerer = ilmenite_session::NodeServices::answerer(std::sync::Arc::downgrade(&node.engine));
    let question = serde_json::to_string(&ilmenite_session::NodeRequest::TellWrittenRows).unwrap();
    for _ in 0..2 {
        while answerer(question.clone()).await == "false" {}
        let stored = ilmenite_stats::write_counters::of_all(&node.engine.store)
            .await
            .unwrap();
        assert_eq!(stored.iter().map(|(_, written)| written.rows).sum::<u64>(), 3);
    }
    node.stop().await;
}

#[test]
fn time_of_day_is_converted_from_its_offset_to_utc() {
    assert_eq!(minute_of_day("00:00 +0000"), Some(0));
    assert_eq!(minute_of_day("23:59 +0000"), Some(1439));
    assert_eq!(minute_of_day("01:30 +0200"), Some(1410));
    assert_eq!(minute_of_day("22:00 -0330"), Some(90));
    for text in ["", "24:00 +0000", "1 +0000", "01:60 +0000", "01:00 0000", "01:00"] {
        assert_eq!(minute_of_day(text), None, "{text}");
    }
}

/// ADD INDEX collects statistics for the new index, even if the table has never been analyzed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_becomes_public_with_its_statistics() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)").await;
    let values: Vec<String> = (0..4_000)
        .map(|n| format!("({n}, {}, {})", n % 4, n % 100))
        .collect();
    ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    ok(s, "ALTER TABLE t ADD INDEX ab (a, b DESC)").await;
    let keys = ok(s, "SHOW INDEX FROM t").await;
    assert_eq!(keys.column("Cardinality"), ["4000", "4", "100"]);
    for from in ["t WHERE a = 1", "t WHERE a = 1 AND b = 5"] {
        let error = error_of(s, from).await;
        assert!(error < 1.5, "{from}: {error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn estimates_and_cached_plans_follow_a_growing_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    super::numbers(s).await;
    for (table, options) in [("t", ""), ("p", "PARTITION BY HASH (id) PARTITIONS 3")] {
        ok(
            s,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, k INT, v INT, KEY (k)) {options}"),
        )
        .await;
        ok(
            s,
            &format!("CREATE FUNCTION read_{table}() RETURNS INT RETURN (SELECT SUM(v) FROM {table})"),
        )
        .await;
        // SET does not count the time for planning its own expression.
        let plans = async |s: &mut SessionContext| {
            ok(s, &format!("SET @sum = read_{table}()")).await;
            s.planning_nanos.load(std::sync::atomic::Ordering::Relaxed) > 0
        };
        for (first, last) in [(1, 9), (10, 90), (91, 900)] {
            ok(
                s,
                &format!(
                    "INSERT INTO {table} SELECT n, n, n FROM numbers WHERE n BETWEEN {first} AND {last}"
                ),
            )
            .await;
            assert_eq!(error_of(s, table).await, 1.0, "{table}: {last}");
            assert!(plans(s).await && !plans(s).await, "{table}: {last}");
        }
        ok(s, &format!("INSERT INTO {table} VALUES (-1, 1, 1)")).await;
        assert!(!plans(s).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_part_of_a_large_table_is_not_fetched_through_an_index() {
    let node = Node::open().await;
    let s = &mut node.session();
    super::numbers(s).await;
    ok(s, "CREATE TABLE t (k INT, v INT, KEY (k))").await;
    ok(
        s,
        "INSERT INTO t SELECT a.n, b.n FROM numbers a, numbers b WHERE a.n BETWEEN 1 AND 100 AND b.n < 250",
    )
    .await;
    ok(s, "ANALYZE TABLE t").await;
    for (rest, uses_index) in [
        ("k <= 26", false),
        ("k <= 5", true),
        ("k <= 26 ORDER BY k", true),
        ("k <= 26 FOR UPDATE", true),
    ] {
        let plan = rows(s, &format!("EXPLAIN FORMAT = ROW SELECT v FROM t WHERE {rest}"))
            .await
            .concat();
        assert_eq!(plan.contains("IndexRangeScan"), uses_index, "{rest}: {plan}");
    }
}

/// A queue is analyzed every few seconds, and consists almost entirely of deleted keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statistics_and_estimates_skip_deleted_keys() {
    let (node, gate) = super::gated_store::gated_node().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE queue (id INT PRIMARY KEY, due INT)").await;
    ok(a, "INSERT INTO queue VALUES (1, 1), (2, 2)").await;
    for sql in ["ANALYZE TABLE queue", "EXPLAIN ALTER TABLE queue ADD INDEX (due)"] {
        gate.send_modify(|gate| gate.starts.clear());
        ok(a, sql).await;
        assert!(
            !gate.borrow().starts.is_empty() && !gate.borrow().reads_deleted_keys,
            "{sql}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_flushed_during_an_estimate_are_counted_once() {
    let (node, gate) = gated_node().await;
    let s = &mut node.session();
    fill(s).await;
    gate.send_replace(ScanGate {
        holds_region_lookups: true,
        other_keys: 1_000_000,
        ..ScanGate::default()
    });
    let flush = async {
        gate.subscribe().wait_for(|gate| gate.surveyed > 0).await.unwrap();
        node.engine.flush_written_rows().await.unwrap();
        gate.send_modify(|gate| gate.holds_region_lookups = false);
    };
    let (plan, ()) = tokio::join!(rows(s, "EXPLAIN FORMAT = ROW SELECT * FROM t"), flush);
    assert!(plan[0].contains(&format!("|{ROWS}.00|")), "{plan:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewritten_column_has_statistics_when_it_becomes_public() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, state ENUM('new', 'done'), loud VARCHAR(9) AS (UPPER(state)), KEY (state), KEY (loud))").await;
    let values = (0..2_000).map(|id| format!("({id}, {})", if id < 4 { 1 } else { 2 }));
    ok(
        s,
        &format!(
            "INSERT INTO t (id, state) VALUES {}",
            Vec::from_iter(values).join(",")
        ),
    )
    .await;
    ok(s, "ANALYZE TABLE t").await;
    for change in [
        "MODIFY state VARCHAR(9)",
        "MODIFY state VARCHAR(9) COLLATE utf8mb4_general_ci",
        "CONVERT TO CHARACTER SET latin1",
    ] {
        ok(s, &format!("ALTER TABLE t {change}")).await;
        for from in ["t WHERE state = 'new'", "t WHERE loud = 'NEW'", "t"] {
            let error = error_of(s, from).await;
            assert!(error < 1.5, "{change}: {from}: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_versions_do_not_change_the_size_of_an_analyzed_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    let values = Vec::from_iter((0..1_500).map(|id| format!("({id}, 0)"))).join(",");
    ok(s, &format!("INSERT INTO t VALUES {values}")).await;
    ok(s, "ANALYZE TABLE t").await;
    for _ in 0..4 {
        ok(s, "UPDATE t SET a = a + 1").await;
    }
    let meta = rows(s, "SHOW STATS_META").await.remove(0);
    assert!(meta.contains("1500"), "{meta}");
}
