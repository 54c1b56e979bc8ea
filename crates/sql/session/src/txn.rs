//! A connection's transaction: when it begins, what it reads at, how a statement in it fails or is tried again, and which
//! versions of tables it goes by.
//!
//! - REPEATABLE READ: plain reads see the snapshot of the first of them that reads a table; what writes (and FOR UPDATE) reads the newest, at a
//!   `for_update_ts` of its own, and locks what it read.
//! - READ COMMITTED (and READ UNCOMMITTED, which is the same here): every statement has a snapshot of its own.
//! - SERIALIZABLE runs as REPEATABLE READ. A transaction that only read what another changed meanwhile is not refused
//!   ("write skew"); one that writes a row it read without locking it overwrites the newest version, not the one it saw,
//!   as in MySQL: read with FOR UPDATE what a write depends on.

mod statement;

use std::sync::Arc;

use ilmenite_base::memory::Tracker;
use ilmenite_catalog::{Catalog, Pinned, SchemaView, SessionId, TableId, TableRef, TransactionPins};
use ilmenite_store::{CommitOptions, LeaseEnd, Savepoint, StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_table::{has_lockable_backfill, take_snapshot, write_locked_keys};
use parking_lot::Mutex;

use crate::variables::{Isolation, TypedVars};
use crate::written_rows::WrittenRows;
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::PinnedTables;
pub(crate) use statement::{Access, StatementTxn};
use statement::{Home, Slot};

/// One per connection, in its context.
pub(crate) struct SessionTxn {
    store: StoreRef,
    catalog: Arc<Catalog>,
    pins: Mutex<TransactionPins>,
    open: Option<OpenTxn>,
    next: Characteristics,
    /// What the connection holds.
    memory: Arc<Tracker>,
    written_rows: Arc<WrittenRows>,
}

/// What SET TRANSACTION, without SESSION or GLOBAL, asked of the next transaction to begin, and of no other.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Characteristics {
    pub isolation: Option<Isolation>,
    pub read_only: Option<bool>,
}

/// A transaction of several statements.
struct OpenTxn {
    /// Begun at the first statement that needs it.
    txn: Slot,
    mode: TxnMode,
    isolation: Isolation,
    read_only: bool,
    /// By lower-cased name, oldest first.
    savepoints: Vec<(String, Savepoint)>,
}

impl SessionTxn {
    pub(crate) fn new(
        store: StoreRef,
        catalog: Arc<Catalog>,
        written_rows: Arc<WrittenRows>,
        memory: Arc<Tracker>,
        user: &str,
    ) -> Self {
        let pins = Mutex::new(catalog.pins(memory.owner(), user));
        SessionTxn {
            store,
            catalog,
            pins,
            open: None,
            next: Characteristics::default(),
            memory,
            written_rows,
        }
    }

    /// Between BEGIN (or the first statement without autocommit) and its end.
    pub(crate) fn in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// SET TRANSACTION: adds to what the next transaction is to be.
    pub(crate) fn set_next(&mut self, asked: Characteristics) {
        self.next.isolation = asked.isolation.or(self.next.isolation);
        self.next.read_only = asked.read_only.or(self.next.read_only);
    }

    /// COMMIT and ROLLBACK end it though it has not begun.
    pub(crate) fn forget_next(&mut self) {
        self.next = Characteristics::default();
    }

    /// Of the open transaction, for another like it.
    pub(crate) fn characteristics(&self) -> Characteristics {
        self.open
            .as_ref()
            .map_or_else(Characteristics::default, |open| Characteristics {
                isolation: Some(open.isolation),
                read_only: Some(open.read_only),
            })
    }

    /// The timestamp that names the transaction, once it has one: `@@tidb_current_ts`.
    pub(crate) fn start_ts(&self) -> Option<Timestamp> {
        let txn = self.open.as_ref()?.txn.lock();
        txn.as_ref().map(Transaction::start_ts)
    }

