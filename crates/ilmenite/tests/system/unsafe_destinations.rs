//! Tests archives, backups and exports whose directory vanishes, and object stores that cannot fence a leader.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;
use tempfile::TempDir;

use crate::support::hold::Hold;
use crate::support::s3::S3;
use crate::support::{Server, binary, code, output, rows, run, value, wait_until, within};

/// A directory that a test replaces with an empty one, as an unmount does.
struct Mount {
    dir: TempDir,
    uri: String,
}

impl Mount {
    /// `below` is the path of the URI's directory under the mount point.
    fn new(below: &str) -> Mount {
        let dir = data_directory();
        std::fs::create_dir(dir.path().join("mount")).unwrap();
        let uri = format!("file://{}/mount/{below}", dir.path().display());
        Mount { dir, uri }
    }

    fn paths(&self) -> [PathBuf; 2] {
        ["mount", "away"].map(|name| self.dir.path().join(name))
    }

    fn unmount(&self) {
        let [point, away] = self.paths();
        std::fs::rename(&point, away).unwrap();
        std::fs::create_dir(point).unwrap();
    }

    fn remount(&self) {
        let [point, away] = self.paths();
        assert!(is_empty(&point), "the directory was created again");
        std::fs::rename(away, point).unwrap();
    }
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().unwrap().next().is_none()
}

async fn wait_for_failure(server: &Server) {
    wait_until(120, "the status shows the failure", || async {
        let status = rows(&mut server.connect().await, "SHOW BACKUP LOGS STATUS").await;
        status[0].iter().any(|cell| cell == "Failing")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn synchronous_commit_waits_while_the_archive_is_unmounted() {
    for below in ["archive", ""] {
        let mount = Mount::new(below);
        let mut server = Server::with_args(&["--ship-to", &mount.uri, "--ship=sync"]).await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (id INT)").await;
        mount.unmount();
        let inserting = tokio::spawn(async move { conn.query_drop("INSERT INTO t VALUES (1)").await });
        wait_until(60, "shipping fails", || async {
            server.log().contains("does not exist; check the path")
        })
        .await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(!inserting.is_finished());
        mount.remount();
        within(60, "the commit", inserting).await.unwrap().unwrap();

        server.kill();
        mount.unmount();
        let (status, printed) = output(server.command(), 120).await;
        assert_eq!(status, Some(1), "{printed}");
        mount.remount();
        let (mut copy, mut restore) = (Server::stopped(None, &[]), binary());
        restore.args(["restore-store", &mount.uri, "--store"]);
        restore.arg(copy.data_dir());
        assert_eq!(output(restore, 300).await.0, Some(0));
        copy.restart().await;
        assert_eq!(rows(&mut copy.connect().await, "SELECT id FROM t").await, [["1"]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unmounted_archive_of_the_binary_log_is_not_created_again() {
    let (mount, server) = (Mount::new("archive"), Server::with_args(&["--log-bin"]).await);
    let (conn, uri) = (&mut server.connect().await, &mount.uri);
    let archive = format!("BACKUP LOGS TO '{uri}'");
    let back_up = format!("BACKUP DATABASE test TO '{uri}' INCREMENTAL");
    let restore = format!("RESTORE TABLE t TO restored FROM '{uri}' UNTIL END");
    for sql in ["CREATE TABLE t (id INT)", &archive, &back_up] {
        run(conn, sql).await;
    }
    mount.unmount();
    run(conn, "INSERT INTO t VALUES (1)").await;
    wait_for_failure(&server).await;
    for sql in [&archive, &back_up, &restore] {
        let (_, message) = code(conn, sql).await;
        assert!(message.contains("does not exist"), "{sql}: {message}");
    }
    mount.remount();
    run(conn, &archive).await;
    run(conn, &restore).await;
    assert_eq!(value(conn, "SELECT id FROM restored").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_export_fail_if_their_destination_is_unmounted() {
    let server = Server::start().await;
    run(&mut server.connect().await, "CREATE TABLE t SELECT 1 AS id").await;
    for (verb, step, below) in [
        ("BACKUP", "snapshot", "out"),
        ("BACKUP", "copy", ""),
        ("EXPORT", "snapshot", "out"),
        ("EXPORT", "snapshot", ""),
        ("EXPORT", "write", ""),
    ] {
        let (mount, hold) = (Mount::new(below), Hold::at(step, [&server]));
        let (mut conn, sql) = (
            server.connect().await,
            format!("{verb} TABLE t TO '{}'", mount.uri),
        );
        let running = tokio::spawn(async move { conn.query_drop(sql).await });
        hold.wait_for_nodes(1).await;
        mount.unmount();
        drop(hold);
        let outcome = within(120, verb, running).await.unwrap();
        assert!(outcome.is_err(), "{verb} after its step {step}");
        mount.remount();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_store_whose_conditional_writes_are_not_atomic_is_refused() {
    let s3 = S3::without_atomic_conditions().await;
    let server = Server::stopped(None, &["--ship-to", &s3.uri()]);
    let (status, printed) = output(server.command(), 120).await;
    assert!(status == Some(1) && printed.contains("atomically"), "{printed}");
    assert_eq!(s3.objects(), [] as [PathBuf; 0]);
}
