//! Starts a runner for each job that has work to do, while this node is the DDL owner.
//!
//! The service does not poll. Each statement that changes a job also changes the settings version, which
//! wakes it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use ilmenite_alter::JobId;
use ilmenite_catalog::{OwnerService, OwnerTerm, ServiceResult};
use ilmenite_job::JobEngine;
use ilmenite_session::NodeServices;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::context::SessionFactory;
use crate::records;
use crate::runner::Runner;
use crate::source_server::SOURCE_OUTAGE;
use crate::status::metrics;

/// Starts the migration service of a SQL node. Its runners stop when the node ceases to be the owner, which
/// includes shutdown.
pub fn start(services: &Arc<NodeServices>, sessions: Arc<dyn SessionFactory>) {
    records::URLS.maintain_keys(services);
    let (catalog, stop) = (services.catalog.clone(), services.stopped());
    let mut service = Service {
        services: Arc::downgrade(services),
        sessions,
        settings: catalog.settings_changed(),
        engine: JobEngine::new("migration", catalog.clone(), SOURCE_OUTAGE, stop.clone()),
        generations: BTreeMap::new(),
        runner_ended: Arc::default(),
        publisher: None,
    };
    tokio::spawn(async move { catalog.while_owner("migration", &stop, &mut service).await });
}

struct Service {
    services: Weak<NodeServices>,
    sessions: Arc<dyn SessionFactory>,
    settings: watch::Receiver<u64>,
    engine: Arc<JobEngine>,
    /// The generation of each job's latest runner.
    generations: BTreeMap<JobId, u64>,
    runner_ended: Arc<Notify>,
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
            for job in records::jobs(&services.store)
                .await?
                .into_iter()
                .map(|row| row.value)
            {
                let id = job.id as JobId;
                match self.engine.running(id) {
                    Some(live) if self.generations.get(&id) != Some(&job.generation) => live.interrupt(),
                    None if job.needs_runner() => {
                        self.generations.insert(id, job.generation);
                        let runner =
                            Runner::new(&services, &self.sessions, &self.runner_ended, job.generation);
                        self.engine.start(id, term, runner);
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                // The sender is in the catalog, which outlives the service.
                _ = self.settings.changed() => {}
                () = self.runner_ended.notified() => {}
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.engine.step_down();
            if let Some(publisher) = self.publisher.take() {
                publisher.abort();
                drop(publisher.await);
                metrics::reset();
            }
        })
    }
}
