//! Tests of triggers and stored functions that involve several sessions, bulk paths or large transactions.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use ilmenite_executor::StopReason;
use ilmenite_session::SessionContext;

use super::{affected, fails, numbers, ok, rows};
use crate::testing::{Node, run, run_with_file};

async fn all(session: &mut SessionContext, statements: &[&str]) {
    for statement in statements {
        ok(session, statement).await;
    }
}

/// Waits until the query returns the single value `expected`.
async fn until(session: &mut SessionContext, query: &str, expected: &str) {
    let began = Instant::now();
    while rows(session, query).await != [expected] {
        assert!(began.elapsed() < Duration::from_secs(60), "{query}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn until_blocked(session: &mut SessionContext) {
    until(
        session,
        "SELECT COUNT(*) > 0 FROM performance_schema.data_lock_waits",
        "1",
    )
    .await;
}

/// Creates `t`, whose inserts increment row 1 of `counter`.
async fn counted_table(session: &mut SessionContext) {
    let statements = [
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "CREATE TABLE counter (id INT PRIMARY KEY, n INT)",
        "INSERT INTO counter VALUES (1, 0), (2, 0)",
        "CREATE TRIGGER counts AFTER INSERT ON t FOR EACH ROW BEGIN \
         DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SET @caught = 1; \
         SET @runs = IFNULL(@runs, 0) + 1; UPDATE counter SET n = n + 1 WHERE id = 1; END",
    ];
    all(session, &statements).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_triggers_lose_no_update() {
    let node = Node::open().await;
    let s = &mut node.session();
    counted_table(s).await;
    for mode in ["pessimistic", "optimistic"] {
        for isolation in ["READ-COMMITTED", "REPEATABLE-READ", "SERIALIZABLE"] {
            let writers = (0..4).map(|writer| {
                let mut session = node.session();
                tokio::spawn(async move {
                    let s = &mut session;
                    ok(
                        s,
                        &format!("SET tidb_txn_mode = '{mode}', transaction_isolation = '{isolation}'"),
                    )
                    .await;
                    for _ in 0..5 {
                        if writer < 2 {
                            ok(s, "INSERT INTO t (v) VALUES (1), (2)").await;
                            continue;
                        }
                        all(s, &["BEGIN", "INSERT INTO t (v) VALUES (1), (2)"]).await;
                        if let Err(error) = run(s, "COMMIT").await {
                            assert_eq!(mode, "optimistic", "{isolation}: {error}");
                        }
                    }
                    assert_eq!(rows(s, "SELECT @runs, @caught").await, ["10|NULL"]);
                })
            });
            join_all(writers).await.into_iter().for_each(Result::unwrap);
            let difference = "SELECT n - (SELECT COUNT(*) FROM t) FROM counter WHERE id = 1";
            assert_eq!(rows(s, difference).await, ["0"], "{mode}, {isolation}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_statement_repeats_no_effect_of_its_programs() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    ok(a, "CREATE TABLE keyed (id INT PRIMARY KEY, v INT)").await;
    let trigger = "CREATE TRIGGER keyed_bi BEFORE INSERT ON keyed FOR EACH ROW BEGIN \
                   SET SESSION div_precision_increment = @@div_precision_increment + 1; \
                   IF NEW.id = 1 THEN CREATE TEMPORARY TABLE once (n INT); END IF; \
                   INSERT INTO t (v) VALUES (NEW.id); END";
    all(a, &[trigger, "INSERT INTO keyed VALUES (1, 0), (2, 0)"]).await;
    for (round, begin) in [
        (1, "DO 0"),
        (2, "BEGIN"),
        (3, "SET transaction_isolation = 'SERIALIZABLE'"),
    ] {
        let reset = "SET @runs = 0, @own = 0, div_precision_increment = 4";
        all(a, &["DROP TEMPORARY TABLE once", reset, begin]).await;
        all(b, &["BEGIN", "UPDATE keyed SET v = v + 10 WHERE id = 2"]).await;
        let upsert =
            "INSERT INTO keyed VALUES (1, @own := @own + 1), (2, 0) ON DUPLICATE KEY UPDATE v = v + 1";
        let commit = async {
            until_blocked(b).await;
            ok(b, "COMMIT").await;
        };
        tokio::join!(ok(a, upsert), commit);
        ok(a, "COMMIT").await;
        assert_eq!(
            rows(a, "SELECT @runs, @own, @@div_precision_increment").await,
            ["2|1|6"]
        );
        let stored = "SELECT MAX(v), (SELECT COUNT(*) FROM t), (SELECT MAX(n) FROM counter) FROM keyed";
        let expected = format!("{}|{rows}|{rows}", 11 * round, rows = 2 + 2 * round);
        assert_eq!(rows(a, stored).await, [expected]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_in_a_trigger_passes_its_handlers_and_ends_one_transaction() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    all(a, &["BEGIN", "UPDATE counter SET n = 100 WHERE id = 2"]).await;
    all(b, &["BEGIN", "INSERT INTO t (v) VALUES (1)"]).await;
    let watcher = &mut node.session();
    let closes_cycle = async {
        until_blocked(watcher).await;
        run(a, "INSERT INTO t (v) VALUES (2)").await
    };
    let (of_b, of_a) = tokio::join!(run(b, "UPDATE counter SET n = 200 WHERE id = 2"), closes_cycle);
    let codes = [of_a, of_b].map(|result| result.err().map(|error| error.code));
    assert_eq!(codes.iter().flatten().collect::<Vec<_>>(), [&1213]);
    for (session, code) in [(a, codes[0]), (b, codes[1])] {
        assert_eq!(session.txn.in_transaction(), code.is_none());
        assert_eq!(rows(session, "SELECT @caught").await, ["NULL"]);
        ok(session, "COMMIT").await;
    }
    let stored = "SELECT n, (SELECT COUNT(*) FROM t) FROM counter WHERE id = 1";
    assert_eq!(rows(watcher, stored).await, ["1|1"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_undoes_a_statement_that_waits_in_a_trigger() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    all(b, &["BEGIN", "UPDATE counter SET n = 5 WHERE id = 1"]).await;
    all(a, &["BEGIN", "UPDATE counter SET n = 7 WHERE id = 2"]).await;
    let statement = a.statement.clone();
    let kill = async {
        until_blocked(b).await;
        statement.stop(StopReason::Killed);
    };
    let (code, ()) = tokio::join!(fails(a, "INSERT INTO t (v) VALUES (1)"), kill);
    assert_eq!(code, 1317);
    a.renew_statement("".into());
    ok(a, "COMMIT").await;
    let stored = "SELECT SUM(n), (SELECT COUNT(*) FROM t), @caught FROM counter";
    assert_eq!(rows(a, stored).await, ["7|0|NULL"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn functions_read_from_the_snapshot_of_their_query() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    let function = "CREATE FUNCTION late () RETURNS INT BEGIN \
                    DO GET_LOCK('inside', 60), GET_LOCK('gate', 60); DO RELEASE_ALL_LOCKS(); \
                    RETURN (SELECT SUM(n) FROM counter); END";
    ok(a, function).await;
    for (round, isolation) in ["READ-COMMITTED", "REPEATABLE-READ"].into_iter().enumerate() {
        ok(a, &format!("SET transaction_isolation = '{isolation}'")).await;
        ok(b, "DO GET_LOCK('gate', 60)").await;
        let write = async {
            until(b, "SELECT IS_FREE_LOCK('inside')", "0").await;
            all(b, &["INSERT INTO t (v) VALUES (1)", "DO RELEASE_LOCK('gate')"]).await;
        };
        let (seen, ()) = tokio::join!(rows(a, "SELECT n, late() FROM counter WHERE id = 1"), write);
        assert_eq!(seen, [format!("{round}|{round}")]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_build_waits_for_and_includes_the_writes_of_triggers() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let statements = [
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)",
        "CREATE TABLE log (id INT PRIMARY KEY, v INT)",
        "CREATE TRIGGER logs AFTER INSERT ON t FOR EACH ROW BEGIN \
         INSERT INTO log VALUES (NEW.id, 0); UPDATE log SET v = NEW.id WHERE id = NEW.id - 1; END",
        "BEGIN",
        "INSERT INTO t VALUES (), ()",
    ];
    all(a, &statements).await;
    let write = async {
        let indexes = || {
            node.engine
                .catalog
                .view()
                .table("test", "log")
                .unwrap()
                .indexes
                .clone()
        };
        let began = Instant::now();
        while indexes().is_empty() {
            assert!(began.elapsed() < Duration::from_secs(60));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        all(a, &["INSERT INTO t VALUES ()", "COMMIT"]).await;
        while indexes()[0].state != ilmenite_catalog::SchemaState::Public {
            assert!(began.elapsed() < Duration::from_secs(60));
            ok(a, "INSERT INTO t VALUES (), ()").await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::join!(ok(b, "ALTER TABLE log ADD INDEX (v)"), write);
    ok(a, "ADMIN CHECK TABLE log").await;
    let difference = "SELECT COUNT(*) - (SELECT COUNT(*) FROM t) FROM log FORCE INDEX (v) WHERE v >= 0";
    assert_eq!(rows(a, difference).await, ["0"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_respect_the_table_locks_of_other_sessions() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    let function = "CREATE FUNCTION bump () RETURNS INT BEGIN UPDATE counter SET n = n + 1; RETURN 1; END";
    all(a, &[function, "SET lock_wait_timeout = 1"]).await;
    // The lock on `t` includes `counter`, which its trigger writes.
    ok(b, "LOCK TABLES t WRITE").await;
    assert_eq!(fails(a, "SELECT bump()").await, 1205);
    all(b, &["UNLOCK TABLES", "SET GLOBAL super_read_only = ON"]).await;
    assert_eq!(fails(a, "SELECT bump()").await, 1290);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_holds_no_row_lock_while_its_trigger_waits_for_a_table_lock() {
    let node = Node::open().await;
    let (a, b, c) = (&mut node.session(), &mut node.session(), &mut node.session());
    counted_table(a).await;
    let signals =
        "CREATE TRIGGER signals AFTER INSERT ON t FOR EACH ROW PRECEDES counts DO GET_LOCK('wrote', 60)";
    all(b, &[signals, "LOCK TABLES counter WRITE"]).await;
    let release = async {
        until(c, "SELECT IS_FREE_LOCK('wrote')", "0").await;
        // This waits for the row lock of the first attempt, and would time out if the statement kept it.
        all(
            c,
            &["BEGIN", "SELECT * FROM t WHERE id = 1 FOR UPDATE", "ROLLBACK"],
        )
        .await;
        ok(b, "UNLOCK TABLES").await;
    };
    tokio::join!(ok(a, "INSERT INTO t VALUES (1, 1)"), release);
    assert_eq!(
        rows(a, "SELECT SUM(n), @runs, @caught FROM counter").await,
        ["1|1|NULL"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_statements_fire_triggers_for_every_row() {
    let node = Node::open().await;
    let s = &mut node.session();
    counted_table(s).await;
    numbers(s).await;
    let fill = "CREATE TRIGGER fills BEFORE INSERT ON t FOR EACH ROW SET NEW.v = IFNULL(NEW.v, @extra)";
    let setup = [
        "ALTER TABLE t MODIFY v INT NOT NULL",
        fill,
        "SET GLOBAL local_infile = ON",
    ];
    all(s, &setup).await;
    ok(s, "SET ilmenite_load_import_min_bytes = 1").await;
    assert_eq!(
        affected(s, "INSERT INTO t SELECT n + 1, n FROM numbers WHERE n < 1500").await,
        1500
    );
    all(s, &["TRUNCATE t", "SET @extra = 4"]).await;
    let loads = [
        ("INTO TABLE t", "1\t\\N\n2\t2\n"),
        ("INTO TABLE t (id, @extra)", "2\t9\n3\t5\n4\t6\n"),
        ("REPLACE INTO TABLE t", "4\t7\n"),
    ];
    for (clauses, file) in loads {
        let load = format!("LOAD DATA LOCAL INFILE 'rows' {clauses}");
        run_with_file(s, &load, Bytes::from(file)).await.unwrap();
    }
    assert_eq!(
        rows(s, "SELECT * FROM t ORDER BY id").await,
        ["1|4", "2|2", "3|5", "4|7"]
    );
    assert_eq!(rows(s, "SELECT n FROM counter WHERE id = 1").await, ["1505"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_repeats_only_the_write_that_meets_a_conflict() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    counted_table(a).await;
    let before = "CREATE TRIGGER first BEFORE INSERT ON t FOR EACH ROW SET @before = IFNULL(@before, 0) + 1";
    all(
        b,
        &[
            before,
            "SET GLOBAL local_infile = ON",
            "INSERT INTO t VALUES (2, 0)",
        ],
    )
    .await;
    all(b, &["BEGIN", "UPDATE t SET v = 1"]).await;
    let load = "LOAD DATA LOCAL INFILE 'rows' REPLACE INTO TABLE t";
    let commit = async {
        until_blocked(b).await;
        ok(b, "COMMIT").await;
    };
    let (loaded, ()) = tokio::join!(run_with_file(a, load, Bytes::from("1\t5\n2\t5\n")), commit);
    assert_eq!(loaded.unwrap().outcome.affected, 3);
    assert_eq!(rows(a, "SELECT SUM(v), @before, @runs FROM t").await, ["10|2|2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_whose_triggers_stage_their_writes_is_undone_as_a_whole() {
    let node = Node::open().await;
    let s = &mut node.session();
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY, CHECK (id <> 80))",
        "CREATE TABLE log (id INT PRIMARY KEY, body LONGBLOB)",
        "CREATE TRIGGER logs AFTER INSERT ON t FOR EACH ROW BEGIN \
         DECLARE CONTINUE HANDLER FOR 1062 BEGIN END; \
         INSERT INTO log VALUES (NEW.id, REPEAT('x', 1 << 20)); \
         INSERT INTO log VALUES (NEW.id, ''), (NEW.id + 1000, ''); END",
        "BEGIN",
        "INSERT INTO t VALUES (0)",
    ];
    all(s, &statements).await;
    let insert = |rows: usize| {
        let values: Vec<_> = (1..=rows).map(|id| format!("({id})")).collect();
        format!("INSERT INTO t VALUES {}", values.join(", "))
    };
    let stored = "SELECT COUNT(*), MAX(id), (SELECT COUNT(*) FROM t) FROM log";
    assert_eq!(fails(s, &insert(80)).await, 3819);
    ok(s, "COMMIT").await;
    assert_eq!(rows(s, stored).await, ["1|0|1"]);
    ok(s, &insert(70)).await;
    assert_eq!(rows(s, stored).await, ["71|70|71"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subqueries_in_expressions_lock_the_latest_rows_unless_a_select_calls_the_program() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let tables = [
        "CREATE TABLE t (v INT)",
        "CREATE TABLE k (id INT PRIMARY KEY, n INT, KEY (n))",
        "CREATE VIEW total AS SELECT SUM(n) AS n FROM k",
        "INSERT INTO k VALUES (1, 0)",
        "CREATE TRIGGER calls BEFORE INSERT ON t FOR EACH ROW CALL p()",
        "CREATE FUNCTION f() RETURNS INT BEGIN CALL p(); RETURN 1; END",
    ];
    all(a, &tables).await;
    for (body, is_expression) in [
        ("SET @n = (SELECT n FROM k WHERE id = 1)", true),
        ("SET @n = (SELECT MAX(n) FROM k)", true),
        ("DO @n := (SELECT n FROM total)", true),
        (
            "SET @n = (SELECT n FROM (SELECT n FROM k) d UNION SELECT n FROM k)",
            true,
        ),
        (
            "SET @n = (SELECT COUNT(*) FROM (SELECT 1 x) d WHERE x IN (SELECT n FROM k))",
            true,
        ),
        (
            "IF EXISTS (SELECT 1 FROM k WHERE n = 1) THEN SET @n = 1; END IF",
            true,
        ),
        ("SELECT n INTO @n FROM k", false),
    ] {
        all(
            a,
            &[
                "DROP PROCEDURE IF EXISTS p",
                &format!("CREATE PROCEDURE p() {body}"),
            ],
        )
        .await;
        for caller in ["INSERT INTO t VALUES (1)", "SELECT f()", "CALL p()", "DO f()"] {
            all(
                a,
                &["UPDATE k SET n = 0", "SET @n = 0", "BEGIN", "SELECT * FROM k"],
            )
            .await;
            ok(b, "UPDATE k SET n = 1").await;
            ok(a, caller).await;
            let is_latest = rows(a, "SELECT @n").await == ["1"];
            let is_locked = run(b, "SELECT * FROM k FOR UPDATE NOWAIT").await.is_err();
            let expected = is_expression && caller != "SELECT f()";
            assert_eq!([is_latest, is_locked], [expected; 2], "{caller}: {body}");
            ok(a, "ROLLBACK").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trigger_that_numbers_rows_repeats_no_number() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let trigger = "CREATE TRIGGER numbers BEFORE INSERT ON t FOR EACH ROW \
                   SET NEW.no = (SELECT IFNULL(MAX(no), 0) + 1 FROM t)";
    let insert = "INSERT INTO t VALUES (0)";
    all(a, &["CREATE TABLE t (no INT)", trigger, "BEGIN", insert]).await;
    ok(b, "SET innodb_lock_wait_timeout = 1").await;
    assert_eq!(fails(b, insert).await, 1205);
    ok(a, "COMMIT").await;
    ok(b, insert).await;
    assert_eq!(rows(a, "SELECT no FROM t ORDER BY no").await, ["1", "2"]);
    node.stop().await;
}
