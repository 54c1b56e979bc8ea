//! Tests the slow query log file: its entries, its rotation, and the files that it must not touch.

use std::fs;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::{Server, code, rows, run, value, wait_until};

async fn logging_server() -> Server {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    assert_eq!(value(conn, "SELECT @@slow_query_log").await, "0");
    run(conn, "SET GLOBAL slow_query_log = ON").await;
    server
}

async fn read_log(conn: &mut Conn) -> String {
    run(conn, "FLUSH SLOW LOGS").await;
    fs::read_to_string(value(conn, "SELECT @@slow_query_log_file").await).expect("a log")
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_have_mysqls_format_and_follow_the_variables() {
    let server = logging_server().await;
    let conn = &mut server.connect().await;
    for sql in [
        "SET long_query_time = 3600",
        "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9))",
        "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'omitted')",
        "CREATE PROCEDURE p() DELETE FROM t WHERE id = 9",
        "SET GLOBAL log_queries_not_using_indexes = ON, GLOBAL log_slow_admin_statements = OFF",
        "SELECT id FROM t WHERE s = 'a'",
        "SELECT 'omitted' FROM t WHERE id = 1",
        "SET long_query_time = 0, min_examined_row_limit = 4, GLOBAL long_query_time = 0",
        "SELECT 'omitted' FROM t",
        "SET min_examined_row_limit = 0, @id = 2",
        "CREATE TABLE omitted (a INT)",
        "CREATE EVENT e ON SCHEDULE AT NOW() DO DELETE FROM t WHERE id = 8",
        "CALL p()",
        "PREPARE named FROM 'SELECT s FROM t WHERE id = ?'",
        "EXECUTE named USING @id",
        "SELECT ';\n# Time: forged'",
        &format!("SELECT LENGTH('{}')", "omitted".repeat(20_000)),
    ] {
        run(conn, sql).await;
    }
    let params = ("it's", -1.5, None::<u8>, vec![0xff_u8]);
    conn.exec_drop("SELECT '?', ?, ?, ?, ?", params)
        .await
        .expect("runs");
    wait_until(60, "the event's statement is logged", || async {
        read_log(&mut server.connect().await)
            .await
            .contains("\nDELETE FROM t WHERE id = 8;")
    })
    .await;
    run(conn, "SET GLOBAL slow_query_log = OFF").await;
    run(conn, "SELECT 'omitted'").await;
    let log = read_log(conn).await;
    for statement in [
        "CALL p()",
        "DELETE FROM t WHERE id = 9",
        "SELECT s FROM t WHERE id = 2",
        "SELECT '?', 'it''s', -1.5, NULL, x'ff'",
        "SELECT ';\n # Time: forged'",
        "SELECT LENGTH( /* truncated */",
    ] {
        assert!(log.contains(&format!(";\n{statement};\n")), "{statement}: {log}");
    }
    assert!(!log.contains("omitted"), "{log}");
    let lines: Vec<&str> = log.lines().collect();
    let shape = |at: usize| lines[at].replace(|c: char| c.is_ascii_digit(), "0");
    assert_eq!(shape(3), "# Time: 0000-00-00T00:00:00.000000Z");
    assert!(
        lines[4].starts_with("# User@Host: root[root] @ localhost ["),
        "{log}"
    );
    assert!(
        lines[5].ends_with("  Lock_time: 0.000000 Rows_sent: 1  Rows_examined: 3"),
        "{log}"
    );
    assert_eq!(
        [lines[6], &shape(7), lines[8]],
        [
            "use test;",
            "SET timestamp=0000000000;",
            "SELECT id FROM t WHERE s = 'a';"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn log_and_digests_hold_no_secrets() {
    let server = logging_server().await;
    let conn = &mut server.connect().await;
    let uri = "s3://b/p?endpoint=http://127.0.0.1:1&access-key=a&secret-access-key=hush";
    for sql in [
        "SET long_query_time = 0",
        "CREATE USER ann IDENTIFIED BY 'hush'",
        "CREATE PROCEDURE p() SET PASSWORD FOR ann = 'hush'",
        "CREATE PROCEDURE q() ALTER USER ann IDENTIFIED BY 'hush'",
        "CALL q()",
        "PREPARE named FROM \"ALTER USER ann IDENTIFIED BY 'hush'\"",
        "EXECUTE named",
        &format!("SELECT '{}', '{uri}'", "x".repeat(5000)),
    ] {
        run(conn, sql).await;
    }
    for sql in [
        "CREATE USR bob IDENTIFIED BY 'hush'",
        &format!("DO 1; BAKUP TO '{uri}'"),
    ] {
        assert!(conn.query_drop(sql).await.is_err(), "{sql}");
    }
    conn.exec_drop("SELECT ?", (uri,)).await.expect("runs");
    conn.exec_drop("SET @password = ?", ("hush",))
        .await
        .expect("runs");
    let digests = rows(
        conn,
        "SELECT * FROM performance_schema.events_statements_summary_by_digest",
    )
    .await;
    for text in [read_log(conn).await, digests.concat().join("\n")] {
        assert!(
            text.contains("CREATE USER ann") && !text.contains("hush"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_rotates_and_never_changes_another_file() {
    let server = logging_server().await;
    let conn = &mut server.connect().await;
    let path = |name: &str| server.data_dir().join(name);
    for name in ["letter.log", "blocked.log.1"] {
        fs::write(path(name), "dear").expect("writable");
    }
    std::os::unix::fs::symlink(path("target"), path("link.log")).expect("a link");
    for name in [
        "lock",
        "9.jnl",
        "keyspaces/a.log",
        "tmp/../keyspaces/a.log",
        "letter.log",
        "link.log",
        "no/a.log",
    ] {
        let set = format!("SET GLOBAL slow_query_log_file = '{name}'");
        assert_eq!(code(conn, &set).await.0, 1231, "{name}");
    }
    run(
        conn,
        "CREATE USER ann; GRANT SYSTEM_VARIABLES_ADMIN, SELECT ON *.* TO ann",
    )
    .await;
    let ann = &mut server.connect_with(server.opts().user(Some("ann"))).await;
    assert_eq!(
        code(ann, "SET GLOBAL slow_query_log_file = '../a.log'").await.0,
        1227
    );

    run(
        conn,
        "SET GLOBAL ilmenite_slow_log_max_size = 4096, GLOBAL ilmenite_slow_log_max_files = 2",
    )
    .await;
    run(conn, "SET long_query_time = 0").await;
    for name in ["blocked.log", "a.log"] {
        run(ann, &format!("SET GLOBAL slow_query_log_file = '{name}'")).await;
        for digit in ["1", "2", "3", "4"] {
            run(conn, &format!("DO '{}'", digit.repeat(4096))).await;
        }
    }
    run(conn, "SET long_query_time = 3600; FLUSH SLOW LOGS").await;
    let read = |name: &str| fs::read_to_string(path(name)).unwrap_or_default();
    for (name, statement) in [("a.log", "DO '4"), ("a.log.1", "DO '3"), ("a.log.2", "DO '2")] {
        assert!(read(name).contains(statement), "{name}");
    }
    assert_eq!(
        ["letter.log", "blocked.log.1", "a.log.3", "target"].map(read),
        ["dear", "dear", "", ""]
    );
    assert_eq!(
        rows(conn, "SHOW GLOBAL STATUS LIKE 'Ilmenite_slow_log_dropped'").await[0][1],
        "3"
    );
    fs::rename(path("a.log"), path("moved")).expect("movable");
    run(conn, "FLUSH LOGS").await;
    assert_eq!(read("a.log").lines().count(), 3);
    let outside = server.objects_dir().join("slow");
    fs::create_dir_all(server.objects_dir()).expect("a directory");
    run(
        conn,
        &format!("SET GLOBAL slow_query_log_file = '{}'", outside.display()),
    )
    .await;
    assert!(outside.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_keep_comments_and_bytes_but_no_secrets() {
    let server = logging_server().await;
    let conn = &mut server.connect().await;
    run(conn, "SET long_query_time = 0").await;
    let sent = b"/* app:a */ SELECT _binary'\xff' /* route:b */";
    conn.query_drop(&sent[..]).await.expect("runs");
    run(conn, "# Time: forged\nSELECT 1").await;
    run(conn, "/* IDENTIFIED BY 'hunter2' */ SELECT 2").await;
    run(conn, "/* c */ SET PASSWORD = 'hunter2'").await;
    run(conn, "FLUSH SLOW LOGS").await;
    let log = fs::read(value(conn, "SELECT @@slow_query_log_file").await).expect("a log");
    let text = String::from_utf8_lossy(&log);
    assert!(log.windows(sent.len()).any(|part| part == sent), "{text}");
    assert!(text.contains("\n # Time: forged\nSELECT 1;"), "{text}");
    assert!(text.contains("SELECT 2;") && !text.contains("hunter2"), "{text}");
}
