//! Tests that loose index scans (skip scans) are chosen when expected and do not change results.

use super::{numbers, ok, plan, rows};
use crate::testing::Node;

const TABLES: &str = "
CREATE TABLE t (id INT PRIMARY KEY, g INT, k INT NOT NULL, v INT, name VARCHAR(9) COLLATE utf8mb4_0900_ai_ci, \
    KEY (g), KEY gv (g, v), KEY gkv (g, k, v), KEY (name))
INSERT INTO t SELECT n, NULLIF(n % 4, 3), n % 3, IF(n % 4 = 2 OR n % 5 = 0, NULL, n - 50), ELT(n % 5 + 1, 'a', 'A', 'b', 'ä') FROM numbers
CREATE TABLE series (place VARCHAR(9), at INT, v INT, PRIMARY KEY (place, at), KEY (place, v) INVISIBLE)
INSERT INTO series SELECT ELT(n % 3 + 1, '', 'a', 'ab'), n - 50, n % 7 FROM numbers
CREATE TABLE u (id BIGINT UNSIGNED PRIMARY KEY, g INT, KEY (g))
INSERT INTO u SELECT IF(n % 5 = 0, 18446744073709551615 - n, n), n % 2 FROM numbers
ANALYZE TABLE t, series, u";

/// The test cases: a query, the number of loose index scans in its plan, and its result rows.
const QUERIES: &[(&str, usize, &str)] = &[
    (
        "SELECT g, MIN(v) FROM t GROUP BY g",
        1,
        "0|-46 1|-49 2|NULL NULL|-47",
    ),
    (
        "SELECT g, MIN(v), MAX(v) FROM t GROUP BY g",
        2,
        "0|-46|9946 1|-49|9947 2|NULL|NULL NULL|-47|9949",
    ),
    (
        "SELECT k, MIN(v), MAX(v) FROM t WHERE g = 1 GROUP BY k",
        2,
        "0|-41|9943 1|-49|9947 2|-33|9939",
    ),
    (
        "SELECT g, MAX(id) FROM t GROUP BY g",
        1,
        "0|9996 1|9997 2|9998 NULL|9999",
    ),
    ("SELECT MAX(v) FROM t WHERE g IN (0, 2)", 1, "9946"),
    (
        "SELECT COUNT(DISTINCT g), SUM(DISTINCT g), MAX(g) FROM t",
        1,
        "3|3|2",
    ),
    ("SELECT COUNT(DISTINCT g, k) FROM t", 1, "9"),
    (
        "SELECT g, COUNT(DISTINCT k) FROM t GROUP BY g",
        1,
        "0|3 1|3 2|3 NULL|3",
    ),
    ("SELECT COUNT(DISTINCT name) FROM t", 1, "2"),
    ("SELECT DISTINCT g FROM t WHERE k = 2", 1, "0 1 2 NULL"),
    (
        "SELECT place, MIN(at), MAX(at) FROM series GROUP BY place",
        2,
        "ab|-48|9948 a|-49|9947 |-50|9949",
    ),
    ("SELECT DISTINCT place FROM series WHERE place > ''", 1, "a ab"),
    ("SELECT COUNT(DISTINCT g), COUNT(*) FROM t", 0, "3|10000"),
    (
        "SELECT g, MIN(k), MAX(v) FROM t GROUP BY g",
        0,
        "0|0|9946 1|0|9947 2|0|NULL NULL|0|9949",
    ),
    ("SELECT COUNT(DISTINCT name COLLATE utf8mb4_bin) FROM t", 0, "4"),
    (
        "SELECT COUNT(DISTINCT name) FROM t WHERE HEX(name) = '41'",
        0,
        "1",
    ),
    (
        "SELECT place, MAX(v) FROM series GROUP BY place",
        0,
        "ab|6 a|6 |6",
    ),
    (
        "SELECT g, MAX(id) FROM u GROUP BY g",
        0,
        "0|18446744073709551615 1|18446744073709551610",
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skip_scan_is_used_when_only_group_boundaries_are_needed() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    for sql in TABLES.trim().lines() {
        ok(s, sql).await;
    }
    for switch in ["on", "off"] {
        ok(s, &format!("SET optimizer_switch = 'skip_scan={switch}'")).await;
        for (sql, scans, expected) in QUERIES {
            let shown = plan(s, sql).await.unwrap();
            let is_scan = |line: &&str| {
                line.split(':')
                    .next()
                    .is_some_and(|name| name.contains("SkipScan"))
            };
            let scans = if switch == "on" { *scans } else { 0 };
            assert_eq!(shown.lines().filter(is_scan).count(), scans, "{sql}: {shown}");
            let mut answer = rows(s, sql).await;
            answer.sort();
            assert_eq!(answer.join(" "), *expected, "{sql}");
        }
    }
    node.stop().await;
}
