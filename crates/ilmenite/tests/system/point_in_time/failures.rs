//! Tests that a recovery is exact or refused after crashes, gaps, lost objects and conflicting writers.

use std::fs;
use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::{Destination, archiving_server, assert_refused, insert, run_all, status};
use crate::support::cluster::{Cluster, lease_arg};
use crate::support::{Server, files_below, job, rows, run, value, within};

#[tokio::test(flavor = "multi_thread")]
async fn another_node_continues_the_archive_of_a_killed_owner() {
    let mut cluster = Cluster::start(2, &[], &["--log-bin", &lease_arg()]).await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let mut conn = cluster.nodes[1 - owner].connect().await;
    let destination = Destination::start(&mut conn).await;
    run_all(
        &mut conn,
        "CREATE TABLE t SELECT '1' AS a; ALTER TABLE t MODIFY a INT",
    )
    .await;
    let before = insert(&mut conn, 2).await;
    run(&mut conn, "TRUNCATE t").await;
    cluster.nodes[owner].kill();
    let after = insert(&mut conn, 3).await;
    assert_eq!(destination.values_at(&mut conn, &after).await, "3");
    assert_eq!(destination.values_at(&mut conn, &before).await, "1,2");
}

#[tokio::test(flavor = "multi_thread")]
async fn times_after_a_gap_are_refused_until_the_next_backup() {
    let (mut server, mut conn, destination) = archiving_server().await;
    let start = format!("BACKUP LOGS TO {}", destination.uri);
    for (cause, reason) in [
        ("reset", "turned off or reset"),
        ("stop", "not in effect"),
        ("off", "turned off or reset"),
    ] {
        run(&mut conn, "DELETE FROM t WHERE a > 1").await;
        let before = insert(&mut conn, 2).await;
        run(&mut conn, &start).await;
        match cause {
            "reset" => {
                run(&mut conn, "RESET BINARY LOGS AND GTIDS").await;
                assert!(rows(&mut conn, "SHOW WARNINGS").await[0][2].contains("new backup"));
            }
            "stop" => run(&mut conn, "STOP BACKUP LOGS").await,
            _ => {
                for args in [["--log-bin=false"], ["--log-bin"]] {
                    server.kill();
                    server.set_args(&args);
                    server.restart().await;
                    conn = server.connect().await;
                    if args == ["--log-bin=false"] {
                        assert_eq!(status(&mut conn).await["State"], "Failing");
                        assert_refused(&mut conn, &start, "--log-bin").await;
                    }
                }
            }
        }
        let within_gap = insert(&mut conn, 3).await;
        run(&mut conn, &start).await;
        let shown = status(&mut conn).await;
        assert!(
            shown["State"] == "Needs backup" && shown["Message"].contains(reason),
            "{shown:?}"
        );
        assert_refused(&mut conn, &destination.restore_sql("END"), reason).await;
        destination.back_up(&mut conn).await;
        insert(&mut conn, 4).await;
        assert_eq!(destination.values_at(&mut conn, "END").await, "1,2,3,4");
        assert_eq!(destination.values_at(&mut conn, &before).await, "1,2");
        assert_refused(&mut conn, &destination.restore_sql(&within_gap), reason).await;
        assert_eq!(status(&mut conn).await["State"], "Shipping");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_corrupt_objects_are_detected() {
    let (server, mut conn, destination) = archiving_server().await;
    insert(&mut conn, 2).await;
    run(&mut conn, &format!("BACKUP LOGS TO {}", destination.uri)).await;
    insert(&mut conn, 3).await;
    run(&mut conn, "STOP BACKUP LOGS").await;
    // A round that the owner has begun could still write the head.
    drop(server);
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let (last, restore) = (
        destination.record_files().pop().unwrap(),
        destination.restore_sql("END"),
    );
    let head = destination.dir.path().join("binlog/head");
    let intact = fs::read(&head).unwrap();
    fs::write(&head, "").unwrap();
    assert_eq!(destination.values_at(&mut conn, "END").await, "1,2,3");
    fs::remove_file(&head).unwrap();
    run(&mut conn, &restore).await;
    assert!(rows(&mut conn, "SHOW WARNINGS").await[0][2].contains("binlog/head"));
    run(&mut conn, "DROP TABLE restored").await;
    fs::write(&head, intact).unwrap();
    let mut bytes = fs::read(&last).unwrap();
    bytes[20] ^= 1;
    fs::write(&last, bytes).unwrap();
    assert_refused(&mut conn, &restore, "records/000000.run").await;
    fs::remove_file(&last).unwrap();
    assert_refused(&mut conn, &restore, "are missing").await;
    fs::remove_dir_all(last.ancestors().nth(2).unwrap()).unwrap();
    assert_refused(&mut conn, &restore, "are missing").await;
    let ranges = rows(
        &mut conn,
        &format!("SHOW BACKUP LOGS METADATA FROM {}", destination.uri),
    )
    .await;
    assert!(ranges[0][5].contains("has a gap"), "{ranges:?}");
    let until = format!("TIMESTAMP {}", ranges[0][3]);
    assert_eq!(destination.values_at(&mut conn, &until).await, "1,2");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_the_destination_blocks_purges_and_leaves_no_gap() {
    let (mut server, _, destination) = archiving_server().await;
    let (archive, moved) = (
        destination.dir.path().join("binlog"),
        destination.dir.path().join("moved"),
    );
    server.kill();
    fs::rename(&archive, &moved).unwrap();
    server.restart().await;
    let mut conn = server.connect().await;
    run_all(
        &mut conn,
        "SET GLOBAL ilmenite_ddl_undo_hours = 0; ALTER TABLE t MODIFY a CHAR(3)",
    )
    .await;
    // These are more schema changes than one segment takes.
    for number in 0..300 {
        run(&mut conn, &format!("ALTER TABLE t COMMENT '{number}'")).await;
    }
    let during = insert(&mut conn, 2).await;
    run_all(&mut conn, "DROP TABLE t; FLUSH BINARY LOGS").await;
    let purge = "PURGE BINARY LOGS TO 'binlog.000002'";
    assert_refused(&mut conn, purge, "before it is archived").await;
    assert_eq!(status(&mut conn).await["State"], "Failing");
    server.kill();
    fs::rename(&moved, &archive).unwrap();
    server.restart().await;
    let mut conn = server.connect().await;
    run(&mut conn, &format!("BACKUP LOGS TO {}", destination.uri)).await;
    run(&mut conn, purge).await;
    assert_eq!(destination.values_at(&mut conn, &during).await, "1,2");
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_another_cluster_nor_a_copy_of_the_store_writes_to_the_destination() {
    let (mut server, _, destination) = archiving_server().await;
    let backup = format!("BACKUP DATABASE * TO {} INCREMENTAL KEEP = 1", destination.uri);
    let start = format!("BACKUP LOGS TO {}", destination.uri);
    let other = Server::with_args(&["--log-bin"]).await;
    for sql in [&start, &backup] {
        assert_refused(&mut other.connect().await, sql, "another cluster").await;
    }
    server.kill();
    let mut copy = Server::stopped(None, &["--log-bin"]);
    for file in files_below(&server.data_dir()) {
        let target = copy
            .data_dir()
            .join(file.strip_prefix(server.data_dir()).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(file, target).unwrap();
    }
    server.restart().await;
    let mut conn = server.connect().await;
    run(&mut conn, &start).await;
    copy.restart().await;
    let mut on_copy = copy.connect().await;
    insert(&mut on_copy, 99).await;
    for sql in [&start, &backup] {
        assert_refused(&mut on_copy, sql, "ahead of this cluster").await;
    }
    run(&mut on_copy, "STOP BACKUP LOGS").await;
    for sql in [&start, &backup] {
        assert_refused(&mut on_copy, sql, "ahead of this cluster").await;
    }
    insert(&mut conn, 2).await;
    assert_eq!(destination.values_at(&mut conn, "END").await, "1,2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_recovery_leaves_no_table_and_a_crashed_one_starts_again() {
    let (mut server, mut conn, destination) = archiving_server().await;
    run(&mut conn, "ALTER TABLE t ADD padding LONGTEXT").await;
    for a in 2..=5 {
        run(
            &mut conn,
            &format!("INSERT INTO t VALUES ({a}, REPEAT('x', 4000000))"),
        )
        .await;
    }
    for (earlier_restores, kills_server) in [false, true].into_iter().enumerate() {
        let (mut restoring, sql) = (
            server.connect().await,
            destination.restore_sql("END RATE_LIMIT = 1 MB/SECOND"),
        );
        let id = restoring.id();
        let restore = tokio::spawn(async move { restoring.query_drop(sql).await });
        within(120, "the restore of the starting rows", async {
            loop {
                let jobs = rows(&mut conn, "SHOW RESTORES").await;
                if jobs.len() > earlier_restores && jobs[0][2] == "50" {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
        if kills_server {
            server.kill();
            server.restart().await;
            conn = server.connect().await;
        } else {
            run(&mut conn, &format!("KILL QUERY {id}")).await;
        }
        assert!(restore.await.unwrap().is_err());
        if !kills_server {
            assert_eq!(value(&mut conn, "SHOW TABLES").await, "t");
        }
    }
    job::wait_for_all(&mut conn, 300).await;
    let values = "SELECT GROUP_CONCAT(a ORDER BY a) FROM restored";
    assert_eq!(value(&mut conn, values).await, "1,2,3,4,5");
}
