//! Tests stored programs and FULLTEXT indexes in the binary log, on a replica, and in a migration.

use ilmenite_binlog::{EventBody, EventHeader};
use mysql_async::Conn;

use super::serve_client::{DumpClient, from_position, log_status};
use crate::support::replication::{assert_same_rows, catch_up, follow, start_source};
use crate::support::{Server, admin_check, binary, output, rows, run, value, wait_until};

const SHOP: [&str; 14] = [
    "CREATE USER author; GRANT ALL ON shop.* TO author",
    "CREATE DATABASE shop; USE shop; SET time_zone = '+03:00'",
    "CREATE TABLE item (id INT PRIMARY KEY, name TEXT, note TEXT)",
    "ALTER TABLE item ADD FULLTEXT (name), ADD FULLTEXT (note) WITH PARSER ngram",
    "CREATE TABLE audit (id INT AUTO_INCREMENT PRIMARY KEY, what VARCHAR(20))",
    "CREATE TRIGGER a AFTER INSERT ON item FOR EACH ROW INSERT INTO audit (what) VALUES ('é')",
    "CREATE TRIGGER b AFTER INSERT ON item FOR EACH ROW PRECEDES a BEGIN DO 1; DO 2; END",
    "SET sql_mode = 'ANSI_QUOTES,NO_ZERO_DATE'",
    "CREATE DEFINER = author FUNCTION items() RETURNS INT RETURN (SELECT COUNT(*) FROM \"item\")",
    "SET sql_mode = DEFAULT",
    "CREATE VIEW size AS SELECT items() AS n",
    "CREATE PROCEDURE p(INOUT n INT) SET n = n + 1; ALTER PROCEDURE p SQL SECURITY INVOKER COMMENT 'it''s'",
    "CREATE DEFINER = author EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO audit (what) VALUES ('tick')",
    "INSERT INTO item VALUES (1, 'green apple', 'sour'), (2, 'red pepper', 'hot')",
];
const STATUS: &str = "SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = 'tick'";
const TICKS: &str = "SELECT COUNT(*) FROM shop.audit WHERE what = 'tick'";

async fn create_shop(conn: &mut Conn) {
    for sql in SHOP {
        run(conn, sql).await;
    }
}

async fn assert_same_shop(one: &mut Conn, other: &mut Conn) {
    for query in [
        "SELECT TRIGGER_NAME, ACTION_ORDER, ACTION_STATEMENT, SQL_MODE, DEFINER, COLLATION_CONNECTION \
         FROM information_schema.TRIGGERS ORDER BY 1",
        "SELECT ROUTINE_NAME, ROUTINE_DEFINITION, SQL_DATA_ACCESS, SECURITY_TYPE, ROUTINE_COMMENT, SQL_MODE, DEFINER \
         FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'shop' ORDER BY 1",
        "SELECT EVENT_NAME, EVENT_DEFINITION, DEFINER, TIME_ZONE, STARTS, EVENT_COMMENT \
         FROM information_schema.EVENTS ORDER BY 1",
        "SELECT id FROM shop.item WHERE MATCH (name) AGAINST ('pepper') AND MATCH (note) AGAINST ('ho')",
        "SELECT * FROM shop.audit WHERE what <> 'tick' ORDER BY id",
    ] {
        assert_eq!(rows(other, query).await, rows(one, query).await, "{query}");
    }
    admin_check(other, "shop.item").await;
}

