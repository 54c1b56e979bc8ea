//! The services that all sessions of a node share, including their startup, background tasks and shutdown.
//!
//! A worker opens the same services, because imports and ANALYZE need them, but it has no sessions.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ilmenite_auth::{Account, Accounts, FailedLogins, FastAuthCache, Login, LoginThrottle, decoy};
use ilmenite_base::{ErrorClass, memory};
use ilmenite_catalog::{Catalog, CatalogConfig, NodeRole, Settings, SettingsMark};
use ilmenite_ddl::{BuildCost, Ddl, ThrottleLimits};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{SpillDir, StopReason};
use ilmenite_import::Importer;
use ilmenite_node::{Node, NodeConfig, cluster_secret, local_id, shuffle_secret};
use ilmenite_parser::ParseCache;
use ilmenite_sort::MemoryBudget;
use ilmenite_store::{CommitOptions, Durability, StoreRef, Timestamp};
use ilmenite_table::TableCache;
use ilmenite_vars::{Globals, WebhookTarget};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::analyze_task::AnalyzeKind;
use crate::auto_analyze;
use crate::bindings::Bindings;
use crate::connection_ids::ConnectionIds;
use crate::context::VirtualTables;
use crate::file_policy::FilePolicy;
use crate::fixed_variables::fixed_variables;
use crate::followed::FollowedState;
use crate::import_services::ImportServices;
use crate::modified_row_counts::ModifiedRowCounts;
use crate::registry::{Registry, SessionEntry};
use crate::roles::with_mandatory_roles;
use crate::row_locks::RowLocks;
use crate::slow_log_writer::SlowLog;
use crate::summary::Summary;
use crate::table_locks::release::release_abandoned;
use crate::table_stats_cache::TableStatsCache;
use crate::temporary_tables::{TablesInUse, remove_abandoned};
use crate::user_locks::UserLockTable;
use crate::version::SERVER_VERSION;

/// The interval at which stored settings are reloaded, in case another node has changed them.
const SETTINGS_POLL: Duration = Duration::from_secs(2);

/// The number of periodic settings reloads (see `SETTINGS_POLL`) between two scans for abandoned temporary
/// tables.
const ABANDONED_POLLS: u32 = 10;

/// The minimum memory for index builds, which is also the lowest allowed value of
/// `ilmenite_ddl_memory_budget`.
const LEAST_BUILD_BYTES: u64 = 64 << 20;

/// The time that running job steps and subtasks are given to stop at shutdown.
const HAND_OVER: Duration = Duration::from_secs(2);

/// A node-local setting for display to users, with secrets removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSetting {
    pub name: String,
    pub value: String,
    /// The origin of the value: `flag`, `environment`, `file`, or `variable` for a system variable that has a
    /// separate value on each node.
    pub source: String,
    /// A human-readable description of the default value.
    pub default: Option<String>,
}

