//! Tests that each optimization reduces the number of rows read and that no optimization changes a result.

use ilmenite_planner::OptimizerSwitches;
use ilmenite_session::SessionContext;

use super::{fails, numbers, ok, rows};
use crate::testing::Node;

const TABLES: &str = "
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT NOT NULL, g INT, name VARCHAR(20) COLLATE utf8mb4_0900_ai_ci, \
    KEY (a), KEY (b), KEY (g), KEY gb (g, b), KEY (name))
INSERT INTO t SELECT n, NULLIF(n % 1000, 7), n DIV 10, NULLIF(n % 4, 3), CONCAT(ELT(n % 3 + 1, 'a', 'A', 'ä'), n DIV 3) FROM numbers
CREATE TABLE few (id INT PRIMARY KEY, a INT)
INSERT INTO few VALUES (1, 5), (2, 5), (3, 9), (4, NULL)
CREATE VIEW sums AS SELECT a, SUM(b) AS s FROM t GROUP BY a
CREATE TABLE u (id BIGINT UNSIGNED PRIMARY KEY, room INT, gone INT, at INT, KEY (room), KEY (room, gone, at))
INSERT INTO u SELECT IF(n % 5 = 0, 18446744073709551615 - n, n), n % 2, NULLIF(n % 3, 0), n FROM numbers
CREATE TABLE pair (x INT, y VARCHAR(9), z INT, PRIMARY KEY (x, y), KEY (z), KEY (y))
INSERT INTO pair SELECT n DIV 2, n % 2, n % 4 FROM numbers
ANALYZE TABLE t, few, u, pair";

