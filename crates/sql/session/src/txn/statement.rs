//! The transaction handle that a statement holds while it runs.

use std::sync::Arc;

use futures::TryFutureExt;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ReadView, StatementContext};
use ilmenite_plan::PlannedStatement;
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_table::{correct_snapshot, take_snapshot};
use ilmenite_vars::Isolation;
use parking_lot::Mutex;

use super::SessionTxn;

/// The storage for a connection's transaction between statements.
pub(super) type TxnSlot = Arc<Mutex<Option<Transaction>>>;

/// The transaction in which a statement runs. This is either the connection's transaction, borrowed until
/// this value is dropped, or a single-statement transaction.
pub struct StatementTxn {
    /// The store transaction. `None` for an autocommit plain read, or after a commit has consumed the
    /// transaction.
    pub(super) txn: Option<Transaction>,
    /// The slot to which the transaction is returned on drop. `None` for a single-statement transaction.
    pub(super) home: Option<TxnReturnSlot>,
    pub(crate) access: Access,
    /// Whether the transaction is READ ONLY.
    pub(crate) read_only: bool,
    /// Whether the store transaction began with this statement, so that its start timestamp is fresh.
    pub(super) is_first: bool,
    pub(crate) isolation: Isolation,
    /// The snapshot timestamp for plain reads. For an autocommit read or a transaction's first read, it is
    /// `Timestamp::MAX` until `settle_read` chooses it.
    pub read_ts: Timestamp,
}

pub(super) struct TxnReturnSlot {
    pub slot: TxnSlot,
    /// Whether the user or an outer statement has savepoints, whose undo data must be retained after the statement.
    pub has_savepoints: bool,
}

/// The kind of access that a statement needs from its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The statement uses no table. Such statements, which drivers and connection pools often send, neither
    /// start a transaction nor consume a SET TRANSACTION.
    Nothing,
    Read,
    /// The statement locks rows with FOR SHARE.
    Share,
    /// The statement locks rows with FOR UPDATE but does not write them.
    Lock,
    Write,
}

impl StatementTxn {
    /// Returns whether this is a single-statement transaction, which commits when the statement succeeds.
    pub fn is_own(&self) -> bool {
        self.home.is_none()
    }

    /// Notes that the plan has locking reads, which may be in subqueries.
    pub(crate) fn note_locking_reads(&mut self, session: &mut SessionTxn) {
        if self.access == Access::Read {
            (self.access, session.query_snapshot) = (Access::Share, None);
        }
    }

    /// Makes an autocommit statement's transaction pessimistic if the statement takes locks. On a remote store,
    /// a repeatable INSERT stays optimistic for its first attempt, which saves the lock requests. An INSERT of one row
    /// also leaves the check for duplicates to the commit, unless the row could move the AUTO_INCREMENT counter.
    pub(crate) async fn choose_mode(
        &mut self,
        session: &SessionTxn,
        planned: &PlannedStatement,
    ) -> Result<()> {
        if !self.is_own() || !(planned.writes() || planned.has_locking_reads) {
            return Ok(());
        }
        match &mut self.txn {
            None => Box::pin(self.begin_again(session)).await?,
            Some(txn) if !session.store.has_range_locks() && planned.is_repeatable_insert() => {
                if planned.inserts_one_row_without_explicit_id() {
                    txn.defer_key_checks();
                }
            }
            Some(txn) => txn.set_pessimistic(),
        }
        Ok(())
    }

    /// Prepares the snapshot for a plain read. If no snapshot exists yet, the read sees the latest committed
    /// data. `one_key` means that the statement reads only a single key.
    pub(crate) async fn settle_read(
        &mut self,
        session: &SessionTxn,
        statement: &StatementContext,
        one_key: bool,
    ) -> Result<()> {
        let is_open = self.read_ts == Timestamp::MAX;
        match &mut self.txn {
            None if is_open && one_key => {
                self.read_ts = statement
                    .until_stopped(session.store.point_read_timestamp().err_into())
                    .await?;
            }
            None if is_open => self.read_ts = session.timestamp().await?,
            None => {}
            Some(txn) if is_open => {
                self.read_ts = if self.is_first {
                    txn.start_ts()
                } else {
                    session.timestamp().await?
                };
                take_snapshot(txn, self.read_ts);
            }
            Some(txn) if txn.has_uncorrected_rows() => {
                let table_of = |id| session.pins.lock().table_of(id);
                // The future is boxed so that it does not enlarge the futures of other statements.
                let correcting = Box::pin(correct_snapshot(txn, table_of));
                statement.until_stopped(correcting.err_into()).await?;
            }
            Some(_) => {}
        }
        Ok(())
    }

    pub(crate) fn snapshot_ts(&self) -> Option<Timestamp> {
        self.txn.as_ref()?.snapshot_ts()
    }

    /// Returns the view of the data that non-locking reads use.
    pub(crate) fn view<'a>(&'a self, store: &'a StoreRef) -> ReadView<'a> {
        ReadView {
            store,
            txn: self.txn.as_ref(),
            shared: None,
            ts: self.read_ts,
        }
    }

    pub fn transaction(&mut self) -> Result<&mut Transaction> {
        self.txn
            .as_mut()
            .ok_or_else(|| Error::bug("a statement that writes has no transaction"))
    }

    /// Undoes the writes of a single-statement transaction but retains its locks. Returns `false` if that is
    /// impossible and a new transaction is needed.
    pub(crate) fn start_over(&mut self) -> bool {
        self.txn.as_mut().is_some_and(Transaction::start_over)
    }

    /// Rolls back a single-statement transaction.
    pub(crate) fn discard(&mut self) {
        self.txn = None;
    }

    /// Replaces the single-statement transaction with a new pessimistic transaction.
    pub(crate) async fn begin_again(&mut self, session: &SessionTxn) -> Result<()> {
        self.txn = None;
        let txn = session.begin_own(TxnMode::Pessimistic, self.isolation).await?;
        self.read_ts = txn.start_ts();
        self.txn = Some(txn);
        Ok(())
    }

    /// Finishes a successful statement. A single-statement transaction is committed, and the connection's
    /// transaction stays open.
    pub async fn commit(&mut self, session: &SessionTxn) -> Result<()> {
        match self.home {
            Some(_) => Ok(()),
            None => match self.txn.take() {
                Some(txn) => session.commit_one(txn).await,
                None => Ok(()),
            },
        }
    }

    /// Rolls back the whole transaction after it was chosen as a deadlock victim. Inside a trigger or stored
    /// function, that is left to the outermost statement.
    pub async fn abandon(mut self, session: &mut SessionTxn) {
        if session.is_nested() {
            return;
        }
        if let Some(txn) = self.txn.take()
            && let Err(e) = txn.rollback().await
        {
            tracing::warn!(error = %e, "cannot roll back the transaction of a deadlock victim");
        }
        session.open = None;
        session.release_pins();
    }
}

impl Drop for StatementTxn {
    fn drop(&mut self) {
        if let (Some(home), Some(mut txn)) = (&self.home, self.txn.take()) {
            if !home.has_savepoints {
                txn.forget_savepoints();
            }
            *home.slot.lock() = Some(txn);
        }
    }
}
