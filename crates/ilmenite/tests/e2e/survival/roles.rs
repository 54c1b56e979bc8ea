//! Tests roles, column privileges, dynamic privileges and account options.

use mysql_async::prelude::Queryable;

use crate::support::cluster::StoreProcess;
use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, code, connect_as, refused, rows, run, value, wait_until};

async fn all(conn: &mut mysql_async::Conn, statements: &[&str]) {
    for statement in statements {
        run(conn, statement).await;
    }
}

async fn grants(conn: &mut mysql_async::Conn, text: &str) -> Vec<String> {
    let rows = rows(conn, text).await.into_iter();
    rows.map(|mut row| row.remove(0)).collect()
}

/// Changes to a session's roles, including nested roles, take effect at its next statement. Guards against a
/// revoked role staying active.
#[tokio::test(flavor = "multi_thread")]
async fn roles_apply_only_while_active_and_granted() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    all(
        &mut root,
        &[
            "CREATE TABLE t (a INT)",
            "CREATE ROLE reader, writer, 'both'@'%'",
            "CREATE ROLE IF NOT EXISTS reader",
            "GRANT SELECT ON test.* TO reader",
            "GRANT INSERT ON test.t TO writer",
            "GRANT reader, writer TO 'both'",
            "CREATE USER u, chief",
            "GRANT `both` TO u, chief WITH ADMIN OPTION",
        ],
    )
    .await;
    assert_eq!(refused(&mut root, "CREATE ROLE reader").await, 1396);
    let mut u = connect_as(&server, "u").await;
    assert_eq!(value(&mut u, "SELECT CURRENT_ROLE()").await, "NONE");
    assert_eq!(refused(&mut u, "SELECT * FROM test.t").await, 1142);
    assert_eq!(refused(&mut u, "SET ROLE reader").await, 3530);
    run(&mut u, "SET ROLE `both`").await;
    assert_eq!(value(&mut u, "SELECT CURRENT_ROLE()").await, "`both`@`%`");
    let prepared = u.prep("SELECT * FROM test.t").await.expect("prepared");
    run(&mut u, "INSERT INTO test.t VALUES (1)").await;
    assert_eq!(
        grants(&mut u, "SHOW GRANTS").await,
        [
            "GRANT USAGE ON *.* TO `u`@`%`",
            "GRANT SELECT ON `test`.* TO `u`@`%`",
            "GRANT INSERT ON `test`.`t` TO `u`@`%`",
            "GRANT `both`@`%` TO `u`@`%` WITH ADMIN OPTION",
        ]
    );
    assert_eq!(grants(&mut u, "SHOW GRANTS FOR u").await.len(), 2);
    assert_eq!(grants(&mut root, "SHOW GRANTS FOR u USING `both`").await.len(), 4);

    // Revoke a nested role first, and then the role itself.
    run(&mut root, "REVOKE reader FROM `both`").await;
    assert_eq!(refused(&mut u, "SELECT * FROM test.t").await, 1142);
    let executed = u.exec_drop(&prepared, ()).await;
    assert!(executed.is_err_and(|e| e.to_string().contains("1142")));
    run(&mut u, "INSERT INTO test.t VALUES (1)").await;
    run(&mut root, "REVOKE `both` FROM u").await;
    assert_eq!(refused(&mut u, "INSERT INTO test.t VALUES (1)").await, 1142);
    assert_eq!(value(&mut u, "SELECT CURRENT_ROLE()").await, "NONE");

    // WITH ADMIN OPTION allows granting that role, but no other.
    let mut chief = connect_as(&server, "chief").await;
    run(&mut chief, "GRANT `both` TO u").await;
    assert_eq!(refused(&mut chief, "GRANT reader TO u").await, 1227);
    assert_eq!(refused(&mut u, "GRANT `both` TO chief").await, 1227);

    run(&mut u, "SET ROLE ALL").await;
    run(&mut root, "DROP ROLE `both`").await;
    assert_eq!(refused(&mut u, "INSERT INTO test.t VALUES (1)").await, 1142);
    assert_eq!(grants(&mut root, "SHOW GRANTS FOR u").await.len(), 1);
}

