//! Gives a DML statement access to its transaction, its subqueries and its stored programs.

use ilmenite_error::{Error, Result};
use ilmenite_plan::{EvalRequirements, RowCheck};
use ilmenite_types::Datum;

use crate::attempt::AttemptContext;
use crate::env::StatementEnv;
use crate::runtime::Runtime;
use crate::shared_transaction::TxnHandle;

pub(crate) struct DmlContext<'a> {
    pub work: &'a AttemptContext<'a>,
    pub txn: TxnHandle<'a>,
    /// See `visibility::observes_writes`.
    pub observes_writes: bool,
    /// Whether expressions read only committed data, as the statement's input does.
    pub reads_committed: bool,
    pub returned: Option<super::returning::ReturnedRows<'a>>,
}

impl<'a> DmlContext<'a> {
    pub(crate) fn new(
        work: &'a AttemptContext<'a>,
        txn: &'a mut TxnHandle<'_>,
        observes_writes: bool,
    ) -> Self {
        let txn = match txn {
            TxnHandle::Exclusive(txn) => TxnHandle::Exclusive(txn),
            TxnHandle::Shared(host) => TxnHandle::Shared(*host),
        };
        DmlContext {
            work,
            txn,
            observes_writes,
            reads_committed: false,
            returned: None,
        }
    }

    pub(crate) fn env(&self) -> &'a StatementEnv<'a> {
        self.work.write.env
    }

    /// Returns whether a stored program can read and write between two rows, or handle the statement's error.
    pub(crate) fn runs_programs(&self) -> bool {
        matches!(self.txn, TxnHandle::Shared(_))
    }

    pub(super) fn runtime(&self) -> Runtime<'_> {
        match self.reads_committed {
            true => self.work.reading_committed(),
            false => self.work.reading_through(&self.txn),
        }
    }

    /// See `Runtime::evaluate`.
    pub(super) async fn evaluate<T>(
        &self,
        needs: &EvalRequirements,
        row: &[Datum],
        eval: impl Fn() -> Result<T>,
    ) -> Result<T> {
        if needs.nothing() {
            return eval();
        }
        self.runtime().evaluate(needs, row, eval).await
    }

    /// Enforces the CHECK OPTION conditions of views for `target`. Returns `false` if IGNORE skips the row.
    pub(super) async fn check_view(&self, checks: &[RowCheck], target: usize, row: &[Datum]) -> Result<bool> {
        let write = &self.work.write;
        for check in checks.iter().filter(|check| check.target == target) {
            let needs = EvalRequirements::of([&check.condition]);
            let holds = || check.condition.eval_bool(row, write.eval);
            if self.evaluate(&needs, row, holds).await? != Some(true) {
                return write
                    .forgive(Error::view_check_failed(&check.view))
                    .map(|()| false);
            }
        }
        Ok(true)
    }

    /// Reports progress, and lets a large transaction stage its writes. `rows` is the total so far.
    pub(super) async fn end_batch(&mut self, rows: u64) -> Result<()> {
        self.env().statement.progress.set_rows(rows);
        Ok(self.txn.lock()?.stage_large().await?)
    }
}
