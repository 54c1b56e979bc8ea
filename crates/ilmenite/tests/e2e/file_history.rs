//! Tests that the history of migration files follows the data, and that the check of a file agrees with its job.

use ilmenite_testkit::data_directory;
use mysql_async::Conn;

use crate::support::migration_files::{apply, control, fill, history, submit};
use crate::support::{Server, binary, number, output, rows, run, value, wait_until};

const V1: &str = "CREATE TABLE plans (id INT PRIMARY KEY, price INT); INSERT INTO plans VALUES (1, 10)";

async fn applied(conn: &mut Conn, name: &str, text: &str) {
    let id = submit(conn, name, text).await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
}

/// Runs `ilmenite apply` on a new directory with these files.
async fn apply_files(server: &Server, texts: &[&str], args: &[&str]) -> (Option<i32>, String) {
    let directory = data_directory();
    for (version, text) in (1..).zip(texts) {
        std::fs::write(directory.path().join(format!("V{version}__step.sql")), text).unwrap();
    }
    apply(server, directory.path(), args).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_follows_a_restore_and_a_flashback() {
    let server = Server::start().await;
    let (conn, uri) = (&mut server.connect().await, server.objects_uri());
    applied(conn, "V1.sql", V1).await;
    run(conn, &format!("BACKUP DATABASE test TO '{uri}/backup'")).await;
    applied(conn, "V2.sql", "UPDATE plans SET price = price * 100").await;
    run(conn, "DROP DATABASE test; FLASHBACK DATABASE test; USE test").await;
    assert_eq!(history(conn).await, ["V1.sql applied", "V2.sql applied"]);

    run(
        conn,
        &format!("DROP TABLE plans; RESTORE TABLE test.plans FROM '{uri}/backup'"),
    )
    .await;
    assert!(
        rows(conn, "SHOW WARNINGS")
            .await
            .concat()
            .concat()
            .contains("V2.sql")
    );
    run(
        conn,
        &format!(
            "BACKUP TABLE plans TO '{uri}/table'; DROP TABLE plans; RESTORE DATABASE test FROM '{uri}/table'"
        ),
    )
    .await;
    assert_eq!(history(conn).await, ["V1.sql applied", "V2.sql applied"]);
    for removal in ["DROP TABLE plans", "DROP DATABASE test"] {
        run(
            conn,
            &format!("{removal}; RESTORE DATABASE test FROM '{uri}/backup'; USE test"),
        )
        .await;
        assert_eq!(history(conn).await, ["V1.sql applied"], "{removal}");
        applied(conn, "V2.sql", "UPDATE plans SET price = price * 100").await;
        assert_eq!(value(conn, "SELECT price FROM plans").await, "1000");
    }
    run(conn, "DROP DATABASE test; CREATE DATABASE test; USE test").await;
    assert!(history(conn).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_recreates_its_database_keeps_the_history() {
    let server = Server::start().await;
    let recreates = format!("DROP DATABASE IF EXISTS test; CREATE DATABASE test; USE test; {V1}");
    let files = [
        "CREATE TABLE early (a INT)",
        &recreates,
        "UPDATE plans SET price = price * 100",
    ];
    for _ in 0..2 {
        let (code, said) = apply_files(&server, &files, &["--allow", "destructive,blocking"]).await;
        assert_eq!(code, Some(0), "{said}");
    }
    let conn = &mut server.connect().await;
    run(conn, "UPDATE plans SET price = price + 1").await;
    let id = submit(conn, "V4.sql", &format!("{recreates}; SELECT nothing")).await;
    control(conn, "WAIT FOR", id).await;
    assert_eq!(history(conn).await.len(), 3);
    assert_eq!(value(conn, "SELECT price FROM plans").await, "1001");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_objects_are_reported_until_the_file_is_recorded_again() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let second = "ALTER TABLE plans ADD cents INT, ADD KEY by_price (price)";
    applied(
        conn,
        "V1.sql",
        &format!("{V1}; CREATE TABLE gone (a INT); CREATE TABLE old (a INT)"),
    )
    .await;
    applied(conn, "V2.sql", &format!("{second}; RENAME TABLE old TO new")).await;
    run(
        conn,
        "ALTER TABLE plans DROP cents, DROP KEY by_price, ADD other INT; DROP TABLE gone",
    )
    .await;
    let missing = "SELECT COALESCE(MISSING_OBJECTS, '') FROM information_schema.ddl_files";
    assert_eq!(
        rows(conn, missing).await,
        [["table gone"], ["column plans.cents, index plans.by_price"]]
    );
    run(
        conn,
        "ADMIN RECORD FILE 'V2.sql' FROM 'DO 1'; ADMIN FORGET FILE 'V1.sql'",
    )
    .await;
    assert_eq!(rows(conn, missing).await, [[""]]);
    assert_eq!(
        rows(conn, "ADMIN CHECK FILE 'V2.sql' FROM 'DO 1'").await[0][1],
        "applied"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn check_reports_what_the_job_does() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE DATABASE other; CREATE TABLE u (id INT PRIMARY KEY, v INT); \
         CREATE TABLE p (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 1; CREATE TABLE stage (id INT PRIMARY KEY, old INT); \
         CREATE PROCEDURE add_column() ALTER TABLE u ADD c INT",
    )
    .await;
    run(conn, &format!("{}; ANALYZE TABLE u", fill("u", 3000, "0"))).await;
    let exchange = "ALTER TABLE stage DROP old; ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE stage";
    let load = "DELETE FROM u WHERE id > 0; LOAD DATA LOCAL INFILE 'd.csv' INTO TABLE u";
    for (files, allowed, code, expected) in [
        (
            &["USE other; CREATE TABLE x (a INT)", "DROP TABLE IF EXISTS u"][..],
            "blocking",
            1,
            "destructive",
        ),
        (&["CREATE TABLE u (a INT)"], "breaks", 1, "--baseline"),
        (&["CREATE TABLE x (a INT)"], "breaks", 0, " yes"),
        (&[load], "unchecked", 1, "cannot read a LOCAL file"),
        (&[exchange], "destructive,blocking", 1, "irreversible"),
        (
            &["CALL add_column(); CREATE INDEX i ON u (c)"],
            "unchecked",
            0,
            "unchecked (allowed)",
        ),
        (
            &["LOCK TABLES u WRITE; UPDATE u SET v = 1; UNLOCK TABLES"],
            "breaks",
            0,
            "in batches",
        ),
        (
            &["UPDATE u SET v = 1 ORDER BY id"],
            "breaks",
            0,
            "ORDER BY would apply",
        ),
    ] {
        let (status, said) = apply_files(&server, files, &["--dry-run", "--allow", allowed]).await;
        assert!(
            status == Some(code) && said.contains(expected),
            "{files:?}: {said}"
        );
    }
    let id = submit(conn, "load.sql", load).await;
    assert!(control(conn, "WAIT FOR", id).await.contains("LOCAL"));
    assert_eq!(number(conn, "SELECT COUNT(*) FROM u").await, 3000);

    let id = submit(
        conn,
        "prepared.sql",
        "PREPARE s FROM 'UPDATE u SET v = 2 ORDER BY id'; EXECUTE s",
    )
    .await;
    control(conn, "WAIT FOR", id).await;
    assert!(
        crate::support::job::by_id(conn, id)
            .await
            .comments
            .contains("ran as one transaction")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_statements_survive_a_crash_without_their_values() {
    let mut server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, &format!("{V1}; SELECT price FROM plans WHERE id = 918273")).await;
    let (rename, deadline) = (
        ["ALTER TABLE plans RENAME COLUMN price TO cost"],
        std::time::Instant::now(),
    );
    // The statements are stored every few seconds, so each round records them for longer.
    for seconds in 1.. {
        run(
            &mut server.connect().await,
            "SELECT price FROM plans WHERE id = 918273",
        )
        .await;
        tokio::time::sleep(std::time::Duration::from_secs(4 * seconds)).await;
        server.kill();
        server.restart().await;
        let (code, said) = apply_files(&server, &rename, &["--dry-run"]).await;
        if code == Some(1) {
            assert!(
                said.contains("breaks") && said.contains("from the last") && !said.contains("918273"),
                "{said}"
            );
            break;
        }
        assert!(deadline.elapsed().as_secs() < 120, "{said}");
    }
    let conn = &mut server.connect().await;
    run(
        conn,
        "TRUNCATE performance_schema.events_statements_summary_by_digest",
    )
    .await;
    assert_eq!(apply_files(&server, &rename, &["--dry-run"]).await.0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_foreign_key_replaces_the_implicit_index_of_a_dropped_one() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let text = "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE c (p INT, CONSTRAINT a FOREIGN KEY (p) REFERENCES p (id)); \
                ALTER TABLE c DROP FOREIGN KEY a; ALTER TABLE c ADD CONSTRAINT b FOREIGN KEY (p) REFERENCES p (id); \
                ALTER TABLE c DROP FOREIGN KEY b, ADD CONSTRAINT d FOREIGN KEY (p) REFERENCES p (id); \
                ALTER TABLE c DROP FOREIGN KEY d, DROP INDEX d";
    applied(conn, "V1.sql", text).await;
    assert!(rows(conn, "SHOW INDEX FROM c").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn check_ignores_the_queries_of_a_copy() {
    let (source, target) = (Server::with_args(&["--log-bin"]).await, Server::start().await);
    let conn = &mut source.connect().await;
    run(conn, "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, unused INT); INSERT INTO shop.t SET id = 1").await;
    let (mut migrate, from) = (binary(), format!("mysql://root@{}", source.address()));
    migrate.args([
        "migrate",
        "--follow",
        "shop",
        "--from",
        &from,
        "--port",
        &target.address().port().to_string(),
    ]);
    let (code, said) = output(migrate, 300).await;
    assert_eq!(code, Some(0), "{said}");
    let rename = ["ALTER TABLE shop.t RENAME COLUMN unused TO spare"];
    let (code, said) = apply_files(&source, &rename, &["--dry-run"]).await;
    assert_eq!(code, Some(0), "{said}");
    run(conn, "SELECT unused FROM shop.t").await;
    assert_eq!(apply_files(&source, &rename, &["--dry-run"]).await.0, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn file_is_incomplete_while_it_is_being_undone() {
    let server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    run(conn, V1).await;
    let id = submit(conn, "V2.sql", "UPDATE plans SET price = 0").await;
    control(conn, "WAIT FOR", id).await;
    run(conn, "DROP TABLE plans").await;
    assert!(control(conn, "UNDO", id).await.contains("recover the table"));
    assert_eq!(history(conn).await, ["V2.sql applied"]);

    run(
        other,
        "FLASHBACK TABLE plans; BEGIN; SELECT * FROM plans FOR UPDATE",
    )
    .await;
    let observe = async {
        let is_incomplete = || async { history(&mut server.connect().await).await == ["V2.sql incomplete"] };
        wait_until(120, "the undo has begun", is_incomplete).await;
        run(other, "COMMIT").await;
    };
    assert_eq!(tokio::join!(control(conn, "UNDO", id), observe).0, "successful");
    assert!(history(conn).await.is_empty());
}
