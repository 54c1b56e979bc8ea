//! Tests of erasing dropped data: ADMIN PURGE DDL JOBS, rebuilds, rewrites and backups.
//!
//! The statements produce their marker values with UPPER, so that only data contains the markers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_session::SessionContext;
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};

use super::gated_store::{gated_node, hold_at_first_scan};
use super::program_privileges::{all, session_of};
use super::undo::{last_job, undo_of};
use super::{fails, numbers, ok, rows};
use crate::testing::Node;

/// Creates a table with 100 rows, whose columns `a` and `b` hold the markers `SECRET-A` and `SECRET-B`.
async fn create(s: &mut SessionContext, key: &str, options: &str) {
    let script = format!(
        "CREATE TABLE t (id INT NOT NULL {key}, n INT, a TEXT, b TEXT, KEY k (n)) {options};
         INSERT INTO t WITH RECURSIVE h (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM h WHERE n < 100)
         SELECT n, n, UPPER('secret-a'), UPPER('secret-b') FROM h"
    );
    all(s, &script).await;
}

async fn change(s: &mut SessionContext, script: &str) -> String {
    all(s, script).await;
    last_job(s).await
}

/// Runs a script without an undo window.
async fn change_finally(s: &mut SessionContext, script: &str) -> String {
    let script = format!("SET ilmenite_ddl_undo_hours = 0; {script}; SET ilmenite_ddl_undo_hours = DEFAULT");
    change(s, &script).await
}

/// Returns the number of entries in the whole store that contain `marker`.
async fn occurrences(node: &Node, marker: &str) -> usize {
    let store = &node.engine.store;
    let (ts, mut batch, mut count) = (store.timestamp().await.unwrap(), KvBatch::new(), 0);
    let mut scan = store
        .scan(KeyRange::default(), ts, ScanOptions::default())
        .unwrap();
    let has_marker = |bytes: &[u8]| bytes.windows(marker.len()).any(|part| part == marker.as_bytes());
    while scan.next_batch(&mut batch).await.unwrap() {
        count += batch
            .iter()
            .filter(|(key, value)| has_marker(key) || has_marker(value))
            .count();
    }
    count
}