/// Queries that must read only a few rows, each with its number of result rows.
const READ_FEW: &[(&str, usize)] = &[
    ("SELECT id FROM t WHERE name LIKE 'a123%'", 33),
    ("SELECT id FROM t WHERE a = 1 OR b = 0", 19),
    ("SELECT id FROM t WHERE a = 1 OR (b = 0 AND g = 0)", 13),
    ("SELECT id FROM t WHERE a NOT BETWEEN 1 AND 998", 20),
    (
        "SELECT id FROM t FORCE INDEX (g) WHERE g = 1 AND id > 9000 ORDER BY id LIMIT 5",
        5,
    ),
    ("SELECT name FROM t WHERE a IN (SELECT a FROM few)", 20),
    (
        "SELECT name FROM t WHERE a = ANY (SELECT a FROM few GROUP BY a)",
        20,
    ),
    ("SELECT name FROM t WHERE id = (SELECT MAX(id) FROM t)", 1),
    ("SELECT EXISTS (SELECT * FROM t)", 1),
    ("SELECT * FROM sums WHERE a = 5", 1),
    (
        "SELECT a FROM t UNION ALL SELECT id FROM t ORDER BY a DESC LIMIT 2, 3",
        3,
    ),
    (
        "SELECT b FROM t UNION ALL SELECT id FROM t ORDER BY 1 LIMIT 12",
        12,
    ),
    (
        "SELECT s FROM t LEFT JOIN sums ON sums.a = t.id WHERE t.id = 5",
        1,
    ),
    (
        "SELECT * FROM (SELECT a FROM t UNION ALL SELECT b FROM t) u WHERE a = 5",
        20,
    ),
    (
        "SELECT * FROM (SELECT a, RANK() OVER (PARTITION BY a ORDER BY id) r FROM t) w WHERE a = 5 AND r < 3",
        2,
    ),
    (
        "WITH c AS (SELECT * FROM t WHERE g = 1) SELECT c.name FROM few LEFT JOIN c ON c.id = few.id",
        4,
    ),
    ("SELECT * FROM (SELECT * FROM t) d ORDER BY id DESC LIMIT 3", 3),
    (
        "SELECT few.id FROM few LEFT JOIN t USE INDEX (a) ON t.id = few.a",
        4,
    ),
    ("SELECT DISTINCT g FROM t", 4),
    ("SELECT MIN(a), MAX(a), MAX(id) FROM t", 1),
    ("SELECT id FROM t WHERE NOT a", 10),
    ("SELECT id FROM t WHERE NOT (a > 1 OR g = 1)", 10),
    ("SELECT a, SUM(b) FROM t GROUP BY a HAVING a = 5", 1),
    ("SELECT id FROM few WHERE a IN (SELECT b FROM t)", 3),
    (
        "SELECT id FROM few WHERE id NOT IN (SELECT b FROM t WHERE g = 9)",
        4,
    ),
    (
        "SELECT x.name FROM t LEFT JOIN t x ON x.a = t.b JOIN few ON few.id = t.id",
        40,
    ),
    ("SELECT g, MAX(b) FROM t GROUP BY g", 4),
    ("SELECT g, MIN(b) FROM t WHERE g > 0 GROUP BY g", 2),
    ("SELECT s FROM few LEFT JOIN sums ON sums.a = few.a AND s > 0", 4),
    ("SELECT s FROM sums JOIN few ON sums.a = few.a WHERE s > 0", 3),
    (
        "SELECT c FROM few JOIN (SELECT a, b * 2 c FROM t) d ON d.a = few.a",
        30,
    ),
    (
        "SELECT id FROM few WHERE id = 1 OR a IN (SELECT a FROM t WHERE g = 1)",
        3,
    ),
    (
        "SELECT id FROM few WHERE a IN (SELECT a FROM t GROUP BY a HAVING COUNT(*) = 10)",
        3,
    ),
    (
        "SELECT id FROM few WHERE a IN (SELECT a FROM t WHERE b IN (SELECT id FROM t WHERE g >= 0))",
        3,
    ),
    (
        "WITH c AS (SELECT * FROM t) SELECT y.name FROM c x JOIN c y ON y.a = x.a WHERE x.id = 5",
        10,
    ),
    (
        "SELECT * FROM (SELECT id, a * 2 FROM t) d ORDER BY id DESC LIMIT 2, 3",
        3,
    ),
    (
        "SELECT name FROM t WHERE (8 IS NULL OR a = 8) AND (1 = 0 OR b >= 0)",
        10,
    ),
    ("SELECT id FROM t WHERE name = BINARY 'A5'", 1),
    (
        "SELECT name FROM t WHERE EXISTS (SELECT 1 FROM few WHERE few.a = t.a AND NOT EXISTS (SELECT 1 FROM few x WHERE x.a = few.a AND x.id <> few.id))",
        10,
    ),
    (
        "SELECT id FROM t WHERE id < 3 AND b IN (SELECT DISTINCT a FROM t)",
        3,
    ),
    (
        "SELECT name FROM t WHERE EXISTS (SELECT 1 FROM few WHERE few.id = t.a AND few.a = 5)",
        20,
    ),
    (
        "SELECT name FROM t WHERE EXISTS (SELECT 1 FROM few WHERE few.a = t.a)",
        20,
    ),
    (
        "SELECT id FROM few WHERE EXISTS (SELECT 1 FROM t JOIN t x ON x.id = t.b WHERE t.a = few.a)",
        3,
    ),
    (
        "SELECT x.name FROM few LEFT JOIN (t JOIN t x ON x.id = t.b AND x.id > 300) ON t.a = few.a",
        19,
    ),
    (
        "SELECT y.name FROM few LEFT JOIN (t LEFT JOIN t x ON x.id = t.b AND x.id > 300 LEFT JOIN t y ON y.id = x.a) ON t.a = few.a",
        31,
    ),
    ("SELECT t.name FROM few JOIN t ON t.a = few.a OR t.b = few.id", 70),
    (
        "SELECT x.name FROM few JOIN t ON t.a = few.a OR t.b = few.id JOIN t x ON x.id = t.b",
        70,
    ),
    (
        "SELECT t.name FROM few LEFT JOIN t ON t.a = few.a OR t.b = few.a - 5",
        59,
    ),
    (
        "SELECT t.name FROM few JOIN t ON t.id = (SELECT MAX(id) FROM t x WHERE x.a = few.a)",
        3,
    ),
    (
        "SELECT t.name FROM few LEFT JOIN t ON t.id = (SELECT MAX(id) FROM t x WHERE x.a = few.a)",
        4,
    ),
];

/// Queries that must stop after the first batch of an index scan, each with its number of result rows.
const STOP_EARLY: &[(&str, usize)] = &[
    ("SELECT id FROM t ORDER BY a DESC, name, id LIMIT 3, 12", 12),
    ("SELECT a, SUM(b) FROM t GROUP BY a ORDER BY a LIMIT 1, 3", 3),
    ("SELECT DISTINCT b, g FROM t ORDER BY b, g LIMIT 6", 6),
];

