//! Manages server processes: starts them on free ports, monitors their CPU and memory usage, and kills them
//! on drop.

use std::fs::{File, OpenOptions, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// The time that a server is given to shut down gracefully.
const STOP: Duration = Duration::from_secs(60);
/// The number of log lines to show when a server fails.
const LOG_LINES: usize = 15;

/// Prints a progress message to standard error.
pub(crate) fn say(text: &str) {
    eprintln!("{text}");
}

/// Creates a temporary directory for the data of all servers in a run, under `dir` or the system's temporary
/// directory.
pub(crate) fn scratch_dir(dir: Option<&Path>) -> Result<tempfile::TempDir, String> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("ilmenite-bench-");
    let made = match dir {
        Some(dir) => builder.tempdir_in(dir),
        None => builder.tempdir(),
    };
    let base = made.map_err(|e| format!("cannot create a temporary directory: {e}"))?;
    // Servers that run as other users need to traverse this directory to reach their data.
    let open = std::fs::set_permissions(base.path(), Permissions::from_mode(0o711));
    open.map_err(|e| format!("{}: {e}", base.path().display()))?;
    Ok(base)
}

/// Returns a TCP port that is currently unused.
pub(crate) fn free_port() -> Result<u16, String> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(|e| format!("no free port: {e}"))?;
    let address = listener.local_addr().map_err(|e| format!("no free port: {e}"))?;
    Ok(address.port())
}

/// A server running as a child process. It has its own process group, so Ctrl-C reaches only the benchmark,
/// which then stops its children.
pub(crate) struct Server {
    name: &'static str,
    child: Child,
    log: PathBuf,
}

impl Server {
    pub(crate) fn spawn(name: &'static str, mut command: Command, log: PathBuf) -> Result<Server, String> {
        let file = open_log(&log)?;
        let copy = file.try_clone().map_err(|e| format!("{}: {e}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(copy)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|e| format!("{name} cannot be started: {e}"))?;
        Ok(Server { name, child, log })
    }

    /// Polls `is_ready` until it returns true. Fails if the process exits or `patience` elapses.
    pub(crate) async fn ready<F>(
        &mut self,
        patience: Duration,
        mut is_ready: impl FnMut() -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = bool>,
    {
        let deadline = Instant::now() + patience;
        loop {
            if let Some(status) = self.child.try_wait().map_err(|e| e.to_string())? {
                return Err(format!("{} exited with {status}:\n{}", self.name, self.log_end()));
            }
            let attempt = tokio::time::timeout(Duration::from_secs(5), is_ready());
            if attempt.await == Ok(true) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let seconds = patience.as_secs();
                return Err(format!(
                    "{} is not ready after {seconds} s:\n{}",
                    self.name,
                    self.log_end()
                ));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) fn log_end(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Sends `signal` and waits for the process to exit. On timeout, kills the process and returns an error.
    pub(crate) async fn stop(mut self, signal: rustix::process::Signal) -> Result<(), String> {
        if let Some(pid) = self
            .child
            .id()
            .and_then(|id| rustix::process::Pid::from_raw(id as i32))
        {
            // Ignore errors, because the process may already have exited.
            let _ = rustix::process::kill_process(pid, signal);
        }
        match tokio::time::timeout(STOP, self.child.wait()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(e)) => Err(format!("{}: {e}", self.name)),
            Err(_) => Err(format!(
                "{} did not finish within {} s",
                self.name,
                STOP.as_secs()
            )),
        }
    }
}

fn open_log(path: &Path) -> Result<File, String> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .map_err(|e| format!("{}: {e}", path.display()))
}

/// Runs a program to completion and returns its standard output if it succeeds.
pub(crate) async fn run(name: &str, mut command: Command, patience: Duration) -> Result<String, String> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(patience, command.output())
        .await
        .map_err(|_| format!("{name} did not finish within {} s", patience.as_secs()))?
        .map_err(|e| format!("{name} cannot be started: {e}"))?;
    finished(name, &output)
}

/// Returns a program's standard output, or an error containing its output if it failed.
fn finished(name: &str, output: &std::process::Output) -> Result<String, String> {
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(said);
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{name} failed with {}:\n{error}{said}", output.status))
}

/// Parses the parent PID and the CPU ticks from the contents of `/proc/<pid>/stat`.
fn parse_stat(stat: &str) -> Option<(u32, u64)> {
    // The process name, in parentheses, may itself contain spaces and parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let parent = fields.nth(1)?.parse().ok()?;
    let user: u64 = fields.nth(9)?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((parent, user + system))
}

/// Returns the total CPU ticks (hundredths of a second) used by the processes and their descendants.
fn ticks_of(roots: &[u32]) -> u64 {
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return 0;
    };
    let mut all: Vec<(u32, u32, u64)> = Vec::new();
    for entry in entries.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|n| n.parse::<u32>().ok()) else {
            continue;
        };
        let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        if let Some((parent, ticks)) = parse_stat(&stat) {
            all.push((pid, parent, ticks));
        }
    }
    let mut members: Vec<u32> = roots.to_vec();
    let mut at = 0;
    while at < members.len() {
        let parent = members[at];
        members.extend(all.iter().filter(|p| p.1 == parent).map(|p| p.0));
        at += 1;
    }
    all.iter().filter(|p| members.contains(&p.0)).map(|p| p.2).sum()
}

