//! Tests of the checks that run before an import job is created, and of EXPLAIN for imports.

use ilmenite_session::SessionContext;
use rand::RngExt;

use super::imports::{chance, uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn precheck_rejects_duplicates_in_the_first_rows_without_a_job() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let import = format!("IMPORT INTO t FROM {}", uri(files.path(), "f.csv"));
    for (jobs, keys) in ["PRIMARY KEY (id)", "UNIQUE KEY (id)"].into_iter().enumerate() {
        let columns = "id INT AUTO_INCREMENT, name CHAR(1) COLLATE utf8mb4_general_ci";
        ok(
            s,
            &format!("CREATE TABLE t ({columns}, {keys}, UNIQUE KEY u (name))"),
        )
        .await;
        ok(s, "INSERT INTO t VALUES (1, 'a')").await;
        for (text, said) in [
            ("500,b\n500,c", "Duplicate entry '500' for key"),
            ("1,b\n", "Duplicate entry '1' for key"),
            ("0,b\n0,B\n", "Duplicate entry 'B' for key 't.u'"),
            ("0,A\n", "Duplicate entry 'A' for key 't.u'"),
        ] {
            write(files.path(), "f.csv", text);
            let error = run(s, &import).await.map(drop).unwrap_err();
            assert!(error.code == 1062 && error.message.starts_with(said), "{error:?}");
        }
        assert_eq!(rows(s, "SHOW IMPORT JOBS").await.len(), jobs);
        // The rejected imports consumed no AUTO_INCREMENT values.
        ok(s, "INSERT INTO t (name) VALUES ('z')").await;
        assert_eq!(rows(s, "SELECT MAX(id) FROM t").await, ["2"]);
        // Neither AUTO_INCREMENT placeholders (0) nor NULLs count as duplicates.
        write(files.path(), "f.csv", "0,b\n0,NULL\n0,NULL\n");
        assert_eq!(ok(s, &import).await.column("Imported_Rows"), ["3"]);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn precheck_rejects_an_import_larger_than_the_free_disk_space() {
    let mut rng = chance();
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, pad CHAR(32))").await;
    let text: String = (0..10_000)
        .map(|id| format!("{id},{:032x}\n", rng.random::<u128>()))
        .collect();
    write(files.path(), "f.csv", &text);
    // Make the file appear larger than the free disk space. The added part is sparse and uses no disk space.
    let free = node.engine.store.usage().unwrap().disk_free_bytes;
    let file = std::fs::File::options()
        .write(true)
        .open(files.path().join("f.csv"));
    if file.unwrap().set_len(8 * free).is_ok() {
        let import = format!(
            "IMPORT INTO t FROM {} WITH thread = 1",
            uri(files.path(), "f.csv")
        );
        assert_eq!(fails(s, &import).await, 8173);
        assert!(rows(s, "SHOW IMPORT JOBS").await.is_empty());
    }
    node.stop().await;
}

/// Runs EXPLAIN on `statement` and returns the cells of the first row that starts with `begin`.
async fn told(s: &mut SessionContext, statement: &str, begin: &str) -> Vec<String> {
    let all = rows(s, &format!("EXPLAIN {statement}")).await;
    let found = all.iter().find(|row| row.starts_with(begin));
    let found = found.unwrap_or_else(|| panic!("no {begin} in {all:?}"));
    found.split('|').map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_describes_an_import_without_side_effects() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT, pad TEXT, UNIQUE KEY u (n))",
    )
    .await;
    ok(s, "INSERT INTO t (n) VALUES (10005)").await;
    let text: String = (10_000..20_000).map(|n| format!("{n},{n:0>93}\n")).collect();
    write(files.path(), "f.csv", &text);
    let import = format!("IMPORT INTO t (n, pad) FROM {}", uri(files.path(), "f.csv"));
    let expected: u64 = told(s, &import, "import into|import|").await[2].parse().unwrap();
    assert!(expected.abs_diff(10_000) < 100, "{expected}");
    assert_eq!(told(s, &import, "files|read|").await[3], "1000000");
    assert!(told(s, &import, "import into|import|").await[4].contains("in place"));
    assert_eq!(
        told(s, &import, "error 1062|fails|").await[4],
        "Duplicate entry '10005' for key 't.u'"
    );
    let replacing = format!("{import} WITH on_duplicate_key = 'replace'");
    assert_eq!(told(s, &replacing, "rows of the table|copied|").await[2], "1");
    assert_eq!(told(s, &replacing, "conflicts|replaced|").await[2], "1");
    let json = rows(s, &format!("EXPLAIN FORMAT = JSON {replacing}"))
        .await
        .remove(0);
    assert!(
        json.contains(r#""how": "needs""#) && !json.contains("fails"),
        "{json}"
    );
    write(files.path(), "f.csv", "x,y\n");
    told(s, &import, "error 1366|fails|").await;
    assert_eq!(fails(s, &format!("EXPLAIN ANALYZE {import}")).await, 1235);
    ok(s, "INSERT INTO t (n) VALUES (1)").await;
    assert_eq!(rows(s, "SELECT id FROM t ORDER BY id").await, ["1", "2"]);

    ok(s, "CREATE SEQUENCE s").await;
    ok(s, "CREATE TABLE q (a TEXT, b TEXT, n INT DEFAULT (NEXTVAL(s)))").await;
    let import = format!("IMPORT INTO q (a, b) FROM {}", uri(files.path(), "f.csv"));
    told(s, &import, "new rows|not known|").await;
    assert_eq!(rows(s, "SELECT NEXTVAL(s)").await, ["1"]);
    assert!(rows(s, "SHOW IMPORT JOBS").await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_load_data_reports_the_chosen_method_and_the_reason() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    let load = format!(
        "LOAD DATA INFILE '{}' INTO TABLE t",
        files.path().join("f").display()
    );
    assert_eq!(fails(s, &format!("EXPLAIN {load}")).await, 13);
    for (before, text, way, why) in [
        ("SELECT 1", "1\n2\n", "transaction", "is smaller than"),
        (
            "SET ilmenite_load_import_min_bytes = 1",
            "1\n2\n",
            "import",
            "is empty",
        ),
        ("SELECT 1", "1\n1\n", "transaction", "Duplicate entry '1'"),
        ("BEGIN", "1\n2\n", "transaction", "its own autocommit transaction"),
        ("COMMIT", "1\n2\n", "import", "is empty"),
        ("INSERT INTO t VALUES (1)", "1\n2\n", "transaction", "has rows"),
    ] {
        ok(s, before).await;
        write(files.path(), "f", text);
        let row = told(s, &load, "load data|").await;
        assert!(row[1] == way && row[4].contains(why), "{before}: {row:?}");
    }
    assert_eq!(rows(s, "SELECT id FROM t").await, ["1"]);
    assert!(rows(s, "SHOW IMPORT JOBS").await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_applies_the_same_access_checks_as_the_statement() {
    use ilmenite_plan::Privilege::{Alter, Delete, Insert, Select, Update};
    let node = Node::open().await;
    let (root, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(root, "CREATE TABLE t (id INT)").await;
    write(files.path(), "f", "secret\n");
    let import = format!("IMPORT INTO t FROM {}", uri(files.path(), "f"));
    let load = format!(
        "LOAD DATA INFILE '{}' INTO TABLE t",
        files.path().join("f").display()
    );
    let ann = &mut super::views_and_temporary_tables::session_of(
        &node,
        "ann",
        &[("t", &[Select, Insert, Update, Delete, Alter])],
    );
    let bob = &mut super::views_and_temporary_tables::session_of(&node, "bob", &[("t", &[Select])]);
    for user in [ann, bob] {
        for statement in [&import, &load] {
            let refused = fails(user, statement).await;
            assert_eq!(fails(user, &format!("EXPLAIN {statement}")).await, refused);
        }
    }
    for outside in [
        "IMPORT INTO t FROM 'file:///etc/passwd'",
        "LOAD DATA INFILE '/etc/passwd' INTO TABLE t",
    ] {
        assert_eq!(fails(root, &format!("EXPLAIN {outside}")).await, 1290);
    }
    std::os::unix::fs::symlink("/etc/passwd", files.path().join("link")).unwrap();
    for name in ["link", "*"] {
        let linked = format!("IMPORT INTO t FROM {}", uri(files.path(), name));
        assert_eq!(fails(root, &linked).await, 1290);
        assert_eq!(fails(root, &format!("EXPLAIN {linked}")).await, 1290);
    }
    node.stop().await;
}
