//! Tests of column defaults and AUTO_INCREMENT values.

use super::{fails, ok, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_older_than_a_column_have_its_implicit_default() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1)").await;
    let columns = [
        ("BIT", "0"),
        ("BIT(5)", "0"),
        ("BIT(6)", "0"),
        ("BIT(64)", "0"),
        ("TINYINT UNSIGNED", "0"),
        ("DECIMAL(8,2)", "0.00"),
        ("DOUBLE", "0"),
        ("YEAR", "0"),
        ("DATE", "0000-00-00"),
        ("DATETIME(2)", "0000-00-00 00:00:00.00"),
        ("TIMESTAMP", "0000-00-00 00:00:00"),
        ("TIME(1)", "00:00:00.0"),
        ("CHAR(3)", ""),
        ("BINARY(2)", "0000"),
        ("TEXT", ""),
        ("ENUM('x','y')", "x"),
        ("SET('x','y')", ""),
        ("JSON", "null"),
    ];
    for (ty, zero) in columns {
        // NO_ZERO_DATE would reject the dates.
        ok(s, "SET sql_mode = 'STRICT_TRANS_TABLES'").await;
        ok(s, &format!("ALTER TABLE t ADD COLUMN c {ty} NOT NULL")).await;
        let shown = match ty {
            _ if ty.starts_with("BIT") || ty == "YEAR" => "c + 0",
            "BINARY(2)" => "HEX(c)",
            _ => "c",
        };
        let select = format!("SELECT {shown} FROM t");
        assert_eq!(rows(s, &select).await, [zero], "{ty}, an older row");
        // In non-strict mode, a new row that omits the NOT NULL column gets the same implicit default as the
        // existing rows did. Strict mode rejects the new row, except for an ENUM column.
        if !ty.starts_with("ENUM") {
            assert_eq!(fails(s, "INSERT INTO t (id) VALUES (2)").await, 1364, "{ty}");
        }
        ok(s, "SET sql_mode = ''").await;
        ok(s, "INSERT INTO t (id) VALUES (2)").await;
        assert_eq!(rows(s, &select).await, [zero, zero], "{ty}");
        ok(s, "SET sql_mode = DEFAULT").await;
        ok(s, "DELETE FROM t WHERE id = 2").await;
        ok(s, "ALTER TABLE t DROP COLUMN c").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expression_default_is_converted_to_the_column_type() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT DEFAULT (CONCAT('9','9')), b DECIMAL(4,1) DEFAULT (1.25),
         c DATETIME DEFAULT (NOW() + INTERVAL 1 DAY), d VARCHAR(9) DEFAULT (CONCAT('x\\\\n', '''')), e INT DEFAULT ('no'))",
    )
    .await;
    ok(s, "INSERT INTO t (id, e) VALUES (1, 0)").await;
    assert_eq!(
        rows(s, "SELECT a, b, c > NOW() + INTERVAL 1 HOUR, d FROM t").await,
        ["99|1.3|1|x\\n'"]
    );
    assert_eq!(fails(s, "INSERT INTO t (id) VALUES (2)").await, 1366);
    ok(s, "UPDATE t SET a = 5").await;
    ok(s, "UPDATE t SET a = DEFAULT").await;
    ok(s, "INSERT INTO t (id, a, e) VALUES (3, a + 1, 0)").await;
    assert_eq!(rows(s, "SELECT a FROM t WHERE id = 1").await, ["99"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_key_stays_not_null() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE k (k INT PRIMARY KEY, v INT)").await;
    ok(s, "CREATE TABLE c (a VARCHAR(5), b INT, PRIMARY KEY (a, b))").await;
    ok(s, "ALTER TABLE k CHANGE k k BIGINT").await;
    ok(s, "ALTER TABLE c MODIFY a VARCHAR(9), MODIFY b BIGINT").await;
    assert_eq!(fails(s, "INSERT INTO k VALUES (NULL, 1)").await, 1048);
    assert_eq!(fails(s, "INSERT INTO k (v) VALUES (1)").await, 1364);
    assert_eq!(fails(s, "INSERT INTO c VALUES ('a', NULL)").await, 1048);
    assert_eq!(fails(s, "ALTER TABLE k MODIFY k BIGINT NULL").await, 1171);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_increment_continues_after_the_largest_existing_id() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE)",
    )
    .await;
    ok(s, "INSERT INTO t (u) VALUES (1),(2)").await;
    ok(s, "UPDATE t SET id = 10 WHERE id = 2").await;
    ok(s, "INSERT INTO t (u) VALUES (3)").await;
    ok(s, "INSERT INTO t (u) VALUES (3) ON DUPLICATE KEY UPDATE id = 20").await;
    ok(s, "INSERT INTO t (u) VALUES (4)").await;
    assert_eq!(
        rows(s, "SELECT id FROM t ORDER BY id").await,
        ["1", "10", "20", "21"]
    );
    // ALTER TABLE sets the counter to the exact value. It can lower the counter, but never below the largest
    // existing id plus one.
    for (next, expected) in [(100, "100"), (50, "101"), (1, "102")] {
        ok(s, &format!("ALTER TABLE t AUTO_INCREMENT = {next}")).await;
        ok(s, &format!("INSERT INTO t (u) VALUES ({next} + 1000)")).await;
        assert_eq!(rows(s, "SELECT MAX(id) FROM t").await, [expected]);
    }
    ok(s, "DELETE FROM t").await;
    ok(s, "ALTER TABLE t AUTO_INCREMENT = 1, COMMENT 'c'").await;
    assert_eq!(
        ok(s, "INSERT INTO t (u) VALUES (1)").await.outcome.last_insert_id,
        1
    );
    // Repeat the AUTO_INCREMENT check on a table without a clustered key, whose rows also have hidden row
    // ids.
    ok(
        s,
        "CREATE TABLE n (id SMALLINT UNSIGNED AUTO_INCREMENT, KEY (id))",
    )
    .await;
    for _ in 0..3 {
        ok(s, "INSERT INTO n VALUES (NULL)").await;
    }
    ok(s, "ALTER TABLE n AUTO_INCREMENT = 2").await;
    ok(s, "INSERT INTO n VALUES (NULL), (NULL)").await;
    assert_eq!(
        rows(s, "SELECT id FROM n ORDER BY id").await,
        ["1", "2", "3", "4", "5"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exhausted_auto_increment_range_is_an_error() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id TINYINT AUTO_INCREMENT PRIMARY KEY, v INT) AUTO_INCREMENT = 126",
    )
    .await;
    ok(s, "INSERT INTO t (v) VALUES (1), (2)").await;
    for mode in ["DEFAULT", "''"] {
        ok(s, &format!("SET sql_mode = {mode}")).await;
        for statement in ["INSERT", "INSERT IGNORE", "REPLACE"] {
            assert_eq!(
                fails(s, &format!("{statement} INTO t (v) VALUES (3)")).await,
                1467
            );
        }
    }
    assert_eq!(rows(s, "SELECT * FROM t").await, ["126|1", "127|2"]);
    ok(s, "ALTER TABLE t MODIFY id SMALLINT AUTO_INCREMENT").await;
    ok(s, "INSERT INTO t (v) VALUES (3)").await;
    assert_eq!(rows(s, "SELECT MAX(id) FROM t").await, ["128"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_auto_increment_starts_after_existing_values() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, v INT)").await;
    ok(s, "INSERT INTO t VALUES (7, 1), (5000, 1)").await;
    ok(s, "ALTER TABLE t MODIFY id INT NOT NULL AUTO_INCREMENT").await;
    ok(s, "INSERT INTO t (v) VALUES (2)").await;
    assert_eq!(rows(s, "SELECT id FROM t WHERE v = 2").await, ["5001"]);
    ok(s, "ALTER TABLE t MODIFY id INT NOT NULL").await;
    assert_eq!(fails(s, "INSERT INTO t (v) VALUES (3)").await, 1364);
    node.stop().await;
}
