//! Settings of `ilmenite worker`. They are a subset of the server's settings, plus `--exit-when-idle`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ilmenite_base::redact::redact_uri;

use super::{ClusterTlsArgs, ServerArgs, parse_memory_limit};
use crate::logging::LogFormat;
use crate::units::{ByteSize, DurationOrSeconds};

/// Settings of `ilmenite worker`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct WorkerArgs {
    /// TOML configuration file, which may contain any of these settings
    #[arg(long, env = "ILMENITE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// The cluster to join: tikv://PD1:2379[,PD2:2379…] for a TiKV cluster or an `ilmenite store` process.
    /// This setting is required
    #[arg(long, env = "ILMENITE_STORE", value_name = "URL", help_heading = "Storage")]
    pub store: Option<String>,

    /// Directory in which the worker creates its own directory for temporary files. Several workers can share
    /// it [default: the system's temporary directory]
    #[arg(long, env = "ILMENITE_TEMP_DIR", value_name = "DIR", help_heading = "Storage")]
    pub temp_dir: Option<PathBuf>,

    /// Service scope of this worker. It runs the tasks of this scope, and tasks that have no scope [default:
    /// none]
    #[arg(long, env = "ILMENITE_SERVICE_SCOPE", value_name = "SCOPE")]
    #[arg(help_heading = "Subtasks")]
    pub service_scope: Option<String>,

    /// Maximum number of subtasks that this worker runs concurrently [default: one per CPU core]
    #[arg(long, env = "ILMENITE_SLOTS", value_name = "N", help_heading = "Subtasks")]
    pub slots: Option<u32>,

    /// Exit with code 0 after this long without a subtask, in seconds or with a unit such as 5m [default:
    /// never]
    #[arg(long, env = "ILMENITE_EXIT_WHEN_IDLE", value_name = "SECONDS")]
    #[arg(help_heading = "Subtasks")]
    pub exit_when_idle: Option<DurationOrSeconds>,

    /// TiKV resource group to which this worker's index builds are charged [default: `default`]
    #[arg(long, env = "ILMENITE_BUILD_RESOURCE_GROUP", value_name = "NAME")]
    #[arg(help_heading = "Subtasks")]
    pub build_resource_group: Option<String>,

    /// Memory limit of the process, such as 2GiB. Subtasks use at most half of it [default: 80% of the
    /// machine's or cgroup's memory]
    #[arg(long, env = "ILMENITE_MEMORY_LIMIT", value_name = "SIZE", value_parser = parse_memory_limit)]
    #[arg(help_heading = "Memory")]
    pub memory_limit: Option<ByteSize>,

    /// Address to listen on [default: 127.0.0.1]
    #[arg(long, env = "ILMENITE_HOST", help_heading = "Network")]
    pub host: Option<String>,

    /// Host name or IP address that the SQL nodes use to reach this worker [default: same as --host]
    #[arg(long, env = "ILMENITE_ADVERTISE_ADDRESS", value_name = "HOST")]
    #[arg(help_heading = "Network")]
    pub advertise_address: Option<String>,

    /// HTTP port for health checks and metrics; 0 picks a free port [default: 0]
    #[arg(long, env = "ILMENITE_STATUS_PORT", help_heading = "Network")]
    pub status_port: Option<u16>,

    /// File that contains a bearer token, read at startup. Remote clients that send the token as
    /// `Authorization: Bearer …` can read /metrics and /status [default: only local clients can]
    #[arg(long, env = "ILMENITE_METRICS_TOKEN_FILE", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub metrics_token_file: Option<PathBuf>,

    /// PEM file with the status port's TLS certificate chain [default: a self-signed certificate generated at
    /// startup]
    #[arg(
        long,
        env = "ILMENITE_TLS_CERT",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub tls_cert: Option<PathBuf>,

    /// PEM file with the private key for --tls-cert
    #[arg(
        long,
        env = "ILMENITE_TLS_KEY",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub tls_key: Option<PathBuf>,

    #[command(flatten)]
    pub security: ClusterTlsArgs,

    /// Log level (error, warn, info, debug, trace) or a filter such as info,ilmenite_task=debug [default:
    /// info]
    #[arg(long, env = "ILMENITE_LOG_LEVEL", value_name = "LEVEL")]
    #[arg(help_heading = "Logging")]
    pub log_level: Option<String>,

    /// Log format [default: text]
    #[arg(long, env = "ILMENITE_LOG_FORMAT", value_enum, help_heading = "Logging")]
    pub log_format: Option<LogFormat>,

    /// For tests: the duration of the node's lease [default: 15000, or 45000 on a replicated TiKV cluster]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1000..=600_000))]
    #[arg(hide = true)]
    pub node_lease_ms: Option<u64>,
}

/// The merged and checked settings of a worker.
#[derive(Debug)]
pub(crate) struct WorkerSettings {
    /// The settings that a worker has in common with a server, in the form that the startup code takes.
    pub node: ServerArgs,
    pub exit_when_idle: Option<Duration>,
}

impl WorkerArgs {
    /// Converts and checks the merged settings.
    pub(crate) fn validated(self) -> Result<WorkerSettings, String> {
        let node = ServerArgs {
            store: Some(shared_store(self.store)?),
            temp_dir: self.temp_dir,
            service_scope: self.service_scope,
            slots: self.slots,
            build_resource_group: self.build_resource_group,
            memory_limit: self.memory_limit,
            host: self.host,
            advertise_address: self.advertise_address,
            port: Some(0),
            status_port: self.status_port.or(Some(0)),
            metrics_token_file: self.metrics_token_file,
            tls_cert: self.tls_cert,
            tls_key: self.tls_key,
            security: self.security,
            log_level: self.log_level,
            log_format: self.log_format,
            node_lease_ms: self.node_lease_ms,
            ..ServerArgs::default()
        };
        node.validate()?;
        if node.slots == Some(0) {
            return Err("--slots must be at least 1".into());
        }
        Ok(WorkerSettings {
            node,
            exit_when_idle: self.exit_when_idle.map(|period| period.0),
        })
    }
}

fn shared_store(url: Option<String>) -> Result<String, String> {
    match url {
        Some(url) if url.starts_with("tikv://") => Ok(url),
        Some(url) => Err(format!(
            "--store {}: a worker needs a shared store, because only one process can open an embedded \
             store; specify tikv://HOST:PORT of a TiKV cluster or of `ilmenite store`",
            redact_uri(&url)
        )),
        None => Err("a worker needs --store tikv://HOST:PORT, the cluster that it joins".into()),
    }
}
