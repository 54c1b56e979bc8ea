//! Shared helpers of the targets `e2e` and `system`: they run the real binary in a temporary directory and
//! connect clients to it.

#![allow(dead_code, reason = "each target uses a part of the helpers")]

pub(crate) mod browser;
pub(crate) mod change_kinds;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod compaction;
pub(crate) mod hold;
pub(crate) mod http;
pub(crate) mod job;
pub(crate) mod load;
pub(crate) mod migration_files;
pub(crate) mod minio;
mod program;
pub(crate) mod raw_client;
pub(crate) mod replication;
pub(crate) mod s3;
pub(crate) mod shipping;
mod sql;
pub(crate) mod sysbench;
pub(crate) mod tidb;
pub(crate) mod upgrade;
mod worker;
pub(crate) mod writers;

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier, data_directory, data_root};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use tempfile::TempDir;
use tokio::task::JoinHandle;

pub(crate) use program::Program;
pub(crate) use sql::*;

/// The timeout for server startup. It is generous enough for a debug build that recovers from a crash on a
/// busy machine.
const START: Duration = Duration::from_secs(60);
/// The number of trailing server log lines to print when a test fails.
const LOG_LINES: usize = 60;

/// Returns a command that runs the `ilmenite` binary. If `ILMENITE_STAND_IN` names a wrapper (see
/// `scripts/real-tikv`), the command runs the wrapper and passes it the binary's path in `ILMENITE`.
pub(crate) fn binary() -> Command {
    let ours = env!("CARGO_BIN_EXE_ilmenite");
    match std::env::var_os(STAND_IN) {
        None => Command::new(ours),
        Some(path) => {
            let mut command = Command::new(path);
            command.env("ILMENITE", ours);
            command
        }
    }
}

const STAND_IN: &str = "ILMENITE_STAND_IN";

/// Returns whether the tests run against `ilmenite store`, which supports fault injection, rather than a real
/// TiKV.
pub(crate) fn stores_are_ours() -> bool {
    std::env::var_os(STAND_IN).is_none()
}

/// Awaits `work` and panics if it takes longer than `seconds`, so that no test hangs.
pub(crate) async fn within<T>(seconds: u64, what: &str, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(Duration::from_secs(seconds), work).await {
        Ok(result) => result,
        Err(_) => panic!("{what} took over {seconds} s"),
    }
}

