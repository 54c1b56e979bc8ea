//! A transaction while a statement has it.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_executor::{ReadView, StatementContext};
use ilmenite_store::{StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_table::{correct_snapshot, take_snapshot};
use parking_lot::Mutex;

use super::SessionTxn;
use crate::variables::Isolation;

/// Where a connection's transaction is between statements.
pub(super) type Slot = Arc<Mutex<Option<Transaction>>>;

/// The transaction a statement works in: that of the connection, taken out of it until this is dropped, or one of its own.
pub(crate) struct StatementTxn {
    /// `None`: a plain read by itself, or a commit has taken it.
    pub(super) txn: Option<Transaction>,
    /// Where it goes back to; `None`: it is the statement's own.
    pub(super) home: Option<Home>,
    pub isolation: Isolation,
    /// What plain reads read at. Of one by itself, and of a transaction's first, `settle_read` says that: until then it is later than anything.
    pub read_ts: Timestamp,
}

pub(super) struct Home {
    pub slot: Slot,
    /// The user has savepoints: what they kept stays.
    pub has_savepoints: bool,
}

/// What a statement needs of its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// It names no table: what drivers and pools send in between begins nothing, and uses up no SET TRANSACTION.
    Nothing,
    Read,
    /// Rows are locked FOR SHARE.
    Share,
    /// Rows are locked FOR UPDATE, and not written.
    Lock,
    Write,
}

impl Access {
    pub(super) fn is_read_only(self) -> bool {
        !matches!(self, Access::Lock | Access::Write)
    }
}

impl StatementTxn {
    /// Of its own: it commits when the statement has succeeded.
    pub(crate) fn is_own(&self) -> bool {
        self.home.is_none()
    }

    /// Of its own, and nothing is to be locked or written.
    pub(crate) fn is_plain_read(&self) -> bool {
        self.is_own() && self.txn.is_none()
    }

    /// Before a plain read. Without a snapshot it sees what there is now. `one_key`: it reads no other.
    pub(crate) async fn settle_read(
        &mut self,
        session: &SessionTxn,
        statement: &StatementContext,
        one_key: bool,
    ) -> Result<()> {
        let is_open = self.read_ts == Timestamp::MAX;
        match &mut self.txn {
            None if is_open && one_key => self.read_ts = session.store.timestamp_of_one().await?,
            None if is_open => self.read_ts = session.store.timestamp().await?,
            None => {}
            Some(txn) if is_open => {
                self.read_ts = session.store.timestamp().await?;
                take_snapshot(txn, self.read_ts);
            }
            Some(txn) if txn.has_uncorrected_rows() => {
                let table_of = |id| session.pins.lock().table_of(id);
                // On the heap: others do not have room for it.
                let correcting = Box::pin(correct_snapshot(txn, table_of));
                let corrected = statement.cancel.run_until_cancelled(correcting).await;
                corrected.ok_or_else(|| statement.stop_error())??;
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// For plain reads.
    pub(crate) fn view<'a>(&'a self, store: &'a StoreRef) -> ReadView<'a> {
        ReadView {
            store,
            txn: self.txn.as_ref(),
            ts: self.read_ts,
        }
    }

    pub(crate) fn transaction(&mut self) -> Result<&mut Transaction> {
        self.txn
            .as_mut()
            .ok_or_else(|| Error::bug("a writing statement without a transaction"))
    }

    /// Undoes what the statement's own transaction has written, and keeps its locks. `false`: it has to begin again.
    pub(crate) fn start_over(&mut self) -> bool {
        self.txn.as_mut().is_some_and(Transaction::start_over)
    }

    /// Gives up the statement's own transaction for another, which locks.
    pub(crate) async fn begin_again(&mut self, session: &SessionTxn) -> Result<()> {
        self.txn = None;
        let txn = session.begin_own(TxnMode::Pessimistic).await?;
        self.read_ts = txn.start_ts();
        self.txn = Some(txn);
        Ok(())
    }

    /// The statement has succeeded: its own transaction commits, the connection's goes on.
    pub(crate) async fn commit(&mut self, session: &SessionTxn) -> Result<()> {
        match self.home {
            Some(_) => Ok(()),
            None => match self.txn.take() {
                Some(txn) => session.commit_one(txn).await,
                None => Ok(()),
            },
        }
    }

    /// Ends the whole transaction: a deadlock's victim.
    pub(crate) async fn abandon(mut self, session: &mut SessionTxn) {
        if let Some(txn) = self.txn.take()
            && let Err(e) = txn.rollback().await
        {
            tracing::warn!(error = %e, "rolling back a deadlock's victim failed");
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
