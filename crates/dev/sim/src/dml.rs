//! Simulated DML clients. They run random transactions through the real `TableWriter`, and record each
//! outcome so that the rows can be verified.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{TableRef, TransactionPins};
use ilmenite_codec::Handle;
use ilmenite_store::{Error as StoreError, Transaction, TxnMode};
use ilmenite_table::{Error as WriteError, RowId, RowOutcome};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::exchange;
use crate::node::Node;
use crate::oracle::RowKey;
use crate::sim::Sim;
use crate::table::{self, Change, Decoder, Values};

/// A transaction's writes so far and whether it is committing. This is stored outside the transaction so that
/// it survives a crash of the node.
#[derive(Default)]
struct ClientWriteSet {
    writes: BTreeMap<RowKey, Option<Values>>,
    committing: bool,
}

enum ClientTxnOutcome {
    Committed,
    RolledBack,
    Unknown,
}

/// Runs one DML client until `writers_stop` is cancelled.
pub async fn client(sim: Arc<Sim>, me: usize, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    while !sim.writers_stop.is_cancelled() {
        let Some(node) = sim.any_node(&mut rng) else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let intent = Mutex::new(ClientWriteSet::default());
        let end = tokio::select! {
            biased;
            () = node.killed.cancelled() => match intent.lock().committing {
                true => ClientTxnOutcome::Unknown,
                false => ClientTxnOutcome::RolledBack,
            },
            end = transaction(&sim, &node, me, &mut rng, &intent) => end,
        };
        let writes = std::mem::take(&mut intent.lock().writes);
        match end {
            ClientTxnOutcome::Committed => {
                sim.oracle.acknowledged(&writes);
                sim.commits.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
            ClientTxnOutcome::RolledBack => {}
            ClientTxnOutcome::Unknown => sim.oracle.unknown(&writes),
        }
        let think = rng.random_range(0..=sim.settings.dml.think_ms);
        tokio::time::sleep(Duration::from_millis(think)).await;
    }
}

/// A client's open transaction on one node.
struct Client<'a> {
    sim: &'a Sim,
    node: &'a Node,
    me: usize,
    intent: &'a Mutex<ClientWriteSet>,
    mode: TxnMode,
    txn: Transaction,
    /// The metadata locks (pins) on the table definitions that the transaction uses. This field is declared
    /// after `txn` because the transaction must end before the locks are released.
    pins: TransactionPins,
    /// The table definitions that the transaction uses.
    tables: Vec<TableRef>,
}

async fn transaction(
    sim: &Sim,
    node: &Node,
    me: usize,
    rng: &mut StdRng,
    intent: &Mutex<ClientWriteSet>,
) -> ClientTxnOutcome {
    let mode = if rng.random_bool(0.25) {
        TxnMode::Optimistic
    } else {
        TxnMode::Pessimistic
    };
    let pins = node.catalog.pins(me as u64 + 1, "root");
    pins.set_statement("a client's statement".into());
    let Ok(txn) = Transaction::begin(&node.store, mode).await else {
        return ClientTxnOutcome::RolledBack;
    };
    let mut client = Client {
        sim,
        node,
        me,
        intent,
        mode,
        txn,
        pins,
        tables: Vec::new(),
    };
    let lingers = rng.random_bool(sim.settings.dml.lingers);
    let statements = rng.random_range(1..4);
    for _ in 0..statements {
        let Some((number, table, change)) = client.next_write(rng) else {
            break;
        };
        if !client.statement(number, table, change, rng).await {
            drop(client.txn.rollback().await);
            return ClientTxnOutcome::RolledBack;
        }
        let pause = if lingers { 1500 } else { sim.settings.dml.think_ms };
        if rng.random_bool(0.5) {
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..=pause))).await;
        }
    }
    if rng.random_bool(0.1) || intent.lock().writes.is_empty() {
        drop(client.txn.rollback().await);
        return ClientTxnOutcome::RolledBack;
    }
    client.commit().await
}

