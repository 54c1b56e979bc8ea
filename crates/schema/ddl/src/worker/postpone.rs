//! Postpones publishing a change whose work on the rows is done, until `ADMIN COMPLETE DDL JOBS`.
//!
//! In the meantime, writers maintain the new indexes, values and copies, and enforce the new constraints. They
//! record no keys for reconciliation, and the job does not hold back garbage collection, so it can wait
//! indefinitely. The data that the job wrote is verified again before it becomes visible.

use ilmenite_alter::{JobWarning, Result};
use ilmenite_error::Error;
use ilmenite_store::Timestamp;

use super::step::Step;

impl Step<'_> {
    pub(super) async fn postpone(&mut self) -> Result<()> {
        let (schema, mut table) = self.job_table().await?;
        self.set_readable_since(&mut table)?;
        for index in &mut table.indexes {
            if self.job.subjobs.iter().any(|s| s.added_index() == Some(index.id)) {
                index.building_job = None;
            }
        }
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.snapshot = Timestamp::ZERO;
        // The client is answered now, while the job waits for `ADMIN COMPLETE DDL JOBS`. The job no longer
        // belongs to the client's session, so that session's table locks block it like those of any other
        // session.
        self.job.is_outcome_ready = true;
        self.job.session = None;
        let note = Error::ddl_postponed(self.job.id);
        self.job.warnings.push(JobWarning::from_error(&note));
        Ok(())
    }
}
