//! Opens the embedded store for `ilmenite server` and `ilmenite store`, with log shipping if configured. Also
//! implements `ilmenite restore-store`, which rebuilds a store from the shipped log.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_objstore::ObjectStorage;
use ilmenite_objstore::uri::{Scheme, StorageUri};
use ilmenite_server::{StatusPortConfig, StoreStatusServer};
use ilmenite_session::secrets::KeyHandover;
use ilmenite_ship::{Demotion, KeyTransfer, Leader, PreparedSwitchover, ShipOptions, Standby};
use ilmenite_store::{Store, StoreRef, Timestamp};
use tokio::signal::unix::{SignalKind, signal};

use crate::store_status::OfStandby;
use crate::units::{ByteSize, DurationOrHours, DurationOrMillis};
use crate::{file_permissions, systemd};

/// The time allowed at shutdown for shipping the rest of the log.
const LAST_SEGMENT: Duration = Duration::from_secs(2);
const MIN_LEASE: Duration = Duration::from_millis(500);
const MIN_RETENTION: Duration = Duration::from_secs(3600);

// Log shipping settings. This is not a doc comment, because clap would use it as the help text of the
// enclosing command.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct LogShippingArgs {
    /// Archive the store's log of changes to this s3://, gcs://, azure:// or file:// URI, for point-in-time
    /// recovery and for standbys. The store then needs the flag at every start, until --ship off. In the
    /// config file, the --ship* and --standby settings belong in the `shipping` section [default: none]
    #[arg(long, env = "ILMENITE_SHIP_TO", value_name = "URI", hide_env_values = true)]
    #[arg(help_heading = "Log shipping and failover")]
    ship_to: Option<String>,

    /// With `async`, the log is shipped every second and commits do not wait for it. With `sync`, a commit is
    /// acknowledged only after it is shipped. `off` ends the store's log shipping [default: sync with a
    /// lease, and otherwise the previous leader's mode, or async]
    #[arg(
        long,
        env = "ILMENITE_SHIP",
        value_enum,
        help_heading = "Log shipping and failover"
    )]
    ship: Option<ShipMode>,

    /// Leader lease for automatic failover, in milliseconds or with a unit such as 10s. The leader stops
    /// serving if it cannot reach the log archive for this long, and a standby then takes over. With 0, the
    /// leader keeps serving, and a standby takes over on SIGUSR1 [default: the previous leader's lease, or 0]
    #[arg(long, env = "ILMENITE_SHIP_LEASE_MS", value_name = "DURATION")]
    #[arg(visible_alias = "ship-lease", help_heading = "Log shipping and failover")]
    ship_lease_ms: Option<DurationOrMillis>,

    /// How far back point-in-time recovery can go, in hours or with a unit such as 30d [default: the
    /// previous leader's retention, or 168]
    #[arg(long, env = "ILMENITE_SHIP_RETENTION_HOURS", value_name = "DURATION")]
    #[arg(visible_alias = "ship-retention")]
    #[arg(help_heading = "Log shipping and failover")]
    ship_retention_hours: Option<DurationOrHours>,

    /// Maximum size of unshipped changes buffered on the store's disk. If it is exceeded, a full copy of the
    /// store is shipped instead [default: 4 GiB]
    #[arg(long, env = "ILMENITE_SHIP_SPOOL_BYTES", value_name = "SIZE")]
    #[arg(help_heading = "Log shipping and failover")]
    ship_spool_bytes: Option<ByteSize>,

    /// Run as a standby: follow the leader's shipped log, and accept connections only after taking over. A
    /// store that was the last to write to the archive starts as the leader
    #[arg(long, env = "ILMENITE_STANDBY", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Log shipping and failover")]
    standby: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ShipMode {
    Async,
    Sync,
    Off,
}

