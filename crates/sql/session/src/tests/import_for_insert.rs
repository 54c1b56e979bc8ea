//! INSERT … SELECT that is tried as an import.

use super::{ok, rows};
use crate::context::SessionContext;
use crate::testing::{Node, run};

const COPY: &str = "INSERT INTO t (id, v) SELECT id, v FROM s";

async fn finished(s: &mut SessionContext) -> usize {
    let all = ok(s, "SHOW IMPORT JOBS").await.column("Status");
    all.iter().filter(|found| *found == "finished").count()
}

/// All that a client can tell of it.
async fn seen(s: &mut SessionContext, least_bytes: u64, columns: &str, insert: &str) -> Vec<String> {
    ok(s, &format!("SET ilmenite_load_import_min_bytes = {least_bytes}")).await;
    ok(s, "DROP TABLE IF EXISTS t").await;
    ok(s, &format!("CREATE TABLE t ({columns})")).await;
    ok(s, "SET @n = 0").await;
    ok(s, "DO LAST_INSERT_ID(77)").await;
    let outcome = run(s, insert).await.map(|answer| answer.outcome);
    let mut seen = vec![format!("{:?}", outcome.map_err(|error| error.message))];
    seen.push(format!("{:?}", s.warnings.kept()));
    for query in [
        "SELECT LAST_INSERT_ID(), @n",
        "SELECT *, HEX(v) FROM t USE INDEX ()",
    ] {
        seen.extend(rows(s, query).await);
    }
    ok(s, "ADMIN CHECK TABLE t").await;
    seen
}

/// Both ways give the same. Was it an import?
async fn is_imported(s: &mut SessionContext, columns: &str, insert: &str) -> bool {
    let before = finished(s).await;
    let by_transaction = seen(s, 0, columns, insert).await;
    assert_eq!(
        seen(s, 1, columns, insert).await,
        by_transaction,
        "{columns}: {insert}"
    );
    finished(s).await > before
}

/// A table `s` of these values and NULL, whose ids fall.
async fn source(s: &mut SessionContext, ty: &str, values: &[&str]) {
    ok(s, "DROP TABLE IF EXISTS s").await;
    ok(s, &format!("CREATE TABLE s (id INT, v {ty})")).await;
    for (at, value) in values.iter().chain(&["NULL"]).enumerate() {
        ok(s, &format!("INSERT INTO s VALUES ({}, {value})", 9 - at)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_errors_and_warnings_are_those_of_a_transaction() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET time_zone = '+02:00'").await;
    let cases: [(&str, &str, &[&str], bool); 14] = [
        ("INT(6) ZEROFILL", "BIGINT", &["0", "4294967295"], true),
        ("DECIMAL(20,0)", "DECIMAL(22,2)", &["-99999999999999999999"], true),
        (
            "DATETIME(6)",
            "DATETIME(6)",
            &["'9999-12-31 23:59:59.999999'"],
            true,
        ),
        (
            "TIMESTAMP NULL",
            "TIMESTAMP NULL",
            &["'2020-10-25 02:30:00'"],
            true,
        ),
        ("TIME(2)", "TIME(2)", &["'-838:59:59'", "'-00:00:00.01'"], true),
        ("BLOB", "BINARY(4)", &["x'ff00'", "''"], true),
        ("VARCHAR(9)", "TEXT", &[r"'\\%''\0\n😀 '", "'NULL'", "''"], true),
        ("INT", "INT NOT NULL", &["1"], false),
        ("INT", "INT UNIQUE", &["1", "1"], false),
        ("INT", "TINYINT", &["1", "300"], false),
        ("VARCHAR(9)", "VARCHAR(2)", &["'abc'"], false),
        ("DECIMAL(5,2)", "DECIMAL(5,1)", &["1.55"], false),
        ("ENUM('5', '7')", "INT", &["'7'"], false),
        ("JSON", "JSON", &["CAST(DATE '2020-01-01' AS JSON)"], false),
    ];
    for (from, to, values, imported) in cases {
        source(s, from, values).await;
        for mode in ["''", "DEFAULT"] {
            ok(s, &format!("SET sql_mode = {mode}")).await;
            let columns = format!("id INT PRIMARY KEY, v {to}");
            assert_eq!(
                is_imported(s, &columns, COPY).await,
                imported,
                "{from}, {to}, {mode}"
            );
        }
    }
    // The second time that it is half past two.
    source(s, "TIMESTAMP NULL", &["'2020-10-25 03:30:00'"]).await;
    ok(s, "SET time_zone = 'Europe/Berlin'").await;
    assert!(is_imported(s, "id INT, v TIMESTAMP NULL", COPY).await);
    ok(s, "IMPORT INTO t FROM (SELECT id, v FROM s)").await;
    let instants = "SELECT UNIX_TIMESTAMP(v) FROM t WHERE v IS NOT NULL";
    assert_eq!(rows(s, instants).await, ["1603589400"; 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_and_effects_are_those_of_a_transaction() {
    let node = Node::open().await;
    let s = &mut node.session();
    source(s, "INT", &["3", "0", "5"]).await;
    for (columns, more, imported) in [
        ("id INT, v INT, KEY (v)", "", true),
        ("n INT AUTO_INCREMENT PRIMARY KEY, id INT, v INT", "", true),
        ("id INT AUTO_INCREMENT PRIMARY KEY, v INT", " WHERE v > 0", true),
        ("id INT, v INT AUTO_INCREMENT PRIMARY KEY", "", false),
        ("id INT, v INT, CHECK (v < 5)", "", false),
        ("id INT, v INT", " WHERE (@n := @n + 1) > 1", false),
        ("id INT, v INT", " WHERE 1 / v > 0", false),
        ("id INT, v INT", " WHERE v > 100", false),
        ("id INT, v INT", " WHERE id NOT IN (SELECT id FROM t)", false),
    ] {
        let insert = format!("{COPY}{more}");
        assert_eq!(
            is_imported(s, columns, &insert).await,
            imported,
            "{columns}{more}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_neither_commits_nor_loses_what_others_write() {
    let node = Node::open().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    source(s, "INT", &["1"]).await;
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    let explain = format!("EXPLAIN {COPY}");
    assert!(rows(s, &explain).await[0].ends_with("tried as an import"));
    for statement in ["BEGIN", COPY, "ROLLBACK"] {
        ok(s, statement).await;
    }
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
    ok(writer, "BEGIN").await;
    ok(writer, "INSERT INTO t VALUES (1, 1)").await;
    let copied = tokio::time::timeout(std::time::Duration::from_secs(60), ok(s, COPY)).await;
    assert_eq!(
        copied.expect("it does not wait for the writer").outcome.affected,
        2
    );
    ok(writer, "COMMIT").await;
    assert_eq!(rows(s, "SELECT id FROM t ORDER BY id").await, ["1", "8", "9"]);
    assert!(rows(s, &explain).await[0].ends_with("N/A"));
    node.stop().await;
}
