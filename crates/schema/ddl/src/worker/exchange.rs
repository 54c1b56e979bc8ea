//! Validates that the incoming rows of EXCHANGE PARTITION belong in the partition. Both tables are locked, so
//! the rows cannot change during the check.

use ilmenite_alter::schema::have_same_layout;
use ilmenite_alter::{DdlError, DdlStatement, PartitionChange};
use ilmenite_error::Error;
use ilmenite_table::has_misplaced_row;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::outcome::{StepAction, StepError, StepResult};
use crate::job::Job;

impl Worker {
    pub(super) async fn check_coming_rows(&self, job: &Job, interrupt: &CancellationToken) -> StepResult<()> {
        let DdlStatement::AlterPartitions {
            table,
            change:
                PartitionChange::Exchange {
                    partition,
                    with,
                    validates: true,
                },
            ..
        } = &job.statement
        else {
            return Ok(());
        };
        // The check must wait until the tables are locked. If the job's session already holds the locks, the
        // job has none to take and can check immediately.
        let mut txn =
            ilmenite_store::Transaction::begin(&self.store, ilmenite_store::TxnMode::Optimistic).await?;
        let mut trial = job.clone();
        let mut step = super::step::Step::new(
            &mut txn,
            super::step_catalog::StepCatalog::new(&self.catalog, job),
            &mut trial,
        );
        step.perform(StepAction::Begin).await?;
        if !step.names.locks.take_needed().is_empty() {
            return Ok(());
        }
        let view = self.catalog.view();
        let table = view.table(&table.schema.lower, &table.table.lower);
        let with = view.table(&with.schema.lower, &with.table.lower);
        let (Some(table), Some(with)) = (table, with) else {
            // A missing table is not reported here, because the step that performs the exchange reports it.
            return Ok(());
        };
        // A table whose definition cannot be decoded would appear to have no partitions.
        view.check_usable(table)?;
        view.check_usable(with)?;
        if !have_same_layout(table, with) {
            // If the two tables store their rows in different layouts, the job copies and converts the rows,
            // and checks them then.
            return Ok(());
        }
        let of = table.partition.as_ref();
        let id = of.and_then(|of| Some(of.definitions[of.find(&partition.original)?].id));
        let Some(id) = id else { return Ok(()) };
        let ts = self.store.timestamp().await?;
        let is_to_stop = || interrupt.is_cancelled() || self.stop.is_cancelled();
        match has_misplaced_row(&self.store, table, (with.id, id), ts, is_to_stop).await {
            _ if is_to_stop() => Err(StepError::Interrupted),
            Ok(false) => Ok(()),
            Ok(true) => Err(StepError::Final(Error::exchange_of_misfit().into())),
            Err(error) => Err(DdlError::from(error).into()),
        }
    }
}
