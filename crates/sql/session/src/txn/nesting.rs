//! The transaction of a statement that fires triggers or calls stored functions.
//!
//! Such a statement and its programs form a *unit*, which succeeds, fails and is retried as a whole. The
//! programs' statements run like those of a multi-statement transaction: each takes its own metadata locks
//! and retries its own write conflicts. In autocommit mode the unit therefore opens a
//! pessimistic transaction, and commits it when it ends.

use std::sync::Arc;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{TableId, TableInfo, TableRef, TransactionPins};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{CurrentReadOptions, PinnedTables, SharedTransaction};
use ilmenite_store::{ReadMark, Savepoint, SuspendedStatement, Timestamp, Transaction, TxnMode};
use ilmenite_table::take_snapshot;
use ilmenite_vars::TypedVars;
use parking_lot::Mutex;

use super::{Access, Characteristics, OpenTxn, SessionTxn, StatementTxn};
use crate::followed::FollowedState;

/// A statement that waits for one of its triggers or stored functions.
pub(super) struct OuterStatement {
    /// The tables that the statement reads or writes, which its programs must not write.
    tables: Arc<[TableId]>,
    /// The savepoints of the statement's caller, which the program does not see.
    savepoints: Vec<super::NamedSavepoint>,
    suspended: Option<SuspendedStatement>,
}

/// The transaction state of one unit.
pub(crate) struct UnitTxn {
    pub shared: Arc<SharedTransaction>,
    /// Whether the transaction ends with the unit.
    pub is_own: bool,
    pub mode: TxnMode,
    /// The snapshot of a plain query.
    pub read_ts: Timestamp,
    is_repeatable: bool,
    /// The state at the start of the attempt, or `None` if the store transaction had not started then.
    start: Option<(Savepoint, ReadMark)>,
    /// The characteristics that the unit took for a transaction that has not started yet. If its programs
    /// use no table, the unit leaves no transaction open and returns them.
    unused: Option<Characteristics>,
}

impl UnitTxn {
    fn mark_start(&mut self, mut txn: Option<Transaction>) -> Result<()> {
        self.start = txn.as_mut().map(|txn| (txn.savepoint(), txn.mark_reads()));
        self.shared.replace(txn).map(drop)
    }

    /// Undoes the writes of a failed attempt.
    pub(crate) async fn undo(&mut self, error: &Error) -> Result<()> {
        let Some(mut txn) = self.shared.replace(None)? else {
            return Ok(());
        };
        self.unused = None;
        let Some((savepoint, reads)) = &self.start else {
            // The transaction has only this unit's writes, and dropping it rolls them back.
            return Ok(());
        };
        txn.rollback_to(*savepoint);
        // Only an error that the user sees can reveal something about the rows that the attempt read.
        if error.class() != ErrorClass::User {
            txn.discard_reads_since(reads);
        }
        let unlocking = txn.unlock_undone(*savepoint);
        self.shared.replace(Some(txn))?;
        unlocking.await;
        Ok(())
    }
}

/// A handle to a session's metadata locks that does not borrow the session.
pub(crate) struct SharedPins {
    pins: Arc<Mutex<TransactionPins>>,
    followed: Arc<FollowedState>,
}

impl PinnedTables for SharedPins {
    fn pinned(&self, table: TableId) -> Option<TableRef> {
        self.pins.lock().pinned(table)
    }

    fn check_not_followed(&self, table: &TableInfo) -> Result<()> {
        self.followed.check_not_followed(table)
    }
}

fn no_transaction() -> Error {
    Error::bug("the transaction ended inside a trigger or stored function")
}

impl SessionTxn {
    /// Returns whether a trigger or stored function is running.
    pub(crate) fn is_nested(&self) -> bool {
        !self.outer.is_empty()
    }

    pub(crate) fn shared_pins(&self) -> SharedPins {
        SharedPins {
            pins: self.pins.clone(),
            followed: self.followed.clone(),
        }
    }

    /// Fails with error 1442 if a statement that is waiting for the running program uses `table`.
    pub(crate) fn check_not_in_use(&self, table: &TableInfo) -> Result<()> {
        match self.outer.iter().any(|outer| outer.tables.contains(&table.id)) {
            true => Err(Error::table_in_use_by_caller(&table.name)),
            false => Ok(()),
        }
    }

    /// Prepares the store transaction for its next statement.
    pub(super) fn begin_statement(&self, txn: &mut Transaction, open: &OpenTxn) {
        self.attach(txn);
        if self.is_nested() {
            txn.set_in_batch(true);
            txn.begin_attempt();
        } else {
            txn.begin_statement(!open.savepoints.is_empty());
        }
    }

    /// Returns whether savepoints outlive the current statement.
    pub(super) fn keeps_savepoints(&self, open: &OpenTxn) -> bool {
        self.is_nested() || !open.savepoints.is_empty()
    }