/// Queries that must read an index in order and stop after the first batch, each with its first result row.
const IN_ORDER: &[(&str, &str)] = &[
    (
        "SELECT id FROM u WHERE room = 1 ORDER BY id DESC LIMIT 3",
        "18446744073709551610",
    ),
    (
        "SELECT id FROM u FORCE INDEX (room) WHERE room = 1 ORDER BY id LIMIT 3",
        "1",
    ),
    (
        "SELECT id FROM u FORCE INDEX (room) WHERE room = 1 AND id > 9997 ORDER BY id LIMIT 3",
        "9999",
    ),
    (
        "SELECT id FROM u FORCE INDEX (room) WHERE room = 0 AND id < 18446744073709551615 ORDER BY id DESC LIMIT 3",
        "18446744073709551605",
    ),
    (
        "SELECT at FROM u WHERE room = 1 AND gone IS NULL ORDER BY at DESC LIMIT 3",
        "9999",
    ),
    (
        "SELECT x, y FROM pair FORCE INDEX (z) WHERE z = 1 ORDER BY x DESC, y DESC LIMIT 3",
        "4998|1",
    ),
    (
        "SELECT x FROM pair FORCE INDEX (y) WHERE y = '1' AND x > 70 ORDER BY x LIMIT 3",
        "71",
    ),
    (
        "SELECT t.b FROM few JOIN t ON t.g = few.a - 4 WHERE few.id = 1 ORDER BY t.b DESC LIMIT 3",
        "999",
    ),
    (
        "SELECT t.id FROM t LEFT JOIN u ON u.id = t.id WHERE u.gone IS NULL ORDER BY t.id DESC LIMIT 3",
        "9999",
    ),
    (
        "SELECT id FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.id = t.id) ORDER BY id DESC LIMIT 3",
        "9995",
    ),
];

