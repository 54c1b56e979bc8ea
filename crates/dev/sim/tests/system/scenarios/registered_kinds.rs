//! Disturbs a job of a registered kind in each of its steps. It must submit its schema change at most once, and succeed
//! exactly if that change does.

use ilmenite_alter::{JobDescription, JobRequest, JobSettings};
use ilmenite_error::Result;
use ilmenite_job::{JobContext, JobKind, RevertOutcome, StepOutcome, registered_job};

use super::*;

/// A kind that works for a second and then submits an index build, as a restore submits its tables. Its state is
/// whether it has submitted the build.
struct Builder;

impl JobKind for Builder {
    type State = bool;

    fn name(&self) -> &'static str {
        "builder"
    }

    fn describe(&self, _: &bool) -> JobDescription {
        JobDescription::default()
    }

    async fn step(&self, context: &mut JobContext, has_submitted: &mut bool) -> Result<StepOutcome> {
        context
            .stop
            .run_until_cancelled(tokio::time::sleep(Duration::from_secs(1)))
            .await;
        Ok(match std::mem::replace(has_submitted, true) {
            true => StepOutcome::Done(serde_json::Value::Null),
            false => StepOutcome::Submit(Box::new(JobRequest {
                statement: add_index("i", true),
                query: String::new(),
                settings: slow(),
            })),
        })
    }

    async fn revert(&self, _: &JobContext, _: &bool) -> Result<RevertOutcome> {
        Ok(RevertOutcome::Reverted)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Moment {
    FirstStep,
    ChildRuns,
    LastStep,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Disturbance {
    Kill,
    Stop,
    Freeze,
    Commits(SimCommitFault),
    Pause,
    Cancel,
}

async fn disturb(sim: &Arc<Sim>, id: i64, disturbance: Disturbance) {
    let node = owner(sim);
    match disturbance {
        Disturbance::Kill => sim.kill(&node),
        Disturbance::Stop => sim.stop(&node).await,
        Disturbance::Freeze => {
            node.link.freeze(true);
            tokio::time::sleep(sim.settings.node.lease * 2).await;
            node.link.thaw();
        }
        Disturbance::Commits(fault) => sim.world.plan_mishap(b"i/ddl/job/", 2, fault),
        Disturbance::Pause => {
            node.ddl.pause(&[id]).await.remove(0).1.expect("pausing");
            let is_paused = || live_jobs(sim).iter().all(|job| job.state == JobState::Paused);
            until("the pause", is_paused).await;
            node.ddl.resume(&[id]).await.remove(0).1.expect("resumed");
        }
        Disturbance::Cancel => {
            for job in live_jobs(sim) {
                sim.jobs.cancel_asked(job.id, sim.world.log.now_ms());
            }
            jobs::cancel(sim, &node, id).await.expect("cancelling");
        }
    }
}

fn run_disturbed(disturbance: Disturbance) {
    for moment in [Moment::FirstStep, Moment::ChildRuns, Moment::LastStep] {
        course(Settings::still(2, 100), |sim| async move {
            sim.nodes()
                .iter()
                .for_each(|node| node.ddl.set_kinds(vec![Arc::new(Builder)]));
            let statement = registered_job(&Builder, &false, String::new(), String::new()).expect("a job");
            let id = jobs::submit(&sim, &owner(&sim), 0, statement, JobSettings::default(), false).await;
            let id = id.expect("submitted");
            let children =
                |jobs: Vec<Job>| Vec::from_iter(jobs.into_iter().filter(|job| job.parent == Some(id)));
            let has_come = || match moment {
                Moment::FirstStep => true,
                Moment::ChildRuns => children(live_jobs(&sim))
                    .iter()
                    .any(|job| job.stage == JobStage::Backfill),
                Moment::LastStep => !children(finished_jobs(&sim)).is_empty(),
            };
            while !has_come() {
                assert!(sim.world.log.now_ms() < 600_000, "never reached {moment:?}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            disturb(&sim, id, disturbance).await;
            assert!(ilmenite_sim::check::jobs_end(&sim).await);
            let state = ended(&sim, id).await.state;
            let children = Vec::from_iter(children(finished_jobs(&sim)).iter().map(|job| job.state));
            let expected = match (disturbance, moment) {
                (Disturbance::Cancel, Moment::FirstStep) => (JobState::RollbackDone, vec![]),
                (Disturbance::Cancel, Moment::ChildRuns) => {
                    (JobState::RollbackDone, vec![JobState::RollbackDone])
                }
                _ => (JobState::Synced, vec![JobState::Synced]),
            };
            assert_eq!((state, children), expected, "{disturbance:?} at {moment:?}");
            assert!(sim.world.pairs(b"i/ddl/source/").is_empty());
        });
    }
}

#[test]
fn registered_job_survives_its_owner() {
    [Disturbance::Kill, Disturbance::Stop, Disturbance::Freeze]
        .into_iter()
        .for_each(run_disturbed);
}

#[test]
fn registered_job_survives_unknown_commit_outcomes() {
    let late = SimCommitFault::Late(Duration::from_secs(1));
    for fault in [SimCommitFault::Lost, SimCommitFault::ReplyLost, late] {
        run_disturbed(Disturbance::Commits(fault));
    }
}

#[test]
fn registered_job_obeys_commands_together_with_its_child() {
    [Disturbance::Pause, Disturbance::Cancel]
        .into_iter()
        .for_each(run_disturbed);
}
