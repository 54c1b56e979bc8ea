//! The startup steps that `ilmenite server` and `ilmenite worker` share, and the handling of stop signals.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{background, memory};
use ilmenite_catalog::NodeRole;
use ilmenite_server::{ListenConfig, StatusPortConfig};
use ilmenite_session::{NodeServices, NodeServicesConfig};
use ilmenite_source::LogOptions;
use ilmenite_store::StoreRef;
use ilmenite_tikv::{TikvOptions, TikvStore};
use tokio::signal::unix::{SignalKind, signal};

use crate::config::ServerArgs;
use crate::{store_defaults, systemd};

/// The shutdown timeout, chosen so that the process exits within 10 s of SIGTERM. Work that is still running
/// is aborted as in a crash: no acknowledged write is lost, and jobs resume at the next start.
pub(crate) const STOP: Duration = Duration::from_secs(9);
/// The default memory limit, as a percentage of the machine's or cgroup's memory. The rest is left for the
/// page cache and for allocator overhead.
const MEMORY_PERCENT: u64 = 80;
/// The name of the default directory of `--secure-file-priv`.
const FILES_DIRECTORY: &str = "ilmenite-files";
/// A node's lease on a replicated store. The lease cannot be renewed while its region has no leader, and a
/// round of a Raft election takes up to 20 seconds with TiKV's defaults.
const REPLICATED_LEASE: Duration = Duration::from_secs(45);

/// Installs handlers for SIGTERM and SIGINT, and returns a future that completes when either signal arrives.
pub(crate) fn shutdown_signal() -> Result<impl Future<Output = ()>, String> {
    let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|e| e.to_string())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
        }
        systemd::notify_stopping();
    })
}

/// Starts the watchdog of the background threads, and sets the memory limit of the process.
pub(crate) fn prepare_process(args: &ServerArgs) {
    background::start_watchdog();
    let share = || Some(memory::machine_bytes()? / 100 * MEMORY_PERCENT);
    if let Some(bytes) = args.memory_limit.map(|size| size.0).or_else(share) {
        memory::set_limit(bytes, crate::allocator::purge);
        #[cfg(target_os = "linux")]
        crate::allocator::fit_memory(bytes);
    }
}

/// The inputs of a node that are read and checked before its store is opened, so that a mistake in them
/// neither creates nor upgrades a store.
pub(crate) struct CheckedInputs {
    pub listen: ListenConfig,
    pub metrics_token: Option<String>,
    /// The path and the contents of `--init-file`.
    pub init_file: Option<(PathBuf, Vec<u8>)>,
}

impl CheckedInputs {
    pub(crate) fn read(args: &ServerArgs) -> Result<CheckedInputs, String> {
        let metrics_token = args.metrics_token()?;
        let listen = args.listen_config()?;
        listen.check_tls().map_err(|e| e.to_string())?;
        let read = |path: &PathBuf| match std::fs::read(path) {
            Ok(text) => Ok((path.clone(), text)),
            Err(e) => Err(format!("--init-file {}: {e}", path.display())),
        };
        Ok(CheckedInputs {
            listen,
            metrics_token,
            init_file: args.init_file.as_ref().map(read).transpose()?,
        })
    }

    /// Returns the settings of the status port, for a process that has no console.
    pub(crate) fn status_port(&self, args: &ServerArgs) -> StatusPortConfig {
        StatusPortConfig {
            host: self.listen.host.clone(),
            status_port: self.listen.status_port,
            tls: self.listen.tls.clone(),
            advertise_address: args.advertise_address.clone(),
            metrics_token: self.metrics_token.clone(),
        }
    }

    /// Fails if another process uses one of the node's addresses.
    pub(crate) async fn check_addresses(&self, args: &ServerArgs) -> Result<(), String> {
        // A standby listens only after it takes over. Until then, its leader may use the same addresses.
        if args.shipping.is_standby(Path::new(args.store())) {
            return Ok(());
        }
        self.listen.check_addresses().await.map_err(|e| e.to_string())
    }
}

