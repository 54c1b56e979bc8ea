//! Switches between two `ilmenite store` processes while their SQL nodes keep running.

use std::net::SocketAddr;

use ilmenite_testkit::{data_directory, rounds};

use super::archive_uri;
use super::writers::{Writers, wait_for_commits};
use crate::support::cluster::StoreProcess;
use crate::support::shipping::{is_ready, wait_for_standby};
use crate::support::{Server, reserve_port, rows, run, value, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_follow_their_store_through_switchovers() {
    let archive = data_directory();
    let status = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], reserve_port())));
    let mut stores = [0, 1].map(|at| {
        let (port, role) = (status[at].port().to_string(), format!("--standby={}", at == 1));
        StoreProcess::stopped(&["--ship-to", &archive_uri(&archive), "--status-port", &port, &role])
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
        let (new, successor) = (1 - round % 2, value(conn, "ADMIN SWITCHOVER").await);
        assert_eq!(
            successor.rsplit(':').next(),
            stores[new].address().rsplit(':').next()
        );
        wait_until(60, "the new leader is ready", || is_ready(status[new])).await;
        assert!(!is_ready(status[1 - new]).await);
        run(open, "COMMIT").await;
        wait_for_commits(conn).await;
    }
    assert_eq!(rows(conn, "SELECT * FROM t").await.len(), count);
    writers.verify(conn).await;
    assert!(!stores[0].log().contains("loading a base backup"));
}
