//! Tests the privileges and plans of stored function calls. Their results are tested in `tests/slt`.

use ilmenite_auth::UserPrivileges;

use super::{fails, numbers, ok, plan, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_needs_the_execute_privilege_of_the_user_or_the_view_definer() {
    let node = Node::open().await;
    let root = &mut node.session();
    for sql in [
        "CREATE USER u, owner",
        "CREATE FUNCTION who() RETURNS TEXT NO SQL SQL SECURITY INVOKER RETURN CURRENT_USER()",
        "GRANT EXECUTE ON FUNCTION who TO owner",
        "CREATE DEFINER = owner VIEW owned AS SELECT who() AS name",
        "CREATE SQL SECURITY INVOKER VIEW invoked AS SELECT who() AS name",
        "GRANT SELECT ON test.* TO u",
    ] {
        ok(root, sql).await;
    }
    let (accounts, u) = (node.engine.accounts(), &mut node.session());
    let account = accounts.find("u", "%").unwrap();
    u.act_as(UserPrivileges::new(&accounts, account, "localhost", Vec::new()));
    assert_eq!(fails(u, "SELECT who() FROM owned WHERE FALSE").await, 1370);
    assert_eq!(fails(u, "SELECT missing()").await, 1370);
    assert_eq!(fails(u, "SELECT name FROM invoked").await, 1356);
    assert_eq!(rows(u, "SELECT name FROM owned").await, ["owner@%"]);
    ok(root, "REVOKE EXECUTE ON FUNCTION who FROM owner").await;
    assert_eq!(fails(u, "SELECT name FROM owned").await, 1356);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_deterministic_function_selects_a_key_range() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    ok(
        s,
        "CREATE FUNCTION steady(x INT) RETURNS INT DETERMINISTIC RETURN x",
    )
    .await;
    ok(s, "CREATE FUNCTION unsteady(x INT) RETURNS INT NO SQL RETURN x").await;
    for (call, scans) in [("steady(5)", false), ("unsteady(5)", true), ("steady(n)", true)] {
        let plan = plan(s, &format!("SELECT * FROM numbers WHERE n = {call}"))
            .await
            .unwrap();
        assert_eq!(plan.contains("FullScan"), scans, "{plan}");
    }
    node.stop().await;
}
