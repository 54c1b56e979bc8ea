//! Tests how conflicts are explained: ranges in `data_locks`, the deadlock report, and errors 1205 and 1213.

use std::time::Duration;

use mysql_async::Conn;
use tokio::task::JoinHandle;

use crate::support::cluster::Cluster;
use crate::support::{Server, code, rows, run, value, wait_until, within};

const DEADLOCK: &str = "Deadlock found when trying to get lock; try restarting transaction";
const PRIMARY: &str = "index PRIMARY of table `test`.`t`";

async fn session(server: &Server, statements: &[&str]) -> Conn {
    let mut conn = server.connect().await;
    for statement in statements {
        run(&mut conn, statement).await;
    }
    conn
}

async fn create_table(server: &Server) -> Conn {
    let create = "CREATE TABLE t (id INT PRIMARY KEY, k VARCHAR(9) BINARY, v INT, KEY by_k (k))";
    session(
        server,
        &[
            create,
            "INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0), (5, 'e', 0)",
        ],
    )
    .await
}

/// Starts a statement that must eventually succeed, and returns when it is waiting for a lock.
async fn blocked(server: &Server, mut conn: Conn, statement: &'static str) -> JoinHandle<()> {
    let running = tokio::spawn(async move { run(&mut conn, statement).await });
    let mut watcher = server.connect().await;
    within(60, statement, async {
        while locks(&mut watcher, "LOCK_STATUS = 'WAITING'").await.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    running
}

async fn locks(conn: &mut Conn, condition: &str) -> Vec<String> {
    let columns = "CONCAT_WS(' ', INDEX_NAME, LOCK_MODE, LOCK_DATA)";
    let query = format!("SELECT {columns} FROM performance_schema.data_locks WHERE {condition} ORDER BY 1");
    rows(conn, &query).await.concat()
}

async fn engine_status(conn: &mut Conn) -> String {
    rows(conn, "SHOW ENGINE INNODB STATUS").await[0][2].clone()
}

async fn deadlocks(conn: &mut Conn) -> String {
    rows(conn, "SHOW GLOBAL STATUS LIKE 'Innodb_deadlocks'").await[0][1].clone()
}

fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        (_, rest) = rest
            .split_once(part)
            .unwrap_or_else(|| panic!("no {part:?} in\n{text}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_locks_list_ranges_and_omit_released_locks() {
    let server = Server::start().await;
    let conn = &mut create_table(&server).await;
    for (clauses, expected) in [
        ("WHERE v = 0 FOR SHARE", "PRIMARY S (infimum .. supremum)"),
        ("WHERE id BETWEEN 1 AND 9 FOR UPDATE", "PRIMARY X [1 .. 9]"),
        (
            "WHERE id BETWEEN 1 AND 9 ORDER BY id DESC FOR UPDATE",
            "PRIMARY X [1 .. 9]",
        ),
        ("WHERE id = 3 FOR UPDATE", "PRIMARY X,GAP 3"),
        (
            "FORCE INDEX (by_k) WHERE k > 'a' AND k <= 'f' FOR UPDATE",
            "by_k X ('a' .. 'f']",
        ),
    ] {
        run(conn, "BEGIN").await;
        run(conn, &format!("SELECT * FROM t {clauses}")).await;
        assert_eq!(locks(conn, "LOCK_MODE NOT LIKE '%NOT_GAP'").await, [expected]);
    }
    run(conn, "SET transaction_isolation = 'READ-COMMITTED'").await;
    run(conn, "BEGIN").await;
    run(conn, "DELETE FROM t WHERE id + v = 2").await;
    assert_eq!(locks(conn, "TRUE").await, ["PRIMARY X,REC_NOT_GAP 2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_and_new_index_entries_are_found_as_blockers() {
    const READ: &str = "SELECT * FROM t FORCE INDEX (by_k) WHERE k = 'c' FOR UPDATE";
    const INSERT: &str = "INSERT INTO t VALUES (3, 'c', 0)";
    const BLOCKS: &str =
        "ENGINE_LOCK_ID IN (SELECT BLOCKING_ENGINE_LOCK_ID FROM performance_schema.data_lock_waits)";
    let server = Server::start().await;
    let root = &mut create_table(&server).await;
    for (first, second, blocker) in [
        (INSERT, READ, "by_k X,REC_NOT_GAP 'c', 3"),
        (READ, INSERT, "by_k X ['c' .. 'c']"),
    ] {
        let mut holder = session(&server, &["BEGIN", first]).await;
        let mut waiter = session(&server, &["SET innodb_lock_wait_timeout = 1", "BEGIN"]).await;
        let timeout = "Lock wait timeout exceeded; try restarting transaction";
        assert_eq!(
            code(&mut waiter, second).await.1,
            format!("{timeout} (index by_k of table `test`.`t`)")
        );
        run(&mut waiter, "SET innodb_lock_wait_timeout = 600").await;
        let waiting = blocked(&server, waiter, second).await;
        assert_eq!(locks(root, BLOCKS).await, [blocker]);
        run(&mut holder, "ROLLBACK").await;
        waiting.await.expect("finished");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_deadlock_is_reported_and_logged() {
    const WINS: &str = "INSERT INTO t VALUES (11, 'x', 0)";
    const LOSES: &str = "UPDATE t SET v = 2 WHERE id = 1";
    let server = Server::start().await;
    let root = &mut create_table(&server).await;
    assert!(!engine_status(root).await.contains("DEADLOCK"));
    run(root, "SET GLOBAL innodb_print_all_deadlocks = ON").await;
    let winner = session(&server, &["BEGIN", "UPDATE t SET v = 1 WHERE id = 1"]).await;
    let victim = &mut session(
        &server,
        &["BEGIN", "SELECT * FROM t WHERE id BETWEEN 10 AND 20 FOR SHARE"],
    )
    .await;
    let waiting = blocked(&server, winner, WINS).await;
    assert_eq!(
        code(victim, LOSES).await,
        (1213, format!("{DEADLOCK} ({PRIMARY})"))
    );
    waiting.await.expect("inserted");
    assert_eq!(deadlocks(root).await, "1");
    assert_in_order(
        &engine_status(root).await,
        &[
            "-\nLATEST DETECTED DEADLOCK\n-",
            "*** (1) TRANSACTION:\n",
            WINS,
            "*** (1) HOLDS THE LOCK(S):\n",
            PRIMARY,
            "lock_mode X locks rec but not gap\nRecord lock, heap no 3 LOCK_DATA: 1\n",
            "*** (1) WAITING FOR THIS LOCK TO BE GRANTED:\n",
            "waiting\nRecord lock, heap no 2 LOCK_DATA: 11\n",
            &format!("MySQL thread id {},", victim.id()),
            LOSES,
            "lock mode S\nRecord lock, heap no 2 LOCK_DATA: [10 .. 20]\n",
            "waiting\nRecord lock, heap no 3 LOCK_DATA: 1\n",
            "*** WE ROLL BACK TRANSACTION (2)\n------------\nTRANSACTIONS\n",
        ],
    );
    wait_until(60, "the logged report", || async {
        server.log().contains("WE ROLL BACK")
    })
    .await;

    session(
        &server,
        &["CREATE USER guest, watcher", "GRANT PROCESS ON *.* TO watcher"],
    )
    .await;
    let login = |user| server.connect_with(server.opts().user(Some(user)).db_name(None::<&str>));
    assert_eq!(
        code(&mut login("guest").await, "SHOW ENGINE INNODB STATUS")
            .await
            .0,
        1227
    );
    let status = engine_status(&mut login("watcher").await).await;
    assert!(
        status.contains(LOSES) && !status.contains("LOCK_DATA"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_autocommit_victim_is_counted() {
    const RETRIED: &str = "UPDATE t SET v = 7 WHERE id IN (1, 5)";
    let server = Server::start().await;
    let root = &mut create_table(&server).await;
    let holder = &mut session(&server, &["BEGIN", "DELETE FROM t WHERE id IN (2, 5)"]).await;
    let waiting = blocked(&server, server.connect().await, RETRIED).await;
    run(holder, "UPDATE t SET v = 1 WHERE id = 1").await;
    run(holder, "COMMIT").await;
    waiting.await.expect("retried");
    assert_eq!(deadlocks(root).await, "1");
    assert_in_order(
        &engine_status(root).await,
        &["SET v = 1", "*** (2) TRANSACTION", RETRIED],
    );
    assert!(!server.log().contains("WE ROLL BACK"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_sees_the_names_of_a_deadlock_in_a_trigger() {
    let server = Server::start().await;
    let root = &mut create_table(&server).await;
    let victim = &mut session(
        &server,
        &[
            "CREATE TABLE u (i INT)",
            "CREATE TRIGGER g BEFORE INSERT ON u FOR EACH ROW UPDATE t SET v = 2 WHERE id = 1",
            "CREATE PROCEDURE p() BEGIN
             DECLARE EXIT HANDLER FOR 1213 GET DIAGNOSTICS CONDITION 1 @text = MESSAGE_TEXT;
             INSERT INTO u VALUES (1);
             END",
            "BEGIN",
            "SELECT * FROM t WHERE id = 5 FOR UPDATE",
        ],
    )
    .await;
    let winner = session(&server, &["BEGIN", "UPDATE t SET v = 1 WHERE id IN (1, 2)"]).await;
    let waiting = blocked(&server, winner, "DELETE FROM t WHERE id = 5").await;
    run(victim, "CALL p()").await;
    waiting.await.expect("deleted");
    assert_eq!(
        value(victim, "SELECT @text").await,
        format!("{DEADLOCK} ({PRIMARY})")
    );
    assert_eq!(deadlocks(root).await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_between_nodes_are_explained() {
    const LOSES: &str = "UPDATE t SET v = 2 WHERE id = 1";
    let cluster = Cluster::start(2, &[], &[]).await;
    let (here, there) = (&cluster.nodes[0], &cluster.nodes[1]);
    let root = &mut create_table(there).await;
    let winner = session(there, &["BEGIN", "UPDATE t SET v = 1 WHERE id = 1"]).await;
    let victim = &mut session(here, &["BEGIN", "SELECT * FROM t WHERE id = 5 FOR UPDATE"]).await;
    let waiting = blocked(there, winner, "DELETE FROM t WHERE id = 5").await;
    assert_eq!(code(victim, LOSES).await.1, format!("{DEADLOCK} ({PRIMARY})"));
    waiting.await.expect("deleted");
    assert_in_order(
        &engine_status(victim).await,
        &[
            "not in a session of this node",
            PRIMARY,
            LOSES,
            "(2) WAITING",
            "LOCK_DATA: 1\n",
        ],
    );

    run(victim, "SET transaction_isolation = 'SERIALIZABLE'").await;
    run(victim, "BEGIN").await;
    run(victim, "SELECT * FROM t FORCE INDEX (by_k) WHERE k = 'x'").await;
    run(root, "INSERT INTO t VALUES (8, 'x', 0)").await;
    run(victim, "INSERT INTO t VALUES (9, 'x', 0)").await;
    assert_in_order(
        &code(victim, "COMMIT").await.1,
        &[
            DEADLOCK,
            "changed or inserted into a range",
            "(index by_k of table `test`.`t`)",
        ],
    );
}
