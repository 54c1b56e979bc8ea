//! Tests the copy of accounts.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::fixture::{ServerPair, run_all};
use super::switches::assert_mentions;
use crate::support::run;

const SOURCE: &[&str] = &[
    "CREATE DATABASE my_shop; CREATE TABLE my_shop.t (id INT PRIMARY KEY)",
    "CREATE USER plain, revoked, dropped, by_table, partial, other_case, by_role, by_namesake, aged, two_hosts",
    "CREATE USER two_hosts@'127.0.0.1' WITH MAX_USER_CONNECTIONS 3",
    "CREATE USER locked ACCOUNT LOCK; CREATE USER secure REQUIRE SSL; CREATE USER certified REQUIRE X509",
    "CREATE USER rotated IDENTIFIED BY 'a'; ALTER USER rotated IDENTIFIED BY 'b' RETAIN CURRENT PASSWORD",
    "CREATE ROLE reader, namesake, everyone; GRANT reader TO by_role; GRANT namesake TO by_namesake",
    "SET DEFAULT ROLE ALL TO by_namesake",
    "GRANT SELECT ON my_shop.* TO plain, revoked, dropped, two_hosts, reader, locked, secure, certified, aged",
    "GRANT SELECT ON my_shop.t TO by_table; GRANT SELECT ON MY_SHOP.* TO other_case",
    "GRANT SELECT ON *.* TO partial; REVOKE SELECT ON my_shop.* FROM partial",
    "UPDATE mysql.user SET password_last_changed = '2020-01-01' WHERE User = 'aged'",
    "SET GLOBAL activate_all_roles_on_login = ON, GLOBAL default_password_lifetime = 90",
    "SET GLOBAL mandatory_roles = 'everyone'",
];
const USERS: &str = "plain revoked dropped by_table partial other_case by_role by_namesake aged two_hosts locked \
    secure certified";

/// Returns the users that can read the table on Ilmenite without TLS.
async fn readers(pair: &ServerPair, table: &str) -> Vec<&'static str> {
    let mut readers = Vec::new();
    for user in USERS.split(' ') {
        let opts = pair.ilmenite.opts().user(Some(user)).db_name(None::<String>);
        if let Ok(mut conn) = Conn::new(opts).await
            && conn.query_drop(format!("SELECT * FROM {table}")).await.is_ok()
        {
            readers.push(user);
        }
    }
    readers
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn copied_accounts_never_have_more_access_than_on_the_source() {
    let pair = ServerPair::start(&["--partial-revokes=ON"]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(old, SOURCE).await;
    run(new, "CREATE ROLE namesake; GRANT SELECT ON *.* TO namesake").await;
    run(new, "CREATE DATABASE my2shop; CREATE TABLE my2shop.t (id INT)").await;
    let obstacles = [
        "obstacle: `partial`",
        "obstacle: `two_hosts`@`127.0.0.1`",
        "obstacle: `rotated`",
        "obstacle: `certified`",
        "obstacle: `by_namesake`",
        "obstacle: mandatory_roles",
    ];
    let (check, cut_over) = (
        ["--check", "--follow", "--accounts", "my_shop"],
        ["cut-over", "--yes", "--timeout=200"],
    );
    assert_mentions(&pair.migrate(&check, 1).await, &obstacles);
    pair.migrate(&check[1..], 1).await;
    assert_eq!(
        readers(&pair, "my_shop.t").await,
        ["plain", "revoked", "dropped", "by_table"]
    );
    assert_eq!(readers(&pair, "my2shop.t").await, [""; 0]);
    assert_mentions(&pair.migrate(&cut_over, 1).await, &obstacles);

    run(
        old,
        "DROP USER dropped, certified, by_namesake; ALTER USER rotated DISCARD OLD PASSWORD; \
         ALTER USER two_hosts@'127.0.0.1' WITH MAX_USER_CONNECTIONS 0; \
         REVOKE SELECT ON my_shop.* FROM revoked; GRANT INSERT ON my_shop.* TO everyone",
    )
    .await;
    run(
        new,
        "CREATE USER partial; SET GLOBAL mandatory_roles = 'everyone'",
    )
    .await;
    pair.migrate(&cut_over, 0).await;
    assert_eq!(
        readers(&pair, "my_shop.t").await,
        ["plain", "by_table", "by_role"]
    );
}
