//! Tests of INSERT … SELECT and CREATE TABLE … SELECT when the server tries to run them as an import.

use ilmenite_catalog::SchemaState;
use ilmenite_executor::StopReason;
use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::{Node, run};

const COPY: &str = "INSERT INTO t (id, v) SELECT id, v FROM s";

async fn finished(s: &mut SessionContext) -> usize {
    let all = ok(s, "SHOW IMPORT JOBS").await.column("Status");
    all.iter().filter(|found| *found == "finished").count()
}

/// Runs `insert` on a new table `t`, with `least_bytes` as the minimum size for a bulk import. Returns
/// everything that a client can observe: the outcome, warnings, session state and rows.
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

/// Asserts that `insert` gives the same result with and without the import path, and returns whether it ran
/// as an import.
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

/// Creates the source table `s` with `values` and a NULL, inserted in descending id order.
async fn source(s: &mut SessionContext, ty: &str, values: &[&str]) {
    ok(s, "DROP TABLE IF EXISTS s").await;
    ok(s, &format!("CREATE TABLE s (id INT, v {ty})")).await;
    for (at, value) in values.iter().chain(&["NULL"]).enumerate() {
        ok(s, &format!("INSERT INTO s VALUES ({}, {value})", 9 - at)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_errors_and_warnings_match_the_transactional_path() {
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
    // In Berlin, this instant is the second occurrence of 02:30 on the day that daylight saving time ends.
    source(s, "TIMESTAMP NULL", &["'2020-10-25 03:30:00'"]).await;
    ok(s, "SET time_zone = 'Europe/Berlin'").await;
    assert!(is_imported(s, "id INT, v TIMESTAMP NULL", COPY).await);
    ok(s, "IMPORT INTO t FROM (SELECT id, v FROM s)").await;
    let instants = "SELECT UNIX_TIMESTAMP(v) FROM t WHERE v IS NOT NULL";
    assert_eq!(rows(s, instants).await, ["1603589400"; 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_and_side_effects_match_the_transactional_path() {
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
async fn joins_and_expressions_match_the_transactional_path() {
    let node = Node::open().await;
    let s = &mut node.session();
    source(s, "INT", &["3", "0", "5"]).await;
    ok(
        s,
        "CREATE TABLE o (k INT PRIMARY KEY, name VARCHAR(9), at DATETIME(3))",
    )
    .await;
    ok(
        s,
        "INSERT INTO o VALUES (3, 'three', '2020-02-29 23:59:59.999'), (5, '', NULL)",
    )
    .await;
    ok(s, "SET timestamp = 1600000000.75").await;
    for (to, query, imported) in [
        ("TEXT", "SELECT id, name FROM s JOIN o ON k = v", true),
        (
            "TEXT",
            "SELECT id, CONCAT(name, '\\\\', v) FROM s LEFT JOIN o ON k = v",
            true,
        ),
        ("INT", "(SELECT id * 10 + k, v > k FROM s, o)", true),
        ("DECIMAL(9,4)", "SELECT id, v / 7 FROM s", true),
        ("DATETIME(3)", "SELECT k, at + INTERVAL 1 YEAR FROM o", true),
        ("DATETIME", "SELECT id, NOW() FROM s", true),
        ("BIGINT", "SELECT id, LAST_INSERT_ID() + v FROM s", true),
        // These statements raise a warning or an error, so they fall back to a transaction.
        ("DECIMAL(9,2)", "SELECT id, v / 7 FROM s", false),
        ("INT", "SELECT id, 7 DIV v FROM s", false),
        ("INT", "SELECT id, k FROM s, o", false),
        // These statements cannot run as a bulk import, because their values would be stored differently
        // after being dumped as SQL literals.
        ("INT", "SELECT id, v / 2e0 FROM s", false),
        ("DATETIME", "SELECT id, NOW(2) FROM s", false),
        // These queries cannot run as a bulk import, because a failed import would run them a second time.
        // That would be observable, because they have side effects, are non-deterministic or read the target
        // table.
        ("INT", "SELECT id, @n := @n + 1 FROM s", false),
        ("INT", "SELECT id, LAST_INSERT_ID(id) FROM s", false),
        (
            "INT",
            "SELECT id, k FROM s JOIN o ON k = v + FLOOR(RAND())",
            false,
        ),
        ("INT", "SELECT s.id, t.v FROM s LEFT JOIN t ON t.id = s.v", false),
    ] {
        let (columns, insert) = (
            format!("id INT PRIMARY KEY, v {to}"),
            format!("INSERT INTO t (id, v) {query}"),
        );
        assert_eq!(is_imported(s, &columns, &insert).await, imported, "{to}: {query}");
    }
    let create =
        "CREATE TABLE t AS (SELECT id, v * 1.5 AS v, UPPER(name) AS name FROM s LEFT JOIN o ON k = v)";
    let before = finished(s).await;
    assert_eq!(made(s, 0, create).await, made(s, 1, create).await);
    assert_eq!(finished(s).await, before + 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn insert_select_neither_commits_implicitly_nor_loses_concurrent_writes() {
    let node = Node::open().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    source(s, "INT", &["1"]).await;
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, v INT)").await;
    let explain = format!("EXPLAIN FORMAT = ROW {COPY}");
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

/// Runs a CREATE TABLE … SELECT, with `least_bytes` as the minimum size for a bulk import. Returns everything
/// that a client can observe of its result.
async fn made(s: &mut SessionContext, least_bytes: u64, create: &str) -> Vec<String> {
    ok(s, &format!("SET ilmenite_load_import_min_bytes = {least_bytes}")).await;
    ok(s, "DROP TABLE IF EXISTS t").await;
    ok(s, "DO LAST_INSERT_ID(77)").await;
    let mut seen = Vec::new();
    for statement in [
        create,
        "SELECT LAST_INSERT_ID()",
        "SHOW TABLES",
        "SHOW CREATE TABLE t",
        "ADMIN CHECK TABLE t",
        // This insert checks that no AUTO_INCREMENT value is allocated twice.
        "INSERT INTO t (id, v) VALUES (100, 4)",
        "SELECT * FROM t USE INDEX ()",
    ] {
        let answer = run(s, statement)
            .await
            .map(|answer| (answer.text(), answer.outcome));
        let answer = answer.map_err(|error| error.message);
        seen.push(format!("{answer:?} {:?}", s.warnings.kept()));
    }
    assert!(!has_hidden_table(s), "{create}");
    seen
}

fn has_hidden_table(s: &SessionContext) -> bool {
    let view = s.engine.catalog.view();
    view.all_tables().any(|table| table.state != SchemaState::Public)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_table_select_matches_the_transactional_path() {
    let node = Node::open().await;
    let s = &mut node.session();
    source(s, "INT", &["3", "3", "300"]).await;
    ok(s, "SET sql_mode = ''").await;
    for (head, imported) in [
        ("TABLE t", true),
        ("TABLE IF NOT EXISTS t (PRIMARY KEY (id), KEY (v))", true),
        (
            "TABLE t (n INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 50",
            true,
        ),
        (
            "TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT, w INT AS (v + 1) STORED)",
            true,
        ),
        // The unsupported storage engine raises a warning, which does not prevent the import.
        ("TABLE t ENGINE = MyISAM", true),
        // These statements fall back to a transaction, either after the import job fails or before a job is
        // created.
        ("TABLE t (UNIQUE KEY (v))", false),
        ("TABLE t (v TINYINT) ENGINE = MyISAM", false),
        ("TABLE t (v INT, CHECK (v < 5))", false),
        ("TABLE t (UNIQUE KEY (v)) IGNORE", false),
        ("TEMPORARY TABLE t", false),
        ("TABLE IF NOT EXISTS s", false),
    ] {
        let create = format!("CREATE {head} AS SELECT id, v FROM s");
        let before = finished(s).await;
        let by_transaction = made(s, 0, &create).await;
        assert_eq!(made(s, 1, &create).await, by_transaction, "{create}");
        assert_eq!(finished(s).await > before, imported, "{create}");
    }
    let jobs = ok(s, "SHOW IMPORT JOBS").await;
    assert!(jobs.column("Status").contains(&"failed".to_owned()));
    assert_eq!(jobs.column("Data_Source")[0], "CREATE TABLE … SELECT");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_table_select_as_an_import_is_atomic() {
    const CREATE: &str = "CREATE TABLE t SELECT id, v FROM s";
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    source(s, "INT", &["1"]).await;
    let explain = format!("EXPLAIN {CREATE}");
    assert_eq!(ok(s, &explain).await.column("how")[0], "copied");
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    assert_eq!(ok(s, &explain).await.column("how")[0], "import");
    assert_eq!(fails(s, "SELECT * FROM t").await, 1146);
    let statement = s.statement.clone();
    let kill = async {
        while !has_hidden_table(other) {
            tokio::task::yield_now().await;
        }
        statement.stop(StopReason::Killed);
        let counted = run(other, "SELECT COUNT(*) FROM t").await;
        assert!(counted.map_or_else(|error| error.code == 1146, |found| found.text() == [["2"]]));
        std::future::pending::<()>().await;
    };
    let created = tokio::select! {
        created = run(s, CREATE) => created,
        () = kill => unreachable!(),
    };
    let reader = &mut node.session();
    match created {
        // The import job finished before the KILL took effect.
        Ok(_) => assert_eq!(rows(reader, "SELECT COUNT(*) FROM t").await, ["2"]),
        Err(error) => {
            assert_eq!(error.code, 1317);
            assert_eq!(rows(reader, "SHOW TABLES").await, ["s"]);
        }
    }
    assert!(!has_hidden_table(reader));
    node.stop().await;
}
