//! Tests that a rollback and an undo of changed rows restore the values that schema changes have retained.

use mysql_async::Conn;

use crate::support::migration_files::{assert_same, contents, control, submit_around, submit_until_gate};
use crate::support::{Server, job, number, rows, run};

const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, a INT, p DECIMAL(8, 3)); \
                     INSERT INTO t VALUES (1, 1, 1.125), (2, 2, 2.125)";
const ROUND: &str = "ALTER TABLE t MODIFY p DECIMAL(8, 1)";

async fn job_of(conn: &mut Conn, statement: &str) -> i64 {
    let prefix = if statement.starts_with("ALTER") {
        ""
    } else {
        "BATCH LIMIT 2 "
    };
    run(conn, &format!("{prefix}{statement}")).await;
    job::newest(conn).await.id
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_between_conversions_are_rolled_back_exactly() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for change in [
        "UPDATE t SET a = 9 WHERE id = 1",
        "UPDATE t SET p = p + 1",
        "DELETE FROM t WHERE id = 1",
        "REPLACE INTO t VALUES (1, 1, 1.1)",
    ] {
        for next in [
            "DO 0",
            "ALTER TABLE t MODIFY p VARCHAR(20)",
            "ALTER TABLE t DROP p",
        ] {
            run(conn, TABLE).await;
            let (before, text) = (contents(conn).await, format!("{ROUND}; {change}; {next}"));
            submit_around(conn, &text, "DO 0", "SELECT nothing").await;
            assert_same(&contents(conn).await, &before, &text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_undone_exactly_in_both_orders() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    for statements in [
        ["DELETE FROM t WHERE id = 2", "ALTER TABLE t DROP a"],
        ["DELETE FROM t WHERE id = 2", ROUND],
        ["UPDATE t SET p = p + 1", ROUND],
        ["UPDATE t SET p = p + 0.001", ROUND],
        [ROUND, "DELETE FROM t WHERE id = 2"],
        [ROUND, "UPDATE t SET p = p + 1"],
    ] {
        for order in [[0, 1], [1, 0]] {
            run(conn, TABLE).await;
            let before = contents(conn).await;
            let jobs = [
                job_of(conn, statements[0]).await,
                job_of(conn, statements[1]).await,
            ];
            let context = format!("{statements:?} in the order {order:?}");
            for at in order {
                assert_eq!(control(conn, "UNDO", jobs[at]).await, "successful", "{context}");
            }
            assert_same(&contents(conn).await, &before, &context);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rounding_does_not_hide_a_later_write() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, TABLE).await;
    let id = job_of(conn, "UPDATE t SET p = 5.111").await;
    run(conn, &format!("UPDATE t SET p = 5.149 WHERE id = 2; {ROUND}")).await;
    assert_ne!(control(conn, "UNDO", id).await, "successful");
    assert_eq!(rows(conn, "SELECT p FROM t").await, [["1.1"], ["5.1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_stays_if_its_truncated_rows_are_gone() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, TABLE).await;
    let file = submit_until_gate(conn, "f.sql", "TRUNCATE t", "SELECT nothing").await;
    let truncation = number(conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await;
    assert_eq!(control(conn, "PURGE", truncation).await, "successful");
    run(conn, "DO RELEASE_LOCK('gate')").await;
    let outcome = control(conn, "WAIT FOR", file).await;
    assert!(outcome.contains("no longer retained"), "{outcome}");
    run(conn, "SELECT * FROM t").await;
}
