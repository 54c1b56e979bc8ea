//! Settings of `ilmenite server`, `worker` and `store`. In increasing order of precedence, they come from the
//! defaults, the TOML file, `ILMENITE_…` environment variables and flags.
//!
//! `file` turns the file's entries into flags, so that the same parser reads all values. `sources` merges
//! them, and `validation` checks the result before anything starts.

mod file;
mod sources;
#[cfg(test)]
mod tests;
mod validation;
mod worker;

use std::path::{Path, PathBuf};

use clap::Args;
use ilmenite_server::{ListenConfig, StatusPortConfig};
use ilmenite_session::NodeSetting;
use ilmenite_tls::PemFiles;

use crate::logging::LogFormat;
use crate::shipping::LogShippingArgs;
use crate::store_defaults::DefaultCollation;
use crate::units::ByteSize;
pub(crate) use sources::merge;
pub(crate) use worker::{WorkerArgs, WorkerSettings};

/// The smallest allowed `--memory-limit`. An idle server with an empty store uses about half of it.
const MEMORY_LIMIT_LEAST: u64 = 256 << 20;
/// The minimum length of the metrics token. It must be long because failed attempts are not rate-limited.
const TOKEN_LEAST: usize = 16;

// Cluster TLS settings. They have the same names as in TiDB and, as in TiDB, belong in the file's
// `[security]` section. This is not a doc comment, because clap would use it as the help text of the
// enclosing command.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterTlsArgs {
    /// PEM file with the CA certificates for cluster TLS. With this flag, nodes connect to PD and TiKV over
    /// TLS, and a store accepts only clients with a certificate signed by one of these CAs. In the config
    /// file, the --cluster-ssl-* settings belong in the `security` section [default: none]
    #[arg(
        long,
        env = "ILMENITE_CLUSTER_SSL_CA",
        value_name = "FILE",
        help_heading = "Cluster TLS"
    )]
    pub cluster_ssl_ca: Option<PathBuf>,

    /// PEM file with the certificate chain to present to the cluster. If the file is replaced, new
    /// connections use the new certificate [default: none]
    #[arg(long, env = "ILMENITE_CLUSTER_SSL_CERT", value_name = "FILE")]
    #[arg(help_heading = "Cluster TLS")]
    pub cluster_ssl_cert: Option<PathBuf>,

    /// PEM file with the private key for --cluster-ssl-cert
    #[arg(long, env = "ILMENITE_CLUSTER_SSL_KEY", value_name = "FILE")]
    #[arg(help_heading = "Cluster TLS")]
    pub cluster_ssl_key: Option<PathBuf>,
}

impl ClusterTlsArgs {
    /// Returns the PEM files for cluster TLS, or `None` if TLS is not configured.
    pub(crate) fn files(&self) -> Result<Option<PemFiles>, String> {
        let certificate = match (self.cluster_ssl_cert.clone(), self.cluster_ssl_key.clone()) {
            (Some(chain), Some(key)) => Some((chain, key)),
            (None, None) => None,
            _ => return Err("--cluster-ssl-cert and --cluster-ssl-key must be specified together".into()),
        };
        let ca = self.cluster_ssl_ca.clone();
        Ok((certificate.is_some() || ca.is_some()).then_some(PemFiles { certificate, ca }))
    }
}

