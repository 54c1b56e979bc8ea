//! Runs a DML statement as the batches of a backfill.
//!
//! A statement that reads more than the rows that it changes runs in two stages. Its *selection* reads the input once,
//! at a snapshot and without locks. Each batch then gets a part of the selection. A batch of an UPDATE or DELETE locks
//! its rows and evaluates the statement on their present values, but reads everything else at the snapshot. The results
//! of subqueries and the hash tables of joins therefore stay valid, and the batches share them.

use std::sync::Arc;

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{BytesRange, PlannedStatement, PlannedStatementKind};
use ilmenite_store::{KeyRange, Timestamp};
use ilmenite_types::Datum;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::build::build;
use crate::join::JoinHashTable;
use crate::result::Row;
use crate::runtime::{Executor, Runtime, SubqueryResults};
use crate::spill;

/// The size at which selected items are sent.
const SENT_BYTES: usize = 1 << 20;

/// The record key of a row to change and no value, or the number and the values of a row to insert.
pub type SelectedItem = (Bytes, Bytes);

pub enum BatchInput {
    /// The statement changes nothing, and sends its input instead.
    Selection(mpsc::Sender<Vec<SelectedItem>>),
    /// The statement processes only these items of its selection, which are sorted.
    Selected(Vec<SelectedItem>),
    /// The statement changes only the rows in this range.
    Range(KeyRange),
}

pub struct BackfillBatch {
    pub input: BatchInput,
    /// The timestamp at which the selection and all rows other than the changed ones are read.
    pub snapshot: Option<Timestamp>,
    pub shared: Mutex<Arc<SharedResults>>,
}

/// The results that the batches of one plan share.
#[derive(Default)]
pub struct SharedResults {
    pub(crate) subqueries: std::sync::OnceLock<Arc<SubqueryResults>>,
    /// The hash table of each join, by the address of its plan node.
    pub(crate) joins: Mutex<AHashMap<usize, Arc<JoinHashTable>>>,
}

impl BackfillBatch {
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.input {
            BatchInput::Selection(_) => true,
            BatchInput::Selected(items) => items.binary_search_by(|(own, _)| own[..].cmp(key)).is_ok(),
            BatchInput::Range(range) => range.contains(key),
        }
    }

    pub(crate) fn lists_rows(&self) -> bool {
        matches!(self.input, BatchInput::Selected(_))
    }

    /// Restricts the key ranges of the scan that finds the rows to change.
    pub(crate) fn restrict(&self, ranges: &mut Vec<BytesRange>) {
        match &self.input {
            BatchInput::Selection(_) => {}
            // A selected key has been within the ranges, which depend only on the snapshot.
            BatchInput::Selected(items) => {
                let point = |(key, _): &SelectedItem| BytesRange {
                    start: key.to_vec(),
                    end: [&key[..], &[0]].concat(),
                    point: true,
                };
                *ranges = items.iter().map(point).collect();
            }
            BatchInput::Range(batch) => {
                ranges.retain(|range| {
                    range.start < batch.end && (range.end.is_empty() || batch.start < range.end)
                });
                for range in ranges.iter_mut().filter(|range| !range.point) {
                    range.start = (&batch.start[..]).max(&range.start).to_vec();
                    if range.end.is_empty() || batch.end < range.end {
                        range.end = batch.end.to_vec();
                    }
                }
            }
        }
    }

    /// Returns the operator that supplies the batch's rows to an INSERT.
    pub(crate) fn rows_to_insert(&self) -> Option<Box<dyn Executor + '_>> {
        match &self.input {
            BatchInput::Selected(items) => Some(Box::new(SelectedRows(items))),
            _ => None,
        }
    }
}

struct SelectedRows<'b>(&'b [SelectedItem]);

#[boxed_async]
impl Executor for SelectedRows<'_> {
    async fn next(&mut self, _: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        for (_, values) in std::mem::take(&mut self.0) {
            let (mut row, mut at) = (Row::new(), 0);
            while at < values.len() {
                row.push(spill::decode(values, &mut at)?);
            }
            out.push(row);
        }
        Ok(!out.is_empty())
    }
}

/// Reads the input of a statement, and sends it to `items`.
pub(crate) async fn select(
    planned: &PlannedStatement,
    rt: &Runtime<'_>,
    items: &mpsc::Sender<Vec<SelectedItem>>,
) -> Result<()> {
    let key_slot = match &planned.kind {
        PlannedStatementKind::Update(plan) => Some(plan.targets[0].key_slot),
        PlannedStatementKind::Delete(plan) => Some(plan.targets[0].key_slot),
        _ => None,
    };
    let input = planned
        .input()
        .ok_or_else(|| Error::bug("a backfill has no input"))?;
    let (mut executor, mut rows) = (build(input)?, Vec::new());
    let (mut selected, mut bytes, mut number) = (Vec::new(), 0, 0_u64);
    let send = async |selected| items.send(selected).await.map_err(|_| Error::query_interrupted());
    while executor.next(rt, &mut rows).await? {
        rt.env.statement.turn().await?;
        for row in rows.drain(..) {
            let (key, mut values) = match key_slot.map(|slot| &row[slot]) {
                Some(Datum::Bytes(key)) => (Bytes::copy_from_slice(key), Vec::new()),
                // An outer join has found no row to change.
                Some(_) => continue,
                None => (Bytes::copy_from_slice(&number.to_be_bytes()), Vec::new()),
            };
            for value in row.iter().filter(|_| key_slot.is_none()) {
                spill::encode(value, &mut values)?;
            }
            (number, bytes) = (
                number + 1,
                bytes + size_of::<SelectedItem>() + key.len() + values.len(),
            );
            selected.push((key, values.into()));
            if bytes >= SENT_BYTES {
                send(std::mem::take(&mut selected)).await?;
                bytes = 0;
            }
        }
    }
    send(selected).await
}
