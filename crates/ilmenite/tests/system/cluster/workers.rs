//! Tests `ilmenite worker`: processes that join a cluster, run its subtasks, and leave or die at any time.

use ilmenite_testkit::data_directory;

use super::*;
use crate::support::cluster::StoreProcess;
use crate::support::http::{self, ConsoleClient};
use crate::support::s3::S3;
use crate::support::{binary, output, value};

/// A lease that outlasts every test, so that a test which waits for the lease fails.
const ENDLESS_LEASE: &str = "--node-lease-ms=600000";
const BACKLOG: &str = "ilmenite_task_backlog_subtasks";

/// Starts a cluster with one SQL node, whose tasks run on the nodes of the service scope `builds`.
async fn cluster_for_workers() -> (Cluster, Conn) {
    let cluster = Cluster::start(1, &[], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    run(&mut conn, "SET GLOBAL ilmenite_task_service_scope = 'builds'").await;
    run(&mut conn, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    (cluster, conn)
}

async fn start_worker(cluster: &Cluster, more_args: &[&str]) -> Server {
    let args = [&["--service-scope", "builds", "--slots", "1"], more_args].concat();
    Server::worker(cluster.store.url(), &args).await
}

/// Returns the ids of the nodes that are ingesting index entries.
async fn ingesting_nodes(conn: &mut Conn) -> Vec<String> {
    let sql = "SELECT NODE FROM information_schema.ddl_subtasks \
               WHERE STEP = 'write&ingest' AND STATE = 'running'";
    rows(conn, sql).await.concat()
}

/// Waits until one of `workers` ingests index entries, and returns its position.
async fn wait_for_ingest(conn: &mut Conn, workers: &[Server]) -> usize {
    let deadline = Instant::now() + Duration::from_secs(300);
    loop {
        let ingesting = ingesting_nodes(conn).await;
        for (at, worker) in workers.iter().enumerate() {
            if ingesting.contains(&worker.node_id().await) {
                return at;
            }
        }
        let job = job::newest(conn).await;
        assert!(
            !job.is_over() && Instant::now() < deadline,
            "no worker ingests: {job:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_under_load_survives_workers_that_join_stop_and_die() {
    within(900, "the build", async {
        let (cluster, mut conn) = cluster_for_workers().await;
        let (server, conn, count) = (&cluster.nodes[0], &mut conn, by_tier(3000, 20_000));
        create(conn, count).await;
        let mut load = WriteWorkload::new(3, count, seed());
        load.start_on(cluster.opts()).await;
        // The write limit keeps the ingest running until the test lifts it.
        run(conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 100").await;
        run(conn, "SET GLOBAL ilmenite_ddl_shuffle = OFF").await;
        run(conn, "SET ilmenite_ddl_async = ON").await;
        let alter = "ALTER TABLE w ADD UNIQUE INDEX u_u (u), ADD INDEX i_k (k), ADD INDEX i_c (c, s)";
        let id = rows(conn, alter).await.remove(0).remove(0);

        // No worker is up, so the build waits and reports its backlog.
        wait_until(120, "a backlog", || async { server.metric(BACKLOG).await > 0.0 }).await;
        let mut first = start_worker(&cluster, &[ENDLESS_LEASE]).await;
        wait_for_ingest(conn, std::slice::from_ref(&first)).await;
        assert!(first.succeeded_subtasks().await > 0, "it has read the table");
        assert!(!cluster.objects().is_empty());

        let lease = lease_arg();
        let mut others = vec![
            start_worker(&cluster, &[&lease]).await,
            start_worker(&cluster, &[&lease]).await,
        ];
        let first_id = first.node_id().await;
        first.signal("TERM");
        assert_eq!(first.exit(60).await.code(), Some(0));
        assert!(
            !ingesting_nodes(conn).await.contains(&first_id),
            "it has handed its subtask back"
        );

        let victim = wait_for_ingest(conn, &others).await;
        others.remove(victim).kill();
        run(conn, &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0")).await;
        let jobs = job::wait_for_all(conn, 300).await;
        assert_eq!(jobs[0].state, "synced", "{:?}", jobs[0]);

        assert!(others[0].succeeded_subtasks().await > 0);
        assert_eq!(server.metric("ilmenite_task_subtasks_ended_total").await, 0.0);
        load.stop().await;
        load.settle(conn).await;
        load.verify(conn).await;
        admin_check(conn, TABLE).await;
        wait_until(60, "no objects", || async { cluster.objects().is_empty() }).await;
        wait_until(60, "no backlog", || async { server.metric(BACKLOG).await == 0.0 }).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_runs_imports_validation_backups_restores_and_exports() {
    within(600, "the jobs", async {
        let (cluster, mut conn) = cluster_for_workers().await;
        let (conn, s3) = (&mut conn, S3::start(&[]).await);
        let worker = start_worker(&cluster, &[]).await;
        let lines: Vec<String> = (1..=2000).map(|id| format!("{id},{}\n", id * 7 % 2003)).collect();
        std::fs::write(s3.bucket_dir().join("t.csv"), lines.concat()).expect("the bucket is writable");
        run(conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
        // Only full verification needs a second task, so without it the worker must run the import itself.
        run(conn, "SET GLOBAL ilmenite_ddl_verify = 'sort'").await;
        let (file, backup, export) = (s3.uri_below("t.csv"), s3.uri_below("b"), s3.uri_below("e"));
        for statement in [
            format!("IMPORT INTO t FROM '{file}'"),
            "ALTER TABLE t ADD UNIQUE INDEX u (a)".to_owned(),
            "ALTER TABLE t ADD CONSTRAINT positive CHECK (a > 0)".to_owned(),
            format!("BACKUP TABLE test.t TO '{backup}'"),
            format!("RESTORE TABLE test.t TO test.copy FROM '{backup}'"),
            format!("EXPORT TABLE copy TO '{export}'"),
        ] {
            let before = worker.succeeded_subtasks().await;
            run(conn, &statement).await;
            assert!(worker.succeeded_subtasks().await > before, "{statement}");
            assert_eq!(cluster.nodes[0].succeeded_subtasks().await, 0, "{statement}");
        }
        assert_eq!(
            value(conn, "SELECT COUNT(*) FROM copy FORCE INDEX (u)").await,
            "2000"
        );
        admin_check(conn, "copy").await;

        // Without object storage, the sort must stay on the SQL node although that node is not in the scope.
        run(conn, "SET GLOBAL tidb_cloud_storage_uri = ''").await;
        run(conn, "ALTER TABLE t ADD INDEX i (a, id)").await;
        assert!(cluster.nodes[0].succeeded_subtasks().await > 0);
        let comments = job::newest(conn).await.comments;
        assert!(comments.contains("the sort ignores the scope"), "{comments}");
        admin_check(conn, "t").await;
    })
    .await;
}

/// Only a table of 256 MiB is distributed, so this test belongs to the long tier. In the fast tier, the
/// `sql-tests` crate tests the same on a store that exaggerates its sizes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: writes a table of 300 MB"]
async fn long_tier_a_worker_analyzes_a_large_table() {
    within(600, "the analysis", async {
        let (cluster, mut conn) = cluster_for_workers().await;
        let (conn, worker) = (&mut conn, start_worker(&cluster, &[]).await);
        run(conn, "CREATE TABLE t (id INT PRIMARY KEY, filler LONGBLOB)").await;
        for id in 0..300 {
            run(
                conn,
                &format!("INSERT INTO t VALUES ({id}, REPEAT('x', 1000000))"),
            )
            .await;
        }
        // The table is analyzed locally until the store has reported its size.
        while worker.succeeded_subtasks().await == 0 {
            run(conn, "DROP STATS t").await;
            run(conn, "ANALYZE TABLE t").await;
        }
        assert_eq!(cluster.nodes[0].succeeded_subtasks().await, 0);
        assert_eq!(
            rows(conn, "SHOW STATS_META WHERE Table_name = 't'").await.len(),
            1
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_worker_delays_no_statement() {
    within(300, "the statements", async {
        let cluster = Cluster::start(1, &[], &[]).await;
        let conn = &mut cluster.nodes[0].connect().await;
        let worker = start_worker(&cluster, &[ENDLESS_LEASE]).await;
        worker.signal("STOP");
        let nodes = "SELECT ROLE, TYPE, IS_OWNER FROM information_schema.cluster_info ORDER BY ROLE";
        let both = [["sql", "tidb", "YES"], ["worker", "worker", "NO"]];
        assert_eq!(rows(conn, nodes).await, both);
        run(conn, "CREATE TABLE t (a INT PRIMARY KEY)").await;
        run(conn, "INSERT INTO t VALUES (1)").await;
        run(conn, "ALTER TABLE t ADD COLUMN b INT").await;
        run(conn, "SET GLOBAL ilmenite_ddl_memory_budget = 100000000").await;
        assert_eq!(conn.get_warnings(), 0, "every SQL node has confirmed the change");
        let instances = "SELECT COUNT(DISTINCT INSTANCE) FROM information_schema.cluster_processlist";
        assert_eq!(value(conn, instances).await, "1");
        let console = ConsoleClient::login(cluster.nodes[0].status_address(), "root", "").await;
        assert!(console.get("/nodes").await.body.contains("<td>Worker</td>"));
        assert_eq!(
            rows(conn, nodes).await,
            both,
            "the worker's lease has not expired"
        );

        worker.signal("CONT");
        wait_until(60, "the worker follows the variable", || async {
            worker.metric("ilmenite_sort_memory_limit_bytes").await == 100_000_000.0
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_serves_only_monitoring_routes_and_leaves_when_idle() {
    within(300, "the workers", async {
        let (cluster, mut conn) = cluster_for_workers().await;
        let mut resident = Server::worker(cluster.store.url(), &[]).await;
        wait_until(60, "readiness", || async {
            let answer = http::request(resident.status_address(), "GET /readyz", &[], "").await;
            answer.status == 200
        })
        .await;
        assert_eq!(resident.get("/healthz").await, "ok\n");
        for path in ["/", "/api/v1/jobs"] {
            let answer = http::request(resident.status_address(), &format!("GET {path}"), &[], "").await;
            assert_eq!(answer.status, 404, "{path}");
        }

        // The resident worker is not in the scope, so only the visitors can run the build. As an autoscaler
        // would, the test starts one whenever there is a backlog.
        create(&mut conn, 500).await;
        run(&mut conn, "SET ilmenite_ddl_async = ON").await;
        run(&mut conn, "ALTER TABLE w ADD INDEX i_k (k)").await;
        while !job::newest(&mut conn).await.is_over() {
            if cluster.nodes[0].metric(BACKLOG).await > 0.0 {
                let mut visitor = start_worker(&cluster, &["--exit-when-idle", "1"]).await;
                assert_eq!(visitor.exit(120).await.code(), Some(0));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(job::newest(&mut conn).await.state, "synced");
        assert_eq!(
            resident.succeeded_subtasks().await + cluster.nodes[0].succeeded_subtasks().await,
            0
        );
        resident.stop().await;
        let nodes = "SELECT COUNT(*) FROM information_schema.cluster_info";
        assert_eq!(value(&mut conn, nodes).await, "1");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_refuses_an_embedded_or_empty_store() {
    let (store, dir) = (StoreProcess::start(&[]).await, data_directory());
    let url = store.url();
    for (args, code, message) in [
        (&[][..], 2, "needs --store"),
        (&["--store", "data"], 2, "needs a shared store"),
        (&["--store", &url, "--slots", "0"], 2, "at least 1"),
        (&["--store", &url, "--exit-when-idle", "soon"], 2, "whole number"),
        (&["--store", &url], 1, "no server has initialized it"),
    ] {
        let mut command = binary();
        command.arg("worker").args(args).env("TMPDIR", dir.path());
        command.current_dir(dir.path());
        let (status, text) = output(command, 60).await;
        assert!(
            status == Some(code) && text.contains(message),
            "{args:?}: {status:?}: {text}"
        );
    }
    assert!(!dir.path().join("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_say_that_they_wait_for_a_worker() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(
        conn,
        "CREATE TABLE t (a INT PRIMARY KEY); INSERT INTO t VALUES (1); CREATE TABLE u LIKE t",
    )
    .await;
    let (uri, port) = (server.objects_uri(), server.address().port().to_string());
    run(conn, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}/sort'")).await;
    run(conn, "SET GLOBAL ilmenite_task_service_scope = 'builds'").await;
    let printed = server.dir().join("printed");
    for args in [
        format!("backup {uri}/backup --table test.t"),
        format!("restore {uri}/backup --table test.t --as test.copy"),
        format!("export {uri}/export --table test.t"),
        format!("import test.u {uri}/export/*.csv"),
    ] {
        run(conn, "SET GLOBAL tidb_service_scope = ''").await;
        let stderr = std::fs::File::create(&printed).expect("a file");
        let mut command = tokio::process::Command::from(binary());
        command
            .args(args.split(' '))
            .args(["--port", &port])
            .stderr(stderr);
        let mut client = command.kill_on_drop(true).spawn().expect("starts");
        crate::support::wait_until(60, &args, || async {
            std::fs::read_to_string(&printed)
                .is_ok_and(|text| text.contains("waiting for a node with service scope builds"))
        })
        .await;
        run(conn, "SET GLOBAL tidb_service_scope = 'builds'").await;
        assert!(
            within(60, &args, client.wait()).await.expect("ends").success(),
            "{args}"
        );
    }
}