impl LogShippingArgs {
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self
            .ship_retention_hours
            .is_some_and(|period| period.0 < MIN_RETENTION)
        {
            return Err("--ship-retention-hours must be at least one hour".into());
        }
        if self
            .ship_lease_ms
            .is_some_and(|period| !period.0.is_zero() && period.0 < MIN_LEASE)
        {
            return Err(format!(
                "--ship-lease-ms must be at least {}, or 0 for no lease",
                MIN_LEASE.as_millis()
            ));
        }
        if self.ship_spool_bytes == Some(ByteSize(0)) {
            return Err("--ship-spool-bytes must not be 0".into());
        }
        if self.is_ending() && self.standby == Some(true) {
            return Err("--ship off cannot be combined with --standby".into());
        }
        if self.ship_to.is_some() || (self.is_asked_for() && !self.is_ending()) {
            StorageUri::parse(self.uri()?).map_err(|e| format!("--ship-to: {e}"))?;
        }
        Ok(())
    }

    fn uri(&self) -> Result<&str, &'static str> {
        self.ship_to
            .as_deref()
            .ok_or("the --ship* and --standby flags require --ship-to")
    }

    /// Returns the archive's directory, if it is on this machine.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        let uri = StorageUri::parse(self.ship_to.as_deref()?).ok()?;
        (uri.scheme == Scheme::File).then(|| uri.prefix.into())
    }

    fn is_ending(&self) -> bool {
        self.ship == Some(ShipMode::Off)
    }

    /// Returns whether a process on the data directory `dir` may have to follow another one.
    pub(crate) fn is_standby(&self, dir: &Path) -> bool {
        self.standby == Some(true)
            || (self.is_asked_for() && !self.is_ending() && Demotion::of(dir).is_some())
    }

    pub(crate) fn is_asked_for(&self) -> bool {
        let standby = self.standby.filter(|is_on| !is_on);
        *self
            != LogShippingArgs {
                standby,
                ..Default::default()
            }
    }

    fn options(&self, dir: &Path, process: &ShippingProcess) -> Result<ShipOptions, String> {
        let storage = match ilmenite_ship::may_have_archive(dir) {
            true => ObjectStorage::reopen(self.uri()?),
            false => ObjectStorage::from_uri(self.uri()?),
        };
        let plain = ShipOptions::new(storage.map_err(|e| format!("--ship-to: {e}"))?);
        Ok(ShipOptions {
            sync: self.ship.map(|mode| mode == ShipMode::Sync),
            lease: self.ship_lease_ms.map(|period| period.0),
            retention: self.ship_retention_hours.map(|period| period.0),
            spool_bytes: self.ship_spool_bytes.map_or(plain.spool_bytes, |size| size.0),
            name: format!("{}:{}", ilmenite_base::host::name(), process.port),
            keeps_binary_log: process.keeps_binary_log,
            has_binary_log: process.has_binary_log.clone(),
            keys: process.keys.clone(),
            ..plain
        })
    }
}

/// The properties of a process that matter to its leader or its standbys.
pub(crate) struct ShippingProcess {
    /// The port for clients.
    pub port: u16,
    /// See the fields of `ShipOptions`.
    pub keeps_binary_log: bool,
    pub has_binary_log: Arc<AtomicBool>,
    pub keys: Option<Arc<dyn KeyTransfer>>,
    /// The status port to open while the process is a standby.
    pub status: Option<StatusPortConfig>,
}

/// The keys of a server's stored secrets.
pub(crate) struct SecretKeys(pub KeyHandover);

impl KeyTransfer for SecretKeys {
    fn public_key(&self) -> Option<Vec<u8>> {
        self.0.public_key()
    }

    fn export(&self, public_key: &[u8]) -> Result<Option<String>, String> {
        self.0.export(public_key).map_err(|error| error.message)
    }

    fn import(&self, exported: &str) -> Result<(), String> {
        self.0.import(exported).map_err(|error| error.message)
    }

    fn destroy(&self) -> Result<(), String> {
        self.0.destroy().map_err(|error| error.message)
    }
}

/// An embedded store opened by this process, together with its log shipping state if shipping is enabled.
pub(crate) struct InProcessStore {
    pub store: Arc<EmbeddedStore>,
    leader: Option<Leader>,
    /// The data directory and its parents, innermost first, as far as opening the store created them.
    created: Vec<PathBuf>,
}

/// The reason why the process cannot keep using its store.
pub(crate) enum StoreStopReason {
    /// A write failed earlier and the disk is writable again, so the store must be reopened.
    WantsReopening,
    Fenced(String),
    Switchover(Box<PreparedSwitchover>),
}

impl InProcessStore {
    /// Opens the store in `dir`. On a standby, this waits until the standby takes over as leader.
    pub(crate) async fn open(
        dir: &Path,
        options: EmbeddedOptions,
        shipping: &LogShippingArgs,
        process: ShippingProcess,
    ) -> Result<InProcessStore, String> {
        let opened = match shipping.is_asked_for() && !shipping.is_ending() {
            true => {
                let leader = lead(dir, options, shipping, process).await?;
                InProcessStore {
                    store: leader.store.clone(),
                    leader: Some(leader),
                    // The archive now belongs to this directory, so the directory must never be removed.
                    created: Vec::new(),
                }
            }
            false => {
                let created = missing_directories(dir);
                InProcessStore {
                    store: Arc::new(open_unshipped(dir, options, shipping).await?),
                    leader: None,
                    created,
                }
            }
        };
        file_permissions::close_to_others(dir);
        Ok(opened)
    }

