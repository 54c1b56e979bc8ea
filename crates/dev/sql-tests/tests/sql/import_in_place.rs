//! Tests of IMPORT INTO a non-empty table during concurrent writes.

use std::time::Duration;

use ilmenite_session::SessionContext;

use super::imports::{uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

/// The number of rows in the imported file. Their `id` and `name` values start at 1.
const ROWS: usize = 1000;

struct ThrottledImport {
    node: Node,
    files: tempfile::TempDir,
    id: String,
}

impl ThrottledImport {
    /// Starts a throttled import into a table that holds one row, with id 0. Returns once the import has
    /// ingested the unique index on `name` but not yet the rows.
    async fn held(with: &str) -> (ThrottledImport, SessionContext) {
        let (node, files) = (Node::open().await, tempfile::tempdir().unwrap());
        let mut session = node.session();
        let s = &mut session;
        let text: String = (1..=ROWS).map(|n| format!("{n},{n},{n:x>1000}\n")).collect();
        write(files.path(), "f.csv", &text);
        ok(
            s,
            "CREATE TABLE t (id INT PRIMARY KEY, name INT, pad TEXT, UNIQUE KEY u (name), KEY k (pad(3)))",
        )
        .await;
        ok(s, "INSERT INTO t VALUES (0, 0, '')").await;
        let from = uri(files.path(), "f.csv");
        let import = format!("IMPORT INTO t FROM {from} WITH detached, max_write_speed = 1024{with}");
        let id = ok(s, &import).await.column("Job_ID").remove(0);
        ok(s, "SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 1").await;
        for tries in 0.. {
            assert!(tries < 1000, "no name is the import's");
            ok(s, "BEGIN").await;
            let inserted = run(s, "INSERT INTO t VALUES (-99, 1, '')").await;
            ok(s, "ROLLBACK").await;
            if inserted.is_err_and(|error| error.code == 1205) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        (ThrottledImport { node, files, id }, session)
    }

    /// Removes the throttle, waits for the import to end, and returns its status and result message.
    async fn end(&self, s: &mut SessionContext) -> String {
        ok(
            s,
            &format!("ADMIN ALTER DDL JOBS {} MAX_WRITE_SPEED = 0", self.id),
        )
        .await;
        // Ignore the result, because some tests expect the import to fail.
        drop(run(s, &format!("ADMIN WAIT FOR DDL JOBS {}", self.id)).await);
        ok(s, "ADMIN CHECK TABLE t").await;
        let job = ok(s, &format!("SHOW IMPORT JOB {}", self.id)).await;
        format!("{} {}", job.column("Status")[0], job.column("Result_Message")[0])
    }
}

async fn count(s: &mut SessionContext) -> usize {
    let by_index = rows(s, "SELECT COUNT(*) FROM t FORCE INDEX (u) WHERE name > -100").await;
    assert_eq!(rows(s, "SELECT COUNT(pad) FROM t").await, by_index);
    by_index[0].parse().unwrap()
}

/// Returns the table id recorded in the latest DDL job, which must be a job on `t`.
async fn table_id(s: &mut SessionContext) -> String {
    ok(s, "ADMIN SHOW DDL JOBS 1").await.column("TABLE_ID").remove(0)
}

/// During an in-place import, which adds rows directly to the live table, concurrent inserts, updates and
/// deletes succeed and do not break the import's checksum. Only writes to the imported keys block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_block_only_on_imported_keys() {
    let (import, mut s) = ThrottledImport::held("").await;
    let (s, reader) = (&mut s, &mut import.node.session());
    let before = table_id(s).await;
    ok(s, "INSERT INTO t VALUES (-1, -1, ''), (-2, -2, '')").await;
    ok(s, "UPDATE t SET name = -3, pad = 'xxx' WHERE id = 0").await;
    ok(s, "DELETE FROM t WHERE id = -2").await;
    assert_eq!(fails(s, "INSERT INTO t VALUES (-4, 7, '')").await, 1205);
    ok(reader, "BEGIN").await;
    assert_eq!(count(reader).await, 2);
    // The import does not wait for the open transaction, and the table keeps its id.
    assert_eq!(import.end(s).await, "finished ");
    assert_eq!((count(reader).await, count(s).await), (2, ROWS + 2));
    assert_eq!(table_id(s).await, before);
    assert_eq!(fails(reader, "INSERT INTO t VALUES (-4, 7, '')").await, 1062);
    ok(reader, "COMMIT").await;
    import.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrently_inserted_row_keeps_its_key_and_fails_the_import() {
    let (import, mut s) = ThrottledImport::held("").await;
    let s = &mut s;
    ok(s, "INSERT INTO t VALUES (900, -1, 'xxx')").await;
    let ended = import.end(s).await;
    assert!(
        ended.starts_with("failed") && ended.contains("'900' for key 't.PRIMARY'"),
        "{ended}"
    );
    ok(s, "INSERT INTO t VALUES (7, 7, '')").await;
    assert_eq!(count(s).await, 3);

    write(import.files.path(), "g.csv", "8,7,\n");
    let unchecked = "WITH disable_precheck, checksum_table = 'off'";
    let again = format!(
        "IMPORT INTO t FROM {} {unchecked}",
        uri(import.files.path(), "g.csv")
    );
    let error = run(s, &again).await.map(drop).unwrap_err();
    assert_eq!(error.message, "Duplicate entry '7' for key 't.u'");
    import.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_restarts_after_writes_to_its_keys_and_applies_its_conflict_rule() {
    for (with, deleted, pad) in [("", 900, "1000"), (", on_duplicate_key = 'ignore'", 901, "0")] {
        let (import, mut s) = ThrottledImport::held(with).await;
        let s = &mut s;
        let before = table_id(s).await;
        ok(s, "INSERT INTO t VALUES (900, -1, '')").await;
        ok(s, &format!("DELETE FROM t WHERE id = {deleted}")).await;
        assert!(import.end(s).await.starts_with("finished"));
        assert_eq!(count(s).await, ROWS + 1);
        assert_eq!(rows(s, "SELECT LENGTH(pad) FROM t WHERE id = 900").await, [pad]);
        assert_ne!(table_id(s).await, before);
        import.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_writer_proceeds_when_the_import_is_cancelled() {
    let (import, mut s) = ThrottledImport::held("").await;
    let (s, writer) = (&mut s, &mut import.node.session());
    let cancel = format!("CANCEL IMPORT JOB {}", import.id);
    tokio::join!(biased; ok(writer, "INSERT INTO t VALUES (7, 7, '')"), ok(s, &cancel));
    assert_eq!(count(s).await, 2);
    ok(s, "ADMIN CHECK TABLE t").await;
    import.node.stop().await;
}

/// An import that adds rows directly to the live table must, like any other write, maintain an index that was
/// dropped but is retained for undo.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_restored_by_undo_contains_the_imported_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT, KEY k (n))",
    )
    .await;
    ok(s, "INSERT INTO t (n) VALUES (1)").await;
    ok(s, "ALTER TABLE t DROP INDEX k").await;
    let dropped = ok(s, "ADMIN SHOW DDL JOBS 1").await.column("JOB_ID").remove(0);
    ok(s, "IMPORT INTO t FROM (SELECT NULL, 2)").await;
    ok(s, "INSERT INTO t (n) VALUES (3)").await;
    ok(s, &format!("ADMIN UNDO DDL JOBS {dropped}")).await;
    ok(s, "ADMIN CHECK TABLE t").await;
    let all = rows(s, "SELECT id FROM t FORCE INDEX (k) WHERE n > 0 ORDER BY n").await;
    assert_eq!(all, ["1", "2", "3"]);
    node.stop().await;
}

/// If a file has ids beyond the AUTO_INCREMENT counter, the import blocks concurrent writers instead of
/// adding rows to the live table. Otherwise an INSERT could be allocated an id that the file also contains.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_beyond_the_auto_increment_counter_disable_in_place_import() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 100",
    )
    .await;
    ok(s, "INSERT INTO t VALUES (NULL)").await;
    let import = format!("IMPORT INTO t FROM {}", uri(files.path(), "f.csv"));
    for (text, in_place) in [("7\n99\n", true), ("8\n101\n", false)] {
        write(files.path(), "f.csv", text);
        let (before, told) = (table_id(s).await, rows(s, &format!("EXPLAIN {import}")).await);
        assert_eq!(told[0].contains("in place"), in_place, "{told:?}");
        ok(s, &import).await;
        assert_eq!(table_id(s).await == before, in_place);
    }
    assert_eq!(rows(s, "SELECT id FROM t").await, ["7", "8", "99", "100", "101"]);
    node.stop().await;
}
