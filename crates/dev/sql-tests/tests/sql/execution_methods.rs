//! Tests that merge joins, index intersections, runtime filters and other execution methods are chosen when
//! expected and give the same results as other plans.

use ilmenite_session::SessionContext;

use super::{numbers, ok, plan, rows};
use crate::testing::Node;

const TABLES: &str = "
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, name VARCHAR(9) COLLATE utf8mb4_0900_ai_ci, KEY (a), KEY (b), KEY (c))
INSERT INTO t SELECT n, NULLIF(n % 20, 3), n % 19, n % 17, CONCAT(ELT(n % 3 + 1, 'a', 'A', 'ä'), n % 700) FROM numbers
CREATE TABLE pair (x INT, y INT, z BIGINT UNSIGNED, name VARCHAR(9) COLLATE utf8mb4_0900_ai_ci, PRIMARY KEY (x, y))
INSERT INTO pair SELECT n DIV 3 * 2, n % 19, NULLIF(n % 30, 4), CONCAT('A', n) FROM numbers WHERE n < 200
CREATE TABLE nothing (x INT PRIMARY KEY)
ANALYZE TABLE t, pair";

async fn with_tables(node: &Node) -> SessionContext {
    let mut s = node.session();
    numbers(&mut s).await;
    for sql in TABLES.lines().skip(1) {
        ok(&mut s, sql).await;
    }
    s
}

