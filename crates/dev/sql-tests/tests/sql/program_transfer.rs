//! Tests stored programs and FULLTEXT indexes in BACKUP, RESTORE, EXPORT and IMPORT INTO.

use std::path::Path;

use ilmenite_auth::UserPrivileges;
use ilmenite_error::Result;
use ilmenite_frontend::Session;

use crate::testing::{Captured, Node};

const SHOP: [&str; 11] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE item (id INT PRIMARY KEY, name TEXT, FULLTEXT (name))",
    "CREATE TABLE audit (id INT)",
    "CREATE TRIGGER logs AFTER INSERT ON item FOR EACH ROW INSERT INTO audit VALUES (NEW.id)",
    "CREATE TRIGGER zeroth AFTER INSERT ON item FOR EACH ROW PRECEDES logs BEGIN SET @a = ';;'; END",
    "CREATE EVENT sweep ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 03:00:00' DO DELETE FROM shop.audit",
    "SET sql_mode = 'ANSI_QUOTES', time_zone = '+05:00'",
    "CREATE FUNCTION items() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM \"item\")",
    "SET sql_mode = DEFAULT",
    "INSERT INTO item VALUES (1, 'green apple'), (2, 'red pepper')",
];

async fn try_sql(session: &mut Session, text: &str) -> Result<Vec<String>> {
    let mut result = Captured::default();
    session.execute(text.as_bytes(), true, &mut result).await?;
    Ok(result.text().into_iter().map(|row| row.join("|")).collect())
}

async fn sql(session: &mut Session, text: &str) -> Vec<String> {
    let rows = try_sql(session, text).await;
    rows.unwrap_or_else(|error| panic!("{text}: {error}"))
}

async fn error_code(session: &mut Session, text: &str) -> u16 {
    try_sql(session, text).await.expect_err(text).code
}

async fn shop(node: &Node) -> Session {
    let mut session = Session::internal(&node.engine);
    for statement in SHOP {
        sql(&mut session, statement).await;
    }
    session
}

/// Returns a session of the new account `clerk`, which has the `privileges`.
async fn clerk(node: &Node, root: &mut Session, privileges: &str) -> Session {
    sql(
        root,
        &format!("CREATE USER clerk; GRANT {privileges} ON *.* TO clerk"),
    )
    .await;
    let (accounts, mut session) = (node.engine.accounts(), Session::internal(&node.engine));
    let account = accounts.find("clerk", "%").unwrap();
    session
        .context()
        .act_as(UserPrivileges::new(&accounts, account, "%", Vec::new()));
    session
}

/// Returns the definitions of the programs of `shop`, and the results that depend on them.
async fn contents(session: &mut Session) -> Vec<String> {
    let mut all = Vec::new();
    for query in [
        "SELECT TRIGGER_NAME, ACTION_ORDER, ACTION_STATEMENT, SQL_MODE, DEFINER FROM information_schema.TRIGGERS \
         WHERE TRIGGER_SCHEMA = 'shop' ORDER BY 1",
        "SHOW CREATE FUNCTION shop.items",
        "SHOW CREATE EVENT shop.sweep",
        "SELECT shop.items(), COUNT(*) FROM shop.audit",
        "SELECT id FROM shop.item WHERE MATCH (name) AGAINST ('pepper')",
    ] {
        all.extend(sql(session, query).await);
    }
    all
}

fn uri(directory: &Path, name: &str) -> String {
    format!("'file://{}/{name}'", directory.display())
}

