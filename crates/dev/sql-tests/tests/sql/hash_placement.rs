//! Tests that HASH and KEY partitioning places rows as MySQL does.

use ilmenite_session::SessionContext;

use super::program_privileges::all;
use super::{fails, ok, rows};
use crate::testing::Node;

const INTEGERS: &str = "NULL|0|1|-1|-2|5|6|13|32|97|-128";
const TEXTS: &str = "NULL|''|'a'|'Hello'|'abc  '|'zz top'|'Éé'";
const ASCII: &str = "NULL|''|'a'|'Hello'|'zz top'";
const DATES: &str = "NULL|'2024-01-05 01:02:03.25'|'1999-12-31'|'2001-03-01 20:20:20'|'2037-11-01'";
const TIMES: &str = "'1:2:3.5'|'-10:00:01.25'|'100:1:1'|'0:0:0'";
const FRACTIONS: &str = "0|1.5|-300.25|32|97";
const MEMBERS: &str = "'a'|'e'|'i'|NULL";
const YEARS: &str = "0|1932|1997|2024|2155";
const BITS: &str = "0|1|32|97|300";

/// A column type, a partitioning method, values, and the number of the partition that MySQL 8.4 gives each value.
const CASES: &[(&str, &str, &str, &str)] = &[
    ("INT", "HASH (a)", INTEGERS, "10112566462"),
    ("INT", "HASH (a + 3)", INTEGERS, "13421122026"),
    ("INT", "LINEAR HASH (a)", INTEGERS, "00136565010"),
    ("INT", "LINEAR KEY (a)", INTEGERS, "21433030143"),
    ("INT", "KEY ALGORITHM = 1 (a)", INTEGERS, "21452331046"),
    ("INT", "KEY (n, a)", INTEGERS, "24225550225"),
    ("TINYINT", "KEY (a)", INTEGERS, "25142005161"),
    ("SMALLINT", "KEY (a)", INTEGERS, "23546064524"),
    ("MEDIUMINT", "KEY (a)", INTEGERS, "21345001545"),
    ("INT", "KEY (a)", INTEGERS, "21452331056"),
    ("BIGINT", "KEY (a)", INTEGERS, "21431331051"),
    ("DECIMAL(12, 2)", "KEY (a)", FRACTIONS, "40654"),
    ("FLOAT", "KEY (a)", FRACTIONS, "12422"),
    ("DOUBLE", "KEY (a)", FRACTIONS, "15041"),
    ("DATE", "KEY (a)", DATES, "20151"),
    ("DATETIME", "KEY (a)", DATES, "20630"),
    ("DATETIME(2)", "KEY (a)", DATES, "25444"),
    ("TIMESTAMP(6)", "KEY (a)", DATES, "20043"),
    ("TIME(3)", "KEY (a)", TIMES, "1301"),
    ("YEAR", "KEY (a)", YEARS, "51624"),
    ("BIT(12)", "KEY (a)", BITS, "16140"),
    ("ENUM('a','e','i')", "KEY (a)", MEMBERS, "1142"),
    (
        "SET('a','b','c','d','e','f','g','h','i')",
        "KEY (a)",
        MEMBERS,
        "5442",
    ),
    ("VARBINARY(9)", "KEY (a)", TEXTS, "2154302"),
    ("CHAR(9) COLLATE utf8mb4_0900_ai_ci", "KEY (a)", ASCII, "20555"),
    ("CHAR(9) COLLATE utf8mb4_0900_as_cs", "KEY (a)", ASCII, "21540"),
    (
        "VARCHAR(9) COLLATE utf8mb4_0900_ai_ci",
        "KEY (a, n)",
        TEXTS,
        "2024033",
    ),
    (
        "VARCHAR(9) COLLATE utf8mb4_0900_ai_ci",
        "KEY (a)",
        TEXTS,
        "2553320",
    ),
    ("VARCHAR(9) COLLATE utf8mb4_0900_bin", "KEY (a)", TEXTS, "2154402"),
    ("VARCHAR(9) COLLATE utf8mb4_bin", "KEY (a)", TEXTS, "2154402"),
    (
        "VARCHAR(9) COLLATE utf8mb4_general_ci",
        "KEY (a)",
        TEXTS,
        "2122651",
    ),
    (
        "VARCHAR(9) COLLATE utf8mb4_unicode_ci",
        "KEY (a)",
        TEXTS,
        "2146026",
    ),
    (
        "VARCHAR(9) COLLATE latin1_swedish_ci",
        "KEY (a)",
        TEXTS,
        "2160630",
    ),
    ("VARCHAR(9) COLLATE latin1_bin", "KEY (a)", TEXTS, "2154406"),
    (
        "VARCHAR(9) COLLATE latin2_general_ci",
        "KEY (a)",
        TEXTS,
        "2163021",
    ),
    ("VARCHAR(9) COLLATE utf16_bin", "KEY (a)", TEXTS, "2136010"),
    ("VARCHAR(9) COLLATE utf32_general_ci", "KEY (a)", TEXTS, "2126021"),
    ("VARCHAR(9) COLLATE gbk_chinese_ci", "KEY (a)", ASCII, "21603"),
];

