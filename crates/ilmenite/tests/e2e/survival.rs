//! Robustness and security tests: a single client must not be able to harm the server or other clients, or
//! exceed its privileges.

mod access;
mod certificates;
mod cpu_bound;
mod cursors;
mod expensive_statements;
mod features;
mod fuzz;
mod large_transactions;
mod memory;
mod no_silent_ignore;
mod nodes;
mod privilege_escalation;
mod privileges;
mod protocol;
mod quota;
mod roles;
mod storage;
mod table_locks;

use std::time::Duration;

use mysql_async::{Conn, OptsBuilder};

use crate::support::{Server, value, wait_until};

/// Runs a statement that must fail and returns its error code.
async fn refused(conn: &mut Conn, text: &str) -> u16 {
    crate::support::error(conn, text).await.code
}

async fn number(conn: &mut Conn, text: &str) -> i64 {
    value(conn, text).await.parse().expect("a number")
}

/// Waits until the server has used enough CPU time for its running statements to be past their planning.
async fn wait_for_computation(server: &Server) {
    let target = server.cpu_time() + Duration::from_millis(400);
    wait_until(120, "the statements compute", || async {
        server.cpu_time() >= target
    })
    .await;
}

async fn connect_as(server: &Server, user: &str) -> Conn {
    let opts: OptsBuilder = server.opts().user(Some(user)).db_name(None::<&str>);
    server.connect_with(opts).await
}
