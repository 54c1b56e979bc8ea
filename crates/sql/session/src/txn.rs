//! A connection's transaction: when it begins, which snapshot it reads, how its statements fail or are
//! retried, and which table versions it pins.
//!
//! - REPEATABLE READ: plain reads use the snapshot taken by the first plain read of a table. Writes and locking
//!   reads use the latest committed data, and lock what they read (see the executor's `locking`).
//! - READ COMMITTED: every statement takes a new snapshot. READ UNCOMMITTED behaves the same.
//! - SERIALIZABLE: inside a transaction, plain reads lock like FOR SHARE.

mod characteristics;
pub(crate) mod nesting;
mod pushdown;
pub(crate) mod statement;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::TryFutureExt;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_catalog::{
    Catalog, PinOutcome, SchemaView, SessionId, TableId, TableInfo, TableRef, TransactionPins,
};
use ilmenite_error::{Error, Result, code};
use ilmenite_executor::{PinnedTables, StatementContext};
use ilmenite_store::{
    CommitOptions, LeaseEnd, Savepoint, SpillDir, StoreRef, Timestamp, Transaction, TxnMode,
};
use ilmenite_table::{has_lockable_backfill, take_snapshot, write_locked_keys};
use ilmenite_vars::{Isolation, TypedVars};
use parking_lot::Mutex;

use crate::followed::FollowedState;
use crate::journal::JournalRecorder;
use crate::modified_row_counts::ModifiedRowCounts;
use crate::row_locks::{ConnectionLocks, RowLocks};
use crate::user_locks::UserLockTable;
use nesting::OuterStatement;
use statement::{TxnReturnSlot, TxnSlot};

pub use characteristics::Characteristics;
pub use statement::{Access, StatementTxn};

/// The transaction state of one connection, owned by its session context.
pub struct SessionTxn {
    store: StoreRef,
    catalog: Arc<Catalog>,
    followed: Arc<FollowedState>,
    pins: Arc<Mutex<TransactionPins>>,
    /// Whether the outermost statement restarts its own transaction when a table lock blocks one of its
    /// programs. Waiting with row locks could form a deadlock with the table lock that nothing detects.
    pub(crate) yields_to_table_locks: bool,
    /// The table whose lock caused that restart, and whether the program wanted to write to the table.
    blocked_table: Mutex<Option<(TableId, bool)>>,
    open: Option<OpenTxn>,
    /// The statements that are waiting for a trigger or stored function, outermost first.
    outer: Vec<OuterStatement>,
    /// The snapshot of the query that is calling stored functions. Under READ COMMITTED they read from it too,
    /// until one of them writes or locks newer rows.
    query_snapshot: Option<Timestamp>,
    next: Characteristics,
    /// The connection's memory tracker.
    memory: Arc<MemoryTracker>,
    spill_dir: Arc<SpillDir>,
    /// The connection's current statement. Killing it cancels the commit of a large transaction.
    pub(crate) current_statement: Arc<StatementContext>,
    written_rows: Arc<ModifiedRowCounts>,
    pub(crate) row_locks: Arc<ConnectionLocks>,
    user_locks: Arc<UserLockTable>,
    /// The timestamp of the current statement's latest commit, or `Timestamp::MAX` if a job made the commit.
    pub last_commit: Mutex<Option<Timestamp>>,
    /// The recorder of the changes, if the session runs a script job.
    pub recorder: Option<Box<JournalRecorder>>,
}

/// An open multi-statement transaction.
struct OpenTxn {
    /// The store transaction, which is started lazily by the first statement that needs it.
    txn: TxnSlot,
    mode: TxnMode,
    isolation: Isolation,
    read_only: bool,
    /// The savepoints, oldest first.
    savepoints: Vec<NamedSavepoint>,
}

/// A savepoint's lowercase name, its position, and the number of rows that were modified before it. The
/// position `None` precedes the store transaction.
type NamedSavepoint = (String, Option<Savepoint>, u64);

impl SessionTxn {
    pub(crate) fn new(
        store: StoreRef,
        (catalog, followed): (Arc<Catalog>, Arc<FollowedState>),
        written_rows: Arc<ModifiedRowCounts>,
        row_locks: Arc<RowLocks>,
        user_locks: Arc<UserLockTable>,
        (statement, spill_dir): (Arc<StatementContext>, Arc<SpillDir>),
        user: &str,
    ) -> Self {
        let memory = statement.memory.clone();
        let row_locks = ConnectionLocks::register(row_locks, memory.owner());
        let pins = Arc::new(Mutex::new(catalog.pins(memory.owner(), user)));
        SessionTxn {
            store,
            catalog,
            followed,
            pins,
            yields_to_table_locks: false,
            blocked_table: Mutex::new(None),
            open: None,
            outer: Vec::new(),
            query_snapshot: None,
            next: Characteristics::default(),
            memory,
            spill_dir,
            current_statement: statement,
            written_rows,
            row_locks,
            user_locks,
            last_commit: Mutex::new(None),
            recorder: None,
        }
    }

