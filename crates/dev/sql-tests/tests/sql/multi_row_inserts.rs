//! Tests of multi-row INSERT statements. The parser stores rows of literals in a compact form, and all rows
//! are written in batches.

use std::time::Duration;

use super::{fails, ok, rows};
use crate::testing::Node;

const VALUES: [&str; 14] = [
    "NULL",
    "0",
    "-0.0",
    "7",
    "-9223372036854775807",
    "1.50",
    "-.5",
    "20200102030405.5",
    "''",
    "'12'",
    "'a''b\\n' 'c'",
    "'é€😀'",
    "'2020-01-02 03:04:05.6'",
    "'[1]'",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compact_literal_rows_are_stored_like_expression_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    let types = [
        "TINYINT UNSIGNED NOT NULL",
        "DECIMAL(4,1)",
        "FLOAT",
        "CHAR(3) CHARSET latin1",
        "TEXT",
        "VARBINARY(9)",
        "DATETIME(1)",
        "TIME",
        "YEAR",
        "BIT(9)",
        "ENUM('12','7')",
    ];
    let columns = Vec::from_iter(types.iter().zip(0..).map(|(ty, at)| format!("c{at} {ty}"))).join(", ");
    let literals = VALUES
        .map(|value| format!("(NULL, {})", [value; 11].join(", ")))
        .join(", ");
    for collation in ["utf8mb4_bin", "latin1_bin", "binary"] {
        ok(
            s,
            &format!("SET sql_mode = '', collation_connection = '{collation}'"),
        )
        .await;
        // Compare both ways of parsing the rows. A single non-literal expression such as `+1` disables the
        // compact representation of literal rows for the whole statement.
        let mut results = Vec::new();
        for last in ["1", "+1"] {
            ok(
                s,
                &format!("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, {columns})"),
            )
            .await;
            let insert = format!(
                "INSERT INTO t VALUES {literals}, (NULL, {})",
                [last; 11].join(", ")
            );
            let outcome = ok(s, &insert).await.outcome;
            let warnings = rows(s, "SHOW WARNINGS").await;
            results.push((outcome, warnings, rows(s, "SELECT * FROM t").await));
            ok(s, "DROP TABLE t").await;
        }
        assert_eq!(results[0], results[1], "{collation}");
        assert_eq!(results[0].2.len(), VALUES.len() + 1);
    }
    ok(s, "CREATE TABLE t (a INT PRIMARY KEY, b INT)").await;
    let many = "(1, 2), ".repeat(100);
    assert_eq!(fails(s, &format!("INSERT INTO t VALUES {many}(1)")).await, 1136);
    assert_eq!(
        fails(s, &format!("INSERT INTO t (a) VALUES {many}(1, 2)")).await,
        1136
    );
    ok(
        s,
        &format!("INSERT INTO t VALUES {many}(1, 5) AS new ON DUPLICATE KEY UPDATE b = t.b + new.b"),
    )
    .await;
    assert_eq!(rows(s, "SELECT * FROM t").await, ["1|205"]);
    node.stop().await;
}

/// The AUTO_INCREMENT ids of one statement must be consecutive, because drivers compute the ids of a batch
/// from the first id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_increment_ids_of_one_statement_are_consecutive() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    let insert = |from: u32| {
        let values = Vec::from_iter((from..from + 3000).map(|u| format!("({u})")));
        format!("INSERT INTO t (u) VALUES {}", values.join(","))
    };
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE)",
    )
    .await;
    ok(other, "BEGIN").await;
    ok(other, "INSERT INTO t (u) VALUES (500)").await;
    let meanwhile = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        ok(other, "INSERT INTO t (u) VALUES (-1)").await;
        ok(other, "ROLLBACK").await;
    };
    let first = insert(0);
    tokio::join!(ok(s, &first), meanwhile);
    assert_eq!(
        rows(s, "SELECT COUNT(DISTINCT id - u), COUNT(*) FROM t").await,
        ["1|3000"]
    );

    ok(s, "ALTER TABLE t AUTO_INCREMENT = 50000").await;
    ok(s, "SET insert_id = 10000").await;
    ok(s, &insert(10_000)).await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t WHERE id = u").await, ["3000"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_increment_continues_directly_after_an_explicit_id() {
    let node = Node::open().await;
    let s = &mut node.session();
    let nulls = ["(NULL)"; 1500].join(",");
    ok(s, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)").await;
    ok(s, &format!("INSERT INTO t VALUES {nulls}, (2000), {nulls}")).await;
    assert_eq!(rows(s, "SELECT COUNT(*), MAX(id) FROM t").await, ["3001|3500"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_with_explicit_ids_consume_no_auto_increment_values() {
    let node = Node::open().await;
    let s = &mut node.session();
    let own = Vec::from_iter((1..=100).map(|id| format!("({id})"))).join(",");
    for cache in [0, 1] {
        let create = "CREATE TABLE t (id TINYINT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 120";
        ok(s, &format!("{create} AUTO_ID_CACHE = {cache}")).await;
        ok(s, &format!("INSERT INTO t VALUES (NULL), {own}")).await;
        ok(s, "INSERT INTO t VALUES (NULL)").await;
        assert_eq!(rows(s, "SELECT id FROM t WHERE id > 100").await, ["120", "121"]);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}
