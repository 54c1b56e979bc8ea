//! Tests that log shipping, its settings and the binary log outlast a start that omits their flags.

use std::path::Path;

use ilmenite_testkit::data_directory;

use crate::support::cluster::{Cluster, StoreProcess};
use crate::support::s3::{KEY_ID, S3, SECRET};
use crate::support::shipping::{archive_uri, is_ready, spawn_member, wait_for_standby, wait_until_ready};
use crate::support::{Program, Server, binary, files_below, output, rows, run, value, wait_until};

const CREATE: &str = "CREATE TABLE t (id INT PRIMARY KEY)";

async fn restart_with(server: &mut Server, args: &[&str]) {
    server.kill();
    server.set_args(args);
    server.restart().await;
}

/// Asserts that the server does not start with `args`, and returns its output.
async fn refusal(server: &mut Server, args: &[&str], reason: &str) -> String {
    server.kill();
    server.set_args(args);
    let (status, printed) = output(server.command(), 120).await;
    assert!(status == Some(1) && printed.contains(reason), "{printed}");
    printed
}

async fn mode(server: &Server) -> String {
    let conn = &mut server.connect().await;
    let at = crate::support::columns(conn, "SHOW BACKUP LOGS STATUS").await;
    let at = at.iter().position(|name| name == "Mode").expect("the column");
    rows(conn, "SHOW BACKUP LOGS STATUS").await[0][at].clone()
}

