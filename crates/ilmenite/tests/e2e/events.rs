//! Tests that events run across a failover, and that a restored copy of a store does not run them.

use ilmenite_testkit::data_directory;

use crate::support::cluster::Cluster;
use crate::support::shipping::wait_for_checkpoint;
use crate::support::{Server, binary, output, run, value, wait_until};

const TICK: &str = "CREATE TABLE ticks (at DATETIME); \
    CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO ticks VALUES (NOW())";

async fn ticks(server: &Server) -> u64 {
    let count = value(&mut server.connect().await, "SELECT COUNT(*) FROM ticks").await;
    count.parse().expect("a number")
}

async fn wait_for_more_ticks(server: &Server) {
    let before = ticks(server).await;
    wait_until(120, "the event runs", || async {
        ticks(server).await > before + 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_owner_takes_over_the_events_and_counts_their_failures() {
    let mut cluster = Cluster::start(2, &[], &[]).await;
    let conn = &mut cluster.nodes[0].connect().await;
    run(conn, TICK).await;
    wait_for_more_ticks(&cluster.nodes[1]).await;
    let owner = cluster.owner(conn).await;
    cluster.nodes[owner].kill();
    let survivor = &cluster.nodes[1 - owner];
    wait_for_more_ticks(survivor).await;
    run(&mut survivor.connect().await, "DROP TABLE ticks").await;
    wait_until(120, "the failure is logged and counted", || async {
        let failures = "ilmenite_event_executions_total{outcome=\"failed\"}";
        survivor.log().contains("an event failed") && survivor.metric(failures).await > 0.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_store_runs_no_events_until_the_scheduler_is_turned_on() {
    let archive = data_directory();
    let uri = format!("file://{}", archive.path().display());
    let mut server = Server::stopped(None, &["--ship-to", &uri]);
    server.restart().await;
    run(&mut server.connect().await, TICK).await;
    wait_for_checkpoint(&server).await;
    server.stop().await;
    let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
    command
        .args(["restore-store", &uri, "--store"])
        .arg(copy.data_dir());
    let (status, said) = output(command, 300).await;
    assert!(
        status == Some(0) && said.contains("event_scheduler = ON"),
        "{said}"
    );
    copy.restart().await;
    let conn = &mut copy.connect().await;
    assert_eq!(value(conn, "SELECT @@event_scheduler").await, "OFF");
    run(conn, "SET GLOBAL event_scheduler = ON").await;
    wait_for_more_ticks(&copy).await;
}
