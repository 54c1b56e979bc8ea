//! The command-line arguments of `bench run`.

use std::path::PathBuf;

use clap::Args;

use crate::peers::Engine;
use crate::workload::Workload;

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Number of rows in the table that indexes are built on
    #[arg(long, default_value_t = 1_000_000)]
    pub rows: u64,

    /// Number of rounds; medians are reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub runs: u32,

    /// Workloads to run: k, c, composite, unique, three, point_select, read_only, read_write, write_only,
    /// insert, update_index, random_ranges, bulk_load
    #[arg(long, value_delimiter = ',', default_value = "k,c,unique,three")]
    pub workloads: Vec<Workload>,

    /// Systems to run, by name or name prefix: mysql, mysql-64m, mariadb, postgres-blocking,
    /// postgres-concurrently, limit-sort, limit-full, ilmenite-{none,file,s3}-{sort,full}, or
    /// ilmenite-store-… with --engine store [default: all]
    #[arg(long, value_delimiter = ',')]
    pub systems: Vec<String>,

    /// The server binary to measure [default: `ilmenite` in this program's directory]
    #[arg(long, value_name = "PATH")]
    pub binary: Option<PathBuf>,

    /// Ilmenite's storage mode
    #[arg(long, value_enum, default_value = "embedded")]
    pub engine: Engine,

    /// Size of each system's block cache or buffer pool, in bytes
    #[arg(long, default_value_t = 1 << 30)]
    pub cache_bytes: u64,

    /// Value of `ilmenite_ddl_memory_budget`, and the other systems' sort memory, in bytes
    #[arg(long, default_value_t = 1 << 30)]
    pub budget_bytes: u64,

    /// Also run builds that sort through this S3 location (a `tidb_cloud_storage_uri`)
    #[arg(long, value_name = "URI", env = "BENCH_S3_URI", hide_env_values = true)]
    pub s3_uri: Option<String>,

    /// Build the indexes under a read-write client load and measure the clients too; this modifies the rows
    #[arg(long)]
    pub load: bool,

    /// Client request rate under --load, as a fraction of the maximum throughput
    #[arg(long, default_value_t = 0.7)]
    pub load_share: f64,

    /// Duration in seconds of each OLTP run, and of the phase without a build under --load
    #[arg(long, default_value_t = 20)]
    pub seconds: u64,

    /// Number of client connections for OLTP runs and for --load
    #[arg(long, default_value_t = 16)]
    pub threads: u32,

    /// Number of rows in the table for OLTP runs
    #[arg(long, default_value_t = 1_000_000)]
    pub oltp_rows: u64,

    /// Additional MySQL setting, as `name=value`
    #[arg(long = "mysql-set", value_name = "SETTING")]
    pub mysql_settings: Vec<String>,

    /// Additional MariaDB setting, as `name=value`
    #[arg(long = "mariadb-set", value_name = "SETTING")]
    pub mariadb_settings: Vec<String>,

    /// Additional PostgreSQL setting, as `name=value`
    #[arg(long = "postgres-set", value_name = "SETTING")]
    pub postgres_settings: Vec<String>,

    /// PostgreSQL's locale. The C locale compares strings bytewise, like the other systems in this benchmark
    #[arg(long, default_value = "C")]
    pub postgres_locale: String,

    /// Directory for the servers' temporary data [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,

    /// Directory to append results and write the plot to [default: the repository's benchmark results
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,

    /// Do not store the results, for trial runs
    #[arg(long)]
    pub no_record: bool,
}

impl RunArgs {
    /// Returns whether `--systems` selects this system.
    pub(crate) fn wants(&self, system: &str) -> bool {
        is_wanted(&self.systems, system)
    }

    /// Returns whether `--systems` selects any of a server's index build methods. The filter may be longer
    /// than the server name: `ilmenite-none` selects the server `ilmenite`.
    pub(crate) fn wants_any_of(&self, server: &str) -> bool {
        self.wants(server) || self.systems.iter().any(|s| is_wanted(&[server.into()], s))
    }
}

fn is_wanted(filter: &[String], system: &str) -> bool {
    let begins = |wanted: &String| {
        let rest = system.strip_prefix(&wanted[..]);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    filter.is_empty() || filter.iter().any(begins)
}

pub(crate) fn find_binary(given: Option<&PathBuf>) -> Result<PathBuf, String> {
    let path = match given {
        Some(path) => path.clone(),
        None => std::env::current_exe()
            .map_err(|e| e.to_string())?
            .with_file_name("ilmenite"),
    };
    match path.is_file() {
        true => path.canonicalize().map_err(|e| e.to_string()),
        false => Err(format!(
            "server binary not found at {}; build it with `cargo build --release` or specify it with \
             --binary",
            path.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systems_are_selected_by_name_or_prefix() {
        let wanted = |filter: &str, system: &str| {
            let filter: Vec<String> = filter.split_terminator(',').map(str::to_owned).collect();
            is_wanted(&filter, system)
        };
        assert!(wanted("", "mariadb"));
        assert!(wanted("ilmenite-none", "ilmenite-none-sort"));
        assert!(wanted("mariadb,limit", "limit-full"));
        assert!(!wanted("mariadb", "limit-full"));
        assert!(!wanted("ilmenite-no", "ilmenite-none-sort"));
    }
}