async fn wait_for_tick(server: &Server) {
    let ticks = || async { value(&mut server.connect().await, TICKS).await };
    let before = ticks().await;
    wait_until(120, "the event runs", || async { ticks().await != before }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_has_the_programs_but_runs_none() {
    let (source, replica) = (start_source(&[]).await, Server::start().await);
    let (conn, replica) = (&mut source.connect().await, &mut replica.connect().await);
    follow(replica, source.address().port()).await;
    create_shop(conn).await;
    wait_for_tick(&source).await;
    catch_up(conn, replica).await;
    assert_same_shop(conn, replica).await;
    assert_eq!(value(replica, STATUS).await, "REPLICA_SIDE_DISABLED");
    let backup = format!("'file://{}/backup'", source.dir().display());
    for sql in [
        "ALTER DEFINER = author EVENT tick COMMENT 'same schedule'",
        "ALTER EVENT tick ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' RENAME TO daily DO DO 1",
        &format!("BACKUP DATABASE shop TO {backup}; DROP DATABASE shop; RESTORE DATABASE shop FROM {backup}"),
        "USE shop; DROP TABLE item; FLASHBACK TABLE item",
        "DROP TRIGGER b; DROP PROCEDURE p; DROP EVENT daily; INSERT INTO item VALUES (3, 'pepper', 'hot')",
    ] {
        run(conn, sql).await;
        catch_up(conn, replica).await;
        assert_same_shop(conn, replica).await;
    }
    assert_same_rows(conn, replica, "shop.audit").await;
}

/// MySQL filters a statement by its event's database, and applies one without a database unconditionally.
#[tokio::test(flavor = "multi_thread")]
async fn every_logged_statement_names_its_database_and_adds_at_most_one_fulltext_index() {
    let source = start_source(&[]).await;
    let conn = &mut source.connect().await;
    let (start, _) = log_status(conn).await;
    create_shop(conn).await;
    run(conn, "DROP DATABASE shop").await;
    log_status(conn).await;
    let events = DumpClient::read_all(&source, &from_position(&start)).await;
    let mut on_database = 0;
    for event in events.expect("the events") {
        let EventBody::Query(query) = &event.body else {
            continue;
        };
        let text = String::from_utf8_lossy(&query.text);
        if text != "BEGIN" {
            assert_eq!(query.database, "shop", "{text}");
            assert!(text.matches("ADD FULLTEXT").count() <= 1, "{text}");
            on_database += usize::from(event.header.flags & EventHeader::SUPPRESS_USE != 0);
        }
    }
    assert_eq!(on_database, 2);
}

async fn migrate(source: &Server, target: &Server, args: &[&str], exit_code: i32) -> String {
    let mut command = binary();
    command.env("ILMENITE_FROM", format!("mysql://root@{}", source.address()));
    command.arg("migrate").args(args);
    command.args(["--port", &target.address().port().to_string()]);
    let (status, said) = output(command, 300).await;
    assert_eq!(status, Some(exit_code), "{args:?}: {said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_copies_the_programs_and_moves_the_events_with_the_writes() {
    let (source, target) = (
        start_source(&["--server-id=1"]).await,
        start_source(&["--server-id=2"]).await,
    );
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    create_shop(old).await;
    run(new, SHOP[0]).await;
    let said = migrate(&source, &target, &["--follow", "shop"], 0).await;
    assert!(said.contains("shop.a: trigger created"), "{said}");
    run(
        old,
        "INSERT INTO item VALUES (3, 'pepper', 'hot'); CREATE PROCEDURE later() DO 1",
    )
    .await;
    migrate(&source, &target, &["verify"], 0).await;
    catch_up(old, new).await;
    assert_same_shop(old, new).await;
    assert_eq!(value(new, STATUS).await, "REPLICA_SIDE_DISABLED");

    run(new, "RENAME USER author TO other").await;
    let said = migrate(&source, &target, &["cut-over", "--yes"], 1).await;
    assert!(
        said.contains("shop.tick, shop.items: its definer author@% does not exist"),
        "{said}"
    );
    run(new, "RENAME USER other TO author").await;
    migrate(&source, &target, &["cut-over", "--yes", "--timeout=300"], 0).await;
    assert_eq!(value(old, "SELECT @@event_scheduler").await, "OFF");
    wait_for_tick(&target).await;
    run(new, "INSERT INTO shop.item VALUES (4, '', '')").await;

    migrate(&source, &target, &["fall-back", "--yes", "--timeout=300"], 0).await;
    wait_for_tick(&source).await;
    catch_up(old, new).await;
    assert_eq!(value(new, STATUS).await, "REPLICA_SIDE_DISABLED");
    assert_same_shop(old, new).await;
    assert_eq!(
        value(old, "SELECT COUNT(*) FROM audit WHERE what <> 'tick'").await,
        "4"
    );

    // A copy without replication has no cut-over, so its events stay disabled.
    let server = Server::start().await;
    let copy = &mut server.connect().await;
    run(copy, SHOP[0]).await;
    migrate(&source, &server, &["shop"], 0).await;
    assert_same_shop(old, copy).await;
    assert_eq!(value(copy, STATUS).await, "REPLICA_SIDE_DISABLED");
}
