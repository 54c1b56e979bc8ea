//! Tests SET.

use ilmenite_auth::Grants;
use ilmenite_session::SessionContext;
use ilmenite_vars::{Isolation, Scope, SessionVars};

use super::fails;
use crate::testing::{Node, run};

fn value(ctx: &SessionContext, name: &str) -> String {
    ctx.variable(name, Scope::Any).unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn set_changes_session_variables() {
    let node = Node::open().await;
    let mut ctx = node.session();
    run(
        &mut ctx,
        "SET autocommit = 0, sql_mode = 'ansi_quotes', @@session.time_zone = '+2:00', @x = 5",
    )
    .await
    .unwrap();
    assert!(!ctx.vars.autocommit);
    assert_eq!(value(&ctx, "sql_mode"), "ANSI_QUOTES");
    assert_eq!(value(&ctx, "time_zone"), "+02:00");
    assert_eq!(ctx.user_vars["x"].value, ilmenite_types::Datum::Int(5));
    run(&mut ctx, "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci")
        .await
        .unwrap();
    assert_eq!(value(&ctx, "collation_connection"), "utf8mb4_general_ci");
    run(&mut ctx, "SET character_set_results = NULL").await.unwrap();
    assert_eq!(value(&ctx, "character_set_results"), "");
    run(&mut ctx, "SET collation_connection = latin1_bin")
        .await
        .unwrap();
    assert_eq!(value(&ctx, "character_set_connection"), "latin1");
    run(
        &mut ctx,
        "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED, READ ONLY",
    )
    .await
    .unwrap();
    assert_eq!(ctx.vars.isolation, Isolation::ReadCommitted);
    assert!(ctx.vars.transaction_read_only);
    run(&mut ctx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        .await
        .unwrap();
    assert_eq!(ctx.vars.isolation, Isolation::ReadCommitted);
    run(&mut ctx, "SET last_insert_id = 9").await.unwrap();
    assert_eq!(value(&ctx, "last_insert_id"), "9");
    run(&mut ctx, "SET time_zone = DEFAULT, sql_mode = DEFAULT")
        .await
        .unwrap();
    assert_eq!(value(&ctx, "time_zone"), "SYSTEM");
    run(&mut ctx, "SET tidb_ddl_reorg_batch_size = 1").await.unwrap();
    assert_eq!(value(&ctx, "tidb_ddl_reorg_batch_size"), "32");
    assert_eq!(ctx.warnings.kept()[0].code, 1292);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_set_returns_mysql_error_codes_and_changes_nothing() {
    let node = Node::open().await;
    let mut ctx = node.session();
    for (text, expected) in [
        ("SET no_such = 1", 1193),
        ("SET version = 'x'", 1238),
        ("SET GLOBAL last_insert_id = 1", 1228),
        ("SET max_connections = 5", 1229),
        ("SET max_allowed_packet = 2048", 1238),
        ("SET autocommit = 7", 1231),
        ("SET sql_mode = 'NONSENSE'", 1231),
        ("SET time_zone = 'Nowhere/X'", 1298),
        ("SET NAMES nope", 1115),
        ("SET NAMES utf8mb4 COLLATE latin1_bin", 1253),
        ("SET GLOBAL tidb_ddl_reorg_worker_cnt = 'x'", 1232),
    ] {
        assert_eq!(fails(&mut ctx, text).await, expected, "{text}");
    }
    assert_eq!(fails(&mut ctx, "SET autocommit = 0, no_such = 1").await, 1193);
    assert!(
        ctx.vars.autocommit,
        "the first was set although the second is wrong"
    );
    let mut nobody = node.session_of(Grants::default());
    assert_eq!(fails(&mut nobody, "SET GLOBAL max_connections = 5").await, 1227);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn global_values_are_stored_and_seen_by_sessions_that_begin_later() {
    let node = Node::open().await;
    let mut ctx = node.session();
    run(
        &mut ctx,
        "SET GLOBAL tidb_ddl_reorg_worker_cnt = 8, GLOBAL autocommit = OFF",
    )
    .await
    .unwrap();
    assert_eq!(value(&ctx, "tidb_ddl_reorg_worker_cnt"), "4");
    assert!(!SessionVars::new(&node.engine.globals).autocommit);
    let stored = node
        .engine
        .catalog
        .settings(ilmenite_catalog::Settings::Variables)
        .await
        .unwrap();
    assert!(
        stored
            .iter()
            .any(|(name, value)| name == "tidb_ddl_reorg_worker_cnt" && &value[..] == b"8")
    );
    run(&mut ctx, "SET GLOBAL autocommit = DEFAULT").await.unwrap();
    assert!(SessionVars::new(&node.engine.globals).autocommit);
    run(&mut ctx, "SET GLOBAL tidb_service_scope = 'Background'")
        .await
        .unwrap();
    assert_eq!(node.engine.catalog.service_scope(), "background");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_uri_is_validated_and_its_secrets_are_masked() {
    let node = Node::open().await;
    let mut ctx = node.session();
    // This comes first, because the reload that follows SET GLOBAL discards a local value.
    let (at, _) = ilmenite_vars::find("tidb_cloud_storage_uri").unwrap();
    node.engine
        .globals
        .set_local(at, "s3://b/p?access-key=AKIA&secret-access-key=hush");
    let shown = ctx.variable("tidb_cloud_storage_uri", Scope::Global).unwrap();
    assert!(
        shown.starts_with("s3://b/p") && !shown.contains("hush"),
        "{shown}"
    );

    let directory = tempfile::tempdir().unwrap();
    let uri = format!("file://{}", directory.path().display());
    run(&mut ctx, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'"))
        .await
        .unwrap();
    assert_eq!(&*node.engine.globals.get("tidb_cloud_storage_uri"), uri);
    assert_eq!(
        std::fs::read_dir(directory.path()).unwrap().count(),
        0,
        "the probe left something behind"
    );

    let bad = "SET GLOBAL tidb_cloud_storage_uri = 'nope://bucket/x?secret-access-key=hush'";
    let error = run(&mut ctx, bad).await.map(drop).unwrap_err();
    assert!(error.code == 1231 && !error.message.contains("hush"), "{error}");
    assert_eq!(
        &*node.engine.globals.get("tidb_cloud_storage_uri"),
        uri,
        "a refused URI took effect"
    );

    run(&mut ctx, "SET GLOBAL tidb_cloud_storage_uri = ''")
        .await
        .unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_default_also_resets_the_paired_variable() {
    let node = Node::open().await;
    let mut ctx = node.session();
    for (name, changed, paired) in [
        ("character_set_connection", "latin1", "collation_connection"),
        ("collation_connection", "latin1_bin", "character_set_connection"),
        ("character_set_server", "latin1", "collation_server"),
        ("collation_server", "latin1_bin", "character_set_server"),
        ("max_join_size", "10", "sql_big_selects"),
    ] {
        for (keyword, scope) in [("SESSION", Scope::Session), ("GLOBAL", Scope::Global)] {
            let before = ctx.variable(paired, scope).unwrap().to_string();
            let change = format!("SET {keyword} {name} = {changed}");
            run(&mut ctx, &change).await.unwrap();
            assert_ne!(
                &*ctx.variable(paired, scope).unwrap(),
                before.as_str(),
                "{change}"
            );
            let reset = format!("SET {keyword} {name} = DEFAULT");
            run(&mut ctx, &reset).await.unwrap();
            assert_eq!(&*ctx.variable(paired, scope).unwrap(), before.as_str(), "{reset}");
        }
    }
    node.stop().await;
}
