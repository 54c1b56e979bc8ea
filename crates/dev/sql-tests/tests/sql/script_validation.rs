//! Tests of `EXPLAIN FOR SCRIPT … WITH VALIDATION`, which predicts the errors that existing rows cause.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_executor::StopReason;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{KeyRange, ScanOptions};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::gated_store::{GatedSharedStore, ScanGate};
use super::views_and_temporary_tables::session_of;
use super::{fails, numbers, ok, rows};
use crate::testing::{Node, embedded_store, run};

fn explain(script: &str) -> String {
    format!(
        "EXPLAIN FORMAT = JSON FOR SCRIPT '{}' WITH VALIDATION",
        script.replace('\'', "''")
    )
}

async fn validate(s: &mut SessionContext, script: &str) -> Value {
    let mut report: Value = serde_json::from_str(&rows(s, &explain(script)).await[0]).unwrap();
    report["statements"].take()
}

async fn all(s: &mut SessionContext, statements: &str) {
    for statement in statements.split(';') {
        ok(s, statement).await;
    }
}

/// Asserts that each statement of `script` gets the predicted error when it runs. A line has the expected
/// error code, or 0, and the statement.
async fn assert_predicted(setup: &str, script: &str) {
    let node = Node::open().await;
    let s = &mut node.session();
    all(s, setup).await;
    let (codes, statements): (Vec<_>, Vec<_>) = script
        .lines()
        .filter_map(|line| line.trim().split_once(' '))
        .unzip();
    let report = validate(s, &statements.join(";\n")).await;
    for (at, (code, statement)) in codes.into_iter().zip(statements).enumerate() {
        let error = run(s, statement).await.err();
        assert_eq!(
            error.as_ref().map_or(0, |error| error.code).to_string(),
            code,
            "{statement}: {error:?}"
        );
        let error = error.map(|error| json!({"code": error.code, "message": error.message}));
        assert_eq!(report[at]["error"], json!(error), "{statement}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_and_keys_are_checked_as_earlier_statements_leave_them() {
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, d DECIMAL(6,2), s VARCHAR(9), n INT, j JSON) COLLATE utf8mb4_bin;
        INSERT INTO t VALUES (1, 1.21, 'ab', 1, '[1,1]'), (2, 1.24, 'AB', NULL, '[2]'), (3, 300, 'ac', 1, '[2,3]')";
    let script = "
        1138 ALTER TABLE t MODIFY n INT NOT NULL
        1264 ALTER TABLE t MODIFY d TINYINT
        1265 ALTER TABLE t MODIFY s VARCHAR(1)
        1062 ALTER TABLE t ADD UNIQUE (s(1))
        1062 ALTER TABLE t ADD UNIQUE e ((LOWER(s)))
        1062 ALTER TABLE t ADD UNIQUE m ((CAST(j AS SIGNED ARRAY)))
        0 CREATE UNIQUE INDEX partial_n ON t (n) WHERE id > 1
        0 ALTER TABLE t ADD UNIQUE ds (d, s), ADD UNIQUE us (s), DROP INDEX partial_n
        1062 ALTER TABLE t MODIFY s VARCHAR(9) COLLATE utf8mb4_general_ci
        0 ALTER TABLE t CHANGE d e DECIMAL(6,1), RENAME TO u
        1062 ALTER TABLE u DROP COLUMN s
        3819 ALTER TABLE u ADD CHECK (e > 1.2)
        1264 ALTER TABLE u ADD g TINYINT AS (e) STORED
        0 ALTER TABLE u DROP n, ADD n INT DEFAULT 7
        0 ALTER TABLE u MODIFY n INT NOT NULL
        1062 ALTER TABLE u DROP PRIMARY KEY, ADD PRIMARY KEY (n)
        0 ALTER TABLE u DROP PRIMARY KEY
        1264 ALTER TABLE u ADD k TINYINT AUTO_INCREMENT PRIMARY KEY, AUTO_INCREMENT = 126
        0 ALTER TABLE u ADD k INT AUTO_INCREMENT PRIMARY KEY, AUTO_INCREMENT = 126
        1264 ALTER TABLE u MODIFY k TINYINT
        0 ALTER TABLE u ADD UNIQUE (id)
        0 TRUNCATE u
        0 ALTER TABLE u ADD UNIQUE (n)";
    assert_predicted(setup, script).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simple_updates_and_deletes_change_the_validated_rows() {
    for key in ["id INT PRIMARY KEY", "id INT", "id CHAR(2) PRIMARY KEY"] {
        let setup = format!(
            "CREATE TABLE t ({key}, a INT, d DECIMAL(6,2), g INT AS (a + 1), CONSTRAINT low CHECK (a < 500));
            INSERT INTO t (id, a, d) VALUES (1, 1, 1.5), (2, 2, NULL), (3, 2, 3)"
        );
        let script = "
            0 ALTER TABLE t ADD c BIGINT, ADD u CHAR(36), ADD at TIMESTAMP, ADD k INT DEFAULT 4
            0 UPDATE t SET c = d * 100, u = UUID(), at = NOW()
            1138 ALTER TABLE t MODIFY c BIGINT NOT NULL
            0 UPDATE t AS x SET x.c = k, k = c + g WHERE c IS NULL
            0 ALTER TABLE t MODIFY c BIGINT NOT NULL, MODIFY at TIMESTAMP NOT NULL, ADD UNIQUE (u)
            3819 ALTER TABLE t ADD CONSTRAINT seven CHECK (k <> 7)
            1048 UPDATE t SET c = d
            3819 UPDATE t SET a = c * 2
            1062 ALTER TABLE t ADD UNIQUE (g)
            0 DELETE FROM t WHERE id = 3
            0 ALTER TABLE t ADD UNIQUE (g)
            1062 UPDATE t SET a = 9
            0 UPDATE t SET k = 0
            1062 ALTER TABLE t ADD UNIQUE (k)
            0 UPDATE t SET k = NULL
            1138 ALTER TABLE t MODIFY k INT NOT NULL";
        assert_predicted(&setup, script).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_keys_see_stored_changed_and_new_parents() {
    let setup = "CREATE TABLE p (id INT PRIMARY KEY, d DECIMAL(4,1)); INSERT INTO p VALUES (1, 4.9), (2, 7);
        CREATE TABLE c (id INT PRIMARY KEY, a INT, b INT); INSERT INTO c VALUES (1, 1, 5), (2, NULL, 7)";
    let script = "
        0 ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES p (id)
        1452 ALTER TABLE c ADD FOREIGN KEY (b) REFERENCES p (id)
        0 ALTER TABLE p MODIFY d INT, ADD UNIQUE (d)
        0 ALTER TABLE c ADD FOREIGN KEY (b) REFERENCES p (d)
        1452 ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES p (d)
        0 ALTER TABLE c ADD e INT DEFAULT 5, ADD UNIQUE (b), ADD FOREIGN KEY (e) REFERENCES c (b)
        1452 ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES c (b)
        0 CREATE TABLE q (id INT PRIMARY KEY)
        1452 ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES q (id)
        0 SET foreign_key_checks = 0
        0 ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES q (id)";
    assert_predicted(setup, script).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_followed_through_partition_changes() {
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, a INT); INSERT INTO t VALUES (1, 1), (2, NULL), (3, 1);
        CREATE TABLE x (id INT PRIMARY KEY, a CHAR(3)); INSERT INTO x VALUES (1, '500')";
    let script = "
        1526 ALTER TABLE t PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 2))
        0 ALTER TABLE t PARTITION BY LIST (id) (PARTITION p VALUES IN (1), PARTITION q VALUES IN (2, 3))
        1062 ALTER TABLE t ADD UNIQUE (a) GLOBAL
        0 ALTER TABLE t REORGANIZE PARTITION q INTO (PARTITION q VALUES IN (2), PARTITION r VALUES IN (3))
        1138 ALTER TABLE t MODIFY a INT NOT NULL
        0 ALTER TABLE t DROP PARTITION q
        0 ALTER TABLE t MODIFY a INT NOT NULL
        0 ALTER TABLE x MODIFY a INT NOT NULL
        1737 ALTER TABLE t EXCHANGE PARTITION r WITH TABLE x
        0 ALTER TABLE t EXCHANGE PARTITION r WITH TABLE x WITHOUT VALIDATION
        0 ALTER TABLE x MODIFY a TINYINT
        1264 ALTER TABLE t MODIFY a TINYINT
        8200 ALTER TABLE t REMOVE PARTITIONING
        0 ALTER TABLE t TRUNCATE PARTITION r
        0 ALTER TABLE t MODIFY a TINYINT";
    assert_predicted(setup, script).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_auto_increment_columns_number_the_rows_wherever_they_are_stored() {
    let setup = "CREATE TABLE t (a INT) PARTITION BY HASH (a) PARTITIONS 2;
        INSERT INTO t WITH RECURSIVE h (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM h WHERE n < 130) SELECT n FROM h";
    let script = "
        0 ALTER TABLE t REMOVE PARTITIONING
        1264 ALTER TABLE t ADD id TINYINT AUTO_INCREMENT PRIMARY KEY
        0 ALTER TABLE t ADD id DOUBLE AUTO_INCREMENT UNIQUE";
    assert_predicted(setup, script).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn examples_name_the_stored_rows_and_require_select_on_their_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    all(
        s,
        "CREATE TABLE t (k CHAR(3) PRIMARY KEY, v CHAR(3)); INSERT INTO t VALUES ('a', '1'), ('b', 'x')",
    )
    .await;
    let script = "RENAME TABLE t TO u; ALTER TABLE u MODIFY v INT";
    let report = validate(s, script).await;
    assert_eq!(report[1]["findings"][0]["kind"], "conflicts");
    let problem = &report[1]["validation"]["problems"][0];
    assert_eq!(problem["object"], "v");
    assert_eq!(
        problem["examples"],
        json!([{"values": "x", "rows": ["test.t(k='b')"], "more_rows": 0}])
    );

    let report = validate(s, "UPDATE t SET v = @v; ALTER TABLE t MODIFY v INT").await;
    assert!(
        report[1]["warnings"]
            .to_string()
            .contains("neither counted nor validated"),
        "{report}"
    );

    use Privilege::{Alter, Create, Drop, Insert, Select};
    let granted = [Alter, Create, Drop, Insert, Select];
    let reader = &mut session_of(&node, "reader", &[("t", &granted), ("u", &granted)]);
    assert_eq!(validate(reader, script).await[1]["error"]["code"], 1366);
    let other = &mut session_of(&node, "other", &[("t", &granted[..4]), ("u", &granted)]);
    assert_eq!(fails(other, &explain(script)).await, 1142);
    node.stop().await;
}

fn has_files(directory: &Path) -> bool {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .any(|path| path.is_file() || has_files(&path))
}

async fn until_nothing_is_left(node: &Node, bucket: &Path) {
    let store = &node.engine.store;
    for _ in 0..3_000 {
        let (range, ts) = (
            KeyRange::prefix(b"i/preflight/"),
            store.timestamp().await.unwrap(),
        );
        if pairs_at(store, range, ts, ScanOptions::default())
            .await
            .unwrap()
            .is_empty()
        {
            assert!(node.engine.node.tasks.list().await.unwrap().is_empty());
            return assert!(!has_files(bucket));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the request of a validation is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_read_one_snapshot_and_leave_nothing_behind() {
    let (directory, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (store, gate) = (
        embedded_store(directory.path()),
        Arc::new(watch::Sender::new(ScanGate::default())),
    );
    let mut nodes = Vec::new();
    for node in 0..3 {
        let (store, gate) = (store.clone(), gate.clone());
        nodes.push(
            Node::open_on(
                Arc::new(GatedSharedStore { store, node, gate }),
                tempfile::tempdir().unwrap(),
            )
            .await,
        );
    }
    // The second node is not the DDL owner.
    let (s, writer) = (&mut nodes[1].session(), &mut nodes[0].session());
    all(
        s,
        "SET GLOBAL tidb_enable_auto_analyze = OFF; SET ilmenite_load_import_min_bytes = 0",
    )
    .await;
    numbers(s).await;
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT) PARTITION BY HASH (id) PARTITIONS 8",
    )
    .await;
    ok(s, "INSERT INTO t SELECT n, n % 1801 FROM numbers WHERE n < 2000").await;
    ok(
        s,
        &format!(
            "SET GLOBAL tidb_cloud_storage_uri = 'file://{}'",
            bucket.path().display()
        ),
    )
    .await;
    let until_all_read = || {
        gate.send_replace(ScanGate {
            is_shut: true,
            ..ScanGate::default()
        });
        let mut gate = gate.subscribe();
        async move {
            let all = gate.wait_for(|gate| gate.came.len() == 3);
            assert!(
                tokio::time::timeout(Duration::from_secs(60), all).await.is_ok(),
                "not all nodes read"
            );
        }
    };

    let (script, reading) = (
        "ALTER TABLE t ADD UNIQUE (a) GLOBAL; ALTER TABLE t MODIFY a TINYINT",
        until_all_read(),
    );
    let meanwhile = async {
        reading.await;
        ok(writer, "DELETE FROM t WHERE id = 1999").await;
        gate.send_modify(|gate| gate.is_shut = false);
    };
    let (report, ()) = tokio::join!(validate(s, script), meanwhile);
    for (at, rows) in [(0, 2 * 199), (1, 2000 - 2 * 128)] {
        let validation = &report[at]["validation"];
        assert_eq!(validation["rows_scanned"], 2000);
        assert_eq!(validation["problems"][0]["rows"], rows);
        assert_eq!(
            validation["problems"][0]["examples"].as_array().unwrap().len(),
            100
        );
    }
    until_nothing_is_left(&nodes[0], bucket.path()).await;

    let (sql, reading, statement) = (explain(script), until_all_read(), s.statement.clone());
    let kill = async {
        reading.await;
        statement.stop(StopReason::Killed);
    };
    assert_eq!(tokio::join!(fails(s, &sql), kill).0, 1317);
    until_nothing_is_left(&nodes[0], bucket.path()).await;

    let (s, reading) = (&mut nodes[1].session(), until_all_read());
    let mut waiting = Box::pin(fails(s, &sql));
    tokio::select! {
        code = &mut waiting => panic!("the validation ended with {code}"),
        () = reading => {}
    }
    nodes[1].engine.shutdown().await;
    until_nothing_is_left(&nodes[0], bucket.path()).await;
    drop(waiting);
    for node in nodes.into_iter().rev() {
        node.stop().await;
    }
}
