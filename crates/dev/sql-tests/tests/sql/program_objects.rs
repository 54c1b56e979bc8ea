//! Tests of stored programs as schema objects: their jobs, their visibility on other nodes, their fate under
//! other schema changes, and the warnings of EXPLAIN.

use std::time::Duration;

use ilmenite_session::SessionContext;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{KeyRange, ScanOptions};

use super::undo::undo;
use super::{fails, ok, rows};
use crate::testing::Node;

async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// Lists all stored programs as `database.name`, with the table of each trigger.
async fn programs(s: &mut SessionContext) -> Vec<String> {
    let list = "SELECT CONCAT(trigger_schema, '.', trigger_name, ' on ', event_object_table) FROM information_schema.triggers
        UNION ALL SELECT CONCAT(routine_schema, '.', routine_name) FROM information_schema.routines
        UNION ALL SELECT CONCAT(event_schema, '.', event_name) FROM information_schema.events ORDER BY 1";
    rows(s, list).await
}

async fn until_shown(s: &mut SessionContext, like: &str, shown: &str) {
    let sql = format!(
        "SELECT 1 FROM information_schema.ddl_jobs WHERE query LIKE '%{like}%' AND CONCAT_WS(' ', state, comments) LIKE '%{shown}%'"
    );
    for _ in 0..6000 {
        if !rows(s, &sql).await.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("no job with '{like}' ever showed '{shown}'");
}

async fn retained_programs(node: &Node) -> usize {
    let (store, range) = (&node.engine.store, KeyRange::prefix(b"i/ddl/dropped_program/"));
    let ts = store.timestamp().await.unwrap();
    pairs_at(store, range, ts, ScanOptions::default())
        .await
        .unwrap()
        .len()
}

const SHOP: &str =
    "CREATE DATABASE d; CREATE TABLE d.t (id INT PRIMARY KEY, a INT); CREATE TABLE d.u (a INT);
    CREATE TRIGGER d.r BEFORE INSERT ON d.t FOR EACH ROW SET NEW.a = 7; CREATE PROCEDURE d.p() SELECT 1;
    CREATE FUNCTION d.f() RETURNS INT RETURN 1; CREATE EVENT d.e ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1";
const SHOP_PROGRAMS: [&str; 4] = ["d.e", "d.f", "d.p", "d.r on t"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn program_changes_reach_running_and_new_nodes() {
    let first = Node::open().await;
    let open = || Node::open_on(first.engine.store.clone(), tempfile::tempdir().unwrap());
    let second = open().await;
    let (a, b) = (&mut first.session(), &mut second.session());
    all(a, SHOP).await;
    assert_eq!(programs(b).await, SHOP_PROGRAMS);
    let changes =
        "ALTER EVENT d.e RENAME TO test.moved; DROP FUNCTION d.f; ALTER DATABASE d COLLATE latin1_bin;
        RENAME TABLE d.t TO d.x, d.u TO d.t, d.x TO d.u";
    all(b, changes).await;
    let expected = ["d.p", "d.r on u", "test.moved"];
    assert_eq!(programs(a).await, expected);
    let third = open().await;
    assert_eq!(programs(&mut third.session()).await, expected);
    assert!(third.engine.catalog.view() == first.engine.catalog.view());
    all(a, "DROP DATABASE d; CREATE DATABASE d").await;
    assert_eq!(programs(b).await, ["test.moved"]);
    third.stop().await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_trigger_waits_for_open_transactions_and_then_checks_its_name_again() {
    const CREATE: &str = "CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 7";
    let node = Node::open().await;
    let (s, writer, mut creator) = (&mut node.session(), &mut node.session(), node.session());
    all(
        s,
        "CREATE TABLE t (a INT); CREATE TABLE u (a INT); SET lock_wait_timeout = 1",
    )
    .await;
    // A transaction that has only read the table could still write to it without the trigger.
    all(writer, "BEGIN; SELECT * FROM t").await;
    assert_eq!(fails(s, CREATE).await, 1205);
    assert!(programs(s).await.is_empty());

    ok(s, "SET lock_wait_timeout = 60").await;
    let blocked = tokio::spawn(async move { fails(&mut creator, &format!("{CREATE} + 1")).await });
    until_shown(s, "7 + 1", "blocked by").await;
    // Jobs on routines and on other tables do not queue behind the blocked job.
    all(
        s,
        "CREATE PROCEDURE p() SELECT * FROM t; CREATE TRIGGER R AFTER DELETE ON u FOR EACH ROW DO 1",
    )
    .await;
    ok(writer, "COMMIT").await;
    assert_eq!(blocked.await.unwrap(), 1359);
    assert_eq!(programs(s).await, ["test.p", "test.R on u"]);
    ok(s, "INSERT INTO t VALUES (1)").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn triggers_survive_copies_rollbacks_and_undo() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script =
        "CREATE TABLE t (k INT NOT NULL, a INT, KEY (a)); INSERT INTO t VALUES (1, 1), (2, 1), (3, 1);
        DELETE FROM t WHERE k = 1; CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 7;
        CREATE TRIGGER q BEFORE UPDATE ON t FOR EACH ROW SET NEW.a = 8";
    all(s, script).await;
    let expected = ["test.q on t", "test.r on t"];
    assert_eq!(fails(s, "ALTER TABLE t ADD UNIQUE (a)").await, 1062);
    for change in [
        "MODIFY a VARCHAR(10)",
        "PARTITION BY HASH (k) PARTITIONS 2",
        "REMOVE PARTITIONING",
        "ADD id INT AUTO_INCREMENT PRIMARY KEY",
    ] {
        ok(s, &format!("ALTER TABLE t {change}")).await;
        assert_eq!(programs(s).await, expected, "{change}");
        assert_eq!(rows(s, "SELECT a FROM t").await, ["1", "1"], "{change}");
    }
    for change in ["RENAME TABLE t TO u", "ALTER TABLE t DROP COLUMN a"] {
        ok(s, change).await;
        assert_eq!(undo(s).await, "successful");
        assert_eq!(programs(s).await, expected, "{change}");
    }
    // Undoing a move must not carry a later trigger into the old database.
    all(
        s,
        "CREATE DATABASE d; CREATE TABLE d.m (a INT); RENAME TABLE d.m TO m",
    )
    .await;
    let job = ok(s, "ADMIN SHOW DDL JOBS 1").await.column("JOB_ID").remove(0);
    ok(s, "CREATE TRIGGER n AFTER INSERT ON m FOR EACH ROW DO 1").await;
    let refused = rows(s, &format!("ADMIN UNDO DDL JOBS {job}")).await;
    assert!(refused[0].contains("Trigger in wrong schema"), "{refused:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_restores_programs_without_duplicating_names() {
    let node = Node::open().await;
    let s = &mut node.session();
    all(s, SHOP).await;
    all(s, "DROP TABLE d.t; RECOVER TABLE d.t").await;
    assert_eq!(programs(s).await, SHOP_PROGRAMS);
    all(s, "TRUNCATE d.t; FLASHBACK TABLE d.t TO old").await;
    let notes = rows(s, "SHOW WARNINGS").await;
    assert_eq!(
        notes,
        ["Note|8293|TRIGGER r was not recovered, because its name is taken"]
    );
    assert_eq!(programs(s).await, SHOP_PROGRAMS);

    all(s, "DROP TABLE d.old; DROP DATABASE d").await;
    assert_eq!((programs(s).await.len(), retained_programs(&node).await), (0, 3));
    ok(s, "FLASHBACK DATABASE d").await;
    assert_eq!(programs(s).await, SHOP_PROGRAMS);
    assert_eq!(retained_programs(&node).await, 0);

    // The retained programs are deleted when the last table of their database is no longer retained.
    all(s, "DROP DATABASE d; CREATE DATABASE d; RECOVER TABLE d.t").await;
    assert_eq!(retained_programs(&node).await, 3);
    ok(s, "RECOVER TABLE d.u").await;
    assert_eq!(retained_programs(&node).await, 0);
    assert_eq!(programs(s).await, ["d.r on t"]);
    node.stop().await;
}

/// Returns the objects that EXPLAIN reports as broken by `change`.
async fn broken(s: &mut SessionContext, change: &str) -> Vec<String> {
    let preview = ok(s, &format!("EXPLAIN {change}")).await;
    let rows = preview.column("change").into_iter().zip(preview.column("how"));
    let broken: Vec<String> = rows
        .filter(|(_, how)| how == "breaks")
        .map(|(object, _)| object)
        .collect();
    assert_eq!(s.warnings.kept().len(), broken.len(), "{change}");
    broken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_reports_the_objects_that_a_change_would_break() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, unused INT); CREATE TABLE log (b INT);
        CREATE TRIGGER r AFTER UPDATE ON t FOR EACH ROW INSERT INTO log (b) VALUES (OLD.A);
        CREATE FUNCTION f() RETURNS INT RETURN (SELECT MAX(c) FROM t); CREATE VIEW v AS SELECT b, f() FROM t;
        CREATE DATABASE d; CREATE TABLE d.t (c INT); CREATE PROCEDURE d.p(unused INT) UPDATE test.t SET c = unused;
        CREATE EVENT d.e ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM t WHERE c";
    all(s, script).await;
    let users_of_t = ["procedure d.p", "view test.v", "function test.f"];
    let cases: [(&str, &[&str]); 12] = [
        ("ALTER TABLE t DROP a", &["trigger test.r"]),
        ("ALTER TABLE t RENAME COLUMN b TO x", &["view test.v"]),
        (
            "ALTER TABLE t CHANGE c x INT",
            &["procedure d.p", "function test.f"],
        ),
        ("ALTER TABLE t DROP unused, MODIFY a BIGINT", &[]),
        ("ALTER TABLE t RENAME COLUMN a TO b, RENAME COLUMN b TO a", &[]),
        ("ALTER TABLE log RENAME COLUMN b TO x", &["trigger test.r"]),
        ("ALTER TABLE d.t RENAME TO d.x", &["scheduled event d.e"]),
        ("RENAME TABLE t TO x", &users_of_t),
        (
            "RENAME TABLE t TO x, log TO t, x TO log",
            &["procedure d.p", "trigger test.r", "function test.f"],
        ),
        ("DROP TABLE t, log", &users_of_t),
        ("DROP DATABASE test", &["procedure d.p"]),
        ("DROP FUNCTION f", &["view test.v"]),
    ];
    for (change, expected) in cases {
        assert_eq!(broken(s, change).await, expected, "{change}");
    }
    node.stop().await;
}
