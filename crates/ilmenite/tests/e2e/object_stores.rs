//! Tests jobs whose credentials expire, empty objects, and secrets in mistyped URIs.

use mysql_async::Conn;

use crate::support::s3::{BUCKET, S3, SECRET, TEMPORARY_KEY_ID};
use crate::support::{Server, admin_check, error, job, rows, run, value, within};

/// Waits until the newest job has `state`, and returns its id and its whole row.
async fn reaches(conn: &mut Conn, state: &str) -> (i64, String) {
    within(120, state, async {
        loop {
            let newest = job::newest(conn).await;
            if newest.state == state {
                return (newest.id, format!("{newest:?}"));
            }
            assert!(!newest.state.contains("roll"), "{newest:?}");
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn build_pauses_when_its_credentials_expire_and_resumes_with_new_ones() {
    let (server, s3) = (Server::start().await, S3::start(&[]).await);
    let (mut root, mut builder) = (server.connect().await, server.connect().await);
    let set_uri = |uri: String| format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'");
    run(&mut root, "CREATE TABLE t (a INT PRIMARY KEY, b INT)").await;
    run(&mut root, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    run(&mut root, &set_uri(s3.uri_with(BUCKET, TEMPORARY_KEY_ID, SECRET))).await;
    s3.expire_temporary_key();
    let building = tokio::spawn(async move {
        run(&mut builder, "SET GLOBAL ilmenite_ddl_shuffle = OFF").await;
        run(&mut builder, "ALTER TABLE t ADD INDEX (b)").await;
    });
    let (id, row) = reaches(&mut root, "paused").await;
    assert!(row.contains("the credentials have expired"), "{row}");

    run(&mut root, &set_uri(s3.uri())).await;
    // The job must not follow the variable to another location.
    run(&mut root, &set_uri(server.objects_uri())).await;
    run(&mut root, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    within(120, "the build", building).await.unwrap();
    admin_check(&mut root, "t").await;
    assert!(s3.reads() > 4, "only the probes have read from the bucket");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_with_an_empty_object_resumes_with_new_source_credentials() {
    let (server, s3) = (Server::start().await, S3::start(&[]).await);
    let (mut root, mut blocker) = (server.connect().await, server.connect().await);
    std::fs::write(s3.bucket_dir().join("a.csv"), "").unwrap();
    std::fs::write(s3.bucket_dir().join("b.csv"), "1\n2\n").unwrap();
    run(&mut root, "CREATE TABLE t (a INT PRIMARY KEY)").await;
    // The open transaction delays the job until the credentials have expired.
    run(&mut blocker, "BEGIN").await;
    run(&mut blocker, "SELECT * FROM t").await;
    let lasting = s3.uri_below("*.csv");
    let temporary = lasting.replace(crate::support::s3::KEY_ID, TEMPORARY_KEY_ID);
    run(
        &mut root,
        &format!("IMPORT INTO t FROM '{temporary}' WITH detached"),
    )
    .await;
    s3.expire_temporary_key();
    run(&mut blocker, "COMMIT").await;
    let (id, _) = reaches(&mut root, "paused").await;

    let alter = |uri: &str| format!("ADMIN ALTER DDL JOBS {id} SOURCE_URI = '{uri}'");
    for (uri, reason) in [
        (temporary, "expired"),
        (s3.uri_below("b.csv"), "only in its credentials"),
    ] {
        let refused = error(&mut root, &alter(&uri)).await;
        assert!(refused.message.contains(reason), "{refused}");
    }
    run(&mut root, &alter(&lasting)).await;
    run(&mut root, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    reaches(&mut root, "synced").await;
    assert_eq!(value(&mut root, "SELECT SUM(a) FROM t").await, "3");
    let refused = error(&mut root, &alter(&lasting)).await;
    assert!(refused.message.contains("unfinished import"), "{refused}");
    assert!(!server.log().contains("very%2Fsecret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_in_a_mistyped_uri_is_never_shown() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT PRIMARY KEY)").await;
    run(&mut root, "SET ilmenite_slow_statement_ms = 1").await;
    for mistyped in [
        "&secret-acess-key=hush",
        "&password=hush",
        "&session-token:hush",
        "&region=r;session-token=hush",
    ] {
        let uri = format!(
            "s3://b/f.csv?access-key=k&secret-access-key=s3cr3t&endpoint=http://127.0.0.1:1{mistyped}"
        );
        for statement in [
            "SET GLOBAL tidb_cloud_storage_uri = '@'",
            "SET GLOBAL tidb_cloud_storage_url = '@'",
            "IMPORT INTO t FROM '@'",
            "EXPLAIN IMPORT INTO t FROM '@'",
            "EXPORT TABLE t TO '@'",
            "BACKUP TABLE t TO '@'",
            "BACKUP TABLE t TOO '@'",
            "RESTORE TABLE t FROM '@'",
        ] {
            let refused = error(&mut root, &statement.replace('@', &uri)).await;
            let is_clean = !refused.message.contains("hush") && !refused.message.contains("s3cr3t");
            assert!(is_clean, "{statement}: {refused}");
        }
        let processes = format!("SELECT info, LENGTH('{uri}') FROM information_schema.processlist");
        assert!(!format!("{:?}", rows(&mut root, &processes).await).contains("hush"));
        let mut command = crate::support::binary();
        command.args(["server", &uri]);
        let (status, printed) = crate::support::output(command, 60).await;
        assert!(status == Some(2) && !printed.contains("hush"), "{printed}");
    }
    let summaries = rows(&mut root, "SELECT * FROM information_schema.statements_summary").await;
    assert!(!format!("{summaries:?}").contains("hush"));
    let log = server.log();
    assert!(
        log.contains("secret-acess-key=xxxxxx") && !log.contains("hush"),
        "{log}"
    );
}
