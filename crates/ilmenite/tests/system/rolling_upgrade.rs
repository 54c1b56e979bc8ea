//! Takes servers from the previous program to the current one and back, while they serve clients, and finalizes the
//! upgrade. The long tier's `rolling-upgrade` slice runs these tests with a real previous executable.

use ilmenite_testkit::data_directory;
use mysql_async::Conn;

use crate::support::Program::{self, Current, Previous};
use crate::support::cluster::StoreProcess;
use crate::support::http::ConsoleClient;
use crate::support::shipping::{archive_uri, wait_for_standby, wait_until_ready};
use crate::support::writers::{Writers, wait_for_commits};
use crate::support::{
    Server, admin_check, code, connect_as, job, number, refused, rows, run, value, wait_until,
};

/// The statements that need the newest cluster version. A change that adds a version replaces them.
const NEW_FEATURES: [&str; 4] = [
    "SET time_zone = '+09:00'; ALTER TABLE plain MODIFY at TIMESTAMP",
    "CREATE TABLE visits (day DATE AS (FROM_UNIXTIME(at) USING TIME ZONE '+09:00')) SELECT 1 AS at",
    "CREATE TABLE spread (a INT) PARTITION BY LINEAR HASH (a) PARTITIONS 3",
    "ALTER TABLE plain ADD CHECK (HOUR(FROM_UNIXTIME(a)) < 18 USING TIME ZONE '+09:00')",
];
const ROWS: i64 = 20_000;

async fn start(store: Option<String>, args: &[&str], program: Program) -> Server {
    let mut server = Server::stopped(store, args);
    server.program = program;
    server.fix_ports();
    server.restart().await;
    server
}

async fn replace(server: &mut Server, program: Program) {
    server.stop().await;
    server.program = program;
    server.restart().await;
}

/// Starts the previous program on a stopped server, and asserts that it exits because the upgrade is finalized.
async fn assert_previous_is_refused(server: &mut Server) {
    server.program = Previous;
    let begin = server.spawn() as usize;
    assert_eq!(server.exit(120).await.code(), Some(1));
    assert!(server.log()[begin..].contains("only supports formats up to"));
}

/// Returns the columns `STATE` and `WAITING_FOR` of ADMIN SHOW UPGRADE.
async fn status(conn: &mut Conn) -> [String; 2] {
    let row = rows(conn, "ADMIN SHOW UPGRADE").await.remove(0);
    [row[0].clone(), row[3].clone()]
}

async fn assert_features_are_refused(conn: &mut Conn) {
    run(conn, "CREATE TABLE IF NOT EXISTS plain (a INT, at DATETIME)").await;
    for sql in NEW_FEATURES {
        let (_, message) = code(conn, sql).await;
        assert!(
            message.ends_with("run ADMIN FINALIZE UPGRADE"),
            "{sql}: {message}"
        );
    }
}

async fn assert_features_work(conn: &mut Conn) {
    assert_eq!(status(conn).await, ["finalized", "NULL"]);
    run(conn, "CREATE TABLE IF NOT EXISTS plain (a INT, at DATETIME)").await;
    for sql in NEW_FEATURES {
        run(conn, sql).await;
    }
}

async fn assert_finalizing_waits_for(conn: &mut Conn, member: &str) {
    let (_, message) = code(conn, "ADMIN FINALIZE UPGRADE").await;
    assert!(message.contains(member), "{member}: {message}");
}

/// Writers, and an index build that lasts until `verify`.
struct Workload {
    writers: Writers,
    build: i64,
    _objects: tempfile::TempDir,
}

