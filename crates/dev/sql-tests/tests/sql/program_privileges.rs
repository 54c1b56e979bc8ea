//! Tests of the privileges that defining, granting and viewing stored programs require.

use ilmenite_auth::UserPrivileges;
use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::Node;

pub(super) async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// Returns a session with the current grants of the account `user`@`%`.
pub(super) fn session_of(node: &Node, user: &str) -> SessionContext {
    let (accounts, mut ctx) = (node.engine.accounts(), node.session());
    let account = accounts.find(user, "%").unwrap();
    ctx.user = user.into();
    ctx.act_as(UserPrivileges::new(&accounts, account, "localhost", Vec::new()));
    ctx
}

const PROGRAMS: &str = "CREATE USER u; CREATE TABLE t (a INT, b INT); CREATE PROCEDURE p() SQL SECURITY INVOKER SELECT @hidden;
    CREATE FUNCTION p() RETURNS INT RETURN 1; CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.a = @hidden;
    CREATE EVENT e ON SCHEDULE EVERY 1 DAY DISABLE DO DO @hidden";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_are_hidden_and_protected_without_their_privileges() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, PROGRAMS).await;
    ok(root, "GRANT SELECT, ALTER, CREATE, DROP, INSERT ON test.* TO u").await;
    let u = &mut session_of(&node, "u");
    for (statement, code) in [
        ("CREATE PROCEDURE q() DO 1", 1044),
        ("ALTER PROCEDURE p COMMENT 'x'", 1370),
        ("DROP FUNCTION p", 1370),
        ("CREATE TRIGGER q BEFORE INSERT ON t FOR EACH ROW DO 1", 1142),
        ("DROP TRIGGER r", 1142),
        ("CREATE EVENT q ON SCHEDULE EVERY 1 DAY DO DO 1", 1044),
        ("ALTER EVENT e ENABLE", 1044),
        ("DROP EVENT e", 1044),
        ("SHOW CREATE PROCEDURE p", 1305),
        ("SHOW CREATE TRIGGER r", 1227),
        ("SHOW CREATE EVENT e", 1044),
        ("SHOW EVENTS", 1044),
        ("GRANT EXECUTE ON PROCEDURE p TO u", 1370),
    ] {
        assert_eq!(fails(u, statement).await, code, "{statement}");
    }
    for table in [
        "routines",
        "parameters",
        "triggers",
        "events",
        "ddl_jobs WHERE query LIKE '%@hidden%'",
    ] {
        let count = format!("SELECT COUNT(*) FROM information_schema.{table}");
        assert_eq!(rows(u, &count).await, ["0"], "{table}");
        assert_ne!(rows(root, &count).await, ["0"], "{table}");
    }
    let preview = ok(u, "EXPLAIN ALTER TABLE t DROP a").await.column("change");
    assert!(
        preview.contains(&"a trigger that you have no privileges on".to_owned()),
        "{preview:?}"
    );

    let bodies = "SELECT routine_type, routine_definition FROM information_schema.routines";
    ok(root, "GRANT EXECUTE ON PROCEDURE p TO u").await;
    let u = &mut session_of(&node, "u");
    assert_eq!(rows(u, bodies).await, ["PROCEDURE|NULL"]);
    assert_eq!(
        ok(u, "SHOW CREATE PROCEDURE p").await.column("Create Procedure"),
        ["NULL"]
    );
    ok(root, "GRANT SHOW_ROUTINE ON *.* TO u").await;
    let shown = rows(&mut session_of(&node, "u"), bodies).await;
    assert_eq!(shown, ["FUNCTION|RETURN 1", "PROCEDURE|SELECT @hidden"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_statement_lends_the_privileges_of_another_definer() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, PROGRAMS).await;
    all(root, "GRANT ALL ON test.* TO u; GRANT ALL ON own.* TO u").await;
    let u = &mut session_of(&node, "u");
    for statement in [
        "CREATE DEFINER = root PROCEDURE q() DO 1",
        "CREATE DEFINER = u@localhost FUNCTION q() RETURNS INT RETURN 1",
        "CREATE DEFINER = root TRIGGER q BEFORE INSERT ON t FOR EACH ROW DO 1",
        "CREATE DEFINER = root EVENT q ON SCHEDULE EVERY 1 DAY DO DO 1",
        "ALTER DEFINER = root EVENT e DO DO 2",
        "ALTER PROCEDURE p SQL SECURITY DEFINER",
    ] {
        assert_eq!(fails(u, statement).await, 1227, "{statement}");
    }
    all(
        u,
        "CREATE DEFINER = u PROCEDURE q() DO 1; ALTER EVENT e COMMENT 'x'",
    )
    .await;
    assert_eq!(
        rows(u, "SELECT definer FROM information_schema.events").await,
        ["u@%"]
    );
    all(u, "DROP DATABASE test; FLASHBACK DATABASE test TO own").await;
    assert!(rows(root, "SHOW TRIGGERS FROM own").await.is_empty());
    assert!(rows(root, "SHOW PROCEDURE STATUS").await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_creator_receives_privileges_only_on_a_routine_that_it_created() {
    let node = Node::open().await;
    let root = &mut node.session();
    all(root, PROGRAMS).await;
    ok(root, "GRANT CREATE ROUTINE ON test.* TO u").await;
    let u = &mut session_of(&node, "u");
    all(
        u,
        "CREATE PROCEDURE IF NOT EXISTS p() DO 1; CREATE FUNCTION Mine() RETURNS INT RETURN 1",
    )
    .await;
    let grants = "SELECT user, routine_type, routine_name, proc_priv FROM mysql.procs_priv";
    assert_eq!(
        rows(root, grants).await,
        ["u|FUNCTION|mine|Execute,Alter Routine"]
    );
    ok(&mut session_of(&node, "u"), "DROP FUNCTION mine").await;
    assert!(rows(root, grants).await.is_empty());
    ok(root, "SET GLOBAL automatic_sp_privileges = OFF").await;
    ok(u, "CREATE PROCEDURE q() DO 1").await;
    assert!(rows(root, grants).await.is_empty());
    node.stop().await;
}
