//! `ilmenite server`: open the store, start the engine and the server, wait for a signal, stop.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::background::{self, Priority};
use ilmenite_base::lanes::Lanes;
use ilmenite_base::memory;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::EmbeddedOptions;
use ilmenite_server::{Server, ServerConfig};
use ilmenite_session::{Engine, EngineConfig, Session};
use ilmenite_store::StoreRef;
use ilmenite_tikv::{TikvOptions, TikvStore};
use ilmenite_tls::PemFiles;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::config::{ServerArgs, Switch};
use crate::private;
use crate::shipping::OwnStore;

/// What running statements get after SIGTERM.
const DRAIN: Duration = Duration::from_secs(4);
/// From SIGTERM to exit at most 10 s. What is cut off then is what a crash would cut off: nothing acknowledged is lost,
/// and jobs go on at the next start.
const STOP: Duration = Duration::from_secs(9);

pub(crate) async fn run(args: ServerArgs) -> Result<(), String> {
    let mut told_to_stop = std::pin::pin!(told_to_stop()?);
    let node = tokio::select! {
        node = Node::start(&args) => node?,
        // A standby starts for as long as it is one.
        () = &mut told_to_stop, if args.shipping.is_asked_for() => return Ok(()),
    };
    let ended = async {
        match &node.own {
            Some(own) => own.ended().await,
            None => std::future::pending().await,
        }
    };
    let ended = tokio::select! {
        () = told_to_stop => None,
        ended = ended => Some(ended),
    };
    if tokio::time::timeout(STOP, node.stop()).await.is_err() {
        tracing::warn!("stopping took too long: what still runs is cut off and goes on after the next start");
    }
    ended.map_or(Ok(()), |ended| Err(ended.act()))
}

/// Completes with SIGTERM or SIGINT, from now on.
pub(crate) fn told_to_stop() -> Result<impl Future<Output = ()>, String> {
    let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|e| e.to_string())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
        }
    })
}

/// Of the machine's memory, or of its control group's, so much is taken where nothing is said. The rest is for pages of files, and
/// for what the allocator keeps to itself.
const MEMORY_PERCENT: u64 = 80;
/// What the store takes at most of the process's memory for its cache, and for locks.
const STORE_SHARE: u64 = 8;

/// Store, engine and server of one process.
pub(crate) struct Node {
    pub engine: Arc<Engine>,
    pub server: Server,
    store: StoreRef,
    /// The same, where it is this process's own.
    own: Option<OwnStore>,
    _statements: Statements,
}

/// The threads that statements run on: those for short ones, and those for long ones. The runtime that everything else runs on
/// is the caller's.
struct Statements(Vec<Runtime>);

/// Nested expressions are walked by recursion. Of what is not used, nothing is taken.
const STATEMENT_STACK_BYTES: usize = 8 << 20;
/// Of the threads for long statements, added to the server's own. On a busy machine a short statement gets three times as much
/// of a processor, and, what matters more, gets it when it comes.
const LONG_NICENESS: i32 = 5;

impl Statements {
    fn start() -> std::io::Result<(Statements, Lanes)> {
        let runtime = |name, niceness| {
            let priority = Priority::lower(niceness);
            tokio::runtime::Builder::new_multi_thread()
                .enable_all()
                .thread_name(name)
                .thread_stack_size(STATEMENT_STACK_BYTES)
                .on_thread_start(move || priority.take())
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
        Ok((Statements(vec![short, long]), lanes))
    }
}

impl Drop for Statements {
    fn drop(&mut self) {
        // What still runs there is cut off; nothing waits for it.
        for runtime in self.0.drain(..) {
            runtime.shutdown_background();
        }
    }
}

impl Node {
    pub(crate) async fn start(args: &ServerArgs) -> Result<Node, String> {
        background::start_steward();
        let share = || Some(memory::machine_bytes()? / 100 * MEMORY_PERCENT);
        if let Some(bytes) = args.memory_limit.or_else(share) {
            memory::set_limit(bytes, crate::allocator::give_back);
        }
        let metrics_token = args.metrics_token()?;
        let url = args.store();
        let mut own = None;
        let (store, data_dir): (StoreRef, PathBuf) = match url.split_once("://") {
            Some(("tikv", _)) => connect(url, args).await?,
            Some((scheme, _)) => {
                return Err(format!(
                    "store {url}: there is no '{scheme}' store; give a directory, or tikv://HOST:PORT"
                ));
            }
            None if args.security.files()?.is_some() => {
                return Err(format!(
                    "--cluster-ssl-ca, -cert and -key are for connections to a tikv:// store; {url} is a directory"
                ));
            }
            None => {
                let (opened, data_dir) = open(url.into(), args).await?;
                (own.insert(opened).store.clone(), data_dir)
            }
        };
        let host = args.host.clone().unwrap_or_else(|| "127.0.0.1".into());
        let port = args.port();
        let mut config = EngineConfig::new(store.clone(), data_dir);
        config.address = format!("{host}:{port}");
        config.spill_quota_bytes = args.tmp_storage_quota;
        config.given.clone_from(&args.given);
        config.own_files.extend(args.tls_key.clone());
        config.own_files.extend(args.metrics_token_file.clone());
        config
            .own_files
            .extend((!url.contains("://")).then(|| url.into()));
        config.service_scope = args.service_scope.clone().unwrap_or_default();
        if let Some(slots) = args.slots {
            config.slots = slots;
        }
        if let Some(dir) = &args.secure_file_priv {
            let real = std::fs::create_dir_all(dir).and_then(|()| dir.canonicalize());
            let real = real.map_err(|e| format!("--secure-file-priv {}: {e}", dir.display()))?;
            config
                .fixed
                .push(("secure_file_priv", real.display().to_string()));
        }
        for (variable, file) in [
            ("ssl_cert", &args.tls_cert),
            ("ssl_key", &args.tls_key),
            ("ssl_ca", &args.tls_ca),
        ] {
            let file = file.iter().map(|file| (variable, file.display().to_string()));
            config.fixed.extend(file);
        }
        let engine = ilmenite_session::open(config).await.map_err(|e| e.to_string())?;
        if let Some(path) = &args.init_file {
            let failed = |e: &dyn std::fmt::Display| format!("--init-file {}: {e}", path.display());
            let text = std::fs::read(path).map_err(|e| failed(&e))?;
            let ran = Session::run_unchecked(&engine, &text).await;
            ran.map_err(|e| failed(&e))?;
            tracing::warn!(file = %path.display(), "statements were run without a login");
        }
        let (_statements, statements) = Statements::start().map_err(|e| e.to_string())?;
        let config = ServerConfig {
            host,
            statements,
            advertise_address: args.advertise_address.clone(),
            port,
            status_port: args.status_port.unwrap_or(10080),
            metrics_token,
            tls: PemFiles {
                certificate: args.tls_cert.clone().zip(args.tls_key.clone()),
                ca: args.tls_ca.clone(),
            },
        };
        let server = Server::start(engine.clone(), config)
            .await
            .map_err(|e| e.to_string())?;
        Ok(Node {
            engine,
            server,
            store,
            own,
            _statements,
        })
    }