/// Returns the header of the last segment in a `file://` archive.
fn last_segment(archive: &Path) -> serde_json::Value {
    let mut segments = files_below(&archive.join("log"));
    segments.retain(|path| path.extension().is_none());
    let object = std::fs::read(segments.last().expect("a segment")).unwrap();
    serde_json::from_slice(object.split(|byte| *byte == b'\n').nth(1).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_standby_do_not_start_without_their_archive() {
    for program in [Program::Current, Program::Previous] {
        let (archive, other) = (data_directory(), data_directory());
        let (uri, other) = (archive_uri(&archive), archive_uri(&other));
        let mut pair = [&["--ship-to", &uri][..], &["--ship-to", &uri, "--standby"]]
            .map(|args| Server::stopped(None, args));
        let [leader, standby] = &mut pair;
        (leader.program, standby.program) = (program, program);
        leader.restart().await;
        run(&mut leader.connect().await, CREATE).await;
        standby.spawn();
        wait_for_standby(leader, "following").await;
        for server in &mut pair {
            server.program = Program::Current;
            if program == Program::Previous {
                // Releases before 0.4.0 do not write this file.
                drop(std::fs::remove_file(server.data_dir().join("log/archive")));
            }
            refusal(server, &[], "start with the same --ship-to").await;
            refusal(server, &["--ship-to", &other], "there is no log at").await;
        }
        let [leader, standby] = &mut pair;
        refusal(leader, &["--ship-to", &other, "--standby"], "there is no log at").await;
        refusal(standby, &["--ship-to", &uri, "--ship=off"], "another store leads").await;
        restart_with(leader, &["--ship-to", &uri]).await;
        run(&mut leader.connect().await, "INSERT INTO t VALUES (1)").await;
        assert!(!leader.log().contains("has a gap"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn store_process_does_not_start_without_its_archive_and_records_no_credential() {
    let (s3, key) = (S3::start(&[]).await, "17".repeat(32));
    let mut store = StoreProcess::start(&["--ship-to", &format!("{}&encryption-key={key}", s3.uri())]).await;
    store.kill();
    let mut command = binary();
    command.args(["store", "--listen", &store.address(), "--path"]);
    command.arg(store.data_dir());
    let (status, printed) = output(command, 120).await;
    assert_eq!(status, Some(1), "{printed}");
    assert!(
        printed.contains("its log to s3://bucket/some/prefix,"),
        "{printed}"
    );
    for file in files_below(&store.data_dir().join("log")) {
        let text = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
        let has_secret = [KEY_ID, &SECRET[..4], &key]
            .iter()
            .any(|secret| text.contains(secret));
        assert!(!has_secret, "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shipping_ends_on_request_and_gives_up_the_lease() {
    let (archive, next) = (data_directory(), data_directory());
    let shipping = ["--ship-to", &archive_uri(&archive), "--ship-lease=1m"];
    let mut server = Server::with_args(&shipping).await;
    run(&mut server.connect().await, CREATE).await;
    restart_with(&mut server, &[&shipping[..], &["--ship=off"]].concat()).await;
    assert!(last_segment(archive.path())["lease_ms"].is_null());
    restart_with(&mut server, &[]).await;
    run(&mut server.connect().await, "INSERT INTO t VALUES (1)").await;

    restart_with(&mut server, &shipping).await;
    restart_with(&mut server, &["--ship=off"]).await;
    let moved = format!("{}/new", archive_uri(&next));
    restart_with(&mut server, &["--ship-to", &moved]).await;
    assert_eq!(
        rows(&mut server.connect().await, "SELECT id FROM t").await,
        [["1"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn mode_lease_and_retention_stay_until_they_are_given_other_values() {
    let archive = data_directory();
    let to = ["--ship-to", &archive_uri(&archive)];
    let mut server = Server::stopped(None, &[]);
    for (args, expected_mode, lease_ms, retention_hours) in [
        (&[][..], "async", None, 168),
        (&["--ship=sync", "--ship-retention=90d"], "sync", None, 2160),
        (&[], "sync", None, 2160),
        (&["--ship=async", "--ship-retention=1d"], "async", None, 24),
        (&["--ship-lease=1m"], "sync", Some(60_000), 24),
        (&["--ship=async"], "async", Some(60_000), 24),
        (&[], "sync", Some(60_000), 24),
        (&["--ship-lease=0"], "sync", None, 24),
    ] {
        restart_with(&mut server, &[&to[..], args].concat()).await;
        let last = last_segment(archive.path());
        assert_eq!(mode(&server).await, expected_mode, "{args:?}");
        assert_eq!(last["lease_ms"].as_u64(), lease_ms, "{args:?}");
        assert_eq!(last["settings"]["retention_ms"], retention_hours * 3_600_000u64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn automatic_failover_keeps_commits_settings_and_the_binary_log() {
    let archive = data_directory();
    let uri = archive_uri(&archive);
    let mut leader = Server::with_args(&["--ship-to", &uri, "--ship-lease=10s", "--log-bin"]).await;
    let standby = spawn_member(&["--ship-to", &uri, "--standby"], &[]);
    wait_for_standby(&leader, "following").await;
    assert!(!is_ready(standby.status_address()).await);
    let conn = &mut leader.connect().await;
    run(conn, CREATE).await;
    let source = value(conn, "SELECT @@server_uuid").await;
    for id in 0..50 {
        run(conn, &format!("INSERT INTO t VALUES ({id})")).await;
    }
    leader.kill();

    wait_until_ready(&standby).await;
    let conn = &mut standby.connect().await;
    assert_eq!(value(conn, "SELECT COUNT(*) FROM t").await, "50");
    assert_eq!(
        value(conn, "SELECT @@gtid_executed").await,
        format!("{source}:1-51")
    );
    assert_eq!(mode(&standby).await, "sync");
    assert_eq!(last_segment(archive.path())["lease_ms"], 10_000);
    refusal(&mut leader, &[], "start with the same --ship-to").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_and_salvaged_copies_start_without_an_archive() {
    let archive = data_directory();
    let uri = archive_uri(&archive);
    let mut original = Server::with_args(&["--ship-to", &uri, "--ship-lease=1m", "--log-bin"]).await;
    run(&mut original.connect().await, CREATE).await;
    original.stop().await;
    let from = original.data_dir().display().to_string();
    for args in [
        &["restore-store", &uri, "--store"][..],
        &["salvage", "--store", &from, "--to"],
    ] {
        let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
        command.args(args).arg(copy.data_dir());
        let (status, printed) = output(command, 300).await;
        assert_eq!(status, Some(0), "{printed}");
        refusal(&mut copy, &["--ship-to", &uri], "belongs to another store").await;
        restart_with(&mut copy, &[]).await;
        let state = "SELECT COUNT(*), @@log_bin FROM t";
        assert_eq!(rows(&mut copy.connect().await, state).await, [["0", "0"]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_log_continues_without_its_flag() {
    let mut server = Server::stopped(None, &["--log-bin"]);
    server.program = Program::Previous;
    server.restart().await;
    run(&mut server.connect().await, CREATE).await;
    let source = value(&mut server.connect().await, "SELECT @@server_uuid").await;
    server.program = Program::Current;
    restart_with(&mut server, &[]).await;
    let conn = &mut server.connect().await;
    run(conn, "INSERT INTO t VALUES (1)").await;
    assert_eq!(
        value(conn, "SELECT @@gtid_executed").await,
        format!("{source}:1-2")
    );
    for args in [&["--log-bin=false"][..], &[]] {
        restart_with(&mut server, args).await;
        assert_eq!(value(&mut server.connect().await, "SELECT @@log_bin").await, "0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_keeps_its_binary_log_until_every_node_turns_it_off() {
    // The owner turns the log off after 20 leases.
    let (lease, grace) = ("--node-lease-ms=1000", std::time::Duration::from_secs(20));
    let mut cluster = Cluster::start(1, &[], &["--log-bin", lease]).await;
    let node = &mut cluster.nodes[0];
    restart_with(node, &[lease]).await;
    tokio::time::sleep(grace + grace / 4).await;
    assert_eq!(value(&mut node.connect().await, "SELECT @@log_bin").await, "1");
    restart_with(node, &["--log-bin=false", lease]).await;
    let is_off = || async { node.log().contains("turned the binary log off") };
    wait_until(300, "the owner turns the log off", is_off).await;
}