    pub(crate) async fn ended(&self) -> StoreStopReason {
        let is_replaced = async {
            let Some(leader) = &self.leader else {
                return std::future::pending().await;
            };
            tokio::select! {
                error = leader.fenced() => StoreStopReason::Fenced(error.to_string()),
                prepared = leader.switchover_begun() => StoreStopReason::Switchover(Box::new(prepared)),
            }
        };
        tokio::select! {
            () = self.store.wants_reopening() => {
                tracing::warn!("the disk is writable again after a failed write; restarting the process to reopen the \
                     store");
                StoreStopReason::WantsReopening
            }
            reason = is_replaced => reason,
        }
    }

    /// Closes the store in a switchover. After success or failure, the next start determines the role.
    pub(crate) async fn hand_over(self, switchover: PreparedSwitchover) {
        let Some(leader) = self.leader else { return };
        match leader.hand_over(switchover).await {
            Ok(()) => tracing::info!("switchover: the standby has taken over; restarting as a standby"),
            Err(error) => tracing::error!(%error, "the switchover failed; restarting"),
        }
    }

    pub(crate) async fn close(self) -> Result<(), String> {
        let closed = match self.leader {
            Some(leader) => leader.close(LAST_SEGMENT).await.map_err(|e| e.to_string()),
            None => self.store.close().await.map_err(|e| e.to_string()),
        };
        closed.map_err(|e| format!("the store did not close cleanly: {e}"))
    }

    /// Closes the store after a failed start, and removes its directory if this start created it. Call this
    /// only if no client has been served.
    pub(crate) async fn abandon(mut self) {
        let created = std::mem::take(&mut self.created);
        // This reference holds the directory's lock, so that no other process opens the store meanwhile.
        let _locked = self.store.clone();
        if let Err(error) = self.close().await {
            tracing::error!(error, "error during shutdown");
        }
        let Some((dir, parents)) = created.split_first() else {
            return;
        };
        if let Err(error) = std::fs::remove_dir_all(dir) {
            tracing::warn!(directory = %dir.display(), %error, "cannot remove the new data directory");
        }
        for parent in parents {
            // This fails for a parent that now has other contents, which must stay.
            let _ = std::fs::remove_dir(parent);
        }
    }
}

/// Returns `dir` and its parents, innermost first, as far as they do not exist.
fn missing_directories(dir: &Path) -> Vec<PathBuf> {
    let is_missing = |path: &&Path| {
        path.symlink_metadata()
            .is_err_and(|e| e.kind() == ErrorKind::NotFound)
    };
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
    // A path such as `new/../old` is missing now, but leads to an existing directory once `new` is created.
    if missing.iter().any(|path| path.ends_with("..")) {
        return Vec::new();
    }
    missing.into_iter().map(Path::to_owned).collect()
}

impl StoreStopReason {
    /// Restarts the process unless it has been fenced or `shutdown_signal` has arrived meanwhile. Call this only after
    /// everything else has stopped.
    pub(crate) fn act(self, shutdown_signal: impl Future<Output = ()>) -> Result<(), String> {
        match self {
            StoreStopReason::Fenced(error) => Err(error),
            _ => crate::restart::restart_unless(shutdown_signal),
        }
    }
}

