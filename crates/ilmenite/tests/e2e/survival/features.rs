//! Tests that every MySQL feature and variable is implemented, rejected or warned about, exactly as
//! `information_schema.sql_features` and `variables_info` claim.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use ilmenite_testkit::assert_time_limit;
use mysql_async::{Conn, Error, Params, prelude::Queryable};

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, connect_as, number, refused, rows, run, value, within};

/// Observable effects of some supported features: the feature's kind and name, a query to run after its
/// example, and the expected result.
const EFFECTS: &[(&str, &str, &str, &str)] = &[
    (
        "table option",
        "AUTO_INCREMENT",
        "SELECT auto_increment FROM information_schema.tables WHERE table_schema = 'test' AND table_name = 'x'",
        "7",
    ),
    (
        "table option",
        "COMMENT",
        "SELECT table_comment FROM information_schema.tables WHERE table_schema = 'test' AND table_name = 'x'",
        "seven",
    ),
    (
        "table option",
        "COLLATE",
        "SELECT collation_name FROM information_schema.columns WHERE table_schema = 'test' AND table_name = 'x'",
        "utf8mb4_general_ci",
    ),
    (
        "column option",
        "COMMENT",
        "SELECT column_comment FROM information_schema.columns WHERE table_schema = 'test' AND table_name = 'x'",
        "seven",
    ),
    (
        "index option",
        "COMMENT",
        "SELECT index_comment FROM information_schema.statistics WHERE table_schema = 'test' AND table_name = 'x'",
        "seven",
    ),
    (
        "index option",
        "INVISIBLE",
        "SELECT is_visible FROM information_schema.statistics WHERE table_schema = 'test' AND table_name = 'x'",
        "NO",
    ),
    (
        "alteration",
        "ALGORITHM=INPLACE",
        "SELECT COUNT(*) FROM information_schema.statistics WHERE table_name = 't' AND index_name = 'k'",
        "2",
    ),
    (
        "alteration",
        "LOCK=NONE",
        "SELECT COUNT(*) FROM information_schema.statistics WHERE table_name = 't' AND index_name = 'k'",
        "0",
    ),
    ("clause", "SELECT SQL_CALC_FOUND_ROWS", "SELECT FOUND_ROWS()", "3"),
    (
        "statement",
        "SET TRANSACTION",
        "SELECT @@transaction_isolation",
        "READ-COMMITTED",
    ),
    ("sql_mode", "ANSI_QUOTES", "SELECT COUNT(*) > 0 FROM \"t\"", "1"),
    ("sql_mode", "PIPES_AS_CONCAT", "SELECT 'a' || 'b'", "ab"),
    ("sql_mode", "NO_BACKSLASH_ESCAPES", "SELECT LENGTH('\\n')", "2"),
    (
        "sql_mode",
        "NO_UNSIGNED_SUBTRACTION",
        "SELECT CAST(1 AS UNSIGNED) - 2",
        "-1",
    ),
];

