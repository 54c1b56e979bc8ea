//! Tests the scope of a recovery, its counters, the expiry of the archive, and the handling of credentials.

use super::{Destination, archiving_server, assert_refused, insert, now, run_all, status};
use crate::support::migration_files::apply;
use crate::support::s3::{BUCKET, S3, SECRET, TEMPORARY_KEY_ID};
use crate::support::{Server, code, rows, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn counters_include_the_values_that_no_row_has() {
    let (_server, mut conn, destination) = archiving_server().await;
    run_all(
        &mut conn,
        "CREATE SEQUENCE s NOCACHE;
         CREATE TABLE tickets (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_ID_CACHE = 1",
    )
    .await;
    let consume = "SELECT NEXTVAL(s); BEGIN; INSERT INTO tickets VALUES (), (); ROLLBACK";
    run_all(&mut conn, consume).await;
    let until = now(&mut conn).await;
    run_all(&mut conn, consume).await;
    let backup = Destination::new();
    run(
        &mut conn,
        &format!(
            "BACKUP DATABASE test TO {} {}",
            backup.uri,
            until.replace("TIMESTAMP", "SNAPSHOT")
        ),
    )
    .await;
    run(
        &mut conn,
        &format!("RESTORE DATABASE test TO copied FROM {}", backup.uri),
    )
    .await;
    run(
        &mut conn,
        &format!(
            "RESTORE DATABASE test TO recovered FROM {} UNTIL {until}",
            destination.uri
        ),
    )
    .await;
    run_all(
        &mut conn,
        "INSERT INTO copied.tickets VALUES (); INSERT INTO recovered.tickets VALUES ()",
    )
    .await;
    let next = "SELECT NEXTVAL(recovered.s), id > 2 FROM recovered.tickets JOIN copied.tickets USING (id)";
    assert_eq!(rows(&mut conn, next).await, [["2", "1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_selected_by_its_name_at_the_target_time_and_needs_starting_rows() {
    let (server, destination) = (Server::with_args(&["--log-bin"]).await, Destination::new());
    let (mut conn, uri) = (server.connect().await, &destination.uri);
    run_all(
        &mut conn,
        "CREATE DATABASE other; CREATE TABLE other.t SELECT 7 AS a; CREATE TABLE u SELECT 1 AS a",
    )
    .await;
    run(&mut conn, &format!("BACKUP DATABASE * TO {uri}")).await;
    assert_refused(
        &mut conn,
        &destination.restore_sql("END"),
        "no archived binary log",
    )
    .await;
    run(&mut conn, &format!("BACKUP LOGS TO {uri}")).await;
    assert_refused(
        &mut conn,
        &destination.restore_sql("END"),
        "taken after BACKUP LOGS",
    )
    .await;
    run(&mut conn, &format!("BACKUP DATABASE test TO {uri} INCREMENTAL")).await;
    assert_refused(&mut conn, &destination.restore_sql("END"), "no table 'test.t'").await;
    run(&mut conn, "RENAME TABLE u TO t").await;
    let renamed = insert(&mut conn, 2).await;
    run(&mut conn, "RENAME TABLE t TO other.u, other.t TO t").await;
    assert_eq!(destination.values_at(&mut conn, &renamed).await, "1,2");
    assert_refused(
        &mut conn,
        &destination.restore_sql("END"),
        "the backup does not include",
    )
    .await;
    let other = format!("RESTORE DATABASE other TO copied FROM {uri} UNTIL END");
    assert_refused(&mut conn, &other, "no backup of DATABASE other").await;
    assert_refused(
        &mut conn,
        &destination.restore_sql("TIMESTAMP '2999-01-01 00:00:00.9607'"),
        ".960 UTC",
    )
    .await;
}

/// The log has the changes of a migration file, but not its name.
#[tokio::test(flavor = "multi_thread")]
async fn recovered_database_needs_a_baseline_before_it_runs_files() {
    let (server, mut conn, destination) = archiving_server().await;
    let files = ilmenite_testkit::data_directory();
    std::fs::write(files.path().join("V1__scale.sql"), "UPDATE t SET a = a * 10").unwrap();
    assert_eq!(apply(&server, files.path(), &[]).await.0, Some(0));
    let restore = format!(
        "RESTORE DATABASE test FROM {} UNTIL {}",
        destination.uri,
        now(&mut conn).await
    );
    run_all(&mut conn, &format!("DROP TABLE t; {restore}")).await;
    let (status, said) = apply(&server, files.path(), &[]).await;
    assert!(status == Some(1) && said.contains("--baseline"), "{said}");
    for args in [&["--baseline", "1"][..], &[]] {
        let (status, said) = apply(&server, files.path(), args).await;
        assert_eq!(status, Some(0), "{said}");
    }
    assert_eq!(value(&mut conn, "SELECT a FROM t").await, "10");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_expires_with_its_backups() {
    let (_server, mut conn, destination) = archiving_server().await;
    let expired = insert(&mut conn, 2).await;
    assert_eq!(destination.values_at(&mut conn, &expired).await, "1,2");
    let oldest = destination.record_files().remove(0);
    let backup = format!("BACKUP DATABASE * TO {} INCREMENTAL KEEP = 2", destination.uri);
    run(&mut conn, &backup).await;
    assert!(oldest.exists());
    let retained = insert(&mut conn, 3).await;
    run(&mut conn, &backup).await;
    assert!(!oldest.exists());
    assert_refused(
        &mut conn,
        &destination.restore_sql(&expired),
        "earliest restorable time",
    )
    .await;
    assert_eq!(destination.values_at(&mut conn, &retained).await, "1,2,3");
    let shown = status(&mut conn).await;
    assert_eq!([&shown["State"], &shown["Message"]], ["Shipping", ""]);
    for column in ["Restorable_from", "Restorable_until"] {
        let until = format!("TIMESTAMP '{}'", shown[column]);
        assert!(destination.values_at(&mut conn, &until).await.starts_with("1,2"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_renewed_without_a_gap_and_never_shown() {
    let (server, s3) = (Server::with_args(&["--log-bin"]).await, S3::start(&[]).await);
    let (mut conn, uri) = (server.connect().await, s3.uri());
    run(
        &mut conn,
        &format!(
            "BACKUP LOGS TO '{}'",
            s3.uri_with(BUCKET, TEMPORARY_KEY_ID, SECRET)
        ),
    )
    .await;
    run(&mut conn, &format!("BACKUP DATABASE * TO '{uri}'")).await;
    s3.expire_temporary_key();
    run_all(
        &mut conn,
        "CREATE TABLE t (a INT); INSERT INTO t VALUES (1); CREATE USER visitor",
    )
    .await;
    let shown = status(&mut conn).await;
    assert_eq!(shown["State"], "Failing");
    let elsewhere = code(
        &mut conn,
        &format!("BACKUP LOGS TO '{}'", s3.uri_below("elsewhere")),
    )
    .await;
    assert!(elsewhere.1.contains("already archived"), "{elsewhere:?}");
    let (start, metadata) = (
        format!("BACKUP LOGS TO '{uri}'"),
        format!("SHOW BACKUP LOGS METADATA FROM '{uri}'"),
    );
    run(&mut conn, &start).await;
    let restored = rows(
        &mut conn,
        &format!("RESTORE TABLE t TO restored FROM '{uri}' UNTIL END"),
    )
    .await;
    assert_eq!(value(&mut conn, "SELECT a FROM restored").await, "1");
    let mut visitor = server
        .connect_with(server.opts().user(Some("visitor")).db_name(None::<String>))
        .await;
    for sql in [&start, &metadata, "STOP BACKUP LOGS"] {
        assert_eq!(code(&mut visitor, sql).await.0, 1227);
    }
    let ranges = rows(&mut conn, &metadata).await;
    let history = rows(&mut conn, "SELECT * FROM information_schema.statements_summary").await;
    let output = format!(
        "{shown:?} {elsewhere:?} {restored:?} {ranges:?} {history:?} {}",
        server.log()
    );
    // The last word of the secret is the same with and without URI escapes.
    assert!(!output.contains(SECRET.rsplit('=').next().unwrap()), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_to_a_table_with_a_misplaced_row_are_refused() {
    let (_server, mut conn, destination) = archiving_server().await;
    run_all(
        &mut conn,
        "ALTER TABLE t PARTITION BY HASH (a) PARTITIONS 2; CREATE TABLE x (a INT); INSERT INTO x VALUES (1);
         ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE x WITHOUT VALIDATION",
    )
    .await;
    assert_eq!(destination.values_at(&mut conn, "END").await, "1,1");
    run(&mut conn, "DELETE FROM t PARTITION (p0)").await;
    assert_refused(
        &mut conn,
        &destination.restore_sql("END"),
        "belongs in another partition",
    )
    .await;
    assert_eq!(
        destination.values_at(&mut conn, "END CHECKSUM = FALSE").await,
        "1"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_a_named_check_is_restored_next_to_its_original() {
    let (_server, mut conn, destination) = archiving_server().await;
    run(&mut conn, "ALTER TABLE t ADD CONSTRAINT positive CHECK (a > 0)").await;
    run(&mut conn, &destination.restore_sql("END")).await;
    assert!(rows(&mut conn, "SHOW WARNINGS").await[0][2].contains("renamed"));
    assert_refused(&mut conn, "INSERT INTO restored VALUES (0)", "restored_chk_1").await;
}
