//! A randomized test that partition pruning never loses a matching row, for many partitioning schemes and
//! conditions.

use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ok, rows};
use crate::testing::{Node, run};

const COLUMNS: &str = "(i INT, u BIGINT UNSIGNED, s VARCHAR(8) COLLATE utf8mb4_general_ci, b VARCHAR(8) COLLATE utf8mb4_bin, d DATE, t DATETIME, z TIMESTAMP(3) NULL, n DECIMAL(6, 2), k INT, KEY (k), KEY (i, s))";

const WAYS: [&str; 22] = [
    "RANGE (i) (PARTITION p0 VALUES LESS THAN (-5), PARTITION p1 VALUES LESS THAN (3), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (i * 2 - 3) (PARTITION p0 VALUES LESS THAN (-5), PARTITION p1 VALUES LESS THAN (3), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (u) (PARTITION p0 VALUES LESS THAN (5), PARTITION p1 VALUES LESS THAN (9223372036854775808), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (FLOOR(n)) (PARTITION p0 VALUES LESS THAN (0), PARTITION p1 VALUES LESS THAN (3), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (TO_DAYS(d)) (PARTITION p0 VALUES LESS THAN (737790), PARTITION p1 VALUES LESS THAN (737822), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (TO_SECONDS(t)) (PARTITION p0 VALUES LESS THAN (63745056000), PARTITION p1 VALUES LESS THAN (63747820800), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (YEAR(t)) (PARTITION p0 VALUES LESS THAN (2019), PARTITION p1 VALUES LESS THAN (2020), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (EXTRACT(YEAR_MONTH FROM d)) (PARTITION p0 VALUES LESS THAN (201912), PARTITION p1 VALUES LESS THAN (202002), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE (FLOOR(UNIX_TIMESTAMP(z))) (PARTITION p0 VALUES LESS THAN (1577836800), PARTITION p1 VALUES LESS THAN (1580515200), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "RANGE COLUMNS (s) (PARTITION p0 VALUES LESS THAN ('B'), PARTITION p1 VALUES LESS THAN ('d'), PARTITION p2 VALUES LESS THAN (MAXVALUE))",
    "RANGE COLUMNS (i, s) (PARTITION p0 VALUES LESS THAN (-5, 'b'), PARTITION p1 VALUES LESS THAN (3, MAXVALUE), PARTITION p2 VALUES LESS THAN (MAXVALUE, MAXVALUE))",
    "RANGE COLUMNS (b, d) (PARTITION p0 VALUES LESS THAN ('B', '2020-01-01'), PARTITION p1 VALUES LESS THAN ('a', MAXVALUE), PARTITION p2 VALUES LESS THAN (MAXVALUE, MAXVALUE))",
    "RANGE COLUMNS (t) (PARTITION p0 VALUES LESS THAN ('2019-12-31 12:00:00'), PARTITION p1 VALUES LESS THAN ('2020-02-01'), PARTITION p2 VALUES LESS THAN (MAXVALUE))",
    "LIST (i) (PARTITION p0 VALUES IN (NULL, 1, 2), PARTITION p1 VALUES IN (-7, 3), PARTITION p2 DEFAULT)",
    "LIST COLUMNS (s, i) (PARTITION p0 VALUES IN ((NULL, 1), ('a', 2)), PARTITION p1 VALUES IN (('C', NULL), ('dd', 3)), PARTITION p2 DEFAULT)",
    "HASH (i) PARTITIONS 4",
    "HASH (YEAR(d)) PARTITIONS 5",
    "KEY (s) PARTITIONS 4",
    "KEY (b, i) PARTITIONS 5",
    "KEY (t) PARTITIONS 7",
    "KEY (z) PARTITIONS 7",
    "KEY (n, d) PARTITIONS 7",
];

