//! Tests that no client can exhaust the server's memory or CPU, or crash it with random input, and that
//! locks and data survive failures of nodes and storage.

mod cpu_bound;
mod expensive_statements;
mod fuzz;
mod large_transactions;
mod memory;
mod nodes;
mod quota;
mod storage;
mod table_locks;

use std::time::Duration;

use crate::support::{Server, wait_until};

/// Waits until the server has used enough CPU time for its running statements to be past their planning.
async fn wait_for_computation(server: &Server) {
    let target = server.cpu_time() + Duration::from_millis(400);
    wait_until(120, "the statements compute", || async {
        server.cpu_time() >= target
    })
    .await;
}
