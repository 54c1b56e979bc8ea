//! EXCHANGE PARTITION: do the rows that come belong there? Both tables are locked, so nobody writes others meanwhile.

use ilmenite_error::Error;
use ilmenite_table::has_misplaced_row;
use tokio_util::sync::CancellationToken;

use super::Worker;
use super::outcome::{Action, StepError, StepResult};
use crate::error::DdlError;
use crate::job::{Job, Stage};
use crate::schema::have_same_layout;
use crate::statement::{DdlStatement, PartitionChange};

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
        // Not before nobody writes them; but the locks may be its session's, so that it has none to take.
        if job.stage != Stage::Locked && !self.needed_locks(job, Action::Begin).await?.is_empty() {
            return Ok(());
        }
        let view = self.catalog.view();
        let table = view.table(&table.schema.lower, &table.table.lower);
        let with = view.table(&with.schema.lower, &with.table.lower);
        let (Some(table), Some(with)) = (table, with) else {
            // The step says what is wrong.
            return Ok(());
        };
        // One whose definition cannot be read seems to have no partitions.
        view.check_usable(table)?;
        view.check_usable(with)?;
        if !have_same_layout(table, with) {
            // These rows are checked once they are converted.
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
