//! Tests VECTOR indexes against exact searches, and in combination with other schema changes.

use ilmenite_catalog::vector_models;
use ilmenite_session::SessionContext;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{KeyRange, Transaction, TxnMode};

use super::imports::{uri, write};
use super::undo::{last_job, undo, undo_of};
use super::{fails, numbers, ok, plan, rows};
use crate::testing::Node;

const COLUMNS: &str = "id INT NOT NULL, tenant VARCHAR(9) COLLATE utf8mb4_general_ci, v VECTOR(4)";
const FILL: &str = "INSERT INTO t SELECT n, CONCAT('t', n % 7), CONCAT('[', SIN(n), ',', SIN(n * n), ',', COS(n * 2.7), ']') FROM numbers WHERE n < 2000";
const QUERY: &str = "'[0.3, -0.2, 0.5]'";

/// Asserts that a query uses a trained index, and that it returns the exact result.
async fn assert_nearest(a: &mut SessionContext, rest: &str) {
    let sql = format!("SELECT id FROM t {}", rest.replace('?', QUERY));
    let explained = rows(a, &format!("EXPLAIN FORMAT = ROW {sql}")).await.concat();
    assert!(
        explained.contains("VectorSearch") && explained.contains("trained for"),
        "{sql}: {explained}"
    );
    ok(a, "SET ilmenite_vector_target_recall = 1").await;
    let exact = rows(a, &sql).await;
    ok(a, "SET ilmenite_vector_target_recall = 0.9999").await;
    assert_eq!(rows(a, &sql).await, exact, "{sql}");
}

