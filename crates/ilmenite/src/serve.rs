//! `ilmenite server`: opens the store, starts the SQL engine and the server, and shuts them down on a signal.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use ilmenite_base::background::Priority;
use ilmenite_base::lanes::Lanes;
use ilmenite_base::memory;
use ilmenite_catalog::NodeRole;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::EmbeddedOptions;
use ilmenite_frontend::{EventScheduler, Session};
use ilmenite_server::{Server, ServerConfig};
use ilmenite_session::NodeServices;
use ilmenite_session::secrets::KeyHandover;
use ilmenite_ship::PreparedSwitchover;
use ilmenite_store::StoreRef;
use ilmenite_tikv::{TikvOptions, TikvStore};
use tokio::runtime::Runtime;

use crate::config::{ServerArgs, Switch};
use crate::shipping::{InProcessStore, SecretKeys, ShippingProcess, StoreStopReason};
use crate::startup::{self, CheckedInputs, STOP, shutdown_signal};
use crate::units::ByteSize;
use crate::{exposure, file_permissions, restart, store_defaults, systemd};

/// The default grace period for running statements and transactions after SIGTERM, and in a switchover.
pub(crate) const DRAIN: Duration = Duration::from_secs(4);

pub(crate) async fn run(args: ServerArgs, inputs: CheckedInputs) -> Result<(), String> {
    let mut shutdown_signal = std::pin::pin!(shutdown_signal()?);
    let node = tokio::select! {
        node = Node::start(&args, inputs) => node?,
        // A standby does not finish starting until it takes over as leader, so it must also handle stop
        // signals during startup.
        () = &mut shutdown_signal, if args.shipping.is_asked_for() => return Ok(()),
    };
    let address = node.server.address();
    exposure::warn_about_open_accounts(address, &node.engine.accounts());
    systemd::notify_ready(&format!("Listening on {address}"));
    let ended = async {
        match &node.own {
            Some(own) => own.ended().await,
            None => std::future::pending().await,
        }
    };
    let ended = tokio::select! {
        () = &mut shutdown_signal => None,
        () = node.engine.shutdown_request.cancelled() => {
            systemd::notify_stopping();
            None
        }
        ended = ended => Some(ended),
    };
    if let Some(StoreStopReason::Switchover(switchover)) = ended {
        node.switch_over(*switchover).await;
        return restart::restart_unless(shutdown_signal);
    }
    if tokio::time::timeout(STOP, node.stop()).await.is_err() {
        tracing::warn!(
            "shutdown timed out; aborting the remaining work, and unfinished jobs will resume at the next \
             start"
        );
    }
    ended.map_or(Ok(()), |ended| ended.act(shutdown_signal))
}

/// A running SQL node: the store, the SQL engine and the network server of one process.
pub(crate) struct Node {
    pub engine: Arc<NodeServices>,
    pub server: Server,
    /// The scheduler, until the node stops.
    events: Option<EventScheduler>,
    store: StoreRef,
    /// The same store as `store`, if it is embedded in this process.
    own: Option<InProcessStore>,
    /// The grace period for running statements when the node stops.
    drain: Duration,
    _statements: StatementRuntimes,
}

/// The two Tokio runtimes that execute statements: one for short statements and one for long statements. All
/// other work runs on the caller's runtime.
struct StatementRuntimes(Vec<Runtime>);

/// The stack size of statement threads. It is large because nested expressions are processed recursively.
/// Unused stack pages consume no memory.
const STATEMENT_STACK_BYTES: usize = 8 << 20;
/// The increase in nice value for the threads that run long statements, relative to the rest of the server.
/// On a busy machine, a short statement then gets three times as much CPU time and, more importantly, is
/// scheduled without delay.
const LONG_NICENESS: i32 = 5;

