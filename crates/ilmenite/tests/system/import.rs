//! Tests IMPORT INTO on a real server process: crash recovery, pausing, cancelling, and the table's
//! visibility to other sessions during the import.

use std::fmt::Write;
use std::time::Duration;

use ilmenite_testkit::{by_tier, rounds, seed};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::Cluster;
use crate::support::{Server, admin_check, code, job, rows, run, value, wait_until, within};

const FILES: usize = 4;
/// The number of rows for tests that must observe an import in a particular phase.
const ROWS: usize = 40_000;
/// An option with which the ingest of `ROWS` rows takes hours.
const STALLED: &str = "max_write_speed = 1024";

/// Creates the table `i` and CSV files with `count` rows. Returns the IMPORT INTO statement that loads them.
async fn prepare(server: &Server, conn: &mut Conn, count: usize) -> String {
    let dir = server.dir().join("files");
    std::fs::create_dir(&dir).expect("a directory for files");
    for file in 0..FILES {
        let mut text = String::new();
        for id in (file..count).step_by(FILES) {
            writeln!(text, "{id},\"name, {id}\",{},{:0>60}", id % 97, id * 7).expect("a string");
        }
        std::fs::write(dir.join(format!("t-{file}.csv")), text).expect("a file");
    }
    let uri = format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri());
    run(conn, &uri).await;
    create(conn).await;
    format!(
        "IMPORT INTO i FROM 'file://{}/t-*.csv' WITH detached",
        dir.display()
    )
}

async fn create(conn: &mut Conn) {
    run(conn, "DROP TABLE IF EXISTS i").await;
    let columns = "id INT PRIMARY KEY, name VARCHAR(40), k INT, pad CHAR(60)";
    run(
        conn,
        &format!("CREATE TABLE i ({columns}, UNIQUE KEY (name), KEY (k), KEY (pad, k))"),
    )
    .await;
}

