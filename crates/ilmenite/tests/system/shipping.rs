//! Tests log shipping on real server processes: point-in-time recovery and standby failover, under concurrent
//! writes and process kills. `ILMENITE_ROUNDS` sets the number of rounds.

use std::time::{Duration, Instant};

use ilmenite_base::clock::wall_ms;
use ilmenite_testkit::{by_tier, data_directory, rounds, seed};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::support::hold::Hold;
use crate::support::s3::S3;
use crate::support::shipping::{checkpoint_ms, wait_for_checkpoint};
use crate::support::{Server, admin_check, binary, code, job, output, rows, run, value, wait_until, within};

const SLOTS: u64 = 100;
/// The leader's lease. It must outlast a stall on a busy machine, or the standby takes over too early.
const LEASE_MS: &str = "10000";
/// A query that returns the number of the last committed transaction.
const LAST: &str = "SELECT COUNT(*) FROM history";

/// Returns the number of rounds. Even the fast tier needs two, because even and odd rounds take different
/// paths.
fn round_count() -> u64 {
    rounds(2, 3)
}

async fn create(conn: &mut Conn) {
    run(
        conn,
        "CREATE TABLE history (n BIGINT PRIMARY KEY, of_slot INT, KEY (of_slot))",
    )
    .await;
    run(
        conn,
        "CREATE TABLE slot (id INT PRIMARY KEY, sum BIGINT, KEY (sum))",
    )
    .await;
    let values: Vec<String> = (0..SLOTS).map(|id| format!("({id}, 0)")).collect();
    run(conn, &format!("INSERT INTO slot VALUES {}", values.join(", "))).await;
}

/// An acknowledged transaction: its number, and the wall-clock times at which it was sent and acknowledged.
#[derive(Debug, Clone, Copy)]
struct AcknowledgedCommit {
    n: u64,
    sent_ms: u64,
    answered_ms: u64,
}

