//! The failpoint matrix of script jobs. Each cell disturbs one pass of a failpoint while a file with each kind of
//! backfill is applied, rolled back or undone. The long tier runs every cell.

use ilmenite_testkit::{by_tier, seed};
use mysql_async::prelude::Queryable;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::fixture::create;
use super::generator::{complete_result, connect, finish_jobs, restart};
use crate::support::migration_files::{assert_same, contents, control, history};
use crate::support::{Server, number};

const STATEMENTS: [&str; 6] = [
    "BATCH LIMIT 140 UPDATE p SET d = d + 1",
    "BATCH LIMIT 700 UPDATE p SET n = n + 1",
    "ALTER TABLE r ADD z INT",
    "BATCH LIMIT 20 DELETE FROM p WHERE id NOT IN (SELECT p + 10 FROM c) AND id < 60",
    "BATCH LIMIT 30 INSERT INTO h SELECT id, v FROM r",
    "UPDATE r SET v = v * 2, z = v",
];
/// The failpoints, each with the number of its first passes that are disturbed.
const POINTS: [(&str, u32); 5] = [
    ("script::checkpoint::before", 30),
    ("script::checkpoint::after", 30),
    ("script::selection::before", 2),
    ("script::revert::before", 26),
    ("script::branches::close", 1),
];

#[tokio::test(flavor = "multi_thread")]
async fn crash_applies_a_file_once() {
    check_cells("panic").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transient_error_applies_a_file_once() {
    check_cells("return(transient)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_error_applies_a_file_once_or_not_at_all() {
    check_cells("return(permanent)").await;
}

async fn check_cells(action: &str) {
    let cells = POINTS
        .iter()
        .flat_map(|(point, passes)| (0..*passes).map(move |pass| format!("{point}={pass}*off->1*{action}")));
    let mut cells = Vec::from_iter(cells);
    cells.shuffle(&mut StdRng::seed_from_u64(seed()));
    let mut server = Server::start().await;
    let complete = complete_result(&server, &STATEMENTS).await.unwrap();
    for cell in cells.into_iter().take(by_tier(2, usize::MAX)) {
        create(&mut server.connect().await, "shop").await;
        let original = contents(&mut connect(&server).await).await;
        restart(&mut server, std::slice::from_ref(&cell)).await;
        let fails = cell.contains("revert");
        let text = STATEMENTS.join(";") + if fails { "; SELECT nothing" } else { "" };
        drop(
            connect(&server)
                .await
                .exec_drop("ADMIN APPLY FILE 'f.sql' FROM ?", (&text,))
                .await,
        );
        finish_jobs(&mut server).await;
        let conn = &mut connect(&server).await;
        let id = number(
            conn,
            "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs WHERE JOB_TYPE = 'apply file'",
        )
        .await;
        let (outcome, states) = (control(conn, "WAIT FOR", id).await, history(conn).await.concat());
        let context = format!("{cell}: {outcome}");
        assert!(
            cell.contains("permanent") || (outcome == "successful") != fails,
            "{context}"
        );
        if outcome == "successful" {
            assert_same(&contents(conn).await, &complete, &context);
        }
        if !states.is_empty() {
            assert_eq!(states == "f.sql applied", outcome == "successful", "{context}");
            assert_eq!(control(conn, "UNDO", id).await, "successful", "{context}");
        }
        assert_same(&contents(conn).await, &original, &context);
    }
}
