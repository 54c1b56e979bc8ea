//! Tests index builds that shuffle their entries directly between nodes.

use super::*;

/// Entries that fit in memory are shuffled between nodes. Object storage is used only to redo the ranges of a
/// node that is killed.
#[tokio::test(flavor = "multi_thread")]
async fn small_builds_shuffle_in_memory_and_redo_the_ranges_of_a_killed_node() {
    within(600, "the builds", async {
        let mut cluster = Cluster::start(3, &["--region-bytes", "4194304"], &[]).await;
        let mut conn = cluster.nodes[0].connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b INT, c TEXT)").await;
        for from in (0..20_000).step_by(1000) {
            let row = |a| format!("({a}, {}, REPEAT('x', 4000))", a * 7919 % 20_011);
            let rows: Vec<String> = (from..from + 1000).map(row).collect();
            run(&mut conn, &format!("INSERT INTO t VALUES {}", rows.join(", "))).await;
        }
        let unique = "ALTER TABLE t ADD UNIQUE INDEX u (b)";
        let deadline = Instant::now() + Duration::from_secs(300);
        // The planner estimates that the index fits in memory once the store has reported its region sizes. On a
        // busy machine, the estimate can also time out, and the build then uses sorted runs.
        let job = loop {
            let plan = format!("{:?}", rows(&mut conn, &format!("EXPLAIN {unique}")).await);
            if plan.contains("fit in the memory of 3 nodes") {
                run(&mut conn, unique).await;
                let id = job::newest(&mut conn).await.id;
                let job = format!("FROM information_schema.ddl_jobs WHERE JOB_ID = {id}");
                if crate::support::number(&mut conn, &format!("SELECT COUNT(EST_ROWS) {job}")).await == 1 {
                    break job;
                }
                run(&mut conn, "ALTER TABLE t DROP INDEX u").await;
            }
            assert!(Instant::now() < deadline, "{plan}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        };
        let objects = format!("SELECT OBJECTS {job}");
        assert_eq!(crate::support::number(&mut conn, &objects).await, 0);
        let refused = crate::support::error(&mut conn, "ALTER TABLE t ADD UNIQUE INDEX same (c(9))").await;
        assert_eq!(refused.code, 1062, "{refused}");

        let hold = Hold::at(INGEST, &cluster.nodes);
        run(&mut conn, "SET ilmenite_ddl_async = ON").await;
        let id = rows(&mut conn, "ALTER TABLE t ADD INDEX i (b)")
            .await
            .remove(0)
            .remove(0);
        hold.wait_for_nodes(3).await;
        cluster.nodes[2].kill();
        drop(hold);
        run(&mut conn, &format!("ADMIN WAIT FOR DDL JOBS {id}")).await;
        let objects = format!("SELECT OBJECTS FROM information_schema.ddl_jobs WHERE JOB_ID = {id}");
        assert!(crate::support::number(&mut conn, &objects).await > 0);
        run(&mut conn, "ADMIN CHECK TABLE t").await;
        assert!(cluster.objects().is_empty());
    })
    .await;
}
