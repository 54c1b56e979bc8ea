//! Tests migrations of tables whose names are taken on this server.

use mysql_async::Conn;

use super::fixture::{ServerPair, run_all};
use crate::support::replication::{assert_same_rows, catch_up};
use crate::support::{output, value, wait_until};

const SHOP: [&str; 4] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE u (id INT PRIMARY KEY)",
    "INSERT INTO u VALUES (1)",
];
const OTHER_TABLE: [&str; 2] = [
    "CREATE TABLE U (id INT PRIMARY KEY)",
    "INSERT INTO U VALUES (100)",
];

/// Changes both tables, and asserts that `u` follows and that `U` is reported.
async fn assert_only_u_is_migrated(pair: &ServerPair, old: &mut Conn, new: &mut Conn) {
    run_all(
        old,
        &[
            "INSERT INTO u SELECT MAX(id) + 1 FROM u",
            "TRUNCATE U",
            "INSERT INTO U VALUES (200)",
            "ALTER TABLE U ADD x INT",
            "ALTER TABLE U DROP x",
        ],
    )
    .await;
    catch_up(old, new).await;
    assert_same_rows(old, new, "shop.u").await;
    pair.migrate(&["status"], 1).await;
    let printed = pair.migrate(&["cut-over", "--yes"], 1).await;
    assert!(
        printed.contains("shop.U") && printed.contains("only in case"),
        "{printed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn table_that_differs_only_in_case_leaves_the_migrated_one_alone() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, &SHOP).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(old, &OTHER_TABLE).await;
    assert_only_u_is_migrated(&pair, old, new).await;
    pair.migrate(&["verify"], 1).await;
    pair.migrate(&["recopy", "shop.u"], 1).await;
    assert_only_u_is_migrated(&pair, old, new).await;

    run_all(old, &["RENAME TABLE U TO other", "INSERT INTO u VALUES (50)"]).await;
    wait_until(120, "the renamed table has been copied", || async {
        output(pair.command(&["verify"]), 120).await.0 == Some(0)
    })
    .await;
    pair.migrate(&["status"], 0).await;
    assert_same_rows(old, new, "shop.other").await;

    run_all(old, &[OTHER_TABLE[0], OTHER_TABLE[1], "DROP TABLE U"]).await;
    catch_up(old, new).await;
    assert_same_rows(old, new, "shop.u").await;
    pair.migrate(&["cut-over", "--yes"], 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn status_fails_for_a_table_that_is_not_migrated() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, &SHOP).await;
    run_all(new, &SHOP[..3]).await;
    pair.migrate(&["--follow", "shop"], 1).await;
    let printed = pair.migrate(&["status"], 1).await;
    assert!(printed.contains("1 object not migrated"), "{printed}");
    assert_eq!(value(new, "SELECT COUNT(*) FROM shop.u").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn one_of_two_tables_that_differ_only_in_case_is_migrated() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, &[&SHOP[..], &OTHER_TABLE].concat()).await;
    let printed = pair.migrate(&["--follow", "shop"], 1).await;
    assert!(printed.contains("only in case"), "{printed}");
    run_all(old, &["INSERT INTO u VALUES (2)", "INSERT INTO U VALUES (200)"]).await;
    catch_up(old, new).await;
    let migrated = value(new, "SHOW TABLES FROM shop").await;
    assert_same_rows(old, new, &format!("shop.{migrated}")).await;
}
