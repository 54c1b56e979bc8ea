//! Tests planned switchovers between a leader and its standby, the monitoring of standbys, and draining nodes.

mod crashes;
mod draining;
mod remote_store;
mod under_load;

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;

use crate::support::http::{self, ConsoleClient};
use crate::support::shipping::{archive_uri, is_ready, spawn_member, wait_for_standby, wait_until_ready};
use crate::support::{
    Server, binary, code, connect_as, output, refused, rows, run, value, wait_until, within,
};

/// Starts a leader and its standby, each with the given failpoints. Only the standby has `--standby`.
async fn start_pair(args: &[&str], failpoints: [&[String]; 2]) -> [Server; 2] {
    let mut leader = spawn_member(args, failpoints[0]);
    leader.ready(0).await;
    let standby = spawn_member(&[args, &["--standby"]].concat(), failpoints[1]);
    wait_for_standby(&leader, "following").await;
    [leader, standby]
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_finishes_open_transactions_and_continues_the_binary_log() {
    let archive = data_directory();
    let args = [
        "--ship-to",
        &archive_uri(&archive),
        "--log-bin",
        "--drain-ms=100000",
    ];
    let [old, new] = start_pair(&args, [&[], &[]]).await;
    let (mut open, mut idle) = (old.connect().await, old.connect().await);
    run(&mut open, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    run(&mut open, "BEGIN").await;
    run(&mut open, "INSERT INTO t VALUES (1)").await;
    let source = value(&mut open, "SELECT @@server_uuid").await;

    let mut command = binary();
    command.args(["switchover", "--port", &old.address().port().to_string()]);
    let switching = tokio::spawn(output(command, 300));
    wait_until(120, "the leader drains", || async {
        !is_ready(old.status_address()).await
    })
    .await;
    within(120, "the idle connection closes", async {
        while idle.query_drop("DO SLEEP(0.01)").await.is_ok() {}
    })
    .await;
    assert!(!is_ready(new.status_address()).await);
    run(&mut open, "INSERT INTO t VALUES (2)").await;
    run(&mut open, "COMMIT").await;
    let (status, printed) = switching.await.unwrap();
    assert_eq!(status, Some(0), "{printed}");
    assert!(
        printed.ends_with(&format!(":{} has taken over\n", new.address().port())),
        "{printed}"
    );

    wait_until_ready(&new).await;
    let conn = &mut new.connect().await;
    assert_eq!(rows(conn, "SELECT id FROM t").await, [["1"], ["2"]]);
    run(conn, "INSERT INTO t VALUES (3)").await;
    assert_eq!(
        value(conn, "SELECT @@gtid_executed").await,
        format!("{source}:1-3")
    );
    wait_for_standby(&new, "following").await;
    assert!(!old.log().contains("loading a base backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_is_refused_unless_a_standby_is_ready() {
    let archive = data_directory();
    let shipping = ["--ship-to", &archive_uri(&archive), "--standby"];
    let assert_refused = async |server: &Server, reason: &str| {
        let conn = &mut server.connect().await;
        let (_, message) = code(conn, "ADMIN SWITCHOVER").await;
        assert!(message.contains(reason), "{message}");
        run(conn, "CREATE TABLE IF NOT EXISTS t (id INT)").await;
        run(conn, "INSERT INTO t VALUES (1)").await;
    };
    let alone = Server::start().await;
    alone.signal("USR1");
    wait_until(60, "the signal arrives", || async {
        alone.log().contains("SIGUSR1")
    })
    .await;
    assert_refused(&alone, "does not ship its log").await;
    assert!(
        rows(&mut alone.connect().await, "ADMIN SHOW STANDBYS")
            .await
            .is_empty()
    );
    run(&mut alone.connect().await, "CREATE USER plain").await;
    for sql in ["ADMIN SWITCHOVER", "ADMIN SHOW STANDBYS"] {
        assert_eq!(
            refused(&mut connect_as(&alone, "plain").await, sql).await,
            1227,
            "{sql}"
        );
    }

    let leader = Server::with_args(&[shipping[0], shipping[1], "--log-bin"]).await;
    assert_refused(&leader, "has no standby").await;
    let mut standby = spawn_member(&[&shipping[..], &["--log-bin=false"]].concat(), &[]);
    wait_for_standby(&leader, "following").await;
    assert_refused(&leader, "would delete the binary log").await;
    standby.kill();
    standby.set_args(&shipping);
    let begin = standby.spawn() as usize;
    wait_until(120, "the standby has restarted", || async {
        standby.log()[begin..].contains("standby: caught up")
    })
    .await;
    standby.signal("STOP");
    assert_refused(&leader, "cannot switch over").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_reports_on_its_status_port_and_to_its_leader() {
    let archive = data_directory();
    let [leader, mut standby] = start_pair(&["--ship-to", &archive_uri(&archive)], [&[], &[]]).await;
    let status: serde_json::Value = serde_json::from_str(&standby.get("/status").await).unwrap();
    assert_eq!([&status["role"], &status["state"]], ["standby", "following"]);
    assert!(
        status["lag_ms"].is_u64() && status["last_error"].is_null(),
        "{status}"
    );
    assert_eq!(standby.metric("ilmenite_standby").await, 1.0);
    standby.get("/healthz").await;
    let readiness = http::request(standby.status_address(), "GET /readyz", &[], "").await;
    assert_eq!(readiness.status, 503);
    assert_eq!(
        leader.metric(r#"ilmenite_log_standbys{state="following"}"#).await,
        1.0
    );

    standby.kill();
    wait_for_standby(&leader, "missing").await;
    assert_eq!(
        leader.metric(r#"ilmenite_log_standbys{state="missing"}"#).await,
        1.0
    );
    let console = ConsoleClient::login(leader.status_address(), "root", "").await;
    assert!(console.get("/overview").await.body.contains("</a> is missing."));
    assert!(console.get("/replication").await.body.contains(">missing</span>"));

    // An empty directory under the same name replaces the missing standby.
    std::fs::remove_dir_all(standby.data_dir()).unwrap();
    standby.spawn();
    wait_for_standby(&leader, "following").await;
}
