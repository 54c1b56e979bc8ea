//! Runs an interleaving on one server.
//!
//! Each round issues the first remaining step whose session is idle. So the later steps of a waiting session
//! are deferred, and run as soon as its wait has ended.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::case::{Interleaving, Isolation};
use super::database::CaseDatabase;
use super::session::{ScriptSession, StatementResult};
use super::trace::{StepTrace, Trace, TraceRound};
use super::waits::{AwaitedLock, OWN_THREAD, list_waits};
use crate::client::ServerEndpoint;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The time for which an implausible wait must persist, such as one without a blocker.
const IMPLAUSIBLE_WAIT: Duration = Duration::from_secs(5);
/// The time for which every wait must persist in a run that confirms a difference.
const CONFIRMED_WAIT: Duration = Duration::from_millis(150);

type StepCompletion = (usize, ScriptSession, Result<(String, StatementResult), String>);

pub(super) struct InterleavingRunner {
    pub database: CaseDatabase,
    /// The idle sessions by number. The task of a running statement owns its session.
    idle: BTreeMap<usize, ScriptSession>,
    thread_ids: Vec<String>,
    tasks: JoinSet<StepCompletion>,
    /// The thread ID of each running step.
    running: BTreeMap<usize, String>,
    /// The sessions that read the committed and the uncommitted rows before each round.
    row_readers: Option<[ScriptSession; 2]>,
}

impl InterleavingRunner {
    pub(super) async fn new(endpoint: &ServerEndpoint, database: &'static str) -> Result<Self, String> {
        Ok(InterleavingRunner {
            database: CaseDatabase::new(endpoint, database).await?,
            idle: BTreeMap::new(),
            thread_ids: Vec::new(),
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
            row_readers: None,
        })
    }

    pub(super) fn recording_rows(mut self) -> Self {
        self.row_readers = Some([(); 2].map(|()| ScriptSession::new(&self.database.endpoint)));
        self
    }

    /// Runs a case. The runner cannot be used after an error.
    pub(super) async fn run(&mut self, case: &Interleaving) -> Result<Trace, String> {
        self.run_with(case, Duration::ZERO)
            .await
            .map_err(|e| format!("{}: {e}", case.name))
    }

    /// Runs a case slowly, so that a lock request that is merely slow is not taken for a wait.
    pub(super) async fn confirm(&mut self, case: &Interleaving) -> Result<Trace, String> {
        self.run_with(case, CONFIRMED_WAIT)
            .await
            .map_err(|e| format!("{}: {e}", case.name))
    }

    async fn run_with(&mut self, case: &Interleaving, minimum_wait: Duration) -> Result<Trace, String> {
        self.prepare(case).await?;
        let mut trace = Trace {
            steps: vec![StepTrace::default(); case.steps.len()],
            ..Trace::default()
        };
        let mut remaining: Vec<usize> = (0..case.steps.len()).collect();
        while !remaining.is_empty() || !self.running.is_empty() {
            let mut round = TraceRound::default();
            if let Some([committed, dirty]) = &mut self.row_readers {
                round.committed_rows = committed.require(&case.final_query).await?;
                round.dirty_rows = dirty.require(&case.final_query).await?;
            }
            let next = remaining
                .iter()
                .find_map(|at| Some((*at, self.idle.remove(&case.steps[*at].session)?)));
            if let Some((at, mut session)) = next {
                remaining.retain(|other| *other != at);
                trace.steps[at].started = trace.rounds.len();
                self.running
                    .insert(at, self.thread_ids[case.steps[at].session].clone());
                let sql = case.steps[at].sql.clone();
                self.tasks.spawn(async move {
                    let result = session.run(&sql).await;
                    (at, session, result)
                });
            } else {
                // Only a lock wait timeout can end the remaining waits.
                self.collect_result(case, &mut trace).await?;
            }
            round.waiting = self.settle(case, &mut trace, minimum_wait).await?;
            trace.rounds.push(round);
        }
        for session in self.idle.values_mut().chain([&mut self.database.admin]) {
            session.require("ROLLBACK").await?;
        }
        trace.final_rows = StatementResult::sorted(self.database.admin.require(&case.final_query).await?);
        Ok(trace)
    }

    async fn prepare(&mut self, case: &Interleaving) -> Result<(), String> {
        let database = &mut self.database;
        database.reset(&case.setup).await?;
        if case.builds_index {
            database.start_index_builds().await?;
        }
        for number in self.thread_ids.len()..case.levels.len() {
            let mut session = ScriptSession::new(&database.endpoint);
            self.thread_ids.push(session.value(OWN_THREAD).await?);
            self.idle.insert(number, session);
        }
        for (session, level) in self.idle.values_mut().zip(&case.levels) {
            // Ilmenite has no dirty reads, and InnoDB locks alike at these two levels.
            let reads_dirty = database.is_mysql && *level == Isolation::ReadUncommitted;
            database
                .enter(
                    session,
                    if reads_dirty {
                        Isolation::ReadCommitted
                    } else {
                        *level
                    },
                )
                .await?;
        }
        if let Some([committed, dirty]) = &mut self.row_readers {
            database.enter(committed, Isolation::ReadCommitted).await?;
            database.enter(dirty, Isolation::ReadUncommitted).await?;
        }
        if database.is_mysql {
            // An open snapshot stops InnoDB's purge, whose timing would otherwise change the locks.
            database
                .admin
                .require("START TRANSACTION WITH CONSISTENT SNAPSHOT")
                .await?;
        }
        Ok(())
    }

    /// Waits until one statement finishes, and records its result. It is safe to cancel.
    async fn collect_result(&mut self, case: &Interleaving, trace: &mut Trace) -> Result<(), String> {
        let joined = self.tasks.join_next().await.ok_or("no statement is running")?;
        let (at, session, result) = joined.map_err(|e| e.to_string())?;
        self.running.remove(&at);
        self.idle.insert(case.steps[at].session, session);
        let step = &mut trace.steps[at];
        (step.sql, step.result) = result?;
        step.finished = trace.rounds.len();
        Ok(())
    }

    /// Collects results until all running statements wait, and returns their awaited locks. Two successive
    /// listings must agree, because neither server lists its locks atomically.
    async fn settle(
        &mut self,
        case: &Interleaving,
        trace: &mut Trace,
        minimum_wait: Duration,
    ) -> Result<BTreeMap<usize, AwaitedLock>, String> {
        let (mut previous, mut since, began) = (None, Instant::now(), Instant::now());
        while !self.running.is_empty() {
            let interval = POLL_INTERVAL + began.elapsed() / 8;
            if let Ok(collected) = tokio::time::timeout(interval, self.collect_result(case, trace)).await {
                collected?;
                continue;
            }
            let listing = list_waits(&mut self.database.admin, &self.running).await?;
            if listing != previous {
                (previous, since) = (listing, Instant::now());
            } else if let Some(listing) = listing {
                let is_plausible =
                    listing.is_stable && !self.running.keys().any(|at| case.steps[*at].never_waits());
                if since.elapsed()
                    >= if is_plausible {
                        minimum_wait
                    } else {
                        IMPLAUSIBLE_WAIT
                    }
                {
                    return Ok(listing.locks);
                }
            }
        }
        Ok(BTreeMap::new())
    }
}