    /// Returns whether a transaction is open, after BEGIN or after a statement with autocommit off.
    pub fn in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Returns whether the open transaction's plain reads take shared locks.
    pub(crate) fn locks_plain_reads(&self) -> bool {
        self.open.as_ref().is_some_and(OpenTxn::locks_plain_reads)
    }

    /// Returns the transaction's start timestamp (`@@tidb_current_ts`), if it has one yet.
    pub fn start_ts(&self) -> Option<Timestamp> {
        let txn = self.open.as_ref()?.txn.lock();
        txn.as_ref().map(Transaction::start_ts)
    }

    /// Returns the mode of the open transaction, or else the mode that the next transaction would have.
    pub(crate) fn mode(&self, vars: &TypedVars) -> TxnMode {
        let open = self.open.as_ref();
        open.map_or_else(|| mode_of(vars, None), |open| open.mode)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.read_only)
    }

    /// Returns whether the next statement runs in its own autocommit transaction that may write, is not
    /// SERIALIZABLE and has no SET TRANSACTION characteristics.
    pub fn next_is_plain(&self, vars: &TypedVars) -> bool {
        let is_said = self.next.isolation.is_some() || self.next.read_only.is_some();
        let is_plain = !vars.transaction_read_only && vars.isolation != Isolation::Serializable;
        self.open.is_none() && vars.autocommit && !is_said && is_plain
    }

    /// Records the current statement's text, which is shown when a schema change is blocked by this
    /// transaction.
    pub fn set_statement(&self, statement: Arc<str>) {
        self.pins.lock().set_statement(statement);
    }

    /// Pins the definition of `table` in `view` (takes a metadata lock) until the transaction ends, for
    /// writing if `writes` is set. Fails with error 8200 if the table is unreadable or uses a feature that
    /// this version does not support.
    pub(crate) fn pin(&self, view: &SchemaView, table: TableId, writes: bool) -> Result<PinOutcome> {
        if let Some(table) = view.table_by_id(table) {
            view.check_usable(table)?;
        }
        let mut pins = self.pins.lock();
        let pinned = pins.pin(view, table, writes);
        if pins.lease_was_lost() {
            return Err(Error::lease_lost());
        }
        let is_blocked = matches!(pinned, PinOutcome::Locked | PinOutcome::Deadlocked);
        if is_blocked && self.yields_to_table_locks && self.is_nested() {
            *self.blocked_table.lock() = Some((table, writes));
            return Ok(PinOutcome::Deadlocked);
        }
        Ok(pinned)
    }

    /// See `TransactionPins::relink`.
    pub(crate) fn relink(&self, table: ilmenite_catalog::TableRef) {
        self.pins.lock().relink(table);
    }

    /// Returns the part of a backfill that the current statement runs.
    pub(crate) fn batch(&self) -> Option<&Arc<ilmenite_executor::BackfillBatch>> {
        self.recorder
            .as_ref()?
            .batch
            .as_ref()
            .filter(|_| !self.is_nested())
    }

    /// Records that a job has committed on behalf of the current statement.
    pub fn note_job_commit(&self) {
        *self.last_commit.lock() = Some(Timestamp::MAX);
    }

    /// Returns the ID that identifies this connection as a holder of table locks.
    pub fn session_id(&self) -> SessionId {
        self.pins.lock().session().clone()
    }

    /// Returns whether the current transaction or autocommit statement holds a metadata lock on any table.
    pub(crate) fn uses_tables(&self) -> bool {
        self.pins.lock().any()
    }

    /// Checks that the node's schema lease covered a read at `ts`, including a read that found nothing. After
    /// the lease expires, schema changes proceed without this node, so an index that was read may have been
    /// dropped and emptied, or a table repartitioned.
    pub fn confirm_read(&self, ts: Timestamp) -> Result<()> {
        let pins = self.pins.lock();
        if !pins.any() || pins.lasted_until(ts) {
            return Ok(());
        }
        self.catalog.lease_refused();
        Err(Error::lease_lost())
    }

    /// Returns the commit options that make the commit fail if the node's schema lease has expired.
    fn commit_options(&self) -> Result<CommitOptions> {
        let options = self.catalog.commit_options()?;
        if self.pins.lock().lease_was_lost() {
            return Err(Error::lease_lost());
        }
        self.confirm_user_locks()?;
        Ok(options)
    }

    /// Fails if the connection has a named lock (GET_LOCK) that another node may have taken over.
    fn confirm_user_locks(&self) -> Result<()> {
        match self.user_locks.may_have_lost(self.memory.owner()) {
            true => Err(Error::lease_lost()),
            false => Ok(()),
        }
    }

    /// Adds a finished statement's rows to `trx_rows_modified`.
    pub fn count_modified_rows(&self, rows: u64) {
        if self.open.is_some() {
            self.row_locks.modified_rows.fetch_add(rows, Relaxed);
        }
    }

    fn release_pins(&self) {
        self.row_locks.modified_rows.store(0, Relaxed);
        self.pins.lock().clear();
    }

    /// Releases the statement's metadata locks, unless a multi-statement transaction is open.
    pub fn statement_done(&mut self) {
        if self.open.is_none() {
            self.release_pins();
        }
    }
}

