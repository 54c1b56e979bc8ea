//! Tests schema changes under transactions that lock keys without writing them. TiKV commits such a key as a
//! Lock record, which can hide a version that a job later ingests at an older timestamp. `scripts/real-tikv`
//! runs these tests on a real TiKV.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt;
use ilmenite_testkit::data_directory;

use super::*;
use crate::support::{compaction, value};

const ROWS: i64 = 24;
const JOBS_AT_ONCE: usize = 4;
/// The number of consecutive Lock records (left by transactions that lock a key without writing it) at which
/// a TiKV read stops stepping through them. It follows a record's pointer to the last written version
/// instead.
const LOCK_RECORDS: usize = 8;

/// A kind of job to test. In its SQL, `{t}` stands for the table and `{d}` for a backup directory.
struct LockingJobCase {
    before: &'static [&'static str],
    job: &'static str,
    /// A SQL condition that must hold for every row after the job.
    invariant: &'static str,
}

const fn kind(before: &'static [&'static str], job: &'static str, invariant: &'static str) -> LockingJobCase {
    LockingJobCase {
        before,
        job,
        invariant,
    }
}

const BY_HASH: &str = "ALTER TABLE {t} PARTITION BY HASH (id) PARTITIONS 3";
const KINDS: [LockingJobCase; 12] = [
    kind(&[], "ALTER TABLE {t} ADD INDEX i (u)", "TRUE"),
    kind(&[], "ALTER TABLE {t} ADD UNIQUE INDEX i (u)", "TRUE"),
    kind(
        &[BY_HASH],
        "ALTER TABLE {t} ADD UNIQUE INDEX i (u) GLOBAL",
        "TRUE",
    ),
    kind(&[], "ALTER TABLE {t} MODIFY v VARCHAR(20) NOT NULL", "TRUE"),
    kind(
        &["ALTER TABLE {t} ADD UNIQUE INDEX i (u)"],
        "ALTER TABLE {t} MODIFY u DECIMAL(12, 2)",
        "TRUE",
    ),
    kind(&[], "ALTER TABLE {t} ADD g BIGINT AS (v + 1) STORED", "g = v + 1"),
    kind(
        &[],
        "ALTER TABLE {t} DROP PRIMARY KEY, ADD UNIQUE INDEX i (id)",
        "TRUE",
    ),
    kind(&["ALTER TABLE {t} ADD UNIQUE INDEX i (u, id)"], BY_HASH, "TRUE"),
    kind(
        &[BY_HASH, "ALTER TABLE {t} ADD UNIQUE INDEX i (u) GLOBAL"],
        "ALTER TABLE {t} COALESCE PARTITION 1",
        "TRUE",
    ),
    kind(
        &[],
        "ALTER TABLE {t} MODIFY v DECIMAL(9, 0) NOT NULL, ADD CHECK (v > 0), ADD FOREIGN KEY (u) REFERENCES numbers (id)",
        "TRUE",
    ),
    kind(
        &["ALTER TABLE {t} ADD UNIQUE INDEX i (u)", "TRUNCATE TABLE {t}"],
        "IMPORT INTO {t} FROM (SELECT id, id * 11, id, 0 FROM numbers)",
        "TRUE",
    ),
    kind(
        &[
            "ALTER TABLE {t} ADD UNIQUE INDEX i (u)",
            "BACKUP TABLE {t} TO 'file://{d}/{t}'",
            "DROP TABLE {t}",
        ],
        "RESTORE TABLE {t} FROM 'file://{d}/{t}'",
        "TRUE",
    ),
];

