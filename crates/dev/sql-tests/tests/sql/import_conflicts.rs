//! Tests of IMPORT INTO with rows that have duplicate keys.

use std::fmt::Write;

use ilmenite_auth::{Grants, PrivilegeSet};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use rand::RngExt;

use super::imports::{chance, uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

const KEYS: [&str; 6] = [
    "PRIMARY KEY (a), KEY (b))",
    "UNIQUE KEY (b), KEY (n))",
    "PRIMARY KEY (a), UNIQUE KEY (b))",
    "PRIMARY KEY (n), UNIQUE KEY (a, b), UNIQUE KEY ((a + 1)))",
    "PRIMARY KEY (a), KEY (b)) PARTITION BY HASH (a) PARTITIONS 3",
    "PRIMARY KEY (n), UNIQUE KEY (b) GLOBAL) PARTITION BY HASH (n) PARTITIONS 3",
];

/// Importing into a non-empty table with `replace` or `ignore` keeps the same rows as running LOAD DATA on
/// each file in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_replaces_and_ignores_the_same_rows_as_load_data() {
    let mut rng = chance();
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let rounds = KEYS
        .iter()
        .flat_map(|keys| ["replace", "ignore"].map(|rule| (keys, rule)));
    for (keys, rule) in rounds {
        let (mut n, values) = (0, rng.random_range(20..2000));
        for name in ["there", "new-1", "new-2"] {
            let mut text = String::new();
            for _ in 0..rng.random_range(1..200) {
                // The collation treats `x` and `X` as duplicates. NULL is never a duplicate.
                let (letter, number) = (["x", "X"][rng.random_range(0..2)], rng.random_range(0..values));
                let b = if rng.random_bool(0.1) {
                    "\\N".into()
                } else {
                    format!("{letter}{number}")
                };
                n += 1;
                writeln!(text, "{n},{},{b}", rng.random_range(0..values)).unwrap();
            }
            write(files.path(), name, &text);
        }
        let load = |name: &str, table: &str| {
            let path = files.path().join(name);
            format!(
                "LOAD DATA INFILE '{}' {rule} INTO TABLE {table} FIELDS TERMINATED BY ','",
                path.display()
            )
        };
        for table in ["loaded", "imported"] {
            let columns = "n INT, a INT, b VARCHAR(9) COLLATE utf8mb4_general_ci";
            ok(s, &format!("CREATE TABLE {table} ({columns}, {keys}")).await;
            ok(s, &load("there", table)).await;
        }
        let before = rows(s, "SELECT * FROM loaded ORDER BY n").await;
        ok(s, &load("new-1", "loaded")).await;
        ok(s, &load("new-2", "loaded")).await;
        let from = uri(files.path(), "new-*");
        let import =
            format!("IMPORT INTO imported FROM {from} WITH on_duplicate_key = '{rule}', split_file = '1KiB'");
        let expected = match run(s, &import).await {
            Ok(_) => rows(s, "SELECT * FROM loaded ORDER BY n").await,
            Err(error) => {
                let may_chain = rule == "ignore" && keys.contains("PRIMARY") && keys.contains("UNIQUE");
                assert!(error.code == 8167 && may_chain, "{keys} {rule}: {error:?}");
                before
            }
        };
        assert_eq!(
            rows(s, "SELECT * FROM imported ORDER BY n").await,
            expected,
            "{keys} {rule}"
        );
        ok(s, "ADMIN CHECK TABLE imported").await;
        ok(s, "DROP TABLE loaded, imported").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ignored_rows_are_counted_and_ambiguous_conflicts_are_rejected() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, name CHAR(1), UNIQUE KEY (name))",
    )
    .await;
    let import = |name, rule| {
        format!(
            "IMPORT INTO t FROM {} WITH on_duplicate_key = '{rule}'",
            uri(files.path(), name)
        )
    };
    // The third row conflicts only with the second row, which is itself ignored. The import rejects such
    // chains of conflicts.
    write(files.path(), "chain", "1,a\n1,b\n2,b\n");
    assert_eq!(fails(s, &import("chain", "ignore")).await, 8167);
    assert_eq!(fails(s, &import("chain", "merge")).await, 8164);
    write(files.path(), "twice", "1,a\n2,b\n1,a\n3,b\n");
    assert_eq!(
        ok(s, &import("twice", "ignore")).await.column("Imported_Rows"),
        ["2"]
    );
    let told = &s.warnings.kept()[0].message;
    assert_eq!(
        told,
        "2 rows were skipped in favor of earlier ones with the same unique key"
    );
    assert_eq!(rows(s, "SELECT * FROM t ORDER BY id").await, ["1|a", "2|b"]);

    ok(
        s,
        "CREATE TABLE child (id INT, FOREIGN KEY (id) REFERENCES t (id))",
    )
    .await;
    assert_eq!(fails(s, &import("twice", "replace")).await, 8200);
    ok(s, "DROP TABLE child").await;
    assert_eq!(
        ok(s, &import("twice", "replace")).await.column("Imported_Rows"),
        ["2"]
    );
    assert_eq!(rows(s, "SELECT * FROM t ORDER BY id").await, ["1|a", "3|b"]);
    node.stop().await;
}