/// Settings of `ilmenite server`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ServerArgs {
    /// TOML configuration file, which may contain any of these settings
    #[arg(long, env = "ILMENITE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Data location: a directory for the embedded store (created if missing), or tikv://PD1:2379[,PD2:2379…]
    /// for a TiKV cluster or an `ilmenite store` process [default: ./ilmenite-data]
    #[arg(long, env = "ILMENITE_STORE", value_name = "URL", help_heading = "Storage")]
    pub store: Option<String>,

    /// Default collation of a new store. An existing store keeps its default [default: utf8mb4_0900_ai_ci, or
    /// utf8mb4_bin with --mysql-defaults=false]
    #[arg(long, env = "ILMENITE_DEFAULT_COLLATION", value_name = "NAME")]
    #[arg(help_heading = "Storage")]
    pub default_collation: Option<DefaultCollation>,

    /// Give a new store MySQL's case-insensitive collation and its EXPLAIN output. With `false`, it gets TiDB's.
    /// An existing store keeps its defaults [default: true]
    #[arg(long, env = "ILMENITE_MYSQL_DEFAULTS", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Storage")]
    pub mysql_defaults: Option<bool>,

    /// Directory for the spill files of large queries and transactions [default: the store's directory; with
    /// a tikv:// store, ilmenite-PORT in the system's temporary directory]
    #[arg(long, env = "ILMENITE_TEMP_DIR", value_name = "DIR", help_heading = "Storage")]
    pub temp_dir: Option<PathBuf>,

    /// Maximum total size of the spill files of all statements, transactions and cursors. A statement that
    /// exceeds the quota fails [default: limited only by free disk space]
    #[arg(
        long,
        env = "ILMENITE_TMP_STORAGE_QUOTA",
        value_name = "SIZE",
        help_heading = "Storage"
    )]
    pub tmp_storage_quota: Option<ByteSize>,

    /// Restrict file:// URIs, such as `tidb_cloud_storage_uri`, to this directory and its subdirectories. With /,
    /// users with the FILE privilege may use any directory except the server's own [default: ilmenite-files
    /// beside the data directory, or in the working directory with a tikv:// store]
    #[arg(
        long,
        env = "ILMENITE_SECURE_FILE_PRIV",
        value_name = "DIR",
        help_heading = "Security"
    )]
    pub secure_file_priv: Option<PathBuf>,

    /// Address to listen on [default: 127.0.0.1]
    #[arg(long, env = "ILMENITE_HOST", help_heading = "Network")]
    pub host: Option<String>,

    /// Host name or IP address that other nodes and clients use to reach this node [default: same as --host]
    #[arg(
        long,
        env = "ILMENITE_ADVERTISE_ADDRESS",
        value_name = "HOST",
        help_heading = "Network"
    )]
    pub advertise_address: Option<String>,

    /// Port for MySQL clients; 0 picks a free port [default: 4000]
    #[arg(long, env = "ILMENITE_PORT", help_heading = "Network")]
    pub port: Option<u16>,

    /// Unix socket for MySQL clients on this machine, in addition to --port [default: none]
    #[arg(long, env = "ILMENITE_SOCKET", value_name = "PATH", help_heading = "Network")]
    pub socket: Option<PathBuf>,

    /// HTTP port for the console, health checks, metrics and the API; 0 picks a free port [default: 10080]
    #[arg(long, env = "ILMENITE_STATUS_PORT", help_heading = "Network")]
    pub status_port: Option<u16>,

    /// File that contains a bearer token, read at startup. Remote clients that send the token as
    /// `Authorization: Bearer …` can read /metrics and /status without an account [default: none]
    #[arg(long, env = "ILMENITE_METRICS_TOKEN_FILE", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub metrics_token_file: Option<PathBuf>,

    /// Service scope of this node. Distributed tasks that target this scope run here [default: none]
    #[arg(long, env = "ILMENITE_SERVICE_SCOPE", value_name = "SCOPE")]
    #[arg(help_heading = "Index builds")]
    pub service_scope: Option<String>,

    /// TiKV resource group to which this node's index builds are charged [default: `default`]
    #[arg(long, env = "ILMENITE_BUILD_RESOURCE_GROUP", value_name = "NAME")]
    #[arg(help_heading = "Index builds")]
    pub build_resource_group: Option<String>,

    /// With `on`, a commit is synced to disk before it is acknowledged. With `off`, a power failure or
    /// machine crash may lose the latest commits, but never part of a transaction [default: on]
    #[arg(long, env = "ILMENITE_SYNC", value_enum, help_heading = "Storage")]
    pub sync: Option<Switch>,

    /// Memory limit of the process, such as 2GiB, covering caches, index builds, statements and client
    /// buffers. Near the limit, the statement that uses the most memory fails with error 8175 [default: 80%
    /// of the machine's or cgroup's memory]
    #[arg(long, env = "ILMENITE_MEMORY_LIMIT", value_name = "SIZE", value_parser = parse_memory_limit)]
    #[arg(help_heading = "Memory")]
    pub memory_limit: Option<ByteSize>,

    /// Size of the store's block cache. One eighth of it caches frequently read or written rows [default: 256
    /// MiB or up to 1/8 of --memory-limit, whichever is smaller]
    #[arg(
        long,
        env = "ILMENITE_CACHE_BYTES",
        value_name = "SIZE",
        help_heading = "Memory"
    )]
    pub cache_bytes: Option<ByteSize>,

    /// Free space to reserve on the store's disk. When less is free, writes are rejected but deletes still
    /// work [default: 128 MiB]
    #[arg(
        long,
        env = "ILMENITE_RESERVE_BYTES",
        value_name = "SIZE",
        help_heading = "Storage"
    )]
    pub reserve_bytes: Option<ByteSize>,

    /// With `on`, a server with an embedded store and no standby finalizes an upgrade at startup. With `off`, the
    /// previous release can still open the data until ADMIN FINALIZE UPGRADE [default: on]
    #[arg(long, env = "ILMENITE_AUTO_FINALIZE", value_enum, help_heading = "Storage")]
    pub auto_finalize: Option<Switch>,

    /// Maximum number of subtasks that this node runs concurrently [default: one per CPU core]
    #[arg(long, env = "ILMENITE_SLOTS", help_heading = "Index builds")]
    pub slots: Option<u32>,

    /// PEM file with the TLS certificate chain [default: a self-signed certificate generated at startup]
    #[arg(long, env = "ILMENITE_TLS_CERT", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,

    /// PEM file with the private key for --tls-cert
    #[arg(long, env = "ILMENITE_TLS_KEY", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub tls_key: Option<PathBuf>,

    /// PEM file with the CA certificates that verify client certificates, for accounts whose REQUIRE clause
    /// demands one [default: none]
    #[arg(long, env = "ILMENITE_TLS_CA", value_name = "FILE", help_heading = "Security")]
    pub tls_ca: Option<PathBuf>,

    #[command(flatten)]
    pub security: ClusterTlsArgs,

    #[command(flatten)]
    pub shipping: LogShippingArgs,

    /// Keep a MySQL binary log for replicas and change data capture. The log belongs to the cluster, and
    /// stays on until all SQL nodes run with --log-bin=false, which deletes it [default: unchanged, and off
    /// in a new store]
    #[arg(long, env = "ILMENITE_LOG_BIN", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Replication")]
    pub log_bin: Option<bool>,

    /// Server ID in replication, which must differ from those of the source and the replicas. With --log-bin,
    /// it is stored for the whole cluster [default: a random ID with --log-bin, and otherwise 1]
    #[arg(long, env = "ILMENITE_SERVER_ID", value_name = "ID")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..), help_heading = "Replication")]
    pub server_id: Option<u32>,

    /// Password to give root at startup if the account has none. Prefer the environment variable, because other
    /// users of the machine can see flags [default: none]
    #[arg(
        long,
        env = "ILMENITE_ROOT_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD"
    )]
    #[arg(help_heading = "Security")]
    pub root_password: Option<String>,

    /// File of SQL statements to run with all privileges at startup, before clients can connect. Use it to
    /// regain access when no administrator can log in
    #[arg(
        long,
        env = "ILMENITE_INIT_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub init_file: Option<PathBuf>,

    /// Log level (error, warn, info, debug, trace) or a filter such as info,ilmenite_ddl=debug [default:
    /// info]
    #[arg(
        long,
        env = "ILMENITE_LOG_LEVEL",
        value_name = "LEVEL",
        help_heading = "Logging"
    )]
    pub log_level: Option<String>,

    /// Log format [default: text]
    #[arg(long, env = "ILMENITE_LOG_FORMAT", value_enum, help_heading = "Logging")]
    pub log_format: Option<LogFormat>,

    /// For tests: the grace period for running statements after SIGTERM [default: 4000]
    #[arg(long, value_name = "MS", hide = true)]
    pub drain_ms: Option<u64>,

    /// For tests: the duration of the node's lease [default: 15000, or 45000 on a replicated TiKV cluster]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1000..=600_000))]
    #[arg(hide = true)]
    pub node_lease_ms: Option<u64>,

    // The settings that were specified explicitly, each with its source (flag, environment or file).
    #[arg(skip)]
    pub given: Vec<NodeSetting>,
}

