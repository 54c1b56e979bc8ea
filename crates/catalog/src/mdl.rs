//! The metadata lock: which open transactions go by which version of which table.
//!
//! A transaction pins a table before it touches it; it then goes by that version of it to its end. The owner of schema
//! changes waits until nobody goes by an older one. A pin is made under the mutex of its transaction, and against the
//! view that is the newest at that moment. Whoever looks for old pins has made the new view visible before, and takes
//! each transaction's mutex: so either it sees a pin, or that pin was made against the new view.
//!
//! What takes a table's name away (DROP, TRUNCATE, RENAME) locks it first, with a version of its own: from then on only
//! transactions that were there before use the table, and once they have ended nobody is left to see it go.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_store::{CommitOptions, LeaseEnd, StoreRef, Timestamp};
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::local::Local;
use crate::locks::admitted;
use crate::pins::{Cell, Holding, Pin};
use crate::{SchemaView, SessionId, TableId, TableRef};

/// Between two attempts to end a transaction of unknown outcome.
const LINGER_PAUSE: Duration = Duration::from_millis(100);

/// What `TransactionPins::pin` says.
#[derive(Debug, Clone)]
pub enum Pinned {
    /// Go by this to the end of the transaction.
    As(TableRef),
    /// The table changed, or went, since the caller's view was taken: resolve its name again in the newest one. It is
    /// not pinned.
    Changed,
    /// Somebody keeps others from it: to be tried again with the next schema version. It is not pinned, or not to be
    /// written to.
    Locked,
    /// The same, but who keeps it waits for this transaction: one of them has to end.
    Deadlocked,
}

/// The tables a connection's open transaction goes by. Dropping it lets go of all.
pub struct TransactionPins {
    local: Arc<Local>,
    session: SessionId,
    cell: Arc<Cell>,
}

impl TransactionPins {
    pub(crate) fn new(local: Arc<Local>, connection_id: u64, user: Arc<str>) -> Self {
        let cell = local.pins.begin(connection_id, user);
        let session = SessionId {
            node: local.node_id.clone(),
            connection_id,
        };
        TransactionPins { local, session, cell }
    }

    /// What the transaction does now, for whoever has to wait for it.
    pub fn set_statement(&self, statement: Arc<str>) {
        self.cell.holding.lock().statement = statement;
    }

    pub fn set_user(&self, user: &str) {
        self.cell.holding.lock().user = user.into();
    }

    /// Pins `table`, found in `view`, until `clear`; `writes`: to write to it. Pinned before, it stays as it is, whatever
    /// `view` says.
    pub fn pin(&mut self, view: &SchemaView, table: TableId, writes: bool) -> Pinned {
        let mut guard = self.cell.holding.lock();
        let holding = &mut *guard;
        let known = holding.pins.iter().position(|pin| pin.table.id == table);
        if let Some(at) = known
            && (!writes || holding.pins[at].written.is_some())
        {
            return Pinned::As(holding.pins[at].table.clone());
        }
        // Read before the view: should the node join again in between, the view is the newer for it.
        let incarnation = self.local.lease.incarnation();
        let newest = self.local.view.load();
        if let Some(at) = known {
            return match admitted(&self.session, holding, &newest, table, writes) {
                Ok(version) => {
                    holding.pins[at].written = Some(version);
                    Pinned::As(holding.pins[at].table.clone())
                }
                Err(kept_out) => kept_out,
            };
        }
        let Some(now) = newest.table_by_id(table) else {
            return Pinned::Changed;
        };
        let same = |seen: &TableRef| Arc::ptr_eq(seen, now) || seen == now;
        if newest.version() != view.version() && !view.table_by_id(table).is_some_and(same) {
            return Pinned::Changed;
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
        Pinned::As(now.clone())
    }

    /// The connection, as locks of tables name it.
    pub fn session(&self) -> &SessionId {
        &self.session
    }

    /// Does the transaction go by any table yet?
    pub fn any(&self) -> bool {
        !self.cell.holding.lock().pins.is_empty()
    }

    /// Has the node been taken for dead since the first pin? Then others went on without it, and the transaction must
    /// not commit.
    pub fn lease_was_lost(&self) -> bool {
        let holding = self.cell.holding.lock();
        self.outlived(&holding)
    }

    fn outlived(&self, holding: &Holding) -> bool {
        !holding.pins.is_empty() && holding.incarnation != self.local.lease.incarnation()
    }

    /// The version of a table the transaction goes by, when it pinned it.
    pub fn pinned(&self, table: TableId) -> Option<TableRef> {
        let holding = self.cell.holding.lock();
        let pin = holding.pins.iter().find(|pin| pin.table.id == table);
        pin.map(|pin| pin.table.clone())
    }

    /// The same, for the table that has its rows under that id: itself, or a partition of it.
    pub fn table_of(&self, physical: TableId) -> Option<TableRef> {
        let holding = self.cell.holding.lock();
        let mut tables = holding.pins.iter().map(|pin| &pin.table);
        tables
            .find(|table| table.physical_ids().any(|id| id == physical))
            .cloned()
    }

    /// Returns the pinned tables for which `wanted` holds.
    pub fn tables(&self, wanted: impl Fn(&TableRef) -> bool) -> Vec<TableRef> {
        let holding = self.cell.holding.lock();
        let tables = holding.pins.iter().map(|pin| &pin.table);
        tables.filter(|table| wanted(table)).cloned().collect()
    }

    /// Returns a handle that follows renewals of the node's current lease. Take it before `commit_options`, which
    /// checks that this is the lease under which the tables were pinned.
    pub fn lease_end(&self) -> LeaseEnd {
        let (local, incarnation) = (self.local.clone(), self.local.lease.incarnation());
        LeaseEnd(Arc::new(move || {
            // The end is read first, because afterwards it could belong to a later incarnation.
            let end = local.lease.end();
            (local.lease.incarnation() == incarnation).then_some(end)
        }))
    }

    /// What the transaction must commit with: the store refuses it once the node's lease has ended.
    /// Errors: `LeaseLost`, when it must roll back.
    pub fn commit_options(&self) -> Result<CommitOptions> {
        let holding = self.cell.holding.lock();
        // The lease's end first: read after the check, it could be that of a later incarnation.
        let options = self.local.lease.commit_options();
        if !self.local.lease.is_live() || self.outlived(&holding) {
            return Err(Error::LeaseLost);
        }
        Ok(options)
    }

    /// Had the node its lease when the store gave this timestamp? Otherwise what was read as of it was read by definitions that
    /// others may have left behind: rows may lie elsewhere by now. A node whose clock slept with it learns so only by this.
    pub fn lasted_until(&self, ts: Timestamp) -> bool {
        let options = self.commit_options();
        options.is_ok_and(|options| {
            ts == Timestamp::MAX || options.max_commit_ts.is_none_or(|limit| ts <= limit)
        })
    }

    /// Nobody knows whether the transaction's commit has taken effect, and it may yet: a request that was given up can
    /// still be under way. So its tables stay pinned until it is ended for certain, or until the store would refuse it
    /// (`limit`, its `max_commit_ts`). What comes next on the connection begins with nothing pinned.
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

    /// The transaction has ended: lets go of all.
    pub fn clear(&mut self) {
        let mut holding = self.cell.holding.lock();
        if holding.pins.is_empty() {
            return;
        }
        holding.pins.clear();
        holding.since = None;
        drop(holding);
        self.local.pins.tell();
    }
}

impl Drop for TransactionPins {
    fn drop(&mut self) {
        self.local.pins.end(&self.cell);
    }
}
