//! Whose turn it is: which jobs must have ended, and which locks of sessions must have gone, before a job begins.

use std::time::Duration;

use ilmenite_catalog::{
    ALL_TABLES, Blocker, LockHolder, LockMode, ReadOnly, SchemaView, TableLock, TableRef,
};
use ilmenite_store::Timestamp;

use super::{Involved, Job, JobState, Stage};
use crate::statement::DdlStatement;

impl Job {
    /// Tables that foreign keys tie to those it names are changed with them: their jobs are to wait for each other. Should one
    /// be tied only after this look, steps of both still find each other in the store.
    pub(crate) fn involve_relatives(&mut self, view: &SchemaView) {
        if !self.statement.changes_relatives() {
            return;
        }
        let mut relatives = Vec::new();
        for involved in &self.involving {
            let named = |table: &&TableRef| {
                involved
                    .table
                    .as_ref()
                    .is_none_or(|name| *name == table.name.lower)
            };
            for table in view.tables(&involved.schema).filter(named) {
                relatives.extend(table.foreign_keys.relatives());
            }
        }
        for table in relatives {
            let Some((schema, info)) = view.schema_of(table).zip(view.table_by_id(table)) else {
                continue;
            };
            let relative = Involved {
                schema: schema.name.lower.clone(),
                table: Some(info.name.lower.clone()),
            };
            if !self.involving.iter().any(|known| known.conflicts_with(&relative)) {
                self.involving.push(relative);
            }
        }
    }

    /// Have others kept it from beginning for longer than `lock_wait_timeout`?
    pub(crate) fn has_queued_too_long(&self, now: Timestamp) -> bool {
        let limit = self.lock_wait_seconds.map(Duration::from_secs);
        self.state == JobState::Queueing
            && self.stage == Stage::Begin
            && limit.is_some_and(|limit| self.start_ts.plus(limit) < now)
    }

    /// Is it built, and waits for ADMIN COMPLETE DDL JOBS?
    pub(crate) fn is_postponed(&self) -> bool {
        self.state == JobState::Running && self.stage == Stage::Postponed
    }

    /// The option of the server by which it may change nothing now, if there is one.
    pub(crate) fn forbidden_by(&self, read_only: ReadOnly) -> Option<&'static str> {
        match read_only {
            _ if self.statement.is_about_locks() => None,
            ReadOnly::Off => None,
            ReadOnly::Users if self.by_administrator => None,
            ReadOnly::Users => Some("read-only"),
            ReadOnly::Everybody => Some("super-read-only"),
        }
    }

    /// The same, of one that has stood still while the server became read-only: it goes on when that is over.
    pub(crate) fn kept_still_by(&self, view: &SchemaView) -> Option<&'static str> {
        let is_resumed = self.state == JobState::Queueing && self.stage != Stage::Begin;
        self.forbidden_by(view.read_only()).filter(|_| is_resumed)
    }

    /// Must the other one have ended first? Of two that are about the same, who has begun goes on, else who was first.
    pub(crate) fn waits_for(&self, other: &Job, view: &SchemaView) -> bool {
        let begun = |job: &Job| job.stage != Stage::Begin;
        let is_first = match (begun(self), begun(other)) {
            (true, false) => false,
            (false, true) => true,
            _ => other.id < self.id,
        };
        // What stands still changes nothing, and begins to again behind whoever has locked its tables.
        let is_still = other.is_postponed()
            || other.state == JobState::Paused
            || (other.state == JobState::Queueing && !other.statement.is_about_locks());
        // A dump need not wait for somebody's word.
        let is_passed =
            self.statement.locks_to_read() && (other.is_postponed() || other.kept_still_by(view).is_some());
        let sleeps = is_passed || (is_still && self.involving == [Involved::everything()]);
        is_first && !sleeps && self.conflicts_with(other) && !self.overtakes(other, view)
    }

    /// A session that holds locks does not wait for jobs that wait for these locks: it would never come to let go of them.
    fn overtakes(&self, other: &Job, view: &SchemaView) -> bool {
        let Some(session) = &self.session else {
            return false;
        };
        view.locks().any(|lock| lock.is_held_by_session(session))
            && (other.stage == Stage::Begin || self.statement.is_about_locks())
            && !other.lockers(view).is_empty()
    }

    /// Sessions whose locks keep the job from its turn.
    pub(crate) fn lockers(&self, view: &SchemaView) -> Vec<Blocker> {
        if self.state != JobState::Queueing || self.statement.unlocks() {
            return Vec::new();
        }
        let mut lockers = Vec::new();
        for lock in view.locks() {
            if self.shares(lock, view) || !self.concerns(lock, view) {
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
                lockers.push(Blocker {
                    node: session.node.clone(),
                    connection_id: session.connection_id,
                    user: String::new(),
                    statement: "(has locked it)".into(),
                    age_ms: 0,
                    table_id: lock.table_id,
                    table: table.unwrap_or_else(|| "all tables".into()),
                });
            }
        }
        lockers
    }

    /// Does it want no more of what is locked than to read it, like those who hold it?
    fn shares(&self, lock: &TableLock, view: &SchemaView) -> bool {
        let only_reads = match &self.statement {
            DdlStatement::LockTables { tables } if lock.table_id != ALL_TABLES => {
                let mut written = tables.iter().filter(|(_, mode)| *mode == LockMode::Write);
                written.all(|(name, _)| {
                    let table = view.table(&name.schema.lower, &name.table.lower);
                    table.is_none_or(|table| table.id != lock.table_id)
                })
            }
            DdlStatement::CreateTableLike { table, .. } if lock.table_id != ALL_TABLES => {
                let there = view.table(&table.schema.lower, &table.table.lower);
                there.is_none_or(|there| there.id != lock.table_id)
            }
            statement => statement.locks_to_read(),
        };
        only_reads && lock.mode == LockMode::Read
    }

    /// Is it about a table that is locked?
    fn concerns(&self, lock: &TableLock, view: &SchemaView) -> bool {
        if lock.table_id == ALL_TABLES {
            return true;
        }
        let schema = view.schema_of(lock.table_id);
        let Some((schema, table)) = schema.zip(view.table_by_id(lock.table_id)) else {
            return false;
        };
        let locked = Involved {
            schema: schema.name.lower.clone(),
            table: Some(table.name.lower.clone()),
        };
        self.involving.iter().any(|name| name.conflicts_with(&locked))
    }
}