impl StatementRuntimes {
    fn start() -> std::io::Result<(StatementRuntimes, Lanes)> {
        let runtime = |name, niceness| {
            let priority = Priority::lower(niceness);
            ilmenite_base::runtime_builder()
                .thread_name(name)
                .thread_stack_size(STATEMENT_STACK_BYTES)
                .on_thread_start(move || priority.apply())
                .on_thread_park(crate::allocator::at_rest)
                .build()
        };
        let (short, long) = (
            runtime("statement", 0)?,
            runtime("long-statement", LONG_NICENESS)?,
        );
        let lanes = Lanes {
            short: short.handle().clone(),
            long: long.handle().clone(),
        };
        Ok((StatementRuntimes(vec![short, long]), lanes))
    }
}

impl Drop for StatementRuntimes {
    fn drop(&mut self) {
        // Abort any statements that are still running, without waiting for them.
        for runtime in self.0.drain(..) {
            runtime.shutdown_background();
        }
    }
}

impl Node {
    pub(crate) async fn start(args: &ServerArgs, inputs: CheckedInputs) -> Result<Node, String> {
        startup::prepare_process(args);
        inputs.check_addresses(args).await?;
        let url = args.store();
        // A standby that takes over does not finalize, because its former leader may not have reported yet.
        let finalizes = args.auto_finalize != Some(Switch::Off) && !args.shipping.is_standby(url.as_ref());
        let (mut own, mut is_replicated) = (None, false);
        let has_binary_log = Arc::new(AtomicBool::new(false));
        let (store, data_dir): (StoreRef, PathBuf) = match url.starts_with("tikv://") {
            true => {
                let (store, data_dir) = connect(args).await?;
                is_replicated = store.is_replicated();
                (store, data_dir)
            }
            false => {
                let (opened, data_dir) = open(url.into(), args, &inputs, has_binary_log.clone()).await?;
                (own.insert(opened).store.clone(), data_dir)
            }
        };
        let started = async {
            if args.log_bin == Some(false) {
                let checked = ilmenite_migrate::check_start_without_log(&store).await;
                checked.map_err(|error| error.message)?;
            }
            let engine = startup::open_engine(
                args,
                NodeRole::Sql,
                &inputs.listen,
                store.clone(),
                is_replicated,
                data_dir,
            )
            .await?;
            if let Some(own) = &own {
                has_binary_log.store(engine.catalog.view().binary_log().is_some(), Ordering::SeqCst);
                let namer = crate::partition_names::namer(Some(&engine.catalog));
                own.store.name_partitions_with(namer);
            }
            match start_server(args, inputs, &engine, finalizes && own.is_some()).await {
                Ok((server, runtimes, lanes)) => {
                    ilmenite_frontend::start_vector_retraining(&engine);
                    ilmenite_frontend::start_row_expiry(&engine);
                    Ok((engine, server, runtimes, lanes))
                }
                Err(error) => {
                    engine.shutdown().await;
                    Err(error)
                }
            }
        };
        match started.await {
            Ok((engine, server, _statements, lanes)) => Ok(Node {
                events: Some(EventScheduler::start(&engine, lanes)),
                engine,
                server,
                store,
                own,
                drain: args.drain_ms.map_or(DRAIN, Duration::from_millis),
                _statements,
            }),
            Err(error) => {
                if let Some(own) = own {
                    own.abandon().await;
                }
                Err(error)
            }
        }
    }

    /// Lets the clients finish, and hands the node's jobs over.
    async fn drain(&mut self) {
        let events = OptionFuture::from(self.events.take().map(EventScheduler::stop));
        tokio::join!(events, self.server.shutdown(self.drain));
        self.engine.shutdown().await;
    }

    async fn switch_over(mut self, switchover: PreparedSwitchover) {
        if tokio::time::timeout(self.drain + STOP, self.drain())
            .await
            .is_err()
        {
            tracing::warn!("stopping the node timed out; switching over regardless");
        }
        if let Some(own) = self.own.take() {
            own.hand_over(switchover).await;
        }
        self.server.finish_switchover().await;
    }

    pub(crate) async fn stop(mut self) {
        self.drain().await;
        let closed = match self.own {
            Some(own) => own.close().await,
            None => self.store.close().await.map_err(|e| e.to_string()),
        };
        if let Err(error) = closed {
            tracing::error!(error, "error during shutdown");
        }
        tracing::info!("stopped");
    }
}