/// The startup configuration of a node.
pub struct NodeServicesConfig {
    pub store: StoreRef,
    /// The node's role. A worker runs no subtask until the caller calls `Catalog::set_starting(false)`.
    pub role: NodeRole,
    /// The directory for spill files, and for sort files when no object storage is configured.
    pub data_dir: PathBuf,
    /// The directory that gets a subdirectory for the keys of stored secrets. It should survive a reboot.
    pub durable_dir: PathBuf,
    /// The maximum total size of the spill files of all running statements.
    pub spill_quota_bytes: Option<u64>,
    /// Paths that statements may not access in addition to `data_dir`, such as the store's directory and the
    /// TLS key.
    pub own_files: Vec<PathBuf>,
    /// See `FilePolicy::shipped_log`.
    pub shipped_log: Option<PathBuf>,
    /// The values of system variables that can be set only at startup, such as `secure_file_priv`.
    pub fixed: Vec<(&'static str, String)>,
    /// The startup options of the process, for display to users.
    pub given: Vec<NodeSetting>,
    /// The `host:port` by which other nodes and users identify this node.
    pub address: String,
    pub service_scope: String,
    /// The maximum number of subtasks that this node runs concurrently.
    pub slots: u32,
    /// How long the node may be unreachable before other nodes proceed without it.
    pub lease: Duration,
    /// See `CatalogConfig::process_lock`.
    pub process_lock: String,
    /// See `CatalogConfig::forwards_ids`. The caller must also set the transport.
    pub forwards_ids: bool,
}

impl NodeServicesConfig {
    pub fn new(store: StoreRef, data_dir: PathBuf) -> Self {
        let slots = ilmenite_base::cpu::count() as u32;
        NodeServicesConfig {
            store,
            role: NodeRole::Sql,
            durable_dir: data_dir.clone(),
            data_dir,
            spill_quota_bytes: None,
            own_files: Vec::new(),
            shipped_log: None,
            fixed: Vec::new(),
            given: Vec::new(),
            address: String::new(),
            service_scope: String::new(),
            slots,
            lease: CatalogConfig::DEFAULT_LEASE,
            process_lock: String::new(),
            forwards_ids: false,
        }
    }
}

/// A callback that makes the server reload its TLS certificates.
type ReloadTls = Box<dyn Fn() -> std::result::Result<(), String> + Send + Sync>;

/// The accounts that were last loaded from the store, and the version and time of that load.
#[derive(Default)]
struct LoadedSettings {
    accounts: Arc<Accounts>,
    /// The settings version, read before the accounts were loaded.
    mark: SettingsMark,
    as_of: Timestamp,
}

pub struct NodeServices {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub ddl: Arc<Ddl>,
    pub node: Node,
    pub importer: Arc<Importer>,
    pub files: Arc<FilePolicy>,
    given: Vec<NodeSetting>,
    secret: String,
    shuffle_secret: String,
    pub(crate) keys: crate::secrets::KeyFiles,
    pub globals: Arc<Globals>,
    pub virtual_tables: &'static dyn VirtualTables,
    pub parses: ParseCache,
    pub bindings: arc_swap::ArcSwap<Bindings>,
    /// Incremented when the plan bindings change, which invalidates cached plans.
    pub(crate) bindings_generation: AtomicU64,
    pub followed: Arc<FollowedState>,
    pub semi_sync: tokio::sync::watch::Sender<crate::SemiSyncState>,
    pub table_cache: TableCache,
    pub known_tables: Arc<TableStatsCache>,
    pub written_rows: Arc<ModifiedRowCounts>,
    pub registry: Arc<Registry>,
    pub summary: Summary,
    pub slow_log: SlowLog,
    pub row_locks: Arc<RowLocks>,
    /// The number of prepared statements currently open on all connections.
    pub prepared_statements: AtomicU64,
    /// The named locks acquired with GET_LOCK.
    pub user_locks: Arc<UserLockTable>,
    /// The temporary tables in use by this node's sessions.
    pub(crate) temp_tables: Arc<Mutex<TablesInUse>>,
    /// The directory for the spill files of statements.
    pub spill_dir: Arc<SpillDir>,
    known: Mutex<LoadedSettings>,
    /// Incremented on every account change, so that sessions know when to reload their privileges.
    accounts_generation: AtomicU64,
    fast_auth: Arc<FastAuthCache>,
    failed_logins: Arc<FailedLogins>,
    pub(crate) guesses: LoginThrottle,
    started: Instant,
    /// The runtime on which these services were started. Tasks that must not wait behind statements run on
    /// it.
    pub control: Handle,
    connection_ids: Arc<ConnectionIds>,
    reload_tls: OnceLock<ReloadTls>,
    /// The implementation of the GTID functions and variables, which a higher crate sets at startup.
    pub gtids: OnceLock<Arc<dyn ilmenite_expr::Gtids>>,
    /// The interpreter of triggers and stored functions, which a higher crate sets at startup.
    pub programs: OnceLock<Arc<dyn crate::context::StoredPrograms>>,
    /// Cancelled by the SHUTDOWN statement, to make the process stop as it does on SIGTERM.
    pub shutdown_request: CancellationToken,
    /// The id of the connection that waits in ADMIN SWITCHOVER, or 0. A shutdown neither waits for it nor
    /// interrupts it, so that it can report the outcome.
    pub switchover_connection: AtomicU64,
    stop: CancellationToken,
}

impl NodeServices {
    /// Returns a token that is cancelled when the node shuts down.
    pub fn shutdown_signal(&self) -> CancellationToken {
        self.stop.child_token()
    }

