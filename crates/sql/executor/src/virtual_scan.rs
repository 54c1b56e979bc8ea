//! Scans a virtual table, such as a table of `information_schema`.

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::{EvalRequirements, VirtualScan};

use crate::basic_operators::{spread, values};
use crate::env::{VirtualCursor, VirtualFilter};
use crate::result::Row;
use crate::runtime::{BATCH_ROWS, Executor, MemoryGuard, Runtime, holds, row_bytes};

pub(crate) struct VirtualTableExecutor<'p> {
    scan: &'p VirtualScan,
    needs: EvalRequirements,
    /// The request to the table. It is set when the first page is read.
    filter: Option<VirtualFilter>,
    page: std::vec::IntoIter<Row>,
    /// The reservation for the part of `page` that exceeds a batch.
    memory: Option<MemoryGuard>,
}

impl<'p> VirtualTableExecutor<'p> {
    pub(crate) fn new(scan: &'p VirtualScan) -> Self {
        VirtualTableExecutor {
            scan,
            needs: EvalRequirements::of(&scan.filter),
            filter: None,
            page: Vec::new().into_iter(),
            memory: None,
        }
    }

    /// Reads the next page, which may be empty. Returns `false` at the end.
    async fn next_page(&mut self, rt: &Runtime<'_>) -> Result<bool> {
        self.memory = None;
        let filter = match &mut self.filter {
            Some(filter) if !filter.cursor.as_ref().is_some_and(VirtualCursor::has_more) => return Ok(false),
            Some(filter) => filter,
            unset => unset.insert(filter_of(self.scan, rt)?),
        };
        let rows = rt.env.virtual_rows.rows(&self.scan.table, filter).await?;
        let bytes: u64 = rows.iter().map(|row| row_bytes(row)).sum();
        let memory = self.memory.insert(MemoryGuard::new(rt));
        memory.grow(bytes.saturating_sub(rt.env.statement.batch_bytes()))?;
        self.page = rows.into_iter();
        Ok(true)
    }
}

fn filter_of(scan: &VirtualScan, rt: &Runtime<'_>) -> Result<VirtualFilter> {
    let mut filter = VirtualFilter {
        nulls: scan.nulls.clone(),
        cursor: Some(VirtualCursor::default()),
        ..VirtualFilter::default()
    };
    for (at, column) in scan.table.columns().iter().enumerate() {
        if scan.columns.iter().all(|(read, _)| *read != at) {
            filter.unread.push(column.name.to_string());
        }
    }
    for (column, allowed) in &scan.equals {
        filter
            .equals
            .push((column.clone(), values(allowed, &[], &rt.eval)?));
    }
    Ok(filter)
}

#[boxed_async]
impl Executor for VirtualTableExecutor<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        while out.len() < BATCH_ROWS {
            let Some(mut stored) = self.page.next() else {
                match self.next_page(rt).await? {
                    true => continue,
                    false => break,
                }
            };
            rt.env.statement.turn_at(self.page.len()).await?;
            let row = spread(&mut stored, &self.scan.columns, self.scan.width);
            if holds(&self.scan.filter, &self.needs, &row, rt).await? {
                out.push(row);
            }
        }
        Ok(!out.is_empty())
    }
}
