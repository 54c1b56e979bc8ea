//! What is right for a few rows, beyond the sizes at which another way is taken.

use super::{numbers, ok, rows};
use crate::testing::Node;

/// F274, F276, F281, F291. A window function once gave no rows at all where its partition took an eighth of the quota, or 16 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quota_changes_no_answer() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    let (left, right) = (
        "SELECT n % 7000 AS x FROM numbers",
        "SELECT n % 4000 * 2 FROM numbers",
    );
    let sets = [
        ("EXCEPT", 3500),
        ("EXCEPT ALL", 5000),
        ("INTERSECT", 3500),
        ("INTERSECT ALL", 5000),
    ];
    let sets = sets.map(|(word, count)| (format!("{left} {word} {right}"), count));
    let others = [
        (
            "SELECT ROW_NUMBER() OVER (ORDER BY n DESC) * n AS x FROM numbers",
            10_000,
        ),
        (
            "SELECT SUM(n) OVER (PARTITION BY n % 3) AS x FROM numbers",
            10_000,
        ),
        (
            "SELECT MAX(NULLIF(n % 2, 0)) AS x FROM numbers GROUP BY n % 6000",
            6000,
        ),
        (
            "SELECT n AS x FROM numbers WHERE n + 0 IN (SELECT n % 10 FROM numbers)",
            10,
        ),
        (
            "SELECT n AS x FROM numbers WHERE n >= ALL (SELECT n - 1 FROM numbers)",
            2,
        ),
    ];
    for (query, count) in sets
        .into_iter()
        .chain(others.map(|(query, count)| (query.to_owned(), count)))
    {
        let mut answers = Vec::new();
        for quota_bytes in [1 << 30, 4 << 20, 256 << 10] {
            ok(ctx, &format!("SET tidb_mem_quota_query = {quota_bytes}")).await;
            answers.extend(rows(ctx, &format!("SELECT COUNT(*), SUM(x) FROM ({query}) q")).await);
        }
        answers.dedup();
        assert!(
            matches!(&answers[..], [one] if one.starts_with(&format!("{count}|"))),
            "{query}: {answers:?}"
        );
    }
    node.stop().await;
}

/// Beyond 8,192 ranges the beginning of a key was once looked up as if it were a whole one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_lists_find_their_rows_by_unique_keys() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    ok(
        ctx,
        "CREATE TABLE t (a INT, b INT, u INT, PRIMARY KEY (a, b), UNIQUE KEY u (u))",
    )
    .await;
    ok(
        ctx,
        "INSERT INTO t VALUES (1, 2, 3), (4, 5, 8999), (4, 500, 9000)",
    )
    .await;
    let list = |end: u32| (0..end).map(|n| n.to_string()).collect::<Vec<_>>().join(",");
    for rest in [
        format!("(u) WHERE u IN ({})", list(9000)),
        format!("(PRIMARY) WHERE a IN ({0}) AND b IN ({0})", list(100)),
    ] {
        assert_eq!(
            rows(ctx, &format!("SELECT b FROM t FORCE INDEX {rest}")).await,
            ["2", "5"]
        );
    }
    node.stop().await;
}
