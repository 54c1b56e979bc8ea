//! Tests of how schema change jobs, including postponed and blocked ones, interact with table locks,
//! read-only mode and backups.

use std::time::Duration;

use ilmenite_session::SessionContext;

use super::gated_store::{gated_node, hold_at_first_scan};
use super::{fails, numbers, ok, rows};
use crate::testing::{Node, run};

async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// Returns the id, and the state and comments joined by `|`, of the latest job whose SQL text contains
/// `like`. Both are empty if the job has not been submitted yet.
async fn job(s: &mut SessionContext, like: &str) -> (String, String) {
    let sql = format!(
        "SELECT job_id, state, comments FROM information_schema.ddl_jobs WHERE query LIKE '%{like}%' ORDER BY job_id DESC"
    );
    let Some(row) = rows(s, &sql).await.into_iter().next() else {
        return Default::default();
    };
    let (id, rest) = row.split_once('|').unwrap();
    (id.to_owned(), rest.to_owned())
}

/// Requests completion of a postponed job and returns its id. Unlike ADMIN COMPLETE DDL JOBS, this does not
/// wait for the job to finish.
async fn complete(s: &mut SessionContext, like: &str) -> i64 {
    let id = job(s, like).await.0.parse().unwrap();
    s.engine.ddl.complete(&[id]).await.remove(0).1.unwrap();
    id
}

