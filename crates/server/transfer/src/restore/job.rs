//! The job of a RESTORE statement. Its first step loads the rows, and its second one follows their publication.
//!
//! An interrupted first step prepares the restore again. It then continues the task of a backup. A recovery from a log
//! starts over in new tables, because the log's events cannot be applied twice.

use std::pin::pin;
use std::sync::{Arc, Weak};

use ilmenite_alter::{JobDescription, JobWarning};
use ilmenite_backup::{Backups, Error as BackupError};
use ilmenite_error::{Error, Result};
use ilmenite_executor::StopReason;
use ilmenite_job::{JobContext, JobKind, RevertOutcome, StepOutcome};
use ilmenite_parser::Transfer;
use ilmenite_plan::Privilege;
use ilmenite_session::backup_error::transfer_error;
use ilmenite_session::journal::SavedSession;
use ilmenite_session::{NodeServices, SessionContext};
use serde::{Deserialize, Serialize};

use super::load::LoadedRestore;
use super::prepare::prepare;
use super::request::{RestorePoint, RestoreRequest};

pub(crate) struct RestoreJob(pub Weak<NodeServices>);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RestoreState {
    Loading(Box<SubmittedRestore>),
    Publishing(Box<LoadedRestore>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SubmittedRestore {
    pub(super) session: SavedSession,
    pub(super) request: RestoreRequest,
}

impl RestoreJob {
    fn engine(&self) -> Result<Arc<NodeServices>> {
        self.0.upgrade().ok_or_else(Error::query_interrupted)
    }
}

impl JobKind for RestoreJob {
    type State = RestoreState;

    fn name(&self) -> &'static str {
        "restore"
    }

    fn describe(&self, state: &RestoreState) -> JobDescription {
        JobDescription {
            target: match state {
                RestoreState::Loading(submitted) => Some(submitted.request.target()),
                RestoreState::Publishing(_) => None,
            },
            table: None,
            privilege: Privilege::RestoreAdmin.as_str().into(),
        }
    }

    async fn step(&self, context: &mut JobContext, state: &mut RestoreState) -> Result<StepOutcome> {
        let mut ctx = SessionContext::internal(&self.engine()?);
        ctx.renew_statement(context.query.as_str().into());
        let statement = ctx.statement.clone();
        let outcome = {
            let mut work = pin!(advance(&mut ctx, context, state));
            tokio::select! {
                biased;
                outcome = &mut work => outcome,
                () = context.stop.cancelled() => {
                    statement.stop(StopReason::ClientGone);
                    work.await
                }
            }
        };
        let warnings = ctx.warnings.kept().iter().map(|warning| JobWarning {
            code: warning.code,
            message: warning.message.clone(),
        });
        context.warnings.extend(warnings);
        outcome
    }

    async fn revert(&self, context: &JobContext, _: &RestoreState) -> Result<RevertOutcome> {
        delete_tables(&*self.engine()?, context).await?;
        Ok(RevertOutcome::Reverted)
    }
}

async fn advance(
    ctx: &mut SessionContext,
    context: &JobContext,
    state: &mut RestoreState,
) -> Result<StepOutcome> {
    let SubmittedRestore { session, request } = match state {
        RestoreState::Loading(submitted) => &**submitted,
        // This needs no account, because the restored settings may replace the submitter's.
        RestoreState::Publishing(loaded) => {
            loaded.finish(ctx).await?;
            return Ok(StepOutcome::Done(serde_json::json!(loaded.summary)));
        }
    };
    session.restore(ctx)?;
    session.log_in(ctx)?;
    ctx.check(Privilege::RestoreAdmin, "", "")?;
    let resumed_id = resumed_id(&ctx.engine, context, request).await?;
    let prepared = Box::pin(prepare(ctx, request)).await?;
    let first_id = match resumed_id {
        Some(id) => id,
        None => {
            let count = prepared.source.id_count(&prepared.manifest);
            ctx.claim_tables(count, Some(context.job.id)).await?.ids.start
        }
    };
    let (mut publication, loaded) =
        Box::pin(prepared.load(ctx, request, &context.task_key, first_id)).await?;
    publication.settings.session = None;
    // The restore's own events report the outcome.
    publication.settings.announces = false;
    *state = RestoreState::Publishing(Box::new(loaded));
    Ok(StepOutcome::Submit(Box::new(publication)))
}

/// Returns the first table id of an earlier attempt that can be continued. Deletes the work of any other attempt.
async fn resumed_id(
    engine: &NodeServices,
    context: &JobContext,
    request: &RestoreRequest,
) -> Result<Option<i64>> {
    let refused = |error: BackupError| transfer_error(Transfer::Restore, error);
    let node = &engine.node;
    let earlier = node.tasks.get_by_key(&context.task_key).await;
    match (earlier.map_err(|error| refused(error.into()))?, request.point) {
        (Some(status), RestorePoint::Backup(_)) => {
            return Ok(Some(
                Backups::restored_ids(&status.task)
                    .map_err(refused)?
                    .all_new()
                    .start,
            ));
        }
        (Some(status), RestorePoint::Until(_)) => {
            let discarded =
                node.backups
                    .discard(&node.tasks, status.task.id, &context.job.term, &context.stop);
            discarded.await.map_err(refused)?;
        }
        (None, _) => {}
    }
    delete_tables(engine, context).await?;
    Ok(None)
}

async fn delete_tables(engine: &NodeServices, context: &JobContext) -> Result<()> {
    let all = engine.catalog.private_tables().await?.into_iter();
    let own = Vec::from_iter(
        all.filter(|table| table.job == Some(context.job.id))
            .map(|table| table.id),
    );
    if !own.is_empty() {
        engine.catalog.delete_private_tables(own).await?;
    }
    Ok(())
}
