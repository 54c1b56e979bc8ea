//! A randomized test that all access paths and join methods give the same results.

use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ok, rows};
use crate::testing::Node;

fn condition(rng: &mut StdRng, table: &str) -> String {
    let column = ["a", "b", "c", "d"][rng.random_range(0..4)];
    let value = |rng: &mut StdRng| match column {
        "c" => format!("'{}'", ["", "a", "ab", "B", "b ", "zz"][rng.random_range(0..6)]),
        "d" => format!("{}.{}", rng.random_range(-3..4), rng.random_range(0..1000)),
        _ => rng.random_range(-2..14).to_string(),
    };
    let (x, y) = (value(rng), value(rng));
    let column = format!("{table}{column}");
    match rng.random_range(0..10) {
        0 => format!("{column} = {x}"),
        1 => format!("{column} < {x}"),
        2 => format!("{column} >= {x}"),
        3 => format!("{column} BETWEEN {x} AND {y}"),
        4 => format!("{column} IN ({x}, {y}, NULL)"),
        5 => format!("{column} IS NULL"),
        6 => format!("{column} IS NOT NULL"),
        7 => format!("({column} = {x} OR {column} > {y})"),
        8 => format!("{column} <=> {x}"),
        _ => format!("NOT {column} = {x}"),
    }
}

/// Every access path returns the same rows, and index joins and hash joins agree with a nested loop join.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_access_paths_and_join_methods_return_the_same_rows() {
    let seed = ilmenite_testkit::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let node = Node::open().await;
    let s = &mut node.session();
    let indexes = ["ia", "ibc", "icd", "ud", "ip", "dbc", "dcb", "dd"];
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b BIGINT UNSIGNED, c VARCHAR(10), d DECIMAL(6,2), \
         KEY ia (a), KEY ibc (b, c), KEY icd (c, d, a), UNIQUE KEY ud (d, id), KEY ip (c(1), b), \
         KEY dbc (b DESC, c), KEY dcb (c(1) DESC, b DESC), UNIQUE KEY dd (a, d DESC, id))",
    )
    .await;
    for id in 0..120 {
        let or_null = |rng: &mut StdRng, text: String| {
            if rng.random_bool(0.15) {
                "NULL".to_owned()
            } else {
                text
            }
        };
        let a = rng.random_range(-2..12).to_string();
        let b = rng.random_range(0..12).to_string();
        let c = format!(
            "'{}'",
            ["", "a", "A", "ab", "b", "b  ", "zz", "é"][rng.random_range(0..8)]
        );
        let d = format!("{}.{}", rng.random_range(-3..4), rng.random_range(0..100));
        let (a, b, c, d) = (
            or_null(&mut rng, a),
            or_null(&mut rng, b),
            or_null(&mut rng, c),
            or_null(&mut rng, d),
        );
        ok(s, &format!("INSERT INTO t VALUES ({id}, {a}, {b}, {c}, {d})")).await;
    }
    for _ in 0..by_tier(15, 60) {
        let conditions: Vec<String> = (0..rng.random_range(1..4))
            .map(|_| condition(&mut rng, ""))
            .collect();
        let filter = conditions.join(" AND ");
        let orders = [
            "id",
            "a, id",
            "b DESC, c DESC, id DESC",
            "c, d, a, id",
            "b DESC, c, id",
            "a DESC, d, id DESC",
        ];
        let order = orders[rng.random_range(0..orders.len())];
        let limit = if rng.random_bool(0.3) {
            format!("LIMIT {}", rng.random_range(0..8))
        } else {
            String::new()
        };
        let tail = format!("WHERE {filter} ORDER BY {order} {limit}");
        let expected = rows(
            s,
            &format!(
                "SELECT id, a, b, c, d FROM t IGNORE INDEX ({}) {tail}",
                indexes.join(", ")
            ),
        )
        .await;
        let chosen = rows(s, &format!("SELECT id, a, b, c, d FROM t {tail}")).await;
        assert_eq!(chosen, expected, "{tail} (seed {seed})");
        for index in indexes {
            let forced = rows(
                s,
                &format!("SELECT id, a, b, c, d FROM t FORCE INDEX ({index}) {tail}"),
            )
            .await;
            assert_eq!(forced, expected, "{index}: {tail} (seed {seed})");
        }
    }
    for _ in 0..by_tier(4, 15) {
        let kind = ["JOIN", "LEFT JOIN"][rng.random_range(0..2)];
        let (l, r) = (
            ["a", "b", "id"][rng.random_range(0..3)],
            ["a", "b", "id"][rng.random_range(0..3)],
        );
        let extra = condition(&mut rng, "y.");
        let query = |hint: &str, on: &str| {
            format!(
                "SELECT x.id, y.id FROM t x IGNORE INDEX (ia) {kind} t y {hint} ON {on} AND {extra} ORDER BY x.id, y.id"
            )
        };
        // The `+ 0` hides the equality from both the hash join and the index join, which forces a nested loop
        // join.
        let pairs = rows(
            s,
            &query(
                "",
                &format!("(x.{l} + 0 <=> y.{r} + 0) = 1 AND x.{l} IS NOT NULL"),
            ),
        )
        .await;
        for hint in [
            "",
            "FORCE INDEX (ia)",
            "FORCE INDEX (ibc)",
            "IGNORE INDEX (ia, ibc)",
        ] {
            let joined = rows(s, &query(hint, &format!("x.{l} = y.{r}"))).await;
            assert_eq!(
                joined,
                pairs,
                "{} (seed {seed})",
                query(hint, &format!("x.{l} = y.{r}"))
            );
        }
    }
    node.stop().await;
}
