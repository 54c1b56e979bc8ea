//! Tests of EXPLAIN FOR SCRIPT.

use ilmenite_auth::quote::quoted;
use ilmenite_session::SessionContext;
use serde_json::Value;

use super::{ok, rows};
use crate::testing::{Node, run};

async fn report(s: &mut SessionContext, script: &str) -> Value {
    let explain = format!("EXPLAIN FORMAT = JSON FOR SCRIPT {}", quoted(script));
    serde_json::from_str(&rows(s, &explain).await[0]).unwrap()
}

/// Lists the findings as `line:kind`, and the errors as `line:code`.
async fn findings(s: &mut SessionContext, script: &str) -> String {
    let mut found = Vec::new();
    for statement in report(s, script).await["statements"].as_array().unwrap() {
        for finding in statement["findings"].as_array().unwrap() {
            let what = statement["error"].get("code").unwrap_or(&finding["kind"]);
            found.push(format!("{}:{what}", statement["line"]).replace('"', ""));
        }
    }
    found.join(" ")
}

fn definitions(report: &Value) -> Vec<&Value> {
    let objects = report["schema"].as_array().unwrap().iter();
    objects.map(|object| &object["definition"]).collect()
}

const HISTORY: &str = "CREATE TABLE p (id INT PRIMARY KEY, a INT, e ENUM('x'));
    CREATE TABLE c (id INT, p INT, FOREIGN KEY (p) REFERENCES p (id));
    DROP TABLE p;
    ALTER TABLE p MODIFY a VARCHAR(9), ADD UNIQUE (a), MODIFY e ENUM('x', 'y');
    RENAME TABLE p TO q, missing TO r;
    ALTER TABLE p ADD g INT AS (id + 1) STORED, ADD CHECK (id > 0), RENAME TO q;
    CREATE VIEW v AS SELECT a, g FROM q;
    CREATE TABLE s SELECT * FROM v;
    ALTER TABLE s ADD n INT AUTO_INCREMENT PRIMARY KEY, AUTO_INCREMENT = 5;
    CREATE TABLE l LIKE s;
    ALTER TABLE l PARTITION BY RANGE (n) (PARTITION p0 VALUES LESS THAN (5), PARTITION p1 VALUES LESS THAN (9));
    ALTER TABLE l EXCHANGE PARTITION p0 WITH TABLE s;
    ALTER TABLE l DROP PARTITION p0;
    ALTER TABLE l DROP PARTITION p0;
    CREATE SEQUENCE numbers;
    ALTER SEQUENCE numbers INCREMENT BY 2;
    CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1;
    CREATE VIEW w AS SELECT f();
    CREATE TRIGGER r BEFORE INSERT ON s FOR EACH ROW SET NEW.g = 1;
    CREATE TRIGGER r BEFORE INSERT ON l FOR EACH ROW SET NEW.g = 1;
    DROP TABLE s;
    RECOVER TABLE s;
    CREATE TEMPORARY TABLE c (x INT);
    ALTER TABLE c ADD y INT;
    CREATE TABLE from_temporary LIKE c;
    DROP TABLE c;
    INSERT INTO c (x) VALUES (1);
    INSERT INTO q (a) VALUES ('z');
    INSERT INTO q (id, e) VALUES (1, 'z');
    SET foreign_key_checks = 0;
    DROP TABLE q;
    CREATE DATABASE d;
    USE d;
    CREATE TABLE c (a INT);
    DROP DATABASE d;
    CREATE TABLE c (a INT);
    USE test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_preview_predicts_errors_and_the_final_schema() {
    let node = Node::open().await;
    let s = &mut node.session();
    let predicted = report(s, HISTORY).await;
    assert!(rows(s, "ADMIN SHOW DDL JOBS").await.is_empty());
    assert_eq!(rows(s, "SELECT @@foreign_key_checks").await, ["1"]);
    for (at, sql) in HISTORY.split(';').enumerate() {
        let result = match sql.trim().strip_prefix("USE ") {
            Some(database) => s.use_database(database),
            None => run(s, sql).await.map(drop),
        };
        let (error, code) = (
            &predicted["statements"][at]["error"],
            result.err().map(|error| error.code.into()),
        );
        assert_eq!(error["code"].as_u64(), code, "{sql}: {error}");
    }
    assert_eq!(definitions(&predicted).len(), 10);
    assert_eq!(definitions(&predicted), definitions(&report(s, "").await));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_preview_reports_findings_by_line() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)").await;
    ok(s, "CREATE VIEW v AS SELECT a FROM t").await;
    ok(s, "CREATE TABLE log (a INT)").await;
    ok(s, "CREATE TABLE whole (a INT)").await;
    ok(
        s,
        "CREATE TRIGGER logs AFTER INSERT ON whole FOR EACH ROW INSERT INTO log (a) VALUES (NEW.a)",
    )
    .await;
    ok(s, "CREATE PROCEDURE adds(n INT) INSERT INTO whole VALUES (n)").await;
    for sql in [
        "CREATE TABLE l (id INT, x INT, KEY x (x))",
        "CREATE TABLE r (id INT)",
        "CREATE TABLE one (y INT)",
        "CREATE FUNCTION joins(n INT) RETURNS INT BEGIN DECLARE v INT; SELECT * INTO v FROM one; \
         SELECT x INTO v FROM l USE INDEX (x) JOIN r USING (id) WHERE x > n LIMIT n; RETURN v; END",
    ] {
        ok(s, sql).await;
    }
    let rename = "ALTER TABLE t RENAME COLUMN a TO z;\n";
    for (rest, expected) in [
        ("", "1:breaks"),
        ("DROP VIEW v", ""),
        ("RENAME TABLE v TO w", "1:breaks"),
        ("ALTER VIEW v AS SELECT z FROM t", ""),
        ("ALTER VIEW v AS SELECT y FROM t", "1:breaks 2:1054"),
        ("ALTER TABLE t ADD a INT AS (z)", ""),
    ] {
        assert_eq!(findings(s, &format!("{rename}{rest}")).await, expected, "{rest}");
    }
    let conditional = "ALTER TABLE t ADD c INT;
        SELECT COUNT(*) INTO @n FROM information_schema.columns WHERE table_name = 't' AND column_name = 'c';
        SET @s = IF(@n, 'ALTER TABLE t DROP b', 'DO 1'); PREPARE p FROM @s;
        EXECUTE p;
        SET @m = (SELECT MAX(a) FROM t); SET @s = CONCAT('DO ', @m); PREPARE p FROM @s; EXECUTE p";
    let program = "CREATE PROCEDURE p() BEGIN DECLARE n INT; IF n THEN DROP TABLE t; END IF;
        l: LOOP LEAVE l; END LOOP; CASE n WHEN 1 THEN DO 1; END CASE; REPEAT DO 1; UNTIL n END REPEAT; END;
        CALL p()";
    for (script, expected) in [
        ("TRUNCATE t", "1:destructive 1:blocking"),
        ("DELETE t FROM t", "1:destructive"),
        ("DELETE FROM t WHERE a = 1;;\nDELETE FROM t", "2:destructive"),
        (
            "-- a;\r\nALTER t;\r\n/* b; */\r\n/*!40101 DROP TABLE u */;\nDO 'open",
            "2:1064 4:1051 5:1064",
        ),
        (
            "DELIMITER $$\nDO 1;\n-- a\nDROP TABLE u$$\nDELIMITER ;\nUSE u",
            "4:1051 6:1049",
        ),
        (
            "SET sql_mode = 'NO_BACKSLASH_ESCAPES,ANSI_QUOTES'; DO '\\';\nDROP TABLE \"u\"",
            "2:1051",
        ),
        (
            "CREATE TABLE n (a INT, b INT); ALTER TABLE n DROP a;\nDROP TABLE n",
            "1:destructive",
        ),
        (
            "CREATE TABLE n (a INT);\nDROP TABLE n, log",
            "2:destructive 2:destructive 2:breaks 2:blocking 2:blocking",
        ),
        (
            "INSERT INTO t (a) SELECT a FROM t;\nINSERT INTO t (a) VALUES (1)",
            "2:1364",
        ),
        ("ALTER TABLE log ADD who INT", ""),
        ("ALTER TABLE log ADD who INT NOT NULL", "1:breaks"),
        (
            "ALTER TABLE log ADD who INT NOT NULL; ALTER TABLE log ALTER who SET DEFAULT 0",
            "",
        ),
        ("ALTER TABLE whole ADD b INT", "1:breaks"),
        ("ALTER TABLE log MODIFY a INT NOT NULL", ""),
        ("ALTER TABLE r ADD x INT", "1:breaks"),
        ("ALTER TABLE r ADD n INT", ""),
        ("ALTER TABLE l DROP INDEX x", "1:breaks"),
        ("ALTER TABLE one ADD z INT", "1:breaks"),
        (conditional, "4:destructive 5:unchecked"),
        (program, "3:unchecked"),
    ] {
        assert_eq!(findings(s, script).await, expected, "{script}");
    }
    let stranger = &mut node.session_as("ann", Default::default());
    assert_eq!(
        findings(stranger, "DROP TABLE t;\nUPDATE t SET a = 1").await,
        "1:1142 2:1142"
    );
    assert!(definitions(&report(stranger, "").await).is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn script_preview_has_no_side_effects() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT)").await;
    ok(s, "CREATE SEQUENCE q").await;
    ok(
        s,
        "CREATE FUNCTION f() RETURNS INT BEGIN INSERT INTO t VALUES (1); RETURN 1; END",
    )
    .await;
    let script = "SET @a = f(); SET @b = NEXTVAL(q); SET @c = GET_LOCK('l', 0); SET @d = 1; DO f();
        SELECT f() INTO @e; INSERT INTO t VALUES (NEXTVAL(q)); EXPLAIN ANALYZE INSERT INTO t VALUES (1);
        SET GLOBAL max_connections = 7; CREATE USER u IDENTIFIED BY 'hidden'; CREATE TABLE u SELECT f()";
    assert_eq!(findings(s, script).await, "3:irreversible 3:irreversible");
    assert!(!report(s, script).await.to_string().contains("hidden"));
    let state = "SELECT COUNT(*), NEXTVAL(q), IS_FREE_LOCK('l'), @d, @@global.max_connections = 7 FROM t";
    assert_eq!(rows(s, state).await, ["0|1|1|NULL|0"]);
    node.stop().await;
}
