//! Keeps one runner for each job that has work to do, while this node is the DDL owner.
//!
//! The service does not poll. Each statement that changes a job also changes the settings version, which
//! wakes it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use tokio_util::task::AbortOnDropHandle;

use crate::context::SessionFactory;
use crate::{records, runner};

/// The delay before the jobs are read again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The runners, by job id, job generation and owner epoch.
type Runners = BTreeMap<(u64, u64, u64), AbortOnDropHandle<()>>;

/// Starts the migration service of a SQL node. Its runners stop when the node ceases to be the owner, which
/// includes shutdown.
pub fn start(services: &Arc<NodeServices>, sessions: Arc<dyn SessionFactory>) {
    let (mut owner, mut settings) = (
        services.catalog.owner_changed(),
        services.catalog.settings_changed(),
    );
    let services = Arc::downgrade(services);
    tokio::spawn(async move {
        let mut runners = Runners::new();
        while services.strong_count() > 0 {
            owner.mark_seen();
            settings.mark_unchanged();
            if let Err(error) = reconcile(&services, &sessions, &mut runners).await {
                tracing::warn!(%error, "cannot read the migration jobs; will retry");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            tokio::select! {
                () = owner.notified() => {}
                _ = settings.changed() => {}
            }
        }
    });
}

async fn reconcile(
    services: &Weak<NodeServices>,
    sessions: &Arc<dyn SessionFactory>,
    runners: &mut Runners,
) -> Result<()> {
    let owner = services
        .upgrade()
        .and_then(|services| Some((services.catalog.owner_term()?, services)));
    let Some((term, services)) = owner else {
        runners.clear();
        return Ok(());
    };
    let jobs = records::jobs(&services.store).await?;
    let wanted = jobs
        .into_iter()
        .map(|row| row.value)
        .filter(|job| job.needs_runner());
    let mut wanted: BTreeMap<_, _> = wanted
        .map(|job| ((job.id, job.generation, term.epoch), job))
        .collect();
    for (key, runner) in std::mem::take(runners) {
        if wanted.remove(&key).is_some() {
            runners.insert(key, runner);
        } else {
            // Wait for the old runner, so that a job never has two on this node.
            runner.abort();
            drop(runner.await);
        }
    }
    for (key, job) in wanted {
        let running = runner::run(services.clone(), sessions.clone(), term.clone(), job);
        runners.insert(key, AbortOnDropHandle::new(tokio::spawn(running)));
    }
    Ok(())
}
