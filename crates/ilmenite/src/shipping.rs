//! The embedded store of `ilmenite server` and `ilmenite store`, with its log shipped where that is asked for; and
//! `ilmenite restore-store`, which makes it again of that log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_ship::{Leader, ShipOptions, Standby};
use ilmenite_sort::ObjectStorage;
use ilmenite_store::{Store, StoreRef, Timestamp};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::private;

/// At a stop, what is left of the log has so long to be shipped.
const LAST_SEGMENT: Duration = Duration::from_secs(2);
const LEASE_LEAST_MS: u64 = 500;

// No comment of documentation: it would take the place of that of the command which has these settings.
#[derive(Debug, Clone, Default, PartialEq, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Shipping {
    /// Ship every change of the store to this place (s3://, gcs://, azure:// or file://): it can be made again from there as
    /// it was at any moment, and followed by a standby. In the section `shipping` of the file, as the next five [default: none]
    #[arg(long, env = "ILMENITE_SHIP_TO", value_name = "URI", hide_env_values = true)]
    ship_to: Option<String>,

    /// `async`: each second, and no commit waits for it. `sync`: a commit is acknowledged once it is shipped [default: async]
    #[arg(long, env = "ILMENITE_SHIP", value_enum)]
    ship: Option<ShipMode>,

    /// Serve no longer than this without having reached that place; a standby then takes over by itself [default: serve on,
    /// and a standby takes over when it gets SIGUSR1]
    #[arg(long, env = "ILMENITE_SHIP_LEASE_MS", value_name = "MS")]
    ship_lease_ms: Option<u64>,

    /// How far back the store can be made again [default: 168]
    #[arg(long, env = "ILMENITE_SHIP_RETENTION_HOURS", value_name = "HOURS")]
    ship_retention_hours: Option<std::num::NonZeroU32>,

    /// Bytes of changes that may wait on the store's disk; with more, all of the store is shipped anew [default: 4 GiB]
    #[arg(long, env = "ILMENITE_SHIP_SPOOL_BYTES", value_name = "BYTES")]
    ship_spool_bytes: Option<std::num::NonZeroU64>,

    /// Unless this store has written to that place last: follow the one that has, and listen only after taking over
    #[arg(long, env = "ILMENITE_STANDBY", num_args = 0..=1, default_missing_value = "true")]
    standby: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ShipMode {
    Async,
    Sync,
}

impl Shipping {
    pub(crate) fn or(self, file: Shipping) -> Shipping {
        Shipping {
            ship_to: self.ship_to.or(file.ship_to),
            ship: self.ship.or(file.ship),
            ship_lease_ms: self.ship_lease_ms.or(file.ship_lease_ms),
            ship_retention_hours: self.ship_retention_hours.or(file.ship_retention_hours),
            ship_spool_bytes: self.ship_spool_bytes.or(file.ship_spool_bytes),
            standby: self.standby.or(file.standby),
        }
    }

    pub(crate) fn is_asked_for(&self) -> bool {
        *self != Shipping::default()
    }

    fn options(&self) -> Result<ShipOptions, String> {
        let uri = self
            .ship_to
            .as_deref()
            .ok_or("--ship… and --standby need --ship-to")?;
        if self
            .ship_lease_ms
            .is_some_and(|lease_ms| lease_ms < LEASE_LEAST_MS)
        {
            return Err(format!("--ship-lease-ms must be {LEASE_LEAST_MS} at least"));
        }
        let plain = ShipOptions::new(ObjectStorage::from_uri(uri).map_err(|e| format!("--ship-to: {e}"))?);
        let hours = |hours: std::num::NonZeroU32| Duration::from_secs(u64::from(hours.get()) * 3600);
        Ok(ShipOptions {
            sync: self.ship == Some(ShipMode::Sync),
            lease: self.ship_lease_ms.map(Duration::from_millis),
            retention: self.ship_retention_hours.map_or(plain.retention, hours),
            spool_bytes: self.ship_spool_bytes.map_or(plain.spool_bytes, Into::into),
            ..plain
        })
    }
}

/// A store of this process's own.
pub(crate) struct OwnStore {
    pub store: Arc<EmbeddedStore>,
    leader: Option<Leader>,
}