async fn until(s: &mut SessionContext, like: &str, shown: &str) -> String {
    for _ in 0..6000 {
        match job(s, like).await {
            (id, state) if state.contains(shown) => return id,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
    panic!("never {shown}: {:?}", job(s, like).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ddl_under_lock_tables_validates_rows_and_runs_synchronously() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE p (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN MAXVALUE);
        CREATE TABLE e (id INT PRIMARY KEY); INSERT INTO e VALUES (50); LOCK TABLES p WRITE, e WRITE";
    all(s, script).await;
    assert_eq!(
        fails(s, "ALTER TABLE p EXCHANGE PARTITION a WITH TABLE e").await,
        1737
    );
    ok(s, "SET ilmenite_ddl_async = ON").await;
    assert!(rows(s, "ALTER TABLE e DROP PRIMARY KEY").await.is_empty());
    all(s, "INSERT INTO e VALUES (50); UNLOCK TABLES").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_locks_are_released_only_after_their_session_is_unregistered() {
    let node = Node::open().await;
    let (live, gone) = (&mut node.session(), &mut node.session());
    all(
        live,
        "CREATE TABLE t (a INT); CREATE TABLE u (a INT); LOCK TABLES t WRITE",
    )
    .await;
    ok(gone, "LOCK TABLES u WRITE").await;
    node.engine.registry.remove(gone.connection_id);
    // The INSERT waits until the node has checked all sessions for abandoned locks.
    let other = &mut node.session();
    all(other, "SET lock_wait_timeout = 60; INSERT INTO u VALUES (1)").await;
    ok(other, "SET lock_wait_timeout = 1").await;
    assert_eq!(fails(other, "INSERT INTO t VALUES (1)").await, 1205);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postponed_index_does_not_block_dump_locks_and_waits_for_read_only_mode() {
    let node = Node::open().await;
    let (s, dump) = (&mut node.session(), &mut node.session());
    let script = "CREATE TABLE t (id INT PRIMARY KEY, a INT); INSERT INTO t VALUES (1, 1);
        SET ilmenite_ddl_postpone_publish = ON; ALTER TABLE t ADD UNIQUE late (a)";
    all(s, script).await;
    all(
        dump,
        "SET lock_wait_timeout = 60; LOCK TABLES t READ; UNLOCK TABLES",
    )
    .await;
    all(
        s,
        "SET ilmenite_ddl_postpone_publish = OFF, ilmenite_ddl_async = ON; ALTER TABLE t ADD behind INT",
    )
    .await;
    all(
        dump,
        "FLUSH TABLES WITH READ LOCK; UNLOCK TABLES; SET GLOBAL super_read_only = ON",
    )
    .await;
    complete(s, "late").await;
    until(s, "late", "waits while the server is super-read-only").await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(fails(s, "SELECT * FROM t FORCE INDEX (late)").await, 1176);
    ok(dump, "SET GLOBAL read_only = OFF").await;
    until(s, "behind", "synced").await;
    all(s, "SELECT behind FROM t FORCE INDEX (late); ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completing_a_job_waits_for_table_locks_of_its_own_session() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    let script = "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, a INT); INSERT INTO t VALUES ();
        SET ilmenite_ddl_postpone_publish = ON, lock_wait_timeout = 60; ALTER TABLE t ADD KEY late (a), AUTO_INCREMENT = 1;
        SET GLOBAL super_read_only = ON";
    all(s, script).await;
    let id = complete(other, "late").await;
    ok(s, "LOCK TABLES t READ").await;
    assert_eq!(fails(s, &format!("ADMIN COMPLETE DDL JOBS {id}")).await, 1192);
    ok(other, "SET GLOBAL read_only = OFF").await;
    until(other, "late", "holds a table lock").await;
    ok(s, "UNLOCK TABLES").await;
    until(other, "late", "synced").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lowering_auto_increment_waits_for_uncommitted_inserts() {
    let node = Node::open().await;
    let (s, writer) = (&mut node.session(), &mut node.session());
    let script = "CREATE TABLE t (id INT AUTO_INCREMENT, KEY (id DESC)); INSERT INTO t VALUES (), (); SET ilmenite_ddl_async = ON";
    all(s, script).await;
    all(writer, "BEGIN; INSERT INTO t VALUES ()").await;
    ok(s, "ALTER TABLE t AUTO_INCREMENT = 1").await;
    until(s, "AUTO_INCREMENT = 1", "blocked by").await;
    all(writer, "INSERT INTO t VALUES (); COMMIT").await;
    until(s, "AUTO_INCREMENT = 1", "synced").await;
    ok(s, "INSERT INTO t VALUES ()").await;
    assert_eq!(
        rows(s, "SELECT id FROM t ORDER BY id").await,
        ["1", "2", "3", "4", "5"]
    );
    node.stop().await;
}

const KEPT: &str = "SET GLOBAL ilmenite_ddl_undo_hours = 0; CREATE DATABASE d;
    CREATE TABLE d.a AS SELECT n, REPEAT(SHA2(n, 512), 2) FROM numbers;
    CREATE TABLE d.i (id INT PRIMARY KEY, k INT, UNIQUE (k)); INSERT INTO d.i VALUES (1, 1), (20, 2);
    CREATE TABLE d.p (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (99));
    INSERT INTO d.p VALUES (1), (20)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_includes_data_dropped_while_it_runs() {
    let (node, gate) = gated_node().await;
    let s = &mut node.session();
    numbers(s).await;
    all(s, KEPT).await;
    let directory = tempfile::tempdir().unwrap();
    let place = format!("'file://{}'", directory.path().display());
    // The backup is held in `d.a`, so it reads the other tables only after the changes.
    let backup = format!("BACKUP DATABASE d TO {place} CONCURRENCY = 1");
    let changes = async {
        all(
            s,
            "ALTER TABLE d.i DROP INDEX k; ALTER TABLE d.p DROP PARTITION a; TRUNCATE d.i",
        )
        .await;
        // Give the background cleanup a chance to delete the dropped data, which it must not do.
        tokio::time::sleep(Duration::from_secs(2)).await;
    };
    hold_at_first_scan(&node, &gate, &backup, changes).await;
    all(
        s,
        &format!("RESTORE DATABASE d TO r FROM {place}; ADMIN CHECK TABLE r.i"),
    )
    .await;
    assert_eq!(
        rows(s, "SELECT id FROM r.p UNION ALL SELECT k FROM r.i").await,
        ["1", "20", "1", "2"]
    );
    node.stop().await;
}

/// Backup retention must not delete a backup that another cluster is restoring.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_keeps_a_backup_while_another_cluster_restores_it() {
    let (node, other) = (Node::open().await, Node::open().await);
    let (s, elsewhere) = (&mut node.session(), &mut other.session());
    numbers(s).await;
    all(s, KEPT).await;
    let directory = tempfile::tempdir().unwrap();
    let place = format!("'file://{}'", directory.path().display());
    let backup = format!("BACKUP DATABASE d TO {place} INCREMENTAL KEEP = 1");
    ok(s, &backup).await;
    let restore = format!("RESTORE DATABASE d FROM {place} RATE_LIMIT = 1 MB/SECOND");
    let mut restoring = Box::pin(ok(elsewhere, &restore));
    let is_pinned = async {
        let pins = || directory.path().join("pins").read_dir().into_iter().flatten();
        while !pins().any(|pin| pin.unwrap().path().extension().is_none()) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::select! {
        _ = &mut restoring => panic!("it has had no pin"),
        () = is_pinned => {}
    }
    all(s, &format!("DROP TABLE d.a; {backup}")).await;
    let first = directory.path().join("backup.manifest");
    assert!(first.exists());
    restoring.await;
    ok(elsewhere, "ADMIN CHECK TABLE d.a").await;
    ok(s, &backup).await;
    assert!(!first.exists());
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_of_an_old_snapshot_is_complete_or_rejected() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    all(s, KEPT).await;
    let directory = tempfile::tempdir().unwrap();
    let ts = node.engine.store.timestamp().await.unwrap().0;
    all(
        s,
        "SET ilmenite_ddl_undo_hours = 0; ALTER TABLE d.p TRUNCATE PARTITION a",
    )
    .await;
    let mut refusal = None;
    // Retry until the truncated partition's rows have been deleted, which happens in the background.
    for round in 0..100 {
        let place = format!("'file://{}/{round}'", directory.path().display());
        refusal = run(s, &format!("BACKUP TABLE d.p TO {place} SNAPSHOT = {ts}"))
            .await
            .err();
        if refusal.is_some() {
            ok(s, &format!("BACKUP TABLE d.i TO {place} SNAPSHOT = {ts}")).await;
            break;
        }
        ok(s, &format!("RESTORE TABLE d.p TO d.p{round} FROM {place}")).await;
        assert_eq!(rows(s, &format!("SELECT id FROM d.p{round}")).await, ["1", "20"]);
    }
    assert!(
        refusal
            .unwrap()
            .message
            .contains("a schema change has deleted rows or index entries")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_omits_an_unfinished_foreign_key_and_preserves_view_semantics() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE p (id INT PRIMARY KEY, z INT); INSERT INTO p VALUES (1, 1);
        CREATE TABLE c (id INT PRIMARY KEY); INSERT INTO c VALUES (1);
        CREATE VIEW v AS SELECT id, z FROM p NATURAL JOIN c; ALTER TABLE c ADD z INT DEFAULT 7";
    all(s, script).await;
    // The writer's open transaction blocks the job after its first step.
    let (writer, changer) = (&mut node.session(), &mut node.session());
    all(writer, "BEGIN; UPDATE c SET z = 8").await;
    let watch = async {
        until(s, "FOREIGN", "blocked by").await;
        let ts = node.engine.store.timestamp().await.unwrap().0;
        ok(writer, "ROLLBACK").await;
        ts
    };
    let (_, ts) = tokio::join!(
        ok(changer, "ALTER TABLE c ADD FOREIGN KEY (id) REFERENCES p (id)"),
        watch
    );
    let directory = tempfile::tempdir().unwrap();
    let place = format!("'file://{}'", directory.path().display());
    ok(s, &format!("BACKUP DATABASE test TO {place} SNAPSHOT = {ts}")).await;
    ok(s, &format!("RESTORE DATABASE test TO r FROM {place}")).await;
    assert_eq!(rows(s, "SELECT * FROM r.v").await, ["1|1"]);
    ok(s, "DELETE FROM r.p").await;
    node.stop().await;
}

/// Table locks extend to tables reached by foreign key cascades, read locks can be shared, and a lock follows
/// its table through a rename.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_locks_cover_cascades_allow_shared_reads_and_follow_renames() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let script = "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE c (p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
        CREATE TABLE t (a INT); CREATE TABLE u (b INT); CREATE TABLE shared (a INT); LOCK TABLES p WRITE, c READ, shared READ";
    all(a, script).await;
    ok(b, "SET lock_wait_timeout = 1").await;
    assert_eq!(fails(b, "LOCK TABLES c READ").await, 1205);
    all(
        b,
        "SET lock_wait_timeout = 60; LOCK TABLES t WRITE, u WRITE, shared READ",
    )
    .await;
    all(
        b,
        "RENAME TABLE t TO x, u TO t; ALTER TABLE x RENAME y; SELECT a, b FROM y, t",
    )
    .await;
    assert_eq!(fails(b, "RENAME TABLE shared TO z").await, 1099);
    ok(a, "UNLOCK TABLES").await;
    all(b, "UNLOCK TABLES; CREATE SEQUENCE s; FLUSH TABLES WITH READ LOCK").await;
    for sql in ["CREATE USER x", "RESTORE DATABASE d FROM 'file:///nowhere'"] {
        assert_eq!(fails(b, sql).await, 1223, "{sql}");
    }
    all(b, "UNLOCK TABLES; SET GLOBAL super_read_only = ON").await;
    for sql in ["SELECT SETVAL(s, 9)", "SET PASSWORD = 'x'"] {
        assert_eq!(fails(b, sql).await, 1290, "{sql}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drop_partition_fails_old_snapshots_and_backup_omits_its_index_entries() {
    let node = Node::open().await;
    let (s, dump, changer) = (&mut node.session(), &mut node.session(), &mut node.session());
    numbers(s).await;
    let script = "CREATE TABLE t (id INT, b INT, UNIQUE (b) GLOBAL) PARTITION BY RANGE (id)
            (PARTITION a VALUES LESS THAN (9990), PARTITION b VALUES LESS THAN MAXVALUE);
        INSERT INTO t SELECT n, n FROM numbers; CREATE GLOBAL TEMPORARY TABLE g (x INT) ON COMMIT DELETE ROWS";
    all(s, script).await;
    ok(dump, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    let watch = async {
        while node
            .engine
            .catalog
            .view()
            .table("test", "t")
            .unwrap()
            .physical_ids()
            .count()
            > 1
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        node.engine.store.timestamp().await.unwrap().0
    };
    let (_, ts) = tokio::join!(ok(changer, "ALTER TABLE t DROP PARTITION a"), watch);
    assert_eq!(fails(dump, "SELECT * FROM t").await, 1412);
    let directory = tempfile::tempdir().unwrap();
    let place = format!("'file://{}'", directory.path().display());
    let backup = format!("BACKUP DATABASE test TO {place} SNAPSHOT = {ts}");
    let (first, second) = tokio::join!(run(s, &backup), run(changer, &backup));
    assert!(
        first.is_ok() != second.is_ok(),
        "of two backups to one place, one is refused"
    );
    all(
        s,
        &format!("RESTORE DATABASE test TO r FROM {place}; ADMIN CHECK TABLE r.t; SELECT * FROM r.g"),
    )
    .await;
    assert_eq!(rows(s, "SELECT COUNT(b) FROM r.t FORCE INDEX (b)").await, ["10"]);
    node.stop().await;
}