/// Queries that resemble the optimizable ones above, but for which the optimization would be incorrect. Each
/// has its number of result rows.
const LOOK_ALIKE: &[(&str, usize)] = &[
    (
        "SELECT id FROM few WHERE (SELECT 1 FROM few x WHERE x.id = few.id AND few.a = 9) IS NULL",
        3,
    ),
    (
        "SELECT few.id FROM few LEFT JOIN t ON t.id = few.a WHERE 4 IN (t.b, few.id)",
        1,
    ),
    (
        "SELECT few.id FROM few LEFT JOIN sums ON sums.a = few.a WHERE few.a <=> NULL AND s IS NULL",
        1,
    ),
    (
        "SELECT few.id FROM few LEFT JOIN t ON t.id = few.a JOIN few x ON x.a <=> t.id",
        6,
    ),
    (
        "SELECT id FROM few WHERE EXISTS (SELECT 1 FROM few x JOIN few y ON y.id = x.id AND few.id = 1)",
        1,
    ),
    (
        "SELECT * FROM (SELECT id FROM t ORDER BY id LIMIT 3) d WHERE id > 1",
        1,
    ),
    (
        "SELECT * FROM (SELECT id, ROW_NUMBER() OVER (ORDER BY id) r FROM t) w WHERE id = 5 AND r = 6",
        1,
    ),
    (
        "SELECT c FROM (SELECT name, COUNT(*) c FROM t GROUP BY name) d WHERE HEX(name) IN ('6131', '4131') AND c < 3",
        0,
    ),
    (
        "SELECT * FROM (SELECT g, COUNT(*) c FROM t GROUP BY g WITH ROLLUP) d WHERE g IS NULL AND c = 10000",
        1,
    ),
    (
        "WITH c AS (SELECT id FROM few) SELECT 1 FROM c x, c y WHERE x.id = 1 AND y.id = 2",
        1,
    ),
    ("SELECT few.id FROM few LEFT JOIN t ON t.a = few.a", 31),
    (
        "SELECT y.id FROM few LEFT JOIN (few x LEFT JOIN few y ON y.a = COALESCE(x.a, 5)) ON x.id = few.a",
        4,
    ),
    (
        "SELECT x.id FROM few LEFT JOIN (few x LEFT JOIN few y ON y.id = x.id + 1) ON x.a = few.a AND y.a IS NULL",
        4,
    ),
    (
        "SELECT id FROM u FORCE INDEX (room) WHERE room IN (0, 1) ORDER BY room, id LIMIT 3",
        3,
    ),
    (
        "SELECT id FROM u FORCE INDEX (room) WHERE room IN (0, 1) AND id > 9997",
        2002,
    ),
    ("SELECT * FROM (SELECT DISTINCT a FROM few) d", 3),
    (
        "SELECT id FROM t UNION ALL SELECT name FROM t ORDER BY 1 LIMIT 4",
        4,
    ),
    ("SELECT b FROM t UNION SELECT b FROM t ORDER BY 1 LIMIT 4", 4),
    ("SELECT id FROM few WHERE a IN (SELECT a FROM t FOR UPDATE)", 3),
    (
        "SELECT id FROM few LEFT JOIN ((SELECT a FROM t FOR UPDATE) UNION ALL SELECT b FROM t) d USING (a)",
        61,
    ),
    (
        "SELECT id FROM few WHERE a IN ((SELECT a FROM t FOR UPDATE) UNION ALL SELECT b FROM t)",
        3,
    ),
    (
        "SELECT id FROM t FORCE INDEX (gb) WHERE g > 7 OR (g = 7 AND b > EXP(CONNECTION_ID() + 1000))",
        0,
    ),
    (
        "SELECT id FROM few WHERE id = 1 OR (a IN (SELECT a FROM t GROUP BY a)) IS NULL",
        2,
    ),
    (
        "SELECT id FROM few WHERE id = 1 OR a IN (SELECT a FROM (SELECT a FROM t ORDER BY id LIMIT 7) d GROUP BY a)",
        2,
    ),
    (
        "SELECT 1 FROM few LEFT JOIN (SELECT a, RANK() OVER (ORDER BY a) r FROM t) w ON w.a = few.a WHERE r = 61 OR r IS NULL",
        21,
    ),
    (
        "SELECT * FROM (SELECT id, a * 2 c FROM t) d WHERE c = 10 ORDER BY id LIMIT 3",
        3,
    ),
    (
        "SELECT * FROM (SELECT DISTINCT a % 7 c FROM t ORDER BY c) d ORDER BY c DESC LIMIT 3",
        3,
    ),
    (
        "SELECT id FROM t FORCE INDEX (gb) WHERE (g, b, id) < (0, 1, 16) OR (g = 2 AND b > 998)",
        7,
    ),
    (
        "SELECT id FROM few WHERE EXISTS (SELECT 1 FROM pair WHERE x = few.id)",
        4,
    ),
    (
        "SELECT id FROM t WHERE EXISTS (SELECT 1 FROM pair WHERE x = 1 AND y * 0 = t.a)",
        10,
    ),
    (
        "SELECT id FROM t WHERE name = 'A5' COLLATE utf8mb4_bin OR name = BINARY x'ff'",
        1,
    ),
    (
        "SELECT id FROM few WHERE NULL OR (a = 5 AND NULL IS NULL) OR (1 AND a = 9 AND 0)",
        2,
    ),
    (
        "SELECT COUNT(*) FROM (SELECT * FROM t ORDER BY name LIMIT 7) d HAVING COUNT(*) = 7",
        1,
    ),
    ("SELECT g, MAX(b) FROM t WHERE b % 100 = 5 GROUP BY g", 4),
    ("SELECT id FROM t WHERE id = 1 OR a NOT IN (SELECT a FROM few)", 1),
    (
        "SELECT id FROM few WHERE (SELECT COUNT(*) FROM t WHERE t.a + 0 = few.a) = 0",
        1,
    ),
];

async fn with_tables(node: &Node) -> SessionContext {
    let mut ctx = node.session();
    numbers(&mut ctx).await;
    for sql in TABLES.trim().lines() {
        ok(&mut ctx, sql).await;
    }
    ctx
}

