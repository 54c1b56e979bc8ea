//! Tests the backfills and reverts that run in several branches.

use mysql_async::Conn;

use crate::backfill::wait_for_blocker;
use crate::support::cluster::{Cluster, lease_arg};
use crate::support::migration_files::{assert_same, contents, control, fill, submit};
use crate::support::{Server, code, job, number, rows, run};

/// Makes each batch slow, so that every session finds an unclaimed branch.
const SLOW_BATCHES: &str = "script::checkpoint::before=sleep(30)";

async fn setup(conn: &mut Conn) {
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, u INT UNIQUE, who BIGINT, KEY (n))",
    )
    .await;
    run(conn, &fill("t (id, n, u)", 1000, "id % 7, id")).await;
    run(conn, "ANALYZE TABLE t").await;
}

async fn slow_down(server: &mut Server) {
    server.kill();
    server.set_failpoints(&[SLOW_BATCHES.to_owned()]);
    server.restart().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_independent_rows_are_changed_by_other_sessions() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    run(conn, "CREATE SEQUENCE s").await;
    // The job's own session runs the first statement.
    let has_used_branches = async |conn: &mut Conn, prefix: &str, assignments: &str| {
        let update = format!("{prefix} UPDATE t SET who = CONNECTION_ID() - @own{assignments}");
        let id = submit(conn, &update, &format!("SET @own = CONNECTION_ID(); {update}")).await;
        assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
        number(conn, "SELECT COUNT(*) FROM t WHERE who <> 0").await > 0
    };
    assert!(has_used_branches(conn, "BATCH LIMIT 50", ", n = n + 1").await);
    assert!(!has_used_branches(conn, "BATCH LIMIT 500", "").await);
    assert!(!has_used_branches(conn, "BATCH LIMIT 50", ", u = u - 1").await);
    assert!(!has_used_branches(conn, "BATCH LIMIT 50", ", n = NEXTVAL(s)").await);
    assert_eq!(number(conn, "SELECT COUNT(*) FROM t WHERE n = id").await, 1000);
    run(conn, "SET tidb_ddl_reorg_worker_cnt = 1").await;
    assert!(!has_used_branches(conn, "BATCH LIMIT 51", "").await);
    run(conn, "SET tidb_ddl_reorg_worker_cnt = DEFAULT").await;
    run(
        conn,
        "CREATE TRIGGER counts AFTER UPDATE ON t FOR EACH ROW SET @rows = @rows + 1",
    )
    .await;
    assert!(!has_used_branches(conn, "BATCH LIMIT 52", "").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_names_the_first_failing_row_and_reverts_all_branches() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    let before = contents(conn).await;
    // Each branch from the middle on fails, and most of them at their first row.
    let failing = "BATCH LIMIT 10 UPDATE t SET n = IF(id < 515, -1, CONCAT('row ', id))";
    let (_, message) = code(conn, failing).await;
    assert!(message.contains("'row 515'"), "{message}");
    assert_same(&contents(conn).await, &before, "a failed backfill");
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_rows_delay_only_their_branches_and_are_changed_once_after_a_crash() {
    let mut server = Server::start().await;
    let (conn, other) = (&mut server.connect().await, &mut server.connect().await);
    setup(conn).await;
    let before = contents(conn).await;
    run(other, "BEGIN; SELECT * FROM t WHERE id IN (10, 510) FOR UPDATE").await;
    let id = submit(conn, "f.sql", "BATCH LIMIT 10 UPDATE t SET n = n + 10").await;
    wait_for_blocker(conn, id).await;
    let changed = "SELECT COUNT(*) FROM t WHERE n = id % 7 + 10";
    let count = number(conn, changed).await;
    assert!((900..1000).contains(&count), "{count}");
    assert_eq!(job::by_id(conn, id).await.row_count, count as u64);
    server.kill();
    server.restart().await;
    let conn = &mut server.connect().await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    assert_eq!(number(conn, changed).await, 1000);
    assert_eq!(job::by_id(conn, id).await.row_count, 1000);
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "the undo");
}

#[tokio::test(flavor = "multi_thread")]
async fn running_branches_show_progress_and_can_be_paused_and_cancelled() {
    let mut server = Server::start().await;
    slow_down(&mut server).await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    let before = contents(conn).await;
    let id = submit(conn, "f.sql", "BATCH LIMIT 2 UPDATE t SET n = n + 10").await;
    let changed = "SELECT COUNT(*) FROM t WHERE n = id % 7 + 10";
    let mut paused_at = 0;
    for _ in 0..2 {
        job::wait_for(conn, id, 120, "progress", |job| job.row_count > paused_at + 30).await;
        assert_eq!(control(conn, "PAUSE", id).await, "successful");
        paused_at = job::wait_for(conn, id, 120, "the pause", |job| job.state == "paused")
            .await
            .row_count;
        assert_eq!(number(conn, changed).await as u64, paused_at);
        assert_eq!(control(conn, "RESUME", id).await, "successful");
    }
    job::wait_for(conn, id, 120, "progress", |job| job.row_count > paused_at).await;
    assert_eq!(control(conn, "CANCEL", id).await, "successful");
    let outcome = control(conn, "WAIT FOR", id).await;
    assert_same(&contents(conn).await, &before, &outcome);
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_of_all_branches_and_statements_are_merged() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    setup(conn).await;
    let before = contents(conn).await;
    let text =
        "BATCH LIMIT 10 UPDATE t SET n = n + 10; BATCH LIMIT 30 UPDATE t SET n = n + 10 WHERE id > 300";
    let id = submit(conn, "f.sql", text).await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    run(conn, "UPDATE t SET n = -1 WHERE id IN (7, 350, 700, 994)").await;
    let outcome = control(conn, "UNDO", id).await;
    assert!(outcome.contains("rows that are not restored: 4."), "{outcome}");
    let listed = "SELECT CONCAT_WS(' ', HANDLES, OLD_VALUES, NEW_VALUES) FROM information_schema.ddl_conflicts ORDER BY 1";
    assert_eq!(
        rows(conn, listed).await.concat(),
        ["350 n=0 n=20", "7 n=0 n=10", "700 n=0 n=20", "994 n=0 n=20"]
    );
    run(conn, "UPDATE t SET n = 0 WHERE n = -1").await;
    assert_eq!(control(conn, "UNDO", id).await, "successful");
    assert_same(&contents(conn).await, &before, "the second undo");
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_run_on_all_nodes_and_outlive_any_of_them() {
    let mut cluster = Cluster::start(2, &[], &[&lease_arg()]).await;
    for node in &mut cluster.nodes {
        slow_down(node).await;
    }
    setup(&mut cluster.nodes[0].connect().await).await;
    for kills_owner in [false, true] {
        let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
        let killed = if kills_owner { owner } else { 1 - owner };
        let conn = &mut cluster.nodes[1 - killed].connect().await;
        let before = contents(conn).await;
        run(conn, "SET ilmenite_ddl_async = ON").await;
        let id = number(conn, "BATCH LIMIT 5 UPDATE t SET n = n + 10, who = @@port").await;
        run(conn, "SET ilmenite_ddl_async = OFF").await;
        let both_nodes = async {
            while number(conn, "SELECT COUNT(DISTINCT who) FROM t").await < 2 {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        };
        crate::support::within(120, "batches of both nodes", both_nodes).await;
        cluster.nodes[killed].kill();
        assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
        assert_eq!(
            number(conn, "SELECT COUNT(*) FROM t WHERE n = id % 7 + 10").await,
            1000
        );
        cluster.nodes[killed].restart().await;
        assert_eq!(control(conn, "UNDO", id).await, "successful");
        assert_same(&contents(conn).await, &before, "the undo");
    }
}

/// Runs `change` while a file's backfill adds 10 to `n`, and returns the file's outcome.
async fn outcome_despite(conn: &mut Conn, workers: u32, change: &str) -> String {
    run(
        conn,
        "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, r INT NOT NULL, n INT, m INT)",
    )
    .await;
    run(conn, &fill("t", 400, "401 - id, 0, 0")).await;
    run(
        conn,
        &format!("ANALYZE TABLE t; SET tidb_ddl_reorg_worker_cnt = {workers}"),
    )
    .await;
    let text = format!("BATCH LIMIT {} UPDATE t SET n = n + 10", 8 / workers.min(2));
    let id = submit(conn, &format!("{workers} {change}"), &text).await;
    job::wait_for(conn, id, 120, "progress", |job| job.row_count > 0).await;
    run(conn, change).await;
    job::wait_for(conn, id, 120, "the end", |job| {
        job.is_over() || job.row_count > 400
    })
    .await;
    assert!(job::by_id(conn, id).await.row_count <= 400, "{change}");
    control(conn, "WAIT FOR", id).await
}

#[tokio::test(flavor = "multi_thread")]
async fn file_changes_each_row_once_or_fails_if_another_client_alters_its_table() {
    let mut server = Server::start().await;
    slow_down(&mut server).await;
    let conn = &mut server.connect().await;
    for workers in [1, 4] {
        for change in [
            "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (r)",
            "ALTER TABLE t MODIFY id VARCHAR(20) NOT NULL",
            "ALTER TABLE t DROP PRIMARY KEY",
        ] {
            assert_eq!(
                outcome_despite(conn, workers, change).await,
                "successful",
                "{change}"
            );
            assert_eq!(rows(conn, "SELECT DISTINCT n FROM t").await, [["10"]], "{change}");
        }
        let swap = "ALTER TABLE t RENAME COLUMN n TO old, RENAME COLUMN m TO n";
        let outcome = outcome_despite(conn, workers, swap).await;
        // On a slow machine, the backfill can end first.
        let is_applied = outcome == "successful";
        assert!(
            is_applied || outcome.contains("has replaced test.t.n"),
            "{outcome}"
        );
        let old = if is_applied { "10" } else { "0" };
        assert_eq!(
            rows(conn, "SELECT DISTINCT old, n FROM t").await,
            [[old, "0"]],
            "{outcome}"
        );
    }
}
