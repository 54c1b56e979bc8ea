//! Applies random files with a failure or a crash at a random position. The same statements, sent one by one to a twin
//! database, give the complete result.

use std::time::Duration;

use ilmenite_testkit::{by_tier, seed};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fixture::{FAILURES, STEPS, create};
use crate::support::migration_files::{assert_same, contents, control};
use crate::support::{Server, run};

const CRASHES: [&str; 5] = [
    "script::checkpoint::before",
    "script::checkpoint::after",
    "script::revert::before",
    "ddl::step::after",
    "ddl::finish::before",
];

fn random_file(rng: &mut StdRng) -> Vec<&'static str> {
    let count = rng.random_range(2..=5);
    let mut statements = Vec::from_iter(STEPS.sample(rng, count).flat_map(|group| group.iter().copied()));
    if rng.random_bool(0.4) {
        statements.insert(
            rng.random_range(0..=statements.len()),
            FAILURES.choose(rng).unwrap(),
        );
    }
    statements
}

/// Returns the result of the statements in a twin database, or `None` if one fails.
pub(super) async fn complete_result(server: &Server, statements: &[&str]) -> Option<Vec<String>> {
    let conn = &mut server.connect().await;
    create(conn, "twin").await;
    for statement in statements {
        conn.query_drop(*statement).await.ok()?;
    }
    Some(contents(conn).await)
}

pub(super) async fn connect(server: &Server) -> Conn {
    let mut conn = server.connect().await;
    run(&mut conn, "USE shop").await;
    conn
}

/// Waits until no job is left. If the server crashes first, it is started again. Returns whether it crashed.
pub(super) async fn finish_jobs(server: &mut Server) -> bool {
    let mut conn = Conn::new(server.opts()).await.ok();
    let active = "SELECT COUNT(*) FROM information_schema.ddl_jobs WHERE STATE NOT IN ('synced', 'cancelled', 'rollback done')";
    while let Some(count) = async { conn.as_mut()?.query_first::<u32, _>(active).await.ok()? }.await {
        if count == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    let has_crashed = server.has_exited();
    restart(server, &[]).await;
    crate::support::job::wait_for_all(&mut server.connect().await, 300).await;
    has_crashed
}

pub(super) async fn restart(server: &mut Server, failpoints: &[String]) {
    server.kill();
    server.set_failpoints(failpoints);
    server.restart().await;
}

/// The number of files that one server checks in one part of the long tier.
const PART_FILES: u64 = 63;

async fn check_files(first_seed: u64) {
    let (mut server, mut crashes, mut complete) = (Server::start().await, 0, 0);
    let count = by_tier(6, PART_FILES);
    for seed in first_seed..first_seed + count {
        let mut rng = StdRng::seed_from_u64(seed);
        let statements = random_file(&mut rng);
        let text = statements.join(";\n");
        let expected = complete_result(&server, &statements).await;
        create(&mut server.connect().await, "shop").await;
        let original = contents(&mut connect(&server).await).await;
        let crash = |rng: &mut StdRng| {
            [format!(
                "{}={}*off->panic",
                CRASHES.choose(rng).unwrap(),
                rng.random_range(1..=statements.len() + 2)
            )]
        };
        let (during_file, during_undo) = (crash(&mut rng), crash(&mut rng));
        let context = format!("seed {seed}, {during_file:?}, {during_undo:?}:\n{text}");
        restart(&mut server, &during_file).await;
        let submitted = connect(&server)
            .await
            .exec_drop("ADMIN APPLY FILE 'f.sql' FROM ?", (&text,))
            .await;
        crashes += u64::from(finish_jobs(&mut server).await || submitted.is_err());
        let conn = &mut connect(&server).await;
        let id = crate::support::number(
            conn,
            "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs WHERE JOB_TYPE = 'apply file'",
        )
        .await;
        let context = format!("{context}\n{}", control(conn, "WAIT FOR", id).await);
        assert_same(
            &contents(conn).await,
            expected.as_ref().unwrap_or(&original),
            &context,
        );
        if expected.is_some() {
            complete += 1;
            restart(&mut server, &during_undo).await;
            let undone = connect(&server)
                .await
                .query_first::<(i64, String), _>(format!("ADMIN UNDO DDL JOBS {id}"))
                .await;
            crashes += u64::from(finish_jobs(&mut server).await);
            assert_same(
                &contents(&mut connect(&server).await).await,
                &original,
                &format!("{context}\nundo: {undone:?}"),
            );
        }
    }
    println!("{count} files, {complete} complete, {crashes} crashes");
    assert!(complete > 0 && crashes > 0);
}

async fn check_part(part: u64) {
    let first = seed() + part * PART_FILES;
    tokio::join!(check_files(first), check_files(first.wrapping_add(1 << 32)));
}

#[tokio::test(flavor = "multi_thread")]
async fn random_files_end_complete_or_unapplied() {
    check_part(0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: each part fills a slice"]
async fn long_tier_random_files_part_2() {
    check_part(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: each part fills a slice"]
async fn long_tier_random_files_part_3() {
    check_part(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: each part fills a slice"]
async fn long_tier_random_files_part_4() {
    check_part(3).await;
}
