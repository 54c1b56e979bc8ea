//! Applies `--log-bin` at startup, and runs the log's background work on the node that must do it.
//!
//! The log belongs to the cluster. Any SQL node with the flag turns it on, and it then stays on without
//! the flag. The log is turned off only when all SQL nodes have `--log-bin=false`: immediately on an exclusive
//! store, and otherwise after a grace period that covers restarts. It stays on while the old server of a
//! migration reads it.

use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::{Notifier, RetryPolicy};
use ilmenite_catalog::{OwnerService, OwnerTerm, SchemaVersion, ServiceResult};
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::Timestamp;
use ilmenite_store::rows::{self, ConditionalWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::layout::WANTED_KEY;
use crate::log::BinaryLog;
use crate::metrics::METRICS;
use crate::producer::{Resources, produce};
use crate::writer::LogWriter;
use crate::{archive, lifecycle, retention, reverse_stream};

const RETRY: RetryPolicy = RetryPolicy::endless(Duration::from_millis(50), Duration::from_secs(10));
/// The time after which a run of the producer counts as a success, so that its error starts a new backoff.
const HEALTHY_RUN: Duration = Duration::from_secs(30);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a node without `--log-bin=false` records that it is running, in node leases.
const RENEWAL_LEASES: u32 = 2;
/// The time without such a record after which the owner turns the log off, in node leases.
const GRACE_LEASES: u32 = 20;

/// The server flags that concern the binary log.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogOptions {
    /// `None` leaves the log as it is.
    pub log_bin: Option<bool>,
    pub server_id: Option<u32>,
}

/// Turns the log on or off as the flags require, and starts the background work of a SQL node. Call it before
/// the node serves clients.
pub fn start(services: &Arc<NodeServices>, options: LogOptions) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let service = Arc::new(Service {
            resources: Resources {
                catalog: services.catalog.clone(),
                globals: services.globals.clone(),
                spill_dir: services.spill_dir.clone(),
                rotated: Notifier::new(),
                archive_requested: Notifier::new(),
            },
            options,
        });
        service.apply_flags().await?;
        let (catalog, stop) = (services.catalog.clone(), services.stopped());
        if options.log_bin != Some(false) && !catalog.store().exclusive() {
            tokio::spawn(
                stop.clone()
                    .run_until_cancelled_owned(service.clone().keep_log_on()),
            );
        }
        let mut owner = LogOwner {
            service,
            schema: catalog.changed(),
            log: None,
            task: None,
        };
        tokio::spawn(async move { catalog.while_owner("binary log", &stop, &mut owner).await });
        Ok(())
    })
}

struct Service {
    resources: Resources,
    options: LogOptions,
}

/// Runs `work_as_owner`, and restarts it when the log is turned on, turned off or reset.
struct LogOwner {
    service: Arc<Service>,
    schema: watch::Receiver<SchemaVersion>,
    /// The identity of the log for which `task` was started.
    log: Option<Timestamp>,
    task: Option<AbortOnDropHandle<()>>,
}

impl OwnerService for LogOwner {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            let log = self.service.log();
            if self.task.is_none() || self.log != log {
                self.step_down().await;
                let (service, term) = (self.service.clone(), term.clone());
                let task = tokio::spawn(async move { service.work_as_owner(log, &term).await });
                (self.log, self.task) = (log, Some(AbortOnDropHandle::new(task)));
            }
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The sender is in the catalog, which outlives the service.
            let _ = self.schema.changed().await;
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(task) = self.task.take() {
                task.abort();
                drop(task.await);
            }
            if self.log.take().is_some() {
                METRICS.lag_seconds.set(0);
                METRICS.size_bytes.set(0);
            }
        })
    }
}

impl Service {
    async fn apply_flags(&self) -> Result<()> {
        let catalog = &self.resources.catalog;
        match (self.options.log_bin, self.log()) {
            (Some(true), _) | (None, Some(_)) => lifecycle::enable(catalog, self.options.server_id).await,
            (Some(false), Some(_)) if catalog.store().exclusive() && !self.has_reverse_stream() => {
                lifecycle::disable(catalog).await
            }
            _ => Ok(()),
        }
    }

