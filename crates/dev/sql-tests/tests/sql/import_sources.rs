//! Tests of the sources of IMPORT INTO (split files, SQL dumps, queries and client-side files), and of
//! importing into non-empty tables.

use super::imports::{uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run, run_with_file};

/// A file may be split only at record boundaries, never inside quotes or at an escaped newline. This must
/// also hold with mixed line endings and no declared line terminator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_is_split_only_at_record_boundaries() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let record = |id: usize| match id % 3 {
        0 => format!("{id},\"two\nlines, {id},\"\"x\"\"\",{id}\r\n"),
        1 => format!("{id},escaped\\\n{id},{id}\n"),
        _ => format!("{id},,\\N\n"),
    };
    write(
        files.path(),
        "f.csv",
        &("id,a,b\n".to_owned() + &(0..3000).map(record).collect::<String>()),
    );
    let mut found = Vec::new();
    for (table, with) in [("whole", "thread = 1"), ("parts", "split_file = '5KiB'")] {
        ok(
            s,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, a TEXT, b INT, KEY (b))"),
        )
        .await;
        let import = format!(
            "IMPORT INTO {table} FROM {} WITH skip_rows = 1, {with}",
            uri(files.path(), "f.csv")
        );
        let id = ok(s, &import).await.column("Job_ID")[0].parse().unwrap();
        let job = node.engine.ddl.job_details(id).await.unwrap().unwrap();
        let ilmenite_alter::DdlStatement::ImportInto(job) = job.statement else {
            panic!()
        };
        assert_eq!(job.files[0].divisions.len() > 10, table == "parts");
        found.push(rows(s, &format!("SELECT * FROM {table} ORDER BY id")).await);
    }
    assert!(found[0].len() == 3000 && found[0] == found[1]);

    // A single quoted value contains many lines that look like records.
    let inner: String = (1..2000).map(|id| format!("{id},a,1\n")).collect();
    write(files.path(), "g.csv", &format!("0,\"{inner}\",1\n"));
    ok(s, "CREATE TABLE t LIKE whole").await;
    let import = format!("IMPORT INTO t FROM {} WITH", uri(files.path(), "g.csv"));
    assert!(
        run(s, &format!("{import} split_file = '5KiB', record_errors = -1"))
            .await
            .is_err()
    );
    ok(s, &format!("{import} thread = 1")).await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["1"]);
    node.stop().await;
}