/// Runs `--init-file`, reviews a pending upgrade, and then starts accepting clients. The upgrade comes late, so that
/// a failed start leaves the way back.
async fn start_server(
    args: &ServerArgs,
    inputs: CheckedInputs,
    engine: &Arc<NodeServices>,
    finalizes: bool,
) -> Result<(Server, StatementRuntimes, Lanes), String> {
    if let Some((path, text)) = &inputs.init_file {
        let ran = Session::run_unchecked(engine, text).await;
        ran.map_err(|e| format!("--init-file {}: {e}", path.display()))?;
        tracing::warn!(file = %path.display(), "ran the statements of --init-file without authentication");
    }
    if let Some(password) = &args.root_password {
        exposure::secure_root(engine, password).await?;
    }
    store_defaults::warn_if_not_in_effect(args, engine);
    let (runtimes, statements) = StatementRuntimes::start().map_err(|e| e.to_string())?;
    if let Err(error) = engine.catalog.review_upgrade(finalizes).await {
        tracing::warn!(%error, "cannot check or finalize the upgrade; see ADMIN SHOW UPGRADE");
    }
    let config = ServerConfig {
        listen: inputs.listen,
        advertise_address: args.advertise_address.clone(),
        metrics_token: inputs.metrics_token,
        statements: statements.clone(),
    };
    let server = Server::start(engine.clone(), config).await;
    Ok((server.map_err(|e| e.to_string())?, runtimes, statements))
}

/// Opens the embedded store. Returns the store and the node's directory for temporary files, which defaults
/// to the store's directory.
async fn open(
    dir: PathBuf,
    args: &ServerArgs,
    inputs: &CheckedInputs,
    has_binary_log: Arc<AtomicBool>,
) -> Result<(InProcessStore, PathBuf), String> {
    let mut options = EmbeddedOptions {
        partition: partition_prefix_len,
        sync: args.sync != Some(Switch::Off),
        // Nothing is collected until the node has loaded `tidb_gc_life_time`.
        gc_life_time: Duration::MAX,
        ..Default::default()
    };
    if let Some(limit) = memory::limit() {
        options.fit_memory(limit);
    }
    if let Some(ByteSize(bytes)) = args.cache_bytes {
        options.cache_bytes = bytes;
    }
    if let Some(ByteSize(bytes)) = args.reserve_bytes {
        options.reserve_disk_bytes = bytes;
    }
    if !options.sync {
        tracing::warn!("--sync=off: commits acknowledged just before a crash of the machine may be lost");
    }
    let temp_dir = args.temp_dir.clone().unwrap_or_else(|| dir.clone());
    let process = ShippingProcess {
        port: args.port(),
        keeps_binary_log: args.log_bin != Some(false),
        has_binary_log,
        keys: Some(Arc::new(SecretKeys(KeyHandover::new(&dir)))),
        status: Some(inputs.status_port(args)),
    };
    Ok((
        InProcessStore::open(&dir, options, &args.shipping, process).await?,
        temp_dir,
    ))
}

/// Connects to a shared `tikv://` store. Returns the store and this node's directory for temporary files.
async fn connect(args: &ServerArgs) -> Result<(Arc<TikvStore>, PathBuf), String> {
    let store = startup::connect(args, TikvOptions::default()).await?;
    let (temp_dir, made) = match &args.temp_dir {
        Some(dir) => (dir.clone(), std::fs::create_dir_all(dir)),
        None => {
            // Name the temporary directory after the port, which is stable across restarts and unique among
            // the nodes on this machine. With port 0, use the process id instead.
            let name = match args.port() {
                0 => format!("ilmenite-process-{}", std::process::id()),
                port => format!("ilmenite-{port}"),
            };
            let dir = std::env::temp_dir().join(name);
            let made = file_permissions::make_among_others(&dir);
            (dir, made)
        }
    };
    made.map_err(|e| format!("--temp-dir {}: {e}", temp_dir.display()))?;
    Ok((store, temp_dir))
}
