//! Tests how a replica follows the statements of MySQL and MariaDB, which an Ilmenite source never logs.

use ilmenite_binlog::{Query, QueryCharsets, QueryStatus, sql_mode_bits};
use ilmenite_error::Result;
use ilmenite_frontend::SourceTranslator;
use ilmenite_replica::{Filter, Flavor, SourceInfo, SourceStatement, follow_statement};
use ilmenite_session::SessionContext;

use super::{ok, rows};
use crate::testing::Node;

/// The time of every statement: 2020-09-13 12:26:40 UTC.
const LOGGED_AT: u32 = 1_600_000_000;
const SKIPPED: &str =
    "SELECT OBJECT_TYPE, TABLE_NAME, OBJECT_NAME FROM information_schema.replica_skipped_objects";

struct Source {
    node: Node,
    info: SourceInfo,
    status: QueryStatus,
    statements: usize,
    can_copy: bool,
}

impl Source {
    /// Returns a source that has created the database `d`, and a client session in that database.
    async fn open(flavor: Flavor, version: (u16, u16, u16), collation: &str) -> (Source, SessionContext) {
        let mut source = Source {
            node: Node::open().await,
            info: SourceInfo {
                flavor,
                version,
                server_id: 1,
                uuid: String::new(),
                gtid_mode: true,
                utf8mb4_collation: collation.into(),
                server_collation: collation.into(),
                lower_case_table_names: 0,
                time_zone: "+02:00".into(),
                default_engine: None,
            },
            status: QueryStatus::default(),
            statements: 0,
            can_copy: false,
        };
        source.log(&["CREATE DATABASE d"]).await;
        let mut ctx = source.node.session();
        ctx.use_database("d").unwrap();
        ok(&mut ctx, "SET time_zone = '+00:00'").await;
        (source, ctx)
    }

    async fn follow(&self, text: &str) -> Result<()> {
        let query = Query {
            database: "d".into(),
            status: self.status.clone(),
            text: text.to_owned().into(),
            ..Query::default()
        };
        let id = self.statements.to_string();
        let statement = SourceStatement {
            query: &query,
            timestamp: LOGGED_AT,
            id: &id,
            position: &id,
            filter: &Filter::default(),
            source: &self.info,
            fence: &[],
            can_copy: self.can_copy,
        };
        follow_statement(&self.node.engine, &SourceTranslator, &statement).await
    }

    /// Follows each statement twice, as a replica does that crashes before it commits its position.
    async fn log(&mut self, statements: &[&str]) {
        for text in statements {
            self.statements += 1;
            for _ in 0..2 {
                self.follow(text).await.unwrap_or_else(|error| panic!("{error}"));
            }
        }
    }

    async fn stops_at(&mut self, text: &str) -> u16 {
        self.statements += 1;
        self.follow(text).await.expect_err(text).code
    }
}

