//! Runs the `FillDefaults` stage of an undo; see `DefaultFill`.

use std::time::Duration;

use ilmenite_alter::DdlError;
use ilmenite_job::{StepError, StepResult};
use ilmenite_table::DefaultFill;
use tokio_util::sync::CancellationToken;

use super::Worker;
use crate::job::Job;

impl Worker {
    pub(super) async fn fill_defaults(&self, job: &Job, interrupt: &CancellationToken) -> StepResult<()> {
        let table = self.catalog.view().table_by_id(job.table_id).cloned();
        let table = table
            .ok_or_else(|| DdlError::bug(format!("table {} of a running job is missing", job.table_id)))?;
        let lock_wait = job.lock_wait_seconds.map_or(Duration::MAX, Duration::from_secs);
        let is_interrupted = || interrupt.is_cancelled() || self.stop.is_cancelled();
        let mut fill = DefaultFill::new(&self.catalog, &table, job.real_start_ts, &job.time_zone)
            .map_err(DdlError::from)?;
        loop {
            match fill.run_pass(lock_wait, &is_interrupted).await {
                _ if is_interrupted() => return Err(StepError::Interrupted),
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(ilmenite_table::Error::Store(ilmenite_store::Error::LockNotAvailable { .. })) => {
                    return Err(StepError::Outlasted);
                }
                Err(ilmenite_table::Error::Store(error)) => return Err(error.into()),
                Err(error) => return Err(DdlError::from(error).into()),
            }
        }
    }
}
