//! Tests that queries over far more data than their memory quota succeed in little memory.

use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::{Server, refused, rows, run, wait_until};

/// The allowed growth of the server's peak memory. The table `wide` has 80 MB.
const MAX_GROWTH_BYTES: u64 = 40 << 20;

/// Queries that fetch the rows of the table `$t` in different ways. `$ids` is a list of all ids.
const FETCHES: &[&str] = &[
    "SELECT SUM(ASCII(b)) FROM $t FORCE INDEX (k) WHERE k > 0",
    "SELECT SUM(ASCII(b)) FROM $t FORCE INDEX (u) WHERE u IN ($ids)",
    "SELECT SUM(ASCII(b)) FROM $t FORCE INDEX (k) WHERE k > 0 FOR UPDATE",
    "SELECT s FROM $t ORDER BY s",
];

const OPERATORS: &[&str] = &[
    // Short rows come first here, so the size of the long ones cannot be predicted.
    "SELECT id, ASCII(b) FROM $t FORCE INDEX (k) WHERE k > 0 ORDER BY k DESC",
    "SELECT SUM(ASCII(b)) FROM $t WHERE id IN ($ids) FOR UPDATE",
    "SELECT id FROM $t FORCE INDEX (k) WHERE k > 0 AND s = 'red fox 399' LIMIT 1 FOR UPDATE",
    "SELECT SUM(ASCII(b)) FROM $t WHERE MATCH (s) AGAINST ('\"red fox\"' IN BOOLEAN MODE)",
    "SELECT /*+ INL_JOIN(t) */ n.id, t.id FROM n LEFT JOIN $t t \
     ON t.id IN (3 * n.id, 3 * n.id + 1, 3 * n.id + 2) AND ASCII(b) % 5 = 0",
    "SELECT /*+ INL_JOIN(t) */ SUM(ASCII(b)) FROM n STRAIGHT_JOIN $t t ON t.k = n.id",
    "SELECT /*+ HASH_JOIN(n) */ MAX(s) FROM $t t STRAIGHT_JOIN n ON t.k + 0 = n.id + 0",
    "SELECT /*+ HASH_JOIN(t) */ MAX(s) FROM n STRAIGHT_JOIN $t t ON t.k + 0 = n.id + 0",
    "SELECT s, MAX(s), COUNT(DISTINCT s), GROUP_CONCAT(s ORDER BY s) FROM $t GROUP BY s ORDER BY s",
    "SELECT ASCII(MAX(b) OVER (ORDER BY id)) FROM $t",
    "SELECT SUM(ASCII((SELECT b FROM $t t WHERE t.id = n.id))) FROM n",
    "SELECT SUM((SELECT COUNT(*) FROM n WHERE n.id = t.id AND n.id > ASCII(t.b))) FROM $t t",
    "WITH c AS (SELECT s FROM $t LIMIT 999) SELECT COUNT(*) FROM c a JOIN c b USING (s)",
];

/// Creates the tables `narrow` and `wide`, which differ only in the padding of their first 400 rows.
async fn load(conn: &mut Conn) {
    run(conn, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    run(conn, "CREATE TABLE n (id INT PRIMARY KEY)").await;
    let ids = Vec::from_iter((1..=900).map(|id| format!("({id})")));
    run(conn, &format!("INSERT INTO n VALUES {}", ids.join(","))).await;
    for (table, padding) in [("narrow", 0), ("wide", 200_000)] {
        let columns =
            "id INT PRIMARY KEY, k INT, u INT UNIQUE, s VARCHAR(20), b LONGBLOB, KEY (k), FULLTEXT (s)";
        run(conn, &format!("CREATE TABLE {table} ({columns})")).await;
        let blob = format!("CONCAT(CHAR(id % 90), id, REPEAT(_binary'x', {padding} * (id <= 400)))");
        run(
            conn,
            &format!("INSERT INTO {table} SELECT id, id, id, CONCAT('red fox ', id), {blob} FROM n"),
        )
        .await;
    }
}

/// Compares the results for `wide` under a small quota with those for `narrow` under the default quota. Returns the
/// connection and the limit of the server's peak memory.
async fn check(server: &Server, queries: &[&str]) -> (Conn, u64) {
    let mut conn = server.connect().await;
    let ids = Vec::from_iter((1..=900).map(|id| id.to_string())).join(",");
    let on = |table: &str, query: &str| query.replace("$t", table).replace("$ids", &ids);
    let mut results = Vec::new();
    for query in queries {
        results.push(rows(&mut conn, &on("narrow", query)).await);
    }
    let limit = server.peak_resident_bytes() + MAX_GROWTH_BYTES;
    run(&mut conn, "SET tidb_mem_quota_query = 4194304").await;
    for (query, expected) in queries.iter().zip(results) {
        assert_eq!(rows(&mut conn, &on("wide", query)).await, expected, "{query}");
        assert_eq!(server.peak_resident_bytes().saturating_sub(limit), 0, "{query}");
    }
    (conn, limit)
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_rows_and_large_values_stay_near_the_quota() {
    let mut server = Server::with_args(&["--cache-bytes", "4MiB"]).await;
    load(&mut server.connect().await).await;
    server.reset_peak_memory().await;
    let (mut conn, limit) = check(&server, &[FETCHES, OPERATORS].concat()).await;
    for query in [
        "SELECT LENGTH(REPEAT('a', 66000000))",
        "SELECT LENGTH(REGEXP_REPLACE(REPEAT('a', 10000), 'a', REPEAT('b', 20000)))",
    ] {
        assert_eq!(refused(&mut conn, query).await, 8175, "{query}");
        assert!(server.peak_resident_bytes() < limit, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_rows_of_a_remote_store_stay_near_the_quota() {
    let mut cluster = Cluster::start(1, &[], &[]).await;
    load(&mut cluster.nodes[0].connect().await).await;
    cluster.nodes[0].reset_peak_memory().await;
    check(&cluster.nodes[0], FETCHES).await;
}

/// Expressions on large values run on pooled threads, and every thread retains allocator pages.
#[tokio::test(flavor = "multi_thread")]
async fn threads_for_large_values_exit_although_statements_continue() {
    let server = Server::start().await;
    let before = server.thread_count();
    let mut conns = futures::future::join_all((0..32).map(|_| server.connect())).await;
    let burst = "SELECT LENGTH(COMPRESS(REPEAT(MD5(RAND()), 60000)))";
    for _ in 0..4 {
        futures::future::join_all(conns.iter_mut().map(|conn| rows(conn, burst))).await;
    }
    let threads_have_exited = || async {
        rows(&mut server.connect().await, burst).await;
        server.thread_count() <= before + 2
    };
    wait_until(8, "the end of idle threads", threads_have_exited).await;
}
