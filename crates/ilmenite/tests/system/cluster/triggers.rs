//! Tests triggers on a remote store: row locks across nodes, and statements whose triggers spill their writes.

use mysql_async::prelude::Queryable;

use crate::support::cluster::Cluster;
use crate::support::{admin_check, code, rows, run, within};

#[tokio::test(flavor = "multi_thread")]
async fn triggers_lose_no_update_across_nodes_and_are_undone_after_a_spill() {
    let cluster = Cluster::start(2, &["--testing"], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, size INT, CHECK (id <> 1100))",
        "CREATE TABLE log (id INT PRIMARY KEY, n INT, body LONGTEXT, UNIQUE KEY (n))",
        "CREATE TABLE counter (id INT PRIMARY KEY, n INT)",
        "INSERT INTO counter VALUES (1, 0)",
        "CREATE TRIGGER counts AFTER INSERT ON t FOR EACH ROW BEGIN \
         DECLARE CONTINUE HANDLER FOR 1062 BEGIN END; \
         UPDATE counter SET n = n + 1 WHERE id = 1; \
         INSERT INTO log SELECT NEW.id, n, REPEAT('x', NEW.size) FROM counter; \
         INSERT INTO log VALUES (NEW.id, NULL, ''), (-NEW.id, NULL, ''); END",
    ] {
        run(&mut conn, statement).await;
    }
    let mut writers = Vec::new();
    for writer in 0..4 {
        let mut conn = cluster.nodes[writer % 2].connect().await;
        writers.push(tokio::spawn(async move {
            for row in 1..=5 {
                let insert = format!("INSERT INTO t VALUES ({}, 1)", writer * 10 + row);
                conn.query_drop(insert).await.expect("an insert");
            }
        }));
    }
    for writer in writers {
        within(300, "a writer", writer).await.expect("no panic");
    }
    let stored = "SELECT COUNT(*), MAX(n), (SELECT n FROM counter), (SELECT COUNT(*) FROM t) FROM log";
    assert_eq!(rows(&mut conn, stored).await, [["20"; 4]]);

    // With this quota, the transaction spills after every 2 MiB.
    run(&mut conn, "SET tidb_mem_quota_query = 16777216").await;
    let insert = |ids: std::ops::RangeInclusive<u32>| {
        let values: Vec<_> = ids.map(|id| format!("({id}, 200000)")).collect();
        format!("INSERT INTO t VALUES {}", values.join(", "))
    };
    run(&mut conn, "BEGIN").await;
    run(&mut conn, &insert(1001..=1025)).await;
    assert_eq!(code(&mut conn, &insert(1076..=1100)).await.0, 3819);
    run(&mut conn, "COMMIT").await;
    assert_eq!(rows(&mut conn, stored).await, [["45"; 4]]);
    let spills = rows(&mut conn, "SHOW GLOBAL STATUS LIKE 'Created_tmp_files'").await;
    assert_ne!(spills[0][1], "0");
    admin_check(&mut conn, "log").await;
}
