//! Switches between two `ilmenite store` processes while their SQL nodes keep running.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::OptionFuture;
use ilmenite_testkit::{data_directory, rounds};

use super::archive_uri;
use crate::support::cluster::StoreProcess;
use crate::support::shipping::{is_ready, wait_for_standby};
use crate::support::writers::{Writers, wait_for_commits};
use crate::support::{Server, reserve_port, rows, run, value, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_follow_their_store_through_switchovers() {
    let archive = data_directory();
    let status = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], reserve_port())));
    let mut stores = [0, 1].map(|at| {
        let (port, role) = (status[at].port().to_string(), format!("--standby={}", at == 1));
        // The first store waits for an open transaction, and the second gives up on it.
        let drain = ["--drain-ms=100000", "--drain-ms=500"][at];
        StoreProcess::stopped(&[
            "--ship-to",
            &archive_uri(&archive),
            "--status-port",
            &port,
            &role,
            drain,
        ])
    });
    stores[0].restart().await;
    stores[1].spawn();
    let url = format!("{},{}", stores[0].url(), stores[1].address());
    let nodes = [
        Server::on(Some(url.clone()), &[]).await,
        Server::on(Some(url), &[]).await,
    ];
    let (conn, open) = (&mut nodes[0].connect().await, &mut nodes[1].connect().await);
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    let writers = Writers::start(conn, &[nodes[1].address()]).await;
    let count = rounds(2, 20) as usize;
    for round in 0..count {
        wait_for_standby(&nodes[0], "following").await;
        run(open, "BEGIN").await;
        run(open, &format!("INSERT INTO t VALUES ({round})")).await;
        let (old, new) = (round % 2, 1 - round % 2);
        let count_in_log = |text: &str| stores[old].log().matches(text).count();
        let finishing = async {
            let has_begun = || async { count_in_log("switching over to a standby") > round / 2 };
            wait_until(60, "the switchover begins", has_begun).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert!(!is_ready(status[new]).await);
            run(open, &format!("INSERT INTO t VALUES (-1 - {round})")).await;
            run(open, "COMMIT").await;
        };
        let finishing = OptionFuture::from((old == 0).then_some(finishing));
        let (successor, _) = tokio::join!(value(conn, "ADMIN SWITCHOVER"), finishing);
        assert_eq!(
            successor.rsplit(':').next(),
            stores[new].address().rsplit(':').next()
        );
        wait_until(60, "the new leader is ready", || is_ready(status[new])).await;
        assert!(!is_ready(status[old]).await);
        assert_eq!(count_in_log("the drain timed out"), old * (round / 2 + 1));
        run(open, "ROLLBACK").await;
        wait_for_commits(conn).await;
    }
    assert_eq!(rows(conn, "SELECT * FROM t").await.len(), count);
    writers.verify(conn).await;
    assert!(!stores[0].log().contains("loading a base backup"));
}