impl Client<'_> {
    /// Pins a random table, and returns the oracle's number for its rows, its definition and a write to it.
    /// Returns `None` if the transaction can run no further statement.
    fn next_write(&mut self, rng: &mut StdRng) -> Option<(usize, TableRef, Change)> {
        let (sim, me) = (self.sim, self.me);
        let (table, number, partition) = if sim.settings.exchanges && rng.random_bool(0.5) {
            let (table, number, partition) = exchange::pin(sim, self.node, &mut self.pins, rng)?;
            (table, number, Some(partition))
        } else {
            let number = rng.random_range(0..sim.settings.tables);
            (
                table::pin(&self.node.catalog, &mut self.pins, &sim.table_name(number))?,
                number,
                None,
            )
        };
        if self.pins.lease_was_lost() {
            return None;
        }
        let dml = &sim.settings.dml;
        let id = rng.random_range(0..dml.rows_each) * dml.clients as i64 + me as i64;
        let id = partition.map_or(id, |position| 2 * id + position as i64);
        let change = partition
            .and_then(|_| exchange::misplaced_row_change(sim, &table, (number, me), rng))
            .unwrap_or_else(|| random_change(sim, (number, id), rng, &self.intent.lock().writes));
        Some((number, table, change))
    }

    /// Executes one write. Returns false if the transaction must roll back.
    async fn statement(&mut self, number: usize, table: TableRef, change: Change, rng: &mut StdRng) -> bool {
        let (sim, node, me) = (self.sim, self.node, self.me);
        if !self.tables.contains(&table) {
            self.tables.push(table.clone());
        }
        let savepoint = self.txn.savepoint();
        let start_ts = self.txn.start_ts();
        if self.mode == TxnMode::Optimistic && table.rows_since > start_ts.0 {
            // A real session returns error 1412 here, because the transaction's snapshot is older than the
            // last rewrite of the table's rows.
            return false;
        }
        let outcome = match table::change(&node.store, &mut self.txn, &table, &change).await {
            Ok(outcome) => outcome,
            Err(WriteError::PendingRule(error))
                if error.code == exchange::MISPLACED_ROW && change.id() % 2 == 1 =>
            {
                ilmenite_base::mark("exchange rejected a concurrent write");
                return false;
            }
            Err(error) => {
                judge_error(sim, node, &error);
                return false;
            }
        };
        sim.world.log.event(&[201, me as u64, change.id() as u64], || {
            format!(
                "client {me} on n{} {start_ts} {number} {change:?}: {outcome:?}",
                node.number
            )
        });
        // Some outcomes can be wrong on a node that has lost its lease, so confirm the lease before checking
        // them. While the node was frozen, the rows stored under its old table definition may have been
        // deleted, so that a row appears missing or a key appears free. The snapshot may also contain a row
        // whose partition has since been truncated.
        let key = (number, change.id());
        let doubtful = match outcome {
            RowOutcome::Duplicate { .. } | RowOutcome::Missing => true,
            RowOutcome::Written if matches!(change, Change::Insert(..)) => true,
            RowOutcome::Written => {
                let is_own = self.intent.lock().writes.contains_key(&key);
                !is_own && sim.oracle.possible(key).iter().all(Option::is_none)
            }
            _ => false,
        };
        if doubtful && (node.catalog.confirm_lease().await.is_err() || self.pins.lease_was_lost()) {
            // The node may have lost its lease, so a real session returns error 8027 instead of the
            // statement's outcome.
            return false;
        }
        if self.pins.commit_options().is_err() {
            // The transaction cannot commit under the node's lease, and the data that it read may have been
            // deleted. A real session returns error 8027.
            return false;
        }
        if !self.judge_outcome(key, &table, &change, &outcome) {
            return false;
        }
        if outcome == RowOutcome::Written {
            if rng.random_bool(0.05) {
                // Simulate a statement that fails after writing. Its writes are undone, but its locks are
                // kept.
                self.txn.rollback_to(savepoint);
            } else {
                self.intent.lock().writes.insert(key, change.after().cloned());
            }
        }
        true
    }

    async fn commit(mut self) -> ClientTxnOutcome {
        let (sim, node) = (self.sim, self.node);
        if let Err(error) =
            ilmenite_table::write_locked_keys(&mut self.txn, &node.catalog, &self.tables).await
        {
            judge_error(sim, node, &error);
            return ClientTxnOutcome::RolledBack;
        }
        let options = match self.pins.commit_options() {
            Ok(options) => options,
            Err(_) => {
                drop(self.txn.rollback().await);
                return ClientTxnOutcome::RolledBack;
            }
        };
        let start_ts = self.txn.start_ts();
        sim.world.expect_versions(start_ts, &self.tables);
        self.intent.lock().committing = true;
        match self.txn.commit(options).await {
            Ok(_) => ClientTxnOutcome::Committed,
            Err(StoreError::Undetermined(_)) => {
                self.pins.linger(&node.store, start_ts, options.max_commit_ts);
                ClientTxnOutcome::Unknown
            }
            Err(error) => {
                if matches!(error, StoreError::CommitTooLate { .. }) {
                    node.catalog.lease_refused();
                }
                judge_error(sim, node, &WriteError::Store(error));
                ClientTxnOutcome::RolledBack
            }
        }
    }

    /// Checks that a statement's outcome is consistent with the known state of the row. Returns false if the
    /// transaction must roll back.
    fn judge_outcome(&self, key: RowKey, table: &TableRef, change: &Change, outcome: &RowOutcome) -> bool {
        let start_ts = self.txn.start_ts();
        let possible = match self.intent.lock().writes.get(&key) {
            Some(own) => vec![own.clone()],
            None => self.sim.oracle.possible(key),
        };
        let (may_exist, may_lack) = (
            possible.iter().any(Option::is_some),
            possible.iter().any(Option::is_none),
        );
        let inserts = matches!(change, Change::Insert(..));
        let possible_outcome = match outcome {
            RowOutcome::Written => (inserts && may_lack) || (!inserts && may_exist),
            RowOutcome::Missing => !inserts && may_lack,
            // The simulated tables have no foreign keys.
            RowOutcome::NoParent { .. } | RowOutcome::Referenced { .. } | RowOutcome::Misplaced(_) => false,
            RowOutcome::Duplicate { index: None, .. } => inserts && may_exist,
            RowOutcome::Duplicate {
                index: Some(id),
                existing,
            } => {
                if self.mode == TxnMode::Pessimistic
                    && let Some(values) = change.after()
                    && !self.holds_key((key.0, existing), table, *id, (key.1, values))
                {
                    self.sim.violation(format!(
                        "FALSE DUPLICATE: {change:?} in transaction {start_ts} was reported to conflict \
                         with {existing:?} in index {id}"
                    ));
                    return false;
                }
                true
            }
        };
        if !possible_outcome {
            self.sim.violation(format!(
                "LOST WRITE: {change:?} in transaction {start_ts} returned {outcome:?}, but row {key:?} is \
                 one of {possible:?}"
            ));
        }
        possible_outcome
    }

    /// Returns whether the row reported as a duplicate really has the conflicting values in the index's
    /// columns.
    fn holds_key(
        &self,
        (table_number, existing): (usize, &RowId),
        table: &TableRef,
        index: i64,
        (own_id, values): (i64, &Values),
    ) -> bool {
        let Handle::Int(id) = &existing.handle else {
            return false;
        };
        let own = self.intent.lock().writes.get(&(table_number, *id)).cloned();
        let held = match own {
            Some(own) => own,
            None => {
                let row_key = existing.key();
                let stored = self.sim.world.with_memory(|memory, _| memory.newest(&row_key));
                let decoder = Decoder::new(table).ok();
                stored.and_then(|stored| decoder?.values(*id, &stored))
            }
        };
        let (Some(held), Some(index)) = (held, table.index_by_id(index)) else {
            return false;
        };
        index
            .columns
            .iter()
            .all(|column| match column.name.lower.as_str() {
                "a" => held.0.is_some() && held.0 == values.0,
                "b" => match usize::try_from(column.length) {
                    Ok(n) => held.1.chars().take(n).eq(values.1.chars().take(n)),
                    Err(_) => held.1 == values.1,
                },
                "s" => held.1 == values.1,
                _ => *id == own_id,
            })
    }
}