async fn fill(s: &mut SessionContext, ty: &str, method: &str, values: &str) {
    let tuples = Vec::from_iter(
        values
            .split('|')
            .enumerate()
            .map(|(n, value)| format!("({n}, {value})")),
    );
    let script = format!(
        "SET time_zone = '+00:00'; DROP TABLE IF EXISTS t;
         CREATE TABLE t (n INT, a {ty}) PARTITION BY {method} PARTITIONS 7; INSERT INTO t VALUES {}",
        tuples.join(", ")
    );
    all(s, &script).await;
}

/// Returns the number of each row's partition.
async fn placement(s: &mut SessionContext) -> String {
    let selects = Vec::from_iter((0..7).map(|p| format!("SELECT n, {p} AS p FROM t PARTITION (p{p})")));
    let query = format!(
        "SELECT p FROM ({}) AS placed ORDER BY n",
        selects.join(" UNION ALL ")
    );
    rows(s, &query).await.concat()
}

fn expected(ty: &str, method: &str) -> &'static str {
    CASES
        .iter()
        .find(|case| (case.0, case.1) == (ty, method))
        .unwrap()
        .3
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_in_the_same_partitions_as_in_mysql() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (ty, method, values, expected) in CASES {
        fill(s, ty, method, values).await;
        assert_eq!(placement(s).await, *expected, "{ty} {method}");
        // Pruning must find what a scan of all partitions finds, also for another spelling of a value.
        for value in values
            .split('|')
            .flat_map(|value| [value.to_owned(), value.replace('É', "e")])
        {
            let scanned = rows(s, &format!("SELECT SUM(a <=> {value}) FROM t")).await;
            let pruned = rows(s, &format!("SELECT COUNT(*) FROM t WHERE a <=> {value}")).await;
            assert_eq!(pruned, scanned, "{ty} {method} {value}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn placement_follows_changes_of_the_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    fill(s, "SMALLINT", "KEY (a)", INTEGERS).await;
    ok(s, "ALTER TABLE t MODIFY a INT").await;
    assert_eq!(placement(s).await, expected("INT", "KEY (a)"));
    all(
        s,
        "ALTER TABLE t MODIFY a INT FIRST; ALTER TABLE t PARTITION BY KEY (n, a) PARTITIONS 7",
    )
    .await;
    ok(s, "ALTER TABLE t MODIFY n INT FIRST").await;
    assert_eq!(placement(s).await, expected("INT", "KEY (n, a)"));
    for method in ["KEY ALGORITHM = 1 (a)", "LINEAR HASH (a)"] {
        let script = format!(
            "ALTER TABLE t PARTITION BY {method} PARTITIONS 5; ALTER TABLE t ADD PARTITION PARTITIONS 2;
             ADMIN CHECK TABLE t"
        );
        all(s, &script).await;
        assert_eq!(placement(s).await, expected("INT", method));
        let definition = rows(s, "SHOW CREATE TABLE t").await.concat().replace('`', "");
        assert!(definition.contains(method), "{definition}");
    }
    ok(s, "ALTER TABLE t TRUNCATE PARTITION p3").await;
    assert_eq!(
        placement(s).await,
        expected("INT", "LINEAR HASH (a)").replace('3', "")
    );
    assert_eq!(
        fails(s, "ALTER TABLE t PARTITION BY KEY ALGORITHM = 3 (a)").await,
        1064
    );

    // A CHAR is hashed with its padding.
    let ty = "CHAR(9) COLLATE utf8mb4_0900_ai_ci";
    fill(s, &ty.replace("(9)", "(8)"), "KEY (a)", ASCII).await;
    ok(s, &format!("ALTER TABLE t MODIFY a {ty}")).await;
    assert_eq!(placement(s).await, expected(ty, "KEY (a)"));
    assert_eq!(rows(s, "SELECT n FROM t WHERE a = 'héllö'").await, ["3"]);
    node.stop().await;
}
