//! A build that is complete, and becomes visible only when somebody says so.
//!
//! Meanwhile writers do for its indexes what they do for public ones, and no more: nothing is noted, and no versions are held. So it
//! may wait for as long as it likes; before it becomes visible all is verified again.

use ilmenite_error::Error;
use ilmenite_store::Timestamp;

use super::Worker;
use super::outcome::{Action, StepResult};
use super::step::Step;
use crate::error::{DdlError, Result};
use crate::job::{Job, Stage};
use crate::statement::JobWarning;

impl Worker {
    /// What is done instead, where the job's publish is to be postponed.
    pub(super) async fn postponed(&self, job: &Job, action: Action) -> StepResult<Action> {
        if action != Action::Publish || !job.postpones {
            return Ok(action);
        }
        self.release_holds(job, None).await?;
        Ok(Action::Postpone)
    }
}

impl Step<'_> {
    /// Where copies take the place of what is there, the table is locked for that: it goes on at once, or not at all.
    pub(super) fn check_postponable(&self) -> Result<()> {
        if self.job.postpones && self.job.subjobs.iter().any(|s| s.added_foreign_key().is_some()) {
            let what = "ilmenite_ddl_postpone_publish = ON where a foreign key is added with its index";
            return Err(DdlError::unsupported(what));
        }
        match self.job.postpones && self.job.replaces() {
            true => Err(DdlError::unsupported(
                "ilmenite_ddl_postpone_publish = ON where columns change in the same statement",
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
        self.job.stage = Stage::Postponed;
        self.job.snapshot = Timestamp::ZERO;
        // Whoever waits for the statement may go on, and its locks are from now on in the job's way as anybody's.
        self.job.told = true;
        self.job.session = None;
        let note = Error::ddl_postponed(self.job.id);
        self.job.warnings.push(JobWarning::of(&note));
        Ok(())
    }
}