    pub(crate) async fn stop(self) {
        self.server.shutdown(DRAIN).await;
        self.engine.shutdown().await;
        let closed = match self.own {
            Some(own) => own.close().await,
            None => self.store.close().await.map_err(|e| e.to_string()),
        };
        if let Err(error) = closed {
            tracing::error!(error, "stopping");
        }
        tracing::info!("stopped");
    }
}

/// The embedded store, and the directory it shares with what the node keeps for a while.
async fn open(dir: PathBuf, args: &ServerArgs) -> Result<(OwnStore, PathBuf), String> {
    let mut options = EmbeddedOptions {
        partition: partition_prefix_len,
        sync: args.sync != Some(Switch::Off),
        ..Default::default()
    };
    if let Some(limit) = memory::limit() {
        options.cache_bytes = options.cache_bytes.min(limit / STORE_SHARE);
        // A table that much is written to has four of them on their way to disk and one that goes on growing, and they take twice
        // the bytes of their keys and values.
        let memtable_bytes = (limit / STORE_SHARE / 8).max(16 << 20);
        options.memtable_bytes = options.memtable_bytes.min(memtable_bytes);
        options.max_lock_bytes = options.max_lock_bytes.min((limit / STORE_SHARE) as usize);
    }
    if let Some(bytes) = args.cache_bytes {
        options.cache_bytes = bytes;
    }
    if let Some(bytes) = args.reserve_bytes {
        options.reserve_disk_bytes = bytes;
    }
    if !options.sync {
        tracing::warn!("--sync=off: commits acknowledged just before a crash of the machine may be lost");
    }
    let temp_dir = args.temp_dir.clone().unwrap_or_else(|| dir.clone());
    Ok((OwnStore::open(&dir, options, &args.shipping).await?, temp_dir))
}

/// A store that others share, and a directory of this node's own.
async fn connect(url: &str, args: &ServerArgs) -> Result<(StoreRef, PathBuf), String> {
    if args.sync.is_some()
        || args.cache_bytes.is_some()
        || args.reserve_bytes.is_some()
        || args.shipping.is_asked_for()
    {
        return Err(format!(
            "--ship…, --sync, --cache-bytes and --reserve-bytes are matters of the store itself, not of a node on {url}"
        ));
    }
    let (temp_dir, made) = match &args.temp_dir {
        Some(dir) => (dir.clone(), std::fs::create_dir_all(dir)),
        None => {
            // The same after a restart, and no other node's.
            let name = match args.port() {
                0 => format!("ilmenite-process-{}", std::process::id()),
                port => format!("ilmenite-{port}"),
            };
            let dir = std::env::temp_dir().join(name);
            let made = private::make_among_others(&dir);
            (dir, made)
        }
    };
    made.map_err(|e| format!("--temp-dir {}: {e}", temp_dir.display()))?;
    let options = TikvOptions {
        tls: args.security.files()?,
        build_resource_group: args.build_resource_group.clone().unwrap_or_default(),
        ..TikvOptions::default()
    };
    let store = TikvStore::connect(url, options)
        .await
        .map_err(|e| e.to_string())?;
    Ok((Arc::new(store), temp_dir))
}
