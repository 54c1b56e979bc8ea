//! Robustness and security tests: a single client must not be able to harm the server or other clients, or
//! exceed its privileges.

#[path = "../support/mod.rs"]
mod support;

mod accepted;
mod access;
mod around_rights;
mod bounded;
mod certificates;
mod computing;
mod cursors;
mod features;
mod fuzz;
mod large;
mod memory;
mod nodes;
mod protocol;
mod rights;
mod roles;
mod storage;
mod table_locks;

use mysql_async::{Conn, OptsBuilder};
use support::{Server, value};

/// Runs a statement that must fail and returns its error code.
async fn refused(conn: &mut Conn, text: &str) -> u16 {
    support::error(conn, text).await.code
}

async fn number(conn: &mut Conn, text: &str) -> i64 {
    value(conn, text).await.parse().expect("a number")
}

async fn connect_as(server: &Server, user: &str) -> Conn {
    let opts: OptsBuilder = server.opts().user(Some(user)).db_name(None::<&str>);
    server.connect_with(opts).await
}
