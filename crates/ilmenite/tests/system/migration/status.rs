//! Tests that a stopped stream looks stopped everywhere, and that `cancel` asks in a terminal.

use std::process::Command;

use super::fixture::{ServerPair, run_all};
use crate::support::http::ConsoleClient;
use crate::support::replication::{catch_up, follow, start_source};
use crate::support::{Server, binary, output, required_program, run, wait_until};

const REPLICA_LAG: &str = "ilmenite_replica_lag_seconds";

async fn page(server: &Server, path: &str) -> String {
    ConsoleClient::login(server.status_address(), "root", "")
        .await
        .get(path)
        .await
        .body
}

async fn wait_for_text(server: &Server, path: &str, text: &str) {
    wait_until(60, &format!("{path} shows {text}"), || async {
        page(server, path).await.contains(text)
    })
    .await;
}

async fn wait_for_metric(server: &Server, name: &str, value: f64) {
    wait_until(60, &format!("{name} is {value}"), || async {
        server.metric(name).await == value
    })
    .await;
}

/// Waits until the job's stream is in `state`, and checks the command, the console and the metrics.
async fn assert_stream(pair: &ServerPair, state: &str) {
    wait_until(60, &format!("the stream is {state}"), || async {
        let (_, printed) = output(pair.command(&["status", "--json"]), 60).await;
        printed.contains(&format!(r#""stream":"{state}""#))
    })
    .await;
    let (server, is_faulty, label) = (&pair.ilmenite, state != "running", format!("replication {state}"));
    let printed = pair.migrate(&["status"], is_faulty.into()).await;
    assert_eq!(printed.contains(&label), is_faulty, "{printed}");
    assert_eq!(page(server, "/migrations").await.contains(&label), is_faulty);
    assert_eq!(
        page(server, "/overview").await.contains("needs attention"),
        is_faulty
    );
    wait_for_metric(server, "ilmenite_migration_stopped", is_faulty.into()).await;
    wait_for_metric(server, "ilmenite_migration_lag_seconds", -f64::from(is_faulty)).await;
}

/// Runs `cancel` in a pseudo-terminal, in which the user types `answer`.
async fn cancel_in_terminal(server: &Server, answer: &str) -> (Option<i32>, String) {
    let mut command = Command::new("sh");
    command
        .env("SCRIPT", required_program(&["script"]))
        .env("PROGRAM", binary().get_program());
    let cancel = format!(r#""$PROGRAM" migrate cancel --port {}"#, server.address().port());
    command.args([
        "-c",
        &format!(r#"echo {answer} | "$SCRIPT" -qec '{cancel}' /dev/null"#),
    ]);
    output(command, 60).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn stopped_streams_of_a_migration_look_stopped_and_cancel_asks() {
    let pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "REVOKE PROCESS ON *.* FROM mover",
        ],
    )
    .await;
    let printed = pair.migrate(&["--check", "--follow", "shop"], 1).await;
    assert!(
        printed.contains("would prevent a cut-over") && !printed.contains("Nothing"),
        "{printed}"
    );
    run(old, "GRANT PROCESS ON *.* TO mover").await;
    pair.migrate(&["--follow", "shop"], 0).await;
    assert_stream(&pair, "running").await;

    run(new, "STOP REPLICA").await;
    assert_stream(&pair, "stopped").await;
    run(old, "ALTER USER mover ACCOUNT LOCK").await;
    run(new, "START REPLICA").await;
    assert_stream(&pair, "disconnected").await;
    run(old, "ALTER USER mover ACCOUNT UNLOCK").await;
    assert_stream(&pair, "running").await;

    pair.migrate(&["cancel", "--operation"], 1).await;
    let (status, printed) = cancel_in_terminal(&pair.ilmenite, "no").await;
    assert!(
        status == Some(1) && printed.contains("the two servers diverge"),
        "{printed}"
    );

    pair.migrate(&["cut-over", "--yes"], 0).await;
    assert_stream(&pair, "running").await;
    let old = &mut pair.connect_mysql().await;
    run(old, "STOP REPLICA SQL_THREAD").await;
    assert_stream(&pair, "stopped").await;
    run(old, "START REPLICA").await;
    assert_stream(&pair, "running").await;
    let (status, printed) = cancel_in_terminal(&pair.ilmenite, "yes").await;
    assert!(
        status == Some(0) && printed.contains("fall-back becomes impossible"),
        "{printed}"
    );
    wait_for_metric(&pair.ilmenite, "ilmenite_migration_replicating", 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_replica_and_binary_log_appear_in_the_console_and_the_metrics() {
    let (mut source, mut replica) = tokio::join!(start_source(&[]), Server::start());
    let (from, to) = (&mut source.connect().await, &mut replica.connect().await);
    wait_for_text(&replica, "/replication", "The binary log is off").await;
    run(from, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    run(
        to,
        "CREATE TABLE own (id INT); CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (test.own)",
    )
    .await;
    follow(to, source.address().port()).await;
    catch_up(from, to).await;
    wait_for_text(&replica, "/replication", r#"state good">running"#).await;
    wait_for_text(&source, "/replication", "Written up to").await;
    wait_for_text(&source, "/replication", "Reported host").await;
    assert_eq!(
        page(&replica, "/tables?database=test")
            .await
            .matches("followed, read-only")
            .count(),
        1
    );

    for thread in ["SQL_THREAD", "IO_THREAD"] {
        run(to, &format!("STOP REPLICA {thread}")).await;
        wait_for_metric(&replica, REPLICA_LAG, -1.0).await;
        wait_for_text(&replica, "/replication", r#"state bad">stopped"#).await;
        run(to, "START REPLICA").await;
        wait_for_metric(&replica, REPLICA_LAG, 0.0).await;
    }
    source.kill();
    wait_for_metric(&replica, REPLICA_LAG, -1.0).await;
    wait_for_text(&replica, "/overview", "is disconnected").await;
    run(to, "STOP REPLICA").await;
    replica.kill();
    replica.restart().await;
    wait_for_metric(&replica, REPLICA_LAG, -1.0).await;
    run(&mut replica.connect().await, "RESET REPLICA ALL").await;
    wait_for_metric(&replica, REPLICA_LAG, 0.0).await;
}
