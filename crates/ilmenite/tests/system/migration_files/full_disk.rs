//! Tests that a full disk pauses a file and its rollback.

use mysql_async::Conn;

use crate::support::migration_files::{control, fill, history, submit_until_gate};
use crate::support::{Server, job, number, run, wait_until};

/// Restarts the server with a full disk until `job` has paused, and then resumes the job with free space.
async fn pass_full_disk(server: &mut Server, id: i64) -> Conn {
    server.kill();
    let disk = rustix::fs::statvfs(server.dir()).unwrap();
    let reserve = (disk.f_bavail * disk.f_frsize / 3 * 4).to_string();
    server.set_args(&["--reserve-bytes", &reserve]);
    server.restart().await;
    let has_stopped = |job: &job::Job| job.state == "paused" || job.is_over();
    let paused = job::wait_for(&mut server.connect().await, id, 120, "the pause", has_stopped).await;
    assert!(
        paused.state == "paused" && paused.comments.contains("disk space"),
        "{paused:?}"
    );
    server.stop().await;
    server.set_args(&[]);
    server.restart().await;
    let mut conn = server.connect().await;
    assert_eq!(control(&mut conn, "RESUME", id).await, "successful");
    conn
}

#[tokio::test(flavor = "multi_thread")]
async fn file_and_its_rollback_continue_after_a_full_disk() {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, a INT); {}",
            fill("t", 1500, "0")
        ),
    )
    .await;
    let update = "UPDATE t SET a = a + 1";
    for (name, rest) in [("applied.sql", update), ("failed.sql", "SELECT nothing")] {
        let id = submit_until_gate(&mut conn, name, update, rest).await;
        conn = pass_full_disk(&mut server, id).await;
        let outcome = control(&mut conn, "WAIT FOR", id).await;
        assert_eq!(history(&mut conn).await, ["applied.sql applied"], "{outcome}");
        assert_eq!(
            number(&mut conn, "SELECT COUNT(*) FROM t WHERE a = 2").await,
            1500
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_does_not_release_the_tables_that_a_file_needs() {
    let mut server = Server::start().await;
    server.stop().await;
    server.set_failpoints(&["ddl::shortage::before=return".into()]);
    server.restart().await;
    let conn = &mut server.connect().await;
    for table in ["needed", "other"] {
        let fill = fill(table, 1500, "0");
        run(
            conn,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, a INT); {fill}"),
        )
        .await;
    }
    let id = submit_until_gate(conn, "f.sql", "TRUNCATE needed", "SELECT nothing").await;
    run(conn, "DROP TABLE other").await;
    wait_until(120, "the early release", || async {
        server.log().contains("table test.other")
    })
    .await;
    run(conn, "DO RELEASE_LOCK('gate')").await;
    let outcome = control(conn, "WAIT FOR", id).await;
    assert_eq!(
        number(conn, "SELECT COUNT(*) FROM needed").await,
        1500,
        "{outcome}"
    );
}