async fn create(a: &mut SessionContext, key: &str, partitions: &str) {
    ok(a, "DROP TABLE IF EXISTS t").await;
    ok(a, &format!("CREATE TABLE t ({COLUMNS}, {key}) {partitions}")).await;
    ok(a, FILL).await;
    ok(a, "ALTER TABLE t ADD VECTOR INDEX e (v) M=8").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_agree_with_exact_ones_and_see_their_own_writes() {
    let node = Node::open().await;
    let a = &mut node.session();
    numbers(a).await;
    for (key, partitions) in [
        ("PRIMARY KEY (id)", "PARTITION BY HASH (id) PARTITIONS 3"),
        ("PRIMARY KEY (id, tenant)", ""),
        ("KEY (id)", ""),
    ] {
        create(a, key, partitions).await;
        ok(
            a,
            "CREATE VECTOR INDEX c ON t (tenant, (VEC_COSINE_DISTANCE(v))) USING HNSW",
        )
        .await;
        ok(a, "ALTER TABLE t ADD VECTOR KEY p (v) `DISTANCE`='inner_product'").await;
        ok(a, "BEGIN").await;
        ok(a, &format!("INSERT INTO t VALUES (-1, 't1', NULL), (-2, 't1', '[0,0,0]'), (-3, 'few', {QUERY}), (-4, 'few', NULL)")).await;
        ok(a, "DELETE FROM t WHERE id % 3 = 1").await;
        for rest in [
            "ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 10",
            "WHERE v IS NOT NULL ORDER BY VEC_DISTANCE_EUCLIDEAN(?, v) LIMIT 3, 4",
            "WHERE id % 50 = 2 ORDER BY VEC_L2_DISTANCE(v, ?) LIMIT 5",
            "WHERE id % 500 = 2 ORDER BY VEC_L2_DISTANCE(v, ?) LIMIT 50",
            "WHERE tenant IN ('T1', 't2') ORDER BY DISTANCE(v, ?, 'cosine'), id LIMIT 8",
            "WHERE tenant = 'few' ORDER BY VEC_DISTANCE_COSINE(v, ?) LIMIT 8",
            "WHERE tenant = 'few' ORDER BY DISTANCE(v, ?, 'DOT') DESC LIMIT 8",
            "ORDER BY DISTANCE(v, ?, 'DOT') DESC LIMIT 5",
            "ORDER BY VEC_L2_DISTANCE(v, (SELECT v FROM t WHERE id = 5)), id LIMIT 5",
            "ORDER BY 1 - VEC_L2_DISTANCE(v, ?) DESC LIMIT 5",
            "ORDER BY 1 / (1 + VEC_L2_DISTANCE(v, ?)) DESC LIMIT 25",
            "WHERE VEC_L2_DISTANCE(v, ?) < 0.2 ORDER BY VEC_L2_DISTANCE(v, ?) LIMIT 50",
            "WHERE VEC_L2_DISTANCE(v, ?) < 0 ORDER BY VEC_L2_DISTANCE(v, ?) LIMIT 5",
            "LEFT JOIN numbers ON n = id ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 5",
            "STRAIGHT_JOIN numbers ON n = id * 2 AND n % 11 = 0 ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 5",
            "WHERE EXISTS (SELECT 1 FROM numbers WHERE n = id + 1 AND n % 5 = 0) ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 5",
            "WHERE id + 0 IN (SELECT n * 5 FROM numbers) ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 5",
        ] {
            assert_nearest(a, rest).await;
        }
        let search = format!("SELECT id FROM t ORDER BY VEC_L2_DISTANCE(v, {QUERY}) LIMIT 5");
        for (target, scans_all) in [(1.0, true), (0.95, false)] {
            ok(a, &format!("SET ilmenite_vector_target_recall = {target}")).await;
            let analyzed = rows(a, &format!("EXPLAIN ANALYZE FORMAT = ROW {search}"))
                .await
                .concat();
            assert_eq!(analyzed.contains("|1337|"), scans_all, "{analyzed}");
        }
        assert!(
            !plan(a, &format!("{search} FOR UPDATE"))
                .await
                .unwrap()
                .contains("VectorSearch")
        );
        // The index was trained for three dimensions, and the column allows four.
        assert_eq!(fails(a, "INSERT INTO t VALUES (-5, 't1', '[1,2]')").await, 1292);
        assert_eq!(fails(a, "UPDATE t SET v = '[1,2]' WHERE id = 5").await, 1292);
        let before = rows(a, &search).await;
        ok(a, "INSERT INTO t VALUES (-5, 't1', '[1,2,3,4]')").await;
        assert_nearest(a, "ORDER BY VEC_L2_DISTANCE(v, ?), id LIMIT 5").await;
        assert_eq!(rows(a, &search).await.len(), before.len());
        assert_eq!(fails(a, &search.replace(QUERY, "'[1,2]'")).await, 1210);
        ok(a, "COMMIT").await;
        ok(a, "ADMIN CHECK TABLE t").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_survives_other_changes_to_its_table() {
    let node = Node::open().await;
    let (a, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    numbers(a).await;
    create(a, "PRIMARY KEY (id)", "").await;
    let definition = rows(a, "SHOW CREATE TABLE t").await.concat();
    write(
        files.path(),
        "dump.sql",
        &format!(
            "{};\nINSERT INTO t VALUES (5000, 'x', {QUERY});",
            &definition[2..]
        ),
    );
    let import = format!(
        "IMPORT INTO t FROM {} FORMAT 'sql'",
        uri(files.path(), "dump.sql")
    );
    for statements in [
        "ALTER TABLE t ALTER INDEX e REBUILD",
        "ALTER TABLE t DROP INDEX e; UPDATE t SET v = '[9,9,9]' WHERE id = 1; UNDO",
        "ALTER TABLE t DROP COLUMN v; UNDO",
        "DROP TABLE t; RECOVER TABLE t",
        &import,
        "ALTER TABLE t MODIFY v VECTOR(3) NOT NULL",
        "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id, tenant) CLUSTERED",
        "CREATE TABLE u LIKE t; ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2",
        "INSERT INTO u SELECT * FROM t WHERE id % 4 = 0; ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE u; ADMIN CHECK TABLE u",
    ] {
        for sql in statements.split("; ") {
            match sql {
                "UNDO" => drop(undo(a).await),
                _ => drop(ok(a, sql).await),
            }
        }
        ok(a, "ADMIN CHECK TABLE t").await;
        assert_nearest(a, "ORDER BY VEC_L2_DISTANCE(v, ?) LIMIT 5").await;
    }
    for (clause, code) in [
        ("MODIFY v BLOB", 1210),
        ("ADD VECTOR INDEX (v, id)", 1210),
        ("ADD VECTOR INDEX (v) DISTANCE=far", 1210),
        ("ADD VECTOR INDEX ((VEC_L1_DISTANCE(v)))", 1210),
        ("ADD VECTOR INDEX (v) GLOBAL", 1235),
    ] {
        assert_eq!(
            fails(a, &format!("ALTER TABLE t {clause}")).await,
            code,
            "{clause}"
        );
    }
}

async fn staleness(a: &SessionContext) -> Option<&'static str> {
    let table = a.engine.catalog.view().table("test", "t").unwrap().clone();
    a.engine
        .node
        .ddl
        .backfill()
        .staleness(&table, table.index("e").unwrap(), &Default::default())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_models_are_detected_replaced_and_deleted() {
    let node = Node::open().await;
    let a = &mut node.session();
    numbers(a).await;
    // The index of an emptied table takes its dimension from the column.
    let columns = COLUMNS.replace("VECTOR(4)", "VECTOR(3)");
    ok(a, &format!("CREATE TABLE t ({columns}, PRIMARY KEY (id))")).await;
    ok(a, FILL).await;
    ok(a, "ALTER TABLE t ADD VECTOR INDEX e (v) M=8").await;
    let added = last_job(a).await;
    for (sql, reason) in [
        (
            "UPDATE t SET v = CONCAT('[', 1.5 * SIN(id), ',', 1.5 * SIN(id * id), ',', 1.5 * COS(id * 2.7), ']')",
            "drifted",
        ),
        ("UPDATE t SET v = CONCAT('[9, 9,', SIN(id), ']')", "drifted"),
        ("DELETE FROM t", "shrunk"),
        (FILL, "grown"),
    ] {
        assert_eq!(staleness(a).await, None);
        ok(a, sql).await;
        assert!(staleness(a).await.unwrap().ends_with(reason));
        ok(a, "ALTER TABLE t ALTER INDEX e REBUILD").await;
    }
    let (store, view) = (a.engine.store.clone(), a.engine.catalog.view());
    for (saved_before_ms, keys) in [(0, 6), (u64::MAX, 2)] {
        let mut txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
        vector_models::delete_unused(
            &store,
            &mut txn,
            &[view.table("test", "t").unwrap()],
            saved_before_ms,
        )
        .await
        .unwrap();
        txn.commit(Default::default()).await.unwrap();
        let left = pairs_at(
            &store,
            KeyRange::prefix(b"i/model"),
            store.timestamp().await.unwrap(),
            Default::default(),
        );
        assert_eq!(left.await.unwrap().len(), keys);
    }
    let outcome = undo_of(a, &added).await;
    assert_eq!(rows(a, "SHOW INDEX FROM t").await.len(), 1, "{outcome}");
}