/// A merge join gives the same result as a hash join. It must sort any input that is not already in join key
/// order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merge_join_matches_hash_join() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    // Each case lists the join and the number of its inputs that need a sort.
    for (from, sorts) in [
        ("t JOIN pair p ON p.x = t.id", 0),
        ("t LEFT JOIN pair p ON p.x = t.id AND p.y > t.b", 0),
        ("pair t JOIN pair p ON p.y = t.y AND p.x = t.x", 0),
        ("t JOIN pair p ON p.x = t.id AND p.y = t.b", 0),
        ("t JOIN pair p ON p.y = t.id", 1),
        ("t LEFT JOIN pair p ON p.z = t.a AND p.x > t.id", 2),
        ("pair p LEFT JOIN t ON p.z = t.a AND t.c = 0", 2),
        ("t JOIN pair p ON p.name = t.name", 2),
    ] {
        let query = |hint| {
            format!(
                "SELECT /*+ {hint}(p) */ COUNT(*), SUM(CRC32(CONCAT_WS(t.name, p.x, p.y))), SUM(CRC32(t.name)) FROM {from}"
            )
        };
        let shown = plan(s, &query("MERGE_JOIN")).await.unwrap();
        assert!(shown.contains("MergeJoin"), "{shown}");
        assert_eq!(shown.matches("Sort").count(), sorts, "{shown}");
        assert_eq!(
            rows(s, &query("MERGE_JOIN")).await,
            rows(s, &query("HASH_JOIN")).await,
            "{from}"
        );
    }
    for query in [
        "SELECT COUNT(*) FROM t WHERE EXISTS (SELECT * FROM pair WHERE x = t.id AND y <> t.b)",
        "SELECT COUNT(*) FROM t WHERE NOT EXISTS (SELECT * FROM pair WHERE z = t.a)",
        "SELECT COUNT(*), COUNT(x) FROM t LEFT JOIN nothing ON x = t.id",
        // The left input's order must be preserved for ORDER BY, so it cannot be sorted for a merge join.
        "SELECT t.id FROM t LEFT JOIN pair ON x = t.a ORDER BY t.id DESC LIMIT 9",
        "SELECT t.id FROM t JOIN pair ON x = t.a ORDER BY t.id LIMIT 9",
    ] {
        ok(s, "SET optimizer_switch = DEFAULT").await;
        let expected = rows(s, query).await;
        ok(s, "SET optimizer_switch = 'hash_join=off,index_join=off'").await;
        assert_eq!(rows(s, query).await, expected, "{query}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_intersection_fetches_only_rows_found_in_all_indexes() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    // Fetching a row that does not match raises a division-by-zero warning, which lets the test detect
    // unnecessary fetches.
    let query =
        "SELECT id FROM t WHERE 1 / (b = 2 AND a = 1 AND name > '') AND a = 1 AND b = 2 ORDER BY name, id";
    let shown = plan(s, query).await.unwrap();
    assert!(shown.contains("type: intersection"), "{shown}");
    let hinted =
        "SELECT /*+ USE_INDEX_MERGE(t, a, b, c) */ name FROM t WHERE a = 1 AND b IN (2, 3) AND c < 9";
    assert_eq!(
        plan(s, hinted).await.unwrap().matches("IndexRangeScan").count(),
        3
    );
    for (before, is_intersected) in [
        ("DO 0", true),
        ("SET ilmenite_vectorized_min_rows = 0", true),
        (
            "BEGIN; UPDATE t SET b = 2 WHERE id = 1; INSERT INTO t VALUES (-1, 1, 2, 0, 'new')",
            true,
        ),
        ("COMMIT; SET tidb_mem_quota_query = 100000", false),
    ] {
        for sql in before.split(';') {
            ok(s, sql).await;
        }
        for query in [hinted, query] {
            let whole = query
                .replace("FROM t", "FROM t USE INDEX ()")
                .replace("/*+", "/*");
            let (mut expected, mut found) = (rows(s, &whole).await, rows(s, query).await);
            expected.sort();
            found.sort();
            assert!(found.len() > 20 && found == expected, "{before}: {query}");
        }
        assert_eq!(s.warnings.count() == 0, is_intersected, "{before}");
    }
    node.stop().await;
}

/// Runtime filters skip rows that cannot match a join, but must not drop rows from the preserved side of an
/// outer join.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runtime_filters_skip_rows_without_a_join_match() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    ok(s, "SET optimizer_switch = 'index_join=off'").await;
    for (from, is_filtered) in [
        ("t JOIN pair p ON p.x = t.id", true),
        ("t JOIN pair p ON p.name = t.name AND p.y = t.b", true),
        ("t FORCE INDEX (a) JOIN pair p ON p.x = t.id AND t.a > 5", true),
        (
            "t LEFT JOIN pair q ON q.z = t.a STRAIGHT_JOIN pair p ON p.x = t.id",
            true,
        ),
        ("t JOIN pair p ON p.y = t.b", false),
        ("t LEFT JOIN pair p ON p.x = t.id", false),
    ] {
        let query = format!("SELECT COUNT(*), SUM(CRC32(CONCAT_WS(t.name, p.x, p.y))) FROM {from}");
        ok(s, "SET ilmenite_vectorized_min_rows = 1000000000").await;
        let expected = rows(s, &query).await;
        ok(s, "SET ilmenite_vectorized_min_rows = 0").await;
        assert_eq!(rows(s, &query).await, expected, "{from}");
        let shown = rows(s, &format!("EXPLAIN ANALYZE FORMAT = ROW {query}"))
            .await
            .join("\n");
        assert_eq!(
            shown.contains("left out by runtime filters"),
            is_filtered,
            "{shown}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_join_switches_to_a_full_scan_for_many_outer_rows() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for sql in [
        "CREATE TABLE asks (n INT PRIMARY KEY, x BIGINT, u INT UNSIGNED, y INT)",
        "INSERT INTO asks SELECT n, NULLIF(n DIV 2 * 13 - 20, 6), n * 7, n % 3 FROM numbers WHERE n < 700",
        "CREATE TABLE wide (x INT, y INT, k INT, v INT, PRIMARY KEY (x, y), KEY (k))",
        "INSERT INTO wide SELECT n DIV 2, n % 2, NULLIF(n, 7), n % 11 FROM numbers",
        "ANALYZE TABLE asks, wide",
    ] {
        ok(s, sql).await;
    }
    for (from, is_whole) in [
        ("asks a JOIN t r ON r.id = a.x AND r.c > 3", true),
        ("asks a JOIN t r ON r.id = a.u AND r.b > a.y", true),
        ("asks a LEFT JOIN wide r ON r.x = a.x AND r.v <> a.y", true),
        (
            "asks a LEFT JOIN wide r ON r.x = a.x AND r.y = a.y AND r.v > 2",
            true,
        ),
        ("asks a JOIN wide r ON r.k = a.u AND r.v < 9", true),
        ("asks a JOIN wide r ON r.x = a.x AND a.n < 70", false),
        ("asks a JOIN wide r ON r.x = a.x + 1", false),
    ] {
        let of_right = if from.contains("wide") {
            "r.x, r.y, r.v"
        } else {
            "r.id, r.name"
        };
        let query = |hint: &str| {
            format!("SELECT {hint} COUNT(*), SUM(CRC32(CONCAT_WS('-', a.n, {of_right}))) FROM {from}")
        };
        ok(s, "SET ilmenite_vectorized_min_rows = 1000000000").await;
        let expected = rows(s, &query("/*+ HASH_JOIN(r) */")).await;
        ok(s, "SET ilmenite_vectorized_min_rows = 0").await;
        for (hint, is_whole) in [("", is_whole), ("/*+ INL_JOIN(r) */", false)] {
            assert_eq!(rows(s, &query(hint)).await, expected, "{hint} {from}");
            let shown = rows(s, &format!("EXPLAIN ANALYZE FORMAT = ROW {}", query(hint)))
                .await
                .join("\n");
            assert!(shown.contains("IndexJoin"), "{shown}");
            assert_eq!(shown.contains("left out by runtime filters"), is_whole, "{shown}");
        }
    }
    node.stop().await;
}

/// Creates the 3 MB table `notes` and returns a session that uses vectorized execution.
async fn with_long_rows(node: &Node) -> SessionContext {
    let mut s = node.session();
    numbers(&mut s).await;
    for sql in [
        "CREATE TABLE notes (id INT PRIMARY KEY, v INT, note TEXT)",
        "INSERT INTO notes SELECT n, n % 2, REPEAT('x', 3000) FROM numbers WHERE n < 1000",
        "ANALYZE TABLE numbers, notes",
        "SET ilmenite_vectorized_min_rows = 0",
    ] {
        ok(&mut s, sql).await;
    }
    s
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_join_uses_small_batches_when_wide_rows_exceed_the_quota() {
    let node = Node::open().await;
    let s = &mut with_long_rows(&node).await;
    ok(s, "SET tidb_mem_quota_query = 1048576").await;
    // In this index join, the first 3,000 left rows have no match. They have already been returned when the
    // later rows start to match wide right rows.
    let query = "SELECT /*+ INL_JOIN(r) */ LENGTH(r.note) FROM numbers LEFT JOIN notes r ON r.id = n - 3000 \
                 WHERE n < 4000";
    assert_eq!(
        rows(s, query).await,
        [vec!["NULL"; 3000], vec!["3000"; 1000]].concat()
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_join_does_not_scan_a_table_of_wide_rows_for_few_lookups() {
    let node = Node::open().await;
    let s = &mut with_long_rows(&node).await;
    let query = "EXPLAIN ANALYZE FORMAT = ROW SELECT SUM(r.v) FROM numbers LEFT JOIN notes r ON r.id = n WHERE n < 80";
    let shown = rows(s, query).await.join("\n");
    assert!(shown.contains("IndexJoin"), "{shown}");
    assert!(!shown.contains("left out by runtime filters"), "{shown}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hints_disable_plan_choices_also_in_update_and_delete() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    let or = "SELECT /*+ ? */ name FROM t WHERE id = 1 OR a = 100";
    let and = "SELECT /*+ ? */ name FROM t WHERE a = 1 AND b = 2";
    let exists = "FROM t WHERE EXISTS (SELECT /*+ ? */ * FROM pair WHERE x = t.id)";
    let (select, delete) = (format!("SELECT name {exists}"), format!("DELETE {exists}"));
    // Each case lists a statement, a hint, and plan text that appears without the hint but not with it.
    for (text, hint, part) in [
        (or, "NO_INDEX_MERGE()", "type: union"),
        (or, "NO_INDEX_MERGE(t)", "type: union"),
        (and, "NO_INDEX_MERGE(t)", "type: intersection"),
        (&select[..], "NO_SEMIJOIN()", "Join"),
        (&delete[..], "NO_SEMIJOIN()", "each of subquery"),
        (
            "UPDATE /*+ ? */ t SET c = 0 WHERE a = 100",
            "NO_INDEX(t a)",
            "index:a",
        ),
        (
            "UPDATE /*+ ? */ IGNORE t SET c = 0 WHERE a = 100",
            "USE_INDEX(t, PRIMARY)",
            "index:a",
        ),
        (
            "DELETE /*+ ? */ IGNORE FROM t WHERE a = 100",
            "IGNORE_INDEX(t, a)",
            "index:a",
        ),
        (
            "DELETE /*+ ? */ t FROM t JOIN pair ON x = t.id",
            "HASH_JOIN(t)",
            "IndexJoin",
        ),
    ] {
        let shown = plan(s, &text.replace("/*+ ? */", "")).await.unwrap();
        assert!(shown.contains(part), "{text}: {shown}");
        let shown = plan(s, &text.replace('?', hint)).await.unwrap();
        assert!(!shown.contains(part), "{hint} in {text}: {shown}");
    }
    for (hint, is_ignored) in [
        ("NO_INDEX_MERGE(t)", false),
        ("NO_INDEX_MERGE(t a)", true),
        ("NO_SEMIJOIN(FIRSTMATCH)", true),
    ] {
        rows(s, &or.replace('?', hint)).await;
        assert_eq!(s.warnings.count() > 0, is_ignored, "{hint}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_aggregation_below_a_join_gives_the_same_groups() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for sql in [
        "CREATE TABLE sales (id INT PRIMARY KEY, k INT, n INT, price DECIMAL(9, 2), day DATE, w CHAR(1) COLLATE utf8mb4_0900_ai_ci)",
        "INSERT INTO sales SELECT n, NULLIF(n % 21, 3), IF(n % 21 = 5, NULL, n), NULLIF(n % 97, 1) / 7, \
         '2020-01-01' + INTERVAL n DAY, ELT(n % 4 + 1, 'a', 'A', 'b') FROM numbers WHERE n < 3000",
        // Some join keys occur twice in this table, and others are missing.
        "CREATE TABLE kinds (id INT PRIMARY KEY, k INT, w CHAR(1) COLLATE utf8mb4_0900_ai_ci)",
        "INSERT INTO kinds SELECT n, n % 18, ELT(n % 2 + 1, 'a', 'b') FROM numbers WHERE n < 20",
        "ANALYZE TABLE sales, kinds",
    ] {
        ok(s, sql).await;
    }
    let all =
        "COUNT(*), COUNT(n), SUM(n), AVG(n), AVG(price), SUM(price * (1 - price)), MIN(day), MAX(price)";
    let by_k = "JOIN kinds a ON a.k = s.k";
    for (calls, rest, is_partial) in [
        (all, by_k, true),
        (all, "JOIN kinds a ON a.k = s.k + 100", true),
        (all, "JOIN kinds a ON a.id = s.k GROUP BY a.id", true),
        (
            all,
            "LEFT JOIN kinds a ON a.k = s.k AND a.id > s.k GROUP BY a.w, s.w",
            true,
        ),
        (
            all,
            "JOIN kinds a ON a.k = s.k JOIN kinds b ON b.id = a.k GROUP BY b.w",
            true,
        ),
        (
            "a.w, AVG(n) * 3",
            "JOIN kinds a ON a.id = s.k GROUP BY a.id HAVING COUNT(n) > 0",
            true,
        ),
        ("COUNT(*)", "JOIN kinds a ON a.w = s.w AND ASCII(s.w) > 90", false),
        ("COUNT(*)", "JOIN kinds a ON a.k = s.n", false),
        ("COUNT(DISTINCT n)", by_k, false),
        ("SUM(n + 1)", by_k, false),
        ("SUM(n * 1e0)", by_k, false),
        ("SUM(n), SUM(a.id)", by_k, false),
    ] {
        let query = format!("SELECT STRAIGHT_JOIN {calls} FROM sales s {rest}");
        ok(s, "SET optimizer_switch = 'partial_aggregation=off'").await;
        let mut expected = rows(s, &query).await;
        expected.sort();
        for (join, min_rows) in [
            ("hash", 0),
            ("hash", 1_000_000),
            ("index", 0),
            ("index", 1_000_000),
        ] {
            ok(s, &format!("SET optimizer_switch = 'default,{join}_join=off'")).await;
            ok(s, &format!("SET ilmenite_vectorized_min_rows = {min_rows}")).await;
            let shown = plan(s, &query).await.unwrap();
            assert_eq!(shown.matches("Agg ").count() == 2, is_partial, "{shown}");
            let mut found = rows(s, &query).await;
            found.sort();
            assert_eq!(found, expected, "{shown}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_selective_subquery_is_evaluated_first() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    let some = "EXISTS (SELECT * FROM pair q WHERE q.x = p.x AND q.y <> p.y)";
    let none = "NOT EXISTS (SELECT * FROM pair r WHERE r.x = p.x AND r.z <> p.z + 1 AND r.y > p.y)";
    for (first, second) in [(some, none), (none, some)] {
        let query = format!("SELECT x, y FROM pair p WHERE {first} AND {second} ORDER BY x, y");
        ok(s, "SET optimizer_switch = 'semijoin=off'").await;
        let expected = rows(s, &query).await;
        ok(s, "SET optimizer_switch = 'semijoin=on,hash_join=off'").await;
        let shown = plan(s, &query).await.unwrap();
        assert!(
            shown.find("table:r").unwrap() < shown.find("table:q").unwrap(),
            "{shown}"
        );
        assert_eq!(rows(s, &query).await, expected, "{shown}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vectorized_grouping_handles_sorted_and_partly_sorted_keys() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    for key in [
        "n DIV 7",
        "n",
        "n % 9000 DIV 7",
        "NULLIF(n DIV 7, 1300)",
        "NULLIF(n DIV 7, 0)",
        "-n DIV 7",
    ] {
        let query = format!("SELECT {key}, COUNT(*), SUM(n), MIN(n) FROM numbers GROUP BY 1");
        ok(s, "SET ilmenite_vectorized_min_rows = 1000000000").await;
        let expected = rows(s, &query).await;
        ok(s, "SET ilmenite_vectorized_min_rows = 0").await;
        assert_eq!(rows(s, &query).await, expected, "{key}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rereading_rows_does_not_duplicate_warnings() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    ok(
        s,
        "SET ilmenite_vectorized_min_rows = 0, tidb_mem_quota_query = 2097152",
    )
    .await;
    let joined = "SELECT /*+ INL_JOIN(p) */ MAX(CONCAT(t.name, t.a, t.b, t.c, p.y)) FROM t \
                  LEFT JOIN pair p ON p.x = t.id";
    // These groups exceed the memory quota in vectorized execution, which forces the aggregation to read its
    // input again.
    let groups = "GROUP BY CONCAT(REPEAT(t.name, 60), '-', t.id) HAVING COUNT(*) > 1";
    for condition in [
        "1 / (t.id - 1) IS NULL OR t.b >= 0",
        "t.b + 1 >= (SELECT 1 / MIN(x) IS NULL FROM pair)",
    ] {
        for query in [
            format!("{joined} WHERE {condition}"),
            format!("SELECT COUNT(*) FROM t WHERE {condition} {groups}"),
        ] {
            rows(s, &query).await;
            assert_eq!(s.warnings.count(), 1, "{query}");
        }
    }
    node.stop().await;
}

/// Partial aggregates computed below a join are stored in extra columns after the tables' columns. A join
/// that spills to disk must save and restore these extra columns too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_aggregates_survive_a_join_that_spills() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for sql in [
        "CREATE TABLE wide (k INT, pad VARCHAR(1000))",
        "INSERT INTO wide SELECT n, LPAD(n, 1000, 'x') FROM numbers WHERE n BETWEEN 2 AND 4000",
        "ANALYZE TABLE wide",
    ] {
        ok(s, sql).await;
    }
    let query = "SELECT RIGHT(w.pad, 3) r, COUNT(*), SUM(t.id), AVG(t.c) FROM t \
                 LEFT JOIN wide w ON w.k = t.a GROUP BY r ORDER BY r";
    ok(s, "SET optimizer_switch = 'partial_aggregation=off'").await;
    let expected = rows(s, query).await;
    ok(s, "SET optimizer_switch = 'default'").await;
    ok(s, "SET tidb_mem_quota_query = 2097152").await;
    let shown = plan(s, query).await.unwrap();
    assert_eq!(shown.matches("Agg ").count(), 2, "{shown}");
    assert_eq!(rows(s, query).await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vectorized_grouping_by_short_keys_matches_row_execution() {
    let node = Node::open().await;
    let s = &mut node.session();
    numbers(s).await;
    for sql in [
        "CREATE TABLE flags (id INT PRIMARY KEY, ci VARCHAR(9) COLLATE utf8mb4_general_ci, raw VARBINARY(20), few INT, many INT)",
        // The grouping columns contain a NULL and a long value only late in the scan, after many groups
        // already exist.
        "INSERT INTO flags SELECT n, ELT(n % 6 + 1, 'a', 'A', 'ä', 'a ', '', 'b'), \
         IF(n = 9000, REPEAT('x', 16), ELT(n % 5 + 1, '', x'00', 'a', x'6100', 'a ')), IF(n = 7000, NULL, n % 3 - 1), n % 999 FROM numbers",
    ] {
        ok(s, sql).await;
    }
    for keys in ["ci", "raw", "ci, raw", "raw, few", "few, many", "many, ci"] {
        let query = format!("SELECT MIN(id), COUNT(*), SUM(id) FROM flags GROUP BY {keys} ORDER BY 1");
        ok(s, "SET ilmenite_vectorized_min_rows = 1000000000").await;
        let expected = rows(s, &query).await;
        ok(s, "SET ilmenite_vectorized_min_rows = 0").await;
        assert_eq!(rows(s, &query).await, expected, "{keys}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_column_list_is_read_in_pages() {
    let node = Node::open().await;
    let s = &mut node.session();
    let columns = Vec::from_iter((1..=200).map(|n| format!("c{n} INT"))).join(",");
    for table in 0..9 {
        ok(s, &format!("CREATE TABLE paged{table} ({columns})")).await;
    }
    ok(s, "SET tidb_mem_quota_query = 1048576").await;
    let count = "SELECT COUNT(*) FROM information_schema.COLUMNS WHERE TABLE_NAME LIKE 'paged%'";
    assert_eq!(rows(s, count).await, ["1800"]);
}
