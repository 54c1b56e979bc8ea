//! Tests accounts and privileges.

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;

use crate::support::cluster::StoreProcess;
use crate::support::{Server, connect_as, number, refused, rows, run, wait_until};

/// Guards against REVOKE, DROP USER and ACCOUNT LOCK having no effect on open connections.
#[tokio::test(flavor = "multi_thread")]
async fn account_changes_apply_to_open_connections() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT)").await;
    for user in ["granted", "dropped", "locked"] {
        run(&mut root, &format!("CREATE USER {user}")).await;
        run(&mut root, &format!("GRANT SELECT ON test.* TO {user}")).await;
    }
    let mut granted = connect_as(&server, "granted").await;
    let mut dropped = connect_as(&server, "dropped").await;
    let mut locked = connect_as(&server, "locked").await;
    let prepared = granted.prep("SELECT * FROM test.t").await.expect("prepared");
    for conn in [&mut granted, &mut dropped, &mut locked] {
        run(conn, "SELECT * FROM test.t").await;
    }
    run(&mut root, "REVOKE SELECT ON test.* FROM granted").await;
    run(&mut root, "DROP USER dropped").await;
    run(&mut root, "ALTER USER locked ACCOUNT LOCK").await;
    assert_eq!(refused(&mut granted, "SELECT * FROM test.t").await, 1142);
    let executed = granted.exec_drop(&prepared, ()).await;
    assert!(executed.is_err_and(|e| e.to_string().contains("1142")));
    run(&mut root, "GRANT SELECT ON test.t TO granted").await;
    run(&mut granted, "SELECT * FROM test.t").await;
    for conn in [&mut dropped, &mut locked] {
        assert_eq!(refused(conn, "SELECT 1").await, 1045);
        assert!(
            conn.query_drop("SELECT 1").await.is_err(),
            "the connection has ended"
        );
    }
}

/// Guards against using the CREATE USER privilege to take over or drop an administrator account.
#[tokio::test(flavor = "multi_thread")]
async fn more_privileged_accounts_and_the_last_administrator_are_protected() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER clerk, other").await;
    run(&mut root, "GRANT CREATE USER ON *.* TO clerk").await;
    let mut clerk = connect_as(&server, "clerk").await;
    for text in [
        "ALTER USER root IDENTIFIED BY 'x'",
        "SET PASSWORD FOR root = 'x'",
        "ALTER USER root ACCOUNT LOCK",
        "DROP USER root",
        "RENAME USER root TO toor",
    ] {
        assert_eq!(refused(&mut clerk, text).await, 1227, "{text}");
    }
    run(&mut clerk, "ALTER USER other IDENTIFIED BY 'x'").await;
    run(&mut clerk, "DROP USER other").await;
    for text in [
        "DROP USER root",
        "ALTER USER root ACCOUNT LOCK",
        "REVOKE ALL PRIVILEGES, GRANT OPTION FROM root",
        "REVOKE CREATE USER ON *.* FROM root",
    ] {
        assert_eq!(refused(&mut root, text).await, 1396, "{text}");
    }
    run(&mut root, "CREATE USER second").await;
    run(
        &mut root,
        "GRANT ALL PRIVILEGES ON *.* TO second WITH GRANT OPTION",
    )
    .await;
    run(&mut root, "RENAME USER root TO first").await;
}

