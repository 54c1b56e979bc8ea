//! Starts Ilmenite, either with the embedded store or as a SQL node on `ilmenite store`.

use std::path::Path;

use rustix::process::Signal;
use tokio::process::Command;

use super::{Database, Process, START_TIMEOUT, Session, System, connect};
use crate::process::{self, Server};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Engine {
    /// The embedded store: `ilmenite server --store DIR`
    Embedded,
    /// A separate store process: `ilmenite store` with `ilmenite server --store tikv://…`
    Store,
}

/// Starts a server that may access the files in `base`. `memory_flag` goes to the process that has the store.
pub(crate) async fn start(
    base: &Path,
    binary: &Path,
    engine: Engine,
    memory_flag: &str,
    server_flags: &[&str],
) -> Result<Database, String> {
    let port = process::free_port()?;
    let data_dir = base.join(format!("ilmenite-{port}"));
    let mut processes = Vec::new();
    let mut command = Command::new(binary);
    command
        .args(["server", "--log-level=warn", "--status-port=0"])
        .arg(format!("--port={port}"))
        .arg("--secure-file-priv")
        .arg(base)
        .args(server_flags)
        .arg("--store");
    match engine {
        Engine::Embedded => command.arg(&data_dir).arg(memory_flag),
        Engine::Store => {
            let (store, url) = start_store(binary, &data_dir, memory_flag).await?;
            processes.push(Process::Server(store, Signal::TERM));
            command
                .arg(url)
                .arg("--temp-dir")
                .arg(data_dir.with_extension("temp"))
        }
    };
    let mut server = Server::spawn("ilmenite server", command, data_dir.with_extension("log"))?;
    let connects = || async { connect(port, None).await.is_ok() };
    server.ready(START_TIMEOUT, connects).await?;
    processes.push(Process::Server(server, Signal::TERM));
    let session = Session::mysql(port).await?;
    let mut database = Database::new(System::Ilmenite, data_dir, session, processes);
    // Otherwise, writers would go on maintaining the indexes that earlier rounds have dropped.
    database.run("SET ilmenite_ddl_undo_hours = 0").await?;
    Ok(database)
}

async fn start_store(binary: &Path, dir: &Path, memory_flag: &str) -> Result<(Server, String), String> {
    let listen = format!("127.0.0.1:{}", process::free_port()?);
    let mut command = Command::new(binary);
    command.args(["store", "--path"]).arg(dir).args([
        "--listen",
        &listen,
        "--log-level",
        "warn",
        memory_flag,
    ]);
    let mut store = Server::spawn("ilmenite store", command, dir.with_extension("store-log"))?;
    let connects = || async { tokio::net::TcpStream::connect(&listen).await.is_ok() };
    store.ready(START_TIMEOUT, connects).await?;
    Ok((store, format!("tikv://{listen}")))
}
