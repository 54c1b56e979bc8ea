//! Tests how SQL clients observe and control schema change jobs.

use ilmenite_testkit::by_tier;

use crate::support::hold::{Hold, INGEST};
use crate::support::load::create;
use crate::support::raw_client::RawMysqlClient;
use crate::support::s3::S3;
use crate::support::{Server, admin_check, job, rows, run, value, within};

#[tokio::test(flavor = "multi_thread")]
async fn failing_build_pauses_when_manual_recovery_is_enabled() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let s3 = S3::start(&[]).await;
    run(
        &mut conn,
        &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", s3.uri()),
    )
    .await;
    run(
        &mut conn,
        "CREATE TABLE w (a INT, b INT) PARTITION BY HASH (a) PARTITIONS 130",
    )
    .await;
    let rows: Vec<String> = (0..130).map(|a| format!("({a}, 7)")).collect();
    run(&mut conn, &format!("INSERT INTO w VALUES {}", rows.join(", "))).await;
    std::fs::remove_dir_all(s3.bucket_dir()).expect("the bucket is removed");
    // One subtask reads at most 128 partitions, so this global index is sorted through object storage.
    let build = "ALTER TABLE w ADD INDEX i (b) GLOBAL";

    run(
        &mut conn,
        "SET ilmenite_ddl_manual_recovery = ON, ilmenite_ddl_async = ON",
    )
    .await;
    let id = value(&mut conn, build).await.parse().expect("an id");
    job::wait_for(&mut conn, id, 300, "paused", |job| {
        job.state == "paused" && job.comments.contains("storage")
    })
    .await;
    std::fs::create_dir(s3.bucket_dir()).expect("the bucket is recreated");
    run(&mut conn, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    job::wait_for(&mut conn, id, 300, "the job to finish", |job| {
        job.state == "synced"
    })
    .await;
    admin_check(&mut conn, "w").await;

    // A duplicate key rolls the job back even if failed jobs are configured to wait for manual recovery. The
    // duplicate is in the job's snapshot, so a retry cannot succeed.
    let id = value(&mut conn, "ALTER TABLE w ADD UNIQUE INDEX j (b) GLOBAL")
        .await
        .parse()
        .expect("an id");
    job::wait_for(&mut conn, id, 300, "its rollback", |job| {
        job.state == "rollback done"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_restores_a_dropped_index_after_its_column_is_renamed() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE t (a INT, b INT, c INT, KEY i (b, a), KEY j (c))",
    )
    .await;
    run(&mut conn, "INSERT INTO t VALUES (1, 2, 3)").await;
    let mut undos = Vec::new();
    for index in ["i", "j"] {
        run(&mut conn, &format!("ALTER TABLE t DROP INDEX {index}")).await;
        undos.push(format!("ADMIN UNDO DDL JOBS {}", job::newest(&mut conn).await.id));
    }
    for change in ["RENAME COLUMN b TO renamed", "ADD COLUMN b INT", "DROP COLUMN c"] {
        run(&mut conn, &format!("ALTER TABLE t {change}")).await;
    }
    assert_eq!(rows(&mut conn, &undos[0]).await[0][1], "successful");
    assert!(rows(&mut conn, "SHOW CREATE TABLE t").await[0][1].contains("KEY `i` (`renamed`,`a`)"));
    admin_check(&mut conn, "t").await;
    assert!(rows(&mut conn, &undos[1]).await[0][1].contains("column 'c' no longer exists"));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_client_receives_build_progress_reports() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    create(&mut conn, 20_000).await;
    let hold = Hold::at(INGEST, [&server]);
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 20000").await;
    let mut client = RawMysqlClient::greeted(server.address()).await;
    // CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION, CLIENT_PLUGIN_AUTH, CLIENT_CONNECT_ATTRS,
    // CLIENT_PROGRESS.
    let flags: u32 = 1 << 9 | 1 << 15 | 1 << 19 | 1 << 20 | 1 << 29;
    let who = b"root\0\0mysql_native_password\0\x18\x0c_client_name\x0alibmariadb";
    client
        .send(1, &[&flags.to_le_bytes()[..], &[0; 28], who].concat())
        .await;
    assert_eq!(client.read().await.expect("an answer").1[0], 0);
    assert_eq!(client.query("ALTER TABLE test.w ADD INDEX i (c)").await, u16::MAX);
    let phases = ["read-index", "merge-sort", "write&ingest"];
    // The first reports may have been sent before the backfill began.
    let mut packet = within(300, "a report of a phase", async {
        loop {
            let (_, packet) = client.read().await.expect("another report");
            assert!(packet.starts_with(&[0xff; 3]), "{packet:?}");
            if phases.map(str::as_bytes).contains(&&packet[10..]) {
                return packet;
            }
        }
    })
    .await;
    let state = value(
        &mut conn,
        "SELECT STATE FROM information_schema.processlist WHERE INFO LIKE 'ALTER%'",
    )
    .await;
    // The number of rows follows as soon as the build has read some.
    let progress = state.split(", ").next().unwrap();
    assert!(
        phases.iter().any(|phase| progress.contains(phase)) && progress.ends_with('%'),
        "{state}"
    );
    let id = job::newest(&mut conn).await.id;
    run(
        &mut conn,
        &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"),
    )
    .await;
    drop(hold);
    while packet.starts_with(&[0xff; 3]) {
        (_, packet) = client.read().await.expect("more");
    }
    assert_eq!(packet[0], 0, "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_over_partitions_through_object_storage_is_estimated() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri()),
    )
    .await;
    run(
        &mut conn,
        "CREATE TABLE t (a INT, b INT) PARTITION BY HASH (a) PARTITIONS 2",
    )
    .await;
    run(&mut conn, "INSERT INTO t VALUES (0, 9), (1, 1)").await;
    assert_eq!(
        rows(&mut conn, "EXPLAIN ALTER TABLE t ADD INDEX i (b)").await[1][..3],
        ["index i", "built", "2"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn in_memory_build_reports_throughput_while_writing() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    create(&mut conn, by_tier(10_000, 15_000)).await;
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 150000").await;
    run(&mut conn, "ALTER TABLE w ADD INDEX i (c, s)").await;
    let speeds = "SELECT BYTES_PER_SECOND FROM information_schema.ddl_samples WHERE PHASE = 'read-index' AND ROWS_PER_SECOND > 0";
    let speeds = rows(&mut conn, speeds).await;
    assert!(speeds.len() >= 3, "{speeds:?}");
}