/// Checks that a login activates the default and mandatory roles, and that a revoked role does not remain a
/// default role.
#[tokio::test(flavor = "multi_thread")]
async fn a_login_begins_with_default_and_mandatory_roles() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    all(
        &mut root,
        &[
            "CREATE TABLE t (a INT)",
            "CREATE ROLE reader, everyone",
            "GRANT SELECT ON test.t TO reader",
            "GRANT INSERT ON test.t TO everyone",
            "CREATE USER u DEFAULT ROLE reader",
            "CREATE USER v",
            "GRANT reader TO v",
        ],
    )
    .await;
    let active = "SELECT CURRENT_ROLE()";
    assert_eq!(
        value(&mut connect_as(&server, "u").await, active).await,
        "`reader`@`%`"
    );
    assert_eq!(value(&mut connect_as(&server, "v").await, active).await, "NONE");
    assert_eq!(refused(&mut root, "SET DEFAULT ROLE everyone TO v").await, 3530);
    run(&mut root, "SET DEFAULT ROLE ALL TO v").await;
    run(&mut root, "ALTER USER u DEFAULT ROLE NONE").await;
    let mut v = connect_as(&server, "v").await;
    assert_eq!(value(&mut v, active).await, "`reader`@`%`");
    run(&mut v, "SET ROLE NONE").await;
    run(&mut v, "SET ROLE DEFAULT").await;
    run(&mut v, "SELECT * FROM test.t").await;
    // A role that is revoked and granted again is no longer a default role.
    all(&mut root, &["REVOKE reader FROM v", "GRANT reader TO v"]).await;
    assert_eq!(value(&mut connect_as(&server, "v").await, active).await, "NONE");

    run(&mut root, "SET GLOBAL mandatory_roles = '`everyone`@`%`,later'").await;
    assert_eq!(
        refused(&mut root, "SET GLOBAL mandatory_roles = 'a b'").await,
        1231
    );
    run(&mut v, "SET ROLE ALL EXCEPT reader").await;
    assert_eq!(value(&mut v, active).await, "`everyone`@`%`");
    run(&mut v, "INSERT INTO test.t VALUES (1)").await;
    assert_eq!(refused(&mut root, "DROP ROLE everyone").await, 3628);
    assert_eq!(refused(&mut root, "REVOKE everyone FROM v").await, 3628);
    run(&mut root, "SET GLOBAL activate_all_roles_on_login = ON").await;
    let mut u = connect_as(&server, "u").await;
    assert_eq!(value(&mut u, active).await, "`reader`@`%`,`everyone`@`%`");
    run(&mut root, "SET GLOBAL mandatory_roles = ''").await;
    assert_eq!(refused(&mut v, "INSERT INTO test.t VALUES (1)").await, 1142);
    run(&mut root, "DROP ROLE everyone").await;
}

