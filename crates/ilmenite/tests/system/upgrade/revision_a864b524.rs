//! Tests what revision a864b524 was the first to store: migration files and backfills. It was also the last to store
//! the syntax and the defaults that later releases lack.

use mysql_async::prelude::Queryable;

use super::released::{OF_A864B524, expected, fixture, fixture_without_data, start, time_between_marks, uri};
use crate::support::upgrade::texts;
use crate::support::{admin_check, binary, job, number, output, refused, rows, run, value};

const PAUSED_FILE: &str =
    "SELECT JOB_ID FROM information_schema.ddl_files WHERE FILE_NAME = 'V3__paused.sql'";

#[tokio::test(flavor = "multi_thread")]
async fn paused_file_finishes_and_applied_files_are_skipped() {
    let mut server = fixture(OF_A864B524, &[]);
    let conn = &mut start(&mut server).await;
    let paused = number(conn, PAUSED_FILE).await;
    let build = "SELECT JOB_ID FROM information_schema.ddl_jobs WHERE END_TIME IS NULL AND PARENT_JOB_ID";
    let build = number(conn, &format!("{build} = {paused}")).await;
    run(conn, &format!("ADMIN ALTER DDL JOBS {build} MAX_WRITE_SPEED = 0")).await;
    run(conn, &format!("ADMIN RESUME DDL JOBS {paused}")).await;
    let job = job::wait_for(conn, paused, 120, "finished", |job| job.is_over()).await;
    assert_eq!(job.state, "synced", "{job:?}");

    let mut apply = binary();
    apply.args([
        "apply",
        "--database",
        "filed",
        "--port",
        &server.address().port().to_string(),
        "--file",
    ]);
    apply.arg(server.dir().join("scripts"));
    let (status, text) = output(apply, 120).await;
    assert_eq!(status, Some(0), "{text}");
    let prices = "SELECT COUNT(*), MIN(price), MAX(price) FROM filed.by_paused_file FORCE INDEX (added)";
    assert_eq!(texts(conn, prices).await, ["200|1001|1001"]);
    assert_eq!(
        texts(conn, "SELECT DISTINCT price, cents FROM filed.by_file").await,
        ["0|1000"]
    );
    admin_check(conn, "filed.by_paused_file").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_and_backfill_can_be_undone_until_they_expire() {
    let mut server = fixture(OF_A864B524, &[]);
    let conn = &mut start(&mut server).await;
    // The undo of a file waits for the unfinished files of its database.
    let paused = number(conn, PAUSED_FILE).await;
    run(conn, &format!("ADMIN CANCEL DDL JOBS {paused}")).await;
    job::wait_for(conn, paused, 120, "rolled back", |job| job.is_over()).await;
    let prices = "SELECT COUNT(*), price FROM filed.by_paused_file GROUP BY price";
    assert_eq!(texts(conn, prices).await, ["200|10"]);
    // The fixture has the longest undo window, which is one year.
    let age = format!(
        "SELECT TIMESTAMPDIFF(HOUR, '{}', UTC_TIMESTAMP())",
        time_between_marks(&server)
    );
    let hours_left = 8760 - number(conn, &age).await;
    for (id, table) in expected(&server, "undoable-scripts")
        .lines()
        .zip(["by_file", "by_batch"])
    {
        let undone = conn.query_drop(format!("ADMIN UNDO DDL JOBS {id}")).await;
        let prices = texts(
            conn,
            &format!("SELECT COUNT(*), price FROM filed.{table} GROUP BY price"),
        )
        .await;
        if hours_left > 2 {
            undone.expect(table);
            assert_eq!(prices, ["1400|10"], "{table}");
        } else if hours_left < 0 {
            assert_ne!(prices, ["1400|10"], "{table}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn store_keeps_the_defaults_that_it_never_wrote() {
    let mut server = fixture(OF_A864B524, &[]);
    let conn = &mut start(&mut server).await;
    run(conn, "CREATE DATABASE later").await;
    for (table, options) in [("later.plain", ""), ("later.western", "CHARSET latin1")] {
        run(
            conn,
            &format!("CREATE TABLE {table} (a CHAR(9) UNIQUE) {options}"),
        )
        .await;
        run(conn, &format!("INSERT INTO {table} VALUES ('a'), ('A')")).await;
    }
    assert_eq!(value(conn, "SELECT @@ilmenite_explain_style").await, "tidb");
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_with_old_syntax_are_shown_in_a_form_that_loads() {
    let mut server = fixture_without_data(OF_A864B524);
    let conn = &mut start(&mut server).await;
    run(
        conn,
        &format!("RESTORE DATABASE attic FROM '{}'", uri(&server, "backup")),
    )
    .await;
    run(conn, "USE attic").await;
    assert_eq!(refused(conn, "SELECT key FROM items").await, 1064);
    for (object, column) in [
        ("VIEW sampled", 1),
        ("VIEW unjoined", 1),
        ("FUNCTION known", 2),
        ("PROCEDURE tidy", 2),
        ("TRIGGER note_item", 2),
        ("EVENT sweep", 3),
    ] {
        let create = rows(conn, &format!("SHOW CREATE {object}"))
            .await
            .remove(0)
            .remove(column);
        run(conn, &format!("DROP {object}")).await;
        run(conn, &create).await;
    }
    let sampled = texts(conn, "SELECT *, known(1) FROM sampled, unjoined ORDER BY 1").await;
    assert_eq!(sampled, ["1|7|10|9|1", "2|Bob|20|9|1", "3|bob|NULL|9|1"]);
    assert_eq!(texts(conn, "CALL tidy()").await, ["4|1,3,4|4"]);
}
