//! Tests the row estimates for tables that share a region of a remote store with other data.

use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::{rows, run, value};

async fn estimate(conn: &mut Conn, table: &str) -> String {
    rows(conn, &format!("EXPLAIN FORMAT = ROW SELECT * FROM {table}")).await[0][1].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn estimates_and_relevance_ignore_the_rest_of_the_region() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let conn = &mut cluster.nodes[0].connect().await;
    for statement in [
        "SET GLOBAL tidb_enable_auto_analyze = OFF",
        "SET cte_max_recursion_depth = 3000",
        "CREATE TABLE large (id INT PRIMARY KEY, body TEXT, FULLTEXT (body))",
        "INSERT INTO large WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < 2500) \
         SELECT n, 'one two three four five six seven eight' FROM s",
        "CREATE TABLE small LIKE large",
        "INSERT INTO small VALUES (1, 'red red red'), (2, 'rare'), (3, 'red'), (4, 'red')",
        "CREATE TABLE parts (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 4",
        "INSERT INTO parts SELECT id FROM large WHERE id <= 40",
    ] {
        run(conn, statement).await;
    }
    for (table, expected) in [("large", "2500"), ("small", "4"), ("parts", "40")] {
        assert_eq!(estimate(conn, table).await, format!("{expected}.00"));
        let listed = format!("SELECT TABLE_ROWS FROM information_schema.TABLES WHERE TABLE_NAME = '{table}'");
        assert_eq!(value(conn, &listed).await, expected);
    }
    // The word "rare" is in one of four rows, so its weight is log10(4) squared.
    let best = "SELECT id, ROUND(MATCH (body) AGAINST ('red rare'), 3) r FROM small ORDER BY r DESC LIMIT 1";
    assert_eq!(rows(conn, best).await, [["2", "0.362"]]);
}
