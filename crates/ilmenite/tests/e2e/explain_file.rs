//! Tests `ilmenite explain --file`, and the recorded statements that a preview names.

use std::path::Path;

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::{Server, binary, output, rows, run};

async fn check(server: &Server, path: &Path, args: &[&str]) -> (Option<i32>, String) {
    let (mut command, port) = (binary(), server.address().port().to_string());
    command
        .args(["explain", "--port", &port, "--database", "test", "--file"])
        .arg(path)
        .args(args);
    output(command, 120).await
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_is_checked_in_version_order_without_down_migrations() {
    let (server, directory) = (Server::start().await, data_directory());
    let path = directory.path();
    let (code, said) = check(&server, path, &[]).await;
    assert!(code == Some(1) && said.contains("no .sql file"), "{said}");
    let wide = "\u{feff}ALTER TABLE t ADD é INT".encode_utf16();
    std::fs::write(
        path.join("V2.1__b.sql"),
        Vec::from_iter(wide.flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    for (name, text) in [
        (
            "V2__a.sql",
            "\u{feff}-- migrate:up\r\nCREATE TABLE t (a INT);\r\n-- migrate:down\r\nDROP TABLE t;",
        ),
        (
            "V10__c.sql",
            "-- a comment\rALTER TABLE t ADD INDEX (é), DROP a;\r",
        ),
        ("U2__a.sql", "DROP TABLE t"),
        ("11_d.down.sql", "DROP TABLE t"),
        ("11_d.up.sql", "ALTER TABLE t ADD d INT"),
        ("12_e.up.sql", "ALTER TABLE t ADD e INT AFTER d"),
        ("R__view.sql", "CREATE VIEW v AS SELECT e FROM t"),
    ] {
        std::fs::write(path.join(name), text).unwrap();
    }
    let (code, said) = check(&server, path, &["--allow", "blocking"]).await;
    assert!(
        code == Some(1) && said.contains("V10__c.sql:2: destructive"),
        "{said}"
    );
    let (code, said) = check(&server, path, &["--allow", "breaks,destructive", "--json"]).await;
    assert_eq!(code, Some(0), "{said}");
    let report: Value = serde_json::from_str(&said).unwrap();
    assert_eq!(
        ["statements", "skipped", "schema"].map(|list| report[list].as_array().unwrap().len()),
        [6, 3, 3]
    );
    assert!(rows(&mut server.connect().await, "SHOW TABLES").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn baseline_is_checked_with_the_values_of_its_placeholders() {
    let (server, directory) = (Server::start().await, data_directory());
    let path = directory.path();
    for (name, text) in [
        ("V1__a.sql", "CREATE TABLE t (old INT)"),
        ("B2__all.sql", "CREATE TABLE t (${column} INT)"),
        ("V3__b.sql", "CREATE INDEX i ON t (a)"),
    ] {
        std::fs::write(path.join(name), text).unwrap();
    }
    let (code, said) = check(&server, path, &[]).await;
    assert!(
        code == Some(1) && said.contains("B2__all.sql:1: the placeholder"),
        "{said}"
    );
    let (code, said) = check(&server, path, &["--placeholder", "column=a"]).await;
    assert!(code == Some(0) && said.contains("Statements: 2."), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_names_the_statements_of_other_nodes_that_would_fail() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (mut conn, mut other) = (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    let long = format!("SELECT d, '{}' FROM t", "x".repeat(3000));
    for sql in [
        "CREATE TABLE t (a INT, b INT, c TEXT, d INT, unused INT)",
        "INSERT INTO t (a) VALUES (1)",
        "UPDATE t SET c = 'text'",
        &long,
        "CREATE USER ann",
        "GRANT ALTER ON test.* TO ann",
    ] {
        run(&mut other, sql).await;
    }
    other
        .exec_drop("DELETE FROM t WHERE b = ? LIMIT ?", (1, 1))
        .await
        .unwrap();
    for (change, expected) in [
        ("DROP a", "insert"),
        ("ADD n INT NOT NULL", "insert"),
        ("RENAME COLUMN b TO x", "delete"),
        ("MODIFY c INT", "update"),
        ("DROP d", "select"),
        ("DROP unused, MODIFY a BIGINT", ""),
        ("RENAME TO u", "delete insert select update"),
    ] {
        let planned = rows(&mut conn, &format!("EXPLAIN ALTER TABLE t {change}")).await;
        let mut verbs = Vec::from_iter(
            planned
                .iter()
                .filter(|row| row[1] == "fails")
                .map(|row| &row[0][..6]),
        );
        verbs.sort_unstable();
        assert_eq!(verbs.join(" "), expected, "{change}: {planned:?}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let rename = "ALTER TABLE t RENAME COLUMN b TO x;";
    std::fs::write(&file, rename).unwrap();
    let (code, said) = check(&cluster.nodes[1], file.path(), &["--user", "ann"]).await;
    assert!(
        code == Some(1) && said.contains("PROCESS") && !said.contains("delete"),
        "{said}"
    );
    std::fs::write(&file, format!("{rename} ALTER TABLE t ADD b INT AS (x)")).unwrap();
    let (code, said) = check(&cluster.nodes[0], file.path(), &[]).await;
    assert_eq!(code, Some(0), "{said}");
}
