//! Repeats a failed undo without the index or constraint of a restored column that the rows violate.
//!
//! No statement can correct such rows while the column is dropped, so the column must be able to return without
//! the rule. Each attempt is a job of its own, and the transaction that ends one attempt queues the next.

use ilmenite_alter::{JobSettings, Result};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::Meta;
use ilmenite_store::rows::encode;
use ilmenite_store::{Check, Transaction};

use super::Worker;
use crate::job::{EventKind, Job, JobState, ReorgMeta, job_key, storage_key};

impl Worker {
    /// Queues the next attempt if `job`, which is finishing, is an undo that one can help.
    pub(super) async fn retry_undo(&self, txn: &mut Transaction, job: &mut Job) -> Result<()> {
        let (Some(failed), Some(error), JobState::RollbackDone) = (&job.undo_target, &job.error, job.state)
        else {
            return Ok(());
        };
        let name = job.conflicts.first().map_or("", |conflict| &conflict.index);
        let Some(target) = failed.without_violated_rule(error, name) else {
            return Ok(());
        };
        let Some(undone) = self.rows.history(target.job).await? else {
            return Ok(());
        };
        self.catalog.refresh().await?;
        let statement = match undone.plan_undo(&self.catalog.view(), &target, txn.start_ts()) {
            Ok(plan) if plan.statement != job.statement => plan.statement,
            Err(error) if error.class() != ErrorClass::User => return Err(error),
            _ => return Ok(()),
        };
        let id = Meta::new(txn).alloc_global_ids(1).await?;
        let mut next = Job {
            involving: job.involving.clone(),
            reorg: ReorgMeta {
                round: 0,
                ingested: 0,
                ..job.reorg.clone()
            },
            lock_wait_seconds: job.lock_wait_seconds,
            max_block_ms: job.max_block_ms,
            block_ceiling_ms: job.block_ceiling_ms,
            force: job.force.clone(),
            session: job.session.clone(),
            by_administrator: job.by_administrator,
            origin: job.origin,
            loose_foreign_keys: !target.checks_foreign_keys,
            truncates_fractions: job.truncates_fractions,
            undo_seconds: job.undo_seconds,
            undo_target: Some(target),
            next_auto_id: job.next_auto_id,
            ..Job::new(
                id,
                statement,
                job.query.clone(),
                &JobSettings::default(),
                txn.start_ts(),
            )
        };
        next.submitted_by.clone_from(&job.submitted_by);
        next.parent = job.parent;
        next.announces = job.announces;
        txn.put(job_key(id), encode(&next)?, Check::None)?;
        next.announce(txn, EventKind::Queued, None)?;
        if let Some(uri) = self.rows.storage_uri(job.id).await? {
            txn.put(storage_key(id), uri, Check::None)?;
        }
        job.retried_by = Some(id);
        Ok(())
    }
}