fn read(directory: &Path, name: &str) -> String {
    std::fs::read_to_string(directory.join(name)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_programs_and_fires_no_trigger() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let (a, all) = (&mut shop(&node).await, uri(directory.path(), "all"));
    sql(a, &format!("BACKUP DATABASE shop TO {all} INCREMENTAL")).await;
    sql(
        a,
        "CREATE PROCEDURE later() DO 1; INSERT INTO item VALUES (3, 'black pepper')",
    )
    .await;
    sql(a, &format!("BACKUP DATABASE shop TO {all} INCREMENTAL")).await;
    let before = contents(a).await;
    sql(
        a,
        &format!("DROP DATABASE shop; RESTORE DATABASE shop FROM {all}; CALL shop.later()"),
    )
    .await;
    assert_eq!(contents(a).await, before);

    sql(a, &format!("RESTORE DATABASE shop TO copy FROM {all}")).await;
    let warnings = sql(a, "SHOW WARNINGS").await.concat();
    assert!(warnings.contains("copy.sweep was disabled"), "{warnings}");
    let events = "SELECT EVENT_SCHEMA, STATUS FROM information_schema.EVENTS ORDER BY 1";
    assert_eq!(sql(a, events).await, ["copy|DISABLED", "shop|ENABLED"]);
    sql(a, "INSERT INTO copy.item VALUES (4, '')").await;
    assert_eq!(
        sql(a, "SELECT copy.items(), COUNT(*) FROM copy.audit").await,
        ["4|4"]
    );
    assert_eq!(contents(a).await, before);

    sql(a, &format!("RESTORE TABLE shop.item TO shop.old FROM {all}")).await;
    let names =
        "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_TABLE = 'old' ORDER BY 1";
    assert_eq!(sql(a, names).await, [""; 0]);

    // Routines that have not changed may remain, but a restore does not overwrite one that has.
    let restore = format!("RESTORE DATABASE shop FROM {all}");
    sql(
        a,
        "DROP TABLE shop.item, shop.audit, shop.old; ALTER PROCEDURE shop.later COMMENT 'new'",
    )
    .await;
    assert_eq!(error_code(a, &restore).await, 1304);
    sql(
        a,
        &format!("DROP PROCEDURE shop.later; {restore}; ADMIN CHECK TABLE shop.item"),
    )
    .await;
    assert_eq!(contents(a).await, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_has_the_newest_format_and_its_programs_are_closed_to_other_definers() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let a = &mut shop(&node).await;
    let clerk = &mut clerk(&node, a, "RESTORE_ADMIN, FILE").await;
    for statement in [
        "CREATE DATABASE plain; CREATE TABLE plain.t (a TEXT)",
        "CREATE DATABASE words; CREATE TABLE words.t (a TEXT, FULLTEXT (a))",
        "CREATE DATABASE routine; CREATE PROCEDURE routine.p() DO 1",
        "CREATE DATABASE own; CREATE DEFINER = clerk PROCEDURE own.p() DO 1",
        "CREATE DATABASE timed; CREATE EVENT timed.e ON SCHEDULE EVERY 1 DAY DO DO 1",
    ] {
        sql(a, statement).await;
    }
    for (database, is_allowed) in [
        ("plain", true),
        ("words", true),
        ("own", true),
        ("routine", false),
        ("timed", false),
    ] {
        let uri = uri(directory.path(), database);
        sql(
            a,
            &format!("BACKUP DATABASE {database} TO {uri}; DROP DATABASE {database}"),
        )
        .await;
        let manifest = read(directory.path(), &format!("{database}/backup.manifest"));
        assert!(manifest.starts_with("ilmenite backup 6 "), "{manifest}");
        let restored = try_sql(clerk, &format!("RESTORE DATABASE {database} FROM {uri}")).await;
        assert_eq!(
            restored.err().map(|error| error.code),
            (!is_allowed).then_some(1227),
            "{database}"
        );
    }
    let item = uri(directory.path(), "item");
    sql(
        a,
        &format!("BACKUP TABLE shop.item TO {item}; DROP TABLE shop.item"),
    )
    .await;
    assert_eq!(
        error_code(clerk, &format!("RESTORE TABLE shop.item FROM {item}")).await,
        1227
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_scripts_recreate_the_programs() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let a = &mut shop(&node).await;
    let before = contents(a).await;
    let clerk = &mut clerk(&node, a, "SELECT, FILE").await;
    sql(
        clerk,
        &format!("EXPORT DATABASE shop TO {}", uri(directory.path(), "some")),
    )
    .await;
    assert_eq!(sql(clerk, "SHOW WARNINGS").await.len(), 2);
    assert!(
        !directory
            .path()
            .join("some/shop.item-schema-triggers.sql")
            .exists()
    );
    assert!(!read(directory.path(), "some/shop-schema-post.sql").contains("sweep"));

    let export = format!(
        "EXPORT DATABASE shop TO {} FORMAT 'sql'",
        uri(directory.path(), "all")
    );
    sql(a, &format!("{export}; DROP DATABASE shop; CREATE DATABASE shop")).await;
    let sums = read(directory.path(), "all/SHA256SUMS");
    for suffix in [
        "-schema.sql",
        "0000.sql",
        "-schema-post.sql",
        "-schema-triggers.sql",
    ] {
        let names = sums.lines().filter_map(|line| line.split_whitespace().nth(1));
        for name in names.filter(|name| name.ends_with(suffix)) {
            let script = format!("USE shop;\n{}", read(directory.path(), &format!("all/{name}")));
            let ran = Session::run_unchecked(&node.engine, script.as_bytes()).await;
            ran.unwrap_or_else(|error| panic!("{script}: {error}"));
        }
    }
    assert_eq!(contents(a).await, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_skips_triggers_only_on_request() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let a = &mut shop(&node).await;
    let dump = "INSERT INTO `item` VALUES (7,'white pepper');\n/*!50003 SET character_set_client = latin1 */ ;\n\
        /*!50003 SET sql_mode = 'NO_BACKSLASH_ESCAPES' */ ;\nDELIMITER ;;\n\
        /*!50003 CREATE*/ /*!50017 DEFINER=`root`@`%`*/ /*!50003 TRIGGER t AFTER INSERT ON item FOR EACH ROW \
        BEGIN DO 1; INSERT INTO item VALUES (8, ''); END */;;\n/*!50003 SET time_zone = 'SYSTEM' */ ;;\nDELIMITER ;\n";
    std::fs::write(directory.path().join("item.sql"), dump).unwrap();
    let import = format!("IMPORT INTO shop.item FROM {}", uri(directory.path(), "item.sql"));
    let refusal = try_sql(a, &import).await.unwrap_err().message;
    assert!(refusal.contains("WITH skip_triggers"), "{refusal}");
    let import = format!("{import} WITH skip_triggers");
    let clerk = &mut clerk(&node, a, "SELECT, INSERT, UPDATE, DELETE, ALTER, FILE").await;
    assert_eq!(error_code(clerk, &import).await, 1142);
    sql(a, &format!("{import}; ADMIN CHECK TABLE item")).await;
    assert_eq!(sql(a, "SELECT items(), COUNT(*) FROM audit").await, ["3|2"]);
    let search = "SELECT id FROM item WHERE MATCH (name) AGAINST ('white')";
    assert_eq!(sql(a, search).await, ["7"]);
    sql(a, "INSERT INTO item VALUES (9, '')").await;
    assert_eq!(sql(a, "SELECT COUNT(*) FROM audit").await, ["3"]);
    node.stop().await;
}