/// Settings of `ilmenite store`, which serves the embedded store to several SQL nodes over the PD and TiKV
/// protocols.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct StoreArgs {
    /// TOML configuration file, which may contain any of these settings
    #[arg(long, env = "ILMENITE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Data directory, created if missing [default: ./ilmenite-data]
    #[arg(long, env = "ILMENITE_PATH", value_name = "DIR", help_heading = "Storage")]
    pub path: Option<PathBuf>,

    /// Address to listen on; port 0 picks a free port [default: 127.0.0.1:2379]
    #[arg(
        long,
        env = "ILMENITE_LISTEN",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub listen: Option<String>,

    /// Address to advertise to clients [default: same as --listen]
    #[arg(
        long,
        env = "ILMENITE_ADVERTISE",
        value_name = "HOST:PORT",
        help_heading = "Network"
    )]
    pub advertise: Option<String>,

    /// Listen on a network address without cluster TLS. Anyone who can reach the address can then read and
    /// change all data [default: false]
    #[arg(long, env = "ILMENITE_ALLOW_INSECURE", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Security")]
    pub allow_insecure: Option<bool>,

    /// HTTP port for /status, /readyz and /metrics, on the host of --listen [default: none]
    #[arg(
        long,
        env = "ILMENITE_STORE_STATUS_PORT",
        value_name = "PORT",
        help_heading = "Network"
    )]
    pub status_port: Option<u16>,

    /// File that contains a bearer token, read at startup. Remote clients need the token to read /metrics and
    /// /status [default: none]
    #[arg(long, env = "ILMENITE_METRICS_TOKEN_FILE", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub metrics_token_file: Option<PathBuf>,

    /// With `on`, a commit is synced to disk before it is acknowledged. With `off`, a power failure or
    /// machine crash may lose the latest commits, but never part of a transaction [default: on]
    #[arg(long, env = "ILMENITE_SYNC", value_enum, help_heading = "Storage")]
    pub sync: Option<Switch>,

    /// Size of the store's block cache. One eighth of it caches frequently read or written rows [default: 256
    /// MiB]
    #[arg(
        long,
        env = "ILMENITE_CACHE_BYTES",
        value_name = "SIZE",
        help_heading = "Storage"
    )]
    pub cache_bytes: Option<ByteSize>,

    /// Free space to reserve on the store's disk. When less is free, writes are rejected but deletes still
    /// work [default: 128 MiB]
    #[arg(
        long,
        env = "ILMENITE_RESERVE_BYTES",
        value_name = "SIZE",
        help_heading = "Storage"
    )]
    pub reserve_bytes: Option<ByteSize>,

    /// Target size of a region [default: 96 MiB]
    #[arg(
        long,
        env = "ILMENITE_REGION_BYTES",
        value_name = "SIZE",
        help_heading = "Storage"
    )]
    pub region_bytes: Option<ByteSize>,

    #[command(flatten)]
    pub security: ClusterTlsArgs,

    #[command(flatten)]
    pub shipping: LogShippingArgs,

    /// For tests: allow clients to inject faults
    #[arg(long, env = "ILMENITE_TESTING", num_args = 0..=1, default_missing_value = "true")]
    #[arg(hide = true)]
    pub testing: Option<bool>,

    /// For tests: simulate this many TiKV stores (1 to 3), all served from the same address [default: 1]
    #[arg(long, env = "ILMENITE_PRETEND_STORES", value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3))]
    #[arg(hide = true)]
    pub pretend_stores: Option<u64>,

    /// For tests: the grace period for open transactions in a switchover [default: 4000]
    #[arg(long, value_name = "MS", hide = true)]
    pub drain_ms: Option<u64>,

    /// Log level (error, warn, info, debug, trace) or a filter such as info,ilmenite_store=debug [default:
    /// info]
    #[arg(
        long,
        env = "ILMENITE_LOG_LEVEL",
        value_name = "LEVEL",
        help_heading = "Logging"
    )]
    pub log_level: Option<String>,

    /// Log format [default: text]
    #[arg(long, env = "ILMENITE_LOG_FORMAT", value_enum, help_heading = "Logging")]
    pub log_format: Option<LogFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

