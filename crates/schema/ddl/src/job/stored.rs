//! Encodes and decodes a job's row. Up to catalog format 4, a job had flags instead of a plan.

use ilmenite_alter::AlterAction;
use ilmenite_base::JsonCodec;
use ilmenite_catalog::TableId;
use serde::Deserialize;

use super::{Job, JobPlan, JobStage};

#[derive(Default, Deserialize)]
#[serde(default)]
struct FormerFlags {
    validates: bool,
    copies_rows: bool,
    locked_copy: FormerCopy,
}

#[derive(Default, Deserialize)]
struct FormerCopy {
    targets: Vec<TableId>,
}

impl FormerFlags {
    fn plan_of(&self, job: &Job) -> JobPlan {
        let rewrites = job.subjobs.iter().any(|subjob| {
            subjob.fills_from_default
                || matches!(&subjob.action, AlterAction::AddColumn { column, .. } if column.generated.stored)
        });
        match job.stage {
            JobStage::Begin => JobPlan::Instant,
            _ if job.statement.imports() => JobPlan::Import,
            _ if self.copies_rows => JobPlan::Copy,
            _ if job.builds_indexes() && rewrites => JobPlan::IndexedRewrite,
            _ if job.builds_indexes() => JobPlan::IndexBuild,
            _ if self.validates && rewrites => JobPlan::Rewrite,
            _ if self.validates => JobPlan::Scan,
            JobStage::Publish => JobPlan::Prepared,
            _ => JobPlan::Instant,
        }
    }
}

impl JsonCodec for Job {
    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }

    fn from_json(text: &[u8]) -> serde_json::Result<Self> {
        let mut job: Job = serde_json::from_slice(text)?;
        if job.plan == JobPlan::default() {
            let flags: FormerFlags = serde_json::from_slice(text)?;
            job.plan = flags.plan_of(&job);
            job.row_copy.abandoned = flags.locked_copy.targets;
        }
        Ok(job)
    }
}