/// Role grants cannot form cycles or be used to escalate privileges.
#[tokio::test(flavor = "multi_thread")]
async fn roles_allow_neither_cycles_nor_privilege_escalation() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    all(
        &mut root,
        &[
            "CREATE ROLE a, b, c, boss",
            "GRANT a TO b",
            "GRANT b TO c",
            "GRANT ALL PRIVILEGES ON *.* TO boss WITH GRANT OPTION",
            "CREATE USER clerk, friend",
            "GRANT boss TO friend",
            "GRANT CREATE USER, ROLE_ADMIN ON *.* TO clerk",
        ],
    )
    .await;
    let (number, text) = code(&mut root, "GRANT c TO a").await;
    assert_eq!(number, 4027);
    assert!(
        text.contains("`a`@`%` is directly or indirectly granted to the role `c`@`%`"),
        "{text}"
    );
    assert_eq!(refused(&mut root, "GRANT a TO a").await, 4027);
    assert_eq!(refused(&mut root, "GRANT nobody TO a").await, 3523);
    assert_eq!(refused(&mut root, "RENAME USER a TO d").await, 3532);

    let mut clerk = connect_as(&server, "clerk").await;
    for text in [
        "GRANT boss TO clerk",
        "GRANT root TO clerk",
        "CREATE USER x DEFAULT ROLE boss",
        // A user must not alter a more privileged account, even if that account holds its privileges only
        // through a role.
        "ALTER USER friend IDENTIFIED BY 'x'",
        "DROP ROLE boss",
    ] {
        assert_eq!(refused(&mut clerk, text).await, 1227, "{text}");
    }
    run(&mut clerk, "GRANT c TO clerk").await;
    // The last administrator cannot be dropped. A user with the all-powerful role `boss` counts as an
    // administrator, so root can be dropped, but then that role cannot.
    run(&mut root, "DROP USER clerk").await;
    assert_eq!(refused(&mut root, "SET ROLE boss").await, 3530);
    let mut friend = connect_as(&server, "friend").await;
    run(&mut friend, "SET ROLE boss").await;
    run(&mut friend, "DROP USER root").await;
    assert_eq!(refused(&mut friend, "DROP ROLE boss").await, 1396);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_role_takes_effect_on_all_nodes() {
    let store = StoreProcess::start(&[]).await;
    let (first, second) = (
        Server::on(Some(store.url()), &[]).await,
        Server::on(Some(store.url()), &[]).await,
    );
    let mut root = first.connect().await;
    all(
        &mut root,
        &[
            "CREATE TABLE t (a INT)",
            "CREATE ROLE reader",
            "GRANT SELECT ON test.t TO reader",
            "CREATE USER u DEFAULT ROLE reader",
        ],
    )
    .await;
    wait_until(60, "the other node knows the user", async || {
        let mut there = second.connect().await;
        value(&mut there, "SELECT COUNT(*) FROM mysql.role_edges").await == "1"
    })
    .await;
    let mut there = connect_as(&second, "u").await;
    run(&mut there, "SELECT * FROM test.t").await;
    run(&mut root, "REVOKE reader FROM u").await;
    wait_until(60, "the role is gone there", async || {
        let mut root = second.connect().await;
        value(&mut root, "SELECT COUNT(*) FROM mysql.role_edges").await == "0"
    })
    .await;
    assert_eq!(refused(&mut there, "SELECT * FROM test.t").await, 1142);
}

