//! Tests of IMPORT INTO with unusual input files.

use super::imports::{uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

/// In a binary column, `\N` must be imported as NULL and not as a backslash followed by `N`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn null_marker_is_recognized_in_binary_columns() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "f.csv", "1,\\N,\\N\n2,\\\\N,XE4=\n3,,\n");
    let from = uri(files.path(), "f.csv");
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a VARBINARY(9), b BLOB)").await;
    ok(
        s,
        &format!("IMPORT INTO t (id, a, @b) SET b = FROM_BASE64(@b) FROM {from}"),
    )
    .await;
    let found = rows(s, "SELECT HEX(a), HEX(b) FROM t ORDER BY id").await;
    assert_eq!(found, ["NULL|NULL", "5C4E|5C4E", "|"]);
    node.stop().await;
}

/// Very long rows and very wide records must import without crashing the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_rows_of_32_mib_and_records_of_4000_fields() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    // The rows are out of key order so that the long row goes through the sort.
    write(
        files.path(),
        "long.csv",
        &format!("3,c\n1,a\n2,\"{}\"\n0,\n", "x".repeat(32 << 20)),
    );
    ok(s, "CREATE TABLE l (id INT PRIMARY KEY, a LONGTEXT, KEY (a(9)))").await;
    ok(
        s,
        &format!("IMPORT INTO l FROM {}", uri(files.path(), "long.csv")),
    )
    .await;
    assert_eq!(
        rows(s, "SELECT LENGTH(a) FROM l ORDER BY id").await,
        ["0", "1", "33554432", "1"]
    );

    // As in InnoDB, a table has at most 1017 columns, so the record's remaining fields are assigned to user
    // variables.
    let numbers: Vec<String> = (0..4000).map(|n| n.to_string()).collect();
    write(files.path(), "wide.csv", &(numbers.join(",") + "\n").repeat(2));
    let create =
        |columns: &[String]| format!("CREATE TABLE w (c{} INT, KEY (c3999))", columns.join(" INT, c"));
    assert_eq!(fails(s, &create(&numbers)).await, 1117);
    let (passed, kept) = numbers.split_at(4000 - 1017);
    ok(s, &create(kept)).await;
    let fields = format!("@v{}, c{}", passed.join(", @v"), kept.join(", c"));
    ok(
        s,
        &format!("IMPORT INTO w ({fields}) FROM {}", uri(files.path(), "wide.csv")),
    )
    .await;
    assert_eq!(rows(s, "SELECT * FROM w").await, vec![kept.join("|"); 2]);
    ok(s, "ADMIN CHECK TABLE l, w").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_or_deleted_file_is_reported_and_nothing_is_imported() {
    let node = Node::open().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    let files = tempfile::tempdir().unwrap();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    write(files.path(), "a.csv", "1\n");
    let import = format!("IMPORT INTO t FROM {} WITH detached", uri(files.path(), "*.csv"));
    for then in [Some("2\n"), Some("2\n3\n4\n"), None] {
        write(files.path(), "b.csv", "2\n3\n");
        // The import job waits for this open transaction, which gives the test time to change the file.
        ok(writer, "BEGIN").await;
        ok(writer, "INSERT INTO t VALUES (0)").await;
        let id = ok(s, &import).await.column("Job_ID").remove(0);
        match then {
            Some(text) => write(files.path(), "b.csv", text),
            None => std::fs::remove_file(files.path().join("b.csv")).unwrap(),
        }
        ok(writer, "ROLLBACK").await;
        drop(run(s, &format!("ADMIN WAIT FOR DDL JOBS {id}")).await);
        let said = ok(s, &format!("SHOW IMPORT JOB {id}"))
            .await
            .column("Result_Message");
        assert!(said[0].contains("b.csv"), "{then:?}: {said:?}");
        assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
    }
    node.stop().await;
}

/// Conflict resolution must remove the correct entries from an expression index after DROP COLUMN has shifted
/// the column offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expression_index_conflicts_are_resolved_after_column_offsets_change() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "f.csv", "1,a,10\n2,A,20\n3,b,30\n");
    for (rule, left) in [("replace", "20,30"), ("ignore", "10,30"), ("capture", "30")] {
        for sql in [
            "CREATE TABLE t (gone INT, id INT PRIMARY KEY, name CHAR(1), UNIQUE KEY u ((LOWER(name))))",
            "ALTER TABLE t ADD COLUMN n INT, DROP COLUMN gone",
            "ALTER TABLE t ADD INDEX e ((n + 1))",
            &format!(
                "IMPORT INTO t FROM {} WITH on_duplicate_key = '{rule}'",
                uri(files.path(), "f.csv")
            ),
            "ADMIN CHECK TABLE t",
        ] {
            ok(s, sql).await;
        }
        assert_eq!(rows(s, "SELECT GROUP_CONCAT(n ORDER BY n) FROM t").await, [left]);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}
