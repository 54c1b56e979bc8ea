//! Tests that a migration uses TLS without being asked to.

use super::fixture::{ServerPair, run_all};
use crate::support::replication::{assert_same_rows, catch_up};
use crate::support::run;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn every_connection_to_the_source_uses_tls_unless_the_url_forbids_it() {
    let mut pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run(old, "ALTER USER mover REQUIRE SSL").await;
    for database in ["relayed", "shop"] {
        let create = format!("CREATE TABLE {database}.t (id INT PRIMARY KEY) SELECT 1 AS id");
        run_all(old, &[&format!("CREATE DATABASE {database}"), &create]).await;
    }
    let forbidding = format!("{}?require_ssl=false", pair.url);
    let plain = std::mem::replace(&mut pair.url, forbidding);
    let printed = pair.migrate(&["shop"], 1).await;
    assert!(printed.contains("Access denied"), "{printed}");

    pair.url = plain;
    pair.migrate(&["--relay", "relayed"], 0).await;
    assert_same_rows(old, new, "relayed.t").await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run(old, "INSERT INTO shop.t VALUES (2)").await;
    catch_up(old, new).await;
    assert_same_rows(old, new, "shop.t").await;
    pair.migrate(&["verify"], 0).await;
}
