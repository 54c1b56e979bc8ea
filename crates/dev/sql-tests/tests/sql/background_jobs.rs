//! Tests `ilmenite_ddl_async`, and the control of the jobs of BACKUP and RESTORE.

use ilmenite_executor::StopReason;

use super::job_control::until;
use super::program_privileges::session_of;
use super::queued_jobs::{all, outcome, submit};
use super::{fails, ok, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_statements_return_their_job_immediately() {
    let node = Node::open().await;
    let (s, idle) = (&mut node.session(), &mut node.session());
    all(
        s,
        "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE t (a INT, KEY (a)); ALTER TABLE t ADD b INT",
    )
    .await;
    let added = rows(s, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
        .await
        .remove(0);
    for (table, statement) in [
        ("t", &*format!("ADMIN UNDO DDL JOBS {added}")),
        ("t", "ALTER TABLE t ADD FOREIGN KEY (a) REFERENCES p (id)"),
        ("t", "RENAME TABLE t TO u"),
        ("u", "DROP TABLE u"),
        ("p", "DROP DATABASE test"),
    ] {
        all(idle, &format!("BEGIN; SELECT * FROM {table}")).await;
        let result = submit(s, statement).await;
        assert_eq!(
            result.ends_with("|queued"),
            statement.contains("UNDO"),
            "{result}"
        );
        let job = result.split('|').next().unwrap();
        until(s, job, "BLOCKED_BY IS NOT NULL").await;
        ok(idle, "COMMIT").await;
        assert_eq!(outcome(s, job).await, format!("{job}|successful"), "{statement}");
    }
    assert_eq!(rows(s, "SELECT DATABASE() IS NULL").await, ["1"]);
    node.stop().await;
}

/// The restore has loaded its rows, and a global read lock blocks the schema change that it has submitted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_restore_cancels_its_publication_and_deletes_its_rows() {
    let node = Node::open().await;
    let (s, locker, directory) = (
        &mut node.session(),
        &mut node.session(),
        tempfile::tempdir().unwrap(),
    );
    let uri = format!("'file://{}'", directory.path().display());
    all(s, "CREATE TABLE t AS SELECT 1 AS id").await;
    ok(locker, "FLUSH TABLES WITH READ LOCK").await;
    // A backup needs no lock.
    ok(s, &format!("BACKUP TABLE t TO {uri}")).await;
    let (statement, restore) = (
        s.statement.clone(),
        format!("RESTORE TABLE t TO again FROM {uri}"),
    );
    let kill = async {
        until(locker, "JOB_ID", "PARENT_JOB_ID IS NOT NULL").await;
        assert!(!node.engine.catalog.private_tables().await.unwrap().is_empty());
        statement.stop(StopReason::Killed);
    };
    assert_eq!(tokio::join!(fails(s, &restore), kill).0, 1317);
    assert_eq!(node.engine.catalog.private_tables().await.unwrap(), []);
    let newest = "SELECT JOB_TYPE, STATE FROM information_schema.ddl_jobs ORDER BY JOB_ID DESC LIMIT 2";
    assert_eq!(
        rows(locker, newest).await,
        ["create table|cancelled", "restore|rollback done"]
    );
    ok(locker, "UNLOCK TABLES").await;
    assert_eq!(fails(locker, "SELECT * FROM again").await, 1146);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_restores_belong_to_their_account_and_keep_no_credentials() {
    let node = Node::open().await;
    let (root, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let secret = "ab".repeat(32);
    let uri = format!("'file://{}?encryption-key={secret}'", directory.path().display());
    all(
        root,
        "CREATE TABLE t AS SELECT 1 AS id; CREATE USER owner, other; \
         GRANT BACKUP_ADMIN, RESTORE_ADMIN, FILE ON *.* TO owner, other; GRANT SELECT ON *.* TO other",
    )
    .await;
    let [owner, other] = &mut ["owner", "other"].map(|user| session_of(&node, user));
    let backup = submit(owner, &format!("BACKUP TABLE test.t TO {uri}")).await;
    assert_eq!(outcome(owner, &backup).await, format!("{backup}|successful"));
    let restore = submit(owner, &format!("RESTORE TABLE test.t FROM {uri}")).await;
    assert!(outcome(owner, &restore).await.contains("already exists"));

    let listed = "SELECT JOB_TYPE FROM information_schema.ddl_jobs WHERE DB_NAME = '' ORDER BY JOB_ID";
    assert_eq!(rows(owner, listed).await, ["backup", "restore"]);
    assert_eq!(rows(other, listed).await, [""; 0]);
    assert_eq!(
        fails(other, &format!("ADMIN WAIT FOR DDL JOBS {restore}")).await,
        1227
    );
    ok(root, "REVOKE BACKUP_ADMIN ON *.* FROM owner").await;
    let owner = &mut session_of(&node, "owner");
    assert_eq!(
        fails(owner, &format!("ADMIN WAIT FOR DDL JOBS {backup}")).await,
        1227
    );

    let store = &node.engine.store;
    let (range, now) = (
        ilmenite_store::KeyRange::prefix(b"i/"),
        store.timestamp().await.unwrap(),
    );
    for (key, value) in ilmenite_store::rows::pairs_at(store, range, now, Default::default())
        .await
        .unwrap()
    {
        assert!(!String::from_utf8_lossy(&value).contains(&secret), "{key:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn analyze_is_a_job_if_it_is_asynchronous_or_the_table_is_large() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    super::numbers(s).await;
    let jobs = "SELECT TABLE_NAME, STATE, ROW_COUNT FROM information_schema.ddl_jobs WHERE JOB_TYPE = 'analyze table'";
    ok(s, "ANALYZE TABLE numbers").await;
    assert!(rows(s, jobs).await.is_empty());

    let (engine, id) = (
        &node.engine,
        node.engine.catalog.view().table("test", "numbers").unwrap().id,
    );
    let options = engine.catalog.commit_options().unwrap();
    let grown = ilmenite_stats::write_counters::update(&engine.store, id, options, |written| {
        written.rows += 1_000_000
    });
    grown.await.unwrap();
    assert_eq!(
        rows(s, "ANALYZE TABLE numbers WITH 100 SAMPLES").await,
        ["test.numbers|analyze|status|OK"]
    );
    assert!(rows(s, "SHOW WARNINGS").await[0].starts_with("Note|1105|The most frequent values"));
    assert_eq!(rows(s, jobs).await, ["numbers|synced|10000"]);

    ok(s, "DROP STATS numbers").await;
    ok(s, "SET ilmenite_ddl_async = ON").await;
    let queued = ok(s, "ANALYZE TABLE missing, numbers").await.column("JOB_ID");
    assert_eq!(
        rows(s, "SHOW WARNINGS").await,
        ["Warning|1105|Table 'test.missing' doesn't exist"]
    );
    ok(s, &format!("ADMIN WAIT FOR DDL JOBS {}", queued.concat())).await;
    let statistics = ilmenite_stats::read(&engine.store, &[id])
        .await
        .unwrap()
        .remove(0);
    assert_eq!(statistics.unwrap().rows, 10_000);
    node.stop().await;
}