    /// Starts the services and their background tasks. Queries read system tables from `virtual_tables`.
    pub fn open(
        config: NodeServicesConfig,
        virtual_tables: &'static dyn VirtualTables,
    ) -> BoxFuture<'static, Result<Arc<NodeServices>>> {
        Box::pin(async move {
            let (local_id, spill_dir) = (local_id(&config.data_dir)?, config.data_dir.join("tmp"));
            let fixed = fixed_variables(&config.fixed, &local_id, &config.data_dir, &spill_dir);
            let globals = Arc::new(Globals::new(&fixed));
            let own_files = [config.own_files, vec![config.data_dir.clone(), "/proc".into()]].concat();
            let files = Arc::new(FilePolicy {
                globals: globals.clone(),
                own_files,
                shipped_log: config.shipped_log,
            });
            std::fs::create_dir_all(&spill_dir)
                .and_then(|()| crate::scratch::remove_left(&spill_dir))
                .map_err(|e| Error::other(ErrorClass::Permanent, format!("{}: {e}", spill_dir.display())))?;
            let reserve_bytes = config.store.reserve_at(&spill_dir);
            let spill_dir = SpillDir::new(spill_dir, config.spill_quota_bytes, reserve_bytes);
            let catalog = CatalogConfig {
                role: config.role,
                address: config.address,
                version: SERVER_VERSION.into(),
                service_scope: config.service_scope,
                local_id,
                slots: config.slots,
                lease: config.lease,
                process_lock: config.process_lock,
                forwards_ids: config.forwards_ids,
                // With an exclusive store this is the only node, because a process starts one node and no
                // other process can open the store.
                alone: config.store.exclusive(),
                ..CatalogConfig::new(config.store.clone())
            };
            let memory = MemoryBudget::new(globals.number("ilmenite_ddl_memory_budget"));
            let analyze = AnalyzeKind::new(config.store.clone(), memory.clone(), config.slots);
            let mut node = NodeConfig::new(catalog, config.data_dir.join("sort"), memory);
            node.more_kinds.push(Arc::new(analyze));
            let (node, importer, shared) = start_node(node, &globals).await?;
            let written_rows = Arc::<ModifiedRowCounts>::default();
            let engine = Arc::new(NodeServices {
                secret: cluster_secret(&node.store).await?,
                shuffle_secret: shuffle_secret(&node.store).await?,
                store: node.store.clone(),
                catalog: node.catalog.clone(),
                ddl: node.ddl.clone(),
                semi_sync: Default::default(),
                followed: Arc::new(FollowedState::new(node.catalog.clone(), node.ddl.clone())),
                user_locks: shared.user_locks,
                row_locks: RowLocks::new(node.catalog.clone(), shared.registry.clone(), globals.clone()),
                importer,
                node,
                keys: crate::secrets::KeyFiles::new(&config.durable_dir),
                globals,
                virtual_tables,
                parses: ParseCache::default(),
                bindings: Default::default(),
                bindings_generation: AtomicU64::new(0),
                table_cache: TableCache::default(),
                known_tables: Arc::new(TableStatsCache::new(written_rows.clone())),
                written_rows,
                slow_log: SlowLog::new(files.clone(), shared.registry.clone()),
                registry: shared.registry,
                summary: Summary::default(),
                prepared_statements: AtomicU64::new(0),
                temp_tables: Arc::default(),
                spill_dir,
                files,
                given: config.given,
                known: Mutex::default(),
                accounts_generation: AtomicU64::new(0),
                fast_auth: Arc::default(),
                failed_logins: Arc::default(),
                guesses: LoginThrottle::default(),
                started: Instant::now(),
                control: Handle::current(),
                connection_ids: shared.connection_ids,
                reload_tls: OnceLock::new(),
                gtids: OnceLock::new(),
                programs: OnceLock::new(),
                shutdown_request: CancellationToken::new(),
                switchover_connection: AtomicU64::new(0),
                stop: CancellationToken::new(),
            });
            engine.load_settings().await?;
            let retention = crate::gc_retention::callback(engine.globals.clone(), &engine.registry);
            engine.store.set_gc_retention(retention);
            if config.role == NodeRole::Sql {
                engine.start_sql_services().await?;
            }
            tokio::spawn(Self::keep_settings(Arc::downgrade(&engine), engine.stop.clone()));
            tokio::spawn(engine.ddl.clone().run_throttler());
            tokio::spawn(crate::memory_watchdog::watch(
                Arc::downgrade(&engine),
                engine.stop.clone(),
            ));
            Ok(engine)
        })
    }