    /// Turns a statement's transaction into that of a unit. The caller must end it with `end_unit`.
    pub(crate) async fn begin_unit(&mut self, vars: &TypedVars, mut work: StatementTxn) -> Result<UnitTxn> {
        let (access, mut read_ts) = (work.access, work.read_ts);
        let is_own = self.open.is_none() && vars.autocommit;
        let unused = (self.open.is_none() && access == Access::Nothing).then_some(self.next);
        if self.open.is_none() {
            let mut open = self.new_open(vars, None, is_own.then_some(true));
            if access != Access::Nothing {
                (open.isolation, open.read_only) = (work.isolation, work.read_only);
                let mut txn = match work.txn.take() {
                    Some(txn) => txn,
                    None if access == Access::Read => open.take_with_snapshot(&self.store).await?,
                    None => open.take(&self.store).await?,
                };
                txn.prepare_for_nesting();
                read_ts = txn.start_ts();
                open.put_back(txn);
            }
            self.open = Some(open);
        }
        drop(work);
        let open = self.open.as_ref().ok_or_else(no_transaction)?;
        if !self.is_nested() {
            self.query_snapshot = (access == Access::Read).then_some(read_ts);
            *self.blocked_table.get_mut() = None;
        }
        let mut unit = UnitTxn {
            shared: Arc::default(),
            is_own,
            mode: open.mode,
            read_ts,
            is_repeatable: !open.reads_committed(),
            start: None,
            unused,
        };
        let mut txn = open.txn.lock().take();
        if let Some(txn) = &mut txn {
            self.begin_statement(txn, open);
        }
        unit.mark_start(txn)?;
        Ok(unit)
    }

    /// Returns how attempt `number` of a unit reads the rows that it writes or locks. Its other scans read at
    /// `snapshot`, if that is given.
    pub(crate) async fn current_read(
        &self,
        unit: &UnitTxn,
        snapshot: Option<Timestamp>,
        number: u32,
    ) -> Result<CurrentReadOptions> {
        let as_of = match unit.mode == TxnMode::Optimistic || (unit.is_own && number == 1) {
            true => unit.shared.write()?.start_ts(),
            false => self.timestamp().await?,
        };
        let mut txn = unit.shared.write()?;
        if unit.is_own && txn.snapshot_ts().is_some() {
            // The programs must not read from the snapshot of an earlier attempt.
            take_snapshot(&mut txn, as_of);
        }
        let is_repeatable = unit.is_repeatable;
        Ok(CurrentReadOptions {
            as_of,
            snapshot,
            is_repeatable,
        })
    }

    /// Commits the transaction of a successful unit, if it is the unit's own.
    pub(crate) async fn commit_unit(&self, unit: &mut UnitTxn) -> Result<()> {
        if unit.is_own
            && let Some(mut txn) = unit.shared.replace(None)?
        {
            unit.unused = None;
            txn.forget_savepoints();
            self.commit_one(txn).await?;
        }
        Ok(())
    }

    /// Prepares a unit whose attempt has been undone for the next one. The row locks are retained, so that
    /// each attempt makes progress, unless the unit is a deadlock victim.
    pub(crate) async fn restart_unit(&mut self, unit: &mut UnitTxn, is_victim: bool) -> Result<()> {
        self.query_snapshot = None;
        let open = self.open.as_ref().ok_or_else(no_transaction)?;
        let mut txn = unit.shared.replace(None)?;
        if unit.is_own {
            if let Some(failed) = txn.take_if(|txn| is_victim || txn.check_whole().is_err()) {
                failed.rollback().await?;
            }
            if txn.is_none() {
                self.begin_statement(txn.insert(open.take(&self.store).await?), open);
            }
        }
        unit.mark_start(txn)
    }

    /// Releases all metadata locks if a table lock has ended the unit's attempt. Returns the locked table, and
    /// whether a program wanted to write to it.
    pub(crate) fn yield_to_table_lock(&mut self) -> Option<(TableId, bool)> {
        let blocked = self.blocked_table.get_mut().take()?;
        self.release_pins();
        Some(blocked)
    }

    /// Ends a unit. Its own transaction is rolled back unless it has been committed.
    pub(crate) fn end_unit(&mut self, unit: UnitTxn) -> Result<()> {
        let txn = unit.shared.replace(None)?;
        if !self.is_nested() {
            (self.query_snapshot, self.yields_to_table_locks) = (None, false);
        }
        if let (None, Some(next)) = (&txn, unit.unused) {
            (self.open, self.next) = (None, next);
        } else if unit.is_own {
            self.open = None;
        } else if let (Some(open), Some(mut txn)) = (&self.open, txn) {
            if !self.keeps_savepoints(open) {
                txn.forget_savepoints();
            }
            open.put_back(txn);
        }
        Ok(())
    }

    /// Lends a unit's transaction to a trigger or stored function. `tables` are the tables that the unit's
    /// statement uses.
    pub(crate) fn enter_program(&mut self, shared: &SharedTransaction, tables: Arc<[TableId]>) -> Result<()> {
        let open = self.open.as_mut().ok_or_else(no_transaction)?;
        let mut txn = shared.replace(None)?;
        self.outer.push(OuterStatement {
            tables,
            savepoints: std::mem::take(&mut open.savepoints),
            suspended: txn.as_mut().map(Transaction::suspend_statement),
        });
        *open.txn.lock() = txn;
        Ok(())
    }

    /// Takes the transaction back after a program has ended, and discards the program's savepoints.
    pub(crate) fn leave_program(&mut self, shared: &SharedTransaction) -> Result<()> {
        let (outer, open) = self
            .outer
            .pop()
            .zip(self.open.as_mut())
            .ok_or_else(no_transaction)?;
        open.savepoints = outer.savepoints;
        let mut txn = open.txn.lock().take();
        match (&mut txn, outer.suspended) {
            (Some(txn), Some(suspended)) => txn.resume_statement(suspended),
            (None, Some(_)) => return Err(no_transaction()),
            (_, None) => {}
        }
        shared.replace(txn).map(drop)
    }
}
