//! Tracks the table locks that a job step needs, and updates the existing locks.
//!
//! A job that needs a table lock takes it in a separate step, and waits for the transactions that already use
//! the table. The next step makes the change and releases the lock atomically. LOCK TABLES transfers its
//! locks to the session instead of releasing them.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_alter::{DdlError, DdlStatement, Result};
use ilmenite_catalog::{
    ALL_TABLES, LockHolder, LockMode, Meta, ReadOnly, SchemaState, SchemaView, SessionId, TableId, TableLock,
};
use ilmenite_store::rows::{StoredMetadataRow, encode};
use ilmenite_store::{Check, Transaction};

use super::action::StepAction;
use super::step::Step;
use crate::job::{Job, JobStage, JobState, StageJump};

/// The length of the lock attempt of a job that has inherited a session's locks. Ending the attempt would let
/// the waiting statements overtake the job, so it is normally `lock_wait_timeout` that limits the wait.
const INHERITED_BLOCK_MS: u64 = 3_600_000;

pub(super) struct StepLocks {
    view: Arc<SchemaView>,
    job: LockHolder,
    session: Option<LockHolder>,
    /// The locks that must still be taken before this step can commit.
    needed: Vec<(TableId, LockMode)>,
    /// The holder that inherits the job's locks when this step commits.
    next_holder: Option<LockHolder>,
    /// The tables that this step removes, each with the table that replaces it, if any.
    removed_tables: Vec<(TableId, Option<TableId>)>,
    /// The tables that this step locks, or unlocks after a failed attempt. The job must wait for the
    /// transactions that use them.
    taken: Vec<TableId>,
    changed: bool,
}

impl StepLocks {
    pub(super) fn new(view: Arc<SchemaView>, job: &Job) -> Self {
        StepLocks {
            view,
            job: LockHolder::Job(job.id),
            session: job.session.clone().map(LockHolder::Session),
            needed: Vec::new(),
            next_holder: None,
            removed_tables: Vec::new(),
            taken: Vec::new(),
            changed: false,
        }
    }

    pub(super) fn take_needed(&mut self) -> Vec<(TableId, LockMode)> {
        std::mem::take(&mut self.needed)
    }

    /// Returns the tables on which the job holds a lock of at least `mode`.
    pub(super) fn held(&self, mode: LockMode) -> Vec<TableId> {
        let held = self
            .view
            .locks()
            .filter(|lock| lock.mode >= mode && lock.holders.contains(&self.job));
        held.map(|lock| lock.table_id).collect()
    }

    /// Declares that the step requires the job or its session to hold a lock of at least `mode` on `table`.
    pub(super) fn need(&mut self, table: TableId, mode: LockMode) {
        let holds = |lock: &TableLock| {
            lock.mode >= mode
                && lock
                    .holders
                    .iter()
                    .any(|holder| *holder == self.job || Some(holder) == self.session.as_ref())
        };
        if self.view.lock(table).is_some_and(holds) {
            return;
        }
        match self.needed.iter_mut().find(|(known, _)| *known == table) {
            Some((_, known)) => *known = mode.max(*known),
            None => self.needed.push((table, mode)),
        }
    }

    /// Transfers the job's locks to its session when the step commits.
    pub(super) fn pass_to_session(&mut self) {
        self.next_holder = self.session.clone();
    }

    pub(super) fn record_removed_table(&mut self, table: TableId, successor: Option<TableId>) {
        // Replace any earlier entry for the table, because TRUNCATE first reports it as dropped and then
        // again with its replacement.
        self.removed_tables.retain(|(known, _)| *known != table);
        self.removed_tables.push((table, successor));
    }

    /// Takes locks for the job. From the next schema version on, other sessions cannot start a conflicting
    /// access to these tables.
    pub(super) async fn take(&mut self, txn: &mut Transaction, tables: &[(TableId, LockMode)]) -> Result<()> {
        let job = self.job.clone();
        // The job's earlier steps assumed that the tables it had locked have no writers. Mark those locks so
        // that they no longer admit a writer, not even to avoid a deadlock.
        self.change_each(txn, |lock| lock.writers_drained |= lock.holders.contains(&job))
            .await?;
        let mut meta = Meta::new(txn);
        let mut locks = meta.read().locks().await?;
        for &(table_id, mode) in tables {
            let lock = locks.entry(table_id).or_insert(TableLock {
                table_id,
                mode,
                holders: Vec::new(),
                writers_drained: false,
            });
            // A job stays queued until its locks are available, so a conflict here is a bug. A job may
            // upgrade its own read lock to a write lock.
            if lock.holders == [job.clone()] {
                lock.mode = mode;
            } else if !lock.holders.is_empty() && lock.mode.max(mode) == LockMode::Write {
                return Err(DdlError::bug(format!(
                    "table {table_id} is already locked by another session or job"
                )));
            } else {
                lock.holders.push(job.clone());
            }
            self.taken.push(table_id);
        }
        Ok(meta.set_locks(&locks).await?)
    }