    /// Creates the first account of a new store, and starts the background tasks that a worker does not run.
    async fn start_sql_services(self: &Arc<Self>) -> Result<()> {
        if self.accounts().is_empty() {
            let root = Account::root();
            let accounts = vec![(root.user.clone(), root.host.clone(), Some(root))];
            Account::store(&self.catalog, None, accounts).await?;
            self.load_settings().await?;
        }
        if !self.store.exclusive() {
            let answerer = NodeServices::answerer(Arc::downgrade(self));
            self.catalog.answer_calls(answerer);
        }
        let sampling = self.ddl.clone().run_sampler();
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(sampling));
        let globals = self.globals.clone();
        self.ddl.limit_history(&self.stop, move || {
            let days = globals.number("ilmenite_ddl_history_days");
            (days > 0).then(|| Duration::from_secs(days * 24 * 3600))
        });
        auto_analyze::start(self, &self.stop);
        Ok(())
    }

    /// Loads the global variables, accounts and plan bindings from the store and applies them.
    pub fn load_settings(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let as_of = self.store.timestamp().await?;
            let mark = self.catalog.settings_mark().await?;
            let stored = stored_variables(&self.catalog).await?;
            let accounts = Account::load_all(&self.catalog).await?;
            let bindings = Bindings::load(&self.catalog).await?;
            self.followed.reload(&mark).await?;
            {
                let mut known = self.known.lock();
                if known.as_of > as_of {
                    // Another load of the settings started later and has already finished, so discard the stale
                    // data of this load.
                    return Ok(());
                }
                self.globals
                    .load_stored(stored.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                if **self.bindings.load() != bindings {
                    self.bindings.store(Arc::new(bindings));
                    self.bindings_generation.fetch_add(1, Ordering::Release);
                }
                let accounts = with_mandatory_roles(&self.globals, accounts);
                if *known.accounts != accounts {
                    known.accounts = Arc::new(accounts);
                    self.accounts_generation.fetch_add(1, Ordering::Release);
                }
                (known.mark, known.as_of) = (mark, as_of);
                self.apply_settings();
            }
            Ok(())
        })
    }

    /// Adds this node's counts of modified rows to the per-table totals in the store.
    pub fn flush_written_rows(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let options = CommitOptions {
                // Losing a few seconds of counts in a crash is acceptable.
                durability: Durability::Relaxed,
                ..self.catalog.commit_options()?
            };
            self.written_rows
                .flush(&self.store, options, &self.catalog.view())
                .await
        })
    }

    /// Passes global variables on to the components that do not read them directly: the index build memory
    /// budget, build throttling, the service scope of tasks, the slow query log and the statement summary.
    fn apply_settings(&self) {
        let task_scope = self.globals.get("ilmenite_task_service_scope");
        self.catalog.set_task_scope(&task_scope);
        self.node.memory.set_limit(build_memory_bytes(&self.globals));
        let target_ms = self.globals.fraction("ilmenite_ddl_target_p99_ms");
        self.ddl.set_throttle_limits(ThrottleLimits {
            target_p99: (target_ms > 0.0).then(|| Duration::from_secs_f64(target_ms / 1000.0)),
            max_percent: self.globals.number("ilmenite_ddl_max_time_percent") as u32,
        });
        self.slow_log.configure(&self.globals);
        self.summary.configure(
            self.globals.flag("tidb_enable_stmt_summary"),
            self.globals.number("tidb_stmt_summary_max_stmt_count") as usize,
            &self.catalog.view(),
        );
    }

    /// Calls `load_settings`. A worker first checks whether a setting has changed, because hundreds of
    /// workers would otherwise keep reading all accounts.
    async fn reload_settings(&self) -> Result<()> {
        let is_worker = self.catalog.role() == NodeRole::Worker;
        if is_worker && self.catalog.settings_mark().await? == self.accounts_mark() {
            return Ok(());
        }
        self.load_settings().await
    }

    async fn keep_settings(this: std::sync::Weak<Self>, stop: CancellationToken) {
        let Some(mut changed) = this.upgrade().map(|e| e.catalog.settings_changed()) else {
            return;
        };
        let mut polls = 0;
        loop {
            tokio::select! {
                _ = stop.cancelled() => return,
                result = changed.changed() => if result.is_err() { return },
                _ = tokio::time::sleep(SETTINGS_POLL) => {}
            }
            let Some(engine) = this.upgrade() else { return };
            if let Err(e) = engine.reload_settings().await {
                tracing::warn!(error = %e, "cannot reload global variables and accounts from the store; will retry");
            }
            match engine.user_locks.settle().await {
                // Close each connection that lost a named lock (GET_LOCK) while this node was considered
                // dead. As in MySQL, a closed connection is the only way for a client to learn of the loss.
                Ok(lost) => lost
                    .iter()
                    .filter_map(|id| engine.registry.get(*id))
                    .for_each(|session| session.kill()),
                Err(e) => {
                    tracing::warn!(error = %e, "cannot remove abandoned named locks (GET_LOCK); will retry")
                }
            }
            if engine.catalog.role() == NodeRole::Worker {
                continue;
            }
            polls += 1;
            if polls % ABANDONED_POLLS == 0
                && let Err(e) = remove_abandoned(&engine).await
            {
                tracing::warn!(error = %e, "cannot remove the temporary tables of closed sessions; will retry");
            }
            if let Err(e) = release_abandoned(&engine).await {
                tracing::warn!(error = %e, "cannot unlock the tables locked by closed sessions; will retry");
            }
        }
    }

    /// Returns the version of the latest settings change that this node has applied.
    pub(crate) fn settings_version(&self) -> u64 {
        self.known.lock().mark.version()
    }

    pub fn accounts(&self) -> Arc<Accounts> {
        self.known.lock().accounts.clone()
    }

    /// Returns the settings version at which the cached accounts were loaded, for detecting concurrent
    /// changes.
    pub fn accounts_mark(&self) -> SettingsMark {
        self.known.lock().mark.clone()
    }

    pub fn accounts_generation(&self) -> u64 {
        self.accounts_generation.load(Ordering::Acquire)
    }

    /// Returns the account with exactly this user name and host, without wildcard matching.
    pub fn find_account(&self, user: &str, host: &str) -> Option<Account> {
        self.accounts().find(user, host).cloned()
    }

    /// Starts a login to the account that matches `user` and `host`, or to a decoy account if that account
    /// does not admit the client. Fails with error 3159 if TLS is required and the connection is unencrypted.
    pub(crate) fn login(&self, user: &str, host: &str, tls: bool) -> Result<Login> {
        if !tls && self.globals.flag("require_secure_transport") {
            return Err(Error::secure_transport_required());
        }
        let accounts = self.accounts();
        let found = ilmenite_auth::choose(&accounts, user, host).filter(|account| account.admits(host));
        let account = match found {
            Some(account) => account.clone(),
            None => decoy(&accounts, &self.secret, user),
        };
        Ok(Login {
            is_decoy: found.is_none(),
            account,
            cache: self.fast_auth.clone(),
            failed: self.failed_logins.clone(),
        })
    }

    /// Registers the handler for ALTER INSTANCE RELOAD TLS. The server calls this once.
    pub fn on_reload_tls(&self, reload: ReloadTls) {
        if self.reload_tls.set(reload).is_err() {
            tracing::error!(
                "a TLS reload handler is already registered: two servers were started for one node"
            );
        }
    }

    pub fn reload_tls(&self) -> Result<()> {
        match self.reload_tls.get() {
            Some(reload) => reload().map_err(|e| Error::other(ErrorClass::User, format!("TLS: {e}"))),
            None => Ok(()),
        }
    }

    /// Returns the cluster secret, which only the nodes of this cluster know.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Returns the secret that encrypts the index entries that nodes send to each other during an index
    /// build. See `ilmenite_node::shuffle_secret`.
    pub fn shuffle_secret(&self) -> &str {
        &self.shuffle_secret
    }

    /// Sets the `port`, `report_port` and `bind_address` variables to the address that the server actually bound.
    pub fn listens_at(&self, address: SocketAddr) {
        for name in ["port", "report_port"] {
            self.globals.set_local_by_name(name, &address.port().to_string());
        }
        self.globals
            .set_local_by_name("bind_address", &address.ip().to_string());
    }

    /// Returns the settings that apply only to this node rather than to the whole cluster.
    pub fn node_settings(&self) -> Vec<NodeSetting> {
        let own = self.globals.of_node().map(|name| NodeSetting {
            name: name.to_owned(),
            value: self.globals.get(name).to_string(),
            source: "variable".into(),
            default: None,
        });
        self.given.iter().cloned().chain(own).collect()
    }

    /// Returns the webhook that receives schema change events, if one is configured.
    pub fn webhook(&self) -> Option<WebhookTarget> {
        // SET accepts only a valid URL or an empty string, so a parse error means that no webhook is set.
        WebhookTarget::parse(&self.globals.get("ilmenite_ddl_webhook_url")).ok()
    }

    /// Returns the price of an index build's object storage usage, in the currency of the
    /// `ilmenite_ddl_price_…` variables. Returns `None` if no prices are set.
    pub fn price(&self, cost: &BuildCost) -> Option<f64> {
        let of_requests = self.globals.fraction("ilmenite_ddl_price_per_1000_requests");
        let of_bytes = self.globals.fraction("ilmenite_ddl_price_per_gib");
        let gib = cost.object_bytes as f64 / f64::from(1 << 30);
        (of_requests + of_bytes > 0.0).then(|| of_requests * cost.requests as f64 / 1000.0 + of_bytes * gib)
    }

    pub fn version(&self) -> &'static str {
        SERVER_VERSION
    }

    /// Returns the time limit for a client to log in.
    pub fn connect_timeout(&self) -> Duration {
        Duration::from_secs(self.globals.number("connect_timeout"))
    }

    /// Returns a connection ID that is unique across the cluster.
    pub fn next_connection_id(&self) -> u64 {
        self.connection_ids.next(|id| self.registry.get(id).is_some())
    }

    /// Interrupts the statement of a connection whose client has disconnected.
    pub fn client_gone(&self, connection_id: u64) {
        if let Some(session) = self.registry.get(connection_id) {
            session.stop_statement(StopReason::ClientGone);
        }
    }

    /// Returns a token that is cancelled when the node shuts down, for the background tasks of higher crates.
    pub fn stopped(&self) -> CancellationToken {
        self.stop.child_token()
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns all sessions of this node, for SHOW PROCESSLIST.
    pub fn sessions(&self) -> Vec<Arc<SessionEntry>> {
        self.registry.all()
    }

    /// Interrupts the running statements for a shutdown, except those of jobs.
    pub fn interrupt_all(&self) {
        let spared = self.switchover_connection.load(Ordering::SeqCst);
        for session in self
            .registry
            .all()
            .iter()
            .filter(|session| session.id != spared && !session.belongs_to_job)
        {
            session.stop_statement(StopReason::ClientGone);
        }
    }

    /// Hands this node's jobs and subtasks over to other nodes and leaves the cluster.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop.cancel();
            self.interrupt_all();
            let flushed = tokio::time::timeout(HAND_OVER, self.slow_log.flush());
            if !matches!(
                tokio::join!(self.node.shutdown(HAND_OVER), flushed),
                ((), Ok(Ok(())))
            ) {
                tracing::warn!("the last entries of the slow query log were not written");
            }
        })
    }
}

