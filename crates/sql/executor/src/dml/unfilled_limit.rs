//! Reads further rows for an UPDATE or DELETE whose LIMIT is not used up, because some of its rows did not count. As
//! in MySQL, all rows count if they were sorted first.

use ilmenite_error::Result;
use ilmenite_plan::{Node, NodeKind, TargetTable};

use super::context::DmlContext;
use super::input::SeenRows;
use super::target::StoredRow;
use crate::basic_operators::limit_values;
use crate::result::Row;
use crate::runtime::{MemoryGuard, collect};

pub(super) struct UnfilledLimit<'a> {
    input: &'a Node,
    target: &'a TargetTable,
    limit: u64,
    /// The rows of the last read that have not been returned, and whether that read reached the end of the input.
    rows: std::vec::IntoIter<Row>,
    is_complete: bool,
    memory: Option<MemoryGuard>,
    /// The number of rows in the last read.
    read: u64,
}

impl<'a> UnfilledLimit<'a> {
    /// Returns `None` if the statement's `rows` have no such limit, or if reading them again would repeat the effects
    /// of conditions.
    pub(super) fn of(
        cx: &DmlContext<'a>,
        rows: &'a Node,
        targets: &'a [TargetTable],
    ) -> Result<Option<Self>> {
        let (NodeKind::Limit { input, limit }, [target]) = (&rows.kind, targets) else {
            return Ok(None);
        };
        if matches!(input.kind, NodeKind::Sort { .. }) || cx.observes_writes {
            return Ok(None);
        }
        Ok(Some(UnfilledLimit {
            input,
            target,
            limit: limit_values(limit, cx.work.write.eval)?.0,
            rows: Vec::new().into_iter(),
            is_complete: false,
            memory: None,
            read: 0,
        }))
    }

    /// Returns the next row that the statement has not `seen`, unless the `counted` rows fill the limit.
    pub(super) async fn next(
        &mut self,
        cx: &DmlContext<'a>,
        seen: &mut SeenRows,
        counted: u64,
    ) -> Result<Option<(StoredRow, Row)>> {
        let mut is_fruitless = false;
        while counted < self.limit {
            if let Some(row) = self.rows.next() {
                match StoredRow::of_input(&row, self.target)? {
                    Some(found) if seen.is_new(0, &found.key)? => return Ok(Some((found, row))),
                    _ => continue,
                }
            }
            if self.is_complete || is_fruitless {
                break;
            }
            // Each read starts over, and so may meet the skipped rows again. Doubling keeps the total work linear.
            self.read = (2 * self.read).max(self.limit.saturating_add(seen.len()) - counted);
            self.memory = None;
            let (rows, memory) = collect(self.input, &cx.runtime(), self.read as usize).await?;
            (self.is_complete, is_fruitless) = ((rows.len() as u64) < self.read, rows.is_empty());
            (self.rows, self.memory) = (rows.into_iter(), Some(memory));
        }
        Ok(None)
    }
}
