//! The engine: what all sessions of one node share, and its life.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, clock, descriptors, memory};
use ilmenite_catalog::{Catalog, CatalogConfig, Settings, SettingsMark, TableId};
use ilmenite_ddl::{BuildCost, Ddl, Pace};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{SpillDir, StopReason, TableCache};
use ilmenite_node::{Node, NodeConfig, cluster_secret, directory_of, local_id, shuffle_secret};
use ilmenite_parser::ParseCache;
use ilmenite_sort::MemoryBudget;
use ilmenite_store::{CommitOptions, Durability, StoreRef, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::account::{self, Account, Accounts, FailedLogins, FastAuth, Login, mandatory_roles};
use crate::analyze_task::{Analyses, AnalyzeKind};
use crate::auto_analyze;
use crate::bindings::Bindings;
use crate::connection_ids::ConnectionIds;
use crate::decoy::decoy;
use crate::guesses::Guesses;
use crate::known_tables::KnownTables;
use crate::own_tables::{TablesInUse, remove_abandoned};
use crate::registry::{Registry, SessionEntry};
use crate::summary::Summary;
use crate::table_locks::release_abandoned;
use crate::user_locks::UserLockTable;
use crate::variables::Globals;
use crate::webhook_target::WebhookTarget;
use crate::written_rows::WrittenRows;

/// How often variables that another node may have set are looked at.
const SETTINGS_POLL: Duration = Duration::from_secs(2);

/// Every so often it is looked for temporary tables that nobody has.
const ABANDONED_POLLS: u32 = 10;

/// What index builds can do with at least: the least value of `ilmenite_ddl_memory_budget`.
const LEAST_BUILD_BYTES: u64 = 64 << 20;

/// At shutdown, how long steps of jobs and subtasks have to stop.
const HAND_OVER: Duration = Duration::from_secs(2);

/// Something that is set for one node, as people may see it: without secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSetting {
    pub name: String,
    pub value: String,
    /// `flag`, `environment` or `file`; `variable`: a system variable of which each node has its own value.
    pub source: String,
    /// In words.
    pub default: Option<String>,
}