/// Why the process cannot go on with its store.
pub(crate) enum Ended {
    /// A write had failed, and the disk takes writes again.
    WantsReopening,
    Fenced(String),
}

impl OwnStore {
    /// For a standby this takes as long as another leads.
    pub(crate) async fn open(
        dir: &Path,
        options: EmbeddedOptions,
        shipping: &Shipping,
    ) -> Result<OwnStore, String> {
        let opened = match shipping.is_asked_for() {
            true => {
                let leader = lead(dir, options, shipping).await?;
                OwnStore {
                    store: leader.store.clone(),
                    leader: Some(leader),
                }
            }
            false => OwnStore {
                store: Arc::new(open(dir, options).await?),
                leader: None,
            },
        };
        private::close_to_others(dir);
        Ok(opened)
    }

    pub(crate) async fn ended(&self) -> Ended {
        let fenced = async {
            match &self.leader {
                Some(leader) => leader.fenced().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = self.store.wants_reopening() => {
                tracing::warn!("a write had failed, and the disk takes writes again: starting anew");
                Ended::WantsReopening
            }
            error = fenced => Ended::Fenced(error.to_string()),
        }
    }

    pub(crate) async fn close(self) -> Result<(), String> {
        let closed = match self.leader {
            Some(leader) => leader.close(LAST_SEGMENT).await.map_err(|e| e.to_string()),
            None => self.store.close().await.map_err(|e| e.to_string()),
        };
        closed.map_err(|e| format!("the store did not close cleanly: {e}"))
    }
}

impl Ended {
    /// Once all has stopped. Comes back only with an error.
    pub(crate) fn act(self) -> String {
        match self {
            Ended::WantsReopening => crate::restart::restart(),
            Ended::Fenced(error) => error,
        }
    }
}

async fn open(dir: &Path, options: EmbeddedOptions) -> Result<EmbeddedStore, String> {
    let dir = dir.to_owned();
    let opened = tokio::task::spawn_blocking(move || EmbeddedStore::open(dir, options)).await;
    opened.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

async fn lead(dir: &Path, options: EmbeddedOptions, shipping: &Shipping) -> Result<Leader, String> {
    let ship = shipping.options()?;
    if shipping.standby != Some(true) {
        return Leader::open(dir, options, &ship).await.map_err(|e| e.to_string());
    }
    let standby = Standby::new(dir, options, ship);
    let (told, mut signals) = (
        standby.take_over(),
        signal(SignalKind::user_defined1()).map_err(|e| e.to_string())?,
    );
    tokio::spawn(async move {
        while signals.recv().await.is_some() {
            told.notify_one();
        }
    });
    standby.lead().await.map_err(|e| e.to_string())
}

/// Make a store again of the log that it has shipped, with all that it had: tables, accounts, jobs.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreStoreArgs {
    /// What its --ship-to was
    #[arg(value_name = "URI")]
    uri: String,

    /// Where the store is to be: a directory that is missing or empty
    #[arg(long, value_name = "DIR")]
    store: PathBuf,

    /// As it was then: a time with its zone (2026-03-01T12:00:00Z), or a timestamp of the store [default: the end of the log]
    #[arg(long, value_name = "TIME", value_parser = moment)]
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
    // With all of that millisecond.
    Ok(Timestamp::from_millis(millis + 1).prev())
}

pub(crate) async fn restore_store(args: RestoreStoreArgs) -> Result<(), String> {
    let storage = ObjectStorage::from_uri(&args.uri).map_err(|e| e.to_string())?;
    let options = EmbeddedOptions {
        partition: partition_prefix_len,
        ..Default::default()
    };
    let reached = ilmenite_ship::restore(&storage, &args.store, &options, args.until).await;
    let reached = reached.map_err(|e| e.to_string())?;
    let store: StoreRef = Arc::new(open(&args.store, options).await?);
    private::close_to_others(&args.store);
    ilmenite_node::become_another_cluster(&store)
        .await
        .map_err(|e| e.to_string())?;
    store.close().await.map_err(|e| e.to_string())?;
    let time = jiff::Timestamp::from_millisecond(reached.millis() as i64).map_err(|e| e.to_string())?;
    println!(
        "{}: with every commit until {time} (timestamp {reached})",
        args.store.display()
    );
    Ok(())
}
