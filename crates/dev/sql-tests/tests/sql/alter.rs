//! Tests of ALTER TABLE statements that rewrite rows or replace the primary key during concurrent writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_base::rng;
use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::{Node, run};

const WRITERS: i64 = 3;
/// The first id of the preloaded rows, which the concurrent writers never modify.
const BASE: i64 = 1000;

/// The value of column `a` for each row id, according to the acknowledged writes.
type AcknowledgedRows = BTreeMap<i64, i64>;

/// Inserts, updates and deletes random rows until `stop` is set, and returns the rows that should remain.
/// Each writer uses a disjoint set of ids.
async fn write_until(
    mut ctx: SessionContext,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    writer: i64,
) -> AcknowledgedRows {
    let mut known = AcknowledgedRows::new();
    while !stop.load(Ordering::Relaxed) {
        let any = |n: f64| (rng::fraction() * n) as i64;
        let (id, a) = (any(30.0) * WRITERS + writer, any(90.0));
        let (text, after) = match (known.contains_key(&id), any(3.0)) {
            (false, _) => (format!("INSERT INTO t (id, a) VALUES ({id}, {a})"), Some(a)),
            (true, 0) => (format!("DELETE FROM t WHERE id = {id}"), None),
            (true, _) => (format!("UPDATE t SET a = {a} WHERE id = {id}"), Some(a)),
        };
        match run(&mut ctx, &text).await {
            Ok(done) => {
                assert!(done.outcome.affected == 1 || text.starts_with("UPDATE"), "{text}");
                match after {
                    Some(a) => known.insert(id, a),
                    None => known.remove(&id),
                };
                written.fetch_add(1, Ordering::Relaxed);
            }
            // A lock wait timeout, a deadlock or a concurrent schema change may fail the statement.
            Err(e) => assert!([1205, 1213, 1412].contains(&e.code), "{text}: {e}"),
        }
    }
    known
}

/// Applies each ALTER TABLE clause in turn during concurrent writes, then checks that the table holds exactly
/// the acknowledged rows.
async fn change(table: &str, changes: &[&str]) {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, table).await;
    let base: Vec<String> = (0..400).map(|n| format!("({}, {})", BASE + n, n % 90)).collect();
    ok(s, &format!("INSERT INTO t (id, a) VALUES {}", base.join(", "))).await;
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let writes = write_until(node.session(), stop.clone(), written.clone(), writer);
            tokio::spawn(writes)
        })
        .collect();
    for change in changes {
        let before = written.load(Ordering::Relaxed);
        while written.load(Ordering::Relaxed) < before + 30 {
            assert!(writers.iter().all(|writer| !writer.is_finished()));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        ok(s, &format!("ALTER TABLE t {change}")).await;
        ok(s, "ADMIN CHECK TABLE t").await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut expected: AcknowledgedRows = (0..400).map(|n| (BASE + n, n % 90)).collect();
    for writer in writers {
        expected.extend(writer.await.unwrap());
    }
    let expected: Vec<String> = expected.iter().map(|(id, a)| format!("{id}|{a}")).collect();
    assert_eq!(rows(s, "SELECT id + 0, a + 0 FROM t ORDER BY 1").await, expected);
    ok(s, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn integer_primary_key_is_replaced_during_concurrent_writes() {
    change(
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, KEY a (a), KEY ia (id, a), UNIQUE u (a, id))",
        &[
            "DROP PRIMARY KEY, ADD PRIMARY KEY (id, a)",
            "DROP PRIMARY KEY",
            "ADD PRIMARY KEY (id)",
            "MODIFY id VARCHAR(10)",
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn composite_primary_key_is_changed_during_concurrent_writes() {
    change(
        "CREATE TABLE t (id INT, k VARCHAR(5) DEFAULT 'x', a INT, PRIMARY KEY (k, id), KEY a (a), UNIQUE u (id))",
        &["MODIFY k VARCHAR(5) COLLATE utf8mb4_0900_ai_ci DEFAULT 'x'", "DROP COLUMN k", "MODIFY id BIGINT UNSIGNED"],
    )
    .await;
}

/// After a column's type changes, the generated columns, expression indexes, partial indexes and CHECK
/// constraints that depend on the column must behave as if it had always had the new type.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn modify_column_updates_dependent_columns_and_indexes_during_writes() {
    change(
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, s INT AS (a + 1) STORED, v INT AS (s * 2), KEY v (v), \
         KEY e ((a + 10)), KEY p (s) WHERE a > 30, CHECK (a < 100))",
        &[
            "MODIFY a VARCHAR(10)",
            "MODIFY s BIGINT AS (a + 7) STORED",
            "MODIFY a DECIMAL(5,1), ADD n INT AS (a * 3) STORED NOT NULL, ADD KEY (n)",
            "MODIFY a INT, DROP PRIMARY KEY, ADD PRIMARY KEY (s, id)",
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_on_a_cast_is_used_only_by_sessions_with_the_same_collation() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci").await;
    ok(
        s,
        "CREATE TABLE c (j JSON, KEY k ((CAST(j->>'$.n' AS CHAR(20)))))",
    )
    .await;
    for (collation, is_used) in [("utf8mb4_general_ci", true), ("utf8mb4_bin", false)] {
        ok(s, &format!("SET NAMES utf8mb4 COLLATE {collation}")).await;
        let plan = super::rows(
            s,
            "EXPLAIN FORMAT = ROW SELECT * FROM c FORCE INDEX (k) WHERE CAST(j->>'$.n' AS CHAR(20)) = 'a'",
        )
        .await;
        assert_eq!(plan.concat().contains("IndexRangeScan"), is_used, "{plan:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unpublished_schema_change_never_silently_discards_rows_or_values() {
    let node = Node::open().await;
    let s = &mut node.session();
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, u INT)",
        "CREATE TABLE c (id INT PRIMARY KEY, v VARCHAR(9), KEY (v))",
        "INSERT INTO t VALUES (1, 1)",
        "INSERT INTO c VALUES (1, '1')",
        "SET ilmenite_ddl_postpone_publish = ON",
        "ALTER TABLE t ADD UNIQUE (u)",
    ] {
        ok(s, statement).await;
    }
    for statement in [
        "REPLACE INTO t VALUES (2, 1)",
        "INSERT IGNORE INTO t VALUES (2, 1)",
        "INSERT INTO t VALUES (2, 1) ON DUPLICATE KEY UPDATE id = 9",
    ] {
        assert_eq!(fails(s, statement).await, 1062, "{statement}");
    }
    ok(s, "REPLACE INTO t VALUES (1, 1)").await;
    assert_eq!(rows(s, "SELECT * FROM t").await, ["1|1"]);
    // An open transaction on the table blocks the schema change at its first step.
    let holder = &mut node.session();
    ok(holder, "BEGIN").await;
    ok(holder, "SELECT * FROM c").await;
    ok(s, "SET ilmenite_ddl_async = ON").await;
    ok(s, "ALTER TABLE c MODIFY v INT").await;
    let has_copy = |s: &ilmenite_session::SessionContext| {
        s.engine.catalog.view().table("test", "c").unwrap().columns.len() > 2
    };
    for waited in 0.. {
        if has_copy(s) {
            break;
        }
        assert!(waited < 6000, "the change does not begin");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    fails(s, "INSERT IGNORE INTO c VALUES (2, 'abc')").await;
    ok(holder, "COMMIT").await;
    node.stop().await;
}
