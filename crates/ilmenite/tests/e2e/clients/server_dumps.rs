//! Tests loading the statements that `mysqldump --all-databases` and MariaDB's dump program write.

use crate::support::{Server, code, rows, run, value, within};

/// The statements of both programs, each with whether it is skipped.
const DUMP: &[(&str, bool)] = &[
    (
        "/*!50606 SET @OLD_INNODB_STATS_AUTO_RECALC=@@INNODB_STATS_AUTO_RECALC */",
        false,
    ),
    ("/*!50606 SET GLOBAL INNODB_STATS_AUTO_RECALC=OFF */", false),
    ("/*!40111 SET @OLD_SQL_NOTES=@@SQL_NOTES, SQL_NOTES=0 */", false),
    ("/*!40000 DROP DATABASE IF EXISTS `mysql`*/", true),
    ("CREATE DATABASE /*!32312 IF NOT EXISTS*/ `mysql`", false),
    ("USE `mysql`", false),
    ("DROP TABLE IF EXISTS `user`", false),
    (
        "CREATE TABLE `user` (`Host` text, `User` text) /*!50100 TABLESPACE `mysql` */",
        true,
    ),
    ("LOCK TABLES `user` WRITE", false),
    ("/*!40000 ALTER TABLE `user` DISABLE KEYS */", true),
    ("INSERT INTO `user` VALUES ('%','bob'),('localhost','root')", true),
    ("/*!40000 ALTER TABLE `user` ENABLE KEYS */", true),
    ("UNLOCK TABLES", false),
    (
        "CREATE TABLE `global_priv` (a int) ENGINE=Aria PAGE_CHECKSUM=1 TRANSACTIONAL=1",
        true,
    ),
    (
        "INSERT  IGNORE INTO `innodb_table_stats` VALUES ('app','t')",
        true,
    ),
    ("/*!50001 CREATE VIEW `user` AS SELECT NULL AS `Host` */", true),
    (
        "CREATE DEFINER=`mariadb.sys`@`localhost` PROCEDURE `AddGeometryColumn`(a int)\n\
         begin\n  set @a = a; end",
        true,
    ),
    ("/*! FLUSH PRIVILEGES */", false),
    ("CREATE TABLE `rds_configuration` (a int)", true),
    ("INSERT INTO `rds_configuration` VALUES (1)", true),
    // A user's table may have the name of a system table.
    ("CREATE DATABASE `app`", false),
    ("USE `app`", false),
    ("CREATE TABLE `user` (`Host` text, `User` text)", false),
    (
        "INSERT INTO `user` VALUES ('%','bob'),('localhost','root')",
        false,
    ),
    (
        "/*!50606 SET GLOBAL INNODB_STATS_AUTO_RECALC=@OLD_INNODB_STATS_AUTO_RECALC */",
        false,
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_of_a_whole_server_loads_without_its_system_tables() {
    within(60, "the test", async {
        let server = Server::start().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE USER alice IDENTIFIED BY 'secret'").await;
        let accounts = "SELECT * FROM mysql.user ORDER BY user, host";
        let before = rows(&mut conn, accounts).await;
        for (statement, is_skipped) in DUMP {
            run(&mut conn, statement).await;
            let warnings = rows(&mut conn, "SHOW WARNINGS").await;
            let has_warning = warnings.iter().any(|warning| warning[..2] == ["Warning", "3554"]);
            assert_eq!(has_warning, *is_skipped, "{statement}");
        }
        assert_eq!(rows(&mut conn, accounts).await, before);
        assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM app.user").await, "2");
        // A script that tries to create an account in this way still fails.
        run(&mut conn, "USE mysql").await;
        for table in ["user", "mysql.`user`"] {
            let insert = format!("INSERT INTO {table} (user) VALUES ('eve')");
            assert_eq!(code(&mut conn, &insert).await.0, 1142);
        }
    })
    .await;
}