/// Starts a cluster that has the table `numbers`, and the table `log` for a transaction to write to.
async fn start(nodes: usize) -> (Cluster, Conn) {
    let cluster = Cluster::start(nodes, &["--testing"], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    run(&mut conn, "CREATE TABLE log (n INT)").await;
    run(&mut conn, "CREATE TABLE numbers (id INT PRIMARY KEY)").await;
    let ids: Vec<String> = (1..=ROWS).map(|id| format!("({id})")).collect();
    run(
        &mut conn,
        &format!("INSERT INTO numbers VALUES {}", ids.join(", ")),
    )
    .await;
    (cluster, conn)
}

async fn create(conn: &mut Conn, table: &str) {
    let columns = "id INT PRIMARY KEY, v INT NOT NULL, u INT, n INT NOT NULL";
    run(conn, &format!("CREATE TABLE {table} ({columns})")).await;
    run(
        conn,
        &format!("INSERT INTO {table} SELECT id, id * 11, id, 0 FROM numbers"),
    )
    .await;
}

/// Runs the statements, which may fail, in a transaction that then writes another table. Returns whether all
/// succeeded.
async fn commit_with_log(conn: &mut Conn, statements: &[String]) -> bool {
    run(conn, "BEGIN").await;
    let mut succeeded = true;
    for statement in statements
        .iter()
        .map(String::as_str)
        .chain(["INSERT INTO log VALUES (1)", "COMMIT"])
    {
        match conn.query_drop(statement).await {
            Ok(()) => {}
            // These errors are expected: a duplicate key, a table that is being restored, a deadlock, and a
            // snapshot older than a schema change.
            Err(Error::Server(error)) if [1062, 1146, 1213, 1412].contains(&error.code) => succeeded = false,
            Err(error) => panic!("{statement}: {error}"),
        }
    }
    succeeded
}

/// Returns transactions that lock a row or a unique key without changing it.
fn locking_transactions(table: &str, id: i64) -> [Vec<String>; 4] {
    let duplicate = format!("INSERT INTO {table} (id, v, u, n) VALUES ({id} + 1000, 1, {id}, 0)");
    [
        vec![format!(
            "SELECT id FROM {table} WHERE id BETWEEN {id} AND {id} + 5 FOR UPDATE"
        )],
        vec![format!("UPDATE {table} SET n = n + 1 WHERE id = {id}")],
        vec!["SAVEPOINT s".into(), duplicate.clone(), "ROLLBACK TO s".into()],
        // The second row repeats the first one's primary key, so the statement always fails.
        vec![format!("{duplicate}, ({id} + 1000, 1, NULL, 0)")],
    ]
}

/// Checks every value, by a scan, by point reads and through the indexes.
async fn check_values(conn: &mut Conn, table: &str, invariant: &str) {
    let ids: Vec<String> = (1..=ROWS).map(|id| id.to_string()).collect();
    let right = format!("v = id * 11 AND u = id AND {invariant}");
    for path in [
        "TRUE".to_owned(),
        format!("id IN ({})", ids.join(",")),
        "u > 0".to_owned(),
    ] {
        let query = format!("SELECT COUNT(*), SUM({right}) FROM {table} WHERE {path}");
        assert_eq!(
            rows(conn, &query).await,
            [[ROWS.to_string(), ROWS.to_string()]],
            "{query}"
        );
    }
    admin_check(conn, table).await;
}

/// Locks every row and unique key in several transactions without writing them. This leaves enough Lock
/// records that TiKV reads follow a record's pointer to the last written version.
async fn lock_everything(conn: &mut Conn, table: &str) {
    let lock = [
        "SAVEPOINT s".to_owned(),
        format!("UPDATE {table} SET n = n + 1"),
        "ROLLBACK TO s".to_owned(),
    ];
    for _ in 0..LOCK_RECORDS {
        assert!(commit_with_log(conn, &lock).await);
    }
}

/// Runs `alter`, and commits `transactions` after the job has taken its snapshot and before its last ingest.
/// A write speed limit holds the job after its first batch of entries, so the job must have at least two
/// batches to write.
async fn alter_around(conn: &mut Conn, alter: &str, transactions: &[Vec<String>]) {
    run(conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1").await;
    run(conn, "SET ilmenite_ddl_async = ON").await;
    let id = value(conn, alter).await;
    run(conn, "SET ilmenite_ddl_async = OFF").await;
    let subtasks = format!("SELECT COUNT(*) FROM information_schema.ddl_subtasks WHERE JOB_ID = {id}");
    while value(conn, &subtasks).await == "0" {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for transaction in transactions {
        commit_with_log(conn, transaction).await;
    }
    // Lift the job's speed limit. This fails if the job has already ended, in which case the test would prove
    // nothing.
    run(conn, &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0")).await;
    let ended = job::wait_for_all(conn, 300).await;
    assert_eq!(ended[0].state, "synced", "{alter}: {}", ended[0].comments);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_only_locked_during_a_backfill_keep_their_values() {
    within(600, "the jobs", async {
        let (_cluster, mut conn) = start(1).await;
        for table in ["parent", "indexed"] {
            create(&mut conn, table).await;
        }
        run(&mut conn, "ALTER TABLE parent ADD pad TEXT").await;
        run(&mut conn, "UPDATE parent SET pad = REPEAT('x', 60000)").await;
        run(
            &mut conn,
            "CREATE TABLE child (p INT, FOREIGN KEY (p) REFERENCES parent (id))",
        )
        .await;
        // Parent row 23 is locked `LOCK_RECORDS` times during the job, which makes TiKV reads follow the
        // pointers in its Lock records. Row 24 reaches that count only after the job.
        let mut children = vec![vec!["INSERT INTO child VALUES (23)".to_owned()]; LOCK_RECORDS];
        children.push(vec!["SELECT id FROM parent WHERE id = 24 FOR UPDATE".to_owned()]);
        alter_around(
            &mut conn,
            "ALTER TABLE parent MODIFY v VARCHAR(20) NOT NULL",
            &children,
        )
        .await;
        let each_on_its_own_row: Vec<_> = (0..4)
            .map(|at| locking_transactions("indexed", at as i64 + 1)[at].clone())
            .collect();
        alter_around(
            &mut conn,
            "ALTER TABLE indexed ADD INDEX (v), ADD UNIQUE (u)",
            &each_on_its_own_row,
        )
        .await;
        for table in ["parent", "indexed"] {
            check_values(&mut conn, table, "TRUE").await;
            lock_everything(&mut conn, table).await;
            check_values(&mut conn, table, "TRUE").await;
        }
    })
    .await;
}

/// Runs random locking transactions until `stop` is set.
async fn write_until(mut conn: Conn, table: String, seed: u64, stop: Arc<AtomicBool>) {
    let mut rng = StdRng::seed_from_u64(seed);
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        let transactions = locking_transactions(&table, rng.random_range(1..=ROWS));
        commit_with_log(&mut conn, &transactions[rng.random_range(0..transactions.len())]).await;
        // Pause between transactions so that the job is not starved on a small machine.
        tokio::time::sleep(began.elapsed() * 2).await;
    }
}

/// Runs a job on a new table with one concurrent writer per node, and checks the values. Returns the table
/// name and its invariant.
async fn run_job(
    cluster: &Cluster,
    kind: &LockingJobCase,
    number: u64,
    seed: u64,
    backups: &Path,
) -> (String, &'static str) {
    let (table, mut conn) = (format!("t{number}"), cluster.nodes[0].connect().await);
    let sql = |text: &str| {
        text.replace("{t}", &table)
            .replace("{d}", &backups.display().to_string())
    };
    create(&mut conn, &table).await;
    for statement in kind.before {
        run(&mut conn, &sql(statement)).await;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for (node, seed) in cluster.nodes.iter().zip(seed.wrapping_add(number * 2)..) {
        writers.push(tokio::spawn(write_until(
            node.connect().await,
            table.clone(),
            seed,
            stop.clone(),
        )));
    }
    run(&mut conn, &sql(kind.job)).await;
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("the writer ends");
    }
    check_values(&mut conn, &table, kind.invariant).await;
    lock_everything(&mut conn, &table).await;
    check_values(&mut conn, &table, kind.invariant).await;
    println!("{table}: {}", kind.job);
    (table, kind.invariant)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_job_keeps_all_values_under_locking_writers() {
    let rounds = rounds(1, 1);
    within(600 * rounds, "the rounds", async {
        let (cluster, mut conn) = start(2).await;
        let backups = data_directory();
        let seed = seed();
        let jobs = (0..rounds).flat_map(|_| &KINDS).zip(0..);
        let jobs = jobs.map(|(kind, number)| run_job(&cluster, kind, number, seed, backups.path()));
        let tables: Vec<_> = futures::stream::iter(jobs)
            .buffer_unordered(JOBS_AT_ONCE)
            .collect()
            .await;
        if stores_are_ours() {
            return;
        }
        // On a real TiKV, lock every row after the GC safe point and then compact. Each resulting Lock record
        // survives the compaction, but the old version that it points to does not.
        run(&mut conn, "BEGIN").await;
        run(&mut conn, "INSERT INTO log VALUES (1)").await;
        let safe_point = value(&mut conn, "SELECT @@tidb_current_ts")
            .await
            .parse()
            .expect("a timestamp");
        run(&mut conn, "COMMIT").await;
        for (table, _) in &tables {
            assert!(commit_with_log(&mut conn, &[format!("SELECT id FROM {table} FOR UPDATE")]).await);
        }
        compaction::collect_garbage(&cluster.store.address(), safe_point).await;
        for (table, invariant) in &tables {
            check_values(&mut conn, table, invariant).await;
        }
    })
    .await;
}
