//! Tests that index builds and imports finish after an older version paused them in the middle of a step.
//! `scripts/paused-builds-data` wrote the fixture. Its tasks have finished, paused and failed subtasks, which
//! list their sorted runs in their own rows. The jobs continue as soon as the server is writable.

use super::released::{contents, start};
use crate::support::upgrade::{texts, unpack};
use crate::support::{Server, admin_check, code, job, number, run};

const ARCHIVE: &str = "paused-builds.tar.zst";
/// The tables with a paused build of the index `added`. All have the same rows as the table `original`.
const INDEXED: [&str; 5] = [
    "in_read",
    "in_merge",
    "in_ingest",
    "unique_in_merge",
    "unique_in_ingest",
];
const IMPORTED: [&str; 2] = ["import_in_merge", "import_with_duplicates"];

/// Asserts that a finished build has continued the task that the old version started.
pub(super) fn assert_not_restarted(server: &Server, job: &job::Job) {
    let id = job.id;
    // The key of a build's task ends in the number of times that the build has started again.
    let has_round = |round: u32| server.log().contains(&format!("ddl/backfill/{id}/{round}"));
    assert!(has_round(0) && !has_round(1), "the job started again: {job:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_paused_in_each_step_continue_from_their_runs() {
    let mut server = Server::stopped(None, &[]);
    unpack(ARCHIVE, server.dir());
    assert!(!server.objects().is_empty(), "the fixture has sorted runs");
    let mut conn = start(&mut server).await;
    let mut waiting = job::jobs(&mut conn, 0).await;
    waiting.retain(|job| !job.is_over());
    // A job with several indexes has one more row for each.
    waiting.dedup_by_key(|job| job.id);
    assert_eq!(waiting.len(), INDEXED.len() + IMPORTED.len() + 1, "{waiting:?}");

    run(&mut conn, "SET GLOBAL super_read_only = OFF").await;
    run(&mut conn, "SET GLOBAL read_only = OFF").await;
    for id in waiting.iter().map(|job| job.id) {
        let job = job::wait_for(&mut conn, id, 120, "its end", |job| job.is_over()).await;
        // One of this table's two equal keys is in a run that the old version has already merged.
        if job.table == "duplicate_in_merge" {
            assert_eq!(job.state, "rollback done", "{job:?}");
            assert!(job.comments.contains("Duplicate entry 'zz'"), "{job:?}");
            continue;
        }
        assert_eq!(job.state, "synced", "{job:?}");
        // An import of local files restarts after a reboot, and the fixture is from another boot.
        if IMPORTED.contains(&job.table.as_str()) {
            continue;
        }
        assert_not_restarted(&server, &job);
    }
    job::assert_no_objects(&server);

    let original = contents(&mut conn, "original").await;
    for table in INDEXED {
        assert_eq!(contents(&mut conn, table).await, original, "{table}");
        let through_index = format!("SELECT COUNT(*) FROM {table} FORCE INDEX (added) WHERE pad > ''");
        assert_eq!(number(&mut conn, &through_index).await, 197, "{table}");
        admin_check(&mut conn, table).await;
    }
    for table in ["unique_in_merge", "unique_in_ingest"] {
        let duplicate = format!("INSERT INTO {table} VALUES (2000, 1, 'old30')");
        assert_eq!(code(&mut conn, &duplicate).await.0, 1062, "{table}");
    }
    for table in IMPORTED {
        let intact = "n = id % 7 + 1 AND pad = CONCAT(REPEAT('x', 2900), id)";
        let sql = format!("SELECT COUNT(*), MIN(id), MAX(id), SUM({intact}) FROM {table}");
        assert_eq!(texts(&mut conn, &sql).await, ["200|1|200|200"], "{table}");
        admin_check(&mut conn, table).await;
    }
}