    pub(super) fn read_only(&self) -> ReadOnly {
        self.view.read_only()
    }

    pub(super) fn set_read_only(&mut self, txn: &mut Transaction, read_only: ReadOnly) -> Result<()> {
        Meta::new(txn).put_read_only(read_only)?;
        self.changed = true;
        Ok(())
    }

    /// Releases a session's table locks. Its global read lock is released only if `all` is set.
    pub(super) async fn release(
        &mut self,
        txn: &mut Transaction,
        session: SessionId,
        all: bool,
    ) -> Result<()> {
        let session = LockHolder::Session(session);
        self.change_each(txn, |lock| {
            if all || lock.table_id != ALL_TABLES {
                lock.holders.retain(|holder| *holder != session);
            }
        })
        .await
    }

    /// Releases or transfers the job's locks at the end of a step. Locks on a replaced table move to its
    /// replacement, and locks on a dropped table are removed.
    pub(super) async fn release_or_transfer(&mut self, txn: &mut Transaction) -> Result<()> {
        let (job, next_holder, removed_tables) = (
            self.job.clone(),
            self.next_holder.take(),
            std::mem::take(&mut self.removed_tables),
        );
        self.change_each(txn, |lock| {
            if let Some(at) = lock.holders.iter().position(|holder| *holder == job) {
                match &next_holder {
                    Some(next_holder) => lock.holders[at] = next_holder.clone(),
                    None => drop(lock.holders.remove(at)),
                }
            }
            match removed_tables.iter().find(|(table, _)| *table == lock.table_id) {
                Some((_, Some(successor))) => lock.table_id = *successor,
                Some((_, None)) => lock.holders.clear(),
                None => {}
            }
        })
        .await
    }

    /// Downgrades the job's locks to read locks.
    async fn downgrade_to_read(&mut self, txn: &mut Transaction) -> Result<()> {
        let job = self.job.clone();
        self.change_each(txn, |lock| {
            if lock.holders.contains(&job) {
                lock.mode = LockMode::Read;
            }
        })
        .await
    }

    async fn change_each(&mut self, txn: &mut Transaction, change: impl Fn(&mut TableLock)) -> Result<()> {
        let mut meta = Meta::new(txn);
        let old = meta.read().locks().await?;
        let mut new = BTreeMap::new();
        for mut lock in old.values().cloned() {
            change(&mut lock);
            if !lock.holders.is_empty() {
                new.insert(lock.table_id, lock);
            }
        }
        if new != old {
            meta.set_locks(&new).await?;
            self.changed = true;
        }
        Ok(())
    }

    /// Returns the newly locked tables, whose transactions the job must wait for, or `None` if no lock
    /// changed.
    pub(super) fn finish(self) -> Option<Vec<TableId>> {
        (self.changed || !self.taken.is_empty()).then_some(self.taken)
    }
}

/// Returns the weakest mode of the locks that belong to a job's lock attempt. An import that has filled its
/// shadow table needs its read locks until it ends.
pub(super) fn attempted_mode(job: &Job) -> LockMode {
    match job.statement.imports() && job.stage != JobStage::Locked {
        true => LockMode::Write,
        false => LockMode::Read,
    }
}

