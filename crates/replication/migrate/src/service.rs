//! Keeps one runner for each job that has work to do, while this node is the DDL owner.
//!
//! The service does not poll. Each statement that changes a job also changes the settings version, which
//! wakes it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use ilmenite_catalog::{OwnerService, OwnerTerm, ServiceResult};
use ilmenite_session::NodeServices;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::context::SessionFactory;
use crate::status::metrics;
use crate::{records, runner};

/// Starts the migration service of a SQL node. Its runners stop when the node ceases to be the owner, which
/// includes shutdown.
pub fn start(services: &Arc<NodeServices>, sessions: Arc<dyn SessionFactory>) {
    records::URLS.maintain_keys(services);
    let (catalog, stop) = (services.catalog.clone(), services.stopped());
    let mut service = Service {
        services: Arc::downgrade(services),
        sessions,
        settings: catalog.settings_changed(),
        runners: BTreeMap::new(),
        publisher: None,
    };
    tokio::spawn(async move { catalog.while_owner("migration", &stop, &mut service).await });
}

struct Service {
    services: Weak<NodeServices>,
    sessions: Arc<dyn SessionFactory>,
    settings: watch::Receiver<u64>,
    /// The runners, by job id and job generation.
    runners: BTreeMap<(u64, u64), AbortOnDropHandle<()>>,
    /// The task that updates the metrics.
    publisher: Option<AbortOnDropHandle<()>>,
}

impl OwnerService for Service {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            self.settings.mark_unchanged();
            let Some(services) = self.services.upgrade() else {
                return Ok(());
            };
            self.publisher = Some(AbortOnDropHandle::new(tokio::spawn(metrics::publish(
                services.clone(),
            ))));
            let jobs = records::jobs(&services.store).await?;
            let mut wanted: BTreeMap<_, _> = jobs
                .into_iter()
                .map(|row| row.value)
                .filter(|job| job.needs_runner())
                .map(|job| ((job.id, job.generation), job))
                .collect();
            for (key, runner) in std::mem::take(&mut self.runners) {
                if wanted.remove(&key).is_some() {
                    self.runners.insert(key, runner);
                } else {
                    cancel(runner).await;
                }
            }
            for (key, job) in wanted {
                let running = runner::run(services.clone(), self.sessions.clone(), term.clone(), job);
                self.runners
                    .insert(key, AbortOnDropHandle::new(tokio::spawn(running)));
            }
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The sender is in the catalog, which outlives the service.
            let _ = self.settings.changed().await;
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(publisher) = self.publisher.take() {
                cancel(publisher).await;
                metrics::reset();
            }
            while let Some((_, runner)) = self.runners.pop_first() {
                cancel(runner).await;
            }
        })
    }
}

/// Cancels a runner and waits for it, so that a job never has two runners on this node.
async fn cancel(runner: AbortOnDropHandle<()>) {
    runner.abort();
    drop(runner.await);
}
