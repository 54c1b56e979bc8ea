//! Tests that a full disk pauses a file and its rollback.

use mysql_async::Conn;

use crate::support::migration_files::{control, fill, history, submit_until_gate};
use crate::support::{Server, job, number, run};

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