/// Importing into a non-empty table is allowed and keeps the existing rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_keeps_existing_rows() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "new.csv", "c\nd\n");
    write(files.path(), "taken.csv", "e\na\n");
    for keys in [
        "PRIMARY KEY (id), UNIQUE KEY (name))",
        "KEY (id), UNIQUE KEY (name))",
        "PRIMARY KEY (name), KEY (id)) PARTITION BY KEY (name) PARTITIONS 3",
    ] {
        ok(
            s,
            &format!("CREATE TABLE t (id INT AUTO_INCREMENT, name CHAR(1), {keys}"),
        )
        .await;
        ok(s, "INSERT INTO t (name) VALUES ('a'), ('b'), ('x')").await;
        ok(s, "DELETE FROM t WHERE name = 'x'").await;
        ok(
            s,
            "ALTER TABLE t ADD COLUMN later INT NOT NULL DEFAULT 7, ADD KEY (later)",
        )
        .await;
        let import = |name| format!("IMPORT INTO t (name) FROM {}", uri(files.path(), name));
        for with in ["", " WITH disable_precheck"] {
            assert_eq!(fails(s, &(import("taken.csv") + with)).await, 1062, "{keys}");
        }
        assert_eq!(ok(s, &import("new.csv")).await.column("Imported_Rows"), ["2"]);
        ok(s, "INSERT INTO t (name) VALUES ('z')").await;
        let found = rows(s, "SELECT name, later FROM t WHERE id <> 3 ORDER BY id").await;
        assert_eq!(found, ["a|7", "b|7", "c|7", "d|7", "z|7"], "{keys}");
        ok(s, "ADMIN CHECK TABLE t").await;
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

/// This import copies the table's existing rows, so all changes to them must block until it ends, including
/// foreign key cascades from another table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cascades_into_a_table_block_while_an_import_copies_it() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE parent (id INT PRIMARY KEY)").await;
    ok(
        s,
        "CREATE TABLE child (id INT, pad TEXT, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)",
    )
    .await;
    ok(s, "INSERT INTO parent VALUES (1), (2)").await;
    ok(s, "INSERT INTO child VALUES (1, '')").await;
    write(
        files.path(),
        "f.csv",
        &format!("2,{}\n", "x".repeat(1000)).repeat(2000),
    );
    let import = format!("IMPORT INTO child FROM {}", uri(files.path(), "f.csv"));
    const REPLACE: &str = "on_duplicate_key = 'replace'";
    for checks in ["ON", "OFF"] {
        ok(s, &format!("SET foreign_key_checks = {checks}")).await;
        let slow = format!("{import} WITH detached, max_write_speed = 1024, group_key = 'g', {REPLACE}");
        let id = ok(s, &slow).await.column("Job_ID").remove(0);
        while ok(s, &format!("SHOW IMPORT JOB {id}")).await.column("Phase") != ["importing"] {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        ok(s, "SET foreign_key_checks = ON, lock_wait_timeout = 1").await;
        assert_eq!(
            fails(s, "DELETE FROM parent WHERE id = 1").await,
            1205,
            "{checks}"
        );
        ok(s, &format!("CANCEL IMPORT JOB {id}")).await;
    }
    assert_eq!(ok(s, "SHOW IMPORT GROUP 'g'").await.column("Cancelled"), ["2"]);
    let jobs = "SELECT status, parameters->>'$.format' FROM mysql.tidb_import_jobs";
    assert_eq!(rows(s, jobs).await, ["cancelled|csv"; 2]);
    ok(s, "SET lock_wait_timeout = 100").await;
    ok(s, &import).await;
    ok(s, "DELETE FROM parent WHERE id = 2").await;
    assert_eq!(rows(s, "SELECT id FROM child").await, ["1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_errors_limits_the_number_of_skipped_records() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "a.csv", "1,1\n2,x\n3,-3\n");
    write(files.path(), "b.csv", "4\n5,5\n");
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, n INT CHECK (n > 0))").await;
    let import = |most: i32| {
        format!(
            "IMPORT INTO t FROM {} WITH record_errors = {most}",
            uri(files.path(), "*.csv")
        )
    };
    assert_eq!(
        [fails(s, &import(0)).await, fails(s, &import(2)).await],
        [1366, 8160]
    );
    ok(s, &import(3)).await;
    let said: Vec<&str> = s.warnings.kept().iter().map(|one| one.message.as_str()).collect();
    assert_eq!(said.len(), 4, "{said:?}");
    assert!(
        said[0].starts_with("3 records") && said[1].contains("at row 2, in file 'a.csv', line 2"),
        "{said:?}"
    );
    assert_eq!(rows(s, "SELECT id FROM t").await, ["1", "5"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_from_sql_dumps_queries_and_client_files() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET time_zone = '+02:00', sql_select_limit = 100").await;
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NULL, bits BIT(8) DEFAULT 1)",
    )
    .await;
    let dump = "/*!40103 SET TIME_ZONE='+00:00' */; /*!40101 SET SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n\
        INSERT INTO old (at, id) VALUES ('2020-01-01 00:00:00', 0), ('0000-00-00 00:00:00', 1);";
    run_with_file(s, "IMPORT INTO t FROM LOCAL '../some dir/old.sql'", dump.into())
        .await
        .unwrap();
    run_with_file(s, "IMPORT INTO t (id) FROM LOCAL 'ids'", "2\n".into())
        .await
        .unwrap();
    let expected = ["0|2020-01-01 02:00:00|1", "1|0000-00-00 00:00:00|1", "2|NULL|1"];
    assert_eq!(rows(s, "SELECT id, at, bits + 0 FROM t").await, expected);
    let cut = run_with_file(
        s,
        "IMPORT INTO t FROM LOCAL 'cut.sql'",
        "INSERT INTO t VALUES (7, NULL, 1)".into(),
    );
    assert_eq!(cut.await.err().map(|error| error.code), Some(8160));

    let many = "WITH RECURSIVE n (i) AS (SELECT 10 UNION ALL SELECT i + 1 FROM n WHERE i < 509) SELECT i, i % 200 FROM n";
    let answer = ok(
        s,
        &format!("IMPORT INTO t (id, bits) FROM ({many}) WITH thread = 2"),
    )
    .await;
    assert_eq!(answer.column("Imported_Rows"), ["500"]);
    ok(
        s,
        "IMPORT INTO t FROM SELECT id + 1000, at, bits FROM t WHERE id IN (0, 209)",
    )
    .await;
    let copied = rows(s, "SELECT id, at, bits + 0 FROM t WHERE id >= 1000").await;
    assert_eq!(copied, ["1000|2020-01-01 02:00:00|1", "1209|NULL|9"]);
    assert_eq!(fails(s, "IMPORT INTO t FROM SELECT 5000").await, 1136);
    assert_eq!(
        fails(s, "IMPORT INTO t FROM (SELECT 1) WITH detached").await,
        8166
    );
    assert_eq!(
        std::fs::read_dir(node.engine.spill_dir.path()).unwrap().count(),
        0
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_files_are_rejected_and_a_byte_order_mark_is_accepted() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, a TEXT CHECK (JSON_VALID(a))) AUTO_INCREMENT = 1000").await;
    for (name, text, code) in [
        ("open.csv", "1,\"7\n2,8\n", 8160),
        ("cut.csv.gz", "", 8173),
        ("cut.parquet", "", 8173),
        ("no-json.csv", "1,x\n", 3819),
    ] {
        write(files.path(), name, text);
        let import = format!("IMPORT INTO t FROM {}", uri(files.path(), name));
        assert_eq!(fails(s, &import).await, code, "{name}");
    }
    write(files.path(), "marked.csv", "\u{feff}5,[]\n");
    ok(
        s,
        &format!("IMPORT INTO t FROM {}", uri(files.path(), "marked.csv")),
    )
    .await;
    ok(s, "INSERT INTO t (a) VALUES ('{}')").await;
    assert_eq!(
        rows(s, "SELECT LEAST(id, 1000), a FROM t").await,
        ["5|[]", "1000|{}"]
    );
}

/// Importing from a URI requires the FILE privilege, because the server would access any address with its own
/// credentials. SET expressions are evaluated as the user who runs the import.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uri_requires_file_privilege_and_expressions_run_as_the_calling_user() {
    use ilmenite_plan::Privilege::{Alter, Delete, Insert, Select, Update};
    let node = Node::open().await;
    ok(&mut node.session(), "CREATE TABLE t (id INT, who TEXT)").await;
    let ann = &mut super::views_and_temporary_tables::session_of(
        &node,
        "ann",
        &[("t", &[Select, Insert, Update, Delete, Alter])],
    );
    for uri in ["file:///tmp/f.csv", "s3://b/f.csv?endpoint=http://127.0.0.1:1"] {
        assert_eq!(
            fails(ann, &format!("IMPORT INTO t FROM '{uri}'")).await,
            1227,
            "{uri}"
        );
    }
    let import = "IMPORT INTO t (id) SET who = CURRENT_USER() FROM LOCAL 'f'";
    run_with_file(ann, import, "1\n".into()).await.unwrap();
    assert_eq!(
        rows(ann, "SELECT who = CURRENT_USER(), LEFT(who, 4) FROM t").await,
        ["1|ann@"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_table_like_waits_for_a_write_lock_but_not_a_read_lock() {
    let node = Node::open().await;
    let (s, locker) = (&mut node.session(), &mut node.session());
    ok(s, "CREATE TABLE t (id INT)").await;
    ok(s, "SET lock_wait_timeout = 1").await;
    ok(locker, "LOCK TABLES t READ").await;
    ok(s, "CREATE TABLE l LIKE t").await;
    ok(locker, "LOCK TABLES t WRITE").await;
    assert_eq!(fails(s, "CREATE TABLE m LIKE t").await, 1205);
    ok(locker, "UNLOCK TABLES").await;
    node.stop().await;
}