/// Commits consecutively numbered transactions, starting after the last stored one, until a transaction
/// fails. Returns those that were acknowledged.
async fn write(mut conn: Conn) -> Vec<AcknowledgedCommit> {
    let (mut done, last) = (Vec::new(), conn.query_first(LAST).await);
    for n in last.ok().flatten().map_or(0..0, |last: u64| last + 1..u64::MAX) {
        let (slot, sent_ms) = (n % SLOTS, wall_ms());
        let sql = format!(
            "BEGIN; INSERT INTO history VALUES ({n}, {slot}); UPDATE slot SET sum = sum + {n} WHERE id = {slot}; COMMIT"
        );
        for statement in sql.split("; ") {
            if conn.query_drop(statement).await.is_err() {
                return done;
            }
        }
        let answered_ms = wall_ms();
        done.push(AcknowledgedCommit {
            n,
            sent_ms,
            answered_ms,
        });
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    done
}

/// Runs `write` in a background task, and returns once it has received an acknowledgement.
async fn start_writer(server: &Server) -> JoinHandle<Vec<AcknowledgedCommit>> {
    let last = || async {
        value(&mut server.connect().await, LAST)
            .await
            .parse::<u64>()
            .unwrap()
    };
    let before = last().await;
    let writing = tokio::spawn(write(server.connect().await));
    wait_until(120, "two commits", || async { last().await >= before + 2 }).await;
    writing
}

/// Builds and drops an index repeatedly until the connection is lost. The log then contains ingests and range
/// deletions, and a job is running at most points in time.
async fn change_schema(mut conn: Conn) {
    let statements = [
        "SET ilmenite_ddl_undo_hours = 0",
        "CREATE INDEX two ON history (of_slot, n)",
        "DROP INDEX two ON history",
    ];
    for sql in statements.iter().cycle() {
        if let Err(mysql_async::Error::Io(_) | mysql_async::Error::Driver(_)) = conn.query_drop(*sql).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asserts that `database` contains exactly the transactions 1 to n, each in full, and returns n.
async fn prefix(conn: &mut Conn, database: &str) -> u64 {
    let sql = format!(
        "SELECT COUNT(*), COALESCE(MAX(n), 0), (SELECT SUM(sum) FROM {database}.slot) FROM {database}.history"
    );
    let found: Vec<u64> = rows(conn, &sql).await[0]
        .iter()
        .map(|n| n.parse().unwrap())
        .collect();
    assert_eq!(found, [found[0], found[0], found[0] * (found[0] + 1) / 2]);
    admin_check(conn, &format!("{database}.history")).await;
    admin_check(conn, &format!("{database}.slot")).await;
    found[0]
}

/// When an import is paused, the server discards the data that it has ingested so far, but that data remains
/// in the shipped log. A store restored from the log must still contain each row exactly once.
#[tokio::test(flavor = "multi_thread")]
async fn restored_store_contains_the_rows_of_a_paused_and_resumed_import() {
    let count: usize = by_tier(40_000, 100_000);
    let log = data_directory();
    let uri = format!("file://{}", log.path().display());
    let server = Server::with_args(&["--ship-to", &uri]).await;
    let (conn, file) = (&mut server.connect().await, server.dir().join("rows.csv"));
    let text: String = (0..count).map(|n| format!("{n},{n:0>100}\n")).collect();
    std::fs::write(&file, text).unwrap();
    run(conn, "CREATE TABLE t (n INT, pad TEXT, UNIQUE KEY (n))").await;
    run(conn, "INSERT INTO t VALUES (-1, '')").await;
    wait_for_checkpoint(&server).await;
    let import = format!("IMPORT INTO t FROM 'file://{}' WITH detached", file.display());
    let hold = Hold::at("read-index", [&server]);
    let id: i64 = rows(conn, &import).await[0][0].parse().unwrap();
    hold.wait_for_nodes(1).await;
    run(conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
    job::wait_for(conn, id, 300, "paused", |job| job.state == "paused").await;
    drop(hold);
    run(conn, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    job::wait_for_all(conn, 300).await;
    wait_for_checkpoint(&server).await;

    let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
    command
        .args(["restore-store", &uri, "--store"])
        .arg(copy.data_dir());
    let (status, said) = output(command, 300).await;
    assert_eq!(status, Some(0), "{said}");
    copy.restart().await;
    let conn = &mut copy.connect().await;
    assert_eq!(
        rows(conn, "SELECT COUNT(pad) - 1 FROM t").await,
        [[count.to_string()]]
    );
    admin_check(conn, "t").await;
}

async fn moments(count: u64, seed: u64) {
    let (rng, s3) = (&mut StdRng::seed_from_u64(seed), S3::start(&[]).await);
    let uri = format!("{}&encryption-key={}", s3.uri(), "17".repeat(32));
    let mut server = Server::with_args(&["--ship-to", &uri]).await;
    create(&mut server.connect().await).await;
    wait_for_checkpoint(&server).await;
    let mut history = Vec::new();
    for round in 0..count {
        let changing = tokio::spawn(change_schema(server.connect().await));
        let writing = start_writer(&server).await;
        tokio::time::sleep(Duration::from_millis(rng.random_range(500..2000))).await;
        server.kill();
        history.extend(writing.await.unwrap());
        changing.await.unwrap();
        server.restart().await;
        wait_for_checkpoint(&server).await;
        let drawn = &history[rng.random_range(0..history.len())];
        let until_ms = drawn.answered_ms;
        let until = ((until_ms + 1) << 18) - 1;
        let restored = if round % 2 == 0 {
            let conn = &mut server.connect().await;
            run(
                conn,
                &format!("RESTORE DATABASE test TO past FROM '{uri}' UNTIL TIMESTAMP {until}"),
            )
            .await;
            let restored = prefix(conn, "past").await;
            run(conn, "DROP DATABASE past").await;
            restored
        } else {
            let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
            command.args(["restore-store", &uri, "--until", &until.to_string(), "--store"]);
            command.arg(copy.data_dir());
            let (status, said) = output(command, 300).await;
            assert_eq!(status, Some(0), "{said}");
            copy.restart().await;
            prefix(&mut copy.connect().await, "test").await
        };
        let least = history.iter().rfind(|done| done.answered_ms <= until_ms);
        let first_not = history.iter().find(|done| done.sent_ms > until_ms);
        println!(
            "round {round}: {restored} transactions, where {} was drawn",
            drawn.n
        );
        assert!(restored >= least.map_or(0, |done| done.n), "{least:?}");
        assert!(
            restored < first_not.map_or(u64::MAX, |done| done.n),
            "{first_not:?}"
        );
    }
    assert!(!server.log().contains("has a gap"), "the log goes on over a kill");
    assert!(!server.log().contains(&"17".repeat(32)));
    let refused = format!("RESTORE DATABASE test TO past FROM '{uri}' UNTIL TIMESTAMP '2001-02-03 04:05:06'");
    let (number, said) = code(&mut server.connect().await, &refused).await;
    assert_eq!(number, 8125, "{said}");
}

/// Checks that a point-in-time restore yields a prefix of the acknowledged commits. Also guards against a
/// concurrent schema change that corrupts the backup, and against the encryption key appearing in the server
/// log.
#[tokio::test(flavor = "multi_thread")]
async fn point_in_time_restore_yields_a_prefix_of_the_acknowledged_commits() {
    within(7200, "the rounds", moments(round_count(), seed())).await;
}

async fn take_overs(count: u64, mode: &str, seed: u64) {
    let (rng, objects) = (&mut StdRng::seed_from_u64(seed), data_directory());
    let uri = format!("file://{}", objects.path().display());
    let args = [
        "--ship-to",
        &uri,
        "--ship",
        mode,
        "--ship-lease-ms",
        LEASE_MS,
        "--standby",
    ];
    let mut leader = Server::with_args(&args[..6]).await;
    create(&mut leader.connect().await).await;
    wait_for_checkpoint(&leader).await;
    for round in 0..count {
        let mut standby = Server::stopped(None, &args);
        let begin = standby.spawn();
        let writing = start_writer(&leader).await;
        let (mut looking, mut reading) = (leader.connect().await, leader.connect().await);
        if round == 0 {
            // A round can end before the next log segment is shipped, and then legitimately loses all its
            // writes. Make sure that at least one write survives every round.
            wait_for_checkpoint(&leader).await;
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(300..2000))).await;
        if round % 3 == 2 {
            standby.kill();
            standby.spawn();
        }
        let (shown_ms, freezes) = (checkpoint_ms(&mut looking).await, round % 2 == 1);
        if freezes {
            leader.signal("STOP")
        } else {
            leader.kill()
        }
        let (gone_ms, gone) = (wall_ms(), Instant::now());
        standby.ready(begin).await;
        let (took, there) = (gone.elapsed(), prefix(&mut standby.connect().await, "test").await);
        if freezes {
            // The old leader resumes and still believes that it is the leader. It must be fenced.
            leader.signal("CONT");
            assert!(reading.query_drop(LAST).await.is_err());
            assert_eq!(leader.exit(60).await.code(), Some(1));
            assert!(leader.log().contains("has taken over"));
        }
        let history = writing.await.unwrap();
        let lost: Vec<_> = history.iter().filter(|done| done.n > there).collect();
        println!(
            "{mode}, round {round}: serving after {took:.1?}, {} of {} lost",
            lost.len(),
            history.len()
        );
        let is_beyond_lag =
            |done: &&AcknowledgedCommit| mode == "sync" || done.answered_ms + 1 < shown_ms.min(gone_ms);
        assert!(
            !lost.iter().any(is_beyond_lag),
            "{:?}, shown: {shown_ms}",
            lost.first()
        );
        assert!(
            !history.iter().any(|done| done.sent_ms > gone_ms + 1000),
            "two leaders"
        );
        leader = standby;
    }
    assert!(prefix(&mut leader.connect().await, "test").await > 0);
}

/// Checks that a failover with asynchronous log shipping loses no commit before the reported checkpoint. Also
/// guards against split brain, in which a frozen leader resumes and keeps serving after the failover.
#[tokio::test(flavor = "multi_thread")]
async fn async_failover_loses_no_commit_before_the_reported_checkpoint() {
    within(7200, "the rounds", take_overs(round_count(), "async", seed())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_failover_loses_no_acknowledged_commit() {
    within(7200, "the rounds", take_overs(round_count(), "sync", seed())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_store_does_not_resume_a_backup_that_was_in_progress() {
    let objects = data_directory();
    let [log, place] = ["log", "backup"].map(|name| format!("file://{}/{name}", objects.path().display()));
    let server = Server::with_args(&["--ship-to", &log]).await;
    let (mut conn, mut backing) = (server.connect().await, server.connect().await);
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, pad BLOB)").await;
    let numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)";
    run(
        &mut conn,
        &format!("INSERT INTO t {numbers} SELECT i, RANDOM_BYTES(100) FROM n"),
    )
    .await;
    wait_for_checkpoint(&server).await;
    let hold = Hold::at("copy", [&server]);
    let backup = format!("BACKUP TABLE t TO '{place}'");
    let backup = tokio::spawn(async move { run(&mut backing, &backup).await });
    hold.wait_for_nodes(1).await;
    wait_for_checkpoint(&server).await;
    let until = (checkpoint_ms(&mut conn).await << 18).to_string();
    drop(hold);
    backup.await.unwrap();
    wait_for_checkpoint(&server).await;

    let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
    command.args(["restore-store", &log, "--until", &until, "--store"]);
    command.arg(copy.data_dir());
    let (status, said) = output(command, 300).await;
    assert_eq!(status, Some(0), "{said}");
    copy.restart().await;
    let has_ended = || async {
        let shown = rows(&mut copy.connect().await, "SHOW BACKUPS").await;
        !shown
            .iter()
            .flatten()
            .any(|cell| cell.eq_ignore_ascii_case("running"))
    };
    wait_until(90, "the copy has given it up", has_ended).await;
    run(&mut conn, &format!("RESTORE TABLE t TO again FROM '{place}'")).await;
    assert_eq!(rows(&mut conn, "SELECT COUNT(*) FROM again").await, [["1000"]]);
}
