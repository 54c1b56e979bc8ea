//! Tests that a server with default settings shows values neither in its log nor to other accounts or machines.

use mysql_async::Conn;

use crate::support::{Server, connect_as, number, refused, rows, run, value, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn log_has_no_literals_or_row_values() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    let export = format!("EXPORT QUERY 'SELECT ''secret''' TO '{}'", server.objects_uri());
    for sql in [
        "CREATE TABLE p (id INT PRIMARY KEY, card VARBINARY(99), name VARCHAR(9))",
        "INSERT INTO p VALUES (1, '', 'secret'), (2, '', 'secret')",
        "UPDATE p SET card = AES_ENCRYPT('secret', 'secret') WHERE id = 1 AND SLEEP(0.4) = 0",
        "BATCH LIMIT 1 UPDATE p SET card = AES_ENCRYPT('secret', 'secret')",
        "CREATE TABLE q SELECT AES_ENCRYPT(name, 'secret') AS name FROM p",
        "CREATE VIEW v AS SELECT SHA2(CONCAT(name, 'secret'), 256) FROM p",
        "IMPORT INTO q FROM (SELECT 'secret')",
        &export,
        "SET GLOBAL max_connections = (SELECT MAX(500) FROM p WHERE name = 'secret')",
        r#"ADMIN APPLY FILE 'one.sql' FROM "UPDATE p SET card = 'secret'""#,
        "CREATE EVENT e ON SCHEDULE AT NOW() DO INSERT INTO p (id) SELECT name FROM p",
    ] {
        run(conn, sql).await;
    }
    wait_until(60, "the event has failed", || async {
        server.log().contains("1366")
    })
    .await;
    for sql in [
        "ALTER TABLE p ADD UNIQUE (name)",
        "ALTER TABLE p MODIFY name INT",
        "KILL (SELECT MAX(999999) FROM p WHERE name = 'secret')",
        "BATCH LIMIT 1 UPDATE p SET card = name + 1",
        "IMPORT INTO p (id) FROM (SELECT name FROM p)",
    ] {
        refused(conn, sql).await;
    }
    let log = server.log();
    assert!(
        log.contains("slow statement") && log.contains("aes_encrypt"),
        "{log}"
    );
    let leaks = Vec::from_iter(log.lines().filter(|line| line.contains("secret")));
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_of_one_user_name_do_not_see_each_others_statements() {
    let server = Server::start().await;
    let root = &mut server.connect().await;
    run(root, "CREATE USER app").await;
    let first = &mut connect_as(&server, "app").await;
    run(first, "SET ilmenite_slow_statement_ms = 1").await;
    run(first, "SELECT 4111, SLEEP(0.01)").await;
    // New connections log in to the more specific account.
    run(root, "CREATE USER 'app'@'127.0.0.1'").await;
    let second = &mut connect_as(&server, "app").await;
    for (table, column) in [
        ("statements_summary", "QUERY_SAMPLE_TEXT"),
        ("slow_query", "QUERY"),
    ] {
        let count =
            format!("SELECT COUNT(*) FROM information_schema.{table} WHERE {column} LIKE 'SELECT 4111%'");
        assert_eq!(
            (number(first, &count).await, number(second, &count).await),
            (1, 0),
            "{table}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_of_an_own_connection_needs_show_view() {
    let server = Server::start().await;
    let root = &mut server.connect().await;
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(9))",
        "INSERT INTO t VALUES (1, 'a')",
        "CREATE VIEW v AS SELECT id FROM t WHERE name <> 'secret'",
        "CREATE USER app",
        "GRANT SELECT ON test.* TO app",
    ] {
        run(root, sql).await;
    }
    let (mut sleeper, observer) = (
        connect_as(&server, "app").await,
        &mut connect_as(&server, "app").await,
    );
    let explain = format!("EXPLAIN FOR CONNECTION {}", sleeper.id());
    let sleeping = tokio::spawn(async move { run(&mut sleeper, "SELECT SLEEP(600) FROM test.v").await });
    let is_running = || async { !rows(&mut server.connect().await, &explain).await.is_empty() };
    wait_until(60, "the query runs", is_running).await;
    assert_eq!(refused(observer, &explain).await, 1345);
    sleeping.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn text_of_a_change_to_data_is_hidden_from_readers_of_the_table() {
    let server = Server::start().await;
    let root = &mut server.connect().await;
    for sql in [
        "CREATE TABLE p (id INT PRIMARY KEY, card VARBINARY(99))",
        "INSERT INTO p VALUES (1, '4111')",
        "BATCH LIMIT 1 UPDATE p SET card = AES_ENCRYPT(card, 'secret')",
        "CREATE TABLE q SELECT AES_ENCRYPT(card, 'secret') AS card FROM p",
        "IMPORT INTO q FROM (SELECT AES_ENCRYPT(card, 'secret') FROM p)",
        "CREATE USER app",
        "GRANT SELECT ON test.* TO app",
    ] {
        run(root, sql).await;
    }
    let app = &mut connect_as(&server, "app").await;
    let count = "SELECT COUNT(*) FROM information_schema.ddl_jobs WHERE QUERY LIKE '%secret%'";
    assert_eq!((number(root, count).await, number(app, count).await), (3, 0));
    assert_eq!(refused(app, "FLUSH TABLES").await, 1227);
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_access_files_in_one_directory() {
    let mut server = Server::stopped(None, &[]);
    server.env_mut().clear();
    server.restart().await;
    let conn = &mut server.connect().await;
    let (dir, settings) = (server.dir().display(), server.dir().join("server.toml"));
    std::fs::write(settings, "secret").expect("the file is writable");
    run(conn, "CREATE TABLE t (line TEXT)").await;
    assert_eq!(
        refused(
            conn,
            &format!("LOAD DATA INFILE '{dir}/server.toml' INTO TABLE t")
        )
        .await,
        1290
    );
    assert_eq!(
        refused(conn, &format!("IMPORT INTO t FROM 'file://{dir}/server.toml'")).await,
        1290
    );
    run(
        conn,
        &format!("BACKUP DATABASE test TO 'file://{dir}/ilmenite-files/backup'"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_restore_can_access_the_shipped_log_outside_that_directory() {
    let archive = ilmenite_testkit::data_directory();
    let uri = format!("file://{}", archive.path().display());
    let mut server = Server::stopped(None, &["--ship-to", &uri, "--ship", "sync"]);
    server.env_mut().clear();
    server.restart().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE t SELECT 7 AS a").await;
    run(
        conn,
        &format!("RESTORE TABLE test.t TO test.u FROM '{uri}' UNTIL END"),
    )
    .await;
    assert_eq!(value(conn, "SELECT a FROM u").await, "7");
    assert_eq!(
        refused(conn, &format!("IMPORT INTO t FROM '{uri}/*'")).await,
        1290
    );
    assert_eq!(
        refused(conn, &format!("BACKUP DATABASE test TO '{uri}'")).await,
        8124
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a non-loopback IPv4 address"]
async fn root_logs_in_from_other_machines_only_with_a_password() {
    const PASSWORD: &str = "~it's\\secret";
    let own = crate::console::own_address().expect("this test needs a non-loopback IPv4 address");
    let mut server = Server::with_args(&["--host", "0.0.0.0"]).await;
    let login = |server: &Server, password: &str| {
        Conn::new(server.opts().ip_or_hostname(own.to_string()).pass(Some(password)))
    };
    let denied = login(&server, "").await.expect_err("root has no password");
    assert!(denied.to_string().contains("1045"), "{denied}");
    // The second password does not replace the first.
    for password in [PASSWORD, "another"] {
        server.stop().await;
        server.env_mut().insert("ILMENITE_ROOT_PASSWORD", password.into());
        server.restart().await;
        let conn = &mut login(&server, PASSWORD).await.expect("root has a password");
        let setting = "SELECT VALUE FROM information_schema.cluster_config WHERE `KEY` = 'root-password'";
        assert_eq!(value(conn, setting).await, "***");
    }
    assert!(!server.log().contains("secret"));
}
