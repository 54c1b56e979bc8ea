//! Tests runs that meet a timeout, a lost connection or a rollback that cannot finish.

use std::time::Duration;

use mysql_async::Conn;

use super::project::{Project, SCALE};
use crate::support::{binary, job, output, run, within};

/// A statement at which a file waits until the transaction of `hold_table` ends.
const BLOCKED_CHANGE: &str = "ALTER TABLE held ADD b INT;";

/// Opens a transaction that blocks `BLOCKED_CHANGE`.
async fn hold_table(project: &Project) -> Conn {
    let mut conn = project.server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE held (a INT); BEGIN; INSERT INTO held VALUES (1)",
    )
    .await;
    conn
}

async fn wait_for_value(project: &Project, value: &str) {
    within(120, "the file's first statement", async {
        while project.value().await != value {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_cancels_all_submitted_files() {
    let project = Project::new(&[("1.sql", &format!("{SCALE} DO SLEEP(100);")), ("2.sql", SCALE)]).await;
    let said = project
        .fails(
            &["--timeout", "10s"],
            "the timeout of 10s has expired while applying",
        )
        .await;
    assert!(said.contains("1.sql was "), "{said}");
    job::wait_for_all(&mut project.server.connect().await, 120).await;
    assert_eq!(project.value().await, "1");
    assert!(project.history().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_ends_the_wait_for_another_client() {
    let project = Project::new(&[("1.sql", SCALE)]).await;
    let other = &mut project.server.connect().await;
    run(other, "DO GET_LOCK(CONCAT('ilmenite apply ', MD5('test')), 0)").await;
    project
        .fails(&["--timeout", "2"], "no job of this run is in progress")
        .await;
    assert_eq!(project.value().await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_names_the_blocking_connection_and_force_ends_it() {
    let project = Project::new(&[("1.sql", &format!("{SCALE} {BLOCKED_CHANGE}"))]).await;
    let _blocker = hold_table(&project).await;
    let release = async {
        wait_for_value(&project, "10").await;
        // The client polls at least once a second.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let file = project
            .column("SELECT JOB_ID FROM information_schema.ddl_files")
            .await;
        project.run(&format!("ADMIN FORCE DDL JOBS {}", file[0])).await;
    };
    tokio::join!(project.succeeds(&[], "blocked by connection"), release);
}

#[tokio::test(flavor = "multi_thread")]
async fn run_continues_after_a_restart() {
    let mut project =
        Project::new(&[("1.sql", &format!("{SCALE} {BLOCKED_CHANGE}")), ("2.sql", SCALE)]).await;
    project.server.stop().await;
    project.server.fix_ports();
    project.server.restart().await;
    let _blocker = hold_table(&project).await;
    let (mut command, port) = (binary(), project.server.address().port().to_string());
    command
        .args(["apply", "--port", &port, "--database", "test", "--file"])
        .arg(project.path(""));
    let crash = async {
        wait_for_value(&project, "10").await;
        project.server.kill();
        project.server.restart().await;
    };
    let ((code, said), ()) = tokio::join!(output(command, 300), crash);
    assert!(code == Some(0) && said.contains("Reconnecting"), "{said}");
    assert_eq!(project.value().await, "100");
    assert_eq!(project.history().await, ["1.sql", "2.sql"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn file_whose_rollback_meets_a_later_write_is_incomplete() {
    let text = format!("{SCALE} {BLOCKED_CHANGE} INSERT INTO u VALUES (1, 0);");
    let project = Project::new(&[("1.sql", &text)]).await;
    let mut blocker = hold_table(&project).await;
    let application = async {
        wait_for_value(&project, "10").await;
        project.run("UPDATE u SET v = 7 WHERE id = 1").await;
        run(&mut blocker, "COMMIT").await;
    };
    let (said, ()) = tokio::join!(project.fails(&[], "1.sql is incomplete"), application);
    assert!(
        !said.contains("was rolled back") && !said.contains("was not applied"),
        "{said}"
    );
    project.fails(&[], "ADMIN UNDO DDL JOBS").await;
    assert_eq!(project.value().await, "7");
}