    fn has_reverse_stream(&self) -> bool {
        self.resources.catalog.view().reverse_stream().is_some()
    }

    /// Returns the identity of the log, if it is on.
    fn log(&self) -> Option<Timestamp> {
        self.resources.catalog.view().binary_log().map(|info| info.since)
    }

    /// Keeps an owner with `--log-bin=false` from turning the log off.
    async fn keep_log_on(self: Arc<Self>) {
        let mut schema = self.resources.catalog.changed();
        loop {
            let log = self.log();
            let changed = async {
                while self.log() == log {
                    let _ = schema.changed().await;
                }
            };
            let work = async {
                self.request_log(log).await;
                pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = work => {}
            }
        }
    }

    /// Keeps recording that this node wants the log. If the log is off, a node with the flag turns it on.
    async fn request_log(&self, log: Option<Timestamp>) {
        let catalog = &self.resources.catalog;
        if log.is_none() && self.options.log_bin.is_none() {
            return;
        }
        if log.is_none() {
            // The owner has turned the log off while this node was cut off from the cluster.
            let enable = || lifecycle::enable(catalog, self.options.server_id);
            return until_done("turn the binary log on", enable).await;
        }
        loop {
            until_done("record that this node keeps the binary log", || self.renew_flag()).await;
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

    async fn work_as_owner(&self, log: Option<Timestamp>, term: &OwnerTerm) {
        let store = self.resources.catalog.store();
        let clean_up = until_done("delete purged binary logs", || {
            retention::delete_unreachable(store)
        });
        let archive = archive::run(&self.resources, term, log);
        if log.is_none() {
            tokio::join!(clean_up, archive);
            return;
        }
        let retain = async {
            clean_up.await;
            let mut rotated = self.resources.rotated.subscribe();
            loop {
                until_done("purge expired binary logs", || self.expire()).await;
                let _ = timeout(EXPIRY_INTERVAL, rotated.notified()).await;
            }
        };
        tokio::join!(
            self.keep_producing(log, term),
            retain,
            archive,
            self.end_unwanted_log()
        );
    }

    async fn keep_producing(&self, log: Option<Timestamp>, term: &OwnerTerm) {
        let catalog = &self.resources.catalog;
        let is_current = || self.log() == log && catalog.owner_term().as_ref() == Some(term);
        let mut attempts = RETRY.begin();
        loop {
            let started = Instant::now();
            let Err(error) = produce(&self.resources, term).await;
            // A reset or a new owner also fails the producer's commit, and neither is worth a report.
            if catalog.refresh().await.is_err() || is_current() {
                self.report(term, &error).await;
            }
            if started.elapsed() > HEALTHY_RUN {
                attempts = RETRY.begin();
            }
            attempts.wait_for_retry().await;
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
            let (expired_ms, archived) = (now_ms.saturating_sub(seconds * 1000), log.archived_until().await?);
            let needed = reverse_stream::needed_file(catalog).await?;
            retention::purge(catalog, |file| {
                file.until.millis() < expired_ms && file.until <= archived && file.number < needed
            })
            .await?;
        }
        let size: u64 = log.files().await?.iter().map(|file| file.size).sum();
        METRICS.size_bytes.set(size as i64);
        Ok(())
    }

    /// On an owner with `--log-bin=false`, turns the log off once no node has wanted it for the grace period.
    async fn end_unwanted_log(&self) {
        if self.options.log_bin != Some(false) {
            return;
        }
        let catalog = &self.resources.catalog;
        // A period without records counts only while this node watches, so an outage of the store or of the
        // whole cluster does not end the log.
        let (mut last, mut silent_leases) = (None, 0);
        while silent_leases < GRACE_LEASES {
            sleep(catalog.lease()).await;
            match catalog.store().newest(WANTED_KEY).await {
                Ok(record) if record == last && !self.has_reverse_stream() => silent_leases += 1,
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
        attempts.wait_for_retry().await;
    }
}
