//! Tests of the statements whose rows are computed in chunks, ahead of their writes.

use std::time::Duration;

use ilmenite_session::SessionContext;

use super::{fails, numbers, ok, plan, rows};
use crate::testing::{Node, run};

const TABLE: &str = "(id INT PRIMARY KEY, u INT UNIQUE, a SMALLINT NOT NULL DEFAULT 3, price DECIMAL(7,2), \
    note VARCHAR(8), twice INT AS (a * 2) STORED, at TIMESTAMP NULL ON UPDATE NOW(), KEY (a, note), CHECK (a > -9))";
const FILL: &str =
    "INSERT INTO t (id, u, a, price, note) SELECT n, n, n % 7, n / 100, n FROM numbers WHERE n < 5000";

/// Statements that succeed, warn, or fail in a late chunk.
const STATEMENTS: [&str; 20] = [
    FILL,
    "UPDATE t SET a = a + 1, note = CONCAT('x', a), price = price * 1.013 WHERE id % 5 > 0",
    "UPDATE t SET a = IF(id % 2, a, 1), price = price",
    "UPDATE t SET price = price / 3, note = CONCAT(note, '         ') WHERE id > 4500",
    "UPDATE t SET a = IF(id = 4321, 99999, 0)",
    "UPDATE t SET a = IF(id = 4321, NULL, 0)",
    "UPDATE t SET a = IF(id = 4321, -9, 0)",
    "UPDATE t SET u = IF(id = 3210, 4999, u + 10000), a = IF(id = 4321, 99999, 0)",
    "UPDATE IGNORE t SET u = IF(id % 900 = 1, 4999, u + 10000), price = IF(id % 700, price, 1.001)",
    "UPDATE IGNORE t SET a = 50 / (id - 3333)",
    "UPDATE t JOIN numbers ON n = id SET price = n % 50",
    "DELETE FROM t WHERE id % 3 = 0",
    "INSERT INTO t (id, u) SELECT n, IF(n = 8765, 4999, -n) FROM numbers WHERE n >= 5000",
    "INSERT INTO t (id, price) SELECT n, IF(n % 800, 1, n / 7) FROM numbers WHERE n >= 5000",
    "INSERT INTO t (id, price) SELECT n, IF(n % 800, 2, n / 7) FROM numbers \
     ON DUPLICATE KEY UPDATE price = price + VALUES(price), note = CONCAT(n % 9, a, HOUR(at))",
    "INSERT INTO t (id, u) SELECT n % 3000, -n FROM numbers ON DUPLICATE KEY UPDATE u = VALUES(u), a = a + 1",
    "INSERT INTO t (id, a) SELECT n, IF(n = 7777, 99999, 1) FROM numbers ON DUPLICATE KEY UPDATE a = 0",
    "DELETE FROM t WHERE id % 3 = 1",
    "INSERT IGNORE INTO t (id, a, note) SELECT n, IF(n % 1500, 1, 99999), REPEAT('x', n % 2000) FROM numbers",
    "REPLACE INTO t (id, u, price) SELECT n % 4000, n % 3500, IF(n % 900, 1, 1.005) FROM numbers WHERE n < 6000",
];

