//! Tests transactions that are too large to buffer in memory.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use ilmenite_testkit::by_tier;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::sync::Semaphore;

use crate::support::cluster::{StoreProcess, locks};
use crate::support::migration_files::fill;
use crate::support::{Server, job, number, refused, rows, run, value, wait_until, within};

const ROWS: u64 = 2_500;
const LOAD: &str = "LOAD DATA LOCAL INFILE 'a file of the client' INTO TABLE big FIELDS TERMINATED BY ','";

/// Returns the size of a row. In the long tier, `ROWS` rows exceed the 100 MiB in-memory transaction limit.
/// In the fast tier, they exceed only the buffer of a server from `start_server`. Either way, the transaction
/// is written in several batches.
fn body_bytes() -> usize {
    by_tier(20_000, 100_000)
}

/// Starts a server. In the fast tier, a memory limit of 1 GiB makes transactions flush after every 16 MiB.
async fn start_server(store: Option<String>) -> Server {
    Server::on(store, by_tier::<&[&str]>(&["--memory-limit", "1073741824"], &[])).await
}

/// Makes the client stream the rows for LOAD DATA LOCAL, one row per semaphore permit.
fn send_rows(conn: &mut Conn, permits: &Arc<Semaphore>) {
    let permits = permits.clone();
    let row = move |id: u64| {
        let permits = permits.clone();
        async move {
            permits.acquire().await.expect("it stays open").forget();
            let body = "b".repeat(body_bytes());
            Ok(Bytes::from(format!("{id},k{},{body}\n", id % 7)))
        }
    };
    conn.set_infile_handler(async move { Ok(futures::stream::iter(0..ROWS).then(row).boxed()) });
}

async fn check(conn: &mut Conn, table: &str) {
    let text = format!("ADMIN CHECK TABLE {table}");
    within(600, "the check", run(conn, &text)).await;
}

