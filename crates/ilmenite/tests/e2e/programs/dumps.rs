//! Tests that the dump program reproduces stored procedures, functions, triggers and events.

use std::process::Command;

use super::client;
use crate::support::{Server, output, required_program, rows, run, value};

const DEFINITIONS: &[&str] = &[
    "CREATE TABLE order_lines (id INT PRIMARY KEY, s VARCHAR(20))",
    "INSERT INTO order_lines VALUES (1, 'old')",
    "CREATE FUNCTION tagged(s VARCHAR(20)) RETURNS VARCHAR(20) DETERMINISTIC COMMENT 'it''s' RETURN CONCAT(s, 'é')",
    "CREATE TRIGGER a BEFORE INSERT ON order_lines FOR EACH ROW BEGIN SET NEW.s = tagged(NEW.s); END",
    "SET sql_mode = 'PIPES_AS_CONCAT', time_zone = '+02:00'",
    "CREATE TRIGGER b BEFORE INSERT ON order_lines FOR EACH ROW PRECEDES a SET NEW.s = NEW.s || 'b'",
    "CREATE PROCEDURE add_line(n INT) SQL SECURITY INVOKER\nBEGIN\n  INSERT INTO order_lines VALUES (n, '');\nEND",
    "CREATE EVENT e ON SCHEDULE EVERY '1:30' HOUR_MINUTE STARTS '2900-01-01' DO CALL add_line(9)",
];

const STATE: &str = "SELECT CONCAT_WS('|', trigger_name, action_order, action_statement, sql_mode) \
    FROM information_schema.triggers UNION ALL \
    SELECT CONCAT_WS('|', routine_definition, routine_comment, security_type, collation_name, sql_mode) \
    FROM information_schema.routines UNION ALL \
    SELECT CONCAT_WS('|', event_definition, interval_value, starts, time_zone, status) \
    FROM information_schema.events ORDER BY 1";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the MariaDB or MySQL client programs"]
async fn a_dump_reproduces_routines_triggers_and_events() {
    let dump = required_program(&["mariadb-dump", "mysqldump"]);
    let server = Server::start().await;
    let mut load = client(&server);
    let mut conn = server.connect().await;
    for statement in DEFINITIONS {
        run(&mut conn, statement).await;
    }
    let (before, path) = (rows(&mut conn, STATE).await, server.dir().join("dump.sql"));
    assert_eq!(before.len(), 5);
    let mut command = Command::new(dump);
    command
        .args(["--no-defaults", "--host=127.0.0.1", "--user=root"])
        .arg(format!("--port={}", server.address().port()))
        .arg(format!("--result-file={}", path.display()))
        .args(["--routines", "--triggers", "--events", "--databases", "test"]);
    let (code, text) = output(command, 60).await;
    assert_eq!(code, Some(0), "{text}");

    run(&mut conn, "DROP DATABASE test").await;
    load.arg("-e").arg(format!("source {}", path.display()));
    let (code, text) = output(load, 60).await;
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(rows(&mut conn, STATE).await, before, "{text}");
    run(&mut conn, "CALL test.add_line(2)").await;
    let lines = "SELECT GROUP_CONCAT(s ORDER BY id) FROM test.order_lines";
    assert_eq!(value(&mut conn, lines).await, "old,bé");
}
