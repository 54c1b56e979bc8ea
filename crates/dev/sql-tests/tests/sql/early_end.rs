//! Checks that statements read about as many rows as they need, also with outdated statistics.

use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use super::prepared::{again, parsed};
use super::{numbers, ok, rows};
use crate::testing::Node;

/// Creates 10,000 orders of 1,000 users in ten tenants, and analyzes them.
async fn orders(s: &mut SessionContext) {
    numbers(s).await;
    for sql in [
        "CREATE TABLE orders (id INT PRIMARY KEY, user INT, tenant INT, at INT, status VARCHAR(9), total INT, \
         KEY (status), KEY (user, at), KEY (tenant, at))",
        "INSERT INTO orders SELECT n, n % 1000, n % 10, n, ELT(1 + n % 3, 'done', 'new', 'paid'), n % 97 FROM numbers",
        "ANALYZE TABLE orders, numbers",
    ] {
        ok(s, sql).await;
    }
}

async fn assert_reads_few(s: &mut SessionContext, sql: &str, most: u64) {
    assert!(!rows(s, sql).await.is_empty(), "{sql}");
    let read = s.statement.rows_read();
    assert!((1..=most).contains(&read), "{read} rows were read for {sql}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_reads_about_what_it_returns() {
    let node = Node::open().await;
    let s = &mut node.session();
    orders(s).await;
    for sql in [
        "SELECT * FROM orders WHERE total > 10 LIMIT 1",
        "SELECT EXISTS (SELECT 1 FROM orders JOIN numbers ON n = user WHERE total > 10)",
        "SELECT DISTINCT total FROM orders LIMIT 20",
        "SELECT id FROM orders WHERE total > 10 UNION ALL SELECT n FROM numbers LIMIT 20",
        "SELECT id, n FROM orders JOIN numbers ON n = user ORDER BY id DESC LIMIT 20",
        "SELECT user FROM orders GROUP BY user HAVING COUNT(*) > 5 ORDER BY user LIMIT 5",
        "SELECT DISTINCT d.n FROM (SELECT n, id FROM numbers LEFT JOIN orders ON user = n) d ORDER BY n LIMIT 20",
        "SELECT DISTINCT n FROM numbers JOIN orders ON user = n WHERE total > 1 ORDER BY n LIMIT 20",
        "SELECT tenant, MAX(at) FROM orders WHERE at < 9000 GROUP BY tenant",
        "SELECT id FROM orders WHERE tenant = 3 AND (at < 9003 OR (at = 9003 AND id < 5)) \
         ORDER BY at DESC, id DESC LIMIT 20",
    ] {
        assert_reads_few(s, sql, 150).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_reads_only_the_first_rows_of_each_partition() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    ok(
        s,
        "CREATE TABLE p (id INT PRIMARY KEY, k INT, v INT, KEY (k)) PARTITION BY HASH (id) PARTITIONS 4",
    )
    .await;
    ok(s, "INSERT INTO p SELECT n, -n, n FROM numbers").await;
    for rest in [
        "ORDER BY id DESC LIMIT 5",
        "WHERE k < -7 ORDER BY k DESC LIMIT 3, 9",
    ] {
        let sql = format!("SELECT v + 1 FROM p {rest}");
        let expected = rows(s, &sql.replace(" BY ", " BY 0 + ")).await;
        assert_eq!(rows(s, &sql).await, expected, "{sql}");
        assert_reads_few(s, &sql, 100).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_read_only_their_rows() {
    let node = Node::open().await;
    let s = &mut node.session();
    orders(s).await;
    ok(s, "UPDATE orders SET status = 'lost' WHERE id < 5").await;
    let others = "SELECT total FROM orders WHERE status NOT IN ('done', 'new', 'paid')";
    assert_reads_few(s, others, 10).await;
    let keys = Vec::from_iter((0..100).map(|id| format!("({}, {id})", id % 10))).join(", ");
    let sql = format!("SELECT total FROM orders WHERE (tenant, at) IN ({keys})");
    assert_eq!(rows(s, &sql).await.len(), 100);
    assert_reads_few(s, &sql, 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_that_the_statistics_lack_does_not_attract_the_plan() {
    let node = Node::open().await;
    let s = &mut node.session();
    orders(s).await;
    let insert =
        "INSERT INTO orders SELECT n + 10000, n % 1000, n % 10, n, 'held', 0 FROM numbers WHERE n < 3000";
    ok(s, insert).await;
    for sql in [
        "SELECT total FROM orders WHERE status = 'held' AND user = 5",
        "SELECT total FROM orders JOIN numbers ON n = user WHERE status = 'held' AND n IN (5, 6)",
    ] {
        assert_reads_few(s, sql, 60).await;
    }
    ok(s, "BEGIN").await;
    ok(
        s,
        "UPDATE orders SET total = 1 WHERE status = 'held' AND user = 5",
    )
    .await;
    let other = &mut node.session();
    assert_eq!(
        rows(other, "SELECT id FROM orders WHERE id = 10700 FOR UPDATE NOWAIT").await,
        ["10700"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn optional_filter_of_a_cached_plan_locks_only_its_rows() {
    let node = Node::open().await;
    let (s, other) = (&mut node.session(), &mut node.session());
    orders(s).await;
    ok(s, "DELETE FROM orders WHERE id >= 200").await;
    ok(s, "ANALYZE TABLE orders").await;
    for (unset, is_unset) in [(Datum::Null, "? IS NULL"), (Datum::Int(-1), "? = -1")] {
        let statement = parsed(&format!(
            "SELECT id FROM orders WHERE ({is_unset} OR user = ?) FOR UPDATE"
        ));
        let mut plan = None;
        assert_eq!(
            again(s, &statement, &mut plan, &[unset.clone(), unset])
                .await
                .len(),
            200
        );
        ok(s, "BEGIN").await;
        assert_eq!(
            again(s, &statement, &mut plan, &[Datum::Int(5), Datum::Int(5)]).await,
            ["5"]
        );
        assert_eq!(
            rows(other, "SELECT id FROM orders WHERE id = 70 FOR UPDATE NOWAIT").await,
            ["70"]
        );
        ok(s, "ROLLBACK").await;
    }
}
