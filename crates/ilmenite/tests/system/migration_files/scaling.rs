//! Tests that ten times the statements, files or rows cost at most 15 times the server's CPU time.

use std::time::Duration;

use ilmenite_testkit::{by_tier, data_directory};

use crate::support::migration_files::{apply, control, fill};
use crate::support::{Server, number, run};

/// Returns the CPU time that a new server takes to check, apply and undo `files`, on two tables of `rows` rows.
async fn cost(rows: u32, files: &[String]) -> Duration {
    let (server, directory) = (Server::start().await, data_directory());
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, code INT); CREATE TABLE u LIKE t",
    )
    .await;
    run(
        conn,
        &format!("{}; {}", fill("t", rows, "id"), fill("u", rows, "2 * id")),
    )
    .await;
    run(conn, "ANALYZE TABLE t, u").await;
    for (version, text) in (1..).zip(files) {
        std::fs::write(directory.path().join(format!("V{version}__step.sql")), text).unwrap();
    }
    let began = server.cpu_time();
    let (code, said) = apply(&server, directory.path(), &[]).await;
    assert_eq!(code, Some(0), "{said}");
    let last = number(conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_files").await;
    assert_eq!(control(conn, "UNDO", last).await, "successful");
    server.cpu_time() - began
}

async fn assert_linear(what: &str, size: u32, input: impl Fn(u32) -> (u32, Vec<String>)) {
    let mut times = Vec::new();
    for (rows, files) in [input(size), input(10 * size)] {
        times.push(cost(rows, &files).await);
    }
    println!("{size} and ten times as many {what}: {times:?}");
    assert!(times[1] <= times[0] * 15, "{what}: {times:?}");
}

fn update(id: u32) -> String {
    format!("UPDATE t SET code = code + 1 WHERE id = {id};\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_cost_linear_time() {
    assert_linear("updates", by_tier(60, 600), |count| {
        (count, vec![(1..=count).map(update).collect()])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_cost_linear_time() {
    let file = |id| match id % 3 {
        0 => format!("CREATE TABLE t{id} (a INT)"),
        _ => update(id),
    };
    assert_linear("files", by_tier(12, 100), |count| {
        (count, (1..=count).map(file).collect())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_cost_linear_time() {
    let text = "UPDATE t JOIN (SELECT code, COUNT(*) n FROM u GROUP BY code) g USING (code) SET t.code = t.code + 2 * g.n; \
                DELETE FROM t WHERE code NOT IN (SELECT code FROM u); \
                INSERT INTO u SELECT -id, code FROM t";
    assert_linear("rows", by_tier(2100, 20_000), |count| {
        (count, vec![text.to_owned()])
    })
    .await;
}