/// Returns the outcome, the warnings and the table's checksum after each statement.
async fn results(session: &mut SessionContext) -> Vec<String> {
    let mut results = Vec::new();
    for (at, statement) in STATEMENTS.into_iter().enumerate() {
        ok(session, &format!("SET timestamp = {}", 1_700_000_000 + at)).await;
        let outcome = run(session, statement).await.map(|done| done.outcome);
        let warnings = rows(session, "SHOW WARNINGS").await;
        let sum = "SELECT COUNT(*), SUM(CRC32(CONCAT_WS('|', id, u, a, price, note, twice, at))) FROM t";
        results.push(format!("{outcome:?} {warnings:?} {:?}", rows(session, sum).await));
    }
    ok(session, "COMMIT").await;
    ok(session, "ADMIN CHECK TABLE t").await;
    results
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_give_the_results_of_single_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    ok(s, "SET time_zone = '+02:00'").await;
    let mut all = Vec::new();
    for (has_triggers, autocommit) in [(true, 1), (false, 1), (false, 0)] {
        ok(s, &format!("CREATE TABLE t {TABLE}")).await;
        // A trigger makes a statement process one row at a time.
        for event in ["INSERT", "UPDATE", "DELETE"].iter().filter(|_| has_triggers) {
            ok(
                s,
                &format!("CREATE TRIGGER on_{event} AFTER {event} ON t FOR EACH ROW SET @seen = 1"),
            )
            .await;
        }
        ok(s, &format!("SET autocommit = {autocommit}")).await;
        all.push(results(s).await);
        ok(s, "DROP TABLE t").await;
    }
    for (at, statement) in STATEMENTS.iter().enumerate() {
        assert_eq!(all[1][at], all[0][at], "{statement}");
        assert_eq!(all[2][at], all[0][at], "in a transaction: {statement}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_generate_keys_in_the_order_of_their_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    ok(s, "SET sql_mode = '', auto_increment_increment = 3").await;
    let list = Vec::from_iter((0..5000).map(|n| format!("({n})"))).join(",");
    let sources = [
        format!("VALUES {list}"),
        // The chunk with the NULL is processed row by row.
        format!("VALUES {}", list.replace("(3333)", "(NULL)")),
        "SELECT n FROM numbers WHERE n < 5000 ORDER BY n".to_owned(),
    ];
    for key in ["PRIMARY KEY", "UNIQUE"] {
        for (at, source) in sources.iter().enumerate() {
            ok(
                s,
                &format!("CREATE TABLE t (id INT AUTO_INCREMENT {key}, n INT NOT NULL)"),
            )
            .await;
            ok(s, &format!("INSERT INTO t (n) {source}")).await;
            let in_order = "SELECT LAST_INSERT_ID(), COUNT(*), MAX(id) FROM t WHERE id = 1 + 3 * n OR n = 0";
            assert_eq!(rows(s, in_order).await, ["1|5000|14998"], "{key}, source {at}");
            ok(s, "ADMIN CHECK TABLE t").await;
            ok(s, "DROP TABLE t").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_are_numbered_again_after_other_inserts() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    numbers(s).await;
    ok(
        s,
        "CREATE TABLE keyed (id INT AUTO_INCREMENT PRIMARY KEY, n INT, KEY (n))",
    )
    .await;
    ok(s, "CREATE TABLE keyless (n INT, KEY (n))").await;
    for table in ["keyed", "keyless"] {
        ok(other, "BEGIN").await;
        ok(other, "SELECT * FROM numbers WHERE n = 4000 FOR UPDATE").await;
        let insert = format!("INSERT INTO {table} (n) SELECT n FROM numbers ORDER BY n");
        tokio::join!(ok(s, &insert), async {
            while rows(other, "SELECT COUNT(*) FROM performance_schema.data_lock_waits").await == ["0"] {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            ok(other, &format!("INSERT INTO {table} (n) VALUES (-1)")).await;
            ok(other, "COMMIT").await
        });
        let stored = rows(s, &format!("SELECT n FROM {table} IGNORE INDEX (n)")).await;
        let expected = (0..4000).chain([-1]).chain(4000..10_000);
        assert!(stored.into_iter().eq(expected.map(|n| n.to_string())), "{table}");
        ok(s, &format!("ADMIN CHECK TABLE {table}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunk_that_exhausts_the_keys_fails_like_single_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    let mut errors = Vec::new();
    for trigger in [
        "CREATE TRIGGER each_row AFTER INSERT ON t FOR EACH ROW SET @seen = 1",
        "DO 0",
    ] {
        ok(
            s,
            "CREATE TABLE t (id SMALLINT AUTO_INCREMENT PRIMARY KEY, n INT) AUTO_INCREMENT = 30000",
        )
        .await;
        ok(s, trigger).await;
        errors.push(fails(s, "INSERT INTO t (n) SELECT n FROM numbers").await);
        assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
        ok(s, "DROP TABLE t").await;
    }
    assert_eq!(errors[0], errors[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_were_read_ahead_are_written_before_a_lock_wait() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    numbers(s).await;
    ok(s, &format!("CREATE TABLE t {TABLE}")).await;
    ok(s, FILL).await;
    ok(other, "BEGIN").await;
    ok(other, "SELECT * FROM t WHERE id = 4000 FOR UPDATE").await;
    ok(s, "SET innodb_lock_wait_timeout = 3600").await;
    // As in InnoDB, the statement fails without waiting.
    let failing = fails(s, "UPDATE t SET u = IF(id = 3999, 4999, u)");
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(60), failing).await,
        Ok(1062)
    );

    let (updated, _) = tokio::join!(ok(s, "UPDATE t SET a = 100"), async {
        while rows(other, "SELECT COUNT(*) FROM performance_schema.data_lock_waits").await == ["0"] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        ok(other, "COMMIT").await
    });
    assert_eq!(updated.outcome.affected, 5000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_large_joined_write_merges_its_sorted_inputs() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    for (size, merges) in [(2000, false), (20_000, true)] {
        ok(s, "CREATE TABLE a (id INT PRIMARY KEY, v INT)").await;
        let fill =
            "INSERT INTO a SELECT 2 * x.n + y.n, 0 FROM numbers x, numbers y WHERE y.n < 2 AND 2 * x.n <";
        ok(s, &format!("{fill} {size}")).await;
        ok(s, "CREATE TABLE b (PRIMARY KEY (id)) SELECT * FROM a").await;
        ok(s, "ANALYZE TABLE a, b").await;
        for (statement, merges) in [
            ("UPDATE a JOIN b USING (id) SET a.v = b.v", merges),
            ("SELECT SUM(a.v + b.v) FROM a JOIN b USING (id)", false),
        ] {
            let plan = plan(s, statement).await.unwrap();
            assert_eq!(plan.contains("MergeJoin"), merges, "{size} rows: {plan}");
        }
        ok(s, "DROP TABLE a, b").await;
    }
}