impl ServerArgs {
    pub(crate) fn store(&self) -> &str {
        self.store.as_deref().unwrap_or("./ilmenite-data")
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(4000)
    }

    pub(crate) fn listen_config(&self) -> Result<ListenConfig, String> {
        // The path is made absolute because clients read it from the variable `socket`.
        let socket = self.socket.as_ref().map(std::path::absolute).transpose();
        Ok(ListenConfig {
            host: self.host.clone().unwrap_or_else(|| "127.0.0.1".into()),
            port: self.port(),
            status_port: self.status_port.unwrap_or(10080),
            socket: socket.map_err(|e| format!("--socket: {e}"))?,
            tls: PemFiles {
                certificate: self.tls_cert.clone().zip(self.tls_key.clone()),
                ca: self.tls_ca.clone(),
            },
        })
    }

    pub(crate) fn metrics_token(&self) -> Result<Option<String>, String> {
        self.metrics_token_file.as_deref().map(read_token).transpose()
    }
}

impl StoreArgs {
    pub(crate) fn listen(&self) -> &str {
        self.listen.as_deref().unwrap_or("127.0.0.1:2379")
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.path.clone().unwrap_or_else(|| "./ilmenite-data".into())
    }

    /// Returns the settings of the status port, if the store has one.
    pub(crate) fn status_port_config(&self) -> Result<Option<StatusPortConfig>, String> {
        let Some(status_port) = self.status_port else {
            return Ok(None);
        };
        let host_of = |address: &str| {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            host.trim_matches(['[', ']']).to_owned()
        };
        Ok(Some(StatusPortConfig {
            host: host_of(self.listen()),
            status_port,
            tls: self.security.files()?.unwrap_or_default(),
            advertise_address: self.advertise.as_deref().map(host_of),
            metrics_token: self.metrics_token_file.as_deref().map(read_token).transpose()?,
        }))
    }
}

/// Reads the token from `--metrics-token-file`. Error messages never include the file's contents.
fn read_token(path: &Path) -> Result<String, String> {
    let failed = |why: String| format!("--metrics-token-file {}: {why}", path.display());
    let text = std::fs::read_to_string(path).map_err(|e| failed(e.to_string()))?;
    let token = text.trim();
    if token.len() < TOKEN_LEAST || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        let why = format!("the token must be one word of at least {TOKEN_LEAST} printable ASCII characters");
        return Err(failed(why));
    }
    Ok(token.to_owned())
}

fn parse_memory_limit(text: &str) -> Result<ByteSize, String> {
    match text.parse()? {
        ByteSize(..MEMORY_LIMIT_LEAST) => Err(format!("the minimum is {}MiB", MEMORY_LIMIT_LEAST >> 20)),
        limit => Ok(limit),
    }
}
