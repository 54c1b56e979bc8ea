//! Tests SIGKILL during an index build. After a restart, the job must resume automatically and finish, the
//! index must match the table, no acknowledged write may be lost, and no temporary object may remain.

use std::time::{Duration, Instant};

use ilmenite_testkit::{by_tier, rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::hold::{Hold, INGEST};
use crate::support::load::{TABLE, WriteWorkload, create};
use crate::support::{Server, admin_check, job, rows, run, wait_until, within};

const WRITERS: i64 = 3;
/// Pairs of an index name and the statement that builds it. The values of `u` are unique, so every build can
/// succeed.
const BUILDS: [(&str, &str); 4] = [
    ("u_u", "ALTER TABLE w ADD UNIQUE INDEX u_u (u)"),
    ("i_c", "ALTER TABLE w ADD INDEX i_c (c, s)"),
    ("i_kd", "ALTER TABLE w ADD INDEX i_kd (k, d)"),
    (
        "u_sid",
        "ALTER TABLE w ADD UNIQUE INDEX u_sid (s(20), id), ADD INDEX i_k (k)",
    ),
];
const FULLTEXT_BUILDS: [(&str, &str); 3] = [
    ("f_s", "ALTER TABLE w ADD FULLTEXT f_s (s)"),
    ("f_sc", "ALTER TABLE w ADD FULLTEXT f_sc (s, c)"),
    (
        "f_n",
        "ALTER TABLE w ADD FULLTEXT f_n (s) WITH PARSER ngram, ADD UNIQUE INDEX u_u (u)",
    ),
];

async fn indexes(conn: &mut Conn) -> Vec<String> {
    let sql = "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'test' AND
        TABLE_NAME = 'w' AND INDEX_NAME <> 'PRIMARY' ORDER BY INDEX_NAME";
    rows(conn, sql)
        .await
        .into_iter()
        .map(|mut row| row.remove(0))
        .collect()
}

async fn drop_indexes(conn: &mut Conn) {
    for index in indexes(conn).await {
        run(conn, &format!("ALTER TABLE w DROP INDEX {index}")).await;
    }
}

async fn kill_at_random(builds: &[(&str, &'static str)], rounds: u64, count: i64, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut server = Server::for_rows(count).await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri()),
    )
    .await;
    create(&mut conn, count).await;
    let mut load = WriteWorkload::new(WRITERS, count, seed);

    // Measure each build without a kill, to get the interval from which kill times are drawn.
    let mut typical = Vec::new();
    load.start(server.opts(), false).await;
    for (_, ddl) in builds {
        let began = Instant::now();
        job::run_unaided(&server, &mut conn, ddl).await;
        typical.push(began.elapsed());
    }
    load.stop().await;
    drop_indexes(&mut conn).await;

    let (mut unsent, mut resumed, mut finished) = (0, 0, 0);
    let mut round = 0;
    while round < rounds || resumed == 0 {
        // If no random kill has interrupted a job, one extra round kills the server while the job is held.
        let hold = (round >= rounds).then(|| Hold::at(INGEST, [&server]));
        round += 1;
        let which = rng.random_range(0..builds.len());
        let (name, ddl) = builds[which];
        let newest_before = job::newest(&mut conn).await.id;
        load.start(server.opts(), true).await;
        let mut alter_conn = server.connect().await;
        let alter = tokio::spawn(async move {
            let result = alter_conn.query_drop(ddl).await;
            // The statement may lose its connection, but must never get a server error.
            assert!(
                matches!(result, Ok(()) | Err(Error::Io(_) | Error::Driver(_))),
                "{ddl}: {result:?}"
            );
            result.is_ok()
        });
        let began = Instant::now();
        match &hold {
            Some(hold) => hold.wait_for_nodes(1).await,
            None => tokio::time::sleep(typical[which].mul_f64(rng.random_range(0.0..0.9))).await,
        }
        let moment = began.elapsed();
        server.kill();
        drop(hold);
        let acknowledged = alter.await.expect("the ALTER did not fail otherwise");
        load.stop().await;
        // Sometimes kill the server again during or just after recovery.
        if rng.random_ratio(1, 4) {
            server.restart().await;
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..300))).await;
            server.kill();
        }
        server.restart().await;

        conn = server.connect().await;
        let jobs = job::wait_for_all(&mut conn, 300).await;
        let outcome = jobs.iter().find(|job| job.id > newest_before);
        let there = indexes(&mut conn).await;
        println!(
            "round {round}: {name} killed after {moment:.0?}: {:?}, indexes {there:?}",
            outcome.map(|j| &j.state)
        );
        match outcome {
            None => {
                unsent += 1;
                assert!(
                    !acknowledged && there.is_empty(),
                    "round {round}: no job, yet {there:?} (acknowledged: {acknowledged})"
                );
            }
            // The job was valid, so it must have resumed and finished.
            Some(job) => {
                assert_eq!(job.state, "synced", "round {round}: {job:?}");
                assert!(there.iter().any(|i| i == name), "round {round}: {there:?}");
                if acknowledged { finished += 1 } else { resumed += 1 }
            }
        }
        admin_check(&mut conn, TABLE).await;
        load.verify(&mut conn).await;
        // The background cleanup of object storage deletes partly written objects soon after the restart.
        wait_until(60, &format!("round {round}: objects are left"), || {
            let left = server.objects().len();
            async move { left == 0 }
        })
        .await;
        drop_indexes(&mut conn).await;
    }
    println!(
        "{round} kills: {unsent} before the job was there, {resumed} in the middle of it, {finished} after it"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_resume_after_sigkill() {
    let seed = seed();
    within(
        600,
        "the rounds",
        kill_at_random(&BUILDS, rounds(1, 6), by_tier(10_000, 40_000), seed),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fulltext_builds_resume_after_sigkill() {
    let builds = &FULLTEXT_BUILDS[..by_tier(1, 3)];
    let kills = kill_at_random(builds, rounds(1, 6), by_tier(3000, 10_000), seed());
    within(600, "the rounds", kills).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (minutes)"]
async fn soak_jobs_resume_after_each_of_a_hundred_sigkills() {
    let seed = seed();
    within(
        3600,
        "the rounds",
        kill_at_random(&[&BUILDS[..], &FULLTEXT_BUILDS].concat(), 100, 200_000, seed),
    )
    .await;
}

/// A dropped index is still maintained during the undo window, so undo is instant. The index must match its
/// table even if the server is killed at any moment.
#[tokio::test(flavor = "multi_thread")]
async fn undo_of_drop_index_is_crash_safe() {
    let seed = seed();
    within(
        600,
        "the rounds",
        undo_at_random(rounds(1, 5), by_tier(2000, 20_000), seed),
    )
    .await;
}

async fn undo_at_random(rounds: u64, count: i64, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut server = Server::for_rows(count).await;
    let mut conn = server.connect().await;
    create(&mut conn, count).await;
    run(&mut conn, "ALTER TABLE w ADD INDEX i_c (c, s), ADD INDEX i_k (k)").await;
    let mut load = WriteWorkload::new(WRITERS, count, seed);
    for round in 1..=rounds {
        run(&mut conn, "ALTER TABLE w DROP INDEX i_c").await;
        let dropped = job::newest(&mut conn).await.id;
        load.start(server.opts(), true).await;
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..300))).await;
        let undo = format!("ADMIN UNDO DDL JOBS {dropped}");
        let mut undoing = server.connect().await;
        let sent = undo.clone();
        let undoing = tokio::spawn(async move { undoing.query_drop(sent).await.is_ok() });
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..40))).await;
        server.kill();
        let acknowledged = undoing.await.expect("it has run");
        load.stop().await;
        server.restart().await;
        conn = server.connect().await;
        job::wait_for_all(&mut conn, 300).await;
        let is_back = indexes(&mut conn).await.iter().any(|index| index == "i_c");
        println!("round {round}: acknowledged: {acknowledged}, back: {is_back}");
        assert!(
            is_back || !acknowledged,
            "round {round}: it was there, and is not"
        );
        // The index must match the table whether it is visible or only retained for undo.
        admin_check(&mut conn, TABLE).await;
        load.verify(&mut conn).await;
        if !is_back {
            let undone = rows(&mut conn, &undo).await;
            assert_eq!(undone, [[dropped.to_string(), "successful".into()]]);
            admin_check(&mut conn, TABLE).await;
        }
    }
}
