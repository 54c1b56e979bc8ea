//! Starts the server under test and the reference servers. Each server has a temporary directory, and both
//! are removed on drop.

mod data_template;
mod mysqld;

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, Command};

use crate::client::{Client, ServerEndpoint};
pub use mysqld::Mysqld;
pub(crate) use mysqld::PeerMode;

/// The startup timeout. It is long enough for debug builds on a busy machine.
const START: Duration = Duration::from_secs(300);

/// The store used by the server under test.
#[derive(Debug, Clone)]
pub enum StoreKind {
    Embedded,
    /// A newly started `ilmenite store` process.
    Process,
    /// A running cluster, such as `tikv://127.0.0.1:2379`.
    Cluster(String),
}

pub(crate) struct Server {
    /// The process is declared first, so that it is killed before its directory is removed.
    process: Child,
    dir: TempDir,
    /// The binary that is run, with `arguments`, to start or restart the server.
    program: PathBuf,
    arguments: Vec<String>,
    pub(crate) place: ServerEndpoint,
}

/// Returns a free loopback address. The port is below the ephemeral range, so that no outgoing connection
/// takes it while its server restarts.
fn free_address() -> Result<SocketAddr, String> {
    const FIRST: u32 = 12_000;
    const COUNT: u32 = 7_000;
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // The process id separates concurrent runs.
    let next = |_| {
        let offset = std::process::id() % 700 * 10 + TAKEN.fetch_add(1, Ordering::Relaxed);
        SocketAddr::from(([127, 0, 0, 1], (FIRST + offset % COUNT) as u16))
    };
    // The probe does not listen, so it cannot block the port if a child process briefly inherits it.
    let is_free = |address: &SocketAddr| {
        let probe = TcpSocket::new_v4();
        probe.is_ok_and(|probe| probe.set_reuseaddr(true).is_ok() && probe.bind(*address).is_ok())
    };
    let free = (0..COUNT).map(next).find(is_free);
    free.ok_or_else(|| "no port is free".to_owned())
}

fn directory() -> Result<TempDir, String> {
    tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))
}