/// Polls `done` until it returns true. Panics after `seconds`.
pub(crate) async fn wait_until<F: Future<Output = bool>>(
    seconds: u64,
    what: &str,
    mut done: impl FnMut() -> F,
) {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    while !done().await {
        assert!(Instant::now() < deadline, "waited {seconds} s in vain: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a free port for a process that cannot choose its own, or that must keep its port across a restart.
///
/// The port is below the ephemeral range, so that no socket of another test takes it while the process is
/// down.
pub(crate) fn reserve_port() -> u16 {
    const PORTS: std::ops::Range<u32> = 21_000..32_000;
    static RESERVED: AtomicU32 = AtomicU32::new(0);
    // The process id separates concurrent runs of this binary.
    let next = |_| {
        let offset = std::process::id() % 110 * 100 + RESERVED.fetch_add(1, Ordering::Relaxed);
        (PORTS.start + offset % (PORTS.end - PORTS.start)) as u16
    };
    // The probe does not listen, so it cannot block the port if a child process briefly inherits it.
    let is_free = |port: &u16| {
        let probe = tokio::net::TcpSocket::new_v4().expect("a socket");
        probe.set_reuseaddr(true).expect("the option is supported");
        probe.bind(([127, 0, 0, 1], *port).into()).is_ok()
    };
    PORTS.map(next).find(is_free).expect("a free port")
}

/// Returns the server arguments for a test that sends SIGTERM while a statement is running. They shorten the
/// statement's grace period in the fast tier.
pub(crate) fn drain_args() -> &'static [&'static str] {
    by_tier::<&[&str]>(&["--drain-ms", "500"], &[])
}

/// A server process. Its data, object storage and log live in one temporary directory that is removed on
/// drop.
pub(crate) struct Server {
    dir: TempDir,
    /// The value of `--store`, or `None` for an embedded store in the temporary directory.
    store: Option<String>,
    /// Whether the process is `ilmenite worker`, which has only a status address.
    is_worker: bool,
    /// The program of the next start.
    pub program: Program,
    args: Vec<String>,
    /// Additional environment variables.
    env: BTreeMap<&'static str, String>,
    /// The working directory of the process, or `None` to inherit it.
    working_dir: Option<PathBuf>,
    /// The value of `--port`. Zero lets the process choose a port at each start.
    port: u16,
    /// The value of `--status-port`, likewise.
    status_port: u16,
    child: Option<Child>,
    address: SocketAddr,
    status_address: SocketAddr,
}

impl Server {
    pub(crate) async fn start() -> Server {
        Server::with_args(&[]).await
    }

    /// Starts a server with a small memory budget per task slot, so that index builds of a few megabytes go
    /// through object storage. With an even smaller budget, merging many sorted runs would stall waiting for
    /// memory.
    pub(crate) async fn with_small_slots() -> Server {
        Server::with_small_slots_and(&[]).await
    }

    /// Like `with_small_slots`, but with additional command-line arguments.
    pub(crate) async fn with_small_slots_and(args: &[&str]) -> Server {
        let server = Server::with_args(&[&["--slots", "4"], args].concat()).await;
        let mut conn = server.connect().await;
        run(&mut conn, "SET GLOBAL ilmenite_ddl_memory_budget = 67108864").await;
        server
    }

    /// Starts a server whose settings make index builds on `count` rows go through object storage.
    pub(crate) async fn for_rows(count: i64) -> Server {
        if count > 100_000 {
            return Server::start().await;
        }
        let server = Server::with_small_slots().await;
        if count < 40_000 {
            // So few entries would be sorted in memory even with a small budget.
            run(
                &mut server.connect().await,
                "SET GLOBAL ilmenite_ddl_shuffle = OFF",
            )
            .await;
        }
        server
    }

    pub(crate) async fn with_args(args: &[&str]) -> Server {
        Server::on(None, args).await
    }

    /// Starts a server on the shared store at the URL `store`, or on an embedded store if it is `None`.
    pub(crate) async fn on(store: Option<String>, args: &[&str]) -> Server {
        let mut server = Server::stopped(store, args);
        server.restart().await;
        server
    }

    /// Creates a server that has no data and is not started yet.
    pub(crate) fn stopped(store: Option<String>, args: &[&str]) -> Server {
        // Several tests open more than a thousand sockets, and they share this process.
        ilmenite_base::open_file_limit::raise_limit();
        let dir = data_directory();
        std::fs::create_dir(dir.path().join("objects")).expect("a directory for objects");
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let args = args.iter().map(ToString::to_string).collect();
        Server {
            dir,
            store,
            is_worker: false,
            program: Program::Current,
            args,
            env: BTreeMap::from([("ILMENITE_SECURE_FILE_PRIV", data_root().display().to_string())]),
            working_dir: None,
            port: 0,
            status_port: 0,
            child: None,
            address: nowhere,
            status_address: nowhere,
        }
    }

    /// Starts the process on the server's existing directory. Panics and prints the log if it does not become
    /// ready.
    pub(crate) async fn restart(&mut self) {
        let begin = self.spawn();
        self.ready(begin).await;
    }

    /// Starts the process without waiting for it. Returns the current log offset, to be passed to `ready`.
    pub(crate) fn spawn(&mut self) -> u64 {
        assert!(self.child.is_none(), "it runs already");
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_path())
            .expect("a log file");
        let begin = log.metadata().expect("the log's length").len();
        let command = self
            .command()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.child = Some(command.expect("the server's binary runs"));
        begin
    }

    /// Sets the extra command-line arguments for the next start.
    pub(crate) fn set_args(&mut self, args: &[&str]) {
        self.args = args.iter().map(ToString::to_string).collect();
    }

    /// Sets the port for MySQL clients from the next start on. See [`reserve_port`].
    pub(crate) fn set_port(&mut self, port: u16) {
        self.port = port;
    }

    /// Reserves both ports, whose addresses are then known before the process is ready.
    pub(crate) fn fix_ports(&mut self) {
        (self.port, self.status_port) = (reserve_port(), reserve_port());
        self.address.set_port(self.port);
        self.status_address.set_port(self.status_port);
    }

    /// Restarts the server for a measurement of its peak memory. Its allocator then returns free memory
    /// immediately, so that the peak does not depend on timing.
    pub(crate) async fn reset_peak_memory(&mut self) {
        self.stop().await;
        self.env.insert("MIMALLOC_PURGE_DELAY", "0".to_owned());
        self.restart().await;
    }

    /// Returns the additional environment variables of the next start.
    pub(crate) fn env_mut(&mut self) -> &mut BTreeMap<&'static str, String> {
        &mut self.env
    }

    /// Sets the system time zone for the next start.
    pub(crate) fn set_zone(&mut self, zone: &str) {
        self.env.insert("TZ", zone.to_owned());
    }

    /// Sets the failpoints, each as `name=action`, from the next start on. The action `panic` is a crash.
    pub(crate) fn set_failpoints(&mut self, failpoints: &[String]) {
        self.env.insert("FAILPOINTS", failpoints.join(";"));
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.take_if(|child| child.try_wait().unwrap().is_some());
        self.child.is_none()
    }

    /// Makes the server's temporary directory the working directory from the next start on.
    pub(crate) fn run_in_own_dir(&mut self) {
        self.working_dir = Some(self.dir().to_owned());
    }

    /// Returns the current size of the log.
    pub(crate) fn log_bytes(&self) -> u64 {
        std::fs::metadata(self.log_path()).expect("the log").len()
    }

    /// Waits until the process accepts connections. `begin` is the log offset at which the process was
    /// started.
    pub(crate) async fn ready(&mut self, begin: u64) {
        if let Err(status) = self.try_ready(begin).await {
            panic!("the server ended with {status}");
        }
    }

    /// Waits like `ready`, but returns the exit status if the process ends instead.
    pub(crate) async fn try_ready(&mut self, begin: u64) -> Result<(), ExitStatus> {
        let deadline = Instant::now() + START;
        loop {
            let text = self.log_from(begin);
            if let Some((address, status_address)) = ready_addresses(&text) {
                (self.address, self.status_address) = (address, status_address);
                return Ok(());
            }
            let ended = self
                .child
                .as_mut()
                .and_then(|c| c.try_wait().expect("a child of ours"));
            if let Some(status) = ended {
                self.child = None;
                return Err(status);
            }
            assert!(
                Instant::now() < deadline,
                "the server is not ready after {START:?}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the command that `restart` runs.
    pub(crate) fn command(&self) -> Command {
        let mut command = self.program.command();
        command.env("ILMENITE_TEST_HOLDS", self.dir());
        if self.is_worker {
            command
                .args(["worker", "--store"])
                .args(&self.store)
                .args(&self.args);
            command.env("TMPDIR", self.dir());
            return command;
        }
        command.arg("server").arg("--store");
        match &self.store {
            Some(url) => command.arg(url).arg("--temp-dir").arg(self.data_dir()),
            None => command.arg(self.data_dir()),
        };
        command
            .args(["--port", &self.port.to_string()])
            .args(["--status-port", &self.status_port.to_string()])
            .args(&self.args)
            .envs(&self.env);
        if let Some(dir) = &self.working_dir {
            command.current_dir(dir);
        }
        command
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("it can be killed");
            child.wait().expect("it has ended");
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().expect("a running server").id()
    }

    pub(crate) fn signal(&self, name: &str) {
        send_signal(self.pid(), name);
    }

    /// Returns the peak resident memory of the process since it started.
    #[cfg(target_os = "linux")]
    pub(crate) fn peak_resident_bytes(&self) -> u64 {
        let pid = self.child.as_ref().expect("a running server").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process's status");
        let line = status
            .lines()
            .find_map(|l| l.strip_prefix("VmHWM:"))
            .expect("a peak");
        line.trim()
            .trim_end_matches(" kB")
            .parse::<u64>()
            .expect("a number")
            << 10
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn thread_count(&self) -> usize {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid()));
        threads.expect("the process runs").count()
    }

    /// Returns the CPU time that the process has used, which hardly depends on the machine's load.
    #[cfg(target_os = "linux")]
    pub(crate) fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the process runs");
        let fields = stat
            .rsplit_once(')')
            .expect("a command name")
            .1
            .split_whitespace();
        // The fields `utime` and `stime` count ticks of 10 ms.
        let ticks = fields
            .skip(11)
            .take(2)
            .map(|field| field.parse::<u64>().expect("a number"));
        Duration::from_millis(10 * ticks.sum::<u64>())
    }

    /// Runs `sql` on a new connection in a background task. Returns the connection id and the task once the
    /// server is executing the statement, which must not end before the test ends or unblocks it.
    pub(crate) async fn start_statement(&self, sql: &'static str) -> (u32, JoinHandle<Result<(), Error>>) {
        let (mut conn, mut observer) = (self.connect().await, self.connect().await);
        let id = conn.id();
        let task = tokio::spawn(async move { conn.query_drop(sql).await });
        let info = format!("SELECT INFO FROM information_schema.processlist WHERE ID = {id}");
        within(120, "starting the statement", async {
            while rows(&mut observer, &info).await != [[sql]] {
                assert!(!task.is_finished(), "{sql} has already ended");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
        (id, task)
    }

    /// Waits for the process to exit, without signalling it.
    pub(crate) async fn exit(&mut self, seconds: u64) -> ExitStatus {
        let deadline = Instant::now() + Duration::from_secs(seconds);
        loop {
            let child = self.child.as_mut().expect("a running server");
            if let Some(status) = child.try_wait().expect("a child of ours") {
                self.child = None;
                return status;
            }
            assert!(
                Instant::now() < deadline,
                "the server has not ended after {seconds} s"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Sends SIGTERM and asserts that the process exits with code 0.
    pub(crate) async fn stop(&mut self) {
        self.signal("TERM");
        let began = Instant::now();
        let status = self.exit(120).await;
        assert_time_limit(began.elapsed(), Duration::from_secs(10), "the shutdown");
        assert_eq!(status.code(), Some(0), "exit code after SIGTERM");
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn status_address(&self) -> SocketAddr {
        self.status_address
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn objects_dir(&self) -> PathBuf {
        self.dir.path().join("objects")
    }

    pub(crate) fn objects_uri(&self) -> String {
        format!("file://{}", self.objects_dir().display())
    }

    /// Returns all files in the server's object storage directory.
    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        files_below(&self.objects_dir())
    }

    pub(crate) fn opts(&self) -> OptsBuilder {
        OptsBuilder::default()
            .ip_or_hostname(self.address.ip().to_string())
            .tcp_port(self.address.port())
            .user(Some("root"))
            .db_name(Some("test"))
            .prefer_socket(Some(false))
            .tcp_nodelay(true)
    }

    pub(crate) async fn connect(&self) -> Conn {
        self.connect_with(self.opts()).await
    }

    pub(crate) async fn connect_with(&self, opts: impl Into<Opts>) -> Conn {
        let conn = within(60, "connecting", Conn::new(opts.into())).await;
        conn.unwrap_or_else(|e| panic!("cannot connect: {e}"))
    }

    /// Sends a GET request to the status port, asserts that it succeeds, and returns the body.
    pub(crate) async fn get(&self, path: &str) -> String {
        let answer = http::request(self.status_address, &format!("GET {path}"), &[], "").await;
        assert_eq!(answer.status, 200, "GET {path}: {answer:?}");
        answer.body
    }

    /// Returns the sum of a metric over all its labels, or 0 if the metric has not been recorded yet.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics").await;
        let of_metric = text.lines().filter(|l| {
            l.strip_prefix(name)
                .is_some_and(|rest| rest.starts_with(['{', ' ']))
        });
        of_metric
            .filter_map(|l| l.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    pub(crate) fn log(&self) -> String {
        self.log_from(0)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("server.log")
    }

    fn log_from(&self, begin: u64) -> String {
        use std::io::{Read, Seek, SeekFrom};
        let mut text = Vec::new();
        let mut file = File::open(self.log_path()).expect("the log");
        file.seek(SeekFrom::Start(begin)).expect("a place in the log");
        file.read_to_end(&mut text).expect("the log");
        String::from_utf8_lossy(&text).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LOG_LINES)..];
            eprintln!(
                "--- the server's log, last {} of {} lines",
                shown.len(),
                lines.len()
            );
            eprintln!("{}", shown.join("\n"));
        }
        self.kill();
    }
}

/// Sends a signal, such as `TERM`, with the shell's built-in command, because not every system has a `kill`
/// program.
pub(crate) fn send_signal(pid: u32, name: &str) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status();
    assert!(status.expect("a shell runs").success());
}

/// Parses the MySQL address and the status address from the server's readiness log line.
fn ready_addresses(log: &str) -> Option<(SocketAddr, SocketAddr)> {
    // Consider only complete lines, because the last one may be partly written.
    let mut lines = log.split_inclusive('\n').filter(|l| l.ends_with('\n'));
    let line = lines.rfind(|l| l.contains("server is ready for") || l.contains("worker is ready for"))?;
    let field = |name: &str| {
        let rest = line.split_once(&format!("[{name}="))?.1;
        rest.split_once(']')?.0.trim_matches('"').parse().ok()
    };
    let status_address = field("status_address")?;
    Some((field("address").unwrap_or(status_address), status_address))
}

pub(crate) fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(dir) = dirs.pop() {
        // A directory may be deleted during the walk.
        let Ok(entries) = std::fs::read_dir(&dir) else {
            continue;
        };
        for path in entries.flatten().map(|e| e.path()) {
            if path.is_dir() {
                dirs.push(path);
            } else {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// Runs `command` to completion and returns its exit code and its combined stdout and stderr. Panics after
/// `seconds`.
pub(crate) async fn output(mut command: Command, seconds: u64) -> (Option<i32>, String) {
    let dir = data_directory();
    let path = dir.path().join("output");
    let file = File::create(&path).expect("a file for the output");
    command
        .stdin(Stdio::null())
        .stdout(file.try_clone().expect("a second handle"))
        .stderr(file);
    let mut child = command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        let status = child.try_wait().expect("a child of ours");
        if status.is_none() && Instant::now() >= deadline {
            child.kill().expect("it can be killed");
            child.wait().expect("it has ended");
        }
        let text = || String::from_utf8_lossy(&std::fs::read(&path).expect("the output")).into_owned();
        match status {
            Some(status) => return (status.code(), text()),
            None if Instant::now() >= deadline => {
                panic!("{command:?} has not ended after {seconds} s:\n{}", text())
            }
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Returns the path of the first of `names` that is on the `PATH`. Panics if there is none.
pub(crate) fn required_program(names: &[&str]) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = names
        .iter()
        .flat_map(|name| std::env::split_paths(&path).map(move |dir| dir.join(name)))
        .find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("this test needs {} in PATH", names.join(" or ")))
}

/// Returns the MySQL server program that `ILMENITE_MYSQLD` names. Panics if the variable is not set.
pub(crate) fn mysqld_program() -> PathBuf {
    let program = std::env::var_os("ILMENITE_MYSQLD").map(PathBuf::from);
    program.expect("this test needs MySQL: set ILMENITE_MYSQLD to the path that scripts/mysqld prints")
}
