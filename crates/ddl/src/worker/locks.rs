//! Locks of whole tables inside one step of a job: which the step needs, and what becomes of those there are.
//!
//! A job that needs a table for itself locks it in a step of its own, and waits for whoever uses it already. Then it does
//! what it is for, and lets go in the same step; LOCK TABLES passes its locks to the session instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_catalog::{
    ALL_TABLES, LockHolder, LockMode, Meta, ReadOnly, SchemaState, SchemaView, SessionId, TableId, TableLock,
};
use ilmenite_store::Transaction;

use super::outcome::Action;
use super::step::Step;
use crate::error::{DdlError, Result};
use crate::job::{Job, JobState, Stage};
use crate::statement::DdlStatement;

pub(super) struct Locks {
    view: Arc<SchemaView>,
    job: LockHolder,
    session: Option<LockHolder>,
    /// To be locked before this step may be made.
    needed: Vec<(TableId, LockMode)>,
    /// Who gets what the job has locked, once this step is made.
    heir: Option<LockHolder>,
    /// Tables that went, with what stands under their names instead.
    gone: Vec<(TableId, Option<TableId>)>,
    /// Locked by this step: whoever uses them is waited for.
    taken: Vec<TableId>,
    changed: bool,
}

impl Locks {
    pub(super) fn new(view: Arc<SchemaView>, job: &Job) -> Self {
        Locks {
            view,
            job: LockHolder::Job(job.id),
            session: job.session.clone().map(LockHolder::Session),
            needed: Vec::new(),
            heir: None,
            gone: Vec::new(),
            taken: Vec::new(),
            changed: false,
        }
    }

    pub(super) fn needs_more(&self) -> bool {
        !self.needed.is_empty()
    }

    pub(super) fn into_needed(self) -> Vec<(TableId, LockMode)> {
        self.needed
    }

    /// The step may only be made while the job, or its session, holds such a lock.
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

    /// What the job has locked is the session's from here on.
    pub(super) fn pass_to_session(&mut self) {
        self.heir = self.session.clone();
    }

    pub(super) fn table_gone(&mut self, table: TableId, successor: Option<TableId>) {
        // Of a table that is emptied, its end is told before its successor.
        self.gone.retain(|(known, _)| *known != table);
        self.gone.push((table, successor));
    }

    /// From the next version on nobody else begins to use these tables so.
    pub(super) async fn take(&mut self, txn: &mut Transaction, tables: &[(TableId, LockMode)]) -> Result<()> {
        let job = self.job.clone();
        // What it holds from an earlier step it has relied on.
        self.change_each(txn, |lock| lock.writers_gone |= lock.holders.contains(&job))
            .await?;
        let mut meta = Meta::new(txn);
        let mut locks = meta.read().locks().await?;
        for &(table_id, mode) in tables {
            let lock = locks.entry(table_id).or_insert(TableLock {
                table_id,
                mode,
                holders: Vec::new(),
                writers_gone: false,
            });
            // Jobs wait in the queue until they may have the locks they need. One that has a table to read may come to need
            // it for itself.
            if lock.holders == [job.clone()] {
                lock.mode = mode;
            } else if !lock.holders.is_empty() && lock.mode.max(mode) == LockMode::Write {
                return Err(DdlError::bug(format!("table {table_id} is locked by another")));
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

    /// What a session holds is free again; `all`: its lock of all tables, too.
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

    /// The step is made: the job lets go, and locks follow what became of their tables.
    pub(super) async fn settle(&mut self, txn: &mut Transaction) -> Result<()> {
        let (job, heir, gone) = (self.job.clone(), self.heir.take(), std::mem::take(&mut self.gone));
        self.change_each(txn, |lock| {
            if let Some(at) = lock.holders.iter().position(|holder| *holder == job) {
                match &heir {
                    Some(heir) => lock.holders[at] = heir.clone(),
                    None => drop(lock.holders.remove(at)),
                }
            }
            match gone.iter().find(|(table, _)| *table == lock.table_id) {
                Some((_, Some(successor))) => lock.table_id = *successor,
                Some((_, None)) => lock.holders.clear(),
                None => {}
            }
        })
        .await
    }

    /// The job lets others read what it has locked.
    async fn keep_to_read(&mut self, txn: &mut Transaction) -> Result<()> {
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

    /// The tables whose users are waited for; `None`: no lock was changed.
    pub(super) fn finish(self) -> Option<Vec<TableId>> {
        (self.changed || !self.taken.is_empty()).then_some(self.taken)
    }
}

impl Step<'_> {
    /// Locks what the next step needs. The job stands where it stood, and waits for whoever uses the tables already.
    pub(super) async fn lock(&mut self, tables: &[(TableId, LockMode)]) -> Result<()> {
        self.names.locks.take(self.txn, tables).await?;
        if self.job.stage == Stage::Begin {
            self.job.stage = Stage::Locked;
            self.job.state = JobState::Running;
        }
        Ok(())
    }

    /// The step is made: what the job has locked is free again. It keeps its locks while only its row changes, but not
    /// through a pause. An import has the table to read until it ends.
    pub(super) async fn settle_locks(&mut self, action: Action) -> Result<()> {
        if self.job.statement.imports() && !self.job.state.is_finished() {
            let is_paused = self.job.state == JobState::Paused;
            return match is_paused {
                true => self.names.locks.keep_to_read(self.txn).await,
                false => Ok(()),
            };
        }
        let only_row = action == Action::JobOnly && self.job.state != JobState::Paused;
        if only_row || action == Action::LockForCopy || !self.job.needs_locks() {
            return Ok(());
        }
        self.names.locks.settle(self.txn).await
    }

    /// The job's first step, of one that changes no table but who may use which.
    pub(super) async fn change_locks(&mut self) -> Result<()> {
        match self.job.statement.clone() {
            DdlStatement::LockTables { tables } => {
                for (name, mode) in &tables {
                    let (_, table) = self.known_table(name).await?;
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
                // Whoever writes already is waited for, and nobody else begins to.
                if read_only != ReadOnly::Off {
                    self.names.locks.need(ALL_TABLES, LockMode::Read);
                }
                self.names.locks.set_read_only(self.txn, read_only)?;
            }
            other => return Err(DdlError::bug(format!("no lock is changed by {other:?}"))),
        }
        self.done(SchemaState::Public);
        Ok(())
    }

    /// Its session looked before it was queued; the server may have become read-only since.
    pub(super) fn check_read_only(&self) -> Result<()> {
        let Some(option) = self.job.forbidden_by(self.names.locks.read_only()) else {
            return Ok(());
        };
        Err(DdlError::ReadOnlyServer {
            option: option.to_owned(),
        })
    }
}