fn spawn(program: &Path, arguments: &[String], log: &Path) -> Result<Child, String> {
    let problem = |e: std::io::Error| format!("{}: {e}", program.display());
    let log = File::create(log).map_err(problem)?;
    Command::new(program)
        .args(arguments)
        .stdin(std::process::Stdio::null())
        .stdout(log.try_clone().map_err(problem)?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .map_err(problem)
}

impl Server {
    /// Starts the server under test on the embedded store.
    pub(crate) async fn ilmenite(program: &Path) -> Result<Server, String> {
        Server::ilmenite_with(program, &[]).await
    }

    pub(crate) async fn ilmenite_with(program: &Path, options: &[&str]) -> Result<Server, String> {
        let dir = directory()?;
        let data = dir.path().join("data").display().to_string();
        let options = [&["--sync", "off", "--store", &data], options].concat();
        Server::node(program, dir, &options).await
    }

    /// Starts a store process and `nodes` SQL nodes. The store is the first element of the result.
    pub(crate) async fn cluster(program: &Path, nodes: usize) -> Result<Vec<Server>, String> {
        let dir = directory()?;
        let data = dir.path().join("data").display().to_string();
        let arguments = [
            "store",
            "--listen",
            "127.0.0.1:0",
            "--sync",
            "off",
            // This flag makes the store emulate TiKV's Lock records, which a commit leaves for keys that were
            // locked but not written.
            "--testing",
            "--path",
            &data,
        ];
        let store = Server::of_ours(program, dir, &arguments).await?;
        let ServerEndpoint::Port(address) = store.place else {
            return Err("the store is not listening on a TCP port".into());
        };
        let mut servers = vec![store];
        for _ in 0..nodes {
            servers.push(Server::on_store(program, &format!("tikv://{address}")).await?);
        }
        Ok(servers)
    }

    /// Starts the servers for a store. The SQL nodes are the last elements of the result. There are `nodes`
    /// of them, or one on the embedded store.
    pub(crate) async fn start(
        program: &Path,
        store: &StoreKind,
        nodes: usize,
    ) -> Result<Vec<Server>, String> {
        match store {
            StoreKind::Embedded => Ok(vec![Server::ilmenite(program).await?]),
            StoreKind::Process => Server::cluster(program, nodes).await,
            StoreKind::Cluster(url) => {
                let mut servers = Vec::new();
                for _ in 0..nodes {
                    servers.push(Server::on_store(program, url).await?);
                }
                Ok(servers)
            }
        }
    }

    /// Starts a SQL node connected to a running store.
    async fn on_store(program: &Path, url: &str) -> Result<Server, String> {
        Server::node(program, directory()?, &["--store", url]).await
    }

    /// Starts a SQL node with a binary log, on the store at `url` or else on an embedded store. It keeps its
    /// port when it restarts.
    pub(crate) async fn with_binary_log(program: &Path, url: Option<&str>) -> Result<Server, String> {
        let dir = directory()?;
        let data = dir.path().join("data").display().to_string();
        let port = free_address()?.port().to_string();
        let store = url.unwrap_or(&data);
        let ports = ["server", "--port", &port, "--status-port", "0"];
        let arguments = [&ports[..], &["--log-bin", "--store", store]].concat();
        Server::of_ours(program, dir, &arguments).await
    }

    async fn node(program: &Path, dir: TempDir, store: &[&str]) -> Result<Server, String> {
        let ports = ["server", "--port", "0", "--status-port", "0"];
        // Allow backups to the system's temporary directory.
        let files = std::env::temp_dir().display().to_string();
        let arguments = [&ports, store, &["--secure-file-priv", &files]].concat();
        Server::of_ours(program, dir, &arguments).await
    }

    async fn of_ours(program: &Path, dir: TempDir, arguments: &[&str]) -> Result<Server, String> {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let process = spawn(program, &arguments, &dir.path().join("log"))?;
        let mut server = Server {
            dir,
            program: program.to_owned(),
            arguments,
            process,
            place: ServerEndpoint::Port(SocketAddr::from(([127, 0, 0, 1], 0))),
        };
        server.listens().await?;
        Ok(server)
    }

    async fn answers(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + START;
        while !Client::new(self.place.clone()).answers().await {
            let ended = self.process.try_wait().map_err(|e| e.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                return Err(format!(
                    "{} is not accepting connections:\n{}",
                    self.program.display(),
                    self.log()
                ));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Restarts a reference server if it has crashed, and returns whether it had. Random statements trigger
    /// bugs in MySQL and MariaDB too.
    pub(crate) async fn revive(&mut self) -> Result<bool, String> {
        if matches!(self.place, ServerEndpoint::Port(_)) || Client::new(self.place.clone()).answers().await {
            return Ok(false);
        }
        self.restart_in_place().await.map(|()| true)
    }

    /// Kills a server whose address is fixed with SIGKILL, and restarts it on the same data.
    pub(crate) async fn restart_in_place(&mut self) -> Result<(), String> {
        self.kill().await?;
        self.process = spawn(&self.program, &self.arguments, &self.dir.path().join("log"))?;
        self.answers().await
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Returns the sum of the samples on a SQL node's `/metrics` page whose names begin with `prefix`.
    pub(crate) async fn metric(&self, prefix: &str) -> Result<f64, String> {
        let log = self.log();
        let address = log
            .rsplit_once("[status_address=")
            .and_then(|(_, rest)| rest.split_once(']'));
        let address = address
            .ok_or("the server has not logged its status address")?
            .0
            .trim_matches('"');
        let mut page = String::new();
        let read = async {
            let mut stream = TcpStream::connect(address).await?;
            stream
                .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
                .await?;
            stream.read_to_string(&mut page).await
        };
        let read = tokio::time::timeout(START, read)
            .await
            .unwrap_or_else(|e| Err(e.into()));
        read.map_err(|e| format!("cannot read the metrics at {address}: {e}"))?;
        let samples = page.lines().filter(|line| line.starts_with(prefix));
        Ok(samples
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .fold(0.0, |sum, sample| sum + sample))
    }

    /// Waits for the server's startup log line and reads the listening address from it.
    async fn listens(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + START;
        loop {
            let log = self.log();
            let line = log
                .lines()
                .rfind(|line| line.contains(" is ready for connections"));
            let address = line.and_then(|line| line.split_once("[address=")?.1.split_once(']'));
            if let Some(address) = address.and_then(|(address, _)| address.trim_matches('"').parse().ok()) {
                self.place = ServerEndpoint::Port(address);
                return Ok(());
            }
            let ended = self.process.try_wait().map_err(|e| e.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                return Err(format!("the server failed to start:\n{log}"));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Kills the server with SIGKILL and reaps it. Its CPU time then counts towards this process's child CPU
    /// time.
    pub(crate) async fn kill(&mut self) -> Result<(), String> {
        self.process.kill().await.map_err(|e| e.to_string())
    }

    /// Kills the server with SIGKILL and restarts it on the same data.
    pub(crate) async fn restart(&mut self) -> Result<(), String> {
        self.kill().await?;
        self.process = spawn(&self.program, &self.arguments, &self.dir.path().join("log"))?;
        self.listens().await
    }
}

/// Returns the CPU time of this process and of the servers that have exited, or `None` if `/proc` is
/// unavailable.
pub(crate) fn processor_time() -> Option<Duration> {
    const TICK: Duration = Duration::from_millis(10);
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // Sum fields 14 to 17 of `proc_pid_stat(5)`. The second field is the process name, which may contain
    // spaces.
    let ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    ticks.map(|ticks| Some(TICK * ticks.parse::<u32>().ok()?)).sum()
}
