//! Starts an in-memory DuckDB from PyPI in a Python process.

use std::path::Path;

use tokio::process::Command;

use super::session::{PipedClient, Session};
use super::{Database, System, install};

pub(crate) async fn start(base: &Path) -> Result<Database, String> {
    let mut command = Command::new("python3");
    command
        .args(["-c", include_str!("duckdb_driver.py")])
        .env("PYTHONPATH", install("scripts/duckdb").await?)
        .current_dir(base);
    let session = Session::Duckdb(PipedClient::spawn(command)?);
    Ok(Database::new(System::Duckdb, base.into(), session, Vec::new()))
}