/// Guards against `'a'@'b@%'` and `'a@b'@'%'` being stored as one account, and against wildcards in a grant's
/// database name being taken literally.
#[tokio::test(flavor = "multi_thread")]
async fn account_names_are_unambiguous_and_grants_support_wildcards() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(
        &mut root,
        "CREATE USER 'a'@'b@%' IDENTIFIED BY 'one', 'a@b'@'%' IDENTIFIED BY 'two'",
    )
    .await;
    let count = number(&mut root, "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'a%'").await;
    assert_eq!(count, 2);
    run(&mut root, "DROP USER 'a@b'@'%'").await;
    let count = number(&mut root, "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'a%'").await;
    assert_eq!(count, 1);

    run(&mut root, "CREATE USER shopper").await;
    for database in ["shop", "shed", "other", "s_x", "sax"] {
        run(&mut root, &format!("CREATE DATABASE {database}")).await;
        run(&mut root, &format!("CREATE TABLE {database}.t (a INT)")).await;
    }
    run(&mut root, "GRANT SELECT ON `sh%`.* TO shopper").await;
    run(&mut root, r"GRANT SELECT ON `s\_x`.* TO shopper").await;
    let mut shopper = connect_as(&server, "shopper").await;
    for database in ["shop", "shed", "s_x"] {
        run(&mut shopper, &format!("SELECT * FROM {database}.t")).await;
    }
    for database in ["other", "sax"] {
        assert_eq!(
            refused(&mut shopper, &format!("SELECT * FROM {database}.t")).await,
            1142
        );
    }
}

/// UPDATE and DELETE need the SELECT privilege only if they read columns.
#[tokio::test(flavor = "multi_thread")]
async fn unconditional_update_and_delete_need_no_select_privilege() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT, b INT)").await;
    run(&mut root, "CREATE USER writer").await;
    run(&mut root, "GRANT UPDATE, DELETE ON test.t TO writer").await;
    let mut writer = connect_as(&server, "writer").await;
    run(&mut writer, "UPDATE test.t SET a = 1").await;
    run(&mut writer, "DELETE FROM test.t").await;
    for text in [
        "UPDATE test.t SET a = b",
        "UPDATE test.t SET a = 1 WHERE b = 1",
        "UPDATE test.t SET a = 1 ORDER BY b",
        "DELETE FROM test.t WHERE a = 1",
        "SELECT * FROM test.t",
    ] {
        assert_eq!(refused(&mut writer, text).await, 1142, "{text}");
    }
}

/// `--init-file` can create accounts even if root no longer exists.
#[tokio::test(flavor = "multi_thread")]
async fn init_file_works_without_an_existing_account() {
    let dir = data_directory();
    let init = dir.path().join("init.sql");
    std::fs::write(&init, "DO 1").expect("written");
    let mut server = Server::with_args(&["--init-file", &init.display().to_string()]).await;
    run(
        &mut server.connect().await,
        "ALTER USER root IDENTIFIED BY 'forgotten'; RENAME USER root TO gone",
    )
    .await;
    server.stop().await;
    let text = "CREATE USER spare; CREATE ROLE boss; GRANT ALL ON *.* TO boss; GRANT boss TO spare";
    std::fs::write(&init, text).expect("written");
    server.restart().await;
    let mut spare = connect_as(&server, "spare").await;
    run(&mut spare, "SET ROLE boss").await;
    run(&mut spare, "CREATE DATABASE mine").await;
}

/// Concurrent GRANTs on two nodes update the same account, and no update may be lost.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_grants_are_not_lost() {
    let store = StoreProcess::start(&[]).await;
    let nodes = [
        Server::on(Some(store.url()), &[]).await,
        Server::on(Some(store.url()), &[]).await,
    ];
    let mut root = nodes[0].connect().await;
    run(&mut root, "CREATE USER u").await;
    wait_until(60, "the other node knows the user", async || {
        let mut there = nodes[1].connect().await;
        number(&mut there, "SELECT COUNT(*) FROM mysql.user WHERE user = 'u'").await == 1
    })
    .await;
    let granting = (0..12).map(|i| {
        let node = &nodes[i % 2];
        async move {
            let mut conn = node.connect().await;
            run(&mut conn, &format!("GRANT SELECT ON d{i}.* TO u")).await;
        }
    });
    futures::future::join_all(granting).await;
    wait_until(60, "all grants are there", async || {
        let mut root = nodes[0].connect().await;
        rows(&mut root, "SHOW GRANTS FOR u").await.len() == 13
    })
    .await;
}