pub(crate) async fn open(dir: &Path, options: EmbeddedOptions) -> Result<EmbeddedStore, String> {
    let dir = dir.to_owned();
    let opened = tokio::task::spawn_blocking(move || EmbeddedStore::open(dir, options)).await;
    opened.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

async fn open_unshipped(
    dir: &Path,
    options: EmbeddedOptions,
    shipping: &LogShippingArgs,
) -> Result<EmbeddedStore, String> {
    let opened = match shipping.is_ending() {
        true => {
            let archive = shipping.ship_to.as_deref().map(ObjectStorage::reopen).transpose();
            let archive = archive.map_err(|e| format!("--ship-to: {e}"))?;
            ilmenite_ship::end_shipping(dir, options, archive.as_ref()).await
        }
        false => ilmenite_ship::open_unshipped(dir, options).await,
    };
    opened.map_err(|e| e.to_string())
}

async fn lead(
    dir: &Path,
    options: EmbeddedOptions,
    shipping: &LogShippingArgs,
    process: ShippingProcess,
) -> Result<Leader, String> {
    let ship = shipping.options(dir, &process)?;
    if !shipping.is_standby(dir) {
        return Leader::open(dir, options, &ship).await.map_err(|e| e.to_string());
    }
    // Two processes on one machine may be given the same ports, which then belong to the leader.
    let shares_ports =
        process.port != 0 && Demotion::of(dir).is_some_and(|demotion| demotion.successor == ship.name);
    let standby = Standby::new(dir, options, ship);
    let mut status_port = None;
    if let Some(config) = process.status.filter(|_| !shares_ports) {
        match StoreStatusServer::start(Arc::new(OfStandby(standby.monitor())), config).await {
            Ok(server) => status_port = Some(server),
            Err(error) => tracing::warn!(%error, "standby: continuing without a status port"),
        }
    }
    let (told, mut signals) = (
        standby.failover_trigger(),
        signal(SignalKind::user_defined1()).map_err(|e| e.to_string())?,
    );
    tokio::spawn(async move {
        while signals.recv().await.is_some() {
            told.notify_one();
        }
    });
    // A standby can follow its leader indefinitely, so the service manager must not wait for the takeover.
    systemd::notify_ready("Standby: following the leader's log");
    let leader = standby.lead().await.map_err(|e| e.to_string());
    if let Some(server) = status_port {
        server.close().await;
    }
    leader
}

/// Arguments of `ilmenite restore-store`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreStoreArgs {
    /// Location of the archived log (the original store's --ship-to)
    #[arg(value_name = "URI")]
    uri: String,

    /// Data directory to restore into; it must be empty or not exist
    #[arg(long, value_name = "DIR", help_heading = "Restore")]
    store: PathBuf,

    /// Point in time to restore to: a time with a time zone (2026-03-01T12:00:00Z) or a store timestamp
    /// [default: the end of the log]
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = "Restore")]
    until: Option<Timestamp>,
}

fn moment(text: &str) -> Result<Timestamp, String> {
    if let Ok(timestamp) = text.parse() {
        return Ok(Timestamp(timestamp));
    }
    let time: jiff::Timestamp = text.parse().map_err(|e: jiff::Error| e.to_string())?;
    let millis = u64::try_from(time.as_millisecond())
        .unwrap_or(0)
        .min(Timestamp::MAX.millis() - 1);
    // Use the last timestamp of the given millisecond, so that every commit within that millisecond is
    // restored.
    Ok(Timestamp::from_millis(millis + 1).prev())
}

pub(crate) async fn restore_store(args: RestoreStoreArgs) -> Result<(), String> {
    let storage = ObjectStorage::reopen(&args.uri).map_err(|e| e.to_string())?;
    let options = EmbeddedOptions {
        partition: partition_prefix_len,
        ..Default::default()
    };
    let reached = ilmenite_ship::restore(&storage, &args.store, &options, args.until).await;
    let reached = reached.map_err(|e| e.to_string())?;
    let store: StoreRef = Arc::new(open(&args.store, options).await?);
    detach_copy(&store, &args.store).await?;
    let time = jiff::Timestamp::from_millisecond(reached.millis() as i64).map_err(|e| e.to_string())?;
    println!(
        "{}: restored all commits up to {time} (timestamp {reached})",
        args.store.display()
    );
    Ok(())
}

/// Makes the copy of a store independent of its original, so that both can run, and closes it.
pub(crate) async fn detach_copy(store: &StoreRef, dir: &Path) -> Result<(), String> {
    file_permissions::close_to_others(dir);
    ilmenite_node::become_another_cluster(store)
        .await
        .map_err(|e| e.to_string())?;
    ilmenite_source::end_after_restore(store)
        .await
        .map_err(|e| e.to_string())?;
    ilmenite_replica::stop_after_restore(store)
        .await
        .map_err(|e| e.to_string())?;
    ilmenite_migrate::end_after_restore(store)
        .await
        .map_err(|e| e.to_string())?;
    let has_events = ilmenite_catalog::pause_events_after_restore(store)
        .await
        .map_err(|e| e.to_string())?;
    store.close().await.map_err(|e| e.to_string())?;
    if has_events {
        eprintln!("events do not run in the restored store until you run SET GLOBAL event_scheduler = ON");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_directory_never_counts_as_missing() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        std::fs::create_dir(path("old")).unwrap();
        std::os::unix::fs::symlink(path("unmounted"), path("link")).unwrap();
        assert_eq!(
            missing_directories(&path("old/a/b")),
            [path("old/a/b"), path("old/a")]
        );
        for name in ["old", "old/", "old/.", "link", "new/../old", "new/.."] {
            assert!(missing_directories(&path(name)).is_empty(), "{name}");
        }
    }
}
