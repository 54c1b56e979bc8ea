//! Tests which jobs an account without SUPER may watch, control and undo.

use std::time::Duration;

use ilmenite_session::SessionContext;

use super::program_privileges::{all, session_of};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

const SETUP: &str = "CREATE DATABASE other; CREATE TABLE other.secret (id INT PRIMARY KEY);
    CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT); INSERT INTO t VALUES (1, 4711, NULL), (2, 4711, NULL);
    CREATE USER dba, indexer, reader; GRANT ALL ON test.* TO dba; GRANT INDEX ON test.t TO indexer;
    GRANT SELECT ON test.* TO reader";

/// Runs a schema change and returns its job id.
async fn job(s: &mut SessionContext, sql: &str) -> String {
    ok(s, sql).await;
    rows(s, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
        .await
        .remove(0)
}

/// Checks that the result or the error of `ADMIN verb DDL JOBS id` contains `expected`.
async fn admin(s: &mut SessionContext, verb: &str, id: &str, expected: &str) {
    let answer = match run(s, &format!("ADMIN {verb} DDL JOBS {id}")).await {
        Ok(result) => result.text()[0][1].clone(),
        Err(error) => error.message.to_string(),
    };
    assert!(answer.contains(expected), "{verb} {id}: {answer}");
}

async fn awaited_row(s: &mut SessionContext, sql: &str) -> String {
    for _ in 0..6000 {
        if let Some(row) = rows(s, sql).await.pop() {
            return row;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{sql} returns no row");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_requires_the_privileges_of_the_change_and_of_its_reverse() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, SETUP).await;
    let [dba, indexer, reader] = &mut ["dba", "indexer", "reader"].map(|user| session_of(&node, user));
    let id = job(indexer, "CREATE INDEX i ON t (a)").await;
    admin(reader, "UNDO", &id, "ALTER command denied").await;
    admin(indexer, "UNDO", &id, "successful").await;
    let id = job(root, "ALTER TABLE t DROP COLUMN b").await;
    admin(indexer, "UNDO", &id, "ALTER command denied").await;
    admin(dba, "UNDO", &id, "successful").await;
    ok(root, "CREATE INDEX partial ON t (a) WHERE a > 5").await;
    let id = job(indexer, "DROP INDEX partial ON t").await;
    admin(indexer, "UNDO", &id, "SELECT command denied").await;
    for (setup, change) in [
        (
            "CREATE PROCEDURE p() DO 1",
            "ALTER PROCEDURE p SQL SECURITY INVOKER",
        ),
        (
            "CREATE VIEW v AS SELECT id FROM other.secret",
            "ALTER DEFINER = dba VIEW v AS SELECT 1",
        ),
        (
            "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (b) REFERENCES other.secret (id)",
            "ALTER TABLE t DROP FOREIGN KEY f",
        ),
    ] {
        ok(root, setup).await;
        let id = job(root, change).await;
        admin(dba, "WAIT FOR", &id, "successful").await;
        admin(dba, "UNDO", &id, "the SUPER privilege").await;
    }
    let id = job(dba, "CREATE INDEX i ON t (a)").await;
    let moved = job(root, "RENAME TABLE t TO other.moved").await;
    for id in [&id, &moved, "999999"] {
        admin(dba, "UNDO", id, "the SUPER privilege").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_and_outcomes_omit_other_databases_and_unreadable_values() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, SETUP).await;
    let [dba, indexer] = &mut ["dba", "indexer"].map(|user| session_of(&node, user));
    ok(root, "SET ilmenite_ddl_async = ON").await;
    let id = job(root, "CREATE UNIQUE INDEX u ON t (a)").await;
    admin(dba, "WAIT FOR", &id, "4711").await;
    admin(indexer, "WAIT FOR", &id, "1062](hidden").await;
    let hidden = job(root, "CREATE INDEX i ON other.secret (id)").await;
    admin(root, "WAIT FOR", &hidden, "successful").await;
    admin(dba, "WAIT FOR", &hidden, "the SUPER privilege").await;
    for what in [
        "JOBS 1",
        "JOB QUERIES LIMIT 1",
        &format!("JOB QUERIES {id}, {hidden}"),
    ] {
        let shown = rows(indexer, &format!("ADMIN SHOW DDL {what}")).await;
        assert_eq!(shown.len(), 1, "{shown:?}");
        assert!(
            !shown[0].contains("secret") && !shown[0].contains("'4711'"),
            "{shown:?}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_job_is_controlled_without_revealing_its_blocker() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, SETUP).await;
    let [dba, reader] = &mut ["dba", "reader"].map(|user| session_of(&node, user));
    all(root, "BEGIN; SELECT 'private' FROM t").await;
    ok(
        dba,
        "SET ilmenite_ddl_async = ON, ilmenite_ddl_postpone_publish = ON",
    )
    .await;
    let id = job(dba, "CREATE INDEX i ON t (a)").await;
    let blockers = "SELECT USER, STATEMENT FROM information_schema.ddl_blockers";
    assert_eq!(awaited_row(dba, blockers).await, "NULL|NULL");
    assert!(rows(reader, blockers).await.is_empty());
    let shown = rows(dba, "ADMIN SHOW DDL JOBS 0").await.concat();
    assert!(
        shown.contains("another user") && !shown.contains("private"),
        "{shown}"
    );
    for verb in ["PAUSE", "RESUME", "COMPLETE", "CANCEL", "WAIT FOR"] {
        admin(reader, verb, &id, "ALTER command denied").await;
    }
    assert_eq!(
        fails(dba, &format!("ADMIN ALTER DDL JOBS {id} THREAD = 9")).await,
        1227
    );
    admin(dba, "PAUSE", &id, "successful").await;
    ok(root, "COMMIT").await;
    let paused = "SELECT MAY_CONTROL FROM information_schema.ddl_jobs WHERE STATE = 'paused'";
    assert_eq!(awaited_row(dba, paused).await, "YES");
    assert_eq!(awaited_row(reader, paused).await, "NO");
    for verb in ["RESUME", "WAIT FOR", "COMPLETE"] {
        admin(dba, verb, &id, "successful").await;
    }
    let id = job(dba, "CREATE INDEX j ON t (b)").await;
    admin(dba, "CANCEL", &id, "successful").await;
    node.stop().await;
}