    /// Of the open transaction, or of the next.
    pub(crate) fn mode(&self, vars: &TypedVars) -> TxnMode {
        let open = self.open.as_ref();
        open.map_or_else(|| mode_of(vars, None), |open| open.mode)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.read_only)
    }

    /// Is the next statement a transaction by itself, which may write, and of which SET TRANSACTION has said nothing?
    pub(crate) fn next_is_plain(&self, vars: &TypedVars) -> bool {
        let is_said = self.next.isolation.is_some() || self.next.read_only.is_some();
        self.open.is_none() && vars.autocommit && !is_said && !vars.transaction_read_only
    }

    /// For whoever has to wait for this transaction: what it runs now, and for whom.
    pub(crate) fn set_statement(&self, statement: Arc<str>) {
        self.pins.lock().set_statement(statement);
    }

    /// Goes by `table` as it is in `view` until the transaction ends; `writes`: to write to it.
    /// Errors: 8200 where the table has what this version lacks, or cannot be read.
    pub(crate) fn pin(&self, view: &SchemaView, table: TableId, writes: bool) -> Result<Pinned> {
        if let Some(table) = view.table_by_id(table) {
            view.check_usable(table)?;
        }
        let mut pins = self.pins.lock();
        let pinned = pins.pin(view, table, writes);
        if pins.lease_was_lost() {
            return Err(Error::lease_lost());
        }
        Ok(pinned)
    }

    /// The connection, as locks of tables name it.
    pub(crate) fn session_id(&self) -> SessionId {
        self.pins.lock().session().clone()
    }

    /// Does an open transaction, or a statement by itself, go by any table yet?
    pub(crate) fn uses_tables(&self) -> bool {
        self.pins.lock().any()
    }

    /// After something was read, or looked for in vain, as of `ts`: once the node's lease has ended others go on without it, and
    /// an index that it read may have been dropped and emptied by then, or a table divided anew.
    pub(crate) fn confirm_read(&self, ts: Timestamp) -> Result<()> {
        let pins = self.pins.lock();
        if !pins.any() || pins.lasted_until(ts) {
            return Ok(());
        }
        self.catalog.lease_refused();
        Err(Error::lease_lost())
    }

    /// What a commit must carry, so that it fails once the node's lease has ended.
    fn commit_options(&self) -> Result<CommitOptions> {
        let options = self.catalog.commit_options()?;
        if self.pins.lock().lease_was_lost() {
            return Err(Error::lease_lost());
        }
        Ok(options)
    }

    fn release_pins(&self) {
        self.pins.lock().clear();
    }

    /// Lets go of tables when the statement was a transaction by itself.
    pub(crate) fn statement_done(&mut self) {
        if self.open.is_none() {
            self.release_pins();
        }
    }
}

impl PinnedTables for SessionTxn {
    fn pinned(&self, table: TableId) -> Option<TableRef> {
        self.pins.lock().pinned(table)
    }
}

impl Drop for SessionTxn {
    fn drop(&mut self) {
        self.release_pins();
    }
}

fn mode_of(vars: &TypedVars, pessimistic: Option<bool>) -> TxnMode {
    if pessimistic.unwrap_or(vars.pessimistic) {
        TxnMode::Pessimistic
    } else {
        TxnMode::Optimistic
    }
}

impl OpenTxn {
    /// Takes the transaction out of its slot, begun if it was not yet.
    async fn take(&self, store: &StoreRef) -> Result<Transaction> {
        let kept = self.txn.lock().take();
        match kept {
            Some(txn) => Ok(txn),
            None => Ok(Transaction::begin(store, self.mode).await?),
        }
    }

    /// Its plain reads go by one snapshot, and what it writes by the newest rows.
    fn has_own_snapshot(&self) -> bool {
        self.mode == TxnMode::Pessimistic && !self.reads_committed()
    }

    fn reads_committed(&self) -> bool {
        matches!(
            self.isolation,
            Isolation::ReadCommitted | Isolation::ReadUncommitted
        )
    }

    /// `take`, for a transaction that has not begun and whose snapshot is to be of now.
    async fn take_with_snapshot(&self, store: &StoreRef) -> Result<Transaction> {
        let mut txn = self.take(store).await?;
        if self.has_own_snapshot() {
            let start_ts = txn.start_ts();
            take_snapshot(&mut txn, start_ts);
        }
        Ok(txn)
    }

    fn put_back(&self, txn: Transaction) {
        *self.txn.lock() = Some(txn);
    }
}

