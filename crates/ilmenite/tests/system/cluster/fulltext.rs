//! Tests the online build of a FULLTEXT index in a cluster.

use super::*;

/// Returns the ids of the rows that satisfy a condition.
async fn ids(conn: &mut Conn, condition: &str) -> Vec<Vec<String>> {
    rows(conn, &format!("SELECT id FROM w WHERE {condition} ORDER BY id")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn fulltext_index_is_built_while_both_nodes_write() {
    within(600, "the builds", async {
        let cluster = Cluster::start(2, &[], &[]).await;
        let mut conn = cluster.nodes[0].connect().await;
        let count = by_tier(300, 10_000);
        create(&mut conn, count).await;
        let mut load = WriteWorkload::new(2, count, seed());
        for round in 0..rounds(1, 4) as usize {
            let shuffles = ["ON", "OFF"][round / 2 % 2];
            run(
                &mut conn,
                &format!("SET GLOBAL ilmenite_ddl_shuffle = {shuffles}"),
            )
            .await;
            load.start_on(cluster.opts()).await;
            let mut builder = cluster.nodes[round % 2].connect().await;
            run(&mut builder, "ALTER TABLE w ADD FULLTEXT f (s, c)").await;
            load.stop().await;
            admin_check(&mut conn, TABLE).await;
            load.verify(&mut conn).await;
            // Every value of `s` starts with this word and a number.
            let found = ids(&mut conn, "MATCH (s, c) AGAINST ('name')").await;
            assert_eq!(found, ids(&mut conn, "s LIKE 'name %'").await);
            run(&mut conn, "ALTER TABLE w DROP INDEX f").await;
        }
    })
    .await;
}
