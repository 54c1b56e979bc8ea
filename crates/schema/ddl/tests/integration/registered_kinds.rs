//! Tests how the driver ends the jobs of registered kinds.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_alter::{JobDescription, JobId, JobSettings};
use ilmenite_ddl::JobState;
use ilmenite_error::Result;
use ilmenite_job::{JobContext, JobKind, RevertOutcome, StepOutcome, registered_job};
use tokio::sync::Semaphore;

use crate::common::*;

/// A kind whose step waits for a permit. Its state is whether its work has already taken effect.
struct Waiting(Semaphore);

impl JobKind for Waiting {
    type State = bool;

    fn name(&self) -> &'static str {
        "waiting"
    }

    fn describe(&self, _: &bool) -> JobDescription {
        JobDescription::default()
    }

    async fn step(&self, context: &mut JobContext, _: &mut bool) -> Result<StepOutcome> {
        drop(context.stop.run_until_cancelled(self.0.acquire()).await);
        Ok(StepOutcome::Done("result".into()))
    }

    async fn revert(&self, _: &JobContext, has_effect: &bool) -> Result<RevertOutcome> {
        if !has_effect {
            return Ok(RevertOutcome::Reverted);
        }
        self.0.add_permits(1);
        Ok(RevertOutcome::TooLate)
    }
}

async fn submit(node: &Node, has_effect: bool) -> JobId {
    let kind = Arc::new(Waiting(Semaphore::new(0)));
    let job = registered_job(&*kind, &has_effect, String::new(), "none".into()).unwrap();
    node.ddl.set_kinds(vec![kind]);
    node.submit(job, JobSettings::default()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn job_that_is_cancelled_too_late_succeeds() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    let id = submit(&node, true).await;
    assert!(node.ddl.cancel(&[id]).await[0].1.is_ok());
    node.wait(id).await.unwrap();
    let job = node.ddl.job_details(id).await.unwrap().unwrap();
    assert_eq!((job.state, &job.error), (JobState::Synced, &None));
    assert_eq!(job.statement.registered().unwrap().result, "result");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_that_is_paused_too_long_is_reverted() {
    let dir = data_directory();
    let options = Options {
        pause_hold: Duration::from_millis(50),
        ..Default::default()
    };
    let node = Node::open_with(dir.path(), options).await;
    let id = submit(&node, false).await;
    assert!(node.ddl.pause(&[id]).await[0].1.is_ok());
    let error = node.wait(id).await.unwrap_err();
    assert!(error.to_string().contains("had been paused"), "{error}");
    assert_eq!(
        node.ddl.job_details(id).await.unwrap().unwrap().state,
        JobState::RollbackDone
    );
    node.stop().await;
}