impl Step<'_> {
    /// Returns the locks that `action`, which the step has performed, needs and the job does not hold.
    pub(super) fn missing_locks(&mut self, action: StepAction) -> Vec<(TableId, LockMode)> {
        let needed = self.names.locks.take_needed();
        match action {
            StepAction::Begin | StepAction::Publish if self.job.needs_locks() => needed,
            _ => Vec::new(),
        }
    }

    /// Takes the locks that the next step needs. The job makes no other progress in this step, and then waits
    /// for the transactions that already use the tables.
    pub(super) async fn lock(&mut self, tables: &[(TableId, LockMode)]) -> Result<()> {
        self.names.locks.take(self.txn, tables).await?;
        if self.job.stage == JobStage::Begin {
            self.job.jump(StageJump::Lock);
        }
        Ok(())
    }

    /// Ends a lock attempt. The job then waits for the transactions that use the tables, without blocking
    /// others.
    pub(super) async fn unlock(&mut self) -> Result<()> {
        let locks = &mut self.names.locks;
        let mode = attempted_mode(self.job);
        locks.taken = locks.held(mode);
        match mode {
            LockMode::Write => locks.downgrade_to_read(self.txn).await,
            LockMode::Read => locks.release_or_transfer(self.txn).await,
        }
    }

    /// Releases the job's locks at the end of a step. The locks are kept across steps that update only the
    /// job's row, but not across a pause. An import keeps at least a read lock until it ends.
    pub(super) async fn release_step_locks(&mut self, action: StepAction) -> Result<()> {
        if self.job.statement.imports() && !self.job.state.is_finished() {
            let is_paused = self.job.state == JobState::Paused;
            return match is_paused {
                true => self.names.locks.downgrade_to_read(self.txn).await,
                false => Ok(()),
            };
        }
        let only_row = action == StepAction::JobOnly && self.job.state != JobState::Paused;
        if only_row || !self.job.needs_locks() {
            return Ok(());
        }
        self.names.locks.release_or_transfer(self.txn).await
    }

    /// Performs the first step of a job that changes only table locks or the read-only mode.
    pub(super) async fn change_locks(&mut self) -> Result<()> {
        match self.job.statement.clone() {
            DdlStatement::LockTables { tables } => {
                for (name, mode) in &tables {
                    let (_, table) = self.require_table(name).await?;
                    self.names.locks.need(table.id, *mode);
                }
                self.names.locks.pass_to_session();
            }
            DdlStatement::LockAllTables => {
                self.names.locks.need(ALL_TABLES, LockMode::Read);
                self.names.locks.pass_to_session();
            }
            DdlStatement::UnlockTables { session, all } => {
                self.names.locks.release(self.txn, session, all).await?;
            }
            DdlStatement::SetReadOnly { read_only } => {
                // The global read lock waits for running writers and blocks new ones.
                if read_only != ReadOnly::Off {
                    self.names.locks.need(ALL_TABLES, LockMode::Read);
                }
                self.names.locks.set_read_only(self.txn, read_only)?;
            }
            other => {
                return Err(DdlError::bug(format!(
                    "expected a statement that changes locks, got {other:?}"
                )));
            }
        }
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Passes the table locks that `session` is releasing to the RENAME TABLE jobs that wait only for them. As in
    /// MySQL, such a rename precedes the statements that wait for the same tables. Tools that swap in a copy of a
    /// table rely on this, because a write to the old table would be lost.
    pub(super) async fn hand_over_locks(
        &mut self,
        session: &SessionId,
        jobs: &[StoredMetadataRow<Job>],
    ) -> Result<()> {
        let view = self.names.locks.view.clone();
        let holder = [LockHolder::Session(session.clone())];
        for stored in jobs {
            let job = &stored.value;
            let awaited: Vec<&TableLock> = view
                .locks()
                .filter(|lock| job.is_covered_by(lock, &view))
                .collect();
            let mut others = jobs
                .iter()
                .map(|other| &other.value)
                .filter(|other| !other.statement.unlocks() && !other.state.is_finished());
            let is_next = matches!(job.statement, DdlStatement::RenameTables { .. })
                && (job.state, job.stage) == (JobState::Queueing, JobStage::Begin)
                && !job.lock_blockers(&view).is_empty()
                && awaited
                    .iter()
                    .all(|lock| lock.holders == holder && lock.table_id != ALL_TABLES)
                && !others.any(|other| job.waits_for(other, &view));
            if !is_next {
                continue;
            }
            self.names
                .locks
                .change_each(self.txn, |lock| {
                    if lock.holders == holder && job.is_covered_by(lock, &view) {
                        lock.holders = vec![LockHolder::Job(job.id)];
                    }
                })
                .await?;
            self.txn.require(stored.key.clone(), Some(stored.raw.clone()));
            let mut started = job.clone();
            started.jump(StageJump::Lock);
            started.max_block_ms = job.max_block_ms.max(INHERITED_BLOCK_MS);
            self.txn.put(stored.key.clone(), encode(&started)?, Check::None)?;
        }
        Ok(())
    }

    /// Fails if the server's read-only mode forbids the job. The session checked this before queueing the
    /// job, but the mode may have changed since.
    pub(super) fn check_read_only(&self) -> Result<()> {
        let Some(option) = self.job.forbidden_by(self.names.locks.read_only()) else {
            return Ok(());
        };
        Err(DdlError::ReadOnlyServer {
            option: option.to_owned(),
        })
    }
}