/// What a node is told at its start.
pub struct EngineConfig {
    pub store: StoreRef,
    /// For sorting without object storage, and for spilling.
    pub data_dir: PathBuf,
    /// What statements may have spilled at once, all together.
    pub spill_quota_bytes: Option<u64>,
    /// What statements may not name, besides `data_dir`: the store's directory, the key of TLS.
    pub own_files: Vec<PathBuf>,
    /// Values of variables that only the start decides, such as `secure_file_priv`.
    pub fixed: Vec<(&'static str, String)>,
    /// What the process was started with, to be shown.
    pub given: Vec<NodeSetting>,
    /// `host:port` other nodes and people know this node by.
    pub address: String,
    pub service_scope: String,
    /// Subtasks at once.
    pub slots: u32,
}

impl EngineConfig {
    pub fn new(store: StoreRef, data_dir: PathBuf) -> Self {
        let slots = ilmenite_base::processors::count() as u32;
        EngineConfig {
            store,
            data_dir,
            spill_quota_bytes: None,
            own_files: Vec::new(),
            fixed: Vec::new(),
            given: Vec::new(),
            address: String::new(),
            service_scope: String::new(),
            slots,
        }
    }
}

/// Has the server read its certificates again.
type ReloadTls = Box<dyn Fn() -> std::result::Result<(), String> + Send + Sync>;

/// What was read of the stored settings.
#[derive(Default)]
struct Known {
    accounts: Arc<Accounts>,
    /// Taken before the accounts were read.
    mark: SettingsMark,
    as_of: Timestamp,
}

pub struct Engine {
    pub store: StoreRef,
    pub catalog: Arc<Catalog>,
    pub ddl: Arc<Ddl>,
    pub(crate) node: Node,
    pub(crate) analyses: Analyses,
    pub(crate) own_files: Vec<PathBuf>,
    given: Vec<NodeSetting>,
    secret: String,
    shuffle_secret: String,
    pub(crate) globals: Arc<Globals>,
    pub(crate) parses: ParseCache,
    pub(crate) bindings: arc_swap::ArcSwap<Bindings>,
    /// Rises when they change: kept plans are made anew.
    pub(crate) bindings_generation: AtomicU64,
    pub(crate) table_cache: TableCache,
    pub(crate) known_tables: KnownTables,
    pub(crate) written_rows: Arc<WrittenRows>,
    pub(crate) registry: Registry,
    pub(crate) summary: Summary,
    /// Run since the start.
    pub(crate) statements: AtomicU64,
    /// By all connections, as long as they are kept.
    pub(crate) prepared_statements: AtomicU64,
    /// What GET_LOCK took.
    pub(crate) user_locks: Arc<UserLockTable>,
    /// Temporary ones of sessions.
    pub(crate) own_tables: Arc<Mutex<TablesInUse>>,
    /// Where statements spill.
    pub(crate) spill_dir: Arc<SpillDir>,
    known: Mutex<Known>,
    /// Rises with every change of the accounts: sessions look whether theirs is as it was.
    accounts_generation: AtomicU64,
    fast_auth: Arc<FastAuth>,
    failed_logins: Arc<FailedLogins>,
    pub(crate) guesses: Guesses,
    started: Instant,
    /// The runtime the engine was opened on: what must not wait for statements runs there.
    pub(crate) control: Handle,
    connection_ids: ConnectionIds,
    reload_tls: OnceLock<ReloadTls>,
    stop: CancellationToken,
}

/// `8.0.36-Ilmenite-0.1.0`
pub(crate) const SERVER_VERSION: &str = concat!("8.0.36-Ilmenite-", env!("CARGO_PKG_VERSION"));
/// What `tidb_version()` says.
pub(crate) const SERVER_VERSION_DETAIL: &str = concat!(
    "Release Version: 8.0.36-Ilmenite-",
    env!("CARGO_PKG_VERSION"),
    "\nEdition: Community"
);

impl Engine {
    pub(crate) fn open(config: EngineConfig) -> BoxFuture<'static, Result<Arc<Engine>>> {
        Box::pin(async move {
            let (local_id, spill_dir) = (local_id(&config.data_dir)?, config.data_dir.join("tmp"));
            let globals = Arc::new(Globals::new(&fixed_variables(&config, &local_id, &spill_dir)));
            let own_files = [config.own_files, vec![config.data_dir.clone(), "/proc".into()]].concat();
            std::fs::create_dir_all(&spill_dir)
                .and_then(|()| crate::scratch::remove_left(&spill_dir))
                .map_err(|e| Error::other(ErrorClass::Permanent, format!("{}: {e}", spill_dir.display())))?;
            let reserve_bytes = config.store.reserve_at(&spill_dir);
            let spill_dir = SpillDir::new(spill_dir, config.spill_quota_bytes, reserve_bytes);
            let catalog = CatalogConfig {
                address: config.address,
                version: SERVER_VERSION.into(),
                service_scope: config.service_scope,
                local_id,
                slots: config.slots,
                // A process opens one engine, and no other process has the store open.
                alone: config.store.exclusive(),
                ..CatalogConfig::new(config.store.clone())
            };
            let scratch = config.data_dir.join("sort");
            let memory = MemoryBudget::new(globals.number("ilmenite_ddl_memory_budget"));
            let analyze = AnalyzeKind::new(config.store.clone(), memory.clone(), config.slots);
            let mut node = NodeConfig::new(catalog, scratch, memory);
            node.more_kinds.push(Arc::new(analyze));
            let node = Node::open(node).await?;
            let node_number = node.catalog.node_number();
            let secret = cluster_secret(&node.store).await?;
            let shuffle_secret = shuffle_secret(&node.store).await?;
            let engine = Arc::new(Engine {
                store: node.store.clone(),
                catalog: node.catalog.clone(),
                ddl: node.ddl.clone(),
                user_locks: Arc::new(UserLockTable::new(&node.catalog)),
                analyses: Analyses::new(node.catalog.clone(), node.tasks.clone()),
                node,
                secret,
                shuffle_secret,
                globals,
                parses: ParseCache::default(),
                bindings: Default::default(),
                bindings_generation: AtomicU64::new(0),
                table_cache: TableCache::default(),
                known_tables: KnownTables::default(),
                written_rows: Arc::default(),
                registry: Registry::default(),
                summary: Summary::default(),
                statements: AtomicU64::new(0),
                prepared_statements: AtomicU64::new(0),
                own_tables: Arc::default(),
                spill_dir,
                own_files,
                given: config.given,
                known: Mutex::default(),
                accounts_generation: AtomicU64::new(0),
                fast_auth: Arc::default(),
                failed_logins: Arc::default(),
                guesses: Guesses::default(),
                started: Instant::now(),
                control: Handle::current(),
                connection_ids: ConnectionIds::new(node_number),
                reload_tls: OnceLock::new(),
                stop: CancellationToken::new(),
            });
            engine.load_settings().await?;
            if engine.accounts().is_empty() {
                let root = Account::root();
                Account::store(
                    &engine.catalog,
                    None,
                    vec![(root.user.clone(), root.host.clone(), Some(root))],
                )
                .await?;
                engine.load_settings().await?;
            }
            if !engine.store.exclusive() {
                let answerer = Engine::answerer(Arc::downgrade(&engine));
                engine.catalog.answer_calls(answerer);
            }
            tokio::spawn(Self::keep_settings(Arc::downgrade(&engine), engine.stop.clone()));
            tokio::spawn(engine.ddl.clone().keep_pace());
            let sampling = engine.ddl.clone().keep_samples();
            tokio::spawn(engine.stop.clone().run_until_cancelled_owned(sampling));
            tokio::spawn(auto_analyze::run(Arc::downgrade(&engine), engine.stop.clone()));
            tokio::spawn(crate::memory::watch(Arc::downgrade(&engine), engine.stop.clone()));
            Ok(engine)
        })
    }