/// Connects to the `tikv://` store of `args`. The connection settings of `args` override those of `options`.
pub(crate) async fn connect(args: &ServerArgs, options: TikvOptions) -> Result<Arc<TikvStore>, String> {
    let options = TikvOptions {
        tls: args.security.files()?,
        build_resource_group: args.build_resource_group.clone().unwrap_or_default(),
        ..options
    };
    let store = TikvStore::connect(args.store(), options).await;
    Ok(Arc::new(store.map_err(|e| e.to_string())?))
}

/// Locks a file in `dir` until the process exits, and returns the lock's identity. Returns `None` if another
/// process holds the lock.
fn process_lock(dir: &Path) -> Option<String> {
    let file = File::create(dir.join("process.lock")).ok()?;
    file.try_lock().ok()?;
    // A copy of the directory has another inode, and another machine has another boot id.
    let (metadata, local_id) = (file.metadata().ok()?, ilmenite_node::local_id(dir).ok()?);
    std::mem::forget(file);
    Some(format!("{}:{}:{local_id}", metadata.dev(), metadata.ino()))
}

/// Returns the only directory that statements may access. The default one is not created, because most servers never use
/// it, and its parent may be read-only.
fn files_directory(args: &ServerArgs) -> std::io::Result<PathBuf> {
    if let Some(dir) = &args.secure_file_priv {
        std::fs::create_dir_all(dir)?;
        return dir.canonicalize();
    }
    let dir = match args.store().contains("://") {
        true => std::env::current_dir()?.join(FILES_DIRECTORY),
        false => Path::new(args.store())
            .canonicalize()?
            .with_file_name(FILES_DIRECTORY),
    };
    Ok(dir.canonicalize().unwrap_or(dir))
}

/// Starts the node's services on `store`. `data_dir` is the node's directory for temporary files.
pub(crate) async fn open_engine(
    args: &ServerArgs,
    role: NodeRole,
    listen: &ListenConfig,
    store: StoreRef,
    is_replicated: bool,
    data_dir: PathBuf,
) -> Result<Arc<NodeServices>, String> {
    if role == NodeRole::Sql {
        let initialized = ilmenite_catalog::bootstrap_with(&store, store_defaults::of(args)).await;
        initialized.map_err(|e| e.to_string())?;
    }
    let url = args.store();
    let mut config = NodeServicesConfig::new(store, data_dir);
    config.forwards_ids = !config.store.exclusive();
    config.role = role;
    if !config.store.exclusive() {
        config.process_lock = process_lock(&config.data_dir).unwrap_or_default();
    }
    let port = match role {
        NodeRole::Sql => listen.port,
        NodeRole::Worker => listen.status_port,
    };
    config.address = format!("{}:{port}", listen.host);
    config.spill_quota_bytes = args.tmp_storage_quota.map(|size| size.0);
    config.given.clone_from(&args.given);
    config.shipped_log = args.shipping.directory();
    config.own_files.extend(args.tls_key.clone());
    config.own_files.extend(args.metrics_token_file.clone());
    if !url.contains("://") {
        config.own_files.push(url.into());
        config.durable_dir = url.into();
    }
    config.service_scope = args.service_scope.clone().unwrap_or_default();
    if is_replicated {
        config.lease = REPLICATED_LEASE;
    }
    config.lease = args.node_lease_ms.map_or(config.lease, Duration::from_millis);
    if let Some(slots) = args.slots {
        config.slots = slots;
    }
    let files = files_directory(args).map_err(|e| format!("--secure-file-priv: {e}"))?;
    config
        .fixed
        .push(("secure_file_priv", files.display().to_string()));
    for (variable, file) in [
        ("socket", &listen.socket),
        ("ssl_cert", &args.tls_cert),
        ("ssl_key", &args.tls_key),
        ("ssl_ca", &args.tls_ca),
    ] {
        let file = file.iter().map(|file| (variable, file.display().to_string()));
        config.fixed.extend(file);
    }
    let server_id = args.server_id.map(|id| ("server_id", id.to_string()));
    config.fixed.extend(server_id);
    let engine = ilmenite_frontend::open(config).await.map_err(|e| e.to_string())?;
    let binary_log = LogOptions {
        log_bin: args.log_bin,
        server_id: args.server_id,
    };
    if role == NodeRole::Sql
        && let Err(error) = ilmenite_source::start(&engine, binary_log).await
    {
        engine.shutdown().await;
        return Err(format!("cannot turn the binary log on or off: {error}"));
    }
    Ok(engine)
}
