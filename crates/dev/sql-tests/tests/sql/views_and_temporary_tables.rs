//! Tests of views, temporary tables and CREATE TABLE … SELECT: privilege checks, name resolution and cleanup.

use std::time::Duration;

use futures::FutureExt;
use futures::future::maybe_done;
use ilmenite_auth::{Grants, PrivilegeSet};
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::run_prepared;
use ilmenite_session::temporary_tables::remove_abandoned;
use ilmenite_store::KeyRange;

use super::{fails, ok, rows};
use crate::testing::{Captured, Node};

/// Returns a session of `user`, who has only the `granted` privileges on tables of the database `test`.
pub(super) fn session_of(node: &Node, user: &str, granted: &[(&str, &[Privilege])]) -> SessionContext {
    let mut grants = Grants::default();
    for (table, privileges) in granted {
        let set = PrivilegeSet::of(privileges.iter().copied());
        grants
            .tables
            .entry("test".into())
            .or_default()
            .insert((*table).into(), set);
    }
    node.session_as(user, grants)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn view_uses_definer_or_invoker_privileges() {
    use Privilege::{Insert, Select, Update};
    let node = Node::open().await;
    let root = &mut node.session();
    ok(root, "CREATE TABLE t (id INT PRIMARY KEY, a INT, secret INT)").await;
    ok(root, "INSERT INTO t VALUES (1, 10, 100), (2, 20, 200)").await;
    ok(root, "CREATE VIEW own AS SELECT id, a FROM t").await;
    ok(
        root,
        "CREATE SQL SECURITY INVOKER VIEW theirs AS SELECT id, a FROM t",
    )
    .await;
    let all: &[Privilege] = &[Select, Insert, Update];
    let u = &mut session_of(&node, "u", &[("own", all), ("theirs", &[Select])]);
    assert_eq!(fails(u, "SELECT a FROM t").await, 1142);
    for table in ["t", "missing", "nowhere.missing"] {
        assert_eq!(fails(u, &format!("CHECKSUM TABLE {table}")).await, 1142);
    }
    assert_eq!(rows(u, "SELECT a FROM own WHERE id = 2").await, ["20"]);
    // The view has SQL SECURITY INVOKER, and the invoker may not read the base table.
    assert_eq!(fails(u, "SELECT a FROM theirs").await, 1356);
    ok(u, "UPDATE own SET a = 21 WHERE id = 2").await;
    ok(u, "INSERT INTO own VALUES (3, 30)").await;
    assert_eq!(fails(u, "DELETE FROM own WHERE id = 3").await, 1142);
    let reader = &mut session_of(&node, "r", &[("own", &[Select]), ("t", &[Select])]);
    assert_eq!(fails(reader, "UPDATE own SET a = 0").await, 1142);
    assert_eq!(fails(reader, "CREATE VIEW x AS SELECT id FROM t").await, 1142);
    assert_eq!(
        rows(root, "SELECT a FROM t ORDER BY id").await,
        ["10", "21", "30"]
    );
    // A view cannot be used if its definer account does not exist.
    ok(root, "CREATE DEFINER = nobody VIEW lost AS SELECT id FROM t").await;
    assert_eq!(fails(root, "SELECT * FROM lost").await, 1449);
    // The definer `root@localhost` resolves to the account `'root'@'%'`, as a login from that host would.
    ok(
        root,
        "CREATE DEFINER = root@localhost VIEW moved AS SELECT id FROM t",
    )
    .await;
    assert_eq!(rows(u, "SELECT a FROM own WHERE id = 1").await, ["10"]);
    assert_eq!(rows(root, "SELECT COUNT(*) FROM moved").await, ["3"]);
    node.stop().await;
}

/// A view's `*` is expanded when the view is created, and UPDATE applies the view's filter. A view does not
/// prevent dropping its base table. A view that reads itself after a rename fails without overflowing the
/// stack.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn view_keeps_its_columns_and_does_not_block_changes_to_its_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)").await;
    ok(s, "CREATE VIEW v AS SELECT * FROM t WHERE a > 1").await;
    ok(s, "CREATE VIEW w AS SELECT * FROM v").await;
    ok(s, "ALTER TABLE t ADD COLUMN b INT FIRST").await;
    assert_eq!(rows(s, "SELECT * FROM w ORDER BY id").await, ["2|2", "3|3"]);
    // A view applies the same filter in DML as in SELECT.
    ok(s, "UPDATE t SET a = a + 10 WHERE id IN (SELECT id FROM w)").await;
    assert_eq!(rows(s, "SELECT a FROM t ORDER BY id").await, ["1", "12", "13"]);
    ok(s, "UPDATE w SET a = a - 10 WHERE id = 2").await;
    assert_eq!(rows(s, "SELECT a FROM t ORDER BY id").await, ["1", "2", "13"]);
    ok(s, "DROP TABLE t").await;
    assert_eq!(fails(s, "SELECT * FROM w").await, 1356);
    ok(s, "RENAME TABLE w TO t").await;
    assert_eq!(fails(s, "SELECT * FROM t").await, 1462);
    ok(s, "DROP VIEW t, v").await;
    node.stop().await;
}