/// Guards against statements, clauses and hints that are accepted but silently ignored.
#[tokio::test(flavor = "multi_thread")]
async fn every_sql_feature_matches_its_declared_support_level() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT, KEY a (a))").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)").await;
    let features = rows(
        &mut conn,
        "SELECT kind, feature, support, code, example FROM information_schema.sql_features",
    )
    .await;
    assert!(features.len() > 150, "{}", features.len());
    let mut wrong = Vec::new();
    let mut seen = 0;
    for feature in &features {
        let [kind, name, support, code, example] = &feature[..] else {
            panic!("five columns")
        };
        // This example would stop the server. The tests in `administration` cover it.
        if example == "SHUTDOWN" {
            continue;
        }
        run(&mut conn, "UNLOCK TABLES").await;
        run(&mut conn, "DROP TABLE IF EXISTS x").await;
        run(&mut conn, "DROP VIEW IF EXISTS v").await;
        run(&mut conn, "DROP SEQUENCE IF EXISTS s").await;
        if example.starts_with("ALTER SEQUENCE") || example.starts_with("DROP SEQUENCE") {
            run(&mut conn, "CREATE SEQUENCE s").await;
        }
        if example.contains("ADD KEY k2") {
            run(&mut conn, "ALTER TABLE t DROP KEY IF EXISTS k2").await;
        }
        if example.starts_with("ALTER VIEW") {
            run(&mut conn, "CREATE VIEW v AS SELECT 1").await;
        }
        if example.starts_with("RECOVER TABLE") {
            run(&mut conn, "DROP TABLE t").await;
        }
        if example.starts_with("FLASHBACK TABLE") {
            run(&mut conn, "TRUNCATE TABLE t").await;
        }
        if example.starts_with("FLASHBACK DATABASE") {
            for sql in [
                "CREATE DATABASE d",
                "CREATE TABLE d.kept (a INT)",
                "DROP DATABASE d",
            ] {
                run(&mut conn, sql).await;
            }
        }
        let example = &example.replace("file:///", &format!("file://{}/", server.dir().display()));
        if example.starts_with("RESTORE") {
            let backup = example
                .replace(" TO u FROM ", " TO ")
                .replacen("RESTORE", "BACKUP", 1);
            run(&mut conn, "DROP TABLE IF EXISTS u").await;
            run(&mut conn, &backup).await;
        }
        if example.starts_with("IMPORT INTO") {
            std::fs::write(server.dir().join("t.csv"), "1,1\n2,2\n3,3\n").expect("a file");
            run(&mut conn, "DELETE FROM t").await;
        }
        if example.starts_with("LOAD DATA") {
            let file = futures::stream::iter([Ok(Bytes::from_static(b"200\t1\n"))]);
            conn.set_infile_handler(async move { Ok(file.boxed()) });
        }
        let outcome = match conn.query_drop(example).await {
            Ok(()) => match &rows(&mut conn, "SHOW WARNINGS").await[..] {
                [] => "done".to_owned(),
                // FLASHBACK DATABASE always adds a note that lists the recovered tables.
                [note] if note[2].starts_with("Tables are recovered") => "done".to_owned(),
                // Several examples index the same column, which causes a duplicate index warning.
                [note] if note[1] == "1831" => "done".to_owned(),
                [first, ..] => format!("warned {}", first[1]),
            },
            Err(Error::Server(error)) => format!("refused {}", error.code),
            Err(error) => panic!("{example}: {error}"),
        };
        let claimed = match support.as_str() {
            "done" => "done".to_owned(),
            other => format!("{other} {code}"),
        };
        if outcome != claimed {
            wrong.push(format!("{kind} {name}: {claimed}, but `{example}` is {outcome}"));
        }
        let effect = EFFECTS.iter().find(|effect| (effect.0, effect.1) == (kind, name));
        if let Some((.., query, expected)) = effect {
            // Run the example again, because SHOW WARNINGS has overwritten FOUND_ROWS().
            run(&mut conn, "DROP TABLE IF EXISTS x").await;
            if kind != "alteration" {
                run(&mut conn, example).await;
            }
            let found = value(&mut conn, query).await;
            if found != *expected {
                wrong.push(format!("{kind} {name}: {query} gives {found}"));
            }
            seen += 1;
        }
        if example.starts_with("FLASHBACK TABLE") {
            run(&mut conn, "DROP TABLE t").await;
            run(&mut conn, "RENAME TABLE u TO t").await;
        }
        if example.starts_with("FLASHBACK DATABASE") {
            run(&mut conn, "DROP TABLE d.kept").await;
        }
        if kind == "sql_mode" {
            run(&mut conn, "SET SESSION sql_mode = DEFAULT").await;
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(seen, EFFECTS.len(), "features were renamed");
}

/// Returns a valid value for a variable that differs from its default.
fn another(name: &str, default: &str, low: &str, high: &str, possible: &str) -> String {
    if possible != "NULL" {
        let mut others = possible
            .split(',')
            .filter(|value| !value.eq_ignore_ascii_case(default));
        return format!("'{}'", others.next().expect("two values at least"));
    }
    match (low, high) {
        ("NULL", _) if name.contains("collation") => "utf8mb4_general_ci".into(),
        ("NULL", _) if name.contains("character_set") => "latin1".into(),
        ("NULL", _) => "'x'".into(),
        (low, high) if low == default => high.into(),
        (low, _) => low.into(),
    }
}

/// Guards against variables that are accepted but silently ignored.
#[tokio::test(flavor = "multi_thread")]
async fn every_variable_matches_its_declared_support_level() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let variables = rows(
        &mut conn,
        "SELECT variable_name, variable_scope, default_value, support, min_value, max_value, possible_values \
         FROM information_schema.variables_info",
    )
    .await;
    assert!(variables.len() > 250, "{}", variables.len());
    // Every global variable starts at its reported default, even if the default depends on the machine.
    let changed = "SELECT variable_name FROM information_schema.variables_info \
                   WHERE variable_scope = 'GLOBAL' AND default_value <> current_value";
    assert_eq!(rows(&mut conn, changed).await, Vec::<Vec<String>>::new());
    let mut wrong = Vec::new();
    for variable in &variables {
        let [name, scope, default, support, low, high, possible] = &variable[..] else {
            panic!("seven columns")
        };
        let scope_word = if scope.contains("SESSION") {
            "SESSION"
        } else {
            "GLOBAL"
        };
        // Other tests cover the behaviour of supported variables. Here, only check that setting them produces
        // no warning.
        let value = match support.as_str() {
            "done" => "DEFAULT".to_owned(),
            _ => another(name, default, low, high, possible),
        };
        let text = format!("SET {scope_word} {name} = {value}");
        let expected = match support.as_str() {
            "done" => "done",
            "warned" => "warned 8144",
            _ if scope == "NONE" => "refused 1238",
            _ => "refused 1231",
        };
        let outcome = match conn.query_drop(&text).await {
            Ok(()) => match &rows(&mut conn, "SHOW WARNINGS").await[..] {
                [] => "done".to_owned(),
                [first, ..] => format!("warned {}", first[1]),
            },
            Err(Error::Server(error)) => format!("refused {}", error.code),
            Err(error) => panic!("{text}: {error}"),
        };
        if outcome != expected {
            wrong.push(format!("{support}, but `{text}` is {outcome}"));
        }
        // Setting an unsupported variable to its default produces no warning.
        if support != "done" && scope != "NONE" {
            run(&mut conn, &format!("SET {scope_word} {name} = DEFAULT")).await;
            let warnings = rows(&mut conn, "SHOW WARNINGS").await;
            assert!(warnings.is_empty(), "{name}: {warnings:?}");
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Guards against session limits, such as `sql_safe_updates` and `max_join_size`, being accepted but not
/// enforced.
#[tokio::test(flavor = "multi_thread")]
async fn session_limits_are_enforced() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, KEY (a))",
    )
    .await;
    run(&mut conn, "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)").await;

    run(&mut conn, "SET sql_safe_updates = 1").await;
    for unsafe_one in [
        "UPDATE t SET b = 0",
        "UPDATE t SET b = 0 WHERE b = 1",
        "DELETE FROM t",
        "DELETE FROM t WHERE b + 0 = 1",
    ] {
        assert_eq!(refused(&mut conn, unsafe_one).await, 1175, "{unsafe_one}");
    }
    for safe in [
        "UPDATE t SET b = 5 WHERE a = 1",
        "UPDATE t SET b = 5 WHERE id > 2",
        "UPDATE t SET b = 5 LIMIT 1",
        "DELETE FROM t WHERE b = 7 LIMIT 1",
        "EXPLAIN DELETE FROM t",
    ] {
        run(&mut conn, safe).await;
    }
    run(&mut conn, "SET sql_safe_updates = 0").await;

    run(&mut conn, "SET sql_select_limit = 2").await;
    assert_eq!(rows(&mut conn, "SELECT * FROM t").await.len(), 2);
    assert_eq!(rows(&mut conn, "SELECT * FROM t LIMIT 3").await.len(), 3);
    run(&mut conn, "SET sql_select_limit = DEFAULT").await;

    run(&mut conn, "CREATE TABLE w (a INT)").await;
    let rows_of_w = vec!["(1)"; 300].join(",");
    run(&mut conn, &format!("INSERT INTO w VALUES {rows_of_w}")).await;
    run(&mut conn, "SET max_join_size = 10000").await;
    // Wait for the new table's row count estimate, which is refreshed twice a second.
    let join = "SELECT COUNT(*) FROM w x, w y";
    within(120, "the estimate", async {
        while conn.query_drop(join).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
    assert_eq!(refused(&mut conn, join).await, 1104);
    run(&mut conn, "SELECT * FROM w").await;
    run(&mut conn, "SET sql_big_selects = 1").await;
    assert_eq!(number(&mut conn, join).await, 90_000);

    run(
        &mut conn,
        "SET group_concat_max_len = 4, div_precision_increment = 2",
    )
    .await;
    assert_eq!(value(&mut conn, "SELECT GROUP_CONCAT(id) FROM t").await, "1,2,");
    assert_eq!(value(&mut conn, "SELECT 1 / 3").await, "0.33");

    // Unique keys are enforced even when these variables are off.
    run(&mut conn, "SET unique_checks = 0, foreign_key_checks = 0").await;
    assert_eq!(refused(&mut conn, "INSERT INTO t VALUES (1, 1, 1)").await, 1062);

    run(&mut conn, "SET completion_type = CHAIN").await;
    run(&mut conn, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    run(&mut conn, "BEGIN").await;
    run(&mut conn, "COMMIT").await;
    run(&mut conn, "INSERT INTO t VALUES (4, 4, 4)").await;
    run(&mut conn, "ROLLBACK AND NO CHAIN").await;
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 3);

    let limited = "SELECT /*+ MAX_EXECUTION_TIME(100) */ BENCHMARK(1000000000000, 1 + 1)";
    assert_eq!(
        within(60, "a limited statement", refused(&mut conn, limited)).await,
        3024
    );
    assert_eq!(
        refused(&mut conn, "CREATE TABLE x (a INT) ENGINE = nosuch").await,
        1286
    );
}

/// Checks that `warning_count`, `error_count`, `max_error_count` and SHOW WARNINGS behave as in MySQL.
#[tokio::test(flavor = "multi_thread")]
async fn warning_and_error_counts_are_reported() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let three = "SELECT CAST('x' AS SIGNED), CAST('y' AS SIGNED), CAST('z' AS SIGNED)";
    run(&mut conn, three).await;
    for ask in [
        "SELECT @@warning_count",
        "SELECT @@session.warning_count",
        "SHOW COUNT(*) WARNINGS",
        "SELECT @@warning_count",
    ] {
        assert_eq!(number(&mut conn, ask).await, 3, "{ask}");
    }
    assert_eq!(rows(&mut conn, "SHOW WARNINGS").await.len(), 3);
    run(&mut conn, "SHOW TABLES").await;
    assert_eq!(number(&mut conn, "SELECT @@warning_count").await, 0);

    run(&mut conn, "SET max_error_count = 1").await;
    run(&mut conn, three).await;
    assert_eq!(number(&mut conn, "SELECT @@warning_count").await, 3);
    assert_eq!(rows(&mut conn, "SHOW WARNINGS").await.len(), 1);

    for wrong in ["SELECT * FROM nope", "SELEKT 1"] {
        let code = refused(&mut conn, wrong).await.to_string();
        assert_eq!(number(&mut conn, "SELECT @@error_count").await, 1, "{wrong}");
        assert_eq!(number(&mut conn, "SHOW COUNT(*) ERRORS").await, 1, "{wrong}");
        assert_eq!(rows(&mut conn, "SHOW ERRORS").await[0][1], code);
    }
}

/// Attempts a login that must fail, and returns its error code.
async fn login_error(server: &Server, user: &str) -> u16 {
    let opts = server.opts().user(Some(user)).db_name(None::<&str>);
    match within(60, "a login", Conn::new(opts)).await {
        Err(Error::Server(error)) => error.code,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("{user} was let in"),
    }
}

/// Checks that `max_prepared_stmt_count`, `max_user_connections` and `init_connect` are enforced across
/// connections.
#[tokio::test(flavor = "multi_thread")]
async fn global_limits_are_enforced_across_connections() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER plain").await;

    run(&mut root, "SET GLOBAL max_prepared_stmt_count = 2").await;
    let (mut one, mut two) = (
        connect_as(&server, "plain").await,
        connect_as(&server, "plain").await,
    );
    run(&mut one, "PREPARE a FROM 'SELECT 1'").await;
    run(&mut two, "PREPARE a FROM 'SELECT 1'").await;
    run(&mut two, "PREPARE a FROM 'SELECT 2'").await;
    assert_eq!(refused(&mut two, "PREPARE b FROM 'SELECT 1'").await, 1461);
    let by_protocol = root.exec_drop("SELECT 1", Params::Empty).await;
    assert!(matches!(by_protocol, Err(Error::Server(e)) if e.code == 1461));
    run(&mut one, "DEALLOCATE PREPARE a").await;
    run(&mut two, "PREPARE b FROM 'SELECT 1'").await;
    run(&mut root, "SET GLOBAL max_prepared_stmt_count = DEFAULT").await;

    run(&mut root, "SET GLOBAL max_user_connections = 2").await;
    assert_eq!(login_error(&server, "plain").await, 1203);
    drop(server.connect().await);
    run(&mut root, "SET GLOBAL max_user_connections = 0").await;

    run(
        &mut root,
        "SET GLOBAL init_connect = 'SET @greeted = 6; SET @greeted = @greeted + 1'",
    )
    .await;
    let mut plain = connect_as(&server, "plain").await;
    assert_eq!(number(&mut plain, "SELECT @greeted").await, 7);
    let mut other = server.connect().await;
    assert_eq!(value(&mut other, "SELECT @greeted").await, "NULL");
    run(&mut root, "SET GLOBAL init_connect = 'SELECT nope'").await;
    assert_eq!(login_error(&server, "plain").await, 1184);
    drop(server.connect().await);
}

