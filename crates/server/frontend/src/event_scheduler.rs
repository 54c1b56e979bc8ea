//! Runs the events that are due, while this node is the DDL owner.
//!
//! 1. `occurrences` computes each enabled event's next occurrence from its schedule and last execution.
//! 2. When an occurrence is due, the scheduler claims it: it stores the current time as the event's last
//!    execution, in a transaction that requires the previous value and the owner's term.
//! 3. Only then does `execution` run the body. A crash can therefore lose an occurrence, but never repeat it.
//! 4. When an event has no further occurrence, a DDL job drops or disables it.
//!
//! The scheduler does not poll. Without enabled events, it has no timer and makes no store request.

mod execution;
mod occurrences;
#[cfg(test)]
mod tests;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_base::clock;
use ilmenite_base::lanes::Lanes;
use ilmenite_catalog::{
    EventInfo, EventStatus, LastExecutions, OwnerService, OwnerTerm, ProgramId, ReadOnly, SchemaVersion,
    SchemaView, ServiceResult,
};
use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use ilmenite_types::time_zone;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use execution::ScheduledEvent;

/// The maximum number of concurrent executions in the cluster.
const MAX_RUNNING: usize = 64;
/// The maximum number of concurrent executions of one event, so that a slow event cannot starve the others.
const MAX_RUNNING_PER_EVENT: usize = 4;
/// The time by which an occurrence of a recurring event may be late. It is long enough for a failover.
const MAX_LATE_SECONDS: i64 = 60;
/// The longest sleep while events are enabled. It limits the effect of a change of the system clock.
const MAX_SLEEP_SECONDS: i64 = 20;
const RETRY_SECONDS: i64 = 1;

/// The handle of a node's event scheduler.
pub struct EventScheduler {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl EventScheduler {
    /// Starts the scheduler. The events' bodies run on `lanes`, like the statements of clients.
    pub fn start(engine: &Arc<NodeServices>, lanes: Lanes) -> EventScheduler {
        let scheduler = Scheduler::new(engine, lanes);
        EventScheduler {
            stop: scheduler.stop.clone(),
            task: tokio::spawn(scheduler.run()),
        }
    }

    /// Interrupts the running events, and waits until their transactions have ended.
    pub async fn stop(self) {
        self.stop.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the event scheduler has failed");
        }
    }
}

struct Scheduler {
    engine: Arc<NodeServices>,
    lanes: Lanes,
    stop: CancellationToken,
    schema: watch::Receiver<SchemaVersion>,
    settings: watch::Receiver<u64>,
    /// The Unix time of the next pass, if one is due without a wakeup.
    wake_at: Option<i64>,
    /// The stored last executions, with the epoch of the owner's term in which they were read.
    last_executions: Option<(u64, LastExecutions)>,
    /// Whether `event_scheduler` may have changed since the global variables were loaded.
    has_stale_settings: bool,
    /// Whether the previous pass found the scheduler turned off or the server read-only.
    is_paused: bool,
    /// The time at which the last pause ended. The recurring occurrences before it are skipped.
    resumed_seconds: i64,
    tasks: JoinSet<ProgramId>,
    /// The event of each task.
    running: Vec<ProgramId>,
}

impl OwnerService for Scheduler {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            self.schema.mark_unchanged();
            // The settings may have changed during a backoff, or while another node was the owner.
            self.has_stale_settings |= self.settings.borrow_and_update().has_changed();
            let now = clock::since_epoch().as_secs() as i64;
            let next = self.pass(term, now).await?;
            self.wake_at = next.map(|next| next.min(now + MAX_SLEEP_SECONDS));
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let wake_at = Duration::from_secs(self.wake_at.unwrap_or(0) as u64);
            let delay = wake_at.saturating_sub(clock::since_epoch());
            tokio::select! {
                biased;
                _ = self.settings.changed() => self.has_stale_settings = true,
                Some(Ok(event)) = self.tasks.join_next() => self.forget_task(event),
                _ = self.schema.changed() => {}
                () = tokio::time::sleep(delay), if self.wake_at.is_some() => {}
            }
        })
    }

    /// Leaves the running events alone, because no other node repeats a claimed occurrence.
    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.is_paused = false })
    }
}

impl Scheduler {
    fn new(engine: &Arc<NodeServices>, lanes: Lanes) -> Scheduler {
        Scheduler {
            engine: engine.clone(),
            lanes,
            stop: engine.stopped(),
            schema: engine.catalog.changed(),
            settings: engine.catalog.settings_changed(),
            wake_at: None,
            last_executions: None,
            has_stale_settings: false,
            is_paused: false,
            resumed_seconds: 0,
            tasks: JoinSet::new(),
            running: Vec::new(),
        }
    }

    async fn run(mut self) {
        let (catalog, stop) = (self.engine.catalog.clone(), self.stop.clone());
        catalog.while_owner("event scheduler", &stop, &mut self).await;
        while self.tasks.join_next().await.is_some() {}
    }

