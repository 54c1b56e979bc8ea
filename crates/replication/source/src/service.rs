//! Applies `--log-bin` at startup, and runs the log's background work on the node that must do it.
//!
//! The log belongs to the cluster. Any SQL node with the flag turns it on, and the DDL owner produces it with
//! or without the flag. The log is turned off when no node has the flag any more: immediately on an exclusive
//! store, and otherwise after a grace period that covers restarts.

use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::{Notifier, RetryPolicy};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::Timestamp;
use ilmenite_store::rows::{self, ConditionalWrite};
use tokio::time::{Instant, sleep, timeout};

use crate::layout::WANTED_KEY;
use crate::log::BinaryLog;
use crate::metrics::METRICS;
use crate::producer::{Resources, produce};
use crate::writer::LogWriter;
use crate::{lifecycle, retention};

const RETRY: RetryPolicy = RetryPolicy::endless(Duration::from_millis(50), Duration::from_secs(10));
/// The time after which a run of the producer counts as a success, so that its error starts a new backoff.
const HEALTHY_RUN: Duration = Duration::from_secs(30);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a node with `--log-bin` records that it is running, in node leases.
const RENEWAL_LEASES: u32 = 2;
/// The time without such a record after which the owner turns the log off, in node leases.
const GRACE_LEASES: u32 = 20;
/// The interval at which a node checks its role while the log is on, because a lease lapses without a signal.
const ROLE_POLL: Duration = Duration::from_secs(1);

/// The server flags that concern the binary log.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogOptions {
    pub log_bin: bool,
    pub server_id: Option<u32>,
}

/// Turns the log on or off as the flags require, and starts the background work of a SQL node. Call it before
/// the node serves clients.
pub fn start(services: &Arc<NodeServices>, options: LogOptions) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let service = Service {
            resources: Resources {
                catalog: services.catalog.clone(),
                globals: services.globals.clone(),
                spill_dir: services.spill_dir.clone(),
                rotated: Notifier::new(),
            },
            options,
        };
        service.apply_flags().await?;
        tokio::spawn(services.stopped().run_until_cancelled_owned(service.run()));
        Ok(())
    })
}

struct Service {
    resources: Resources,
    options: LogOptions,
}

/// The facts that decide which work a node does.
#[derive(PartialEq)]
struct Role {
    term: Option<OwnerTerm>,
    /// The identity of the log, if it is on.
    log: Option<Timestamp>,
}

impl Service {
    async fn apply_flags(&self) -> Result<()> {
        let catalog = &self.resources.catalog;
        match (self.options.log_bin, self.role().log) {
            (true, _) => lifecycle::enable(catalog, self.options.server_id).await,
            (false, Some(_)) if catalog.store().exclusive() => lifecycle::disable(catalog).await,
            (false, _) => Ok(()),
        }
    }

    fn role(&self) -> Role {
        let catalog = &self.resources.catalog;
        Role {
            term: catalog.owner_term(),
            log: catalog.view().binary_log().map(|info| info.since),
        }
    }

    async fn run(self) {
        let catalog = &self.resources.catalog;
        let (mut owner, mut schema) = (catalog.owner_changed(), catalog.changed());
        loop {
            let role = self.role();
            let changed = async {
                while self.role() == role {
                    tokio::select! {
                        biased;
                        () = owner.notified() => {}
                        _ = schema.changed() => {}
                        () = sleep(ROLE_POLL), if role.log.is_some() => {}
                    }
                }
            };
            let work = async {
                tokio::join!(self.keep_log_on(&role), self.work_as_owner(&role));
                pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = work => {}
            }
            if role.log.is_some() {
                METRICS.lag_seconds.set(0);
                METRICS.size_bytes.set(0);
            }
        }
    }

    /// On a node with the flag, keeps an owner without the flag from turning the log off.
    async fn keep_log_on(&self, role: &Role) {
        let catalog = &self.resources.catalog;
        if !self.options.log_bin || catalog.store().exclusive() {
            return;
        }
        if role.log.is_none() {
            // The owner has turned the log off while this node was cut off from the cluster.
            let enable = || lifecycle::enable(catalog, self.options.server_id);
            return until_done("turn the binary log on", enable).await;
        }
        loop {
            until_done("record that this node has --log-bin", || self.renew_flag()).await;
            sleep(catalog.lease() * RENEWAL_LEASES).await;
        }
    }

