//! Tests transactions that spill to the node's disk. A small memory quota makes them spill early.

use ilmenite_proto::ilmenitepb::chaos_request::Action;
use ilmenite_proto::ilmenitepb::{ClearFaults, Fault, FaultKind};
use ilmenite_testkit::{rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::support::cluster::{Cluster, chaos};
use crate::support::{Server, admin_check, code, job, rows, run, stores_are_ours, value, wait_until, within};

/// The memory quota of the connections under test. They spill after every 2 MiB.
const QUOTA_BYTES: usize = 16 << 20;
const ROWS: u32 = 600;
/// An expression for a value of 4,000 bytes, so that `ROWS` rows are enough for a spill.
const BODY: &str = "REPEAT(LPAD(id, 4, '0'), 1000)";
const COLUMNS: &str = "id INT PRIMARY KEY, k INT, u INT, body LONGTEXT";

async fn run_all(conn: &mut Conn, statements: &[&str]) {
    for statement in statements {
        within(300, statement, run(conn, statement)).await;
    }
}

/// Starts a node, and creates the table `numbers` with the IDs from 1 to `ROWS`.
async fn start(node_args: &[&str]) -> (Cluster, Conn) {
    let cluster = Cluster::start(1, &["--testing"], node_args).await;
    let mut conn = cluster.nodes[0].connect().await;
    let ids: Vec<String> = (1..=ROWS).map(|id| format!("({id})")).collect();
    let insert = format!("INSERT INTO numbers VALUES {}", ids.join(","));
    run_all(&mut conn, &["CREATE TABLE numbers (id INT PRIMARY KEY)", &insert]).await;
    (cluster, conn)
}

async fn spilling_connection(node: &Server) -> Conn {
    let mut conn = node.connect().await;
    run(&mut conn, &format!("SET tidb_mem_quota_query = {QUOTA_BYTES}")).await;
    conn
}

/// Returns an INSERT of `ROWS` rows whose IDs follow `after`.
fn insert(table: &str, after: u32) -> String {
    format!("INSERT INTO {table} SELECT id + {after}, id % 7 + 1, id + {after}, {BODY} FROM numbers")
}

async fn spill_files(conn: &mut Conn) -> u64 {
    let shown = rows(conn, "SHOW GLOBAL STATUS LIKE 'Created_tmp_files'").await;
    shown[0][1].parse().expect("a number")
}

async fn large_commits(node: &Server) -> f64 {
    node.metric("ilmenite_tikv_commits_total{kind=\"flushed\"}").await
}

/// Returns the affected rows of a statement, or its error code.
async fn outcome(conn: &mut Conn, sql: &str) -> Result<u64, u16> {
    match within(300, sql, conn.query_drop(sql)).await {
        Ok(()) => Ok(conn.affected_rows()),
        Err(Error::Server(error)) => Err(error.code),
        Err(error) => panic!("{sql}: {error}"),
    }
}

/// Returns a query for fewer and wider rows than `insert` writes, because some statements handle one row at a
/// time.
fn wide_rows(after: u32, groups: u32) -> String {
    format!(
        "SELECT id + {after}, id % {groups}, id + {after}, REPEAT({BODY}, 10) FROM numbers WHERE id <= 60"
    )
}

/// Returns a random statement. `{t}` stands for a table, and `{c}` for its child table.
fn random_statement(rng: &mut StdRng) -> String {
    let (n, m, savepoint) = (
        rng.random_range(0..30),
        rng.random_range(2..6),
        rng.random_range(0..2),
    );
    let source = wide_rows(n, m);
    match rng.random_range(0..14) {
        0 => format!("REPLACE INTO {{t}} {source}"),
        1 => format!("INSERT IGNORE INTO {{t}} {source}"),
        2 => format!("INSERT INTO {{t}} {source} ON DUPLICATE KEY UPDATE k = k + 1"),
        3 => format!("UPDATE {{t}} SET k = k + {m}, body = REVERSE(body) WHERE id > {n}"),
        4 => format!("DELETE FROM {{t}} WHERE id % {m} = 0"),
        5 => format!("DELETE FROM {{t}} WHERE id BETWEEN {n} AND {n} + 3"),
        // The next two statements fail after they have written many rows.
        6 => "UPDATE {t} SET k = 0, u = LEAST(u, 57) ORDER BY id".into(),
        7 => "INSERT INTO {c} SELECT id + 5000, id, 0, body FROM {t} UNION ALL SELECT 0, -1, 0, ''".into(),
        8 => format!("REPLACE INTO {{c}} SELECT id, id, k, body FROM {{t}} WHERE id % {m} > 0"),
        9 => "UPDATE {t} p JOIN {c} c ON c.k = p.id SET p.k = p.k + 1, c.u = c.u + p.k".into(),
        10 => format!("DELETE c FROM {{c}} c JOIN {{t}} p ON p.id = c.k WHERE p.k % {m} = 0"),
        11 | 12 => format!("SAVEPOINT s{savepoint}"),
        _ => format!("ROLLBACK TO s{savepoint}"),
    }
}

/// Returns checksums of the tables, read through their rows and through their indexes.
async fn checksums(conn: &mut Conn, suffix: &str) -> Vec<Vec<String>> {
    let sql = format!(
        "SELECT COUNT(*), SUM(CRC32(CONCAT_WS(',', id, k, u, body))) FROM t{suffix} USE INDEX () UNION ALL \
         SELECT COUNT(*), SUM(id * k) FROM t{suffix} FORCE INDEX (k) UNION ALL \
         SELECT COUNT(*), SUM(id * u) FROM t{suffix} FORCE INDEX (u) UNION ALL \
         SELECT COUNT(*), SUM(CRC32(CONCAT_WS(',', id, k, u, body))) FROM c{suffix}"
    );
    let mut found = rows(conn, &sql).await;
    found.sort();
    found
}

/// Runs the same statements in a transaction that spills and in one that stays in memory.
#[tokio::test(flavor = "multi_thread")]
async fn spilling_changes_no_result_of_random_statements() {
    let (cluster, mut model) = start(&[]).await;
    let node = &cluster.nodes[0];
    let (mut conn, mut rng) = (spilling_connection(node).await, StdRng::seed_from_u64(seed()));
    for suffix in ["1", "2"] {
        let parent = format!("CREATE TABLE t{suffix} ({COLUMNS}, KEY k (k), UNIQUE KEY u (u))");
        let key = format!("FOREIGN KEY (k) REFERENCES t{suffix} (id) ON DELETE CASCADE");
        run_all(
            &mut model,
            &[&parent, &format!("CREATE TABLE c{suffix} ({COLUMNS}, {key})")],
        )
        .await;
    }
    let begins = ["BEGIN", "BEGIN OPTIMISTIC"];
    for round in 0..rounds(2, 8) as usize {
        let mut statements = vec![
            begins[round % 2].to_owned(),
            format!("REPLACE INTO {{t}} {}", wide_rows(0, 7)),
        ];
        statements.extend((0..14).map(|_| random_statement(&mut rng)));
        statements.push("COMMIT".into());
        for statement in statements {
            let on = |suffix: &str| {
                let statement = statement.replace("{t}", &format!("t{suffix}"));
                statement.replace("{c}", &format!("c{suffix}"))
            };
            let (spilled, in_memory) = (on("1"), on("2"));
            let (found, expected) =
                tokio::join!(outcome(&mut conn, &spilled), outcome(&mut model, &in_memory));
            assert_eq!(found, expected, "{statement}");
            let (found, expected) = tokio::join!(checksums(&mut conn, "1"), checksums(&mut model, "2"));
            assert_eq!(found, expected, "after {statement}");
        }
        admin_check(&mut model, "t1").await;
        admin_check(&mut model, "c1").await;
    }
    assert!(large_commits(node).await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_can_rewrite_more_than_the_memory_quota_of_their_own_rows() {
    let (cluster, mut other) = start(&[]).await;
    let mut conn = spilling_connection(&cluster.nodes[0]).await;
    run_all(&mut conn, &[&format!("CREATE TABLE t ({COLUMNS})"), "BEGIN"]).await;
    for part in 0..4 {
        run(&mut conn, &insert("t", part * ROWS)).await;
    }
    let statements = [
        "INSERT INTO t SELECT -id, k, u, body FROM t",
        "UPDATE t SET k = 100",
        "DELETE FROM t WHERE id <> -9",
        "COMMIT",
    ];
    run_all(&mut conn, &statements).await;
    let left = rows(&mut other, "SELECT id, k, body = REPEAT('0009', 1000) FROM t").await;
    assert_eq!(left, [["-9", "100", "1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_key_locks_and_cascades_hold_in_a_spilled_transaction() {
    let (cluster, mut other) = start(&[]).await;
    let mut conn = spilling_connection(&cluster.nodes[0]).await;
    let key = "FOREIGN KEY (k) REFERENCES numbers (id) ON DELETE CASCADE ON UPDATE CASCADE";
    run(&mut conn, &format!("CREATE TABLE c ({COLUMNS}, {key})")).await;
    run_all(&mut conn, &["BEGIN", &insert("c", 0), &insert("c", ROWS)]).await;
    assert!(spill_files(&mut other).await > 0);
    run(&mut other, "SET innodb_lock_wait_timeout = 1").await;
    assert_eq!(code(&mut other, "DELETE FROM numbers WHERE id = 3").await.0, 1205);
    let cascades = [
        "DELETE IGNORE FROM numbers WHERE id = 1",
        "UPDATE numbers SET id = -id WHERE id <= 7",
    ];
    run_all(&mut conn, &cascades).await;
    assert_eq!(
        code(&mut conn, "INSERT INTO c VALUES (0, 2, 0, '')").await.0,
        1452
    );
    run(&mut conn, "COMMIT").await;
    let children = rows(&mut other, "SELECT COUNT(*), MIN(k), MAX(k) FROM c").await;
    assert_eq!(children, [["1030", "-7", "-2"]]);
    admin_check(&mut other, "c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_a_spilled_transaction_are_validated_and_consistent() {
    let (cluster, mut other) = start(&[]).await;
    let mut conn = spilling_connection(&cluster.nodes[0]).await;
    run(&mut conn, &format!("CREATE TABLE t ({COLUMNS}, KEY k (k))")).await;
    let add_row = "INSERT INTO t VALUES (-1, 1, 0, '')";
    for (level, read) in [
        ("SERIALIZABLE", "SELECT COUNT(*) FROM t WHERE k = 1"),
        ("REPEATABLE READ", "DELETE FROM t WHERE k = 1"),
    ] {
        let set = format!("SET TRANSACTION ISOLATION LEVEL {level}");
        run_all(&mut conn, &[&set, "BEGIN", read, &insert("t", 0)]).await;
        run(&mut other, add_row).await;
        assert_eq!(code(&mut conn, "COMMIT").await.0, 1213, "{level}");
        assert_eq!(outcome(&mut other, "DELETE FROM t").await, Ok(1), "{level}");
    }

    // The transaction overwrites a row that has changed since its snapshot. After each step, the index must
    // show its own version of that row, and only that one.
    run(&mut other, add_row).await;
    run_all(&mut conn, &["BEGIN", "SELECT * FROM t"]).await;
    run(&mut other, "UPDATE t SET k = 2").await;
    for (statement, k) in [
        ("UPDATE t SET u = 1 WHERE id = -1", "2"),
        ("SAVEPOINT s", "2"),
        ("UPDATE t SET k = 1 WHERE id = -1", "1"),
        (&*insert("t", 0), "1"),
        ("ROLLBACK TO s", "2"),
    ] {
        run(&mut conn, statement).await;
        let found = rows(
            &mut conn,
            "SELECT k FROM t FORCE INDEX (k) WHERE k > 0 AND id < 0",
        )
        .await;
        assert_eq!(found, [[k]], "after {statement}");
    }
}

/// The transaction locks every key of the new index without writing it, and then writes other rows.
#[tokio::test(flavor = "multi_thread")]
async fn spilled_transaction_commits_during_a_unique_index_build() {
    let (cluster, mut admin) = start(&[]).await;
    let node = &cluster.nodes[0];
    let mut conn = spilling_connection(node).await;
    run_all(
        &mut admin,
        &[&format!("CREATE TABLE t ({COLUMNS})"), &insert("t", 0)],
    )
    .await;
    // The first round adds a duplicate of a row that the build has not ingested yet.
    for (round, adds_duplicate) in [(1, true), (2, false)] {
        let id = start_stalled_build(&mut admin).await;
        let lock_all = ["BEGIN", "SAVEPOINT s", "UPDATE t SET k = k + 1", "ROLLBACK TO s"];
        run_all(&mut conn, &lock_all).await;
        if adds_duplicate {
            run(&mut conn, "INSERT INTO t VALUES (-1, 0, 5, '')").await;
        }
        run_all(&mut conn, &[&insert("t", round * ROWS), "COMMIT"]).await;
        // This fails if the job has already ended, in which case the test would prove nothing.
        run(
            &mut admin,
            &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"),
        )
        .await;
        let ended = job::wait_for_all(&mut admin, 300).await.remove(0);
        let expected = if adds_duplicate { "rollback done" } else { "synced" };
        assert_eq!(ended.state, expected, "{}", ended.comments);
        run(&mut admin, "DELETE FROM t WHERE id = -1").await;
    }
    assert_eq!(large_commits(node).await, 2.0);
    let indexed = value(&mut admin, "SELECT COUNT(*) FROM t FORCE INDEX (u) WHERE u > 0").await;
    assert_eq!(indexed, (3 * ROWS).to_string());
    admin_check(&mut admin, "t").await;
}

/// Starts to add two indexes to `t`, and returns the job's ID once it has taken its snapshot. A write speed
/// limit holds the job after the entries of the first index.
async fn start_stalled_build(admin: &mut Conn) -> String {
    let settings = [
        "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1",
        "SET ilmenite_ddl_async = ON",
    ];
    run_all(admin, &settings).await;
    let id = value(admin, "ALTER TABLE t ADD INDEX k (k), ADD UNIQUE u (u)").await;
    let subtasks = format!("SELECT COUNT(*) FROM information_schema.ddl_subtasks WHERE JOB_ID = {id}");
    within(120, "the snapshot", async {
        while value(admin, &subtasks).await == "0" {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    id
}

async fn prewrites(node: &Server) -> f64 {
    node.metric("ilmenite_tikv_request_seconds_count{method=\"KvPrewrite\"}")
        .await
}

/// Writes `6 * ROWS` rows in a transaction, and returns when its commit has prewritten some of them.
async fn start_slow_commit(cluster: &Cluster) -> (u32, JoinHandle<(mysql_async::Result<()>, Conn)>) {
    let node = &cluster.nodes[0];
    let mut conn = spilling_connection(node).await;
    run(&mut conn, "BEGIN").await;
    for part in 0..6 {
        run(&mut conn, &insert("t", part * ROWS)).await;
    }
    if stores_are_ours() {
        let slow = Fault {
            kind: FaultKind::Delay.into(),
            method: "KvPrewrite".into(),
            duration_ms: 300_000,
            delay_ms: 1000,
            ..Fault::default()
        };
        let added = chaos(&cluster.store.address(), Action::AddFault(slow)).await;
        added.expect("a fault");
    }
    let (id, before) = (conn.id(), prewrites(node).await);
    let commit = tokio::spawn(async move { (conn.query_drop("COMMIT").await, conn) });
    wait_until(60, "some keys are prewritten", async || {
        prewrites(node).await > before + 8.0
    })
    .await;
    (id, commit)
}

/// Checks that the interrupted commit left no row and no lock.
async fn check_nothing_is_left(cluster: &Cluster) {
    if stores_are_ours() {
        let all = Action::ClearFaults(ClearFaults { fault_id: 0 });
        chaos(&cluster.store.address(), all).await.expect("cleared");
    }
    let mut conn = cluster.nodes[0].connect().await;
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM t").await, "0");
    run_all(
        &mut conn,
        &["BEGIN", &insert("t", 0), &insert("t", 5 * ROWS), "COMMIT"],
    )
    .await;
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM t").await,
        (2 * ROWS).to_string()
    );
    admin_check(&mut conn, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_during_a_large_commit_leaves_no_row_and_no_file() {
    let (mut cluster, mut conn) = start(&[]).await;
    run(&mut conn, &format!("CREATE TABLE t ({COLUMNS}, KEY k (k))")).await;
    let spill_dir = value(&mut conn, "SELECT @@tmpdir").await;
    let (_, commit) = start_slow_commit(&cluster).await;
    cluster.nodes[0].kill();
    assert!(commit.await.expect("no panic").0.is_err());
    assert_eq!(std::fs::read_dir(spill_dir).expect("the directory").count(), 0);
    cluster.nodes[0].restart().await;
    check_nothing_is_left(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_query_rolls_back_a_large_commit() {
    let (cluster, mut conn) = start(&[]).await;
    run(&mut conn, &format!("CREATE TABLE t ({COLUMNS}, KEY k (k))")).await;
    let (id, commit) = start_slow_commit(&cluster).await;
    run(&mut conn, &format!("KILL QUERY {id}")).await;
    let (committed, mut killed) = commit.await.expect("no panic");
    assert!(
        matches!(&committed, Err(Error::Server(e)) if e.code == 1317),
        "{committed:?}"
    );
    assert_eq!(value(&mut killed, "SELECT COUNT(*) FROM t").await, "0");
    check_nothing_is_left(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spill_quota_fails_only_the_statement() {
    let (cluster, mut other) = start(&["--tmp-storage-quota", "4MiB"]).await;
    let mut conn = spilling_connection(&cluster.nodes[0]).await;
    run_all(
        &mut conn,
        &[&format!("CREATE TABLE t ({COLUMNS})"), "BEGIN", &insert("t", 0)],
    )
    .await;
    let (_, message) = code(&mut conn, &insert("t", ROWS)).await;
    assert!(message.contains("--tmp-storage-quota"), "{message}");
    run(&mut conn, "COMMIT").await;
    assert_eq!(
        value(&mut other, "SELECT COUNT(*) FROM t").await,
        ROWS.to_string()
    );
}
