//! Tests invisible columns and defaults that read other columns with files and several sessions.
//! `invisible_columns.slt` and `defaults_from_columns.slt` test the statements themselves.

use super::imports::{uri, write};
use super::undo::undo;
use super::{fails, ok, rows};
use crate::testing::{Node, run_with_file};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loads_fill_invisible_columns_and_dependent_defaults() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET sql_generate_invisible_primary_key = ON").await;
    ok(
        s,
        "CREATE TABLE t (twice INT DEFAULT (b * 2) INVISIBLE, a INT, b INT)",
    )
    .await;
    for load in ["", "(a, @b) SET b = @b + 1"] {
        let load = format!("LOAD DATA LOCAL INFILE 'f' INTO TABLE t {load}");
        run_with_file(s, &load, "1\t2\n".into()).await.unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "t.csv", "1,4\n");
    ok(s, &format!("IMPORT INTO t FROM {}", uri(dir.path(), "t.csv"))).await;
    let loaded = rows(s, "SELECT *, twice FROM t ORDER BY my_row_id").await;
    assert_eq!(loaded, ["1|2|4", "1|3|6", "1|4|8"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exports_keep_the_values_of_invisible_columns() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (h INT DEFAULT 1 INVISIBLE, a INT)").await;
    ok(s, "INSERT INTO t (h, a) VALUES (5, 6)").await;
    for (format, columns) in [("sql", ""), ("parquet", ""), ("csv", "(h, a)")] {
        let dir = tempfile::tempdir().unwrap();
        ok(
            s,
            &format!("EXPORT TABLE t TO {} FORMAT '{format}'", uri(dir.path(), "")),
        )
        .await;
        ok(s, "CREATE TABLE back LIKE t").await;
        let files = uri(dir.path(), "test.t.0*");
        if !columns.is_empty() {
            // Without the column list, the file has more fields than the table has visible columns.
            fails(s, &format!("IMPORT INTO back FROM {files}")).await;
        }
        ok(s, &format!("IMPORT INTO back {columns} FROM {files}")).await;
        assert_eq!(rows(s, "SELECT h, a FROM back").await, ["5|6"], "{format}");
        ok(s, "DROP TABLE back").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn show_create_table_recreates_the_attributes() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET sql_generate_invisible_primary_key = ON").await;
    ok(
        s,
        "CREATE TABLE t (a INT, b INT INVISIBLE DEFAULT (t.a + 1) COMMENT 'c')",
    )
    .await;
    let key = "  `my_row_id` bigint unsigned NOT NULL AUTO_INCREMENT /*!80023 INVISIBLE */,\n";
    let columns = "  `a` int DEFAULT NULL,\n  `b` int DEFAULT ((`a` + 1)) /*!80023 INVISIBLE */ COMMENT 'c'";
    let shown = ok(s, "SHOW CREATE TABLE t")
        .await
        .column("Create Table")
        .remove(0);
    assert!(
        shown.contains(&format!("(\n{key}{columns},\n  PRIMARY KEY (`my_row_id`)")),
        "{shown}"
    );
    ok(s, "DROP TABLE t").await;
    ok(s, &shown).await;
    assert_eq!(ok(s, "SHOW CREATE TABLE t").await.column("Create Table"), [shown]);
    ok(s, "INSERT INTO t VALUES (1)").await;
    ok(s, "SET show_gipk_in_create_table_and_information_schema = OFF").await;
    let shown = ok(s, "SHOW CREATE TABLE t")
        .await
        .column("Create Table")
        .remove(0);
    assert!(
        shown.contains(&format!("(\n{columns}\n) ENGINE=InnoDB DEFAULT")),
        "{shown}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_restores_assigned_values_instead_of_the_default() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT, b INT DEFAULT (a + 1) INVISIBLE)").await;
    ok(s, "INSERT INTO t (a, b) VALUES (1, 50)").await;
    ok(s, "ALTER TABLE t DROP b").await;
    undo(s).await;
    ok(s, "INSERT INTO t VALUES (2)").await;
    assert_eq!(rows(s, "SELECT *, b FROM t ORDER BY a").await, ["1|50", "2|3"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_written_while_a_column_is_added_get_its_default() {
    let node = Node::open().await;
    let (s, writer, old) = (&mut node.session(), &mut node.session(), &mut node.session());
    ok(s, "CREATE TABLE t (a INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (0)").await;
    ok(old, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    let is_done = std::cell::Cell::new(false);
    let alter = async {
        ok(s, "ALTER TABLE t ADD b INT DEFAULT (a * 2)").await;
        is_done.set(true);
    };
    let insert = async {
        for a in (1..).take_while(|_| !is_done.get()) {
            ok(writer, &format!("INSERT INTO t (a) VALUES ({a})")).await;
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(alter, insert);
    assert_eq!(rows(s, "SELECT MIN(b <=> a * 2) FROM t").await, ["1"]);
    // The row versions of an older snapshot lack the values.
    assert_eq!(fails(old, "SELECT b FROM t").await, 1412);
    node.stop().await;
}
