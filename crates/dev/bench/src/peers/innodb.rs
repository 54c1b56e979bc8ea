//! Runs MySQL or MariaDB as a benchmark system. MySQL comes from conda-forge, and MariaDB from Debian's
//! `mariadb-server` package.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use ilmenite_oracle::Mysqld;

use super::mysql::{self, Address};
use super::{BuildMeasurement, DATABASE, Peer, Resources, TABLE, install, timed};
use crate::process::{self, say};
use crate::workload::Index;
use crate::{data, machine};

const ONLINE: &str = ", ALGORITHM=INPLACE, LOCK=NONE";
/// The largest values that the servers accept.
const MAX_MARIADB_SORT_BYTES: u64 = 64 << 20;
const MAX_MYSQL_DDL_BYTES: u64 = u32::MAX as u64;
const MAX_MYSQL_DDL_THREADS: usize = 64;
/// MySQL with a DDL buffer of 64 MiB. MySQL touches its whole buffer in every build, so a large buffer can
/// cost more time than it saves.
pub(crate) const MYSQL_SMALL_BUFFER: &str = "mysql-64m";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flavor {
    MySql,
    MariaDb,
}

impl Flavor {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Flavor::MySql => "mysql",
            Flavor::MariaDb => "mariadb",
        }
    }

    /// Returns the server settings. Commits are durable, as with Ilmenite's `--sync=on`, and the binary log
    /// is off.
    fn settings(self, resources: Resources) -> Vec<String> {
        let mut settings = vec![
            format!("innodb_buffer_pool_size={}", resources.cache_bytes),
            "innodb_flush_log_at_trx_commit=1".into(),
            "local_infile=ON".into(),
            "max_connections=200".into(),
        ];
        let (sort_bytes, threads) = (resources.sort_bytes, resources.threads.min(MAX_MYSQL_DDL_THREADS));
        match self {
            Flavor::MySql => settings.extend([
                format!("innodb_ddl_buffer_size={}", sort_bytes.min(MAX_MYSQL_DDL_BYTES)),
                format!("innodb_ddl_threads={threads}"),
                format!("innodb_parallel_read_threads={threads}"),
                "innodb_redo_log_capacity=512M".into(),
                "skip-log-bin".into(),
                // MariaDB has none of these by default. They cost CPU time that the clients share.
                "innodb_log_writer_threads=OFF".into(),
                "performance_schema=OFF".into(),
            ]),
            // MariaDB builds an index on one thread, with three buffers of this size.
            Flavor::MariaDb => settings.extend([
                format!(
                    "innodb_sort_buffer_size={}",
                    (sort_bytes / 3).min(MAX_MARIADB_SORT_BYTES)
                ),
                "innodb_log_file_size=512M".into(),
            ]),
        }
        settings
    }

    /// Returns the server program, or the reason why it is not available.
    async fn program(self) -> Result<PathBuf, String> {
        match self {
            Flavor::MySql => install("mysqld").await,
            Flavor::MariaDb => Mysqld::find_mariadb(),
        }
    }
}

pub(crate) struct InnoDb {
    flavor: Flavor,
    server: Mysqld,
    address: Address,
    program: PathBuf,
    settings: Vec<String>,
}

impl InnoDb {
    /// Starts the server with the default settings plus `extra`. Returns `None`, and prints the reason, if
    /// the server is not available.
    pub(crate) async fn start(
        flavor: Flavor,
        base: &Path,
        resources: Resources,
        extra: &[String],
    ) -> Result<Option<InnoDb>, String> {
        let name = flavor.name();
        let program = match flavor.program().await {
            Ok(program) => program,
            Err(reason) => {
                say(&format!("{name}: skipped because {reason}"));
                return Ok(None);
            }
        };
        let settings = [&flavor.settings(resources), extra].concat();
        let options: Vec<String> = settings.iter().map(|setting| format!("--{setting}")).collect();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let server = Mysqld::start(&program, base, &options).await?;
        let address = Address { port: server.port() };
        address.run(None, &format!("CREATE DATABASE {DATABASE}")).await?;
        Ok(Some(InnoDb {
            flavor,
            server,
            address,
            program,
            settings,
        }))
    }

    async fn run(&self, sql: &str) -> Result<(), String> {
        self.address.run(Some(DATABASE), sql).await
    }
}

#[async_trait]
impl Peer for InnoDb {
    fn name(&self) -> &'static str {
        self.flavor.name()
    }

    fn version(&self) -> String {
        machine::version_of(&self.program, "--version")
    }

    fn settings(&self) -> Vec<String> {
        self.settings.clone()
    }

    fn variants(&self) -> Vec<String> {
        match self.flavor {
            Flavor::MySql => vec![self.name().into(), MYSQL_SMALL_BUFFER.into()],
            Flavor::MariaDb => vec![self.name().into()],
        }
    }

    fn pids(&self) -> Vec<u32> {
        self.server.pid().into_iter().collect()
    }

    fn mysql(&self) -> Option<Address> {
        Some(self.address)
    }

    async fn load(&mut self, rows: u64) -> Result<(), String> {
        self.run(&data::create_table(TABLE)).await?;
        let mut conn = self.address.connect(Some(DATABASE)).await?;
        mysql::load(&mut conn, TABLE, rows).await
    }

    async fn bulk_load(&mut self, rows: u64) -> Result<f64, String> {
        mysql::bulk_load(self.address, rows).await
    }

    async fn build(&mut self, variant: &str, index: Index) -> Result<BuildMeasurement, String> {
        let mut conn = self.address.connect(Some(DATABASE)).await?;
        if variant == MYSQL_SMALL_BUFFER {
            mysql::run(&mut conn, "SET innodb_ddl_buffer_size = 67108864").await?;
        }
        for pid in self.pids() {
            process::reset_peak(pid);
        }
        let sql = index.add_mysql(TABLE, ONLINE);
        let (_, seconds) = timed(&sql, mysql::run(&mut conn, &sql)).await?;
        Ok(BuildMeasurement {
            seconds,
            peak_bytes: self.server.pid().and_then(process::peak_bytes),
            ..BuildMeasurement::default()
        })
    }

    async fn drop_indexes(&mut self, index: Index) -> Result<(), String> {
        self.run(&index.drop_mysql(TABLE)).await
    }

    async fn stop(self: Box<Self>) -> Result<(), String> {
        self.server.stop().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_builds_get_the_sort_memory_and_threads_up_to_the_servers_limits() {
        let has = |flavor: Flavor, sort_bytes: u64, setting: &str| {
            let resources = Resources {
                cache_bytes: 1 << 30,
                sort_bytes,
                threads: 100,
            };
            flavor.settings(resources).contains(&setting.into())
        };
        assert!(has(Flavor::MySql, 1 << 30, "innodb_ddl_buffer_size=1073741824"));
        assert!(has(Flavor::MySql, 1 << 40, "innodb_ddl_buffer_size=4294967295"));
        assert!(has(Flavor::MySql, 1 << 30, "innodb_ddl_threads=64"));
        assert!(has(Flavor::MariaDb, 3 << 20, "innodb_sort_buffer_size=1048576"));
        assert!(has(Flavor::MariaDb, 1 << 30, "innodb_sort_buffer_size=67108864"));
    }
}