/// With `on_duplicate_key = 'capture'`, existing rows stay, and every imported row that conflicts with any
/// other row goes to a separate conflicts table. This holds for every kind of primary key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_rows_of_a_conflict_are_captured() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "f-1", "1,a\n2,b\n3,c\n9,x\n");
    write(files.path(), "f-2", "1,d\n4,B\n5,e\n1,a\n");
    let from = uri(files.path(), "f-*");
    let import = format!("IMPORT INTO t (n, c) FROM {from} WITH on_duplicate_key = 'capture'");
    for keys in [
        "PRIMARY KEY (n), UNIQUE KEY (c), KEY (v))",
        "PRIMARY KEY (c), UNIQUE KEY (v))",
        "UNIQUE KEY ((n + 1)), UNIQUE KEY (c))",
        "PRIMARY KEY (n), UNIQUE KEY (c) GLOBAL) PARTITION BY HASH (n) PARTITIONS 3",
    ] {
        let columns = "n INT, c VARCHAR(9) COLLATE utf8mb4_general_ci, v INT AS (n * 2)";
        ok(s, &format!("CREATE TABLE t ({columns}, {keys}")).await;
        ok(s, "INSERT INTO t (n, c) VALUES (9, 'there')").await;
        let answer = ok(s, &import).await;
        assert_eq!(answer.column("Imported_Rows"), ["2"], "{keys}");
        assert_eq!(
            answer.column("Result_Message"),
            ["6 conflicting rows are in `test`.`t_conflicts`"]
        );
        assert_eq!(
            rows(s, "SELECT n, c FROM t ORDER BY n").await,
            ["3|c", "5|e", "9|there"]
        );
        // The conflicts table is an ordinary, writable table.
        ok(s, "INSERT INTO t_conflicts (n) VALUES (0)").await;
        assert_eq!(
            rows(s, "SELECT * FROM t_conflicts").await,
            [
                "1|a|2",
                "2|b|4",
                "9|x|18",
                "1|d|2",
                "4|B|8",
                "1|a|2",
                "0|NULL|NULL"
            ],
            "{keys}"
        );
        ok(s, "ADMIN CHECK TABLE t").await;
        assert_eq!(fails(s, &import).await, 8173);
        ok(s, "DROP TABLE t, t_conflicts").await;
    }
    let counts = "SELECT summary->>'$.\"conflict-row-count\"' FROM mysql.tidb_import_jobs";
    assert_eq!(rows(s, counts).await, ["6"; 4]);

    ok(s, "CREATE TABLE t (n INT, c CHAR(1))").await;
    let global = PrivilegeSet::of([
        Privilege::File,
        Privilege::Select,
        Privilege::Insert,
        Privilege::Update,
        Privilege::Delete,
        Privilege::Alter,
    ]);
    let grants = Grants {
        global,
        ..Grants::default()
    };
    assert_eq!(fails(&mut node.session_of(grants), &import).await, 1142);
    // An import without conflicts creates no conflicts table.
    assert_eq!(ok(s, &import).await.column("Result_Message"), [""]);
    assert_eq!(fails(s, "SELECT * FROM t_conflicts").await, 1146);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_import_does_not_reset_a_large_auto_increment_counter() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "twice", "1\n1\n");
    ok(
        s,
        "CREATE TABLE t (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)",
    )
    .await;
    ok(s, "INSERT INTO t VALUES (10000000000000000000)").await;
    ok(s, "DELETE FROM t").await;
    assert_eq!(
        fails(
            s,
            &format!(
                "IMPORT INTO t FROM {} WITH disable_precheck",
                uri(files.path(), "twice")
            )
        )
        .await,
        1062
    );
    for statement in ["DROP TABLE t", "RECOVER TABLE t", "INSERT INTO t VALUES (NULL)"] {
        ok(s, statement).await;
    }
    assert_eq!(rows(s, "SELECT id > 10000000000000000000 FROM t").await, ["1"]);
    node.stop().await;
}

