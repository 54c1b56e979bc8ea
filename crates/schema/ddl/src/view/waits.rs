//! Explains why queued jobs wait, and presents the jobs whose records cannot be decoded.

use ilmenite_alter::JobId;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::SchemaView;

use super::{BlockerRow, JobRow};
use crate::job::{Job, JobList, JobState, UnreadableJob};

/// The reasons for which a job stays in the queue.
#[derive(Default)]
pub(super) struct QueueWait {
    /// The jobs that must finish before the job can start.
    pub jobs: Vec<JobId>,
    pub lacks_slot: bool,
}

impl QueueWait {
    pub(super) fn new(job: &Job, active: &JobList, blockers: &[BlockerRow], view: &SchemaView) -> Self {
        if job.state != JobState::Queueing {
            return QueueWait::default();
        }
        let others = || active.jobs.iter().map(|stored| &stored.value);
        let mut jobs = Vec::from_iter(
            others()
                .filter(|other| job.waits_for(other, view))
                .map(|other| other.id),
        );
        let unreadable = active.unreadable.iter();
        jobs.extend(
            unreadable
                .filter(|(_, other)| other.value.delays(job, view))
                .map(|(id, _)| id),
        );
        let works = |other: &&Job| {
            let blocks = |row: &BlockerRow| row.job_id == other.id && row.blocker.connection_id != 0;
            !matches!(other.state, JobState::Queueing | JobState::Paused)
                && !other.is_postponed()
                && !blockers.iter().any(blocks)
        };
        QueueWait {
            lacks_slot: jobs.is_empty() && job.lacks_slot(others().filter(works)),
            jobs,
        }
    }
}

pub(super) fn unreadable_row(id: JobId, job: &UnreadableJob, is_active: bool) -> JobRow {
    let mut notes = "the job's record is damaged, or comes from a newer version".to_owned();
    if is_active {
        notes += &format!("; upgrade this node, or discard the job with ADMIN CANCEL DDL JOBS {id}");
    }
    JobRow {
        job_id: id,
        db_name: job.schema_name.clone(),
        table_name: job.table_name.clone(),
        create_time: job.start_ts,
        end_time: (!is_active).then_some(job.end_ts),
        state: "unreadable".into(),
        comments: format!("{notes}, {}", job.error),
        public_comments: notes.clone(),
        notes,
        error: Some(job.error.clone()),
        error_class: Some(ErrorClass::Permanent),
        is_unreadable: true,
        ..JobRow::default()
    }
}
