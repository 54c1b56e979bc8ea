//! The database systems under comparison, behind the common `Peer` trait.

mod ilmenite;
mod innodb;
mod limit;
pub(crate) mod mysql;
mod postgres;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::machine;
use crate::process::{self, say};
use crate::workload::Index;
pub(crate) use ilmenite::{Engine, Ilmenite, IlmeniteOptions};
pub(crate) use innodb::{Flavor, InnoDb, MYSQL_SMALL_BUFFER};
pub(crate) use limit::Limit;
pub(crate) use postgres::{BLOCKING, CONCURRENTLY, Postgres};

/// The database and table used for index builds.
pub(crate) const DATABASE: &str = "bench";
pub(crate) const TABLE: &str = "sbtest1";
/// The timeout for server startup.
pub(crate) const START: Duration = Duration::from_secs(60);
/// The timeout for a single statement.
pub(crate) const STATEMENT: Duration = Duration::from_secs(4 * 3600);
/// The timeout for downloading and installing a server.
const INSTALL: Duration = Duration::from_secs(1800);

/// The memory and threads that Ilmenite has, which the other systems get too.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resources {
    pub cache_bytes: u64,
    pub sort_bytes: u64,
    /// The number of threads of an index build.
    pub threads: usize,
}

impl Resources {
    pub(crate) fn new(cache_bytes: u64, sort_bytes: u64) -> Resources {
        Resources {
            cache_bytes,
            sort_bytes,
            threads: machine::cores(),
        }
    }
}

/// The measurements of one index build.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BuildMeasurement {
    pub seconds: f64,
    /// The peak resident memory during the build. `None` if the server's processes share memory, because a
    /// sum would then be misleading.
    pub peak_bytes: Option<u64>,
    /// The number of object storage requests by operation, and of bytes transferred by direction.
    pub objects: BTreeMap<String, u64>,
}

/// A database server, with its own data directory, that the benchmark starts and controls.
#[async_trait]
pub(crate) trait Peer: Send {
    fn name(&self) -> &'static str;
    fn version(&self) -> String;
    /// Returns all non-default settings, for the report.
    fn settings(&self) -> Vec<String>;
    /// Returns the names of this server's index build methods. Each method is compared as a separate system.
    fn variants(&self) -> Vec<String>;
    /// Returns whether this server supports building the given index.
    fn builds(&self, _index: Index) -> bool {
        true
    }
    fn pids(&self) -> Vec<u32>;
    /// Returns the server's address if it uses the MySQL protocol.
    fn mysql(&self) -> Option<mysql::Address>;
    /// Creates and loads the table used for index builds.
    async fn load(&mut self, rows: u64) -> Result<(), String>;
    /// Creates a table, loads `rows` rows, and drops the table. Returns the load time in seconds.
    async fn bulk_load(&mut self, rows: u64) -> Result<f64, String>;
    async fn build(&mut self, variant: &str, index: Index) -> Result<BuildMeasurement, String>;
    async fn drop_indexes(&mut self, index: Index) -> Result<(), String>;
    /// Copies the server's data files into a new directory for `bench limit`. Returns `false` if
    /// `bench limit` cannot read this server's format.
    async fn snapshot(&mut self, _to: &Path) -> Result<bool, String> {
        Ok(false)
    }
    async fn stop(self: Box<Self>) -> Result<(), String>;
}

/// Stops all servers and removes their data. Errors are printed and otherwise ignored.
pub(crate) async fn clear(peers: Vec<Box<dyn Peer>>, base: tempfile::TempDir) {
    for peer in peers {
        let name = peer.name();
        if let Err(e) = peer.stop().await {
            say(&format!("{name} did not stop cleanly: {e}"));
        }
    }
    if let Err(e) = base.close() {
        say(&format!("the servers' data could not be removed: {e}"));
    }
}

/// Runs one of the repository's scripts that install a server from conda-forge, and returns the path of the
/// server's program.
async fn install(script: &str) -> Result<PathBuf, String> {
    let script = format!("scripts/{script}");
    let command = tokio::process::Command::new(machine::root().join(&script));
    Ok(process::run(&script, command, INSTALL).await?.trim_end().into())
}

/// Creates a subdirectory of `base`. `owner` is set for a server that runs as a different user.
fn make_dir(base: &Path, name: &str, owner: Option<Owner>) -> Result<PathBuf, String> {
    let dir = base.join(name);
    let made = std::fs::create_dir(&dir).and_then(|()| match owner {
        Some(owner) => std::os::unix::fs::chown(&dir, Some(owner.user), Some(owner.group)),
        None => Ok(()),
    });
    made.map_err(|e| format!("{}: {e}", dir.display()))?;
    Ok(dir)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Owner {
    user: u32,
    group: u32,
}

/// Looks up a user by name in the contents of `/etc/passwd`.
fn find_user(passwd: &str, name: &str) -> Option<Owner> {
    passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        if fields.next()? != name {
            return None;
        }
        let user = fields.nth(1)?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        Some(Owner { user, group })
    })
}

/// Awaits `work` and returns its result and duration in seconds. Fails if it exceeds the statement timeout.
async fn timed<T>(what: &str, work: impl Future<Output = Result<T, String>>) -> Result<(T, f64), String> {
    let began = std::time::Instant::now();
    let result = tokio::time::timeout(STATEMENT, work)
        .await
        .map_err(|_| format!("{what} did not finish within {} s", STATEMENT.as_secs()))??;
    Ok((result, began.elapsed().as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_their_whole_name() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\npostgres:x:105:109::/var/lib:/bin/bash\n";
        assert_eq!(
            find_user(passwd, "postgres"),
            Some(Owner {
                user: 105,
                group: 109
            })
        );
        assert_eq!(find_user(passwd, "post"), None);
    }
}
