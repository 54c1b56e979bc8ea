//! Tests schema changes in both directions: how a source logs them, and how a replica follows them.

use mysql_async::Conn;

use crate::support::replication::{assert_same_rows, catch_up, follow, start_source};
use crate::support::{Server, admin_check, code, rows, run, value, wait_until};

const CHANGES: &str = include_str!("ddl_changes.sql");
const TABLES: [&str; 8] = ["Parent", "Child", "copied", "r", "x", "emptied", "v", "w"];

async fn undo_last(conn: &mut Conn) -> String {
    let job = rows(conn, "ADMIN SHOW DDL JOBS 1").await.remove(0).remove(0);
    rows(conn, &format!("ADMIN UNDO DDL JOBS {job}"))
        .await
        .concat()
        .concat()
}

/// Returns the statements in the source's log.
async fn logged_statements(source: &mut Conn) -> Vec<String> {
    let events = rows(source, "SHOW BINLOG EVENTS").await.into_iter();
    let queries = events.filter(|event| event[2] == "Query" && event[5] != "BEGIN");
    queries.map(|mut event| event.remove(5)).collect()
}

/// Returns the lines of the table's definition in a fixed order, without the counter of AUTO_INCREMENT.
async fn definition(conn: &mut Conn, table: &str) -> Vec<String> {
    let text = rows(conn, &format!("SHOW CREATE TABLE {table}"))
        .await
        .remove(0)
        .remove(1);
    let line = |line: &str| {
        let words = line.trim_end_matches(',').split(' ');
        words
            .filter(|word| !word.starts_with("AUTO_INCREMENT="))
            .collect::<Vec<_>>()
            .join(" ")
    };
    // A foreign key shows its parent as the statement spelled it, and the log has the stored spelling.
    let text = text.replace("`parent`", "`Parent`");
    let (mut columns, mut others): (Vec<_>, Vec<_>) =
        text.lines().map(line).partition(|line| line.starts_with("  `"));
    others.sort();
    columns.append(&mut others);
    columns
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_schema_change_reaches_the_replica() {
    let (source, replica) = (start_source(&[]).await, Server::start().await);
    let (conn, replica) = (&mut source.connect().await, &mut replica.connect().await);
    std::fs::write(source.dir().join("rows.csv"), "50,1,2\n51,3,4\n").unwrap();
    follow(replica, source.address().port()).await;
    for line in CHANGES.lines().skip(1) {
        match line {
            "UNDO" => assert!(undo_last(conn).await.ends_with("successful")),
            _ => run(conn, &line.replace("@DIR", &source.dir().display().to_string())).await,
        }
    }
    catch_up(conn, replica).await;
    run(replica, "USE Shop; SET time_zone = '+05:00'").await;
    for table in TABLES {
        assert_same_rows(conn, replica, table).await;
    }
    for table in &TABLES[..6] {
        assert_eq!(definition(replica, table).await, definition(conn, table).await);
        admin_check(replica, table).await;
    }

    let before = logged_statements(conn).await.len();
    run(conn, "INSERT INTO emptied VALUES (1), (1)").await;
    assert_eq!(
        code(conn, "ALTER TABLE emptied ADD b INT, ADD UNIQUE (a)")
            .await
            .0,
        1062
    );
    for refused in [
        "CREATE VIEW n AS SELECT NEXTVAL(counter)",
        "CREATE TABLE wide (a VARCHAR(16000), b VARCHAR(16000))",
        "ALTER TABLE x ADD CONSTRAINT Child_chk_1 CHECK (a > 0)",
    ] {
        assert_eq!(code(conn, refused).await.0, 8200, "{refused}");
    }
    run(conn, "CREATE TABLE IF NOT EXISTS x (a INT); CREATE USER someone").await;
    run(conn, "CREATE UNIQUE INDEX i ON EMPTIED (a) WHERE a > 1").await;
    let expected = "use `Shop`; ALTER TABLE `Shop`.`emptied` ADD KEY `i` (`a`)";
    assert_eq!(logged_statements(conn).await[before..], [expected]);
}

/// MySQL 8.4 refuses all but the first two of these views with error 1368.
#[tokio::test(flavor = "multi_thread")]
async fn check_option_that_mysql_would_refuse_reaches_only_an_ilmenite_replica() {
    let (source, replica) = (start_source(&[]).await, Server::start().await);
    let (conn, replica) = (&mut source.connect().await, &mut replica.connect().await);
    follow(replica, source.address().port()).await;
    run(
        conn,
        "CREATE TABLE t (id INT, a INT); CREATE TABLE u (id INT, b INT)",
    )
    .await;
    let queries = [
        "SELECT * FROM t WHERE a > 0",
        "SELECT LEFT(a, 1) x, u.b AS y FROM t JOIN u USING (id)",
        "SELECT a, b FROM t LEFT JOIN u USING (id)",
        "SELECT a + 1 x, COALESCE(1, a, 2) y FROM t",
        "SELECT a FROM t WHERE a IN (SELECT id FROM t)",
        "SELECT a FROM v2",
    ];
    for (at, query) in queries.iter().enumerate() {
        run(conn, &format!("CREATE VIEW v{at} AS {query} WITH CHECK OPTION")).await;
        let logged = logged_statements(conn).await.pop().expect("a statement");
        assert_eq!(logged.ends_with("CHECK OPTION"), at < 2, "{logged}");
    }
    catch_up(conn, replica).await;
    let views = "SELECT TABLE_NAME, VIEW_DEFINITION, CHECK_OPTION FROM information_schema.views \
                 WHERE TABLE_SCHEMA = 'test' ORDER BY 1";
    assert_eq!(rows(replica, views).await, rows(conn, views).await);
}

async fn index_names(conn: &mut Conn) -> String {
    let names = "SELECT GROUP_CONCAT(DISTINCT INDEX_NAME ORDER BY INDEX_NAME) FROM \
                 information_schema.statistics WHERE TABLE_NAME = 't' AND INDEX_NAME <> 'PRIMARY'";
    value(conn, names).await
}

#[tokio::test(flavor = "multi_thread")]
async fn local_indexes_make_way_for_the_source_and_builds_do_not_hold_up_rows() {
    let (source, server) = (start_source(&[]).await, Server::start().await);
    let (conn, replica) = (&mut source.connect().await, &mut server.connect().await);
    follow(replica, source.address().port()).await;
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, s VARCHAR(9) BINARY, x VARCHAR(9), KEY theirs (a))",
    )
    .await;
    run(conn, "INSERT INTO t VALUES (1, 1, 'a', 'x'), (2, 2, 'A', 'y')").await;
    catch_up(conn, replica).await;
    for refused in [
        "ALTER TABLE t ADD b INT",
        "ALTER TABLE t DROP INDEX theirs",
        "ALTER TABLE t ADD INDEX (s), RENAME INDEX theirs TO mine",
        "TRUNCATE TABLE t",
        "DROP DATABASE test",
        "CREATE TABLE u AS SELECT 1",
    ] {
        assert_eq!(code(replica, refused).await.0, 1290, "{refused}");
    }
    run(replica, "EXPLAIN ALTER TABLE t DROP COLUMN a").await;
    run(
        replica,
        "ALTER TABLE t ADD INDEX i (id, a), ADD UNIQUE u (s), ADD INDEX x (x)",
    )
    .await;
    run(replica, "DROP INDEX i ON t").await;
    assert!(undo_last(replica).await.ends_with("successful"));
    run(conn, "ALTER TABLE t ADD INDEX i (s, a)").await;
    run(
        conn,
        "ALTER TABLE t MODIFY s VARCHAR(9) COLLATE utf8mb4_general_ci, MODIFY x TEXT",
    )
    .await;
    catch_up(conn, replica).await;
    assert_eq!(index_names(replica).await, "i,i_local,theirs");
    let skipped = "SELECT OBJECT_TYPE, OBJECT_NAME FROM information_schema.replica_skipped_objects";
    assert_eq!(
        rows(replica, skipped).await,
        [["LOCAL INDEX", "u"], ["LOCAL INDEX", "x"]]
    );

    // An open transaction keeps the replica's build from finishing.
    let reader = &mut server.connect().await;
    run(reader, "BEGIN; SELECT * FROM t").await;
    run(
        conn,
        "CREATE INDEX slow ON t (a, id); INSERT INTO t VALUES (3, 3, 'c', 'z')",
    )
    .await;
    catch_up(conn, replica).await;
    assert_same_rows(conn, replica, "t").await;
    let job = rows(replica, "ADMIN SHOW DDL JOBS 1").await.remove(0).remove(0);
    run(replica, &format!("ADMIN CANCEL DDL JOBS {job}")).await;
    run(reader, "COMMIT").await;
    let is_recorded = || async {
        rows(&mut server.connect().await, skipped)
            .await
            .contains(&vec!["INDEX".into(), "slow".into()])
    };
    wait_until(60, "the failed build is recorded", is_recorded).await;
    run(conn, "DROP INDEX slow ON t").await;
    catch_up(conn, replica).await;
    assert_eq!(rows(replica, skipped).await.len(), 2);
    admin_check(replica, "t").await;
}