async fn definition(ctx: &mut SessionContext, table: &str) -> String {
    rows(ctx, &format!("SHOW CREATE TABLE {table}")).await.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_statements_run_once_under_the_sources_settings() {
    let (mut source, mut ctx) = Source::open(Flavor::Mysql, (8, 4, 2), "utf8mb4_0900_ai_ci").await;
    let ctx = &mut ctx;
    source
        .log(&[
            "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9), l CHAR(1) CHARSET latin1, ts TIMESTAMP NULL, \
                tm TIME /*T! , ours INT */ /*!80400 , late INT */) START TRANSACTION",
        ])
        .await;
    let created = definition(ctx, "t").await;
    assert!(
        created.contains("COLLATE=utf8mb4_0900_ai_ci") && created.contains("latin1_swedish_ci"),
        "{created}"
    );
    assert!(
        created.contains("`late`") && !created.contains("`ours`"),
        "{created}"
    );
    ok(
        ctx,
        "INSERT INTO t (id, s, tm) VALUES (7, 'abcdef', '01:02:03'), (3, 'b', NULL)",
    )
    .await;
    source.status.microseconds = Some(250_000);
    source
        .log(&[
            "ALTER TABLE t ADD at DATETIME(2) DEFAULT CURRENT_TIMESTAMP(2), DROP l, DROP late, ALGORITHM=COPY, LOCK=EXCLUSIVE",
            "ALTER TABLE t MODIFY s VARCHAR(3), MODIFY ts TIMESTAMP NOT NULL",
            "ALTER TABLE t MODIFY tm DATETIME",
            "ALTER TABLE t DROP PRIMARY KEY, ADD n INT AUTO_INCREMENT, ADD KEY (n), ADD PRIMARY KEY (id), AUTO_INCREMENT = 5",
            "ALTER TABLE t ADD x INT, RENAME TO u PARTITION BY KEY (id) PARTITIONS 2",
            "ALTER TABLE u DROP PRIMARY KEY",
        ])
        .await;
    assert_eq!(
        rows(ctx, "SELECT * FROM u ORDER BY id").await,
        [
            "3|b|2020-09-13 12:26:40|NULL|2020-09-13 14:26:40.25|5|NULL",
            "7|abc|2020-09-13 12:26:40|2020-09-13 01:02:03|2020-09-13 14:26:40.25|6|NULL",
        ]
    );
    ok(ctx, "ADMIN CHECK TABLE u").await;

    source.status.sql_mode = Some(sql_mode_bits("STRICT_TRANS_TABLES,ANSI_QUOTES"));
    assert_eq!(
        source.stops_at("ALTER TABLE \"u\" MODIFY s VARCHAR(1)").await,
        1406
    );
    assert_eq!(source.stops_at("ALTER TABLE u TRUNCATE PARTITION p0").await, 1235);
    assert_eq!(
        source.stops_at("CREATE TABLE IF NOT EXISTS U (a INT)").await,
        1235
    );
    assert_eq!(source.stops_at("CREATE TABLE g (g GEOMETRY SRID 1)").await, 3548);
    source
        .log(&[
            "DROP TABLE IF EXISTS U",
            "CREATE TABLE mysql.g (g GEOMETRY) NONSENSE",
        ])
        .await;
    assert_eq!(rows(ctx, "SELECT s FROM u ORDER BY id").await, ["b", "abc"]);
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_table_keeps_its_foreign_keys_and_converts_as_alter_table_does() {
    let (mut source, mut ctx) = Source::open(Flavor::Mysql, (8, 4, 2), "utf8mb4_0900_ai_ci").await;
    let ctx = &mut ctx;
    source.log(&["CREATE TABLE p (id INT PRIMARY KEY)", "CREATE TABLE c (p INT, e INT NOT NULL UNIQUE, y DATE, s TEXT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE)"]).await;
    ok(ctx, "INSERT INTO p VALUES (8), (9)").await;
    ok(
        ctx,
        "INSERT INTO c VALUES (9, 1, '2020-01-01', '1'), (8, 2, NULL, NULL)",
    )
    .await;
    ok(ctx, "SET GLOBAL super_read_only = ON").await;
    source.log(&["ALTER TABLE c ADD id INT AUTO_INCREMENT KEY FIRST, CHANGE p q INT, MODIFY e ENUM('2', '1'), MODIFY y YEAR"]).await;
    ok(ctx, "SET GLOBAL super_read_only = OFF").await;
    assert_eq!(rows(ctx, "TABLE c").await, ["1|9|1|0000|1", "2|8|2|NULL|NULL"]);
    assert_eq!(
        source
            .stops_at("ALTER TABLE c MODIFY s BIT(8), MODIFY e ENUM('1')")
            .await,
        1235
    );
    ok(ctx, "DELETE FROM p WHERE id = 9").await;
    assert_eq!(rows(ctx, "SELECT id FROM c").await, ["2"]);
    source.node.stop().await;
}

/// The expected values are those of MySQL 8.4.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_numbered_only_in_an_order_that_is_certainly_the_sources() {
    let (mut source, mut ctx) = Source::open(Flavor::Mysql, (8, 4, 2), "utf8mb4_0900_ai_ci").await;
    let ctx = &mut ctx;
    source
        .log(&[
            "CREATE TABLE keyless (n INT, m INT)",
            "CREATE TABLE heap (u INT PRIMARY KEY) ENGINE = MyISAM",
            "CREATE TABLE uniq (u INT NOT NULL UNIQUE, n INT, KEY (n))",
            "CREATE TABLE prefix (s VARCHAR(9), u INT, PRIMARY KEY (s(1), u))",
        ])
        .await;
    for insert in [
        "INSERT INTO keyless VALUES (0, 7), (NULL, 5)",
        "INSERT INTO heap VALUES (2), (1)",
        "INSERT INTO uniq VALUES (6, 0), (5, NULL), (4, 100), (3, 3), (2, 0), (1, 5)",
        "INSERT INTO prefix VALUES ('ab', 2), ('az', 1)",
    ] {
        ok(ctx, insert).await;
    }
    for uncertain in [
        "ALTER TABLE heap ADD id INT AUTO_INCREMENT UNIQUE",
        "ALTER TABLE keyless ADD id INT AUTO_INCREMENT KEY",
        "ALTER TABLE keyless MODIFY n INT AUTO_INCREMENT KEY",
    ] {
        assert_eq!(source.stops_at(uncertain).await, 1235);
    }
    source
        .log(&[
            "ALTER TABLE keyless MODIFY m INT AUTO_INCREMENT KEY",
            "ALTER TABLE heap ENGINE = InnoDB",
            "ALTER TABLE heap ADD id INT AUTO_INCREMENT UNIQUE",
            "ALTER TABLE uniq MODIFY n INT AUTO_INCREMENT",
            "ALTER TABLE prefix ADD n INT AUTO_INCREMENT UNIQUE",
        ])
        .await;
    assert_eq!(rows(ctx, "TABLE keyless ORDER BY m").await, ["NULL|5", "0|7"]);
    let numbers = rows(ctx, "SELECT n FROM uniq ORDER BY u").await;
    assert_eq!(numbers, ["5", "6", "3", "100", "101", "102"]);
    assert_eq!(rows(ctx, "SELECT s FROM prefix ORDER BY n").await, ["az", "ab"]);
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chinese_collations_are_replaced_and_the_system_zone_keeps_its_changes() {
    let (mut source, mut ctx) = Source::open(Flavor::Mysql, (8, 4, 2), "utf8mb4_0900_ai_ci").await;
    let ctx = &mut ctx;
    source.info.time_zone = "SYSTEM[3600,1585443600:7200,1603587600:3600]".into();
    source
        .log(&["CREATE TABLE t (at DATETIME, s CHAR(1) COLLATE gb18030_chinese_ci)"])
        .await;
    assert_eq!(rows(ctx, SKIPPED).await, ["CLAUSE|t|COLLATE gb18030_chinese_ci"]);
    ok(
        ctx,
        "INSERT INTO t (at) VALUES ('2020-01-01 12:00'), ('2020-07-01 12:00')",
    )
    .await;
    source.log(&["ALTER TABLE t MODIFY at TIMESTAMP NULL"]).await;
    let converted = rows(ctx, "SELECT at FROM t ORDER BY at").await;
    assert_eq!(converted, ["2020-01-01 11:00:00", "2020-07-01 10:00:00"]);

    ok(ctx, "INSERT INTO t (at) VALUES ('2020-10-25 01:30')").await;
    source.status.time_zone = Some("SYSTEM".into());
    for copying in [
        "ALTER TABLE t MODIFY s TEXT",
        "ALTER TABLE t FORCE, ALGORITHM = COPY",
    ] {
        assert_eq!(source.stops_at(copying).await, 1235);
    }
    source
        .log(&["ALTER TABLE t ADD n INT", "ALTER TABLE t MODIFY at DATETIME"])
        .await;
    for ambiguous in [
        "ALTER TABLE t MODIFY at TIMESTAMP NULL",
        "ALTER TABLE t ADD b TIMESTAMP DEFAULT '2020-10-25 02:00:00'",
    ] {
        assert_eq!(source.stops_at(ambiguous).await, 1235);
    }

    // The UTF-8 bytes of this letter are another character in the client's gb18030_chinese_ci.
    source.status.charsets = Some(QueryCharsets {
        client: 248,
        connection: 248,
        server: 255,
    });
    source.log(&["ALTER TABLE t ADD c VARCHAR(2) DEFAULT 'é'"]).await;
    assert_eq!(rows(ctx, "SELECT DISTINCT c FROM t").await, ["茅"]);
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_objects_follow_a_table_swap_and_never_show_a_password() {
    let (mut source, mut ctx) = Source::open(Flavor::Mysql, (5, 7, 44), "utf8mb4_general_ci").await;
    let ctx = &mut ctx;
    source
        .log(&[
            "CREATE TABLE t (id INT PRIMARY KEY CHECK (id < 0), body TEXT, a TIMESTAMP, b TIMESTAMP, FULLTEXT (body) WITH PARSER mecab)",
            "CREATE TABLE `d`.`_t_new` LIKE t",
            "CREATE DEFINER=`root`@`%` TRIGGER `pt_osc_d_t_ins` AFTER INSERT ON `d`.`t` FOR EACH ROW BEGIN NO SUCH STATEMENT; END",
            "CREATE VIEW v AS SELECT stored_function(id) FROM t",
            "CREATE USER 'u'@'%' IDENTIFIED WITH 'mysql_native_password' AS '*SECRET'",
            "RENAME TABLE t TO _t_old, _t_new TO t, v TO w",
        ])
        .await;
    let expected = [
        "ACCOUNT||u@%",
        "VIEW||w",
        "INDEX|_t_old|body",
        "TRIGGER|_t_old|pt_osc_d_t_ins",
        "INDEX|t|body",
    ];
    assert_eq!(rows(ctx, SKIPPED).await, expected);
    assert!(
        !rows(ctx, "TABLE information_schema.replica_skipped_objects")
            .await
            .concat()
            .contains("SECRET")
    );
    let created = definition(ctx, "t").await;
    assert!(
        created.contains("`a` timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE"),
        "{created}"
    );
    assert!(
        created.contains("`b` timestamp NOT NULL DEFAULT '0000-") && !created.contains("CHECK"),
        "{created}"
    );
    source
        .log(&[
            "DROP TRIGGER IF EXISTS `d`.`pt_osc_d_t_ins`",
            "DROP TABLE `_t_old`",
            "DROP INDEX body ON t",
            "DROP VIEW w",
        ])
        .await;
    assert_eq!(rows(ctx, SKIPPED).await, ["ACCOUNT||u@%"]);
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_are_followed_or_skipped_and_keep_the_sources_definer() {
    let (mut source, mut ctx) = Source::open(Flavor::Mariadb, (10, 11, 6), "utf8mb4_general_ci").await;
    let ctx = &mut ctx;
    source.status.sql_mode = Some(sql_mode_bits("ONLY_FULL_GROUP_BY"));
    source
        .log(&[
            "CREATE TABLE t (id INT PRIMARY KEY, body TEXT, FULLTEXT (body))",
            "CREATE DEFINER=`a`@`%` TRIGGER bad BEFORE INSERT ON t FOR EACH ROW FOR i IN 1..3 DO DO i; END FOR",
            "CREATE DEFINER=`a`@`%` TRIGGER good BEFORE INSERT ON t FOR EACH ROW FOLLOWS bad SET NEW.id = 0",
            "CREATE DEFINER=`a`@`%` PROCEDURE p() DO 1",
            "CREATE OR REPLACE DEFINER=`a`@`%` PROCEDURE p() DO 2",
            "CREATE DEFINER=`a`@`%` PROCEDURE IF NOT EXISTS p() DO 3",
            "CREATE DEFINER=`a`@`%` PROCEDURE q() DO 1",
            "CREATE OR REPLACE DEFINER=`a`@`%` PROCEDURE q() FOR i IN 1..3 DO DO i; END FOR",
            "ALTER PROCEDURE q COMMENT 'skipped'",
            "CREATE DEFINER=`a`@`%` EVENT e ON SCHEDULE AT NOW() + INTERVAL 1 HOUR DO DELETE FROM t",
            "ALTER EVENT e COMMENT 'logged without its user'",
        ])
        .await;
    assert_eq!(rows(ctx, SKIPPED).await, ["PROCEDURE||q", "TRIGGER|t|bad"]);
    let routines = "SELECT ROUTINE_NAME, ROUTINE_DEFINITION, SQL_MODE FROM information_schema.ROUTINES";
    assert_eq!(rows(ctx, routines).await, ["p|DO 2|ONLY_FULL_GROUP_BY"]);
    let events = "SELECT DEFINER, STATUS, EXECUTE_AT FROM information_schema.EVENTS";
    assert_eq!(
        rows(ctx, events).await,
        ["a@%|REPLICA_SIDE_DISABLED|2020-09-13 15:26:40"]
    );
    source.status.invoker = Some(("b".into(), "%".into()));
    source
        .log(&["ALTER EVENT e DISABLE", "DROP PROCEDURE q", "DROP TRIGGER bad"])
        .await;
    assert_eq!(rows(ctx, events).await, ["b@%|DISABLED|2020-09-13 15:26:40"]);
    assert!(rows(ctx, SKIPPED).await.is_empty());

    // A change that copies the table keeps its triggers and indexes, and fires nothing.
    source.log(&["DROP TRIGGER good"]).await;
    ok(ctx, "INSERT INTO t VALUES (1, 'apple'), (2, 'pear')").await;
    source
        .log(&[
            "CREATE DEFINER=`a`@`%` TRIGGER good BEFORE INSERT ON t FOR EACH ROW SET NEW.id = 0",
            "ALTER TABLE t ADD n INT AUTO_INCREMENT UNIQUE",
        ])
        .await;
    assert_eq!(
        rows(ctx, "SELECT id, n FROM t WHERE MATCH (body) AGAINST ('pear')").await,
        ["2|2"]
    );
    assert_eq!(
        rows(ctx, "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS").await,
        ["good"]
    );
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_dialect_is_followed() {
    let (mut source, mut ctx) = Source::open(Flavor::Mariadb, (10, 11, 6), "utf8mb4_general_ci").await;
    let ctx = &mut ctx;
    source
        .log(&[
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE t (old INT)",
            "SET STATEMENT max_statement_time = 60 FOR CREATE OR REPLACE TABLE t (id INT PRIMARY KEY, j JSON, \
             p INT REFERENCES p (id) ON DELETE CASCADE, x TEXT COMPRESSED COLLATE utf8mb4_nopad_bin DEFAULT 'a', \
             g INT AS (id + 1) PERSISTENT, at DATETIME(2), CHECK (id > 0) /*M!100100 , compressed INT */)",
        ])
        .await;
    ok(
        ctx,
        "INSERT INTO t (id, j, at) VALUES (1, '{\"b\":1,  \"a\":2}', '2020-01-01 00:00:00.75')",
    )
    .await;
    source
        .log(&[
            "ALTER ONLINE TABLE IF EXISTS t NOWAIT DROP FOREIGN KEY IF EXISTS none, MODIFY IF EXISTS none INT, \
             DROP CONSTRAINT CONSTRAINT_1, MODIFY at DATETIME, ADD KEY IF NOT EXISTS k (at) IGNORED, ALGORITHM=NOCOPY",
            "CREATE OR REPLACE INDEX k ON t (g)",
            "ALTER TABLE t COMMENT 'after the index'",
            "ALTER TABLE IF EXISTS missing ADD a INT",
            "CREATE TABLE c (a INT CHECK (a > 0), b INT, CHECK (a < b))",
            "ALTER TABLE c RENAME COLUMN a TO x, CHANGE b y BIGINT",
        ])
        .await;
    assert_eq!(
        rows(ctx, "TABLE t").await,
        ["1|{\"b\":1,  \"a\":2}|NULL|a|2|2020-01-01 00:00:00|NULL"]
    );
    let renamed = definition(ctx, "c").await;
    assert!(
        renamed.contains("`x` CHECK ((`x` > 0))") && renamed.contains("(`x` < `y`)"),
        "{renamed}"
    );
    let created = definition(ctx, "t").await;
    for part in [
        "REFERENCES `p` (`id`) ON DELETE CASCADE",
        "KEY `k` (`g`)",
        "utf8mb4_nopad_bin",
    ] {
        assert!(created.contains(part) && !created.contains("CHECK"), "{created}");
    }
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_copies_a_table_instead_of_guessing_the_sources_result() {
    let (mut source, mut ctx) = Source::open(Flavor::Mariadb, (10, 11, 0), "utf8mb4_general_ci").await;
    source.can_copy = true;
    source
        .log(&[
            "CREATE TABLE p (id INT PRIMARY KEY)",
            "CREATE TABLE t (p INT, j JSON, g INT AS (IF(p, 'a', 'b') = 'A')) COLLATE latin1_bin",
            "ALTER TABLE t ADD u INT NOT NULL UNIQUE, ADD FOREIGN KEY (p) REFERENCES p (id)",
        ])
        .await;
    ok(&mut ctx, "INSERT INTO p VALUES (1)").await;
    ok(&mut ctx, "INSERT INTO t (p, u) VALUES (1, 1)").await;
    assert_eq!(rows(&mut ctx, "SELECT g FROM t").await, ["0"]);
    source.status.auto_increment = Some((5, 2));
    for change in [
        "ADD KEY k (p, u)",
        "ADD KEY (j)",
        "CONVERT TO CHARACTER SET utf8mb4",
        "ADD d TEXT DEFAULT (JSON_ARRAY(1e0))",
        "ADD id INT AUTO_INCREMENT PRIMARY KEY",
    ] {
        assert_eq!(
            source.stops_at(&format!("ALTER TABLE t {change}")).await,
            1235,
            "{change}"
        );
    }
    source
        .log(&["ALTER TABLE t ADD KEY k (u, p), ADD d TEXT DEFAULT 'x'"])
        .await;
    source.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_stops_where_mariadb_pads_vectors_with_zeros() {
    let (mut source, mut ctx) = Source::open(Flavor::Mariadb, (11, 8, 0), "utf8mb4_general_ci").await;
    source
        .log(&["CREATE TABLE t (id INT PRIMARY KEY, v VECTOR(2) NOT NULL)"])
        .await;
    ok(&mut ctx, "INSERT INTO t VALUES (1, '[1,2]')").await;
    source.stops_at("ALTER TABLE t ADD w VECTOR(2) NOT NULL").await;
    source.stops_at("ALTER TABLE t MODIFY v VECTOR(3) NOT NULL").await;
    assert!(definition(&mut ctx, "t").await.contains("vector(2)"));
    source.node.stop().await;
}