impl Workload {
    async fn start(servers: &[Server]) -> Workload {
        let (conn, objects) = (&mut servers[0].connect().await, data_directory());
        let numbers =
            format!("WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {ROWS})");
        for sql in [
            &format!("SET cte_max_recursion_depth = {ROWS}"),
            &format!("CREATE TABLE t (PRIMARY KEY (i)) {numbers} SELECT i, MD5(i) AS pad FROM n"),
            &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", archive_uri(&objects)),
            "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1000",
            "SET ilmenite_ddl_async = ON",
        ] {
            run(conn, sql).await;
        }
        let build = number(conn, "ALTER TABLE t ADD UNIQUE INDEX (pad)").await;
        run(
            conn,
            &format!("ADMIN ALTER DDL JOBS {build} MAX_WRITE_SPEED = 1000"),
        )
        .await;
        run(conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0").await;
        let conn = &mut servers[0].connect().await;
        let addresses = Vec::from_iter(servers.iter().map(Server::address));
        Workload {
            writers: Writers::start(conn, &addresses).await,
            build,
            _objects: objects,
        }
    }

    /// Checks that the current mixture of programs commits writes, and builds a correct index under them.
    async fn check_progress(conn: &mut Conn) {
        wait_for_commits(conn).await;
        run(conn, "ALTER TABLE written ADD INDEX (pad)").await;
        admin_check(conn, "written").await;
        run(conn, "ALTER TABLE written DROP INDEX pad").await;
    }

    async fn verify(self, conn: &mut Conn) {
        let build = self.build;
        assert!(!job::by_id(conn, build).await.is_over());
        run(conn, &format!("ADMIN ALTER DDL JOBS {build} MAX_WRITE_SPEED = 0")).await;
        let job = job::wait_for(conn, build, 300, "finished", |job| job.is_over()).await;
        assert_eq!(job.state, "synced");
        let indexed = number(conn, "SELECT COUNT(*) FROM t FORCE INDEX (pad) WHERE pad > ''").await;
        assert_eq!(indexed, ROWS);
        admin_check(conn, "t").await;
        self.writers.verify(conn).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_upgraded_downgraded_and_finalized_under_load() {
    let archive = data_directory();
    let mut stores = ["--standby=false", "--standby"].map(|role| {
        let mut store = StoreProcess::stopped(&["--ship-to", &archive_uri(&archive), role]);
        store.program = Previous;
        store
    });
    stores[0].restart().await;
    stores[1].spawn();
    let url = format!("{},{}", stores[0].url(), stores[1].address());
    let mut nodes = Vec::new();
    for _ in 0..3 {
        nodes.push(start(Some(url.clone()), &[], Previous).await);
    }
    let mut worker = Server::stopped_worker(url, &[]);
    worker.program = Previous;
    worker.restart().await;
    let workload = Workload::start(&nodes).await;

    for (round, program) in [Current, Previous, Current].into_iter().enumerate() {
        let (leader, standby) = (round % 2, 1 - round % 2);
        for at in [standby, leader] {
            let conn = &mut nodes[0].connect().await;
            if at == leader {
                if program == Current {
                    assert_finalizing_waits_for(conn, "the store").await;
                }
                run(conn, "ADMIN SWITCHOVER").await;
            }
            wait_for_standby(&nodes[0], "following").await;
            stores[at].kill();
            stores[at].program = program;
            let begin = stores[at].log().len();
            stores[at].spawn();
            let has_caught_up = || async { stores[at].log()[begin..].contains("standby: caught up") };
            wait_until(120, "the store follows its leader", has_caught_up).await;
            Workload::check_progress(conn).await;
        }
        for at in 0..nodes.len() {
            if program == Current {
                let older = format!("node {}", nodes[at].address());
                assert_finalizing_waits_for(&mut nodes[0].connect().await, &older).await;
            }
            replace(&mut nodes[at], program).await;
            Workload::check_progress(&mut nodes[at].connect().await).await;
        }
        let conn = &mut nodes[0].connect().await;
        if program == Current {
            assert_finalizing_waits_for(conn, "worker").await;
            assert_features_are_refused(conn).await;
        }
        replace(&mut worker, program).await;
        Workload::check_progress(conn).await;
    }

    let conn = &mut nodes[0].connect().await;
    assert_eq!(status(conn).await, ["pending", "NULL"]);
    assert!(nodes[0].log().contains("an upgrade is pending"));
    run(&mut nodes[2].connect().await, "ADMIN FINALIZE UPGRADE").await;
    assert_features_work(conn).await;
    for node in [&mut nodes[2], &mut worker] {
        node.stop().await;
        assert_previous_is_refused(node).await;
    }
    workload.verify(conn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_standby_are_upgraded_downgraded_and_finalized_under_load() {
    let archive = data_directory();
    let args = ["--ship-to", &archive_uri(&archive)];
    let mut pair = [start(None, &args, Previous).await, Server::stopped(None, &args)];
    pair[1].set_args(&[&args[..], &["--standby"]].concat());
    pair[1].program = Previous;
    pair[1].fix_ports();
    pair[1].spawn();
    let workload = Workload::start(&pair).await;

    for (round, program) in [Current, Previous, Current].into_iter().enumerate() {
        let (old, new) = (round % 2, 1 - round % 2);
        for (leader, standby) in [(old, new), (new, old)] {
            if leader == new {
                run(&mut pair[old].connect().await, "ADMIN SWITCHOVER").await;
                wait_until_ready(&pair[new]).await;
            }
            let conn = &mut pair[leader].connect().await;
            // The old leader counts even before it has restarted as a standby.
            if leader == new && program == Current {
                assert_finalizing_waits_for(conn, "standby").await;
                assert_features_are_refused(conn).await;
            }
            wait_for_standby(&pair[leader], "following").await;
            pair[standby].stop().await;
            pair[standby].program = program;
            let begin = pair[standby].spawn() as usize;
            let has_caught_up = || async { pair[standby].log()[begin..].contains("standby: caught up") };
            wait_until(120, "the standby follows its leader", has_caught_up).await;
            Workload::check_progress(conn).await;
        }
    }

    // Even without --standby, a leader that has a standby does not finalize at startup.
    pair[1].set_args(&args);
    replace(&mut pair[1], Current).await;
    let conn = &mut pair[1].connect().await;
    assert_eq!(status(conn).await, ["pending", "NULL"]);
    run(conn, "ADMIN FINALIZE UPGRADE").await;
    run(conn, "ADMIN SWITCHOVER").await;
    wait_until_ready(&pair[0]).await;
    let conn = &mut pair[0].connect().await;
    assert_features_work(conn).await;
    workload.verify(conn).await;
    let logs = pair.each_ref().map(Server::log).concat();
    assert_eq!(logs.matches("loading a base backup").count(), 1);

    // The previous program refuses both a finalized directory and a finalized log.
    pair[1].stop().await;
    assert_previous_is_refused(&mut pair[1]).await;
    let mut empty = Server::stopped(None, &[&args[..], &["--standby"]].concat());
    assert_previous_is_refused(&mut empty).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_server_finalizes_at_startup_unless_told_not_to() {
    let mut server = start(None, &[], Previous).await;
    run(&mut server.connect().await, "CREATE USER plain").await;
    server.set_args(&["--auto-finalize=off"]);
    replace(&mut server, Current).await;
    assert_features_are_refused(&mut server.connect().await).await;
    let console = ConsoleClient::login(server.status_address(), "root", "").await;
    assert!(
        console
            .get("/overview")
            .await
            .body
            .contains("Run <code>ADMIN FINALIZE UPGRADE")
    );
    for sql in ["ADMIN SHOW UPGRADE", "ADMIN FINALIZE UPGRADE"] {
        assert_eq!(refused(&mut connect_as(&server, "plain").await, sql).await, 1227);
    }

    // A start that fails does not finalize.
    server.stop().await;
    let init_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&init_file, "SELECT * FROM test.missing;\n").unwrap();
    server.set_args(&["--init-file", init_file.path().to_str().unwrap()]);
    server.spawn();
    assert_eq!(server.exit(120).await.code(), Some(1));
    server.set_args(&[]);
    server.program = Previous;
    server.restart().await;
    replace(&mut server, Current).await;
    assert_features_work(&mut server.connect().await).await;
    server.stop().await;
    assert_previous_is_refused(&mut server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_starts_at_the_newest_version_that_its_store_supports() {
    let mut store = StoreProcess::stopped(&[]);
    store.program = Previous;
    store.restart().await;
    let node = Server::on(Some(store.url()), &[]).await;
    let conn = &mut node.connect().await;
    assert_eq!(status(conn).await, ["pending", "the store"]);

    // Older nodes could not read the jobs of these statements, so they run without.
    let own = node.objects_uri();
    run(conn, "CREATE TABLE own AS SELECT 7 AS n").await;
    run(conn, &format!("BACKUP TABLE own TO '{own}/backup'")).await;
    run(conn, &format!("EXPORT TABLE own TO '{own}/export'")).await;
    run(conn, &format!("RESTORE TABLE own TO again FROM '{own}/backup'")).await;
    assert_eq!(value(conn, "SELECT n FROM again").await, "7");
    let types = "SELECT DISTINCT JOB_TYPE FROM information_schema.ddl_jobs WHERE TABLE_NAME <> 'own' AND JOB_TYPE <> 'create schema'";
    assert_eq!(rows(conn, types).await, [["create table"]]);

    // A backup cannot bring a feature into a cluster whose version lacks it.
    let other = Server::start().await;
    assert_features_work(&mut other.connect().await).await;
    let backup = other.objects_uri();
    run(
        &mut other.connect().await,
        &format!("BACKUP DATABASE test TO '{backup}'"),
    )
    .await;
    let restore = format!("RESTORE DATABASE test FROM '{backup}'");
    assert!(
        code(conn, &restore)
            .await
            .1
            .ends_with("run ADMIN FINALIZE UPGRADE")
    );

    store.kill();
    store.program = Current;
    store.restart().await;
    run(conn, "ADMIN FINALIZE UPGRADE").await;
    run(conn, &restore).await;
}
