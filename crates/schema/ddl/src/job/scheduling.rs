//! The scheduling rules of the job queue: which jobs must finish, and which session locks must be released,
//! before a job can start.

use std::time::Duration;

use ilmenite_alter::{DdlStatement, InvolvedObject};
use ilmenite_catalog::{
    ALL_TABLES, Blocker, LockHolder, LockMode, ReadOnly, SchemaView, TableLock, TableRef,
};
use ilmenite_store::Timestamp;

use super::{Job, JobStage, JobState};

/// The maximum number of working jobs in each `SlotClass`.
pub(crate) const SLOTS: usize = 10;

/// A group of jobs that share `SLOTS`. Files and registered kinds have their own, because they wait for other jobs.
#[derive(PartialEq, Eq)]
enum SlotClass<'a> {
    Metadata,
    Rows,
    File,
    Registered(&'a str),
}

impl Job {
    /// Returns whether the job must wait for one of the `working` jobs to end. Jobs that unlock tables, pause,
    /// cancel or roll back never wait, because they release resources that other jobs wait for.
    pub(crate) fn lacks_slot<'a>(&self, working: impl Iterator<Item = &'a Job>) -> bool {
        let is_exempt = self.statement.unlocks()
            || matches!(
                self.state,
                JobState::Cancelling | JobState::Pausing | JobState::RollingBack
            );
        let competes = |other: &&Job| other.slot_class() == self.slot_class();
        !is_exempt && working.filter(competes).count() >= SLOTS
    }

    fn slot_class(&self) -> SlotClass<'_> {
        match self.statement.registered() {
            Some(job) => SlotClass::Registered(&job.kind),
            None if self.statement.file().is_some() => SlotClass::File,
            None if self.is_reorg() => SlotClass::Rows,
            None => SlotClass::Metadata,
        }
    }

    /// Adds the tables related by foreign keys to `involving`. The job may change them together with the
    /// tables that its statement names, so jobs on them must run serially. A foreign key added after this
    /// call is not covered, but each step reads the tables from the store and so still sees the other job's
    /// changes.
    pub(crate) fn involve_related_tables(&mut self, view: &SchemaView) {
        if !self.statement.affects_related_tables() {
            return;
        }
        let mut relatives = Vec::new();
        for involved in &self.involving {
            let tables: Vec<&TableRef> = match &involved.table {
                Some(name) => view.table(&involved.schema, name).into_iter().collect(),
                None => view.tables(&involved.schema).collect(),
            };
            for table in tables {
                relatives.extend(table.foreign_keys.relatives());
            }
        }
        for table in relatives {
            let Some((schema, info)) = view.schema_of(table).zip(view.table_by_id(table)) else {
                continue;
            };
            let relative = InvolvedObject {
                schema: schema.name.lower.clone(),
                table: Some(info.name.lower.clone()),
            };
            if !self.involving.iter().any(|known| known.conflicts_with(&relative)) {
                self.involving.push(relative);
            }
        }
    }

    /// Returns whether the job has waited to start for longer than `lock_wait_timeout`.
    pub(crate) fn has_queued_too_long(&self, now: Timestamp) -> bool {
        let limit = self.lock_wait_seconds.map(Duration::from_secs);
        self.state == JobState::Queueing
            && self.stage == JobStage::Begin
            && limit.is_some_and(|limit| self.start_ts.plus(limit) < now)
    }

    /// Returns whether the job has finished its work on the rows and waits for ADMIN COMPLETE DDL JOBS.
    pub(crate) fn is_postponed(&self) -> bool {
        self.state == JobState::Running && self.stage == JobStage::Postponed
    }

    /// Returns the name of the server's read-only option that forbids this job, if any.
    pub(crate) fn forbidden_by(&self, read_only: ReadOnly) -> Option<&'static str> {
        match read_only {
            _ if self.statement.changes_only_locks() || self.origin.is_replicated() => None,
            // Such a job changes the database only through the schema change that it submits.
            _ if self.statement.registered().is_some() => None,
            ReadOnly::Off => None,
            ReadOnly::Users if self.by_administrator => None,
            ReadOnly::Users => Some("read-only"),
            ReadOnly::Everybody => Some("super-read-only"),
        }
    }

    /// Returns the name of the server's read-only option that keeps a resumed job in the queue, if any. This
    /// happens when the server became read-only while the job was paused or waiting for
    /// `ADMIN COMPLETE DDL JOBS`. The job continues once the server is writable.
    pub(crate) fn read_only_blocker(&self, view: &SchemaView) -> Option<&'static str> {
        let is_resumed = self.state == JobState::Queueing && self.stage != JobStage::Begin;
        self.forbidden_by(view.read_only()).filter(|_| is_resumed)
    }

    /// Returns whether `other` must finish before this job can run. Of two conflicting jobs, a job that has
    /// already started goes first, and otherwise the job that was submitted first.
    pub(crate) fn waits_for(&self, other: &Job, view: &SchemaView) -> bool {
        let begun = |job: &Job| job.stage != JobStage::Begin;
        let is_first = match (begun(self), begun(other)) {
            (true, false) => false,
            (false, true) => true,
            _ => other.id < self.id,
        };
        // A job that involves all tables, such as a global read lock, need not wait for a postponed, paused
        // or queued job. Such a job changes nothing now, and before it continues it waits for any session
        // that has locked its tables.
        let is_inactive = other.is_postponed()
            || other.state == JobState::Paused
            || (other.state == JobState::Queueing && !other.statement.changes_only_locks());
        // A request for read locks, such as a dump makes, does not wait for a job that is postponed or held
        // up by read-only mode, because only an operator can let that job continue.
        let can_be_bypassed = self.statement.takes_only_read_locks()
            && (other.is_postponed() || other.read_only_blocker(view).is_some());
        let is_ignored = can_be_bypassed || (is_inactive && self.involving == [InvolvedObject::everything()]);
        is_first && !is_ignored && self.conflicts_with(other) && !self.may_run_before(other, view)
    }

    /// Returns whether this job may run ahead of `other`. It may if its session holds table locks and `other`
    /// is blocked by table locks. `other` could be waiting for this very session, so waiting for `other`
    /// could deadlock.
    fn may_run_before(&self, other: &Job, view: &SchemaView) -> bool {
        let Some(session) = &self.session else {
            return false;
        };
        view.locks().any(|lock| lock.is_held_by_session(session))
            && (other.stage == JobStage::Begin || self.statement.changes_only_locks())
            && !other.lock_blockers(view).is_empty()
    }

    /// Returns the sessions whose table locks keep this job in the queue.
    pub(crate) fn lock_blockers(&self, view: &SchemaView) -> Vec<Blocker> {
        if self.state != JobState::Queueing
            || self.statement.unlocks()
            || self.statement.registered().is_some()
        {
            return Vec::new();
        }
        let mut lock_blockers = Vec::new();
        for lock in view.locks() {
            if self.is_compatible_with(lock, view) || !self.is_covered_by(lock, view) {
                continue;
            }
            for holder in &lock.holders {
                let LockHolder::Session(session) = holder else {
                    continue;
                };
                if Some(session) == self.session.as_ref() {
                    continue;
                }
                let table = view.qualified_name(lock.table_id);
                lock_blockers.push(Blocker {
                    node: session.node.clone(),
                    connection_id: session.connection_id,
                    user: String::new(),
                    statement: "(holds a table lock)".into(),
                    // A table lock does not record when it was taken, so the age is that of the job.
                    age_ms: 0,
                    measured_ms: self.start_ts.millis(),
                    table_id: lock.table_id,
                    table: table.unwrap_or_else(|| "all tables".into()),
                });
            }
        }
        lock_blockers
    }

    /// Returns whether `lock` is a read lock and this job also needs only read access to the locked table.
    fn is_compatible_with(&self, lock: &TableLock, view: &SchemaView) -> bool {
        let only_reads = match &self.statement {
            DdlStatement::LockTables { tables } if lock.table_id != ALL_TABLES => {
                let mut written = tables.iter().filter(|(_, mode)| *mode == LockMode::Write);
                written.all(|(name, _)| {
                    let table = view.table(&name.schema.lower, &name.table.lower);
                    table.is_none_or(|table| table.id != lock.table_id)
                })
            }
            DdlStatement::CreateTableLike { table, .. } if lock.table_id != ALL_TABLES => {
                let existing = view.table(&table.schema.lower, &table.table.lower);
                existing.is_none_or(|existing| existing.id != lock.table_id)
            }
            statement => statement.takes_only_read_locks(),
        };
        only_reads && lock.mode == LockMode::Read
    }

    /// Returns whether `lock` covers a table that this job involves.
    pub(crate) fn is_covered_by(&self, lock: &TableLock, view: &SchemaView) -> bool {
        if lock.table_id == ALL_TABLES {
            return true;
        }
        let schema = view.schema_of(lock.table_id);
        let Some((schema, table)) = schema.zip(view.table_by_id(lock.table_id)) else {
            return false;
        };
        let locked = InvolvedObject {
            schema: schema.name.lower.clone(),
            table: Some(table.name.lower.clone()),
        };
        self.involving.iter().any(|name| name.conflicts_with(&locked))
    }
}
