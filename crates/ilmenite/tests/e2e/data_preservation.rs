//! Tests that jobs store the right values even if their environment differs between nodes or changes.

use crate::support::s3::S3;
use crate::support::{Server, error, rows, run, value, wait_until, within};

/// A restart with another `TZ` stands for a node that is configured differently from the submitting one.
#[tokio::test(flavor = "multi_thread")]
async fn schema_change_keeps_the_unnamed_system_time_zone_in_which_it_was_submitted() {
    let mut server = Server::stopped(None, &[]);
    server.set_zone("AAA-9BBB,M3.5.0,M10.5.0");
    server.restart().await;
    let (conn, blocker) = (&mut server.connect().await, &mut server.connect().await);
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, at DATETIME)").await;
    run(
        conn,
        "INSERT INTO t VALUES (1, '2020-01-01 09:00:00'), (2, '2020-07-01 10:00:00')",
    )
    .await;
    run(blocker, "BEGIN").await;
    run(blocker, "SELECT * FROM t").await;
    run(conn, "SET ilmenite_ddl_async = ON").await;
    let job = value(conn, "ALTER TABLE t MODIFY at TIMESTAMP NULL").await;
    server.kill();
    server.set_zone("UTC");
    server.restart().await;
    let conn = &mut server.connect().await;
    run(conn, &format!("ADMIN WAIT FOR DDL JOBS {job}")).await;
    let instants = rows(conn, "SELECT UNIX_TIMESTAMP(at) FROM t ORDER BY id").await;
    assert_eq!(instants, [["1577836800"], ["1593561600"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_fails_if_an_object_is_replaced_by_one_of_the_same_length() {
    let (server, s3) = (Server::start().await, S3::start(&[]).await);
    let object = s3.bucket_dir().join("rows.csv");
    std::fs::write(&object, "1\n2\n").unwrap();
    let (locker, importer) = (&mut server.connect().await, &mut server.connect().await);
    run(locker, "CREATE TABLE t (a INT)").await;
    run(locker, "LOCK TABLES t READ").await;
    let import = format!("IMPORT INTO t FROM '{}'", s3.uri_below("rows.csv"));
    let replace = async {
        let is_queued = || async {
            !rows(&mut server.connect().await, "SHOW IMPORT JOBS")
                .await
                .is_empty()
        };
        wait_until(60, "the import is queued", is_queued).await;
        std::fs::write(&object, "3\n4\n").unwrap();
        run(locker, "UNLOCK TABLES").await;
    };
    let both = async { tokio::join!(error(importer, &import), replace) };
    let (failure, ()) = within(120, "the import", both).await;
    assert!(
        failure.message.contains("has changed since the import began"),
        "{failure}"
    );
    assert_eq!(value(importer, "SELECT COUNT(*) FROM t").await, "0");
}
