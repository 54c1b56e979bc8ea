//! Starts MySQL or MariaDB for the differential tester, the end-to-end tests and the benchmarks.
//!
//! Each server gets a new data directory, in which `root` has no password. It reads no option file.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tokio::process::Command;

use super::{START, Server, data_template, directory, free_address, spawn};
use crate::client::{Client, Outcome, ServerEndpoint};
use crate::generator::Dialect;

/// The options that create MySQL's data directory. They skip flushes, because the directory is temporary.
const INITIALIZE_OPTIONS: [&str; 5] = [
    "--initialize-insecure",
    "--innodb-doublewrite=OFF",
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-flush-method=nosync",
    "--loose-innodb-log-writer-threads=OFF",
];

/// A MySQL or MariaDB server on a loopback port. Dropping it kills the server and removes its data.
pub struct Mysqld {
    server: Server,
    port: u16,
}

impl Mysqld {
    /// Returns the path of the installed MariaDB server program.
    pub fn find_mariadb() -> Result<PathBuf, String> {
        find(&["mariadbd"]).ok_or_else(|| "MariaDB is not installed (Debian package mariadb-server)".into())
    }

    /// Starts `program` with `options` in a new directory under `parent`, and waits until it accepts
    /// connections.
    pub async fn start(program: &Path, parent: &Path, options: &[&str]) -> Result<Mysqld, String> {
        let dir = tempfile::tempdir_in(parent).map_err(|e| format!("{}: {e}", parent.display()))?;
        let (dialect, address) = (dialect_of(program).await?, free_address()?);
        let server = launch(program, dialect, dir, ServerEndpoint::Port(address), options).await?;
        let port = address.port();
        Ok(Mysqld { server, port })
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn pid(&self) -> Option<u32> {
        self.server.process.id()
    }

    /// Returns the directory that holds the server's data directory, log and temporary files.
    pub fn dir(&self) -> &Path {
        self.server.dir.path()
    }

    /// Kills the server, waits until it has exited, and removes its data.
    pub async fn stop(mut self) -> Result<(), String> {
        self.server.kill().await
    }
}

/// How the differential tester uses MySQL or MariaDB.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PeerMode {
    /// It listens on a Unix socket and has no binary log.
    Alone,
    /// It runs as with `Alone`, and also lists its row locks in `performance_schema`.
    ListingLocks,
    /// It runs as with `Alone`, but has a binary log, as by default. Only then does every UPDATE of a row
    /// recompute all its generated columns.
    Logging,
    /// It listens on a loopback port, has a binary log with GTIDs, and survives SIGKILL.
    Replicating,
    /// It runs as with `Replicating`, but has `performance_schema` and does not flush its logs at each commit.
    MigrationSource,
}

impl Server {
    /// Starts a reference server with time zone data, using `program` or else the installed server.
    pub(crate) async fn peer(program: Option<&Path>) -> Result<(Server, Dialect), String> {
        Server::peer_with(program, PeerMode::Alone).await
    }

    pub(crate) async fn peer_with(
        program: Option<&Path>,
        mode: PeerMode,
    ) -> Result<(Server, Dialect), String> {
        let program = program.map(Path::to_owned);
        let program = program.or_else(|| find(&["mysqld", "mariadbd"]));
        let program = &program.ok_or(
            "cannot find mysqld or mariadbd; install one (Debian package mariadb-server) or specify it \
             with --peer",
        )?;
        let (dialect, dir) = (dialect_of(program).await?, directory()?);
        let endpoint = match mode {
            PeerMode::Alone | PeerMode::ListingLocks | PeerMode::Logging => {
                ServerEndpoint::Socket(socket_in(&dir))
            }
            PeerMode::Replicating | PeerMode::MigrationSource => ServerEndpoint::Port(free_address()?),
        };
        let options = peer_options(&endpoint, dialect);
        let mut options: Vec<&str> = options.split_whitespace().collect();
        if matches!(mode, PeerMode::ListingLocks) {
            // The last value of an option applies. Partitioned tables need a file for each table.
            options.extend(["--performance-schema=ON", "--innodb-file-per-table=ON"]);
        }
        if matches!(mode, PeerMode::Logging) {
            options.retain(|option| *option != "--skip-log-bin");
            options.extend(["--log-bin=binlog", "--sync-binlog=0"]);
        }
        if matches!(mode, PeerMode::MigrationSource) {
            options.extend([
                "--performance-schema=ON",
                "--sync-binlog=0",
                "--innodb-flush-log-at-trx-commit=2",
            ]);
        }
        let server = launch(program, dialect, dir, endpoint, &options).await?;
        let mut client = Client::new(server.place.clone());
        for sql in std::iter::once("SET sql_log_bin = 0".to_owned()).chain(crate::time_zones::statements()) {
            if let Outcome::Error { text, .. } | Outcome::Broken(text) = client.run(&sql).await {
                return Err(format!(
                    "cannot load time zones into {}: {text}",
                    program.display()
                ));
            }
        }
        Ok((server, dialect))
    }
}