    /// Takes over the variables and accounts that are stored.
    pub(crate) async fn load_settings(&self) -> Result<()> {
        let as_of = self.store.timestamp().await?;
        let mark = self.catalog.settings_mark().await?;
        let stored = self.catalog.settings(Settings::Variables).await?;
        let stored: Vec<(String, String)> = stored
            .into_iter()
            .map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned()))
            .collect();
        let accounts = Account::load_all(&self.catalog).await?;
        let bindings = Bindings::load(&self.catalog).await?;
        {
            let mut known = self.known.lock();
            if known.as_of > as_of {
                // Another look began later, and is over already.
                return Ok(());
            }
            self.globals
                .load_stored(stored.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            if **self.bindings.load() != bindings {
                self.bindings.store(Arc::new(bindings));
                self.bindings_generation.fetch_add(1, Ordering::Release);
            }
            // What SET let through was readable; what is not names nobody.
            let everyones = mandatory_roles(&self.globals.get("mandatory_roles")).unwrap_or_default();
            let accounts = Accounts::new(accounts, everyones);
            if *known.accounts != accounts {
                known.accounts = Arc::new(accounts);
                self.accounts_generation.fetch_add(1, Ordering::Release);
            }
            (known.mark, known.as_of) = (mark, as_of);
            self.apply_settings();
        }
        Ok(())
    }

    /// Adds what this node has counted to what the store has of each table.
    pub(crate) async fn tell_written_rows(&self) -> Result<()> {
        let view = self.catalog.view();
        let partitioned = view.all_tables().filter(|table| table.partition.is_some());
        let partitions = partitioned.flat_map(|table| table.physical_ids().map(|id| (id, table.id)));
        let partitions: AHashMap<TableId, TableId> = partitions.collect();
        let table_of = |id: TableId| match view.table_by_id(id) {
            Some(_) => Some(id),
            None => partitions.get(&id).copied(),
        };
        let options = CommitOptions {
            // A few seconds' count is no loss.
            durability: Durability::Relaxed,
            ..self.catalog.commit_options()?
        };
        self.written_rows.tell(&self.store, options, table_of).await
    }

    /// Variables that reach below the SQL layer.
    fn apply_settings(&self) {
        // Of the server's memory, builds have half at most, whatever is asked for: the least that a build needs excepted.
        let most = memory::limit().map_or(u64::MAX, |limit| (limit / 2).max(LEAST_BUILD_BYTES));
        let wanted = self.globals.number("ilmenite_ddl_memory_budget");
        self.node.memory.set_limit(wanted.min(most));
        let target_ms = self.globals.fraction("ilmenite_ddl_target_p99_ms");
        self.ddl.set_pace(Pace {
            target_p99: (target_ms > 0.0).then(|| Duration::from_secs_f64(target_ms / 1000.0)),
            max_percent: self.globals.number("ilmenite_ddl_max_time_percent") as u32,
        });
        self.summary.configure(
            self.globals.flag("tidb_enable_stmt_summary"),
            self.globals.number("tidb_stmt_summary_max_stmt_count") as usize,
            &self.catalog.view(),
        );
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
            if let Err(e) = engine.load_settings().await {
                tracing::warn!(error = %e, "stored variables and accounts could not be read");
            }
            match engine.user_locks.settle().await {
                // As in MySQL, a connection learns by its end that it has a lock no more.
                Ok(lost) => lost
                    .iter()
                    .filter_map(|id| engine.registry.get(*id))
                    .for_each(|session| session.kill()),
                Err(e) => {
                    tracing::warn!(error = %e, "named locks that nobody holds could not be freed; tried again")
                }
            }
            polls += 1;
            if polls % ABANDONED_POLLS == 0
                && let Err(e) = remove_abandoned(&engine).await
            {
                tracing::warn!(error = %e, "temporary tables of sessions that are gone could not be removed; tried again");
            }
            if let Err(e) = engine.analyses.sweep().await {
                tracing::warn!(error = %e, "analyses that nobody waits for could not be removed; tried again");
            }
            if let Err(e) = release_abandoned(&engine).await {
                tracing::warn!(error = %e, "tables that nobody holds any more could not be unlocked; tried again");
            }
        }
    }

    /// Of the last change of settings that is in force here.
    pub(crate) fn settings_version(&self) -> u64 {
        self.known.lock().mark.version()
    }

    pub(crate) fn accounts(&self) -> Arc<Accounts> {
        self.known.lock().accounts.clone()
    }

    /// Since when the accounts are those that are known.
    pub(crate) fn accounts_mark(&self) -> SettingsMark {
        self.known.lock().mark.clone()
    }

    pub(crate) fn accounts_generation(&self) -> u64 {
        self.accounts_generation.load(Ordering::Acquire)
    }

    /// The account of exactly that name and host.
    pub(crate) fn find_account(&self, user: &str, host: &str) -> Option<Account> {
        self.accounts().find(user, host).cloned()
    }

    /// The account a client of that name and host logs in to, or one like it that cannot be logged in to; 3159 where it
    /// should use TLS and does not.
    pub(crate) fn login(&self, user: &str, host: &str, tls: bool) -> Result<Login> {
        if !tls && self.globals.flag("require_secure_transport") {
            return Err(Error::secure_transport_required());
        }
        let accounts = self.accounts();
        let found = account::choose(&accounts, user, host).filter(|a| !a.locked);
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

    /// What ALTER INSTANCE RELOAD TLS does. Said once, by the server.
    pub fn on_reload_tls(&self, reload: ReloadTls) {
        if self.reload_tls.set(reload).is_err() {
            tracing::error!("there are two servers for one engine");
        }
    }

    pub(crate) fn reload_tls(&self) -> Result<()> {
        match self.reload_tls.get() {
            Some(reload) => reload().map_err(|e| Error::other(ErrorClass::User, format!("TLS: {e}"))),
            None => Ok(()),
        }
    }

    /// What the nodes of this cluster know, and nobody else.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// See `ilmenite_node::shuffle_secret`.
    pub fn shuffle_secret(&self) -> &str {
        &self.shuffle_secret
    }

    /// Where it turned out to take connections: `port` and `bind_address`.
    pub fn listens_at(&self, address: SocketAddr) {
        self.globals
            .set_local_by_name("port", &address.port().to_string());
        self.globals
            .set_local_by_name("bind_address", &address.ip().to_string());
    }

    /// What is set for this node, and not for the cluster.
    pub(crate) fn node_settings(&self) -> Vec<NodeSetting> {
        let own = self.globals.of_node().map(|name| NodeSetting {
            name: name.to_owned(),
            value: self.globals.get(name).to_string(),
            source: "variable".into(),
            default: None,
        });
        self.given.iter().cloned().chain(own).collect()
    }

    /// Who is to be told of schema changes.
    pub fn webhook(&self) -> Option<WebhookTarget> {
        // What SET lets through is a target, or empty.
        WebhookTarget::parse(&self.globals.get("ilmenite_ddl_webhook_url")).ok()
    }

    /// Of what a build has object storage do, in the currency of `ilmenite_ddl_price_…`. `None`: these say nothing.
    pub fn price(&self, cost: &BuildCost) -> Option<f64> {
        let of_requests = self.globals.fraction("ilmenite_ddl_price_per_1000_requests");
        let of_bytes = self.globals.fraction("ilmenite_ddl_price_per_gib");
        let gib = cost.object_bytes as f64 / f64::from(1 << 30);
        (of_requests + of_bytes > 0.0).then(|| of_requests * cost.requests as f64 / 1000.0 + of_bytes * gib)
    }

    pub fn version(&self) -> &'static str {
        SERVER_VERSION
    }

    /// How long a client may take to log in.
    pub fn connect_timeout(&self) -> Duration {
        Duration::from_secs(self.globals.number("connect_timeout"))
    }

    /// No other connection has it, on any node.
    pub fn next_connection_id(&self) -> u64 {
        self.connection_ids.next(|id| self.registry.get(id).is_some())
    }

    /// Ends the statement of a connection whose client has gone.
    pub fn client_gone(&self, connection_id: u64) {
        if let Some(session) = self.registry.get(connection_id) {
            session.stop_statement(StopReason::ClientGone);
        }
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Every session, for SHOW PROCESSLIST.
    pub(crate) fn sessions(&self) -> Vec<Arc<SessionEntry>> {
        self.registry.all()
    }

    /// Tells every running statement to end.
    pub fn interrupt_all(&self) {
        for session in self.registry.all() {
            session.stop_statement(StopReason::ClientGone);
        }
    }

    /// What the status port answers under /status.
    pub async fn status_json(&self) -> serde_json::Value {
        let node = self.catalog.node_info();
        let (owner, problem) = match self.catalog.owner().await {
            Ok(owner) => (owner.map(|o| o.node_id), None),
            Err(e) => (None, Some(e.to_string())),
        };
        json!({
            "version": SERVER_VERSION,
            "connections": self.registry.count(),
            "uptime_seconds": self.uptime().as_secs(),
            "node_id": node.id,
            "address": node.address,
            "service_scope": node.service_scope,
            "is_live": self.catalog.is_live(),
            "schema_version": self.catalog.view().version(),
            "owner_id": owner,
            "is_owner": self.catalog.owner_term().is_some(),
            "problem": problem,
        })
    }

    /// Hands over what runs here and leaves the cluster.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop.cancel();
            self.interrupt_all();
            self.node.shutdown(HAND_OVER).await;
        })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// What `SYSTEM` stands for; drivers convert times by it. A name as in TiDB, since MySQL's abbreviations mean several zones each.
