//! The operators for standalone table and index scans.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::TableScan;

use super::{TableAccess, TableScanCursor};
use crate::index_intersection::IntersectedRowKeys;
use crate::pushdown::PushedScan;
use crate::result::Row;
use crate::runtime::{Executor, Runtime};

/// The operator for a scan, which runs either on this node or in the coprocessor.
pub(crate) struct TableExecutor<'p> {
    scan: &'p Arc<TableScan>,
    access: TableAccess<'p>,
    position: Option<TableScanCursor>,
    pushed: Option<Box<PushedScan>>,
}

impl<'p> TableExecutor<'p> {
    pub(crate) fn new(scan: &'p Arc<TableScan>) -> Self {
        TableExecutor {
            scan,
            access: TableAccess::reading(scan),
            position: None,
            pushed: None,
        }
    }
}

#[boxed_async]
impl Executor for TableExecutor<'_> {
    fn want(&mut self, rows: usize) {
        self.access.wanted = rows;
    }

    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        if self.position.is_none() && self.pushed.is_none() {
            self.pushed = rt
                .pushed_scan(self.scan, &|_| true)
                .map(|pushdown| Box::new(PushedScan::new(pushdown)));
            if self.pushed.is_none() {
                let ranges = self.access.ranges_for(&[], rt).await?;
                self.access.candidates = IntersectedRowKeys::of(self.scan, rt).await?.map(Box::new);
                let position = self
                    .position
                    .insert(TableScanCursor::new(&self.access, ranges, None));
                position.points |=
                    self.scan.raw_slot.is_some() && rt.env.batch.is_some_and(|batch| batch.lists_rows());
            }
        }
        match (&mut self.position, &mut self.pushed) {
            (Some(position), _) => position.next(&mut self.access, rt, out).await,
            (_, Some(pushed)) => pushed.next(rt, out).await,
            (None, None) => Ok(false),
        }
    }
}

/// An index scan that subtracts the entries that it reads from a budget, and ends early if the budget reaches
/// zero. It skips index intersection, whose reads are unbounded.
pub(crate) struct BudgetedScan<'p> {
    access: TableAccess<'p>,
    position: Option<TableScanCursor>,
    budget: &'p mut u64,
}

impl<'p> BudgetedScan<'p> {
    pub(crate) fn new(scan: &'p Arc<TableScan>, budget: &'p mut u64) -> Self {
        BudgetedScan {
            access: TableAccess::reading(scan),
            position: None,
            budget,
        }
    }
}

#[boxed_async]
impl Executor for BudgetedScan<'_> {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let position = match &mut self.position {
            Some(position) => position,
            unset => {
                let ranges = self.access.ranges_for(&[], rt).await?;
                unset.insert(TableScanCursor {
                    remaining: *self.budget,
                    is_budgeted: true,
                    ..TableScanCursor::new(&self.access, ranges, None)
                })
            }
        };
        let has_rows = position.next(&mut self.access, rt, out).await?;
        *self.budget = position.remaining;
        Ok(has_rows)
    }
}