async fn check_all_there(conn: &mut Conn, count: usize) {
    let sums = rows(
        conn,
        "SELECT COUNT(*), SUM(id), SUM(k), COUNT(DISTINCT name) FROM i",
    )
    .await;
    let (ids, ks) = (
        count * (count - 1) / 2,
        (0..count).map(|id| id % 97).sum::<usize>(),
    );
    let expected = [count, ids, ks, count].map(|n| n.to_string());
    assert_eq!(sums, [expected]);
    admin_check(conn, "i").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_resumes_after_sigkill_at_any_moment() {
    let mut rng = StdRng::seed_from_u64(seed());
    let mut server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let count = by_tier(10_000, ROWS);
    let import = prepare(&server, &mut conn, count).await;
    let began = std::time::Instant::now();
    run(&mut conn, &import).await;
    job::wait_for_all(&mut conn, 300).await;
    check_all_there(&mut conn, count).await;
    let typical = began.elapsed();

    for round in 0..rounds(1, 4) {
        create(&mut conn).await;
        run(&mut conn, &import).await;
        let moment = typical.mul_f64(rng.random_range(0.0..0.9));
        tokio::time::sleep(moment).await;
        server.kill();
        server.restart().await;
        conn = server.connect().await;
        // Either all rows are visible, or none are yet.
        let seen = value(&mut conn, "SELECT COUNT(*) FROM i").await;
        assert!(
            seen == "0" || seen == count.to_string(),
            "round {round}: {seen} rows"
        );
        let jobs = job::wait_for_all(&mut conn, 300).await;
        println!("round {round}: killed after {moment:.0?}, {seen} rows then");
        assert_eq!(jobs[0].state, "synced", "round {round}: {:?}", jobs[0]);
        check_all_there(&mut conn, count).await;
    }
    wait_until(60, "all objects are deleted", async || {
        server.objects().is_empty()
    })
    .await;
}

/// Inserts rows with the ids `-from`, `-from - 1`, … until the connection is lost. Returns the absolute value
/// of the first id that was not acknowledged.
async fn insert_until_lost(mut conn: Conn, from: usize) -> usize {
    for id in from.. {
        match conn
            .query_drop(format!(
                "INSERT INTO i VALUES (-{id}, 'own {id}', {}, '')",
                id % 97
            ))
            .await
        {
            Ok(()) => tokio::time::sleep(Duration::from_millis(2)).await,
            Err(mysql_async::Error::Server(error)) => panic!("the writer is refused: {error}"),
            Err(_) => return id,
        }
    }
    from
}

#[tokio::test(flavor = "multi_thread")]
async fn in_place_import_resumes_after_sigkill_without_losing_concurrent_writes() {
    let mut rng = StdRng::seed_from_u64(seed());
    let mut server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let count = by_tier(10_000, ROWS);
    let import = prepare(&server, &mut conn, count).await;
    let mut typical = None;
    // Round 0 only measures how long the import takes.
    for round in 0..=rounds(1, 4) {
        create(&mut conn).await;
        run(&mut conn, "INSERT INTO i (id) VALUES (-1)").await;
        let writer = tokio::spawn(insert_until_lost(server.connect().await, 2));
        let began = std::time::Instant::now();
        run(&mut conn, &import).await;
        if let Some(typical) = typical {
            tokio::time::sleep(Duration::mul_f64(typical, rng.random_range(0.3..1.0))).await;
        } else {
            job::wait_for_all(&mut conn, 300).await;
            typical = Some(began.elapsed());
        }
        server.kill();
        let lost = writer.await.expect("no panic");
        server.restart().await;
        conn = server.connect().await;
        let seen = value(&mut conn, "SELECT COUNT(*) FROM i WHERE id >= 0").await;
        assert!(
            seen == "0" || seen == count.to_string(),
            "round {round}: {seen} rows"
        );
        let jobs = job::wait_for_all(&mut conn, 300).await;
        println!("round {round}: {seen} rows after the kill, and {lost} of the writer's");
        assert_eq!(jobs[0].state, "synced", "round {round}: {:?}", jobs[0]);
        admin_check(&mut conn, "i").await;
        let acknowledged = format!("SELECT COUNT(*) + 1 FROM i WHERE id BETWEEN 1 - {lost} AND -1");
        assert_eq!(value(&mut conn, &acknowledged).await, lost.to_string());
        run(&mut conn, "DELETE FROM i WHERE id < 0").await;
        check_all_there(&mut conn, count).await;
    }
}

async fn wait_for_ingest(server: &Server, id: i64) {
    wait_until(300, "rows are ingested", async || {
        let mut conn = server.connect().await;
        let phase = rows(&mut conn, &format!("SHOW IMPORT JOB {id}")).await;
        phase[0][5] == "importing"
    })
    .await;
}

/// Guards against concurrent writes, such as deletes, that make an import's checksum verification fail.
#[tokio::test(flavor = "multi_thread")]
async fn import_into_an_empty_table_hides_its_rows_and_blocks_writers_until_done() {
    let server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let import = prepare(&server, &mut conn, ROWS).await;
    let slow = format!("{import}, {STALLED}");

    run(&mut conn, &slow).await;
    let id = job::newest(&mut conn).await.id;
    wait_for_ingest(&server, id).await;
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM i").await, "0");
    run(&mut conn, "SET lock_wait_timeout = 1").await;
    assert_eq!(code(&mut conn, "INSERT INTO i (id) VALUES (-1)").await.0, 1205);

    // A paused import still blocks writes. A cancelled import leaves the table unchanged.
    run(&mut conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
    wait_until(60, "it is paused", async || {
        let mut conn = server.connect().await;
        job::by_id(&mut conn, id).await.state == "paused"
    })
    .await;
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM i").await, "0");
    assert_eq!(code(&mut conn, "INSERT INTO i (id) VALUES (-1)").await.0, 1205);
    run(&mut conn, "SET lock_wait_timeout = DEFAULT").await;
    run(&mut conn, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    within(
        60,
        "the cancel",
        run(&mut conn, &format!("CANCEL IMPORT JOB {id}")),
    )
    .await;
    assert_eq!(
        rows(&mut conn, &format!("SHOW IMPORT JOB {id}")).await[0][6],
        "cancelled"
    );
    run(&mut conn, "INSERT INTO i (id) VALUES (-1)").await;
    run(&mut conn, "DELETE FROM i").await;

    // An INSERT that had to wait for the import runs afterwards, on the table that contains the imported
    // rows.
    run(&mut conn, &slow).await;
    let id = job::newest(&mut conn).await.id;
    wait_for_ingest(&server, id).await;
    let (_, waiting) = server.start_statement("INSERT INTO i (id) VALUES (-1)").await;
    run(
        &mut conn,
        &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"),
    )
    .await;
    within(600, "the write", waiting)
        .await
        .expect("no panic")
        .expect("the write that waited");
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM i").await,
        (ROWS + 1).to_string()
    );
    run(&mut conn, "DELETE FROM i WHERE id = -1").await;
    check_all_there(&mut conn, ROWS).await;
}

/// Runs `statement`, which executes as an import job, then kills and restarts the server while the job is
/// sorting. The client never receives an OK, so it is expected to retry. Returns a new connection.
async fn crash_in(server: &mut Server, statement: &str) -> Conn {
    let mut conn = server.connect().await;
    run(&mut conn, "SET ilmenite_load_import_min_bytes = 1").await;
    let statement = statement.to_owned();
    let loading = tokio::spawn(async move { conn.query_drop(statement).await });
    wait_until(60, "the rows are read", async || {
        let jobs = rows(&mut server.connect().await, "SHOW IMPORT JOBS").await;
        jobs.iter().any(|job| job[5] == "global-sorting")
    })
    .await;
    server.kill();
    assert!(loading.await.expect("no panic").is_err());
    server.restart().await;
    let mut conn = server.connect().await;
    job::wait_for_all(&mut conn, 300).await;
    conn
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_executed_as_an_import_is_rolled_back_after_a_crash() {
    let mut server = Server::with_small_slots().await;
    let file = server.dir().join("rows");
    let text: String = (0..by_tier(2, 5) * ROWS)
        .map(|id| format!("{id}\t{id}\t1\tpad\n"))
        .collect();
    std::fs::write(&file, text).expect("a file");
    create(&mut server.connect().await).await;
    let load = format!("LOAD DATA INFILE '{}' INTO TABLE i", file.display());
    let conn = &mut crash_in(&mut server, &load).await;
    assert_eq!(value(conn, "SELECT COUNT(*) FROM i").await, "0");

    run(conn, "SET ilmenite_load_import_min_bytes = 1").await;
    run(conn, &load).await;
    let copy = "CREATE TABLE copied (KEY (name), KEY (pad, k)) SELECT * FROM i";
    let conn = &mut crash_in(&mut server, copy).await;
    assert_eq!(code(conn, "SELECT 1 FROM copied").await.0, 1146);
    run(conn, "CREATE TABLE copied SELECT * FROM i WHERE id < 3").await;
    assert_eq!(value(conn, "SELECT COUNT(*) FROM copied").await, "3");
}

/// Checks that an import finishes after the DDL owner dies and the store restarts. Retries during a store
/// outage must not accumulate buffers until memory runs out.
#[tokio::test(flavor = "multi_thread")]
async fn distributed_import_survives_an_owner_crash_and_a_store_restart() {
    let mut cluster = Cluster::start(2, &[], &[]).await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let mut conn = cluster.nodes[1 - owner].connect().await;
    let import = prepare(&cluster.nodes[1 - owner], &mut conn, ROWS).await;
    run(&mut conn, &format!("{import}, {STALLED}")).await;
    let id = job::newest(&mut conn).await.id;
    wait_for_ingest(&cluster.nodes[1 - owner], id).await;
    cluster.nodes[owner].kill();
    run(
        &mut conn,
        &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"),
    )
    .await;
    cluster.store.kill();
    cluster.store.restart().await;
    let jobs = job::wait_for_all(&mut conn, 300).await;
    assert_eq!(jobs[0].state, "synced", "{:?}", jobs[0]);
    check_all_there(&mut conn, ROWS).await;
}