/// Returns the options of a reference server. A server on a TCP port takes part in replication.
fn peer_options(endpoint: &ServerEndpoint, dialect: Dialect) -> String {
    let common = "--innodb-doublewrite=OFF --performance-schema=OFF --loose-innodb-log-writer-threads=OFF \
                  --innodb-stats-persistent=OFF";
    match endpoint {
        ServerEndpoint::Socket(_) => {
            format!("{common} --skip-log-bin --innodb-flush-log-at-trx-commit=0")
        }
        ServerEndpoint::Port(address) => {
            let gtids = match dialect {
                Dialect::MariaDb => "",
                _ => "--gtid-mode=ON --enforce-gtid-consistency=ON --relay-log-recovery=ON",
            };
            format!(
                "{common} {gtids} --server-id={} --log-bin=binlog --relay-log=relay --binlog-format=ROW \
                 --sync-binlog=1 --character-set-server=utf8mb4",
                address.port()
            )
        }
    }
}

/// Creates a data directory in `dir`, starts the server, and waits until it answers at `endpoint`.
async fn launch(
    program: &Path,
    dialect: Dialect,
    dir: TempDir,
    endpoint: ServerEndpoint,
    options: &[&str],
) -> Result<Server, String> {
    let data = dir.path().join("data");
    let mut arguments = vec![
        "--no-defaults".to_owned(),
        format!("--datadir={}", data.display()),
        // The server needs a private `tmpdir`, because it deletes all temporary tables there at startup,
        // including those of other servers.
        format!("--tmpdir={}", dir.path().display()),
    ];
    // The server runs as root only with `--user=root`.
    if rustix::process::geteuid().is_root() {
        arguments.push("--user=root".to_owned());
    }
    data_template::create(program, &data, initialize(program, dialect, &arguments)).await?;

    arguments.push(format!("--socket={}", socket_in(&dir).display()));
    arguments.push("--loose-mysqlx=OFF".to_owned());
    match &endpoint {
        ServerEndpoint::Socket(_) => arguments.push("--skip-networking".to_owned()),
        ServerEndpoint::Port(address) => arguments.extend([
            format!("--bind-address={}", address.ip()),
            format!("--port={}", address.port()),
        ]),
    }
    arguments.extend(options.iter().map(ToString::to_string));
    let mut server = Server {
        process: spawn(program, &arguments, &dir.path().join("log"))?,
        dir,
        program: program.to_owned(),
        arguments,
        place: endpoint,
    };
    server.answers().await?;
    Ok(server)
}

async fn initialize(program: &Path, dialect: Dialect, arguments: &[String]) -> Result<(), String> {
    let (installer, flags): (PathBuf, &[&str]) = match dialect {
        Dialect::MariaDb => (
            find(&["mariadb-install-db"]).ok_or("cannot find mariadb-install-db")?,
            &["--auth-root-authentication-method=normal", "--skip-test-db"],
        ),
        _ => (program.to_owned(), &INITIALIZE_OPTIONS),
    };
    let mut arguments = arguments.to_vec();
    arguments.extend(flags.iter().map(ToString::to_string));
    output(&installer, &arguments).await.map(drop)
}

fn socket_in(dir: &TempDir) -> PathBuf {
    dir.path().join("socket")
}

async fn dialect_of(program: &Path) -> Result<Dialect, String> {
    let version = output(program, &["--no-defaults", "--version"]).await?;
    Ok(match version.contains("MariaDB") {
        true => Dialect::MariaDb,
        false => Dialect::MySql,
    })
}

/// Returns the path of the first of these programs that is installed.
fn find(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from);
    let dirs: Vec<PathBuf> = std::env::split_paths(&path).chain(usual).collect();
    let mut files = names
        .iter()
        .flat_map(|name| dirs.iter().map(move |dir| dir.join(name)));
    files.find(|file| file.is_file())
}

/// Runs a program to completion and returns its standard output.
async fn output(program: &Path, arguments: &[impl AsRef<OsStr>]) -> Result<String, String> {
    let running = Command::new(program).args(arguments).kill_on_drop(true).output();
    let output = tokio::time::timeout(START, running).await;
    let output = output.unwrap_or_else(|e| Err(e.into()));
    let output = output.map_err(|e| format!("{}: {e}", program.display()))?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    match output.status.success() {
        true => Ok(stdout.into_owned()),
        false => Err(format!("{} failed:\n{stderr}{stdout}", program.display())),
    }
}
