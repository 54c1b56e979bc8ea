//! Tests of LOAD DATA when the server tries to run it as an import.

use ilmenite_session::SessionContext;
use rand::RngExt;

use super::imports::{chance, draw_file, write};
use super::{ok, rows};
use crate::testing::{Node, run_with_file};

/// Runs `load` on a new table `t` and returns everything that a client can observe: the outcome, warnings,
/// last insert id and rows.
async fn seen(s: &mut SessionContext, keys: &str, load: &str, text: &str) -> Vec<String> {
    ok(s, "DROP TABLE IF EXISTS t").await;
    let columns = "id INT, a VARCHAR(8) NOT NULL DEFAULT 'd', b DECIMAL(6,2), c VARCHAR(20)";
    ok(s, &format!("CREATE TABLE t ({columns}, {keys})")).await;
    ok(s, "DO LAST_INSERT_ID(77)").await;
    let outcome = run_with_file(s, load, text.to_owned().into()).await;
    let mut seen = vec![format!(
        "{:?}",
        outcome
            .map(|answer| answer.outcome)
            .map_err(|error| error.message)
    )];
    seen.push(format!("{:?}", s.warnings.kept()));
    for query in ["SELECT LAST_INSERT_ID()", "SELECT * FROM t USE INDEX ()"] {
        seen.extend(rows(s, query).await);
    }
    ok(s, "ADMIN CHECK TABLE t").await;
    // This insert checks that no AUTO_INCREMENT value is allocated twice.
    ok(s, "INSERT INTO t (id) VALUES (-1), (-2)").await;
    seen
}

async fn imports(s: &mut SessionContext, status: &str) -> usize {
    let all = ok(s, "SHOW IMPORT JOBS").await.column("Status");
    all.iter().filter(|found| *found == status).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_gives_the_same_result_as_an_import_or_a_transaction() {
    let mut rng = chance();
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let clean = "3\ta\t1.5\t\\N\n1\tb\t2\tx\n2\tb\t3\ty\n";
    // This file is longer than the prefix that is checked before the import job is created.
    let long: String = (10..20_000)
        .map(|id| format!("{id}\tl\t\\N\tof a long file\n"))
        .collect();
    let own = [
        clean.to_owned(),
        format!("{clean}{clean}"),
        format!("\u{feff}{clean}"),
        format!("{long}4\ta\t1.555\tx\n"),
    ];
    let keys = [
        "PRIMARY KEY (id)",
        "KEY (a)",
        "n INT AUTO_INCREMENT PRIMARY KEY, UNIQUE KEY (id)",
    ];
    let mut cases = Vec::new();
    for (at, text) in own.iter().enumerate() {
        cases.extend(
            keys.iter()
                .skip(if at < 3 { 0 } else { 2 })
                .map(|keys| (*keys, text.clone(), String::new())),
        );
    }
    for _ in 0..12 {
        let (text, format, _) = draw_file(&mut rng);
        cases.push((keys[rng.random_range(0..keys.len())], text, format));
    }
    for (keys, text, format) in cases {
        write(files.path(), "f", &text);
        let path = files.path().join("f");
        let local = ["", "LOCAL"][rng.random_range(0..2)];
        let rule = ["", "IGNORE", "REPLACE"][rng.random_range(0..3)];
        let load = format!(
            "LOAD DATA {local} INFILE '{}' {rule} INTO TABLE t {format} (id, a, b, c)",
            path.display()
        );
        ok(s, "SET ilmenite_load_import_min_bytes = 0").await;
        let by_transaction = seen(s, keys, &load, &text).await;
        ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
        let tried = seen(s, keys, &load, &text).await;
        let differs = tried
            .iter()
            .zip(&by_transaction)
            .find(|(one, other)| one != other);
        assert!(
            tried == by_transaction,
            "{differs:?}\n{keys}\n{load}\n{text:.300}"
        );
    }
    assert!(imports(s, "finished").await >= 4 && imports(s, "failed").await >= 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_neither_commits_implicitly_nor_waits_for_readers() {
    let node = Node::open().await;
    let (s, reader, files) = (
        &mut node.session(),
        &mut node.session(),
        tempfile::tempdir().unwrap(),
    );
    write(files.path(), "f", "1\n2\n");
    let load = format!(
        "LOAD DATA INFILE '{}' INTO TABLE t",
        files.path().join("f").display()
    );
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    for begin in ["BEGIN", "SET autocommit = 0"] {
        for statement in [begin, &load, "ROLLBACK", "SET autocommit = 1"] {
            ok(s, statement).await;
        }
        assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
    }
    ok(reader, "BEGIN").await;
    assert_eq!(rows(reader, "SELECT COUNT(*) FROM t").await, ["0"]);
    let loaded = tokio::time::timeout(std::time::Duration::from_secs(60), ok(s, &load)).await;
    assert_eq!(
        loaded.expect("it does not wait for the reader").outcome.affected,
        2
    );
    assert_eq!(rows(reader, "SELECT COUNT(*) FROM t").await, ["0"]);
    ok(reader, "COMMIT").await;
    assert_eq!(rows(reader, "SELECT COUNT(*) FROM t").await, ["2"]);
    node.stop().await;
}

/// LOAD DATA must not run as a bulk import, which replaces the table with a new one, if the new table would
/// lose some of the old table's state or if the statement has effects besides writing rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_uses_a_transaction_if_an_import_would_behave_differently() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "f", "1\n2\n");
    let load = format!(
        "LOAD DATA INFILE '{}' INTO TABLE t (a)",
        files.path().join("f").display()
    );
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    ok(s, "CREATE SEQUENCE s").await;
    let slow = [
        // The index build needs more than one batch to be slow, because the first batch is not throttled.
        "CREATE TABLE other AS SELECT REPEAT('x', 700) AS pad \
         FROM information_schema.collations a, information_schema.collations b LIMIT 1000",
        "SET ilmenite_ddl_async = ON, GLOBAL tidb_ddl_reorg_max_write_speed = 1024",
        "ALTER TABLE other ADD INDEX (pad(700))",
    ];
    for (more, before, finished) in [
        ("n INT DEFAULT (NEXTVAL(s))", &[][..], 0),
        (
            "n INT AUTO_INCREMENT UNIQUE",
            &["INSERT INTO t (a) VALUES (0)", "DELETE FROM t"],
            0,
        ),
        ("KEY k (a)", &["ALTER TABLE t DROP INDEX k"], 0),
        ("n INT", &["LOCK STATS t"], 0),
        (
            "n INT",
            &["CREATE TABLE child (a INT, FOREIGN KEY (a) REFERENCES t (a))"],
            0,
        ),
        ("n INT AUTO_INCREMENT UNIQUE, at TIMESTAMP DEFAULT NOW()", &[], 1),
        ("n INT", &slow, 1),
    ] {
        ok(s, "DROP TABLE IF EXISTS child, t").await;
        ok(s, &format!("CREATE TABLE t (a INT PRIMARY KEY, {more})")).await;
        for statement in before {
            ok(s, statement).await;
        }
        assert_eq!(ok(s, &load).await.outcome.affected, 2);
        assert_eq!(
            rows(s, "SHOW IMPORT JOBS").await.len(),
            finished,
            "{more} {before:?}"
        );
    }
    node.stop().await;
}
