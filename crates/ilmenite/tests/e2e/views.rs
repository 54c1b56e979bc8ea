//! Tests the uses of views that need a file or several accounts. The expected results are those of MySQL 8.4.

use mysql_async::Conn;

use crate::support::upgrade::texts;
use crate::support::{Server, connect_as, refused, rows, run};

async fn run_all(conn: &mut Conn, script: &str) {
    for sql in script.split(';') {
        run(conn, sql).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_writes_through_a_view() {
    let server = Server::start().await;
    let path = server.dir().join("rows.txt");
    std::fs::write(&path, "a\t1\nb\t20\n").expect("the file is written");
    let conn = &mut server.connect().await;
    let script = "SET ilmenite_load_import_min_bytes = 1;
        CREATE TABLE t (id INT PRIMARY KEY, hidden INT DEFAULT 7, s VARCHAR(9));
        CREATE VIEW v AS SELECT s AS name, id AS n FROM t;
        CREATE VIEW small AS SELECT s, id FROM t WHERE id < 10 WITH CHECK OPTION;
        CREATE VIEW grouped AS SELECT s, MAX(id) m FROM t GROUP BY s";
    run_all(conn, script).await;
    let load = |rest: &str| format!("LOAD DATA INFILE '{}' {rest}", path.display());
    assert_eq!(refused(conn, &load("INTO TABLE small")).await, 1369);
    assert_eq!(refused(conn, &load("INTO TABLE grouped")).await, 1471);
    assert_eq!(refused(conn, &load("INTO TABLE v (name, hidden)")).await, 1054);
    run(conn, &load("INTO TABLE v")).await;
    run(conn, &load("INTO TABLE v (name, @n) SET n = @n + 100")).await;
    run(conn, &load("IGNORE INTO TABLE small (s, @n) SET id = @n + 1")).await;
    let all = texts(conn, "SELECT * FROM t ORDER BY id").await;
    assert_eq!(all, ["1|7|a", "2|7|a", "20|7|b", "101|7|a", "120|7|b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invoker_view_needs_only_the_privileges_that_a_statement_uses() {
    let server = Server::start().await;
    let script = "CREATE TABLE t (id INT PRIMARY KEY, secret INT DEFAULT 5); INSERT INTO t VALUES (1, 9);
        CREATE TABLE other (a INT);
        CREATE SQL SECURITY INVOKER VIEW v AS SELECT id, secret, secret + 1 AS next, id + 1 AS later FROM t;
        CREATE SQL SECURITY INVOKER VIEW nested AS SELECT id, next FROM v;
        CREATE SQL SECURITY INVOKER VIEW filtered AS SELECT id FROM t WHERE secret > 0;
        CREATE SQL SECURITY INVOKER VIEW plain AS SELECT id, secret FROM t;
        CREATE USER reader, writer; GRANT SELECT (id), INSERT, UPDATE ON t TO reader;
        GRANT INSERT, UPDATE, DELETE ON t TO writer; GRANT ALL ON other TO writer;
        GRANT ALL ON v TO reader; GRANT ALL ON nested TO reader; GRANT ALL ON filtered TO reader, writer;
        GRANT ALL ON plain TO reader, writer";
    run_all(&mut server.connect().await, script).await;
    let reader = &mut connect_as(&server, "reader").await;
    run_all(reader, "USE test; UPDATE v SET secret = 8 WHERE id = 1").await;
    assert_eq!(texts(reader, "SELECT id, later FROM v").await, ["1|2"]);
    assert_eq!(texts(reader, "SELECT id FROM nested").await, ["1"]);
    for sql in [
        "SELECT * FROM v",
        "SELECT id FROM v ORDER BY next",
        "SELECT DEFAULT(secret) FROM v",
        "SELECT (SELECT secret) FROM v",
        "SELECT 1 FROM v JOIN plain USING (secret)",
        "SELECT next FROM nested",
        "SELECT id FROM filtered",
        "UPDATE v SET id = secret",
        "INSERT INTO plain VALUES (1, 0) ON DUPLICATE KEY UPDATE id = secret",
    ] {
        assert_eq!(refused(reader, sql).await, 1356, "{sql}");
    }
    let writer = &mut connect_as(&server, "writer").await;
    run_all(
        writer,
        "USE test; INSERT INTO plain VALUES (2, 2); UPDATE plain SET secret = 0",
    )
    .await;
    for sql in [
        "SELECT COUNT(*) FROM plain",
        "DELETE FROM plain WHERE id = 1",
        "DELETE FROM filtered",
        "UPDATE other, plain SET a = 1",
    ] {
        assert_eq!(refused(writer, sql).await, 1356, "{sql}");
    }
    run(writer, "DELETE FROM plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delete_privilege_reveals_no_column() {
    let server = Server::start().await;
    let script = "CREATE TABLE t (id INT, secret INT); CREATE USER u; GRANT DELETE, SELECT (id) ON t TO u;
        GRANT CREATE TEMPORARY TABLES ON test.* TO u";
    run_all(&mut server.connect().await, script).await;
    let conn = &mut connect_as(&server, "u").await;
    run_all(conn, "USE test; CREATE TEMPORARY TABLE own (a INT)").await;
    assert_eq!(texts(conn, "SHOW COLUMNS FROM t").await, ["id|int|YES||NULL|"]);
    assert_eq!(texts(conn, "SHOW COLUMNS FROM own").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dumped_view_declares_the_character_set_and_collation_of_its_text() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let script = "CREATE TABLE t (a INT); SET NAMES latin1 COLLATE latin1_bin; CREATE VIEW v AS SELECT 'é' AS e; SET NAMES utf8mb4";
    run_all(conn, script).await;
    let shown = texts(conn, "SHOW CREATE VIEW v").await.concat();
    assert!(shown.ends_with("|utf8mb4|latin1_bin"), "{shown}");
    let dir = tempfile::tempdir_in(server.dir()).unwrap();
    run_all(
        conn,
        &format!(
            "EXPORT DATABASE test TO 'file://{}' FORMAT 'sql'",
            dir.path().display()
        ),
    )
    .await;
    let exported = std::fs::read_to_string(dir.path().join("test.v-schema-view.sql")).unwrap();
    assert!(
        exported.contains("SET collation_connection = latin1_bin;"),
        "{exported}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dumped_view_returns_the_same_rows() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let script = r#"CREATE TABLE people (id INT, a VARCHAR(9), b VARCHAR(9));
        INSERT INTO people VALUES (1, 'Ann', 'Lee'), (2, 'Bo', 'Yi');
        CREATE TABLE pets (id INT, pet VARCHAR(9)); INSERT INTO pets VALUES (1, 'cat');
        CREATE TABLE toys (toy VARCHAR(9)); INSERT INTO toys VALUES ('ball');
        CREATE VIEW joined AS SELECT * FROM people NATURAL JOIN pets;
        CREATE VIEW crossed AS SELECT a, toy FROM people NATURAL LEFT JOIN toys;
        CREATE VIEW ambiguous AS SELECT * FROM (SELECT CONCAT(a, pet) FROM people JOIN pets USING (id)) d;
        CREATE VIEW captured AS SELECT id FROM people WHERE EXISTS (SELECT 1 FROM pets WHERE a = 'Ann');
        CREATE VIEW grouped AS SELECT COUNT(*), id * 0 AS later FROM people GROUP BY later;
        CREATE VIEW constant AS SELECT COUNT(*), 1 AS later FROM people GROUP BY later;
        CREATE VIEW sorted AS SELECT -id AS later, (SELECT later) FROM people ORDER BY later + 0 LIMIT 1;
        ALTER TABLE people ADD later INT; UPDATE people SET later = id;
        SET sql_mode = 'ANSI_QUOTES,PIPES_AS_CONCAT,NO_BACKSLASH_ESCAPES,HIGH_NOT_PRECEDENCE';
        CREATE VIEW moded AS SELECT "a", a || b AS whole, 'x\n' AS text, NOT id + 1 AS n FROM people;
        SET sql_mode = DEFAULT;
        ALTER TABLE pets ADD a VARCHAR(9) DEFAULT 'other'; ALTER TABLE toys ADD id INT"#;
    run_all(conn, script).await;
    for (view, expected) in [
        ("joined", &["1|Ann|Lee|cat"][..]),
        ("crossed", &["Ann|ball", "Bo|ball"]),
        ("ambiguous", &["Anncat"]),
        ("captured", &["1"]),
        ("grouped", &["2|0"]),
        ("constant", &["2|1"]),
        ("sorted", &["-2|-2"]),
        ("moded", &["Ann|AnnLee|x\\n|1", "Bo|BoYi|x\\n|1"]),
    ] {
        let query = format!("SELECT * FROM {view} ORDER BY 1");
        assert_eq!(texts(conn, &query).await, expected, "{view}");
        // mysqldump reads the columns first, for a placeholder.
        run(conn, &format!("SHOW FIELDS FROM {view}")).await;
        let create = rows(conn, &format!("SHOW CREATE VIEW {view}"))
            .await
            .remove(0)
            .remove(1);
        run_all(conn, &format!("DROP VIEW {view}; {create}")).await;
        assert_eq!(texts(conn, &query).await, expected, "{create}");
    }
}