impl SessionTxn {
    fn new_open(&mut self, vars: &TypedVars, read_only: Option<bool>, pessimistic: Option<bool>) -> OpenTxn {
        let next = std::mem::take(&mut self.next);
        OpenTxn {
            txn: Slot::default(),
            mode: mode_of(vars, pessimistic),
            isolation: next.isolation.unwrap_or(vars.isolation),
            read_only: read_only.or(next.read_only).unwrap_or(vars.transaction_read_only),
            savepoints: Vec::new(),
        }
    }

    /// START TRANSACTION: what is open is committed first.
    pub(crate) async fn begin(
        &mut self,
        vars: &TypedVars,
        read_only: Option<bool>,
        consistent_snapshot: bool,
        pessimistic: Option<bool>,
    ) -> Result<()> {
        self.commit().await?;
        let open = self.new_open(vars, read_only, pessimistic);
        if consistent_snapshot {
            open.put_back(open.take_with_snapshot(&self.store).await?);
        }
        self.open = Some(open);
        Ok(())
    }

    /// COMMIT, also before statements that commit by themselves. Without a transaction, nothing. On any error the
    /// transaction is rolled back (or, with a network store, its outcome is unknown): it is over in every case.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        let Some(open) = self.open.take() else {
            self.release_pins();
            return Ok(());
        };
        let txn = open.txn.lock().take();
        let result = match txn {
            Some(txn) => self.commit_one(txn).await,
            None => Ok(()),
        };
        self.release_pins();
        result
    }

    /// ROLLBACK.
    pub(crate) async fn rollback(&mut self) -> Result<()> {
        let open = self.open.take();
        let txn = open.and_then(|open| open.txn.lock().take());
        let result = match txn {
            Some(txn) => txn.rollback().await.map_err(Error::from),
            None => Ok(()),
        };
        self.release_pins();
        result
    }

    /// SAVEPOINT name: one of the same name before it goes. Outside of a transaction, nothing.
    pub(crate) async fn savepoint(&mut self, vars: &TypedVars, name: &str) -> Result<()> {
        if self.open.is_none() {
            if vars.autocommit {
                return Ok(());
            }
            self.open = Some(self.new_open(vars, None, None));
        }
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let name = name.to_lowercase();
        let mut txn = open.take(&self.store).await?;
        let savepoint = txn.savepoint();
        open.put_back(txn);
        open.savepoints.retain(|(known, _)| *known != name);
        open.savepoints.push((name, savepoint));
        Ok(())
    }

    /// ROLLBACK TO SAVEPOINT name: what was written since is undone, and later savepoints go; locks stay.
    pub(crate) fn rollback_to(&mut self, name: &str) -> Result<()> {
        let missing = || Error::does_not_exist("SAVEPOINT", name);
        let open = self.open.as_mut().ok_or_else(missing)?;
        let lower = name.to_lowercase();
        let at = open
            .savepoints
            .iter()
            .position(|(known, _)| *known == lower)
            .ok_or_else(missing)?;
        open.savepoints.truncate(at + 1);
        if let (Some(txn), Some((_, savepoint))) = (&mut *open.txn.lock(), open.savepoints.last()) {
            txn.rollback_to(*savepoint);
        }
        Ok(())
    }

    /// RELEASE SAVEPOINT name: it and later ones go.
    pub(crate) fn release_savepoint(&mut self, name: &str) -> Result<()> {
        let missing = || Error::does_not_exist("SAVEPOINT", name);
        let open = self.open.as_mut().ok_or_else(missing)?;
        let lower = name.to_lowercase();
        let at = open
            .savepoints
            .iter()
            .position(|(known, _)| *known == lower)
            .ok_or_else(missing)?;
        open.savepoints.truncate(at);
        Ok(())
    }

    /// The transaction a statement works in.
    pub(crate) async fn statement(&mut self, vars: &TypedVars, access: Access) -> Result<StatementTxn> {
        if access == Access::Nothing {
            return Ok(StatementTxn {
                txn: None,
                home: None,
                isolation: vars.isolation,
                read_ts: Timestamp::ZERO,
            });
        }
        if self.open.is_none() && !vars.autocommit {
            self.open = Some(self.new_open(vars, None, None));
        }
        let next = match self.open {
            None => std::mem::take(&mut self.next),
            Some(_) => Characteristics::default(),
        };
        let store = &self.store;
        let Some(open) = &self.open else {
            return self.own_statement(vars, next, access).await;
        };
        if !access.is_read_only() && open.read_only {
            return Err(Error::read_only_transaction());
        }
        let begins_to_read = access == Access::Read && open.txn.lock().is_none();
        let mut txn = match begins_to_read {
            true => open.take_with_snapshot(store).await?,
            false => open.take(store).await?,
        };
        txn.count_memory(&self.memory);
        txn.begin_statement(!open.savepoints.is_empty());
        let whole = txn.check_whole();
        let mut work = StatementTxn {
            home: Some(Home {
                slot: open.txn.clone(),
                has_savepoints: !open.savepoints.is_empty(),
            }),
            isolation: open.isolation,
            read_ts: match txn.snapshot_ts() {
                None if access == Access::Read && open.has_own_snapshot() => Timestamp::MAX,
                snapshot => snapshot.unwrap_or(txn.start_ts()),
            },
            txn: Some(txn),
        };
        if open.reads_committed() {
            work.read_ts = store.timestamp().await?;
        }
        // It would not read its own writes: as a deadlock's victim it is rolled back.
        whole?;
        Ok(work)
    }

    /// A transaction of one statement.
    async fn begin_own(&self, mode: TxnMode) -> Result<Transaction> {
        let mut txn = Transaction::begin(&self.store, mode).await?;
        txn.count_memory(&self.memory);
        txn.set_of_one_statement();
        Ok(txn)
    }

    async fn own_statement(
        &self,
        vars: &TypedVars,
        next: Characteristics,
        access: Access,
    ) -> Result<StatementTxn> {
        if !access.is_read_only() && next.read_only.unwrap_or(vars.transaction_read_only) {
            return Err(Error::read_only_transaction());
        }
        let txn = match access {
            Access::Nothing | Access::Read => None,
            // First without locks: what nobody disturbs needs only the commit.
            Access::Write => Some(self.begin_own(TxnMode::Optimistic).await?),
            Access::Share | Access::Lock => Some(self.begin_own(TxnMode::Pessimistic).await?),
        };
        let read_ts = match &txn {
            Some(txn) => txn.start_ts(),
            None => Timestamp::MAX,
        };
        Ok(StatementTxn {
            txn,
            home: None,
            isolation: next.isolation.unwrap_or(vars.isolation),
            read_ts,
        })
    }

    /// A statement's error, as it may be told. That a key is taken was read by the schemas as this node knows them: should
    /// its lease have ended before, the index may be gone by now, or another.
    pub(crate) async fn confirmed(&self, error: Error) -> Error {
        if error.code != code::duplicate_entry {
            return error;
        }
        // A node that has joined again since has a lease, but not the one by which the statement went.
        if self.catalog.confirm_lease().await.is_err() || self.pins.lock().lease_was_lost() {
            return Error::lease_lost();
        }
        error
    }

    async fn commit_one(&self, mut txn: Transaction) -> Result<()> {
        if txn.is_read_only() {
            return Ok(txn.rollback().await?);
        }
        let start = txn.start_ts();
        let written = self.written_rows.before_commit(&txn);
        let failed = |error| match error {
            // An optimistic transaction found the key free, and another took it since.
            ilmenite_store::Error::KeyExists { .. } => Error::write_conflict(start, "unknown"),
            error => error.into(),
        };
        let backfilled = self.pins.lock().tables(|table| has_lockable_backfill(table));
        if !backfilled.is_empty() {
            Box::pin(write_locked_keys(&mut txn, &backfilled)).await?;
        }
        txn.before_commit().await.map_err(failed)?;
        let lease = self.pins.lock().lease_end();
        let options = self.commit_options()?;
        txn.set_lease(lease.clone());
        match txn.commit(options).await {
            Ok(_) => {
                self.written_rows.add(&written);
                Ok(())
            }
            Err(e) => {
                match &e {
                    ilmenite_store::Error::CommitTooLate { .. } => self.catalog.lease_refused(),
                    ilmenite_store::Error::Undetermined(_) => {
                        let limit = LeaseEnd::extend(Some(&lease), options.max_commit_ts);
                        self.pins.lock().linger(&self.store, start, limit);
                    }
                    _ => {}
                }
                Err(failed(e))
            }
        }
    }
}