/// Waits until the background deletion of key ranges has removed `marker`.
async fn wait_until_erased(node: &Node, marker: &str) {
    for _ in 0..600 {
        if occurrences(node, marker).await == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("{marker} is still stored");
}

async fn purge(s: &mut SessionContext, job: &str) -> String {
    let result = ok(s, &format!("ADMIN PURGE DDL JOBS {job}")).await;
    result.column("RESULT").join("|")
}

async fn assert_purge_fails(s: &mut SessionContext, job: &str, code: u16, reason: &str) {
    let result = purge(s, job).await;
    assert!(
        result.starts_with(&format!("error: [ddl:{code}]")) && result.contains(reason),
        "{result}"
    );
    assert_eq!(s.warnings.kept()[0].code, code);
}

fn warning_codes(s: &SessionContext) -> Vec<u16> {
    s.warnings.kept().iter().map(|warning| warning.code).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_ends_only_the_window_of_its_job() {
    let node = Node::open().await;
    let s = &mut node.session();
    create(s, "PRIMARY KEY", "").await;
    let first = change(s, "ALTER TABLE t DROP a").await;
    let second = change(s, "ALTER TABLE t DROP b").await;
    let third = change(s, "ALTER TABLE t ADD KEY l (n, id); ALTER TABLE t DROP KEY k").await;
    let fourth = change(s, "ALTER TABLE t DROP KEY l").await;
    all(s, "RENAME TABLE t TO u").await;
    assert_eq!(
        purge(s, &format!("{second}, {third}")).await,
        "successful|successful"
    );
    let table = s.engine.catalog.view().table("test", "u").unwrap().clone();
    assert_eq!(
        Vec::from_iter(table.retained_indexes.iter().map(|kept| kept.job.to_string())),
        [&*fourth]
    );
    for job in [&second, &third] {
        let refusal = undo_of(s, job).await;
        assert!(
            refusal.starts_with("error: [ddl:8290]") && refusal.contains("PURGE"),
            "{refusal}"
        );
        let listed = format!("SELECT OFFERS FROM information_schema.ddl_jobs WHERE JOB_ID = {job}");
        assert_eq!(rows(s, &listed).await, ["NULL"]);
    }
    assert_eq!(occurrences(&node, "SECRET-B").await, 100);
    assert_eq!(rows(s, "OPTIMIZE TABLE u").await, ["test.u|optimize|status|OK"]);
    assert_eq!(warning_codes(s), [8296]);
    assert_eq!(occurrences(&node, "SECRET-B").await, 0);
    for job in [&fourth, &first] {
        assert_eq!(undo_of(s, job).await, "successful");
    }
    let restored = "SELECT a, COUNT(*) FROM u FORCE INDEX (l) WHERE n > 0 GROUP BY a";
    assert_eq!(rows(s, restored).await, ["SECRET-A|100"]);
    ok(s, "ADMIN CHECK TABLE u").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_deletes_dropped_tables_and_partitions() {
    let node = Node::open().await;
    let s = &mut node.session();
    for drop in [
        "TRUNCATE t",
        "ALTER TABLE t TRUNCATE PARTITION ALL",
        "DROP TABLE t",
        "DROP DATABASE test",
    ] {
        create(s, "PRIMARY KEY", "PARTITION BY HASH (id) PARTITIONS 2").await;
        let job = change(s, drop).await;
        assert_eq!(occurrences(&node, "SECRET-A").await, 100);
        assert_eq!(purge(s, &job).await, "successful");
        wait_until_erased(&node, "SECRET-A").await;
        assert_purge_fails(s, &job, 8295, "already been purged").await;
        let recover = format!("RECOVER TABLE BY JOB {job}");
        assert_eq!(fails(s, &recover).await, 8292);
        ok(s, "DROP TABLE IF EXISTS test.t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_says_why_a_job_has_nothing_to_purge() {
    let node = Node::open().await;
    let s = &mut node.session();
    create(s, "PRIMARY KEY", "").await;
    assert_purge_fails(s, "999999", 8224, "not found").await;
    let job = change_finally(s, "ALTER TABLE t DROP a").await;
    assert_purge_fails(s, &job, 8295, "no undo window").await;
    let job = change(s, "ALTER TABLE t DROP b").await;
    assert_eq!(undo_of(s, &job).await, "successful");
    assert_purge_fails(s, &job, 8295, "has been undone").await;
    assert_eq!(fails(s, "ALTER TABLE t MODIFY b INT").await, 1366);
    let job = last_job(s).await;
    // The first purge erases the value that the job's error quotes.
    assert_eq!(purge(s, &job).await, "successful");
    assert_purge_fails(s, &job, 8295, "failed").await;
    let job = change(s, "DROP TABLE t").await;
    ok(s, "RECOVER TABLE t").await;
    assert_purge_fails(s, &job, 8295, "recovered").await;
    let job = change(s, "ALTER TABLE t COMMENT 'c'").await;
    assert_eq!(purge(s, &job).await, "successful");
    assert_purge_fails(s, &job, 8295, "already been purged").await;
    let job = change(
        s,
        "SET ilmenite_ddl_postpone_publish = ON; ALTER TABLE t ADD KEY (id, n)",
    )
    .await;
    assert_purge_fails(s, &job, 8295, "has not finished").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purge_requires_the_privileges_of_the_undo() {
    let node = Node::open().await;
    let root = &mut node.session();
    create(root, "PRIMARY KEY", "").await;
    let accounts = "CREATE USER dba, dropper, reader; GRANT ALL ON test.* TO dba;
        GRANT DROP, SELECT ON test.* TO dropper; GRANT SELECT ON test.* TO reader";
    all(root, accounts).await;
    let [dba, dropper, reader] = &mut ["dba", "dropper", "reader"].map(|user| session_of(&node, user));
    let job = change(root, "ALTER TABLE t DROP a").await;
    assert_eq!(fails(reader, &format!("ADMIN PURGE DDL JOBS {job}")).await, 1142);
    assert_eq!(purge(dba, &job).await, "successful");
    // The privileges of a rejected undo are unknown.
    let job = change(root, "ALTER TABLE t DROP b").await;
    ok(root, "ALTER TABLE t ADD b INT").await;
    assert_purge_fails(dba, &job, 1227, "SUPER").await;
    assert_eq!(purge(root, &job).await, "successful");
    let job = change(dropper, "DROP TABLE t").await;
    assert_purge_fails(dropper, &job, 1142, "ALTER command denied").await;
    assert_eq!(purge(dba, &job).await, "successful");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_erases_expired_values_once() {
    let node = Node::open().await;
    let s = &mut node.session();
    let partitioned = "PARTITION BY HASH (id) PARTITIONS 3";
    for (key, options, rebuild) in [
        ("PRIMARY KEY", "", "OPTIMIZE TABLE t"),
        ("", "", "ALTER TABLE t FORCE"),
        ("PRIMARY KEY", "", "ALTER TABLE t ENGINE = InnoDB"),
        ("PRIMARY KEY", partitioned, "ALTER TABLE t OPTIMIZE PARTITION p0"),
        ("", partitioned, "ALTER TABLE t REBUILD PARTITION ALL"),
    ] {
        create(s, key, options).await;
        let job = change(s, "ANALYZE TABLE t").await;
        assert_eq!(change(s, rebuild).await, job, "{rebuild} has nothing to erase");
        let job = change_finally(s, "ALTER TABLE t DROP a").await;
        assert_eq!(fails(s, "ALTER TABLE t FORCE, ALGORITHM = INSTANT").await, 1846);
        // The statistics have the values too.
        assert_eq!(occurrences(&node, "SECRET-A").await, 101);
        let rebuilt = change(s, rebuild).await;
        assert_ne!(rebuilt, job);
        assert!(undo_of(s, &rebuilt).await.starts_with("error: [ddl:8290]"));
        assert_eq!(occurrences(&node, "SECRET-A").await, 0, "{rebuild}");
        assert_eq!(
            change(s, rebuild).await,
            rebuilt,
            "{rebuild} has nothing left to erase"
        );
        assert_eq!(
            rows(s, "SELECT b, SUM(n) FROM t GROUP BY b").await,
            ["SECRET-B|5050"]
        );
        change_finally(s, "ALTER TABLE t DROP b").await;
        all(
            s,
            "ALTER TABLE t ADD c INT, ADD UNIQUE (id, n), FORCE; ADMIN CHECK TABLE t",
        )
        .await;
        assert_eq!(occurrences(&node, "SECRET-B").await, 0);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_erases_what_a_cancelled_rebuild_or_an_exchange_has_left() {
    let node = Node::open().await;
    let s = &mut node.session();
    create(s, "PRIMARY KEY", "").await;
    change_finally(s, "ALTER TABLE t DROP a").await;
    let copy = "CREATE TABLE p LIKE t; ALTER TABLE p PARTITION BY HASH (id) PARTITIONS 1; OPTIMIZE TABLE p;
        ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE t";
    all(s, copy).await;
    assert_eq!(occurrences(&node, "SECRET-A").await, 100);
    let job = change(s, "SET ilmenite_ddl_postpone_publish = ON; ALTER TABLE p FORCE").await;
    assert_eq!(occurrences(&node, "SECRET-A").await, 0);
    all(
        s,
        &format!("ADMIN CANCEL DDL JOBS {job}; ALTER TABLE p COMMENT 'c'"),
    )
    .await;
    let table = s.engine.catalog.view().table("test", "p").unwrap().clone();
    assert!(table.needs_rebuild(0) && !ilmenite_table::rewrites_rows(&table));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn optimize_reports_a_refused_rebuild_in_its_result() {
    let node = Node::open().await;
    let s = &mut node.session();
    create(s, "PRIMARY KEY", "").await;
    change_finally(s, "ALTER TABLE t DROP a").await;
    ok(s, "LOCK TABLES t READ").await;
    assert_eq!(
        ok(s, "OPTIMIZE TABLE t").await.column("Msg_text")[1],
        "Operation failed"
    );
    ok(s, "LOCK TABLES t WRITE").await;
    assert_eq!(rows(s, "OPTIMIZE TABLE t").await, ["test.t|optimize|status|OK"]);
    assert_eq!(occurrences(&node, "SECRET-A").await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_loses_no_concurrent_write_and_no_retained_value() {
    let (node, gate) = gated_node().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    create(s, "PRIMARY KEY", "").await;
    change_finally(s, "ALTER TABLE t DROP a").await;
    let converted = change(
        s,
        "ALTER TABLE t MODIFY n DECIMAL(6,1); UPDATE t SET n = 0.5 WHERE id = 50",
    )
    .await;
    assert_eq!(purge(s, &converted).await, "successful");
    let dropped = change(s, "ALTER TABLE t DROP b").await;
    let rounded = change(s, "ALTER TABLE t MODIFY n INT").await;
    // The conversions have erased `a`, so the rows get another expired value.
    let refill = "ALTER TABLE t ADD c TEXT; UPDATE t SET c = UPPER('secret-c'); ALTER TABLE t DROP c";
    change_finally(s, refill).await;
    let (is_done, mut increments) = (AtomicBool::new(false), 0);
    let writing = async {
        while !is_done.load(Ordering::Relaxed) {
            increments += 1;
            let id = 60 + increments % 20;
            let script = format!(
                "BEGIN; SELECT * FROM t WHERE id = {id} + 20 FOR UPDATE; UPDATE t SET n = n + 1 WHERE id = {id}; COMMIT"
            );
            all(writer, &script).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let rebuilding = async {
        // These writes come after the job's snapshot, and before its ingest.
        let writes = "UPDATE t SET n = 1001 WHERE id = 1; DELETE FROM t WHERE id = 2;
            UPDATE t SET id = 300 WHERE id = 3; INSERT INTO t VALUES (400, 400)";
        hold_at_first_scan(&node, &gate, "OPTIMIZE TABLE t", all(s, writes)).await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(writing, rebuilding);
    assert_eq!(occurrences(&node, "SECRET-C").await, 0);
    for job in [&rounded, &dropped] {
        assert_eq!(undo_of(s, job).await, "successful");
    }
    let changed = "SELECT * FROM t WHERE id IN (1, 2, 3, 50, 300, 400) ORDER BY id";
    let expected = [
        "1|1001.0|SECRET-B",
        "50|0.5|SECRET-B",
        "300|3.0|SECRET-B",
        "400|400.0|NULL",
    ];
    assert_eq!(rows(s, changed).await, expected);
    let added = "SELECT SUM(n - id), COUNT(b) FROM t WHERE id BETWEEN 60 AND 100";
    assert_eq!(rows(s, added).await, [format!("{increments}.0|41")]);
    ok(s, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rewrite_leaves_out_expired_values_and_preserves_retained_ones() {
    let node = Node::open().await;
    let s = &mut node.session();
    for rewrite in [
        "MODIFY n VARCHAR(9)",
        "ADD g INT AS (n + 1) STORED",
        "PARTITION BY HASH (id) PARTITIONS 2",
        "DROP PRIMARY KEY",
        "DROP PRIMARY KEY, ADD serial INT AUTO_INCREMENT PRIMARY KEY",
    ] {
        create(s, "PRIMARY KEY", "").await;
        change_finally(s, "ALTER TABLE t DROP a").await;
        let retained = change(s, "ALTER TABLE t DROP b").await;
        ok(s, &format!("ALTER TABLE t {rewrite}")).await;
        wait_until_erased(&node, "SECRET-A").await;
        assert_eq!(undo_of(s, &retained).await, "successful");
        assert_eq!(
            rows(s, "SELECT b, SUM(id) FROM t GROUP BY b").await,
            ["SECRET-B|5050"]
        );
        all(s, "ADMIN CHECK TABLE t; DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_contains_neither_retained_nor_expired_values() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let s = &mut node.session();
    let uri = format!("file://{}/backup", directory.path().display());
    let backup = format!("BACKUP TABLE t TO '{uri}' INCREMENTAL");
    numbers(s).await;
    // The rows fill a data file that is large enough for an incremental backup to reuse.
    let fill = "CREATE TABLE t (id INT PRIMARY KEY, a TEXT, b TEXT, c VARCHAR(20), d TEXT, KEY (d(9)));
        INSERT INTO t SELECT n, UPPER('secret-a'), UPPER('secret-b'), '000000004711', REPEAT(UPPER('live'), 100)
        FROM numbers WHERE n < 1000";
    all(s, &format!("{fill}; {backup}")).await;
    change_finally(s, "ALTER TABLE t DROP a").await;
    let dropped = change(s, "ALTER TABLE t DROP b").await;
    ok(s, &backup).await;
    let files = || ilmenite_objstore::ObjectStorage::local(&directory.path().join("backup")).unwrap();
    let runs = async || {
        let never = tokio_util::sync::CancellationToken::new();
        let manifest = ilmenite_backup::Manifest::read(&files(), None, &never)
            .await
            .unwrap();
        manifest.runs[manifest.runs.len() - 1].path.clone()
    };
    let written = runs().await;
    ok(s, &backup).await;
    assert_eq!(runs().await, written, "unchanged rows are not written again");
    all(s, &format!("ALTER TABLE t MODIFY c INT; {backup}")).await;

    let other = Node::open().await;
    let restored = &mut other.session();
    all(
        restored,
        &format!("RESTORE TABLE t FROM '{uri}'; ADMIN CHECK TABLE t"),
    )
    .await;
    assert_eq!(occurrences(&other, "LIVELIVELIVE").await.min(1000), 1000);
    for marker in ["SECRET-A", "SECRET-B", "000000004711"] {
        assert_eq!(occurrences(&other, marker).await, 0, "{marker}");
    }
    assert_eq!(
        rows(restored, "CHECKSUM TABLE t").await,
        rows(s, "CHECKSUM TABLE t").await
    );
    assert_eq!(undo_of(s, &dropped).await, "successful");
    assert_eq!(
        rows(s, "SELECT b, COUNT(*) FROM t GROUP BY b").await,
        ["SECRET-B|1000"]
    );
    other.stop().await;
    node.stop().await;
}

/// Creates a table in which two rows have the marker `SECRET-A`, and returns a job that has failed on it.
async fn quote_a_value(s: &mut SessionContext) -> String {
    all(s, "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT, a VARCHAR(9))").await;
    ok(
        s,
        "INSERT INTO t VALUES (1, UPPER('secret-a')), (2, UPPER('secret-a'))",
    )
    .await;
    assert_eq!(fails(s, "ALTER TABLE t MODIFY a INT").await, 1366);
    assert_eq!(fails(s, "ALTER TABLE t ADD UNIQUE (a)").await, 1062);
    assert_eq!(quotes(s).await, 4);
    last_job(s).await
}

/// Returns the number of rows of `ddl_jobs` and `ddl_conflicts` that show the marker `SECRET-A`.
async fn quotes(s: &mut SessionContext) -> usize {
    let mut shown = rows(s, "SELECT ERROR FROM information_schema.ddl_jobs").await;
    shown.extend(rows(s, "SELECT * FROM information_schema.ddl_conflicts").await);
    shown.iter().filter(|row| row.contains("SECRET-A")).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_history_forgets_the_values_that_failed_jobs_have_quoted() {
    let node = Node::open().await;
    let s = &mut node.session();
    for script in [
        "ALTER TABLE t DROP a",
        "DROP TABLE t",
        "RENAME TABLE t TO u; ALTER TABLE u DROP a",
    ] {
        quote_a_value(s).await;
        let job = change(s, script).await;
        assert_eq!(purge(s, &job).await, "successful");
        assert_eq!(quotes(s).await, 0, "{script}");
    }
    let failed = quote_a_value(s).await;
    let unrelated = change(s, "ALTER TABLE u COMMENT 'x'").await;
    assert_eq!(purge(s, &unrelated).await, "successful");
    assert_eq!(quotes(s).await, 4);
    assert_eq!(purge(s, &failed).await, "successful");
    assert_eq!(quotes(s).await, 0);
    assert_purge_fails(s, &failed, 8295, "retains nothing").await;

    quote_a_value(s).await;
    change_finally(s, "ALTER TABLE t DROP a; OPTIMIZE TABLE t").await;
    assert_eq!(quotes(s).await, 0);

    quote_a_value(s).await;
    let (ddl, now_ms) = (
        &node.engine.ddl,
        node.engine.store.timestamp().await.unwrap().millis(),
    );
    let first = ddl
        .erase_expired_values(0, now_ms + 23 * 3_600_000)
        .await
        .unwrap();
    assert_eq!(quotes(s).await, 4);
    ddl.erase_expired_values(first, now_ms + 25 * 3_600_000)
        .await
        .unwrap();
    assert_eq!(quotes(s).await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_erases_values_from_the_row_keys() {
    let node = Node::open().await;
    let s = &mut node.session();
    let partitioned = "PARTITION BY HASH (n) PARTITIONS 3";
    for (key, options, changes, rebuild) in [
        (", PRIMARY KEY (a)", "", "DROP a", "OPTIMIZE TABLE t"),
        (
            ", PRIMARY KEY (a, n)",
            partitioned,
            "DROP PRIMARY KEY, DROP a",
            "OPTIMIZE TABLE t",
        ),
        (
            "",
            partitioned,
            "ORDER BY a; ALTER TABLE t DROP a",
            "ALTER TABLE t FORCE",
        ),
        (
            "",
            "",
            "ORDER BY a; ALTER TABLE t DROP a",
            "ALTER TABLE t FORCE, COMMENT 'x'",
        ),
    ] {
        let script = format!(
            "CREATE TABLE t (n INT, a VARCHAR(9) COLLATE utf8mb4_bin, id INT AUTO_INCREMENT, KEY (id), UNIQUE (n) {key}) {options};
             INSERT INTO t (n, a) VALUES (1, UPPER('secret-3')), (2, UPPER('secret-2')), (3, UPPER('secret-1')), (4, '');
             DELETE FROM t WHERE n = 4; ALTER TABLE t {changes}"
        );
        change_finally(s, &script).await;
        let order = rows(s, "SELECT n, id FROM t USE INDEX ()").await;
        assert_ne!(occurrences(&node, "SECRET-").await, 0);
        ok(s, "EXPLAIN ALTER TABLE t FORCE").await;
        let rebuilt = change(s, rebuild).await;
        wait_until_erased(&node, "SECRET-").await;
        assert_eq!(rows(s, "SELECT n, id FROM t USE INDEX ()").await, order);
        assert_eq!(change(s, "OPTIMIZE TABLE t").await, rebuilt);
        all(s, "INSERT INTO t (n) VALUES (5), (6), (7); ADMIN CHECK TABLE t").await;
        assert_eq!(
            rows(s, "SELECT COUNT(*) FROM t WHERE n < 4 OR id > 4").await,
            ["6"]
        );
        change_finally(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_with_new_row_keys_keeps_concurrent_writes_and_can_be_cancelled() {
    let (node, gate) = gated_node().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    create(s, "PRIMARY KEY", "").await;
    change_finally(s, "ALTER TABLE t DROP id").await;
    ok(s, "SET GLOBAL ilmenite_ddl_async = ON").await;
    let mut count = 100;
    for cancels in [true, false] {
        let mut job = String::new();
        let meanwhile = async {
            let writes = "INSERT INTO t (n) VALUES (0), (0); UPDATE t SET n = n + 1 WHERE n < 9;
                DELETE FROM t WHERE n > 50 LIMIT 1";
            all(writer, writes).await;
            job = rows(writer, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
                .await
                .concat();
            if cancels {
                ok(writer, &format!("ADMIN CANCEL DDL JOBS {job}")).await;
            }
        };
        hold_at_first_scan(&node, &gate, "ALTER TABLE t FORCE", meanwhile).await;
        let outcome = rows(writer, &format!("ADMIN WAIT FOR DDL JOBS {job}"))
            .await
            .concat();
        assert_eq!(outcome.contains("successful"), !cancels, "{outcome}");
        all(writer, "INSERT INTO t (n) VALUES (0); ADMIN CHECK TABLE t").await;
        count += 2;
        assert_eq!(rows(writer, "SELECT COUNT(*) FROM t").await, [count.to_string()]);
        let view = node.engine.catalog.view();
        let table = view.table("test", "t").unwrap();
        assert_eq!((table.keyed_row_ids, table.columns.len()), (cancels, 3));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_reaches_a_table_that_was_dropped_since() {
    let node = Node::open().await;
    let s = &mut node.session();
    create(s, "PRIMARY KEY", "").await;
    let column = change(s, "ALTER TABLE t DROP a").await;
    let index = change(
        s,
        "ALTER TABLE t ADD KEY on_b (b(8)); ALTER TABLE t DROP KEY on_b",
    )
    .await;
    ok(s, "DROP TABLE t").await;
    for job in [&column, &index] {
        assert_eq!(purge(s, job).await, "successful");
    }
    all(s, "RECOVER TABLE t; OPTIMIZE TABLE t; ADMIN CHECK TABLE t").await;
    assert_eq!(occurrences(&node, "SECRET-A").await, 0);
    change_finally(s, "UPDATE t SET b = NULL").await;
    wait_until_erased(&node, "SECRET-B").await;
    node.stop().await;
}
