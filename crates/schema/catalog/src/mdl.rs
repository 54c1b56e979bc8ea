//! Implements metadata locks (MDL), which record the version of each table that an open transaction uses.
//!
//! A transaction pins a table before accessing it, and uses that version of the table until it ends. The DDL
//! owner waits until no transaction uses an older version. A pin is created under the transaction's mutex,
//! against the newest schema snapshot at that moment. The check for old pins first publishes the new snapshot
//! and then takes each transaction's mutex. The check therefore either sees a pin, or that pin was created
//! against the new snapshot.
//!
//! A statement that removes a table's name (DROP, TRUNCATE, RENAME) first locks the table in a separate
//! schema version. From then on only earlier transactions can use the table. After they have ended, no
//! transaction can see the table disappear.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_store::{CommitOptions, LeaseEnd, StoreRef, Timestamp};
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::locks::admitted;
use crate::node_state::LocalNodeState;
use crate::pins::{HeldPins, Pin, TransactionEntry};
use crate::{SchemaView, SessionId, TableId, TableRef};

/// The delay between attempts to resolve a transaction whose commit outcome is unknown.
const LINGER_PAUSE: Duration = Duration::from_millis(100);

/// The result of taking a metadata lock on a table with `TransactionPins::pin`.
#[derive(Debug, Clone)]
pub enum PinOutcome {
    /// The metadata lock was taken. Use this table definition until the transaction ends.
    As(TableRef),
    /// The table was changed or dropped after the caller's schema snapshot, so no metadata lock was taken.
    /// Resolve its name again in the newest snapshot.
    Changed,
    /// A table lock blocks the requested access, so no metadata lock was taken for that access. Retry with
    /// the next schema version.
    Locked,
    /// A table lock blocks the requested access, and the lock's holder is waiting for this transaction. One
    /// of the two must abort.
    Deadlocked,
}

/// The metadata locks of a connection's open transaction. Dropping the value releases them all.
pub struct TransactionPins {
    local: Arc<LocalNodeState>,
    session: SessionId,
    cell: Arc<TransactionEntry>,
}

impl TransactionPins {
    pub(crate) fn new(local: Arc<LocalNodeState>, connection_id: u64, user: Arc<str>) -> Self {
        let cell = local.pins.begin(connection_id, user);
        let session = SessionId {
            node: local.node_id.clone(),
            connection_id,
        };
        TransactionPins { local, session, cell }
    }

    /// Records the current statement, which is reported if the transaction blocks a schema change.
    pub fn set_statement(&self, statement: Arc<str>) {
        self.cell.holding.lock().statement = statement;
    }

    /// Takes a metadata lock on `table`, which the caller resolved in `view`, until `clear` is called.
    /// `writes` requests write access. A table that is already pinned keeps its pinned definition, regardless
    /// of `view`.
    pub fn pin(&mut self, view: &SchemaView, table: TableId, writes: bool) -> PinOutcome {
        let mut guard = self.cell.holding.lock();
        let holding = &mut *guard;
        let known = holding.pins.iter().position(|pin| pin.table.id == table);
        if let Some(at) = known
            && (!writes || holding.pins[at].written.is_some())
        {
            return PinOutcome::As(holding.pins[at].table.clone());
        }
        // Read the lease incarnation, which increases when the node rejoins the cluster, before the schema
        // snapshot. In the opposite order, a rejoin in between would make an outdated snapshot appear valid
        // under the new lease.
        let incarnation = self.local.lease.incarnation();
        let newest = self.local.view.load();
        if let Some(at) = known {
            return match admitted(&self.session, holding, &newest, table, writes) {
                Ok(version) => {
                    holding.pins[at].written = Some(version);
                    PinOutcome::As(holding.pins[at].table.clone())
                }
                Err(kept_out) => kept_out,
            };
        }
        let Some(now) = newest.table_by_id(table) else {
            return PinOutcome::Changed;
        };
        let same = |seen: &TableRef| Arc::ptr_eq(seen, now) || seen == now;
        if newest.version() != view.version() && !view.table_by_id(table).is_some_and(same) {
            return PinOutcome::Changed;
        }
        let version = match admitted(&self.session, holding, &newest, table, writes) {
            Ok(version) => version,
            Err(kept_out) => return kept_out,
        };
        if holding.pins.is_empty() {
            holding.incarnation = incarnation;
            holding.since = Some(Instant::now());
        }
        holding.pins.push(Pin {
            table: now.clone(),
            version,
            written: writes.then_some(version),
        });
        PinOutcome::As(now.clone())
    }

    /// Replaces the pinned definition of a table by one that differs only in the foreign keys that reference it.
    /// The metadata lock keeps its schema version, so that jobs still wait for the transaction.
    pub fn relink(&mut self, table: TableRef) {
        let mut holding = self.cell.holding.lock();
        if let Some(pin) = holding.pins.iter_mut().find(|pin| pin.table.id == table.id) {
            pin.table = table;
        }
    }

