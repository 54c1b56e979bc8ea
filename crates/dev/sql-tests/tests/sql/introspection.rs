//! Tests the `information_schema` queries that common client tools send.

/// Runs the introspection queries that common tools send after connecting.
#[tokio::test(flavor = "multi_thread")]
async fn introspection_queries_of_common_tools_work() {
    let node = crate::testing::Node::open().await;
    let mut session = ilmenite_frontend::Session::internal(&node.engine);
    let mut ask = async |text: &str| {
        let mut captured = crate::testing::Captured::default();
        let result = session.execute(text.as_bytes(), true, &mut captured).await;
        result.unwrap_or_else(|e| panic!("{text}: {e}"));
        captured.text()
    };
    ask("USE test").await;
    ask("CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(20) NOT NULL, UNIQUE KEY by_name (name))").await;
    ask("INSERT INTO t VALUES (1, 'x')").await;
    for (text, expected) in [
        // Django
        (
            "SELECT kc.`constraint_name`, kc.`column_name`, kc.`referenced_table_name`, c.`constraint_type`
             FROM information_schema.key_column_usage AS kc, information_schema.table_constraints AS c
             WHERE kc.table_schema = DATABASE() AND c.table_schema = kc.table_schema
               AND c.constraint_name = kc.constraint_name AND c.table_name = kc.table_name
               AND c.constraint_type IN ('PRIMARY KEY', 'UNIQUE') AND kc.table_name = 't'
             ORDER BY kc.`ordinal_position`, kc.column_name",
            vec![
                vec!["PRIMARY", "id", "NULL", "PRIMARY KEY"],
                vec!["by_name", "name", "NULL", "UNIQUE"],
            ],
        ),
        // Generic queries, with names in mixed letter case
        (
            "SELECT table_name, TABLE_TYPE FROM INFORMATION_SCHEMA.TABLES WHERE TABLE_SCHEMA = 'TEST'",
            vec![vec!["t", "BASE TABLE"]],
        ),
        (
            "SELECT COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, COLUMN_KEY FROM information_schema.COLUMNS
             WHERE table_schema = 'test' AND table_name = 't' AND COLUMN_KEY <> '' ORDER BY ORDINAL_POSITION",
            vec![
                vec!["id", "int", "NO", "PRI"],
                vec!["name", "varchar(20)", "NO", "UNI"],
            ],
        ),
        // mysqldump
        (
            "SELECT COUNT(*) FROM information_schema.COLUMN_STATISTICS WHERE SCHEMA_NAME = 'test' AND TABLE_NAME = 't'",
            vec![vec!["0"]],
        ),
        // DBeaver
        (
            "SELECT * FROM information_schema.TABLES t
             WHERE t.TABLE_SCHEMA = 'information_schema' AND t.TABLE_NAME = 'NOT_THERE'",
            vec![],
        ),
        (
            "SELECT WORD FROM information_schema.KEYWORDS WHERE RESERVED = 1 AND WORD LIKE 'sel%'",
            vec![vec!["SELECT"]],
        ),
        // mycli
        (
            "SELECT CONCAT(\"'\", user, \"'@'\", host, \"'\") FROM mysql.user",
            vec![vec!["'root'@'%'"]],
        ),
        (
            "SELECT name FROM mysql.help_topic WHERE name LIKE 'SHOW %'",
            vec![],
        ),
        (
            "SELECT job_type, state, row_count FROM information_schema.ddl_jobs WHERE table_name = 't'",
            vec![vec!["create table", "synced", "0"]],
        ),
        (
            "SELECT variable_value FROM performance_schema.session_variables WHERE variable_name = 'autocommit'",
            vec![vec!["ON"]],
        ),
        (
            "DESCRIBE t name",
            vec![vec!["name", "varchar(20)", "NO", "UNI", "NULL", ""]],
        ),
        (
            "SELECT table_rows >= 0, table_type = 'base table' FROM information_schema.tables WHERE table_name = 't'",
            vec![vec!["1", "1"]],
        ),
    ] {
        assert_eq!(ask(text).await, expected, "{text}");
    }
    session.close().await;
    node.stop().await;
}