impl PinnedTables for SessionTxn {
    fn pinned(&self, table: TableId) -> Option<TableRef> {
        self.pins.lock().pinned(table)
    }

    fn check_not_followed(&self, table: &TableInfo) -> Result<()> {
        self.followed.check_not_followed(table)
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

async fn begin(store: &StoreRef, mode: TxnMode, isolation: Isolation) -> Result<Transaction> {
    let mut txn = Transaction::begin(store, mode).await?;
    if isolation == Isolation::Serializable {
        txn.set_serializable();
    }
    Ok(txn)
}

impl OpenTxn {
    /// Takes the connection's store transaction out of its `TxnSlot` for use by a statement, and starts the
    /// transaction if necessary.
    async fn take(&self, store: &StoreRef) -> Result<Transaction> {
        let kept = self.txn.lock().take();
        match kept {
            Some(txn) => Ok(txn),
            None => begin(store, self.mode, self.isolation).await,
        }
    }

    /// Returns whether plain reads use one fixed snapshot while writes use the latest rows, as in pessimistic
    /// REPEATABLE READ.
    fn has_own_snapshot(&self) -> bool {
        self.mode == TxnMode::Pessimistic && self.isolation == Isolation::RepeatableRead
    }

    fn locks_plain_reads(&self) -> bool {
        self.mode == TxnMode::Pessimistic && self.isolation == Isolation::Serializable
    }

    fn reads_committed(&self) -> bool {
        matches!(
            self.isolation,
            Isolation::ReadCommitted | Isolation::ReadUncommitted
        )
    }

    /// Starts the store transaction and establishes its snapshot immediately instead of at the first read.
    /// The transaction must not have started yet.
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
            txn: TxnSlot::default(),
            mode: mode_of(vars, pessimistic),
            isolation: next.isolation.unwrap_or(vars.isolation),
            read_only: read_only.or(next.read_only).unwrap_or(vars.transaction_read_only),
            savepoints: Vec::new(),
        }
    }

    /// Runs START TRANSACTION, which first commits any open transaction.
    pub async fn begin(
        &mut self,
        vars: &TypedVars,
        read_only: Option<bool>,
        consistent_snapshot: bool,
        pessimistic: Option<bool>,
    ) -> Result<()> {
        self.commit_open().await?;
        let open = self.new_open(vars, read_only, pessimistic);
        if consistent_snapshot {
            open.put_back(open.take_with_snapshot(&self.store).await?);
        }
        self.open = Some(open);
        Ok(())
    }

    /// Commits the open transaction, if any, for COMMIT or an implicit commit. The transaction always ends:
    /// on an error it is rolled back, although with a remote store its outcome may be unknown.
    pub async fn commit(&mut self) -> Result<()> {
        self.forget_next();
        self.commit_open().await
    }

    /// Commits like `commit`, but retains the characteristics that were set for the next transaction.
    pub async fn commit_open(&mut self) -> Result<()> {
        if self.is_nested() {
            return Err(Error::commit_in_function_or_trigger());
        }
        let Some(open) = self.open.take() else {
            self.release_pins();
            // Schema changes commit implicitly, so this also stops them after the loss of a named lock.
            return self.confirm_user_locks();
        };
        let txn = open.txn.lock().take();
        let result = match txn {
            Some(txn) => self.commit_one(txn).await,
            None => Ok(()),
        };
        self.release_pins();
        result
    }

