//! A runner's handle on its job. Every write is fenced by the owner's term and by the job's generation, so a
//! runner that has been replaced changes nothing.

use ilmenite_alter::{DdlError, JobId};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::Result;
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome, encode};
use tokio_util::sync::CancellationToken;

use crate::context::JobContext;
use crate::job::{MigrationJob, Phase, interrupted};
use crate::object::MigrationObject;
use crate::records::{self, object_key, url_key};

const REPLACED: &str = "another runner has taken over the migration";

pub(crate) struct Run {
    pub context: JobContext,
    pub id: u64,
    pub generation: u64,
    pub term: OwnerTerm,
}

impl Run {
    pub(crate) async fn job(&self) -> Result<MigrationJob> {
        Ok(records::job(&self.context.services.store, self.id).await?.value)
    }

    pub(crate) async fn objects(&self) -> Result<Vec<MigrationObject>> {
        records::objects(&self.context.services.store, self.id).await
    }

    /// Atomically changes the job, and stores and removes objects.
    pub(crate) async fn write(
        &self,
        change: impl FnOnce(&mut MigrationJob) + Send,
        stored: &[MigrationObject],
        removed: &[MigrationObject],
    ) -> Result<()> {
        let services = &self.context.services;
        let row = records::job(&services.store, self.id).await?;
        if row.value.generation != self.generation {
            return Err(interrupted(REPLACED));
        }
        let mut job = row.value.clone();
        change(&mut job);
        let mut write = ConditionalWrite::guarded(self.term.guard());
        write.replace(&row, &job)?;
        if job.phase.is_final() {
            write.delete(url_key(self.id));
        }
        for object in removed {
            write.delete(object_key(self.id, object));
        }
        for object in stored {
            write.put(object_key(self.id, object), encode(object)?);
        }
        let is_boundary = (job.phase, job.recopy.step) != (row.value.phase, row.value.recopy.step);
        if is_boundary {
            fail::fail_point!("migrate::before_phase");
        }
        let options = services.catalog.commit_options()?;
        match write.commit(&services.store, options).await? {
            ConditionalWriteOutcome::Written => {
                if is_boundary {
                    fail::fail_point!("migrate::after_phase");
                }
                Ok(())
            }
            ConditionalWriteOutcome::Changed | ConditionalWriteOutcome::Fenced => Err(interrupted(REPLACED)),
        }
    }

    pub(crate) async fn update(&self, change: impl FnOnce(&mut MigrationJob) + Send) -> Result<()> {
        self.write(change, &[], &[]).await
    }

    pub(crate) async fn enter(&self, phase: Phase) -> Result<()> {
        self.update(move |job| job.enter(phase)).await
    }

    /// Records the current step for display. Success also proves that this runner is still the job's.
    pub(crate) async fn report(&self, activity: impl Into<String>) -> Result<()> {
        let activity = activity.into();
        self.update(move |job| job.activity = activity).await
    }

    /// Stores an object's progress, which ends the display of an error that was being retried.
    pub(crate) async fn save(&self, object: &MigrationObject) -> Result<()> {
        self.write(|job| job.error = None, std::slice::from_ref(object), &[])
            .await
    }

    /// Waits for a schema change or import, and loads the resulting schema.
    pub(crate) async fn wait_for_ddl(&self, id: JobId) -> Result<()> {
        let services = &self.context.services;
        let outcome = services.ddl.wait(id, &CancellationToken::new()).await;
        services.catalog.refresh().await?;
        match outcome {
            Ok(_) => Ok(()),
            Err(DdlError::Detached { .. }) => Err(interrupted(format!("lost track of DDL job {id}"))),
            Err(DdlError::JobCancelled) => Err(crate::job::refused(format!("DDL job {id} was cancelled"))),
            Err(error) => Err(error.into()),
        }
    }
}
