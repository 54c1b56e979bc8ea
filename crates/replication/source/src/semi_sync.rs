//! Implements semisynchronous replication, in which a client learns of its commit only after a replica has it.
//!
//! 1. A session commits as usual, and calls `wait_for_replica` before it answers its client.
//! 2. A dump requests an acknowledgement for the last event before a checkpoint of the log, and sends nothing
//!    until the acknowledgement arrives. The commits of that time share the next one.
//! 3. `SemiSyncReplica::acknowledge` releases the sessions whose commits are not after that checkpoint.
//!
//! As in MySQL, a timeout makes replication asynchronous until a replica has caught up. Acknowledgements stay on
//! the node that receives them, so the option is refused on a store that several nodes can share.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_session::{NodeServices, SEMI_SYNC_ENABLED, SemiSyncState, SessionContext};
use ilmenite_store::Timestamp;
use tokio::time::{Instant, timeout};

use crate::BinaryLog;
use crate::layout::CHECKPOINT_REQUEST;
use crate::metrics::METRICS;

/// The byte that precedes each event for a semisynchronous replica, and each of its acknowledgements.
pub const SEMI_SYNC_MARKER: u8 = 0xef;
/// The wait after which a session requests a checkpoint, because a commit without logged rows causes none.
const CHECKPOINT_DELAY: Duration = Duration::from_millis(20);
/// The interval at which a waiting session reads the variables again.
const SETTINGS_POLL: Duration = Duration::from_millis(100);
const TIMEOUT: &str = "rpl_semi_sync_source_timeout";

/// Fails unless semisynchronous replication can be turned on.
pub fn check_available(services: &NodeServices) -> Result<()> {
    let reason = if services.catalog.view().binary_log().is_none() {
        "the binary log is off; start the server with --log-bin"
    } else if !services.store.exclusive() {
        "semisynchronous replication needs a single server with the embedded store"
    } else {
        return Ok(());
    };
    Err(Error::variable_refused(SEMI_SYNC_ENABLED, "ON", reason))
}

/// Forgets an earlier timeout. Call it when the option is set.
pub fn reset(services: &NodeServices) {
    services.semi_sync.send_modify(|state| set_degraded(state, None));
}

fn set_degraded(state: &mut SemiSyncState, until: Option<Timestamp>) {
    state.degraded_until = until;
    METRICS.semi_sync_degraded.set(until.is_some().into());
}

/// Changes counters without waking the waiting sessions.
fn count(services: &NodeServices, change: impl FnOnce(&mut SemiSyncState)) {
    services.semi_sync.send_if_modified(|state| {
        change(state);
        false
    });
}

/// Waits until a replica has the commit at `commit_ts`, where `Timestamp::MAX` stands for all commits so far.
/// A timeout is only a warning. An interrupted wait fails, because success would promise too much.
pub async fn wait_for_replica(ctx: &mut SessionContext, commit_ts: Timestamp) -> Result<()> {
    let mut waiter = Waiter::new(&ctx.engine);
    let waited = ctx.statement.until_stopped(waiter.wait(commit_ts)).await;
    drop(waiter);
    let outcome = "The transaction is committed on this server, but no replica has acknowledged it";
    match waited {
        Ok(WaitEnd::TimedOut) => {
            let message =
                format!("{outcome} within {TIMEOUT}; commits do not wait until a replica has caught up");
            ctx.warnings.push(WarningLevel::Warning, code::unknown, message);
            Ok(())
        }
        Ok(WaitEnd::Acknowledged | WaitEnd::Asynchronous) => Ok(()),
        Err(error) => Err(Error::other(
            ErrorClass::Cancelled,
            format!("{outcome}: {}", error.message),
        )),
    }
}

enum WaitEnd {
    Acknowledged,
    TimedOut,
    Asynchronous,
}

/// A waiting session, which updates the status variables however its wait ends.
struct Waiter<'a> {
    services: &'a NodeServices,
    began: Instant,
    is_acknowledged: bool,
}