    /// Returns the id under which this connection holds table locks.
    pub fn session(&self) -> &SessionId {
        &self.session
    }

    /// Returns whether the transaction holds a metadata lock on any table.
    pub fn any(&self) -> bool {
        !self.cell.holding.lock().pins.is_empty()
    }

    /// Returns whether the node may have been considered dead since the transaction took its first metadata
    /// lock. If so, the schema may have changed without waiting for the transaction, which must not commit.
    pub fn lease_was_lost(&self) -> bool {
        let holding = self.cell.holding.lock();
        self.outlived(&holding)
    }

    fn outlived(&self, holding: &HeldPins) -> bool {
        !holding.pins.is_empty() && holding.incarnation != self.local.lease.incarnation()
    }

    /// Returns the definition of `table` on which the transaction holds a metadata lock, if any.
    pub fn pinned(&self, table: TableId) -> Option<TableRef> {
        let holding = self.cell.holding.lock();
        let pin = holding.pins.iter().find(|pin| pin.table.id == table);
        pin.map(|pin| pin.table.clone())
    }

    /// Among the tables on which the transaction holds metadata locks, returns the one that stores rows under
    /// the id `physical`, which is the table's own id or a partition's id.
    pub fn table_of(&self, physical: TableId) -> Option<TableRef> {
        let holding = self.cell.holding.lock();
        let mut tables = holding.pins.iter().map(|pin| &pin.table);
        tables
            .find(|table| table.physical_ids().any(|id| id == physical))
            .cloned()
    }

    /// Returns the tables on which the transaction holds metadata locks and for which `wanted` returns true.
    pub fn tables(&self, wanted: impl Fn(&TableRef) -> bool) -> Vec<TableRef> {
        let holding = self.cell.holding.lock();
        let tables = holding.pins.iter().map(|pin| &pin.table);
        tables.filter(|table| wanted(table)).cloned().collect()
    }

    /// Returns a callback that yields the expiry of the node's current lease, including later renewals. Call
    /// this method before `commit_options`, which checks that the transaction took its metadata locks under
    /// the same lease.
    pub fn lease_end(&self) -> LeaseEnd {
        let (local, incarnation) = (self.local.clone(), self.local.lease.incarnation());
        LeaseEnd(Arc::new(move || {
            // Read the lease expiry before checking that the node has not rejoined the cluster. An expiry
            // read after the check could belong to the new lease of a node that rejoined in between.
            let end = local.lease.end();
            (local.lease.incarnation() == incarnation).then_some(end)
        }))
    }

    /// Returns the options that the transaction must commit with. They make the store refuse the commit after
    /// the node's lease has expired. Fails with `LeaseLost` if the transaction must roll back.
    pub fn commit_options(&self) -> Result<CommitOptions> {
        let holding = self.cell.holding.lock();
        // Read the lease expiry before checking that the transaction's lease is still valid. An expiry read
        // after the check could belong to the new lease of a node that rejoined in between.
        let options = self.local.lease.commit_options();
        if !self.local.lease.is_live() || self.outlived(&holding) {
            return Err(Error::LeaseLost);
        }
        Ok(options)
    }

    /// Returns whether the node still held its lease at store timestamp `ts`. If not, reads at `ts` may have
    /// used outdated table definitions, and the rows may have moved. This check is the only way for a node to
    /// notice the loss if its clock stopped while it was suspended.
    pub fn lasted_until(&self, ts: Timestamp) -> bool {
        let options = self.commit_options();
        options.is_ok_and(|options| {
            ts == Timestamp::MAX || options.max_commit_ts.is_none_or(|limit| ts <= limit)
        })
    }

    /// Keeps the metadata locks of a transaction whose commit outcome is unknown, because the abandoned
    /// commit request may still take effect.
    ///
    /// A background task holds the locks until the transaction has certainly ended, or until the store's time
    /// passes `limit`, the transaction's `max_commit_ts`. The connection's next transaction starts with no
    /// locks.
    pub fn linger(&mut self, store: &StoreRef, start_ts: Timestamp, limit: Option<Timestamp>) {
        let user = self.cell.holding.lock().user.clone();
        let fresh = TransactionPins::new(self.local.clone(), self.cell.connection_id, user);
        let kept = std::mem::replace(self, fresh);
        let store = store.clone();
        tokio::spawn(async move {
            while store.unlock(start_ts, None).await.is_err() {
                let now = store.timestamp().await;
                if now.is_ok_and(|now| limit.is_some_and(|limit| now > limit)) {
                    break;
                }
                tokio::time::sleep(LINGER_PAUSE).await;
            }
            drop(kept);
        });
    }

    /// Releases all metadata locks at the end of the transaction.
    pub fn clear(&mut self) {
        let mut holding = self.cell.holding.lock();
        if holding.pins.is_empty() {
            return;
        }
        holding.pins.clear();
        holding.since = None;
        drop(holding);
        self.local.pins.notify_released();
    }
}

impl Drop for TransactionPins {
    fn drop(&mut self) {
        self.local.pins.end(&self.cell);
    }
}