/// Returns the number of times that the latest import job restarted.
async fn rounds(node: &Node, s: &mut SessionContext) -> u32 {
    let ids = ok(s, "SHOW IMPORT JOBS").await.column("Job_ID");
    let id = ids.iter().map(|id| id.parse().unwrap()).max().unwrap();
    node.engine
        .ddl
        .job_details(id)
        .await
        .unwrap()
        .unwrap()
        .reorg
        .round
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicates_are_detected_when_presorted_rows_bypass_the_sort() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let records = |ids: std::ops::Range<u32>| ids.map(|id| format!("{id},{id:0>500}\n")).collect::<String>();
    write(files.path(), "in-order-1", &records(0..3000));
    write(files.path(), "in-order-2", &records(3000..6000));
    write(files.path(), "in-order-3", "17,again\n");
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, pad VARCHAR(500), KEY (pad(9)))",
    )
    .await;
    let import = |name| format!("IMPORT INTO t FROM {}", uri(files.path(), name));
    let error = run(s, &import("in-order-*")).await.map(drop).unwrap_err();
    assert_eq!(error.message, "Duplicate entry '17' for key 't.PRIMARY'");
    // The first of the two duplicate rows was in a file that was already in key order, so that row bypassed
    // the sort. The import job therefore had to restart once.
    assert_eq!(rounds(&node, s).await, 1);

    ok(s, &import("in-order-[12]")).await;
    assert_eq!(rounds(&node, s).await, 0);
    ok(
        s,
        &format!("{} WITH on_duplicate_key = 'replace'", import("in-order-3")),
    )
    .await;
    assert_eq!(rounds(&node, s).await, 0);
    let found = "SELECT COUNT(*), SUM(id = pad + 0), MAX(pad) FROM t";
    assert_eq!(rows(s, found).await, ["6000|5999|again"]);
    ok(s, "ADMIN CHECK TABLE t").await;
    assert_eq!(ok(s, "SHOW STATS_META").await.column("Row_count"), ["6000"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_import_loses_no_row_to_auto_increment_collisions() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, b INT, UNIQUE KEY (b))",
    )
    .await;
    // The file has one row with an explicit id and one row that duplicates another row's unique key.
    let mut text = String::from("\\N,1\n1000000,2\n");
    for b in 2..=600 {
        writeln!(text, "\\N,{b}").unwrap();
    }
    write(files.path(), "f.csv", &text);
    let from = uri(files.path(), "f.csv");
    let import = format!("IMPORT INTO t FROM {from} WITH on_duplicate_key = 'replace', split_file = '1KiB'");
    assert_eq!(fails(s, &format!("{import}, thread = 2")).await, 8160);
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
    ok(s, &format!("{import}, thread = 1")).await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["600"]);
    // An explicit id below the AUTO_INCREMENT counter cannot collide with a generated id, so a parallel
    // import is allowed.
    write(files.path(), "f.csv", &text.replace("1000000", "1"));
    ok(s, &format!("{import}, thread = 2")).await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["600"]);
    node.stop().await;
}