    /// Rolls back the open transaction, if any.
    pub async fn rollback(&mut self) -> Result<()> {
        // A connection that closes can abandon a statement in the middle of a trigger.
        self.outer.clear();
        self.yields_to_table_locks = false;
        let open = self.open.take();
        let txn = open.and_then(|open| open.txn.lock().take());
        let result = match txn {
            Some(txn) => txn.rollback().await.map_err(Error::from),
            None => Ok(()),
        };
        self.release_pins();
        result
    }

    /// Runs SAVEPOINT, replacing any savepoint of the same name. Does nothing outside a transaction in
    /// autocommit mode.
    pub fn savepoint(&mut self, vars: &TypedVars, name: &str) -> Result<()> {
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
        let savepoint = open.txn.lock().as_mut().map(Transaction::savepoint);
        open.savepoints.retain(|(known, ..)| *known != name);
        open.savepoints
            .push((name, savepoint, self.row_locks.modified_rows.load(Relaxed)));
        Ok(())
    }

    /// Runs ROLLBACK TO SAVEPOINT, which undoes later writes and removes later savepoints. As in InnoDB, it
    /// releases only the locks of undone inserts, unless the savepoint precedes all use of tables.
    pub async fn rollback_to(&mut self, name: &str) -> Result<()> {
        let missing = || Error::does_not_exist("SAVEPOINT", name);
        let open = self.open.as_mut().ok_or_else(missing)?;
        let lower = name.to_lowercase();
        let at = open
            .savepoints
            .iter()
            .position(|(known, ..)| *known == lower)
            .ok_or_else(missing)?;
        open.savepoints.truncate(at + 1);
        self.row_locks.modified_rows.store(open.savepoints[at].2, Relaxed);
        let Some(mut txn) = open.txn.lock().take() else {
            return Ok(());
        };
        let Some(savepoint) = open.savepoints[at].1 else {
            return Ok(txn.rollback().await?);
        };
        txn.rollback_to(savepoint);
        let unlocking = txn.unlock_undone(savepoint);
        open.put_back(txn);
        unlocking.await;
        Ok(())
    }

    /// Runs RELEASE SAVEPOINT, which removes the savepoint and all later ones.
    pub fn release_savepoint(&mut self, name: &str) -> Result<()> {
        let missing = || Error::does_not_exist("SAVEPOINT", name);
        let open = self.open.as_mut().ok_or_else(missing)?;
        let lower = name.to_lowercase();
        let at = open
            .savepoints
            .iter()
            .position(|(known, ..)| *known == lower)
            .ok_or_else(missing)?;
        open.savepoints.truncate(at);
        Ok(())
    }