    async fn renew_flag(&self) -> Result<()> {
        let catalog = &self.resources.catalog;
        let now = catalog.store().timestamp().await?;
        let mut write = ConditionalWrite::default();
        write.put(Bytes::from_static(WANTED_KEY), rows::encode(&now)?);
        let _ = write.commit(catalog.store(), catalog.commit_options()?).await?;
        Ok(())
    }

    async fn work_as_owner(&self, role: &Role) {
        let Some(term) = &role.term else { return };
        let store = self.resources.catalog.store();
        let clean_up = until_done("delete purged binary logs", || {
            retention::delete_unreachable(store)
        });
        if role.log.is_none() {
            return clean_up.await;
        }
        let retain = async {
            clean_up.await;
            let mut rotated = self.resources.rotated.subscribe();
            loop {
                until_done("purge expired binary logs", || self.expire()).await;
                let _ = timeout(EXPIRY_INTERVAL, rotated.notified()).await;
            }
        };
        tokio::join!(self.keep_producing(role, term), retain, self.end_unwanted_log());
    }

    async fn keep_producing(&self, role: &Role, term: &OwnerTerm) {
        let mut attempts = RETRY.begin();
        loop {
            let started = Instant::now();
            let Err(error) = produce(&self.resources, term).await;
            // A reset or a new owner also fails the producer's commit, and neither is worth a report.
            if self.resources.catalog.refresh().await.is_err() || self.role() == *role {
                self.report(term, &error).await;
            }
            if started.elapsed() > HEALTHY_RUN {
                attempts = RETRY.begin();
            }
            attempts.again().await;
        }
    }

    async fn report(&self, term: &OwnerTerm, error: &Error) {
        METRICS.errors.inc();
        tracing::warn!(%error, "cannot write the binary log; retrying from its checkpoint");
        let stored = async {
            let writer = LogWriter::open(&self.resources.catalog, term).await?;
            writer.store_error(error).await
        };
        if let Err(error) = stored.await {
            tracing::debug!(%error, "cannot store the error of the binary log");
        }
    }

    /// Purges the expired files, and measures the others.
    async fn expire(&self) -> Result<()> {
        let catalog = &self.resources.catalog;
        let Some(log) = BinaryLog::of(catalog) else {
            return Ok(());
        };
        let seconds = self.resources.globals.number("binlog_expire_logs_seconds");
        if seconds > 0 {
            let now_ms = catalog.store().timestamp().await?.millis();
            log.purge_before(now_ms.saturating_sub(seconds * 1000)).await?;
        }
        let size: u64 = log.files().await?.iter().map(|file| file.size).sum();
        METRICS.size_bytes.set(size as i64);
        Ok(())
    }

    /// On an owner without the flag, turns the log off once no node has had the flag for the grace period.
    async fn end_unwanted_log(&self) {
        if self.options.log_bin {
            return;
        }
        let catalog = &self.resources.catalog;
        // A period without records counts only while this node watches, so an outage of the store or of the
        // whole cluster does not end the log.
        let (mut last, mut silent_leases) = (None, 0);
        while silent_leases < GRACE_LEASES {
            sleep(catalog.lease()).await;
            match catalog.store().newest(WANTED_KEY).await {
                Ok(record) if record == last => silent_leases += 1,
                Ok(record) => (last, silent_leases) = (record, 0),
                Err(_) => silent_leases = 0,
            }
        }
        until_done("turn the binary log off", || lifecycle::disable(catalog)).await;
    }
}

/// Repeats background work until it succeeds.
async fn until_done<F: Future<Output = Result<()>>>(what: &str, work: impl Fn() -> F) {
    let mut attempts = RETRY.begin();
    while let Err(error) = work().await {
        tracing::warn!(%error, "cannot {what}; retrying");
        attempts.again().await;
    }
}
