//! Reads the selection of a backfill, and supplies its rows to the batches of an INSERT.

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind};
use ilmenite_types::Datum;
use tokio::sync::mpsc;

use crate::backfill::SelectedItem;
use crate::build::build;
use crate::result::Row;
use crate::runtime::{Executor, Runtime};
use crate::spill;

/// The size at which selected items are sent.
const SENT_BYTES: usize = 1 << 20;

pub(super) struct SelectedRows<'b>(pub &'b [SelectedItem]);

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
