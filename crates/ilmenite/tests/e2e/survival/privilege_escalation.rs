//! Regression tests for privilege escalation and information leaks. MySQL 8.0 rejects these statements too,
//! where it supports them.

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;

use crate::support::{Server, connect_as, refused, rows, run, wait_until};

const SCHEMA: [&str; 9] = [
    "CREATE DATABASE mine",
    "CREATE TABLE s (id INT PRIMARY KEY, secret VARCHAR(20) DEFAULT 'hidden', n INT, KEY (secret))",
    "INSERT INTO s VALUES (1, 'one', 5), (2, 'two', 6)",
    "CREATE VIEW narrow AS SELECT id, n FROM s",
    "CREATE VIEW few AS SELECT id, secret FROM s WHERE n = 5",
    "CREATE SQL SECURITY INVOKER VIEW mine.invoked AS SELECT * FROM test.s",
    "CREATE SQL SECURITY INVOKER VIEW mine.nested AS SELECT * FROM mine.invoked",
    "CREATE TABLE mine.p LIKE s",
    "ALTER TABLE mine.p PARTITION BY HASH (id) PARTITIONS 1",
];

const SHADOW: &str = "CREATE TEMPORARY TABLE test.s (a INT)";

/// A test case: the privileges granted in addition to ALL on `mine`, a statement that must succeed, and the
/// statements that must then fail, with their error codes.
type Case = (&'static str, &'static str, &'static [(&'static str, u16)]);