impl<'a> Waiter<'a> {
    fn new(services: &'a NodeServices) -> Waiter<'a> {
        count(services, |state| state.waiting_sessions += 1);
        Waiter {
            services,
            began: Instant::now(),
            is_acknowledged: false,
        }
    }

    async fn wait(&mut self, mut ts: Timestamp) -> Result<WaitEnd> {
        let services = self.services;
        if ts == Timestamp::MAX {
            ts = services.store.timestamp().await?;
        }
        let (mut states, mut has_requested) = (services.semi_sync.subscribe(), false);
        if states.borrow().degraded_until.is_some() {
            return Ok(WaitEnd::Asynchronous);
        }
        while services.globals.flag(SEMI_SYNC_ENABLED) {
            let state = *states.borrow_and_update();
            if state.acknowledged >= ts {
                self.is_acknowledged = true;
                return Ok(WaitEnd::Acknowledged);
            }
            let waited = self.began.elapsed();
            let remaining = Duration::from_millis(services.globals.number(TIMEOUT)).saturating_sub(waited);
            let has_log = services.catalog.view().binary_log().is_some();
            if remaining.is_zero() || state.degraded_until.is_some() || !has_log {
                self.degrade(ts);
                return Ok(WaitEnd::TimedOut);
            }
            if !has_requested
                && waited >= CHECKPOINT_DELAY
                && let Some(log) = BinaryLog::of(&services.catalog)
            {
                // After a failed request, the producer's next idle checkpoint or the timeout ends the wait.
                drop(timeout(remaining, log.request(CHECKPOINT_REQUEST)).await);
                has_requested = true;
                continue;
            }
            let interval = if has_requested {
                SETTINGS_POLL
            } else {
                CHECKPOINT_DELAY
            };
            drop(timeout(interval.min(remaining), states.changed()).await);
        }
        Ok(WaitEnd::Asynchronous)
    }

    fn degrade(&self, ts: Timestamp) {
        let is_first = self.services.semi_sync.send_if_modified(|state| {
            let is_first = state.degraded_until.is_none() && state.acknowledged < ts;
            if is_first {
                state.timeouts += 1;
                set_degraded(state, Some(ts));
            }
            is_first
        });
        if is_first {
            tracing::warn!("no replica has acknowledged a commit in time; replication is now asynchronous");
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        count(self.services, |state| {
            state.waiting_sessions -= 1;
            if self.is_acknowledged {
                state.acknowledged_commits += 1;
                state.wait_micros += self.began.elapsed().as_micros() as u64;
            } else {
                state.unacknowledged_commits += 1;
            }
        });
    }
}

/// A connected replica that sends acknowledgements.
pub(crate) struct SemiSyncReplica {
    services: Arc<NodeServices>,
    /// Whether events have been sent since the last acknowledgement.
    pub is_behind: bool,
}

impl SemiSyncReplica {
    pub(crate) fn new(services: &Arc<NodeServices>) -> SemiSyncReplica {
        count(services, |state| state.replicas += 1);
        SemiSyncReplica {
            services: services.clone(),
            is_behind: true,
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.services.globals.flag(SEMI_SYNC_ENABLED)
    }

    /// Records that the replica has all commits up to `checkpoint`.
    pub(crate) fn acknowledge(&mut self, checkpoint: Timestamp) {
        self.is_behind = false;
        let mut has_recovered = false;
        self.services.semi_sync.send_modify(|state| {
            state.acknowledged = state.acknowledged.max(checkpoint);
            has_recovered = state.degraded_until.is_some_and(|until| until <= checkpoint);
            if has_recovered {
                set_degraded(state, None);
            }
        });
        if has_recovered {
            tracing::info!("a replica has caught up; replication is semisynchronous again");
        }
    }
}

impl Drop for SemiSyncReplica {
    fn drop(&mut self) {
        count(&self.services, |state| state.replicas -= 1);
    }
}
