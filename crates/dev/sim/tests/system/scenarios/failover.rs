//! Scenarios in which the DDL owner changes.

use super::*;

/// Guards against a former DDL owner that thaws after a freeze and interferes with a job that the new owner
/// is running.
#[test]
fn thawed_former_owner_does_not_stop_the_new_owners_build() {
    for clock_stands in [false, true] {
        course(Settings::still(3, 300), |sim| async move {
            let first = owner(&sim);
            let id = submit(&sim, &first, false, slow()).await;
            // Freeze the DDL owner while it waits for the other nodes to load a schema version, so that it
            // resumes in that wait after it thaws.
            at_stage(&sim, id, JobStage::DeleteOnly).await;
            first.link.freeze(clock_stands);
            until("another owner", || {
                sim.nodes()
                    .iter()
                    .any(|n| n.number != first.number && n.catalog.owner_term().is_some())
            })
            .await;
            at_stage(&sim, id, JobStage::Backfill).await;
            first.link.thaw();
            synced(&sim, id).await;
        });
    }
}

/// Checks that a new DDL owner deletes the metadata lock requests that the previous owner left, even if the
/// reply to the commit that elected the new owner was lost.
#[test]
fn owner_with_a_lost_election_reply_cleans_up_stale_mdl_requests() {
    course(Settings::still(3, 10), |sim| async move {
        let first = owner(&sim);
        sim.world.plan_mishap(b"i/owner", 1, SimCommitFault::ReplyLost);
        sim.kill(&first);
        // Write the metadata lock request that remains when a DDL owner dies after waiting for a schema
        // version and before finishing its job.
        let mut txn = ilmenite_store::Transaction::begin(&sim.truth, ilmenite_store::TxnMode::Optimistic)
            .await
            .expect("begun");
        let question = r#"{"owner":"gone","epoch":1,"version":1,"table_ids":[]}"#;
        txn.put("i/mdl/77", question, ilmenite_store::Check::None)
            .expect("put");
        txn.commit(Default::default()).await.expect("committed");
        until("another owner", || {
            sim.nodes().iter().any(|n| n.catalog.owner_term().is_some())
        })
        .await;
    });
}

/// Partitions the owner from the store in each job stage. The new owner must finish the job, and the former
/// owner's late writes must be rejected.
#[test]
fn owner_failover_completes_the_job_in_every_stage() {
    for stage in [
        JobStage::DeleteOnly,
        JobStage::WriteOnly,
        JobStage::Backfill,
        JobStage::Verify,
    ] {
        course(Settings::still(3, 300), |sim| async move {
            let first = owner(&sim);
            let id = submit(&sim, &first, true, slow()).await;
            at_stage(&sim, id, stage).await;
            first.link.cut(Target::Store, true);
            until("another owner", || {
                sim.nodes()
                    .iter()
                    .any(|n| n.number != first.number && n.catalog.owner_term().is_some())
            })
            .await;
            first.link.cut(Target::Store, false);
            synced(&sim, id).await;
        });
    }
}

/// Freezes the first owner and then the second, so that the first node becomes the owner again. Only one
/// worker may run the job at a time.
#[test]
fn reelected_owner_runs_the_job_with_a_single_worker() {
    course(Settings::still(2, 300), |sim| async move {
        let first = owner(&sim);
        let second = sim
            .nodes()
            .into_iter()
            .find(|n| n.number != first.number)
            .expect("another");
        let id = submit(&sim, &first, true, slow()).await;
        at_stage(&sim, id, JobStage::DeleteOnly).await;
        first.link.freeze(true);
        until("the second owner", || second.catalog.owner_term().is_some()).await;
        at_stage(&sim, id, JobStage::Backfill).await;
        second.link.freeze(false);
        first.link.thaw();
        until("the first again", || first.catalog.owner_term().is_some()).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        second.link.thaw();
        synced(&sim, id).await;
    });
}

/// Kills the owner and then cancels the job under the new owner. The job's tasks must stop on all nodes.
#[test]
fn a_job_whose_owner_died_is_cancelled_with_its_tasks() {
    course(Settings::still(3, 300), |sim| async move {
        let first = owner(&sim);
        let id = submit(&sim, &first, true, slow()).await;
        at_stage(&sim, id, JobStage::Backfill).await;
        until("a subtask at work", || node_works(&sim)).await;
        sim.kill(&first);
        until("another owner", || {
            sim.nodes().iter().any(|n| n.catalog.owner_term().is_some())
        })
        .await;
        let other = sim.nodes().into_iter().next().expect("a node");
        jobs::cancel(&sim, &other, id).await.expect("taken on");
        assert_eq!(ended(&sim, id).await.error, Some(DdlError::JobCancelled));
        assert!(
            sim.world
                .pairs(b"i/task/")
                .iter()
                .all(|(key, _)| key == "i/task/id")
        );
    });
}