/// A large transaction is invisible until it commits, does not block readers or unrelated writers, and leaves
/// nothing behind after a crash.
#[tokio::test(flavor = "multi_thread")]
async fn large_transaction_is_atomic() {
    all_or_nothing(start_server(None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transaction_is_atomic_on_a_tikv_store() {
    let store = StoreProcess::start(&[]).await;
    all_or_nothing(start_server(Some(store.url())).await).await;
    wait_until(60, "no locks are left", async || {
        locks(&store.address()).await.is_empty()
    })
    .await;
}

/// A client sends its whole file even if the statement is killed, so the server must drain it to keep the
/// connection usable.
#[tokio::test(flavor = "multi_thread")]
async fn killed_load_data_leaves_the_connection_usable() {
    let server = start_server(None).await;
    let mut conn = server.connect().await;
    run(&mut conn, "SET GLOBAL local_infile = ON").await;
    run(
        &mut conn,
        "CREATE TABLE big (id INT PRIMARY KEY, k CHAR(9), body LONGTEXT)",
    )
    .await;
    let mut loading = server.connect().await;
    let id = loading.id();
    let sent = Arc::new(Semaphore::new(500));
    send_rows(&mut loading, &sent);
    let load = tokio::spawn(async move {
        let loaded = loading.query_drop(LOAD).await;
        (loaded, loading)
    });
    let shown =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'executing: % bytes read'";
    wait_until(60, "some of it is read", async || {
        let mut conn = server.connect().await;
        number(&mut conn, shown).await == 1
    })
    .await;
    run(&mut conn, &format!("KILL QUERY {id}")).await;
    // The killed LOAD DATA releases its locks before the client has sent the rest of the file.
    wait_until(60, "its locks are gone", async || {
        let mut conn = server.connect().await;
        conn.query_drop("INSERT INTO big VALUES (0, '', '')")
            .await
            .is_ok()
    })
    .await;
    sent.add_permits(ROWS as usize);
    let (loaded, mut loading) = within(600, "the rest of the file", load).await.expect("no panic");
    let killed = matches!(&loaded, Err(mysql_async::Error::Server(e)) if e.code == 1317);
    assert!(killed, "{loaded:?}");
    assert_eq!(rows(&mut loading, "SELECT id FROM big").await, [["0"]]);
}

async fn all_or_nothing(mut server: Server) {
    let mut conn = server.connect().await;
    run(&mut conn, "SET GLOBAL local_infile = ON").await;
    run(
        &mut conn,
        "CREATE TABLE big (id INT PRIMARY KEY, k CHAR(9), body LONGTEXT, KEY i_k (k))",
    )
    .await;
    run(&mut conn, "INSERT INTO big VALUES (-1, 'old', '')").await;

    let mut loading = server.connect().await;
    let sent = Arc::new(Semaphore::new(ROWS as usize * 4 / 5));
    send_rows(&mut loading, &sent);
    let load = tokio::spawn(async move { loading.query_drop(LOAD).await });
    let megabytes = ROWS as usize * 4 / 5 * body_bytes() / 1_000_000;
    let shown = &format!(
        "SELECT COUNT(*) FROM information_schema.processlist \
         WHERE state LIKE 'executing: ____ rows, {megabytes}______ bytes read'"
    );
    wait_until(300, "most of it is read", async || {
        let mut conn = server.connect().await;
        number(&mut conn, shown).await == 1
    })
    .await;
    assert_eq!(rows(&mut conn, "SELECT id, k FROM big").await, [["-1", "old"]]);
    within(
        60,
        "another commit",
        run(&mut conn, "INSERT INTO big VALUES (-2, 'old', '')"),
    )
    .await;
    run(&mut conn, "SET innodb_lock_wait_timeout = 1").await;
    assert_eq!(
        refused(&mut conn, "INSERT INTO big VALUES (7, '', '')").await,
        1205
    );
    server.kill();
    load.abort();

    server.restart().await;
    let mut conn = server.connect().await;
    assert_eq!(
        rows(&mut conn, "SELECT id FROM big ORDER BY id").await,
        [["-2"], ["-1"]]
    );
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM big USE INDEX (i_k)").await,
        "2"
    );
    check(&mut conn, "big").await;

    send_rows(&mut conn, &Arc::new(Semaphore::new(ROWS as usize)));
    within(600, "loading", run(&mut conn, LOAD)).await;
    assert_eq!(conn.affected_rows(), ROWS);
    let whole = (ROWS + 2).to_string();
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM big").await, whole);
    check(&mut conn, "big").await;
    server.kill();
    server.restart().await;
    let mut conn = server.connect().await;
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM big USE INDEX (i_k)").await,
        whole
    );
    check(&mut conn, "big").await;
}

/// Checks that INSERT … SELECT, UPDATE and DELETE can write more than a transaction buffers in memory.
#[tokio::test(flavor = "multi_thread")]
async fn dml_can_write_more_than_fits_in_memory() {
    write_much_in_transactions(&start_server(None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the gate runs the same statements on the embedded store"]
async fn long_tier_dml_can_write_more_than_fits_in_memory_on_a_tikv_store() {
    let store = StoreProcess::start(&[]).await;
    write_much_in_transactions(&start_server(Some(store.url())).await).await;
}

async fn write_much_in_transactions(server: &Server) {
    let mut conn = server.connect().await;
    let insert = write_much(&mut conn).await;
    // A large statement that fails preserves the transaction's earlier writes.
    run(&mut conn, "BEGIN").await;
    run(&mut conn, "INSERT INTO big VALUES (-1, 0, 'of the transaction')").await;
    assert_eq!(refused(&mut conn, &insert).await, 1062);
    run(&mut conn, "COMMIT").await;
    let left = rows(&mut conn, "SELECT id, k FROM big ORDER BY id").await;
    assert_eq!(left, [["-1", "0"], ["2499", "0"]]);
    check(&mut conn, "big").await;

    run(&mut conn, "BEGIN").await;
    run(&mut conn, "DELETE FROM big").await;
    within(600, "inserting", run(&mut conn, &insert)).await;
    run(&mut conn, "UPDATE big SET k = 100 WHERE id = 5").await;
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM big").await,
        ROWS.to_string()
    );
    within(600, "committing", run(&mut conn, "COMMIT")).await;
    assert_eq!(value(&mut conn, "SELECT id FROM big WHERE k = 100").await, "5");
    check(&mut conn, "big").await;
}

/// Runs large INSERT, UPDATE, REPLACE and DELETE statements and checks their results. Returns the INSERT that
/// fills the table.
async fn write_much(conn: &mut Conn) -> String {
    run(conn, "CREATE TABLE n (id INT PRIMARY KEY)").await;
    let ids: Vec<String> = (0..ROWS).map(|id| format!("({id})")).collect();
    run(conn, &format!("INSERT INTO n VALUES {}", ids.join(","))).await;
    run(
        conn,
        "CREATE TABLE big (id INT PRIMARY KEY, k INT, body LONGTEXT, KEY i_k (k))",
    )
    .await;
    // Half the usual row size is enough here, because the statements below write all the data five times.
    let bytes = body_bytes() / 2;
    let insert = format!("INSERT INTO big SELECT id, id % 7, REPEAT('b', {bytes}) FROM n");
    for (text, k, count) in [
        (&*insert, 3, ROWS / 7),
        ("UPDATE big SET k = k + 7, body = CONCAT(body, 'x')", 10, ROWS / 7),
        ("REPLACE INTO big SELECT id, 3, body FROM big", 3, ROWS),
        ("DELETE FROM big", 3, 0),
    ] {
        within(600, text, run(conn, text)).await;
        let found = format!("SELECT COUNT(*) FROM big USE INDEX (i_k) WHERE k = {k}");
        assert_eq!(value(conn, &found).await, count.to_string(), "{text}");
        check(conn, "big").await;
    }
    // A statement that fails on its last row leaves no trace.
    run(conn, "INSERT INTO big VALUES (2499, 0, 'there before')").await;
    assert_eq!(refused(conn, &insert).await, 1062);
    assert_eq!(rows(conn, "SELECT id, k FROM big").await, [["2499", "0"]]);
    check(conn, "big").await;
    insert
}

/// The keys of all rows would not fit in the quota.
#[tokio::test(flavor = "multi_thread")]
async fn join_on_a_unique_key_does_not_remember_its_rows() {
    let server = Server::with_args(&["--memory-limit", "536870912"]).await;
    let conn = &mut server.connect().await;
    for table in ["t", "u"] {
        let rows = fill(table, 60_000, "1");
        run(
            conn,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, n INT); {rows}"),
        )
        .await;
    }
    run(conn, "SET tidb_mem_quota_query = 4 << 20").await;
    let mut expected = 60_000;
    for tables in ["t STRAIGHT_JOIN u", "u STRAIGHT_JOIN t"] {
        for method in ["HASH_JOIN", "MERGE_JOIN", "INL_JOIN"] {
            let update = format!("UPDATE /*+ {method}(t, u) */ {tables} ON t.id = u.id SET t.n = t.n + u.n");
            within(600, &update, run(conn, &update)).await;
            expected += 60_000;
            assert_eq!(number(conn, "SELECT SUM(n) FROM t").await, expected, "{update}");
        }
    }
}

/// Returns an INSERT or REPLACE on `big` with ids starting at `first`. It writes more than a transaction
/// buffers in memory under a 512 MiB memory limit.
fn many(verb: &str, first: u64, last: &str) -> String {
    let rows: Vec<String> = (first..first + 3000)
        .map(|id| format!("({id}, 0, REPEAT('x', 5000))"))
        .collect();
    format!("{verb} INTO big VALUES {}{last}", rows.join(", "))
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_large_statement_preserves_earlier_writes_and_locks() {
    let server = Server::with_args(&["--memory-limit", "536870912"]).await;
    let (mut a, mut b) = (server.connect().await, server.connect().await);
    run(
        &mut a,
        "CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT)",
    )
    .await;
    run(&mut a, "CREATE TABLE small (id INT PRIMARY KEY, n INT)").await;
    run(&mut a, "INSERT INTO big VALUES (1, 0, '')").await;
    run(&mut b, "SET innodb_lock_wait_timeout = 1").await;

    // A large statement that fails must preserve its transaction's earlier row lock, and a write that was
    // made after a savepoint that has since been released.
    run(&mut a, "BEGIN").await;
    run(&mut a, "SELECT n FROM big WHERE id = 1 FOR UPDATE").await;
    for statement in [
        "SAVEPOINT x",
        "INSERT INTO small VALUES (1, 0)",
        "RELEASE SAVEPOINT x",
    ] {
        run(&mut a, statement).await;
    }
    assert_eq!(
        refused(&mut a, &many("REPLACE", 1, ", (0, 1e15, '')")).await,
        1264
    );
    assert_eq!(refused(&mut b, "UPDATE big SET n = 1 WHERE id = 1").await, 1205);
    run(&mut a, "COMMIT").await;
    assert_eq!(number(&mut a, "SELECT COUNT(*) FROM small").await, 1);

    // If an optimistic transaction's earlier writes conflict with another commit when a large statement runs,
    // they cannot be preserved, and the whole transaction is rolled back.
    run(&mut a, "BEGIN OPTIMISTIC").await;
    run(&mut a, "UPDATE small SET n = n + 1").await;
    run(&mut b, "UPDATE small SET n = n + 100").await;
    assert_eq!(refused(&mut a, &many("INSERT", 2, "")).await, 9007);
    assert_eq!(refused(&mut a, &many("INSERT", 2, "")).await, 1213);
    run(&mut a, "COMMIT").await;
    assert_eq!(number(&mut a, "SELECT COUNT(*) FROM big").await, 1);
}

/// The transaction has more locks than it remembers, and the marker of a moved row, which cannot be staged.
#[tokio::test(flavor = "multi_thread")]
async fn failed_large_statement_preserves_any_number_of_locks() {
    let server = Server::with_args(&["--memory-limit", "536870912"]).await;
    let (a, b) = (&mut server.connect().await, &mut server.connect().await);
    let fill = fill("big (id, n)", 66_000, "0");
    run(
        a,
        &format!("CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT); {fill}"),
    )
    .await;
    run(a, "SET transaction_isolation = 'READ-COMMITTED'; BEGIN").await;
    run(
        a,
        "SELECT SUM(n) FROM big FOR UPDATE; UPDATE big SET id = -1 WHERE id = 1",
    )
    .await;
    assert_eq!(
        refused(a, &many("REPLACE", 65_900, ", (0, 1e15, '')")).await,
        1264
    );
    assert_eq!(
        refused(b, "SELECT n FROM big WHERE id = 65950 FOR UPDATE NOWAIT").await,
        3572
    );
    run(a, "COMMIT").await;
    let state = rows(a, "SELECT MIN(id), COUNT(*), COUNT(body) FROM big").await;
    assert_eq!(state, [["-1", "66000", "0"]]);
}

/// The rows would fit neither in memory nor in temporary files.
#[tokio::test(flavor = "multi_thread")]
async fn update_reads_as_it_writes_after_a_write_to_another_table() {
    let server = Server::with_args(&["--memory-limit", "536870912", "--tmp-storage-quota", "1048576"]).await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT); CREATE TABLE log (n INT)",
    )
    .await;
    run(conn, &many("INSERT", 1, "")).await;
    run(
        conn,
        "SET tidb_mem_quota_query = 32 << 20; BEGIN; INSERT INTO log VALUES (7)",
    )
    .await;
    run(conn, "UPDATE big SET n = n + 1; COMMIT").await;
    run(conn, "BEGIN; INSERT INTO log VALUES (8)").await;
    run(
        conn,
        "UPDATE big SET n = n + (SELECT MAX(n) FROM log) WHERE id < 11; COMMIT",
    )
    .await;
    assert_eq!(number(conn, "SELECT SUM(n) FROM big").await, 3080);
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_reads_its_own_flushed_writes() {
    let server = Server::with_args(&["--memory-limit", "536870912"]).await;
    let mut conn = server.connect().await;
    for statement in [
        "CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT)",
        &many("INSERT", 1, ""),
        "CREATE TABLE p (id INT PRIMARY KEY, k INT UNIQUE)",
        "CREATE TABLE c (id INT PRIMARY KEY, k INT, v INT, body LONGTEXT, FOREIGN KEY (k) REFERENCES p (k) ON UPDATE CASCADE)",
        "INSERT INTO p VALUES (1, 1)",
        "INSERT INTO c SELECT id, 1, 0, REPEAT(body, 4) FROM big WHERE id <= 600",
        "UPDATE p STRAIGHT_JOIN c ON c.k = p.k SET p.k = 2, c.v = 7 WHERE c.id = 1",
        "CREATE TABLE u (id INT PRIMARY KEY, k INT, body LONGTEXT, UNIQUE (k))",
        "INSERT INTO u SELECT id, id, '' FROM big",
        "BEGIN",
        "SELECT COUNT(*) FROM u",
        "UPDATE u SET k = k - 1, body = REPEAT('x', 5000)",
    ] {
        run(&mut conn, statement).await;
    }
    for first in [5000, 10_000] {
        assert_eq!(
            number(&mut conn, "SELECT COUNT(k) FROM u FORCE INDEX (k)").await,
            3000
        );
        run(&mut conn, &many("INSERT", first, "")).await;
    }
    run(&mut conn, "COMMIT").await;
    assert_eq!(
        rows(&mut conn, "SELECT k, v FROM c WHERE id = 1").await,
        [["2", "7"]]
    );
    check(&mut conn, "c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statement_with_foreign_keys_keeps_its_locks_on_a_tikv_store() {
    let store = StoreProcess::start(&[]).await;
    let server = Server::on(Some(store.url()), &["--memory-limit", "536870912"]).await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE p (id INT PRIMARY KEY)").await;
    run(&mut conn, "INSERT INTO p VALUES (1)").await;
    run(
        &mut conn,
        "CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT, FOREIGN KEY (n) REFERENCES p (id))",
    )
    .await;
    run(
        &mut conn,
        &many("INSERT", 1, ", (0, 1, '')").replace(", 0, ", ", NULL, "),
    )
    .await;
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM big").await, 3001);
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_that_blocks_an_import_cannot_make_conflicting_writes() {
    let server = Server::start().await;
    let (mut a, mut b) = (server.connect().await, server.connect().await);
    for statement in [
        "CREATE TABLE p (a INT PRIMARY KEY)",
        "CREATE TABLE c (a INT, FOREIGN KEY (a) REFERENCES p (a))",
        "INSERT INTO p VALUES (1), (2), (3), (4)",
    ] {
        run(&mut a, statement).await;
    }
    // In each case, IMPORT INTO has built a shadow table and waits for the open transaction, which has read a
    // table, before it swaps the tables. A conflicting write by that transaction must fail.
    for (imported, read, write, code) in [
        (2, "c", "INSERT INTO c VALUES (1)", 1213),
        (3, "c", "DELETE FROM p WHERE a = 3", 1213),
        (4, "p", "DELETE FROM p WHERE a = 4", 1451),
    ] {
        run(&mut a, "BEGIN").await;
        run(&mut a, &format!("SELECT * FROM {read}")).await;
        let writes = async {
            wait_until(60, "the import waits", || async {
                number(
                    &mut server.connect().await,
                    "SELECT COUNT(*) FROM information_schema.ddl_blockers",
                )
                .await
                    > 0
            })
            .await;
            assert_eq!(refused(&mut a, write).await, code, "{write}");
            run(&mut a, "COMMIT").await;
        };
        let import = format!("IMPORT INTO c FROM (SELECT {imported}) WITH on_duplicate_key = 'replace'");
        within(600, "both", async { tokio::join!(run(&mut b, &import), writes) }).await;
    }
    assert_eq!(
        rows(&mut a, "SELECT a FROM c JOIN p USING (a) ORDER BY a").await,
        [["2"], ["3"], ["4"]]
    );

    // After the primary key is dropped, rows inserted after an import must not reuse the imported rows'
    // hidden row ids and overwrite them.
    for statement in [
        "CREATE TABLE k (a VARCHAR(5) PRIMARY KEY)",
        "INSERT INTO k VALUES ('x')",
        "ALTER TABLE k DROP PRIMARY KEY",
        "IMPORT INTO k FROM (SELECT 'i' UNION ALL SELECT 'j')",
        "INSERT INTO k VALUES ('m'), ('n'), ('o')",
    ] {
        run(&mut a, statement).await;
    }
    assert_eq!(number(&mut a, "SELECT COUNT(*) FROM k").await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_batch_with_cascading_deletes_can_be_retried() {
    let server = Server::start().await;
    let (mut a, mut b) = (server.connect().await, server.connect().await);
    for statement in [
        "CREATE TABLE p (id INT PRIMARY KEY AUTO_INCREMENT, u INT UNIQUE)",
        "CREATE TABLE c (id INT PRIMARY KEY, p INT, v INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)",
        "INSERT INTO p VALUES (1, 1), (2, 2)",
        "INSERT INTO c VALUES (1, 1, 0), (2, 2, 0)",
        "BEGIN",
        "UPDATE c SET v = 1 WHERE id = 2",
    ] {
        run(&mut b, statement).await;
    }
    a.set_infile_handler(async { Ok(futures::stream::iter([Ok(Bytes::from("\\N\n1\n2\n"))]).boxed()) });
    let commits = async {
        let waits = "SELECT COUNT(*) FROM performance_schema.data_lock_waits";
        wait_until(60, "LOAD DATA waits for the row lock", async || {
            number(&mut server.connect().await, waits).await > 0
        })
        .await;
        run(&mut b, "COMMIT").await;
    };
    tokio::join!(
        run(&mut a, "LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE p (u)"),
        commits
    );
    assert_eq!(number(&mut a, "SELECT COUNT(*) FROM p WHERE id > 2").await, 3);
    check(&mut a, "p").await;
}

/// The transaction stages its writes before the build could take its snapshot, and commits afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn large_transaction_runs_beside_a_build() {
    let server = start_server(None).await;
    let (conn, fill) = (
        &mut server.connect().await,
        fill("big (id, n)", ROWS as u32, "id"),
    );
    run(
        conn,
        &format!("CREATE TABLE big (id INT PRIMARY KEY, n INT, body LONGTEXT); {fill}"),
    )
    .await;
    for (round, change) in [
        (1, "ADD INDEX (n)"),
        (2, "MODIFY n VARCHAR(20)"),
        (3, "ADD UNIQUE (n)"),
    ] {
        let mut writers = [
            server.connect().await,
            server.connect().await,
            server.connect().await,
        ];
        let [first, second, large] = &mut writers;
        run(first, "BEGIN; UPDATE big SET n = 0 WHERE id = -2").await;
        run(
            conn,
            &format!("SET ilmenite_ddl_async = ON; ALTER TABLE big {change}"),
        )
        .await;
        let id = job::newest(conn).await.id;
        job::wait_until_blocked(conn, id, "delete only", first).await;
        run(second, "BEGIN; UPDATE big SET n = 0 WHERE id = -1").await;
        run(first, "COMMIT").await;
        job::wait_until_blocked(conn, id, "write only", second).await;
        let update = format!(
            "UPDATE big SET n = n + 10000, body = REPEAT('{round}', {})",
            body_bytes()
        );
        run(large, &format!("BEGIN; {update} WHERE id > 0")).await;
        run(second, "COMMIT").await;
        let blocker = format!("connection {}", large.id());
        let waiting = job::wait_for(conn, id, 120, "the wait", |job| job.comments.contains(&blocker)).await;
        assert_eq!(waiting.schema_state, "write only");
        run(large, "COMMIT").await;
        assert_eq!(
            job::wait_for(conn, id, 600, "the end", job::Job::is_over)
                .await
                .state,
            "synced"
        );
        check(conn, "big").await;
        let changed = format!("SELECT COUNT(*) FROM big WHERE n = id + 10000 * {round}");
        assert_eq!(number(conn, &changed).await, ROWS as i64);
    }
}