/// Returns the CPU time that the processes have used, without their descendants, in steps of 10 ms.
pub(crate) fn cpu_ms(pids: &[u32]) -> f64 {
    let ticks = |pid| Some(parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?.1);
    pids.iter().filter_map(ticks).sum::<u64>() as f64 * 10.0
}

/// Returns the CPU time that the processes have used, from their nanosecond clocks. Unlike a sum over
/// `/proc/<pid>/task`, it includes threads that have exited, such as those of MySQL's parallel scans.
#[allow(unsafe_code)]
pub(crate) fn precise_cpu_ms(pids: &[u32]) -> Result<f64, String> {
    let ms = |&pid: &u32| {
        let (mut clock, mut time) = (
            0,
            libc::timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
        );
        // SAFETY: Each call only writes through its pointer, which refers to a local variable.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid as libc::pid_t, &mut clock) == 0
                && libc::clock_gettime(clock, &mut time) == 0
        };
        is_read.then(|| time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6)
    };
    let total: Option<f64> = pids.iter().map(ms).sum();
    total.ok_or_else(|| "cannot read the server's CPU clock; it may have exited".into())
}

/// The CPU usage, as a fraction of one core, below which the servers count as idle.
const REST: f64 = 0.1;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Flushes the page cache and waits until the servers are idle, so that background work from one measurement
/// does not affect the next. Returns `false` on timeout.
pub(crate) async fn settle(roots: &[u32], patience: Duration) -> bool {
    // `sync` blocks until the data has been written to disk.
    let synced = tokio::task::spawn_blocking(rustix::fs::sync);
    let deadline = Instant::now() + patience;
    let _ = tokio::time::timeout(patience, synced).await;
    let (mut quiet, mut before) = (0, ticks_of(roots));
    while quiet < 2 {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = ticks_of(roots);
        let used = now.saturating_sub(before) as f64 / 100.0 / POLL_INTERVAL.as_secs_f64();
        quiet = if used < REST { quiet + 1 } else { 0 };
        before = now;
    }
    true
}

/// Returns the disk space allocated to a file or directory. Files that are deleted meanwhile do not count.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

/// Returns the anonymous memory of the processes, whether resident or swapped out.
pub(crate) fn anonymous_bytes(pids: &[u32]) -> Result<u64, String> {
    let bytes = |&pid| Some(memory_bytes(pid, "RssAnon:")? + memory_bytes(pid, "VmSwap:").unwrap_or(0));
    let total: Option<u64> = pids.iter().map(bytes).sum();
    total.ok_or_else(|| "cannot read the server's memory usage; it may have exited".into())
}

fn memory_bytes(pid: u32, name: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    parse_memory(&status, name)
}

fn parse_memory(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|l| l.strip_prefix(name))?;
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().ok()?;
    Some(kib << 10)
}

/// Waits for SIGTERM or SIGINT and returns an error message to report.
pub(crate) async fn interrupted() -> String {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return "cannot install the signal handlers".into();
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    "interrupted".into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_and_status_are_parsed() {
        let stat = "42 (a) b (c) S 7 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 9";
        assert_eq!(parse_stat(stat), Some((7, 300)));
        assert_eq!(parse_stat("nonsense"), None);
        assert_eq!(
            parse_memory("VmPeak:\t9 kB\nVmHWM:\t  12 kB\n", "VmHWM:"),
            Some(12 << 10)
        );
        let me = std::process::id();
        assert!(anonymous_bytes(&[me]).unwrap() > 1 << 16);
        assert!(anonymous_bytes(&[u32::MAX]).is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cpu_ticks_include_descendant_processes() {
        let mut command = Command::new("sh");
        command.args(["-c", "sh -c 'while :; do :; done' & wait"]);
        let dir = tempfile::tempdir().unwrap();
        let server = Server::spawn("sh", command, dir.path().join("log")).unwrap();
        let pid = server.pid().unwrap();
        let deadline = Instant::now() + Duration::from_secs(20);
        while ticks_of(&[pid]) < 10 {
            assert!(Instant::now() < deadline, "no ticks of the grandchild");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // Kill the whole process group, because the shell does not stop its children.
        let group = rustix::process::Pid::from_raw(pid as i32).unwrap();
        rustix::process::kill_process_group(group, rustix::process::Signal::KILL).unwrap();
        server.stop(rustix::process::Signal::KILL).await.unwrap();
    }

    #[tokio::test]
    async fn server_exit_or_startup_timeout_is_reported_with_its_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo no such luck; exit 3"]);
        let mut server = Server::spawn("sh", command, dir.path().join("a")).unwrap();
        let error = server.ready(Duration::from_secs(20), || async { false }).await;
        assert!(
            error.as_ref().is_err_and(|e| e.contains("no such luck")),
            "{error:?}"
        );
        let mut command = Command::new("sleep");
        command.arg("60");
        let mut server = Server::spawn("sleep", command, dir.path().join("b")).unwrap();
        let error = server.ready(Duration::from_millis(100), || async { false }).await;
        assert!(
            error.as_ref().is_err_and(|e| e.contains("not ready")),
            "{error:?}"
        );
    }
}
