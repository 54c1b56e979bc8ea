//! Starts PostgreSQL from conda-forge.

use std::path::Path;

use rustix::process::Signal;
use tokio::process::Command;

use super::session::{PipedClient, Session};
use super::{CACHE_BYTES, Database, Process, SORT_BYTES, START_TIMEOUT, System, install};
use crate::machine;
use crate::process::{self, Server};

const DEFAULT_WORKER_PROCESSES: usize = 8;
/// The user and group ID under which root starts the server, because PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

/// Returns the server settings. They keep full durability, and prevent the size of the WAL from forcing a
/// checkpoint during a build.
fn settings() -> Vec<String> {
    // The session's own process sorts too, so a build can have one process more than Ilmenite has threads.
    let workers = machine::cores();
    vec![
        format!("shared_buffers={}kB", CACHE_BYTES >> 10),
        format!("maintenance_work_mem={}kB", SORT_BYTES >> 10),
        format!("max_parallel_maintenance_workers={workers}"),
        format!("max_parallel_workers={workers}"),
        format!("max_worker_processes={}", workers + DEFAULT_WORKER_PROCESSES),
        // By default, the number of workers grows only with the logarithm of the table's size.
        "min_parallel_table_scan_size=0".into(),
        "work_mem=64MB".into(),
        "client_min_messages=warning".into(),
        "max_wal_size=16GB".into(),
        "checkpoint_timeout=30min".into(),
    ]
}

pub(crate) async fn start(base: &Path) -> Result<Database, String> {
    let bin = install("scripts/postgres").await?.with_file_name("");
    let (dir, port) = (base.join("postgres"), process::free_port()?.to_string());
    let owner = rustix::process::geteuid().is_root().then_some(NOBODY);
    std::fs::create_dir(&dir)
        .and_then(|()| std::os::unix::fs::chown(&dir, owner, owner))
        .map_err(|e| format!("{}: {e}", dir.display()))?;
    let server_program = |name: &str| {
        let mut command = Command::new(bin.join(name));
        command.arg("-D").arg(&dir).current_dir(&dir);
        if let Some(owner) = owner {
            command.uid(owner).gid(owner);
        }
        command
    };
    let psql = || {
        let mut command = Command::new(bin.join("psql"));
        command
            .args(["-XqAt", "--set=ON_ERROR_STOP=1", "--pset=null=NULL"])
            .args(["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "postgres"]);
        command
    };

    let mut command = server_program("initdb");
    command
        .args(["--username=postgres", "--auth=trust", "--no-sync"])
        .args(["--encoding=UTF8", "--locale=C"]);
    process::run("initdb", command, START_TIMEOUT).await?;

    let mut command = server_program("postgres");
    command.args(["-h", "127.0.0.1", "-p", &port, "-k", ""]);
    for setting in settings() {
        command.args(["-c", &setting]);
    }
    let mut server = Server::spawn("postgres", command, dir.with_extension("log"))?;
    let connects = || async { process::run("psql", psql(), START_TIMEOUT).await.is_ok() };
    server.ready(START_TIMEOUT, connects).await?;
    let session = Session::Psql(PipedClient::spawn(psql())?);
    // SIGQUIT ends all of the server's processes without a checkpoint.
    let processes = vec![Process::Server(server, Signal::QUIT)];
    Ok(Database::new(System::Postgres, dir, session, processes))
}