    /// Returns the transaction in which a statement runs, starting one if necessary.
    pub async fn statement(&mut self, vars: &TypedVars, access: Access) -> Result<StatementTxn> {
        self.confirm_user_locks()?;
        if let Some(recorder) = &mut self.recorder {
            recorder.checks_foreign_keys = vars.foreign_key_checks;
        }
        if access == Access::Nothing {
            return Ok(StatementTxn {
                txn: None,
                home: None,
                access,
                read_only: false,
                is_first: false,
                isolation: vars.isolation,
                read_ts: Timestamp::ZERO,
            });
        }
        if access != Access::Read {
            self.query_snapshot = None;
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
        let is_first = open.txn.lock().is_none();
        let mut txn = self.current_statement.until_stopped(open.take(store)).await?;
        self.begin_statement(&mut txn, open);
        let whole = txn.check_whole();
        let mut work = StatementTxn {
            home: Some(TxnReturnSlot {
                slot: open.txn.clone(),
                has_savepoints: self.keeps_savepoints(open),
            }),
            access,
            read_only: open.read_only,
            is_first,
            isolation: open.isolation,
            read_ts: match txn.snapshot_ts() {
                None if access == Access::Read && open.has_own_snapshot() => Timestamp::MAX,
                snapshot => snapshot.unwrap_or(txn.start_ts()),
            },
            txn: Some(txn),
        };
        if open.reads_committed() || (open.locks_plain_reads() && access == Access::Read) {
            work.read_ts = match self.query_snapshot {
                Some(ts) => ts,
                None => self.timestamp().await?,
            };
        }
        // Fail the statement if the transaction has lost some of its buffered writes, because the statement
        // could not read them back. The transaction is then rolled back like a deadlock victim.
        whole?;
        Ok(work)
    }

    /// Returns a new timestamp, unless the statement is interrupted first.
    pub async fn timestamp(&self) -> Result<Timestamp> {
        self.current_statement
            .until_stopped(self.store.timestamp().err_into())
            .await
    }

    /// Connects a transaction to the connection's memory quota and to the node's services.
    fn attach(&self, txn: &mut Transaction) {
        if self.recorder.is_some() {
            txn.keep_old_values();
        }
        txn.count_memory(&self.memory);
        txn.allow_spilling(&self.spill_dir, self.memory.quota_bytes());
        self.row_locks.observe(txn, &self.current_statement.text);
    }

    /// Starts a single-statement transaction.
    async fn begin_own(&self, mode: TxnMode, isolation: Isolation) -> Result<Transaction> {
        let mut txn = self
            .current_statement
            .until_stopped(begin(&self.store, mode, isolation))
            .await?;
        self.attach(&mut txn);
        txn.set_of_one_statement();
        Ok(txn)
    }

    async fn own_statement(
        &self,
        vars: &TypedVars,
        next: Characteristics,
        access: Access,
    ) -> Result<StatementTxn> {
        let read_only = next.read_only.unwrap_or(vars.transaction_read_only);
        let isolation = next.isolation.unwrap_or(vars.isolation);
        let txn = match access {
            Access::Nothing | Access::Read => None,
            // `StatementTxn::choose_mode` makes the transaction pessimistic if the plan needs locks.
            Access::Write => Some(self.begin_own(TxnMode::Optimistic, isolation).await?),
            Access::Share | Access::Lock => Some(self.begin_own(TxnMode::Pessimistic, isolation).await?),
        };
        let read_ts = match &txn {
            Some(txn) => txn.start_ts(),
            None => Timestamp::MAX,
        };
        Ok(StatementTxn {
            txn,
            home: None,
            access,
            read_only,
            is_first: true,
            isolation,
            read_ts,
        })
    }

    /// Returns the error to report for a failed statement. A duplicate key error is valid only if the node's
    /// schema lease still holds. Otherwise the index may have been dropped or replaced, so the lost lease is
    /// reported instead.
    pub async fn confirmed(&self, error: Error) -> Error {
        if error.code != code::duplicate_entry {
            return error;
        }
        // Also check whether the schema lease was lost earlier. A node that has rejoined the cluster has a
        // valid lease, but not the lease under which the statement ran.
        if self.catalog.confirm_lease().await.is_err() || self.pins.lock().lease_was_lost() {
            return Error::lease_lost();
        }
        error
    }

    /// Fails if the transaction has written to a table that has become followed since.
    fn check_none_followed(&self, written: &[(TableId, u64)]) -> Result<()> {
        if !self.followed.is_active() {
            return Ok(());
        }
        let pins = self.pins.lock();
        let mut tables = written.iter().filter_map(|(id, _)| pins.table_of(*id));
        tables.try_for_each(|table| self.followed.check_not_followed(&table))
    }

    async fn commit_one(&self, mut txn: Transaction) -> Result<()> {
        if let Some(recorder) = &self.recorder {
            let tables = self.pins.lock().tables(|table| table.has_rows());
            Box::pin(recorder.record(&mut txn, &self.catalog, tables)).await?;
        }
        if txn.is_read_only() {
            return Ok(txn.commit_read_only().await?);
        }
        let start = txn.start_ts();
        let written = self.written_rows.before_commit(&txn);
        let failed = |error| match error {
            // An optimistic transaction found that the key did not exist, but another transaction has
            // inserted it since. Report this as a write conflict.
            ilmenite_store::Error::KeyExists { .. } => Error::write_conflict(start, "unknown"),
            ilmenite_store::Error::Cancelled => self.current_statement.stop_error(),
            error => error.into(),
        };
        let backfilled = self.pins.lock().tables(|table| has_lockable_backfill(table));
        if !backfilled.is_empty() {
            Box::pin(write_locked_keys(&mut txn, &self.catalog, &backfilled)).await?;
        }
        txn.before_commit().await.map_err(failed)?;
        self.check_none_followed(&written)?;
        let lease = self.pins.lock().lease_end();
        let options = self.commit_options()?;
        txn.set_lease(lease.clone());
        if txn.commits_from_spill() {
            let cancel = self.current_statement.cancel.clone();
            txn.cancel_commit_if(move || cancel.is_cancelled());
        }
        match txn.commit(options).await {
            Ok(commit_ts) => {
                *self.last_commit.lock() = Some(commit_ts);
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