const CASES: [Case; 9] = [
    (
        "CREATE TEMPORARY TABLES ON test.*",
        SHADOW,
        &[
            ("RENAME TABLE test.s TO mine.x", 1142),
            ("ALTER TABLE mine.p EXCHANGE PARTITION p0 WITH TABLE test.s", 1142),
            ("CREATE OR REPLACE VIEW test.s AS SELECT 1", 1142),
            ("DROP VIEW test.s", 1142),
            ("CREATE TABLE test.s (a INT)", 1142),
            ("ALTER TABLE mine.p RENAME TO test.s", 1142),
            ("ALTER TABLE test.s RENAME TO mysql.user", 1044),
            ("SELECT * FROM mine.invoked", 1356),
            ("SELECT * FROM mine.nested", 1356),
            ("DELETE FROM mine.invoked", 1356),
        ],
    ),
    (
        "CREATE TEMPORARY TABLES ON mysql.*",
        "CREATE TEMPORARY TABLE mysql.user (a INT)",
        &[("SELECT * FROM mysql.user", 1142)],
    ),
    (
        "SELECT, INSERT, UPDATE ON test.narrow",
        "SELECT * FROM test.narrow",
        &[
            (
                "INSERT test.narrow VALUES (1, 0) ON DUPLICATE KEY UPDATE n = LENGTH(``)",
                1054,
            ),
            (
                "INSERT test.narrow VALUES (1, 0) ON DUPLICATE KEY UPDATE `` = 'x'",
                1054,
            ),
            ("EXPLAIN SELECT * FROM test.narrow", 1345),
        ],
    ),
    (
        "SELECT, INSERT ON test.s",
        "SELECT * FROM test.s FOR SHARE",
        &[
            ("REPLACE mine.invoked VALUES (1, 'gone', 1)", 1142),
            ("SELECT * FROM test.s FOR UPDATE", 1142),
            (
                "CREATE TABLE mine.c (a VARCHAR(20), FOREIGN KEY (a) REFERENCES test.s (secret))",
                1142,
            ),
            (
                "ALTER TABLE mine.p ADD FOREIGN KEY (secret) REFERENCES test.s (secret)",
                1142,
            ),
        ],
    ),
    (
        "SELECT (id) ON test.s",
        "SELECT id FROM test.s",
        &[
            ("SHOW CREATE TABLE test.s", 1142),
            ("SELECT DEFAULT(secret) FROM test.s", 1143),
            ("CHECK TABLE test.nothing", 1142),
        ],
    ),
    (
        "SELECT ON test.s",
        "CHECK TABLE test.s",
        &[
            ("ANALYZE TABLE test.s", 1142),
            ("ALTER VIEW mine.nested AS SELECT 1", 1227),
        ],
    ),
    (
        "INSERT, INDEX ON test.s",
        "EXPLAIN CREATE INDEX z ON test.s (n)",
        &[
            ("SHOW TABLE test.s REGIONS", 1142),
            ("EXPLAIN CREATE INDEX z ON test.s (n) WHERE secret = 'one'", 1142),
        ],
    ),
    (
        "SELECT, GRANT OPTION ON `t_`.*",
        "GRANT SELECT ON tx.* TO u",
        &[("GRANT SELECT ON `t%`.* TO u", 1044)],
    ),
    (
        "SELECT, GRANT OPTION ON `te\\_t`.*",
        "GRANT SELECT ON `te\\_t`.* TO u",
        &[("GRANT SELECT ON te_t.* TO u", 1044)],
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_bypasses_a_missing_privilege() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for text in SCHEMA {
        run(&mut root, text).await;
    }
    let mut with = async |granted: &str| {
        for text in [
            "DROP USER IF EXISTS u",
            "CREATE USER u",
            "GRANT ALL ON mine.* TO u",
        ] {
            run(&mut root, text).await;
        }
        run(&mut root, &format!("GRANT {granted} TO u")).await;
        connect_as(&server, "u").await
    };
    for (granted, allowed, others) in CASES {
        let mut user = with(granted).await;
        run(&mut user, allowed).await;
        for (text, number) in others {
            assert_eq!(refused(&mut user, text).await, *number, "{text}");
        }
    }
    let mut user = with("CREATE TEMPORARY TABLES ON test.*").await;
    run(&mut user, SHADOW).await;
    run(&mut user, "CREATE TABLE mine.copy LIKE test.s").await;
    assert_eq!(rows(&mut user, "SHOW COLUMNS FROM mine.copy").await.len(), 1);
    let mut user = with("SELECT ON test.few").await;
    run(&mut user, "SELECT * FROM test.few WHERE secret + 0").await;
    let warnings = format!("{:?}", rows(&mut user, "SHOW WARNINGS").await);
    assert!(
        warnings.contains("one") && !warnings.contains("two"),
        "{warnings}"
    );
    run(
        &mut with("ALTER ON test.s").await,
        "ALTER TABLE test.s ADD INDEX (n)",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_list_hides_other_users_values_and_statements() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for text in [
        "CREATE TABLE t (id INT, secret VARCHAR(20))",
        "INSERT INTO t VALUES (1, 'hunter2'), (2, 'hunter2')",
        "CREATE USER u",
        "GRANT SELECT (id), ALTER ON t TO u",
    ] {
        run(&mut root, text).await;
    }
    assert_eq!(
        refused(&mut root, "ALTER TABLE t ADD UNIQUE (secret)").await,
        1062
    );
    run(&mut root, "BEGIN").await;
    run(&mut root, "UPDATE t SET id = 3 WHERE secret = 'hunter2'").await;
    let mut user = connect_as(&server, "u").await;
    run(&mut user, "SET ilmenite_ddl_async = ON").await;
    run(&mut user, "ALTER TABLE test.t ADD c INT").await;
    let jobs = "SELECT error, comments, blocked_by FROM information_schema.ddl_jobs";
    wait_until(60, "the job is blocked", || async {
        let shown = rows(&mut server.connect().await, jobs).await;
        format!("{shown:?}").contains("blocked by")
    })
    .await;
    let shown = format!("{:?}", rows(&mut user, jobs).await);
    assert!(shown.contains("another user"), "{shown}");
    assert!(!shown.contains("hunter2"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_and_restore_privileges_do_not_allow_escalation() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let backup = data_directory();
    let backup = format!("'file://{}'", backup.path().display());
    for text in [
        "CREATE DATABASE mine",
        "CREATE SEQUENCE s",
        "CREATE TABLE mine.t (a TEXT, b BIGINT DEFAULT (NEXTVAL(test.s)))",
        "CREATE VIEW mine.v AS SELECT 1",
        &format!("BACKUP DATABASE mine TO {backup}"),
        "CREATE USER u",
        "GRANT ALL ON mine.* TO u",
        "GRANT FILE, RESTORE_ADMIN ON *.* TO u",
    ] {
        run(&mut root, text).await;
    }
    let own = &rows(&mut root, "SELECT @@datadir").await[0][0];
    let mut user = connect_as(&server, "u").await;
    for (text, number) in [
        (format!("RESTORE TABLE mine.v TO mine.w FROM {backup}"), 1227),
        (format!("RESTORE TABLE mine.t TO sys.t FROM {backup}"), 1044),
        (
            format!("LOAD DATA INFILE '{own}/any' INTO TABLE mine.t (a)"),
            1290,
        ),
        (
            "LOAD DATA INFILE '/proc/self/environ' INTO TABLE mine.t (a)".into(),
            1290,
        ),
        ("IMPORT INTO mine.t (a) FROM (SELECT 1)".into(), 1142),
    ] {
        assert_eq!(refused(&mut user, &text).await, number, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn account_tables_obey_view_privileges_and_changes_apply_in_order() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for text in [
        "CREATE TABLE t (a INT, b INT DEFAULT 4711)",
        "CREATE TABLE mysql.own (a INT)",
        "CREATE VIEW names AS SELECT user FROM mysql.user WHERE user <> 'hidden'",
        "CREATE USER u, v, w, net, net@'127.0.0.0/8' IDENTIFIED BY 'x', far, far@'10.0.0.0/255.0.0.0' IDENTIFIED BY 'x'",
        "GRANT ALL ON mine.* TO u",
        "CREATE DATABASE mine",
        "GRANT SELECT ON names TO u",
        "GRANT SELECT (a) ON t TO u",
        "GRANT SELECT ON mysql.db TO u",
        "GRANT SELECT (user) ON mysql.user TO u",
        "CREATE TABLE mine.own (a TEXT)",
        "CREATE SEQUENCE s",
        "CREATE DEFINER = u VIEW mine.moves AS SELECT SETVAL(test.s, 9)",
        "ALTER USER w IDENTIFIED BY 'x'",
        "ALTER USER w IDENTIFIED WITH mysql_native_password, w ACCOUNT UNLOCK",
        "GRANT DROP ROLE ON *.* TO u",
        "RENAME USER v TO x, w TO v, x TO w",
    ] {
        run(&mut root, text).await;
    }
    for text in [
        "RENAME USER root TO x, v TO x",
        "RENAME USER v TO x, v TO y",
        "CREATE USER x, x",
    ] {
        assert_eq!(refused(&mut root, text).await, 1396, "{text}");
    }
    let mut user = connect_as(&server, "u").await;
    assert_eq!(
        rows(&mut user, "SELECT * FROM test.names WHERE user = 'w'")
            .await
            .len(),
        1
    );
    let jobs = format!(
        "{:?}",
        rows(&mut user, "SELECT query FROM information_schema.ddl_jobs").await
    );
    assert!(!jobs.contains("hidden") && !jobs.contains("4711"), "{jobs}");
    run(&mut user, "PREPARE p FROM 'SELECT * FROM mysql.db'").await;
    run(&mut user, "EXECUTE p").await;
    for (text, number) in [
        (
            "CREATE VIEW mine.v AS SELECT authentication_string FROM mysql.user",
            1142,
        ),
        ("SELECT * FROM mysql.own", 1142),
        ("SELECT authentication_string FROM mysql.user", 1142),
        ("UPDATE mine.own, mysql.user SET a = authentication_string", 1142),
        ("ALTER USER u IDENTIFIED WITH mysql_native_password", 1227),
        ("DROP ROLE v", 1227),
    ] {
        assert_eq!(refused(&mut user, text).await, number, "{text}");
    }
    run(&mut root, "REVOKE ALL ON *.* FROM u").await;
    for text in ["EXECUTE p", "SELECT a FROM test.t", "CREATE TABLE mine.t (a INT)"] {
        assert_eq!(refused(&mut user, text).await, 1142, "{text}");
    }
    assert_eq!(refused(&mut root, "SELECT * FROM mine.moves").await, 1356);
    let expired = "SELECT user FROM mysql.user WHERE password_expired = 'Y'";
    assert_eq!(rows(&mut root, expired).await, [["v"]]);
    for text in ["DROP USER u", "CREATE USER u", "GRANT ALL ON *.* TO u"] {
        run(&mut root, text).await;
    }
    assert!(
        user.query_drop("SELECT * FROM test.t").await.is_err(),
        "another account's connection"
    );
    let mut far = connect_as(&server, "far").await;
    assert_eq!(rows(&mut far, "SELECT CURRENT_USER()").await, [["far@%"]]);
    run(&mut root, "ALTER USER net@'127.0.0.0/8' IDENTIFIED BY ''").await;
    let mut net = connect_as(&server, "net").await;
    assert_eq!(
        rows(&mut net, "SELECT CURRENT_USER()").await,
        [["net@127.0.0.0/8"]]
    );
}