fn system_time_zone() -> String {
    let zone = jiff::tz::TimeZone::system();
    let now = jiff::Timestamp::from_millisecond(clock::wall_ms() as i64).unwrap_or_default();
    match zone.iana_name() {
        Some("Etc/UTC") => "UTC".to_owned(),
        Some(name) => name.to_owned(),
        None => (zone.to_offset_info(now).abbreviation()).to_owned(),
    }
}

/// Variables whose value this process knows best.
fn fixed_variables(config: &EngineConfig, local_id: &str, spill_dir: &Path) -> Vec<(&'static str, String)> {
    let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap_or_default()
        .trim()
        .to_string();
    let mut fixed = vec![
        ("version", SERVER_VERSION.to_string()),
        (
            "version_comment",
            format!("Ilmenite {}", env!("CARGO_PKG_VERSION")),
        ),
        ("hostname", hostname),
        ("system_time_zone", system_time_zone()),
        ("datadir", config.data_dir.display().to_string()),
        ("tmpdir", spill_dir.display().to_string()),
        ("open_files_limit", descriptors::limit().to_string()),
        ("version_compile_machine", std::env::consts::ARCH.to_owned()),
        ("version_compile_os", std::env::consts::OS.to_owned()),
    ];
    // As in MySQL it stays with the directory.
    let uuid = uuid::Uuid::try_parse(directory_of(local_id));
    fixed.extend(uuid.map(|uuid| ("server_uuid", uuid.to_string())));
    fixed.extend(config.fixed.iter().cloned());
    if let Some(bytes) = memory::limit().or_else(memory::machine_bytes) {
        fixed.push(("ilmenite_ddl_memory_budget", (bytes / 3).to_string()));
    }
    fixed
}