fn value(rng: &mut StdRng, column: &str) -> &'static str {
    let numbers = ["-7", "-5", "0", "1", "2", "3", "3.5", "100"];
    let texts = ["'a'", "'A'", "'b'", "'B'", "'C'", "'dd'", "'d'", "''", "'é'"];
    let times = [
        "'2018-05-05 10:10:10'",
        "'2019-12-31'",
        "'2019-12-31 11:59:59'",
        "'2020-01-01 00:00:00'",
        "'2020-01-31'",
        "'2020-01-31 23:59:59'",
        "'2020-02-01'",
    ];
    let days = ["'2020-00-00'", "'2020-02-00'", "'0000-00-00'"];
    let mut one = |values: &[&'static str]| values[rng.random_range(0..values.len())];
    match column {
        _ if one(&["", "", "", "", "", "", "", "", "", "NULL"]) == "NULL" => "NULL",
        "u" => one(&["0", "4", "5", "9223372036854775807", "9223372036854775808"]),
        "i" | "n" => one(&numbers),
        "s" | "b" => one(&texts),
        "d" if one(&["", "", "", "x"]) == "x" => one(&days),
        _ => one(&times),
    }
}

const NAMES: [&str; 8] = ["i", "u", "s", "b", "d", "t", "z", "n"];

fn condition(rng: &mut StdRng) -> String {
    let column = NAMES[rng.random_range(0..NAMES.len())];
    let (a, b) = (value(rng, column), value(rng, column));
    match rng.random_range(0..11) {
        0..3 => format!("{column} = {a}"),
        3 => format!("{column} <=> {a}"),
        4 => format!("{column} IN ({a}, {b})"),
        5 => format!("{column} NOT IN ({a}, {b})"),
        6 => format!("{column} BETWEEN {a} AND {b}"),
        7 => format!("{column} NOT BETWEEN {a} AND {b}"),
        8 => format!("{column} >= {a} AND {column} < {b}"),
        9 => format!("{column} <= {a} OR {column} IS NULL"),
        _ => format!("{column} <> {a}"),
    }
}

/// Compares partitioned tables with an unpartitioned copy under random conditions. This guards against
/// incorrect pruning with collations, multi-column keys and non-monotonic partitioning functions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_loses_no_rows_under_any_partitioning_scheme() {
    let seed = ilmenite_testkit::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET sql_mode = '', time_zone = '+00:00'").await;
    ok(s, &format!("CREATE TABLE t {COLUMNS}")).await;
    let row = |number: i32, rng: &mut StdRng| {
        let values = NAMES.map(|column| value(rng, column));
        format!("({}, {number})", values.join(", "))
    };
    let values: Vec<String> = (0..200).map(|number| row(number, &mut rng)).collect();
    ok(s, &format!("INSERT IGNORE INTO t VALUES {}", values.join(", "))).await;
    for (at, way) in WAYS.iter().enumerate() {
        ok(s, &format!("CREATE TABLE t{at} {COLUMNS} PARTITION BY {way}")).await;
        ok(s, &format!("INSERT INTO t{at} SELECT * FROM t")).await;
    }
    ok(s, "SET time_zone = '+03:00'").await;
    for _ in 0..by_tier(12, 60) {
        let conditions = [(); 2].map(|()| format!("({})", condition(&mut rng)));
        let conditions = conditions.join(["AND", "OR"][rng.random_range(0..2)]);
        let query = |table: &str| format!("SELECT COUNT(*), SUM(k) FROM {table} WHERE {conditions}");
        // Skip a condition that also fails on the unpartitioned table because a value is invalid for the
        // column.
        let Ok(expected) = run(s, &query("t")).await else {
            continue;
        };
        for (at, way) in WAYS.iter().enumerate() {
            let found = run(s, &query(&format!("t{at}"))).await;
            let found = found.map(|found| found.text()).map_err(|error| error.code);
            assert_eq!(found, Ok(expected.text()), "{way}: {conditions} (seed {seed})");
        }
    }
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["200"]);
    node.stop().await;
}