/// Asserts that the query does not scan a whole table or a large range.
async fn assert_reads_few(ctx: &mut SessionContext, sql: &str) {
    let plan = ok(ctx, &format!("EXPLAIN ANALYZE FORMAT = ROW {sql}"))
        .await
        .text();
    let large = |text: &str| text.parse::<f64>().is_ok_and(|rows| rows > 400.0);
    let is_limited = |row: &[String]| row[6].contains("keep order:true");
    let reads_much =
        |row: &Vec<String>| large(&row[2]) || (row[0].contains("Scan") && large(&row[1]) && !is_limited(row));
    // Ignore the decorrelated alternative plan of a subquery. The executor switches to that plan only after
    // running the subquery for many rows.
    let mut run = plan
        .iter()
        .take_while(|row| !row[6].contains("decorrelated, used after"));
    assert!(!run.any(reads_much), "{sql}: {plan:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn selective_queries_read_few_rows() {
    let node = Node::open().await;
    let ctx = &mut with_tables(&node).await;
    for (sql, _) in READ_FEW {
        assert_reads_few(ctx, sql).await;
    }
    for (sql, _) in STOP_EARLY {
        let plan = super::plan(ctx, sql).await.unwrap();
        assert!(
            plan.contains("LimitGroups") || plan.contains("LimitWithTies"),
            "{plan}"
        );
    }
    let grouped = super::plan(ctx, "SELECT a, SUM(b) FROM t GROUP BY a LIMIT 3")
        .await
        .unwrap();
    assert!(grouped.contains("LimitGroups"), "{grouped}");
    let counted = super::plan(ctx, "SELECT COUNT(*) FROM (SELECT * FROM t ORDER BY a + b) d")
        .await
        .unwrap();
    assert!(!counted.contains("Sort"), "{counted}");
    for (sql, first) in IN_ORDER {
        let plan = super::plan(ctx, sql).await.unwrap();
        assert!(
            !["TopN", "HashJoin", "LimitWithTies"]
                .iter()
                .any(|slow| plan.contains(slow)),
            "{sql}: {plan}"
        );
        assert_eq!(rows(ctx, sql).await[0], *first, "{sql}");
    }
    assert_reads_few(ctx, "UPDATE t SET b = b + 1 WHERE a IN (SELECT a FROM few)").await;
    assert_reads_few(
        ctx,
        "UPDATE t SET b = b + 1 WHERE EXISTS (SELECT 1 FROM few WHERE few.a = t.a)",
    )
    .await;
    assert_reads_few(ctx, "DELETE FROM t WHERE a = 1 OR b = 0").await;
    assert_reads_few(ctx, "DELETE FROM t ORDER BY id DESC LIMIT 5").await;
    assert_eq!(rows(ctx, "SELECT COUNT(*), MAX(id) FROM t").await, ["9978|9994"]);
    node.stop().await;
}

/// Compares results with all optimizations on and off. The queries cover:
/// - subquery decorrelation, including COUNT over no rows, false filters and NOT IN with NULL
/// - outer join simplification and join reordering
/// - filter pushdown into outer joins, LIMIT, window functions and shared CTEs
/// - index merge, and LIMIT with DISTINCT
/// - a recursive CTE that reads itself in a subquery, which must be rejected
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn optimizations_do_not_change_results() {
    let node = Node::open().await;
    let on = &mut with_tables(&node).await;
    let off = &mut node.session();
    ok(
        off,
        &format!(
            "SET optimizer_switch = '{}'",
            OptimizerSwitches::default().to_string().replace("=on", "=off")
        ),
    )
    .await;
    let mut miscounted = Vec::new();
    for (sql, count) in READ_FEW.iter().chain(STOP_EARLY).chain(LOOK_ALIKE) {
        let mut answers = [rows(on, sql).await, rows(off, sql).await];
        answers.iter_mut().for_each(|rows| rows.sort());
        assert_eq!(answers[0], answers[1], "{sql}");
        miscounted.extend((answers[0].len() != *count).then_some((sql, answers[0].len())));
    }
    assert_eq!(miscounted, []);
    for (sql, _) in IN_ORDER {
        assert_eq!(rows(on, sql).await, rows(off, sql).await, "{sql}");
    }
    let within = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT id FROM few WHERE id IN (SELECT n FROM r)) SELECT * FROM r";
    assert_eq!(fails(on, within).await, 3577);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn optimizer_switch_flags_are_set_individually() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    let all = OptimizerSwitches::default().to_string();
    assert_eq!(rows(ctx, "SELECT @@optimizer_switch").await, [&all[..]]);
    ok(ctx, "SET optimizer_switch = 'semijoin=off'").await;
    ok(ctx, "SET optimizer_switch = 'skip_scan=off,mrr=off'").await;
    assert_eq!(ctx.warnings.count(), 1, "of mrr");
    let expected = all.replace("semijoin=on,skip_scan=on", "semijoin=off,skip_scan=off");
    assert_eq!(rows(ctx, "SELECT @@optimizer_switch").await, [expected]);
    assert_eq!(fails(ctx, "SET optimizer_switch = 'semijoin'").await, 1231);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_candidates_lists_the_plans_that_were_considered() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, KEY (a), KEY (b), KEY (c))",
    )
    .await;
    let numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)";
    ok(
        s,
        &format!("INSERT INTO t {numbers} SELECT i, i, i % 2, i FROM n"),
    )
    .await;
    ok(s, "ANALYZE TABLE t").await;
    let mut weighed = async |query: &str| -> Vec<String> {
        let shown = rows(s, &format!("EXPLAIN FORMAT = 'candidates' {query}")).await;
        let without_numbers = |row: &String| {
            let cells: Vec<&str> = row.split('|').collect();
            format!("{} {}", cells[1], cells[4]).trim_end().to_owned()
        };
        shown.iter().map(without_numbers).collect()
    };
    assert_eq!(
        weighed("SELECT * FROM t WHERE a < 9 AND b = 1").await,
        ["t by index a yes", "t, full scan", "t by index b"]
    );
    let join = "x.c, y.c FROM t x JOIN t y ON y.id = x.c WHERE x.a < 9";
    let shown = weighed(&format!("SELECT {join}")).await;
    assert_eq!(shown[0], "IndexJoin of x with y yes");
    for other in [
        "HashJoin of x with y",
        "HashJoin of y with x",
        "IndexJoin of y with x",
    ] {
        assert!(shown.iter().any(|way| way == other), "{shown:#?}");
    }
    let shown = weighed(&format!("SELECT /*+ HASH_JOIN(x, y) */ {join}")).await;
    assert_eq!(shown[..2], ["IndexJoin of x with y", "HashJoin of y with x yes"]);
    let shown = weighed(&format!("SELECT {}", join.replace("JOIN", "LEFT JOIN"))).await;
    assert_eq!(shown[..2], ["IndexJoin of x with y yes", "HashJoin of x with y"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyset_pagination_seeks_to_the_start_of_the_page() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    // With keyset pagination, the scan must start at the last key of the previous page. Reading an earlier
    // index entry raises a division-by-zero warning, which lets the test detect the extra read.
    for (after, is_found) in [
        ("(g, b) > (1, 990)", true),
        ("g > 1 OR (g = 1 AND b > 990)", true),
        ("(g, b + 0) > (1, 990)", false),
    ] {
        let read = format!("FROM t FORCE INDEX (gb) WHERE 1 / (g * 1000 + b - 1005) AND ({after})");
        assert_eq!(
            rows(s, &format!("SELECT g, b {read} ORDER BY g, b LIMIT 2")).await,
            ["1|991", "1|991"]
        );
        assert_eq!(s.warnings.count() == 0, is_found, "{after}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equality_that_matches_several_index_values_does_not_imply_order() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, a BIGINT, at TIMESTAMP NULL, KEY (a), KEY (at))
        SET time_zone = '+00:00'
        INSERT INTO t VALUES (1, 9007199254740993, '2020-10-25 01:30:00'), (2, 9007199254740992, '2020-10-25 00:30:00')
        SET time_zone = 'Europe/Berlin', @near = 9007199254740992e0";
    for sql in script.lines() {
        ok(s, sql).await;
    }
    for read in ["(a) WHERE a = @near", "(at) WHERE at = '2020-10-25 02:30:00'"] {
        let sql = format!("SELECT id FROM t FORCE INDEX {read} ORDER BY id");
        assert_eq!(rows(s, &sql).await, ["1", "2"], "{read}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chained_ctes_with_two_references_are_planned_once() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE c0 (id INT, x INT)").await;
    let cte = |n: u32| {
        format!(
            "c{} AS (SELECT id, (SELECT MAX(x) FROM c{n}) + (SELECT MIN(x) FROM c{n}) x FROM c0)",
            n + 1
        )
    };
    let sql = format!(
        "WITH {} SELECT * FROM c10",
        Vec::from_iter((0..10).map(cte)).join(", ")
    );
    ok(s, &sql).await;
    let subqueries = s.plan.as_ref().unwrap().planned.subqueries().len();
    assert!(subqueries <= 30, "{subqueries}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invisible_index_is_chosen_only_with_its_switch() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    ok(ctx, "CREATE TABLE t (a INT, UNIQUE hidden (a) INVISIBLE)").await;
    for switch in ["off", "on", "default"] {
        ok(
            ctx,
            &format!("SET optimizer_switch = 'use_invisible_indexes={switch}'"),
        )
        .await;
        let shown = super::plan(ctx, "SELECT * FROM t WHERE a = 1").await.unwrap();
        assert_eq!(shown.contains("hidden"), switch == "on", "{shown}");
    }
    node.stop().await;
}