impl Drop for NodeServices {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Joins the cluster and starts the node with an importer as its row source. Also returns the importer, and
/// the state that it shares with sessions.
async fn start_node(
    mut config: NodeConfig,
    globals: &Arc<Globals>,
) -> Result<(Node, Arc<Importer>, ImportServices)> {
    let catalog = Catalog::open(config.catalog.clone()).await?;
    catalog.set_starting(catalog.role() == NodeRole::Worker);
    // Load the global variables first, because a job can resume as soon as the node has started.
    let stored = stored_variables(&catalog).await?;
    globals.load_stored(stored.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    config.memory.set_limit(build_memory_bytes(globals));
    let shared = ImportServices::new(catalog.clone(), globals.clone());
    let services = Box::new(shared.clone());
    let importer = Arc::new(Importer::new(catalog.clone(), globals.clone(), services));
    config.row_source = Some(importer.clone());
    Ok((Node::start(config, catalog).await?, importer, shared))
}

/// Returns the memory budget of index builds. They get at most half of the server's memory regardless of the
/// setting, but this cap is never below the minimum that a build needs.
fn build_memory_bytes(globals: &Globals) -> u64 {
    let most = memory::limit().map_or(u64::MAX, |limit| (limit / 2).max(LEAST_BUILD_BYTES));
    globals.number("ilmenite_ddl_memory_budget").min(most)
}

/// Returns the names and values of the variables that SET GLOBAL has stored.
async fn stored_variables(catalog: &Catalog) -> Result<Vec<(String, String)>> {
    let stored = catalog.settings(Settings::Variables).await?.into_iter();
    let stored = stored.map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned()));
    Ok(stored.collect())
}

#[cfg(test)]
#[tokio::test]
async fn stored_memory_budget_applies_before_a_subtask_can_start() {
    let dir = ilmenite_testkit::data_directory();
    let store: StoreRef =
        Arc::new(ilmenite_embedded::EmbeddedStore::open(dir.path(), Default::default()).unwrap());
    let catalog = Catalog::open(CatalogConfig::new(store.clone())).await.unwrap();
    let setting = ("ilmenite_ddl_memory_budget".into(), Some("67108864".into()));
    catalog
        .put_settings(Settings::Variables, vec![setting])
        .await
        .unwrap();
    let config = NodeConfig::new(
        CatalogConfig::new(store),
        dir.path().join("sort"),
        MemoryBudget::new(1 << 40),
    );
    let (node, ..) = start_node(config, &Arc::new(Globals::new(&[]))).await.unwrap();
    assert_eq!(node.memory.status().limit_bytes, 64 << 20);
}