fn random_change(
    sim: &Sim,
    (table, id): RowKey,
    rng: &mut StdRng,
    mine: &BTreeMap<RowKey, Option<Values>>,
) -> Change {
    let dml = &sim.settings.dml;
    let a = (!rng.random_bool(0.1)).then(|| rng.random_range(0..dml.values));
    let texts = match sim.settings.fulltext {
        true => crate::fulltext::TEXTS,
        false => ["x", "y", "zz"],
    };
    let b = texts[rng.random_range(0..3)].to_owned();
    // Usually choose a write that can succeed, given the known state of the row.
    let known = mine.get(&(table, id)).cloned().unwrap_or_else(|| {
        let mut possible = sim.oracle.possible((table, id));
        possible.pop().unwrap_or_default()
    });
    let sensible = rng.random_bool(0.85);
    match (known.is_some() == sensible, rng.random_range(0..3)) {
        (true, 0) => Change::Delete(id),
        (true, _) => match known {
            // Perform a read-modify-write update.
            Some((Some(a), b)) if rng.random_bool(0.3) => Change::Update(id, (Some((a + 1) % dml.values), b)),
            _ => Change::Update(id, (a, b)),
        },
        (false, _) => Change::Insert(id, (a, b)),
    }
}

/// Reports a violation unless the error is one that clients should expect under faults.
fn judge_error(sim: &Sim, node: &Node, error: &WriteError) {
    let expected = match error {
        WriteError::Store(e) => {
            matches!(
                e,
                StoreError::CommitTooLate { .. } | StoreError::Aborted(_) | StoreError::KeyExists { .. }
            ) || e.class() == ErrorClass::Transient
        }
        other => other.class() == ErrorClass::Transient,
    };
    sim.world
        .log
        .note(|| format!("client's transaction on n{} failed: {error}", node.number));
    if !expected {
        sim.violation(format!("a client got an unexpected error: {error}"));
    }
}
