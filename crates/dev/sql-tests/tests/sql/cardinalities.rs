//! Compares cardinality estimates with actual row counts. The q-error of an estimate is the factor by which
//! it is too large or too small.

use ilmenite_session::SessionContext;

use super::{numbers, ok, rows};
use crate::testing::Node;

/// The test data. Column `uniform` has 500 equally frequent values, `zipf` has a Zipf distribution, `near` is
/// correlated with `uniform`, and `day` is skewed towards late dates.
const TABLES: &str = "
CREATE TABLE f (id INT PRIMARY KEY, uniform INT, zipf INT, near INT, day DATE, name VARCHAR(32))
INSERT INTO f SELECT n, CRC32(MD5(n)) % 500, FLOOR(POW(500, CRC32(SHA1(n)) / 4294967296)), CRC32(MD5(n)) % 500 + n % 20, \
    DATE'2020-01-01' + INTERVAL FLOOR(SQRT(n) * 10) DAY, MD5(n % 3000) FROM numbers
CREATE TABLE d (id INT PRIMARY KEY, kind INT)
INSERT INTO d SELECT n, CRC32(MD5(n)) % 10 FROM numbers WHERE n < 500
ANALYZE TABLE f, d";

/// Single-table query templates, in which `#` stands for a number below 500.
const OF_ONE_TABLE: &[&str] = &[
    "f WHERE uniform = #",
    "f WHERE uniform < #",
    "f WHERE uniform BETWEEN # AND # + 30",
    "f WHERE uniform IN (#, 7, 300)",
    "f WHERE zipf = # DIV 10",
    "f WHERE zipf > #",
    "f WHERE zipf <> # DIV 100",
    "f WHERE day > DATE'2021-01-01' + INTERVAL # DAY",
    "f WHERE day BETWEEN DATE'2020-06-01' + INTERVAL # DAY AND DATE'2020-07-01' + INTERVAL # DAY",
    "f WHERE name LIKE CONCAT(# % 10, '%')",
    "f WHERE uniform < # AND zipf < 20",
    "f WHERE uniform < # OR zipf = 1",
    "f WHERE uniform < # AND near < #",
    "f WHERE uniform BETWEEN # AND # + 50 AND near BETWEEN # AND # + 50",
];

const OF_JOINS: &[&str] = &[
    "f JOIN d ON d.id = f.uniform WHERE d.kind = # % 10",
    "f JOIN d ON d.id = f.zipf WHERE d.kind = # % 10",
    "f JOIN d ON d.id = f.zipf WHERE f.uniform < #",
    "f LEFT JOIN d ON d.id = f.near WHERE f.zipf > #",
    "f JOIN d ON d.id = f.uniform JOIN d e ON e.id = f.zipf WHERE d.kind < 5 AND e.kind = # % 10",
];

/// Returns the 95th percentile of the q-errors of the query templates `forms`, and the query that has this
/// q-error.
async fn p95(ctx: &mut SessionContext, forms: &[&str]) -> (f64, String) {
    let mut errors = Vec::new();
    for form in forms {
        for number in (13..500).step_by(41) {
            let from = form.replace('#', &number.to_string());
            let at_least_one = |rows: &str| rows.parse::<f64>().unwrap().max(1.0);
            let expected = at_least_one(
                &ok(ctx, &format!("EXPLAIN FORMAT = ROW SELECT 1 FROM {from}"))
                    .await
                    .column("estRows")[0],
            );
            let found = at_least_one(&rows(ctx, &format!("SELECT COUNT(*) FROM {from}")).await[0]);
            errors.push(((expected / found).max(found / expected), from));
        }
    }
    errors.sort_by(|a, b| a.0.total_cmp(&b.0));
    errors.swap_remove(errors.len() * 95 / 100)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p95_q_error_of_cardinality_estimates_is_bounded() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    for sql in TABLES.trim().lines() {
        ok(ctx, sql).await;
    }
    let (one, joins) = (p95(ctx, OF_ONE_TABLE).await, p95(ctx, OF_JOINS).await);
    println!("p95 of the q-error: of one table {one:.2?}, of joins {joins:.2?}");
    assert!(one.0 <= 2.0 && joins.0 <= 4.0);
    node.stop().await;
}
