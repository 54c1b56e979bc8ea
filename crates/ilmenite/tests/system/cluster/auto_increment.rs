//! Tests that AUTO_INCREMENT values increase across nodes, which take them from the DDL owner.

use mysql_async::Conn;

use crate::support::cluster::{Cluster, lease_arg};
use crate::support::{run, within};

/// Inserts rows on the connections in turn. Each id must be greater than the `last` one.
async fn insert_in_turn(conns: &mut [Conn], last: &mut u64) {
    for row in 0..150 {
        let conn = &mut conns[row % conns.len()];
        if row % 50 == 49 {
            *last += 10;
            run(conn, &format!("INSERT INTO t (id) VALUES ({last})")).await;
            continue;
        }
        run(conn, "INSERT INTO t () VALUES ()").await;
        let id = conn.last_insert_id().expect("a generated id");
        assert!(id > *last, "{id} follows {last}");
        *last = id;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_increase_across_nodes_and_after_the_owner_is_killed() {
    within(600, "the test", async {
        let mut cluster = Cluster::start(3, &[], &[&lease_arg()]).await;
        let mut conn = cluster.nodes[0].connect().await;
        run(&mut conn, "CREATE TABLE t (id BIGINT PRIMARY KEY AUTO_INCREMENT)").await;
        let owner = cluster.owner(&mut conn).await;
        let mut others = [
            cluster.nodes[(owner + 1) % 3].connect().await,
            cluster.nodes[(owner + 2) % 3].connect().await,
        ];
        let batches = "ilmenite_catalog_auto_id_batches_total";
        let (mut last, before) = (0, cluster.nodes[owner].metric(batches).await);
        insert_in_turn(&mut others, &mut last).await;
        // The owner has inserted nothing itself.
        assert!(cluster.nodes[owner].metric(batches).await > before);

        cluster.nodes[owner].kill();
        insert_in_turn(&mut others, &mut last).await;
    })
    .await;
}