/// Checks that `connect_timeout`, `net_read_timeout`, `wait_timeout` and `net_write_timeout` are enforced.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_are_disconnected_after_their_timeouts() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let ends = async |mut raw: RawMysqlClient| {
        let began = Instant::now();
        raw.read_to_end().await;
        began.elapsed()
    };
    run(&mut root, "SET GLOBAL connect_timeout = 2").await;
    let took = ends(RawMysqlClient::greeted(server.address()).await).await;
    assert_time_limit(took, Duration::from_secs(8), "enforcing connect_timeout");
    run(&mut root, "SET GLOBAL connect_timeout = DEFAULT").await;

    run(&mut root, "SET GLOBAL net_read_timeout = 1").await;
    let mut half_said = RawMysqlClient::logged_in(server.address()).await;
    half_said.send_bytes(&[20, 0, 0, 0, 3, b'S']).await;
    let took = ends(half_said).await;
    assert_time_limit(took, Duration::from_secs(15), "enforcing net_read_timeout");

    run(&mut root, "SET GLOBAL wait_timeout = 1").await;
    let took = ends(RawMysqlClient::logged_in(server.address()).await).await;
    assert_time_limit(took, Duration::from_secs(15), "enforcing wait_timeout");
    run(&mut root, "SET GLOBAL wait_timeout = DEFAULT").await;

    // A client that does not read its result is disconnected too.
    run(&mut root, "SET GLOBAL net_write_timeout = 1").await;
    let mut deaf = RawMysqlClient::logged_in(server.address()).await;
    deaf.send(0, b"\x03SELECT REPEAT('x', 60000000)").await;
    let began = Instant::now();
    while number(&mut root, "SELECT COUNT(*) FROM information_schema.processlist").await > 1 {
        assert!(
            began.elapsed() < Duration::from_secs(120),
            "the deaf client stays"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_time_limit(
        began.elapsed(),
        Duration::from_secs(20),
        "enforcing net_write_timeout",
    );
    drop(deaf);
}
