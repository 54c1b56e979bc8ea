//! Checks the manual against the product.
//!
//! - `cli`, `variables`, `sql_support`, `functions` and `system_tables` generate the reference pages.
//!   `UPDATE_DOCS=1 cargo test --workspace --test e2e manual::` rewrites the pages.
//! - `schema_changes` generates the tables of that guide from previews, and tries each undo.
//! - `sessions` runs the examples in the tutorial and the README, and `demo` runs the demo.

mod cli;
mod demo;
mod functions;
mod page;
mod rehearsal;
mod schema_changes;
mod sessions;
mod sql_support;
mod system_tables;
mod variables;

use std::process::Command;

/// The maximum width of the executable's output.
const COLUMNS: usize = 100;

/// Runs the executable without a terminal or environment variables, so that the output is the same on every
/// machine. Returns the exit code and the output.
async fn ilmenite(args: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ilmenite"));
    command.env_clear().args(args);
    crate::support::output(command, 600).await
}

fn assert_fits_terminal(output: &str) {
    for line in output.lines() {
        assert!(
            line.chars().count() <= COLUMNS,
            "wider than {COLUMNS} columns: {line}"
        );
    }
}
