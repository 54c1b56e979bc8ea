//! Postpones publishing a finished build until `ADMIN COMPLETE DDL JOBS`.
//!
//! In the meantime, writers maintain the new indexes exactly like public ones. They record no keys for
//! reconciliation, and the job does not hold back garbage collection, so it can wait indefinitely. The
//! indexes are verified again before they become visible.

use ilmenite_alter::{DdlError, JobWarning, Result};
use ilmenite_error::Error;
use ilmenite_store::Timestamp;

use super::Worker;
use super::outcome::{StepAction, StepResult};
use super::step::Step;
use crate::job::{Job, JobStage};

impl Worker {
    /// Replaces `Publish` with `Postpone` if the job postpones publishing. Any other action is returned
    /// unchanged.
    pub(super) async fn postponed(&self, job: &Job, action: StepAction) -> StepResult<StepAction> {
        if action != StepAction::Publish || !job.postpones {
            return Ok(action);
        }
        self.release_holds(job, None).await?;
        Ok(StepAction::Postpone)
    }
}

impl Step<'_> {
    /// Rejects `ilmenite_ddl_postpone_publish` for a job that adds a foreign key or replaces columns. A job
    /// that replaces columns switches to their rewritten copies under a table lock, and must either complete
    /// immediately or roll back.
    pub(super) fn check_postponable(&self) -> Result<()> {
        if self.job.postpones && self.job.subjobs.iter().any(|s| s.added_foreign_key().is_some()) {
            let what = "ilmenite_ddl_postpone_publish = ON for a statement that adds a foreign key together with \
                 an index";
            return Err(DdlError::unsupported(what));
        }
        match self.job.postpones && self.job.replaces() {
            true => Err(DdlError::unsupported(
                "ilmenite_ddl_postpone_publish = ON for a statement that also rewrites columns or changes \
                 the clustered primary key",
            )),
            false => Ok(()),
        }
    }

    pub(super) async fn postpone(&mut self) -> Result<()> {
        let (schema, mut table) = self.own_table().await?;
        self.settle_built(&mut table)?;
        for index in &mut table.indexes {
            if self.job.subjobs.iter().any(|s| s.added_index() == Some(index.id)) {
                index.building_job = None;
            }
        }
        self.names.update_table(self.txn, &schema, &table).await?;
        self.job.stage = JobStage::Postponed;
        self.job.snapshot = Timestamp::ZERO;
        // The client is answered now, while the job waits for `ADMIN COMPLETE DDL JOBS`. The job no longer
        // belongs to the client's session, so that session's table locks block it like those of any other
        // session.
        self.job.is_outcome_ready = true;
        self.job.session = None;
        let note = Error::ddl_postponed(self.job.id);
        self.job.warnings.push(JobWarning::of(&note));
        Ok(())
    }
}