    /// Starts everything that is due at the Unix time `now`. Returns the time of the next pass, or `None` if
    /// only a change of the schema, the settings or the running tasks can make something due.
    async fn pass(&mut self, term: &OwnerTerm, now: i64) -> Result<Option<i64>> {
        let view = self.engine.catalog.view();
        let has_events = view
            .all_events()
            .any(|(_, event)| event.status == EventStatus::Enabled);
        self.forget_dropped(term, &view).await?;
        if !has_events {
            self.is_paused = false;
            return Ok(None);
        }
        if self.has_stale_settings {
            self.engine.load_settings().await?;
            self.has_stale_settings = false;
        }
        let is_on = &*self.engine.globals.get("event_scheduler") == "ON";
        if !is_on || view.read_only() != ReadOnly::Off {
            self.is_paused = true;
            return Ok(None);
        }
        if std::mem::take(&mut self.is_paused) {
            self.resumed_seconds = now;
        }
        // After an error the rows are read again, because the outcome of a claim may be unknown.
        let mut last_executions = match self.last_executions.take() {
            Some((epoch, known)) if epoch == term.epoch => known,
            _ => self.engine.catalog.last_executions().await?,
        };
        let mut next_pass = None;
        for (occurrence, scheduled) in self.next_occurrences(&view, &last_executions, now) {
            let id = scheduled.event.id;
            let running = self.running.iter().filter(|event| **event == id).count();
            let has_slot = self.running.len() < MAX_RUNNING && running < MAX_RUNNING_PER_EVENT;
            let next = match occurrence {
                None if running == 0 && has_slot => {
                    self.spawn(id, scheduled.complete().boxed());
                    continue;
                }
                Some(at) if at > now => at,
                Some(_) if has_slot => {
                    let last = last_executions.insert(id, now);
                    if !self.engine.catalog.claim_event(term, id, last, now).await? {
                        return Ok(Some(now + RETRY_SECONDS));
                    }
                    self.spawn(id, scheduled.execute().boxed());
                    // The event's next occurrence is computed at the next pass.
                    now + 1
                }
                _ => continue,
            };
            next_pass = Some(next_pass.map_or(next, |earlier: i64| earlier.min(next)));
        }
        self.last_executions = Some((term.epoch, last_executions));
        Ok(next_pass)
    }

    /// Returns the enabled events with their next occurrences, the earliest first. The occurrence is `None`
    /// if the event has none left.
    fn next_occurrences(
        &self,
        view: &SchemaView,
        last_executions: &LastExecutions,
        now: i64,
    ) -> Vec<(Option<i64>, ScheduledEvent)> {
        let enabled = view
            .all_events()
            .filter(|(_, event)| event.status == EventStatus::Enabled);
        let mut all = Vec::new();
        for (database, event) in enabled {
            let Some(zone) = time_zone(&event.time_zone) else {
                let (event, zone) = (format!("{}.{}", database.name, event.name), &event.time_zone);
                tracing::warn!(event, %zone, "cannot schedule an event, because its time zone is unknown");
                continue;
            };
            let last = last_executions.get(&event.id).copied();
            let occurrence = occurrences::next(&event.schedule, &zone, last, self.skip_before(event, now));
            let scheduled = ScheduledEvent {
                engine: self.engine.clone(),
                database: database.name.clone(),
                event: event.clone(),
                stop: self.stop.clone(),
            };
            all.push((occurrence, scheduled));
        }
        all.sort_by_key(|(occurrence, _)| *occurrence);
        all
    }

    /// Returns the time before which a recurring event's occurrences count as missed.
    fn skip_before(&self, event: &EventInfo, now: i64) -> i64 {
        let altered = event.context.altered_micros.div_euclid(1_000_000);
        let recovered = event.recovered_seconds.map_or(0, |seconds| seconds + 1);
        altered
            .max(recovered)
            .max(self.resumed_seconds)
            .max(now - MAX_LATE_SECONDS)
    }

    async fn forget_dropped(&mut self, term: &OwnerTerm, view: &SchemaView) -> Result<()> {
        let Some((_, known)) = &mut self.last_executions else {
            return Ok(());
        };
        let is_dropped = |event: &ProgramId| view.program_by_id(*event).is_none();
        let dropped: Vec<ProgramId> = known.keys().copied().filter(is_dropped).collect();
        if !dropped.is_empty() {
            self.engine.catalog.forget_executions(term, &dropped).await?;
            known.retain(|event, _| !is_dropped(event));
        }
        Ok(())
    }

    fn spawn(&mut self, event: ProgramId, work: BoxFuture<'static, ()>) {
        let task = async move {
            if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                tracing::error!(event, "an event's task panicked");
            }
            event
        };
        self.tasks
            .spawn_on(self.lanes.clone().run(task), &self.lanes.short);
        self.running.push(event);
    }

    fn forget_task(&mut self, event: ProgramId) {
        if let Some(at) = self.running.iter().position(|running| *running == event) {
            self.running.swap_remove(at);
        }
    }
}