#[tokio::test(flavor = "multi_thread")]
async fn column_privileges_cover_only_their_columns() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    all(
        &mut root,
        &[
            "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(9), secret INT)",
            "CREATE TABLE o (id INT)",
            "INSERT INTO t VALUES (1, 'a', 42)",
            "CREATE USER u",
            "GRANT SELECT (id, name), INSERT (id, name), UPDATE (name) ON test.t TO u",
            "GRANT SELECT ON test.o TO u",
        ],
    )
    .await;
    let mut u = connect_as(&server, "u").await;
    run(&mut u, "USE test").await;
    for text in [
        "SELECT id, name FROM t WHERE id = 1 ORDER BY name",
        "SELECT COUNT(*) FROM t",
        "INSERT INTO t (id, name) VALUES (2, 'b')",
        "UPDATE t SET name = 'c' WHERE id = 2",
        "INSERT INTO t (id) VALUES (2) ON DUPLICATE KEY UPDATE name = 'd'",
        "SELECT o.id FROM o JOIN t USING (id)",
    ] {
        run(&mut u, text).await;
    }
    for text in [
        "SELECT secret FROM t",
        "SELECT id FROM t WHERE secret = 42",
        "SELECT id FROM t ORDER BY secret",
        "SELECT COUNT(*) FROM t GROUP BY secret",
        "SELECT MAX(secret) FROM t",
        "SELECT o.id FROM o JOIN t ON o.id = t.secret",
        "SELECT * FROM o WHERE EXISTS (SELECT 1 FROM t WHERE t.secret = o.id)",
        "SELECT (SELECT 1 FROM o WHERE o.id = t.secret) FROM t",
        "SELECT x.s FROM (SELECT secret s FROM t) x",
        "WITH x AS (SELECT secret FROM t) SELECT 1 FROM x",
        "INSERT INTO t (id, secret) VALUES (3, 1)",
        "UPDATE t SET secret = 1",
        "UPDATE t SET name = secret",
        "UPDATE t SET name = 'x' WHERE secret = 42",
        "INSERT INTO t (id) VALUES (1) ON DUPLICATE KEY UPDATE secret = 1",
        "INSERT INTO t (id) VALUES (1) ON DUPLICATE KEY UPDATE name = secret",
    ] {
        assert_eq!(refused(&mut u, text).await, 1143, "{text}");
    }
    for text in [
        "SELECT * FROM t",
        "SELECT t.* FROM t",
        "TABLE t",
        "DELETE FROM t",
        "INSERT INTO t VALUES (3, 'c', 1)",
    ] {
        assert_eq!(refused(&mut u, text).await, 1142, "{text}");
    }
    let shown = rows(&mut u, "SHOW COLUMNS FROM t").await;
    assert_eq!(shown.len(), 2, "{shown:?}");
    assert_eq!(
        grants(&mut u, "SHOW GRANTS").await[1..],
        [
            "GRANT SELECT ON `test`.`o` TO `u`@`%`",
            "GRANT SELECT (`id`, `name`), INSERT (`id`, `name`), UPDATE (`name`) ON `test`.`t` TO `u`@`%`",
        ]
    );
    let listed = "SELECT COUNT(*) FROM information_schema.column_privileges";
    assert_eq!(value(&mut u, listed).await, "5");

    run(&mut root, "REVOKE SELECT (name) ON test.t FROM u").await;
    assert_eq!(refused(&mut u, "SELECT name FROM t").await, 1143);
    run(&mut root, "REVOKE SELECT ON test.t FROM u").await;
    assert_eq!(refused(&mut u, "SELECT id FROM t").await, 1142);
    for (text, expected) in [
        ("GRANT SELECT (nope) ON test.t TO u", 1054),
        ("GRANT DELETE (id) ON test.t TO u", 1221),
        ("GRANT SELECT (id) ON test.* TO u", 1144),
    ] {
        assert_eq!(refused(&mut root, text).await, expected, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_privileges_can_be_granted_individually() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    all(
        &mut root,
        &[
            "CREATE USER setter, killer, plain",
            "GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO setter WITH GRANT OPTION",
            "GRANT CONNECTION_ADMIN ON *.* TO killer",
        ],
    )
    .await;
    assert_eq!(
        refused(&mut root, "GRANT NO_SUCH_ADMIN ON *.* TO plain").await,
        3929
    );
    assert_eq!(
        refused(&mut root, "GRANT ROLE_ADMIN ON test.* TO plain").await,
        1221
    );
    let mut setter = connect_as(&server, "setter").await;
    let mut killer = connect_as(&server, "killer").await;
    let mut plain = connect_as(&server, "plain").await;
    let set = "SET GLOBAL max_execution_time = 0";
    run(&mut setter, set).await;
    assert_eq!(refused(&mut killer, set).await, 1227);
    let id = value(&mut plain, "SELECT CONNECTION_ID()").await;
    assert_eq!(refused(&mut setter, &format!("KILL {id}")).await, 1095);
    run(&mut killer, &format!("KILL {id}")).await;

    // GRANT OPTION on a dynamic privilege applies only to that privilege.
    run(&mut setter, "GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO plain").await;
    assert_eq!(refused(&mut setter, "GRANT USAGE ON *.* TO plain").await, 1045);
    assert_eq!(
        refused(&mut killer, "GRANT CONNECTION_ADMIN ON *.* TO plain").await,
        1227
    );
    assert_eq!(
        grants(&mut root, "SHOW GRANTS FOR setter").await,
        [
            "GRANT USAGE ON *.* TO `setter`@`%`",
            "GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO `setter`@`%` WITH GRANT OPTION",
        ]
    );
    run(&mut root, "REVOKE SYSTEM_VARIABLES_ADMIN ON *.* FROM setter").await;
    assert_eq!(refused(&mut setter, set).await, 1227);
}

/// The capability flag CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS.
const CHANGES_EXPIRED_PASSWORD: u32 = 1 << 22;

#[tokio::test(flavor = "multi_thread")]
async fn expired_password_must_be_changed_before_other_statements() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(
        &mut root,
        "CREATE USER u IDENTIFIED WITH mysql_native_password PASSWORD EXPIRE",
    )
    .await;
    let (_, refusal) = RawMysqlClient::log_in(server.address(), "u", 0).await;
    assert_eq!(refusal[..3], [0xff, 70, 7], "1862: {refusal:?}");
    let (mut raw, answer) = RawMysqlClient::log_in(server.address(), "u", CHANGES_EXPIRED_PASSWORD).await;
    assert_eq!(answer[0], 0, "{answer:?}");
    for text in [
        "SELECT 1",
        "SET autocommit = 1",
        "ALTER USER root IDENTIFIED BY 'x'",
        "SET PASSWORD FOR root = 'x'",
    ] {
        assert_eq!(raw.query(text).await, 1820, "{text}");
    }
    assert_eq!(raw.query("ALTER USER USER() IDENTIFIED BY ''").await, 0);
    assert_eq!(raw.query("DO 1").await, 0);
    run(&mut connect_as(&server, "u").await, "SELECT 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn account_is_locked_after_failed_login_attempts() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(
        &mut root,
        "CREATE USER u IDENTIFIED BY 'right' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 3",
    )
    .await;
    let log_in = async |password: &str| {
        let opts = server
            .opts()
            .user(Some("u"))
            .pass(Some(password))
            .db_name(None::<&str>);
        match mysql_async::Conn::new(opts).await {
            Ok(_) => 0,
            Err(mysql_async::Error::Server(e)) => e.code,
            Err(e) => panic!("{e}"),
        }
    };
    for (password, expected) in [
        ("wrong", 1045),
        ("right", 0),
        ("wrong", 1045),
        ("wrong", 3955),
        ("right", 3955),
    ] {
        assert_eq!(log_in(password).await, expected, "{password}");
    }
    run(&mut root, "ALTER USER u ACCOUNT UNLOCK").await;
    assert_eq!(log_in("right").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn account_options_and_attributes_are_stored_and_shown() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(
        &mut root,
        "CREATE USER u PASSWORD EXPIRE INTERVAL 90 DAY FAILED_LOGIN_ATTEMPTS 4 PASSWORD_LOCK_TIME UNBOUNDED \
         ATTRIBUTE '{\"team\": \"a\", \"floor\": 2}'",
    )
    .await;
    run(&mut root, "ALTER USER u COMMENT 'on leave'").await;
    run(&mut root, "ALTER USER u ATTRIBUTE '{\"floor\": null}'").await;
    assert_eq!(refused(&mut root, "ALTER USER u ATTRIBUTE '[1]'").await, 3982);
    let attribute = r#"{"team": "a", "comment": "on leave"}"#;
    let shown = value(&mut root, "SHOW CREATE USER u").await;
    for part in [
        "PASSWORD EXPIRE INTERVAL 90 DAY",
        "FAILED_LOGIN_ATTEMPTS 4 PASSWORD_LOCK_TIME UNBOUNDED",
        &format!("ATTRIBUTE '{attribute}'"),
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    let listed = "SELECT attribute FROM information_schema.user_attributes WHERE user = 'u'";
    assert_eq!(value(&mut root, listed).await, attribute);
    // The output of SHOW CREATE USER recreates the same account.
    run(&mut root, "DROP USER u").await;
    run(&mut root, &shown).await;
    assert_eq!(value(&mut root, "SHOW CREATE USER u").await, shown);
    for text in [
        "ALTER USER u PASSWORD HISTORY 3",
        "ALTER USER u WITH MAX_QUERIES_PER_HOUR 5",
    ] {
        assert_eq!(refused(&mut root, text).await, 1235, "{text}");
    }
}
