//! Runs a background service while this node is the DDL owner.
//!
//! `Catalog::while_owner` decides when a service works, retries and stops. It does not provide fencing: a
//! node can lose its term before it notices, so a service must still guard its writes with
//! `OwnerTerm::guard`.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{RetryPolicy, Subscription};
use ilmenite_boxed_async::boxed_async;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Catalog, OwnerTerm};

const RETRY: RetryPolicy = RetryPolicy::endless(Duration::from_millis(20), Duration::from_secs(2));

/// The outcome of a service's work. An error is logged, and the work is retried after a backoff.
pub type ServiceResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Background work that only the DDL owner does.
pub trait OwnerService: Send {
    /// Reads the stored state, and starts or stops work to match it. Only shutdown interrupts a round, so
    /// long work belongs in a spawned task.
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult>;

    /// Waits until the next round is due. The future is dropped when the node stops acting as the owner.
    fn wait(&mut self) -> BoxFuture<'_, ()>;

    /// Stops the work that the rounds have started, because the term has ended, the lease has expired or the
    /// node is shutting down. It is never interrupted. The same term can resume after a lease renewal.
    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Cleans up after earlier terms while this node is not the owner. The future is dropped when the node
    /// becomes the owner or shuts down.
    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(ready(Ok(())))
    }
}

/// Work that the DDL owner repeats after a pause.
#[boxed_async]
pub trait PeriodicService: Send {
    /// Returns the pause before the first run and after each further one.
    fn pause(&self) -> Duration;

    /// Does the work once. An error is logged, and the next run follows after the usual pause.
    async fn run(&mut self, term: &OwnerTerm) -> ServiceResult;
}

struct Periodic<S> {
    name: &'static str,
    service: S,
    due: Instant,
}

impl<S: PeriodicService> OwnerService for Periodic<S> {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            if Instant::now() >= self.due {
                if let Err(error) = self.service.run(term).await {
                    warn_of_failure(self.name, &*error);
                }
                self.due = Instant::now() + self.service.pause();
            }
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep_until(self.due))
    }
}

fn warn_of_failure(name: &str, error: &dyn std::error::Error) {
    tracing::warn!(service = name, %error, "a service of the DDL owner failed; retrying");
}

impl Catalog {
    /// Starts a task that runs `service` whenever this node is the DDL owner, until `stop` is cancelled.
    pub fn spawn_periodic(
        self: &Arc<Self>,
        name: &'static str,
        stop: &CancellationToken,
        service: impl PeriodicService + 'static,
    ) {
        let (catalog, stop, due) = (self.clone(), stop.clone(), Instant::now() + service.pause());
        let mut periodic = Periodic { name, service, due };
        tokio::spawn(async move { catalog.while_owner(name, &stop, &mut periodic).await });
    }

    /// Runs the rounds of `service` whenever this node is the DDL owner and has a valid lease. Returns when
    /// `stop` is cancelled and the service has stepped down. `name` identifies the service in the log.
    pub fn while_owner<'a>(
        &'a self,
        name: &'static str,
        stop: &'a CancellationToken,
        service: &'a mut dyn OwnerService,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while !stop.is_cancelled() {
                // Subscribe before reading the term, so that no change is missed.
                let mut changed = self.owner_changed();
                if let Some(term) = self.owner_term() {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => {}
                        () = self.run_rounds(name, service, &term, changed) => {}
                    }
                    service.step_down().await;
                } else {
                    tokio::select! {
                        biased;
                        () = stop.cancelled() => {}
                        () = changed.notified() => {}
                        () = run_between_terms(name, service) => {}
                    }
                }
            }
        })
    }

    /// Runs rounds until the term ends or the lease expires.
    async fn run_rounds(
        &self,
        name: &str,
        service: &mut dyn OwnerService,
        term: &OwnerTerm,
        mut changed: Subscription,
    ) {
        let mut attempts = RETRY.begin();
        while self.owner_term().as_ref() == Some(term) {
            let outcome = service.round(term).await;
            let next_round = async {
                if let Err(error) = outcome {
                    warn_of_failure(name, &*error);
                    attempts.wait_for_retry().await;
                } else {
                    attempts = RETRY.begin();
                    service.wait().await;
                }
            };
            tokio::select! {
                biased;
                () = changed.notified() => return,
                // The lease task cannot report the expiry while it waits for the reply to a renewal.
                () = self.local.lease.expired(), if !self.is_alone() => return,
                () = next_round => {}
            }
        }
    }
}

/// Retries the service's cleanup until it succeeds, and then waits to be dropped.
async fn run_between_terms(name: &str, service: &mut dyn OwnerService) {
    let mut attempts = RETRY.begin();
    while let Err(error) = service.between_terms().await {
        tracing::warn!(service = name, %error, "cannot clean up after a term as the DDL owner; retrying");
        attempts.wait_for_retry().await;
    }
    pending().await
}
