//! Tests `ilmenite_ddl_history_days` on the old jobs of an archived data directory.

use std::time::Duration;

use super::{OF_0_1_0, PAUSED};
use crate::support::upgrade::unpack;
use crate::support::{Server, job, run, value, within};

#[tokio::test(flavor = "multi_thread")]
async fn old_jobs_are_deleted_once_a_retention_is_set() {
    let mut server = Server::stopped(None, &[]);
    unpack(OF_0_1_0, server.dir());
    server.restart().await;
    let conn = &mut server.connect().await;
    assert_eq!(
        value(conn, "SELECT @@global.ilmenite_ddl_history_days").await,
        "0"
    );
    run(conn, "CREATE TABLE recent (a INT)").await;
    let is_old = |job: &job::Job| job.id < PAUSED;
    assert!(job::jobs(conn, 100).await.iter().any(is_old));
    run(conn, "SET GLOBAL ilmenite_ddl_history_days = 1").await;
    within(60, "deleting the old jobs", async {
        while job::jobs(conn, 100).await.iter().any(is_old) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    let left = job::jobs(conn, 100).await;
    assert!(left.iter().any(|job| job.table == "recent"), "{left:?}");
    assert!(left.iter().any(|job| job.id == PAUSED), "{left:?}");
}