async fn prepared(
    s: &mut SessionContext,
    text: &str,
    plan: &mut Option<ilmenite_session::statement::PreparedPlan>,
) -> Vec<String> {
    let parsed = parse_single(text.as_bytes(), LexMode::default()).unwrap();
    let Statement::Query(statement) = parsed.statement else {
        panic!("{text}");
    };
    let mut captured = Captured::default();
    run_prepared(s, &statement, plan, &[], &mut captured)
        .await
        .unwrap();
    captured.text().into_iter().map(|row| row.join("|")).collect()
}

/// A temporary table hides the base table of the same name in every kind of statement. DROP TEMPORARY TABLE
/// never drops a base table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_table_hides_the_base_table_in_every_statement() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1)").await;
    ok(s, "CREATE VIEW v AS SELECT id FROM t").await;
    let mut plan = None;
    let text = "SELECT id FROM t";
    assert_eq!(prepared(s, text, &mut plan).await, ["1"]);
    assert_eq!(fails(s, "DROP TEMPORARY TABLE t").await, 1051);
    ok(s, "CREATE TEMPORARY TABLE t (id INT)").await;
    ok(s, "INSERT INTO t VALUES (7)").await;
    assert_eq!(prepared(s, text, &mut plan).await, ["7"]);
    assert_eq!(
        rows(s, "SELECT t.id, v.id FROM t JOIN v").await,
        ["7|1"],
        "a view knows none"
    );
    let other = &mut node.session();
    assert_eq!(rows(other, text).await, ["1"]);
    ok(s, "DROP TABLE t").await;
    assert_eq!(prepared(s, text, &mut plan).await, ["1"]);
    node.stop().await;
}

/// Returns the number of keys stored in the key ranges of `tables`.
pub(super) async fn keys_left(node: &Node, tables: &[i64]) -> usize {
    let store = &node.engine.store;
    let ts = store.timestamp().await.unwrap();
    let mut left = 0;
    for table in tables {
        let (start, end) = ilmenite_codec::table_range(*table);
        let mut scan = store
            .scan(
                KeyRange::new(start, end),
                ts,
                ilmenite_store::ScanOptions::default(),
            )
            .unwrap();
        let mut batch = ilmenite_store::KvBatch::new();
        while scan.next_batch(&mut batch).await.unwrap() {
            left += batch.len();
        }
    }
    left
}

async fn private_tables(node: &Node) -> Vec<i64> {
    let tables = node.engine.catalog.private_tables().await.unwrap();
    tables.iter().map(|table| table.id).collect()
}

/// Rows of temporary tables roll back with their transaction, and the tables are removed after their session
/// ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_tables_of_a_session_that_is_gone_are_removed() {
    let node = Node::open().await;
    let mut session = node.session();
    let s = &mut session;
    ok(s, "CREATE TEMPORARY TABLE t (id INT PRIMARY KEY, a INT, KEY (a))").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    ok(s, "BEGIN").await;
    ok(s, "INSERT INTO t VALUES (3, 3)").await;
    ok(s, "ROLLBACK").await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["2"]);
    let tables = private_tables(&node).await;
    assert_eq!((tables.len(), keys_left(&node, &tables).await), (1, 4));
    for _ in 0..3 {
        remove_abandoned(&node.engine).await.unwrap();
    }
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["2"], "it has an owner");
    // Drop the session without closing it, so that it cannot clean up its temporary tables.
    drop(session);
    for _ in 0..2 {
        remove_abandoned(&node.engine).await.unwrap();
    }
    assert_eq!(keys_left(&node, &tables).await, 0);
    assert!(private_tables(&node).await.is_empty());
    node.stop().await;
}

/// CREATE TABLE … SELECT is atomic. A failed attempt leaves no table behind, and its rows do not appear in a
/// later attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn create_table_select_is_atomic() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (2, 1)").await;
    assert_eq!(
        fails(s, "CREATE TABLE c (UNIQUE KEY (a)) SELECT * FROM t").await,
        1062
    );
    assert_eq!(fails(s, "SELECT * FROM c").await, 1146);
    assert!(private_tables(&node).await.is_empty());
    ok(s, "CREATE TABLE c (KEY (a)) SELECT * FROM t").await;
    assert!(private_tables(&node).await.is_empty());
    // Other sessions see the table, its indexes match its rows, and new rows get unused row ids.
    let other = &mut node.session();
    assert_eq!(
        rows(other, "SELECT id FROM c WHERE a = 1 ORDER BY id").await,
        ["1", "2"]
    );
    ok(other, "INSERT INTO c VALUES (3, 3)").await;
    ok(other, "ADMIN CHECK TABLE c").await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM c").await, ["3"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_written_before_create_table_select_returns_are_kept() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    let mut making = Box::pin(maybe_done(ok(s, "CREATE TABLE c SELECT 1 AS a")));
    // Poll the CREATE TABLE … SELECT only until its table becomes visible, so that another session can write
    // to the table before the statement has returned.
    while node.engine.catalog.view().table("test", "c").is_none() {
        let _ = making.as_mut().now_or_never();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    ok(other, "INSERT INTO c VALUES (2)").await;
    making.await;
    ok(other, "INSERT INTO c VALUES (3)").await;
    assert_eq!(rows(other, "SELECT a FROM c ORDER BY a").await, ["1", "2", "3"]);
    node.stop().await;
}
