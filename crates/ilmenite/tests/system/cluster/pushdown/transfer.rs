//! Measures the bytes that a node receives from the store for pushed-down queries.

use mysql_async::Value;

use super::*;

const ROWS: usize = 20_000;

/// Predicates that select at most 0.1 % of the rows, with the parameter for their `?` and their count.
const SELECTIVE: &[(&str, &str, &str)] = &[
    ("n = ?", "77", "1"),
    ("n % 1000 = ?", "7", "20"),
    ("s = ?", "name-77", "1"),
    ("s LIKE ?", "%-777%", "11"),
    ("price < ?", "0.11", "10"),
    ("day = ?", "2020-03-01", "10"),
    ("state = ?", "rare", "10"),
    ("id > 100 AND n < ?", "110", "9"),
    // The index on `half` selects half of the table, and the other predicate must narrow it down.
    ("half = 1 AND n = ?", "77", "1"),
    ("half = 1 AND price < ?", "0.11", "5"),
    ("(half = 1 OR s = 'name-78') AND n IN (77, ?)", "78", "2"),
    // The planner reads this range of 1,110 rows through the index on `s`, which the executor then abandons.
    ("s > 'name-5' AND s < 'name-6' AND n = ?", "555", "1"),
];

async fn received(pair: &Pair) -> f64 {
    pair.metric("ilmenite_tikv_received_bytes_total", "").await
}

/// Asserts that a query receives less than 1 % of the `table` bytes, and returns its rows. The node's
/// background work adds noise, so the query may take several attempts.
async fn transfers_little(pair: &mut Pair, table: f64, sql: &str, params: Params) -> Vec<Vec<String>> {
    for _ in 0..3 {
        let before = received(pair).await;
        let (found, _) = outcome(&mut pair.on, sql, params.clone()).await.expect(sql);
        let bytes = received(pair).await - before;
        println!("{bytes:>8} of {table} bytes: {sql}");
        if bytes < table / 100.0 {
            return found;
        }
    }
    panic!("{sql} transfers too much");
}

async fn check_transfer(indexes: &str, partitions: &str) {
    let mut pair = Pair::start(&["--region-bytes", "1048576"]).await;
    let columns = "id INT PRIMARY KEY, n INT, half INT, s VARCHAR(20), price DECIMAL(10,2), day DATE, \
                   state ENUM('common', 'rare'), pad VARCHAR(200)";
    run(
        &mut pair.on,
        &format!("CREATE TABLE t ({columns}{indexes}) {partitions}"),
    )
    .await;
    let values = "i, i, i % 2, CONCAT('name-', i), i / 100, '2020-01-01' + INTERVAL i % 2000 DAY, \
                  IF(i % 2000, 'common', 'rare'), REPEAT('x', 120)";
    // Insert in parts, because one large commit can time out on a busy machine.
    for from in (0..ROWS).step_by(2000) {
        let part = format!("(SELECT i + {from} AS i FROM {}) part", numbers(2000));
        run(
            &mut pair.on,
            &format!("INSERT INTO t SELECT {values} FROM {part}"),
        )
        .await;
    }
    run(&mut pair.on, "ANALYZE TABLE t").await;
    let before = received(&pair).await;
    run(&mut pair.off, "SELECT MAX(pad) FROM t").await;
    let table = received(&pair).await - before;
    assert!(table > 150.0 * ROWS as f64, "the table has only {table} bytes");
    for (sql, first) in [
        ("SELECT COUNT(*) FROM t", "20000"),
        (
            "SELECT AVG(price) FROM t GROUP BY half ORDER BY half",
            "100.010000",
        ),
        ("SELECT id, t.* FROM t ORDER BY pad, price DESC LIMIT 2", "20000"),
    ] {
        assert_eq!(
            transfers_little(&mut pair, table, sql, Params::Empty).await[0][0],
            first
        );
    }
    for (predicate, value, count) in SELECTIVE {
        let sql = format!("SELECT COUNT(*) FROM t WHERE {predicate}");
        let text = sql.replace('?', &format!("'{value}'"));
        let parameter = value.parse().map_or_else(|_| Value::from(*value), Value::Int);
        let params = Params::Positional(vec![parameter]);
        // The second execution of the prepared statement finds its plan in the cache.
        for (sql, params) in [(&text, Params::Empty), (&sql, params.clone()), (&sql, params)] {
            assert_eq!(
                transfers_little(&mut pair, table, sql, params).await,
                [[*count]],
                "{sql}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selective_count_transfers_under_one_percent_of_a_partitioned_table() {
    within(
        900,
        "the test",
        check_transfer("", "PARTITION BY HASH (id) PARTITIONS 4"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selective_count_transfers_under_one_percent_of_a_table_with_indexes() {
    let indexes = ", KEY (half), KEY (s), KEY (day DESC, price)";
    within(900, "the test", check_transfer(indexes, "")).await;
}
