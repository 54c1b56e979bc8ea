//! Tests `--default-collation`, `--mysql-defaults`, and the note about character sets that default to a binary
//! collation.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};

use crate::support::{Server, rows, run, value};

/// Runs a statement and returns its notes and warnings.
async fn warnings(conn: &mut Conn, statement: &str) -> Vec<String> {
    run(conn, statement).await;
    let found = rows(conn, "SHOW WARNINGS").await;
    found.iter().map(|row| row.join(" ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn default_collation_is_stored_in_a_new_store() {
    let mut server = Server::with_args(&["--default-collation", "utf8mb4_0900_ai_ci"]).await;
    assert!(!server.log().contains("applies only to a new store"));
    server.stop().await;
    server.set_args(&[]);
    server.restart().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE DATABASE app").await;
    for (table, options, collation) in [
        ("app.plain", "", "utf8mb4_0900_ai_ci"),
        ("test.plain", "", "utf8mb4_0900_ai_ci"),
        ("app.unicode", "CHARSET utf8mb4", "utf8mb4_0900_ai_ci"),
        ("app.western", "CHARSET latin1", "latin1_swedish_ci"),
    ] {
        let notes = warnings(&mut conn, &format!("CREATE TABLE {table} (a TEXT) {options}")).await;
        assert!(notes.is_empty(), "{notes:?}");
        run(&mut conn, &format!("INSERT INTO {table} VALUES ('a')")).await;
        let query = format!("SELECT COLLATION(a) FROM {table} WHERE a = 'A'");
        assert_eq!(value(&mut conn, &query).await, collation);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_defaults_apply_only_to_a_new_store() {
    let mut server = Server::with_args(&["--mysql-defaults"]).await;
    assert!(!server.log().contains("applies only to a new store"));
    let mut conn = server.connect().await;
    assert_eq!(
        value(&mut conn, "SELECT @@collation_server").await,
        "utf8mb4_0900_ai_ci"
    );
    run(&mut conn, "CREATE TABLE test.t (id INT PRIMARY KEY)").await;
    run(&mut conn, "INSERT INTO test.t VALUES (1), (2), (3)").await;
    let plan: Vec<Row> = conn
        .exec("EXPLAIN SELECT * FROM test.t WHERE id > ?", (1,))
        .await
        .unwrap();
    let numbers = ["id", "rows", "filtered"].map(|column| plan[0][column].clone());
    assert_eq!(numbers, [Value::Int(1), Value::Int(2), Value::Double(100.0)]);

    run(&mut conn, "SET GLOBAL ilmenite_explain_style = 'tidb'").await;
    drop(conn);
    server.stop().await;
    server.restart().await;
    assert_eq!(
        value(&mut server.connect().await, "SELECT @@ilmenite_explain_style").await,
        "tidb"
    );
    assert!(
        server
            .log()
            .contains("--mysql-defaults applies only to a new store")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_store_keeps_its_default_collation() {
    let mut server = Server::with_args(&["--default-collation", "latin1_bin"]).await;
    server.stop().await;
    server.set_args(&["--default-collation", "utf8mb4_0900_ai_ci"]);
    server.restart().await;
    let query = "SELECT @@character_set_server, @@collation_server, @@default_collation_for_utf8mb4";
    let defaults = rows(&mut server.connect().await, query).await;
    assert_eq!(defaults, [["latin1", "latin1_bin", "utf8mb4_bin"]]);
    assert!(server.log().contains("applies only to a new store"));
}

#[tokio::test(flavor = "multi_thread")]
async fn character_set_that_becomes_case_sensitive_returns_a_note() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for (statement, collations) in [
        ("CREATE TABLE t (a TEXT) CHARSET latin1", &["latin1_bin"][..]),
        (
            "CREATE TABLE u (a TEXT CHARSET utf8, b TEXT CHARSET utf8mb3) CHARSET utf8mb4",
            &["utf8mb4_bin", "utf8mb3_bin"],
        ),
        (
            "CREATE TABLE copied CHARSET latin1 SELECT 'a' AS a",
            &["latin1_bin"],
        ),
        (
            "CREATE TEMPORARY TABLE own (a TEXT) CHARSET ascii",
            &["ascii_bin"],
        ),
        (
            "CREATE TEMPORARY TABLE own2 CHARSET ascii SELECT 'a' AS a",
            &["ascii_bin"],
        ),
        ("ALTER TABLE t ADD b TEXT CHARSET ascii", &["ascii_bin"]),
        ("ALTER TABLE t CHARSET ascii", &["ascii_bin"]),
        ("ALTER TABLE t CONVERT TO CHARSET utf8mb4", &["utf8mb4_bin"]),
        ("CREATE DATABASE d CHARSET latin1", &["latin1_bin"]),
        ("ALTER DATABASE d CHARSET gbk", &["gbk_bin"]),
        ("CREATE TABLE plain (a TEXT)", &[]),
        (
            "CREATE TABLE chosen (a TEXT) CHARSET latin1 COLLATE latin1_bin",
            &[],
        ),
        (
            "CREATE TABLE bytes (a TEXT CHARSET binary, b CHAR(1) CHARSET latin1 BINARY)",
            &[],
        ),
    ] {
        let notes = warnings(&mut conn, statement).await;
        assert_eq!(notes.len(), collations.len(), "{statement}: {notes:?}");
        for (note, collation) in notes.iter().zip(collations) {
            let expected = format!("case-sensitive collation '{collation}'");
            assert!(
                note.starts_with("Note ") && note.contains(&expected),
                "{statement}: {note}"
            );
        }
    }
}
