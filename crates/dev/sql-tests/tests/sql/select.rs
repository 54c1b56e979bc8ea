//! Tests of SELECT: access paths, grouping, joins, subqueries, user variables and result metadata.

use super::{affected, fails, ok, plan, rows};
use crate::testing::{Node, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn point_range_and_index_reads_return_correct_rows_and_plans() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, k INT NOT NULL, c VARCHAR(20), d DECIMAL(8,2), KEY k_1 (k), UNIQUE KEY u (c))").await;
    ok(
        s,
        "INSERT INTO t VALUES (1,10,'a',1.5),(2,20,'b',2.5),(3,20,'c',NULL),(4,40,NULL,4),(5,50,NULL,5)",
    )
    .await;
    assert_eq!(rows(s, "SELECT * FROM t WHERE id = 2").await, ["2|20|b|2.50"]);
    assert_eq!(rows(s, "SELECT id FROM t WHERE id IN (5,1,9) ").await, ["1", "5"]);
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE id > 2 AND id <= 4").await,
        ["3", "4"]
    );
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE id BETWEEN 2 AND 3 ORDER BY id DESC").await,
        ["3", "2"]
    );
    assert_eq!(rows(s, "SELECT c FROM t WHERE c = 'b'").await, ["b"]);
    assert_eq!(
        rows(s, "SELECT id FROM t FORCE INDEX (k_1) WHERE k = 20").await,
        ["2", "3"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT id, c FROM t FORCE INDEX (k_1) WHERE k >= 20 AND c IS NOT NULL"
        )
        .await,
        ["2|b", "3|c"]
    );
    assert_eq!(
        rows(s, "SELECT k FROM t FORCE INDEX (k_1) ORDER BY k DESC LIMIT 2").await,
        ["50", "40"]
    );
    assert_eq!(rows(s, "SELECT id FROM t WHERE c IS NULL").await, ["4", "5"]);
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE id = 2.5").await,
        Vec::<String>::new()
    );
    assert_eq!(rows(s, "SELECT id FROM t WHERE id > 3.5").await, ["4", "5"]);
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE id < -99999999999999999999").await,
        Vec::<String>::new()
    );
    let p = plan(s, "SELECT * FROM t WHERE id = 2").await.unwrap();
    assert!(p.contains("Point_Get") && p.contains("table:t"), "{p}");
    let p = plan(s, "SELECT * FROM t WHERE id IN (1,2)").await.unwrap();
    assert!(p.contains("Batch_Point_Get"), "{p}");
    let p = plan(s, "SELECT * FROM t FORCE INDEX (k_1) WHERE k = 20")
        .await
        .unwrap();
    assert!(
        p.contains("IndexLookUp") && p.contains("index:k_1(k)") && p.contains("IndexRangeScan"),
        "{p}"
    );
    let p = plan(s, "SELECT id FROM t FORCE INDEX (k_1) WHERE k > 20")
        .await
        .unwrap();
    assert!(p.contains("IndexReader"), "{p}");
    let p = plan(s, "SELECT * FROM t IGNORE INDEX (u) WHERE c = 'a'")
        .await
        .unwrap();
    assert!(p.contains("TableFullScan"), "{p}");
    let p = plan(s, "SELECT MAX(k) FROM t FORCE INDEX (k_1)").await.unwrap();
    assert!(p.contains("Limit") && p.contains("keep order:true, desc"), "{p}");
    assert_eq!(rows(s, "SELECT MAX(k) FROM t FORCE INDEX (k_1)").await, ["50"]);
    assert_eq!(fails(s, "SELECT * FROM t FORCE INDEX (nope)").await, 1176);
    assert_eq!(fails(s, "SELECT nope FROM t").await, 1054);
    assert_eq!(fails(s, "SELECT * FROM nope").await, 1146);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grouping_ordering_joins_subqueries() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE a (id INT PRIMARY KEY, g INT, v INT)").await;
    ok(
        s,
        "CREATE TABLE b (id INT PRIMARY KEY, a_id INT, name VARCHAR(10), KEY (a_id))",
    )
    .await;
    ok(s, "INSERT INTO a VALUES (1,1,10),(2,1,20),(3,2,30),(4,NULL,40)").await;
    ok(s, "INSERT INTO b VALUES (1,1,'x'),(2,1,'y'),(3,3,'z'),(4,9,'w')").await;
    assert_eq!(
        rows(s, "SELECT g, COUNT(*), SUM(v) FROM a GROUP BY g ORDER BY g").await,
        ["NULL|1|40", "1|2|30", "2|1|30"]
    );
    assert_eq!(rows(s, "SELECT COUNT(*) FROM a WHERE id > 100").await, ["0"]);
    assert_eq!(
        rows(
            s,
            "SELECT g AS grp, MAX(v) m FROM a GROUP BY grp HAVING m > 25 ORDER BY 2 DESC, 1"
        )
        .await,
        ["NULL|40", "2|30"]
    );
    assert_eq!(fails(s, "SELECT g, v FROM a GROUP BY g").await, 1055);
    assert_eq!(fails(s, "SELECT g, COUNT(*) FROM a").await, 1140);
    assert_eq!(
        rows(s, "SELECT id, v + 1 FROM a GROUP BY id ORDER BY id LIMIT 1, 2").await,
        ["2|21", "3|31"]
    );
    assert_eq!(
        rows(s, "SELECT DISTINCT g FROM a ORDER BY g DESC").await,
        ["2", "1", "NULL"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT a.id, b.name FROM a JOIN b ON a.id = b.a_id ORDER BY b.id"
        )
        .await,
        ["1|x", "1|y", "3|z"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT a.id, b.name FROM a LEFT JOIN b ON a.id = b.a_id ORDER BY a.id, b.id"
        )
        .await,
        ["1|x", "1|y", "2|NULL", "3|z", "4|NULL"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT a.id, b.id FROM a RIGHT JOIN b ON a.id = b.a_id ORDER BY b.id"
        )
        .await,
        ["1|1", "1|2", "3|3", "NULL|4"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT a.id FROM a LEFT JOIN b ON a.id = b.a_id WHERE b.id IS NULL ORDER BY 1"
        )
        .await,
        ["2", "4"]
    );
    assert_eq!(rows(s, "SELECT COUNT(*) FROM a, b").await, ["16"]);
    assert_eq!(
        rows(s, "SELECT id, name FROM a JOIN b USING (id) ORDER BY id LIMIT 2").await,
        ["1|x", "2|y"]
    );
    assert_eq!(fails(s, "SELECT id FROM a, b").await, 1052);
    assert_eq!(
        rows(s, "SELECT id FROM a WHERE id IN (SELECT a_id FROM b) ORDER BY id").await,
        ["1", "3"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT id FROM a WHERE id NOT IN (SELECT a_id FROM b) ORDER BY id"
        )
        .await,
        ["2", "4"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT id FROM a WHERE EXISTS (SELECT 1 FROM b WHERE b.a_id = a.id AND b.name <> 'z')"
        )
        .await,
        ["1"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT id, (SELECT COUNT(*) FROM b WHERE b.a_id = a.id) n FROM a ORDER BY n DESC, id"
        )
        .await,
        ["1|2", "3|1", "2|0", "4|0"]
    );
    assert_eq!(
        rows(
            s,
            "SELECT id FROM a WHERE v > (SELECT AVG(v) FROM a x WHERE x.g = a.g) ORDER BY id"
        )
        .await,
        ["2"]
    );
    assert_eq!(fails(s, "SELECT (SELECT id FROM a)").await, 1242);
    assert_eq!(
        rows(
            s,
            "SELECT g, (SELECT MAX(id) FROM b WHERE b.a_id = a.g) FROM a GROUP BY g ORDER BY g"
        )
        .await,
        ["NULL|NULL", "1|2", "2|NULL"]
    );
    assert_eq!(
        rows(s, "SELECT 1 UNION SELECT 2 UNION ALL SELECT 2 ORDER BY 1 DESC").await,
        ["2", "2", "1"]
    );
    assert_eq!(
        rows(s, "SELECT id FROM a EXCEPT SELECT a_id FROM b ORDER BY id").await,
        ["2", "4"]
    );
    assert_eq!(
        rows(s, "SELECT id FROM a INTERSECT SELECT a_id FROM b ORDER BY id").await,
        ["1", "3"]
    );
    assert_eq!(
        rows(
            s,
            "WITH w AS (SELECT g, SUM(v) total FROM a GROUP BY g) SELECT total FROM w WHERE g = 1"
        )
        .await,
        ["30"]
    );
    assert_eq!(
        rows(s, "SELECT x.m FROM (SELECT MAX(v) m FROM a) x, (SELECT 1) y").await,
        ["40"]
    );
    assert_eq!(rows(s, "SELECT 1 + 1, 'x'").await, ["2|x"]);
    assert_eq!(fails(s, "SELECT *").await, 1096);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_compared_with_the_one_row_of_a_subquery() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT, b VARCHAR(5), KEY (a))").await;
    ok(s, "INSERT INTO t VALUES (1,'x'),(2,'y'),(2,'z'),(3,NULL)").await;
    for (condition, found) in [
        ("(a, b) = (SELECT 2, 'z')", "2|z"),
        ("(SELECT 2, 'z') = (a, b)", "2|z"),
        ("(a, b) <> (SELECT 2, 'z') AND a < 3", "1|x,2|y"),
        ("(a, b) < (SELECT 2, 'z')", "1|x,2|y"),
        ("(SELECT 2, 'y') < (a, b)", "2|z,3|NULL"),
        ("(a, b) <= (SELECT 2, 'y')", "1|x,2|y"),
        ("(a, b) <=> (SELECT 3, NULL)", "3|NULL"),
        ("(a, b) = (SELECT a, b FROM t WHERE a = 9)", ""),
        (
            "(a, b) = (SELECT MAX(x.a), x.b FROM t x WHERE x.b = t.b GROUP BY x.b)",
            "1|x,2|y,2|z",
        ),
        ("(a, b) = ANY (SELECT a, b FROM t WHERE a = 2)", "2|y,2|z"),
        ("(a, b) <> ALL (SELECT a, b FROM t WHERE a = 2)", "1|x,3|NULL"),
        ("ROW(a, b) IN (SELECT 1, 'x')", "1|x"),
    ] {
        let query = format!("SELECT a, b FROM t WHERE {condition} ORDER BY a, b");
        assert_eq!(rows(s, &query).await.join(","), found, "{condition}");
    }
    assert_eq!(
        fails(s, "SELECT * FROM t WHERE (a, b) = (SELECT a, b FROM t)").await,
        1242
    );
    assert_eq!(fails(s, "SELECT * FROM t WHERE (a, b) = (SELECT 1)").await, 1241);
    assert_eq!(
        fails(s, "SELECT * FROM t WHERE (a, b) > ANY (SELECT 1, 2)").await,
        1241
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_variables_can_be_assigned_in_expressions() {
    let node = Node::open().await;
    let s = &mut node.session();
    assert_eq!(rows(s, "SELECT @x := 5, @x + 1").await, ["5|6"]);
    assert_eq!(rows(s, "SELECT @x").await, ["5"]);
    ok(s, "DO @x := 1 OR 0, @y := 'text'").await;
    ok(s, "SET @a = (@b := @x + 1)").await;
    assert_eq!(rows(s, "SELECT @x, @y, @a, @b").await, ["1|text|2|2"]);
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, g INT, v INT, KEY (g))").await;
    ok(
        s,
        "INSERT INTO t VALUES (1,1,10),(2,1,20),(3,2,30),(4,2,40),(5,2,50)",
    )
    .await;
    // User variables can number rows, both overall and within groups.
    let numbered = "SELECT @n := @n + 1 AS n, v FROM t, (SELECT @n := 0) start WHERE v > 10 ORDER BY id";
    assert_eq!(rows(s, numbered).await, ["1|20", "2|30", "3|40", "4|50"]);
    let grouped = "SELECT v, @k := IF(@last = g, @k + 1, 1) AS k, @last := g \
                   FROM (SELECT * FROM t ORDER BY g, id) t JOIN (SELECT @k := 0, @last := NULL) start";
    assert_eq!(
        rows(s, grouped).await,
        ["10|1|1", "20|2|1", "30|1|2", "40|2|2", "50|3|2"]
    );
    ok(s, "SET @n = 100").await;
    assert_eq!(
        affected(s, "UPDATE t SET v = (@n := @n + 1) ORDER BY id DESC").await,
        5
    );
    assert_eq!(
        rows(s, "SELECT v FROM t").await,
        ["105", "104", "103", "102", "101"]
    );
    // A variable that the statement assigns must not be used as a scan range bound.
    ok(s, "SET @id = 1").await;
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE id = @id AND (@id := id + 1)").await,
        ["1", "2", "3", "4", "5"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn columns_of_views_keep_their_names_in_results() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (Id INT)").await;
    ok(s, "CREATE VIEW v AS SELECT id AS Nr FROM t").await;
    for (query, expected) in [
        ("SELECT ID, (id), t.iD AS x FROM t", "ID id x"),
        ("SELECT NR, v.nr, nr AS nR FROM v", "Nr Nr nR"),
        (
            "SELECT table_name, t.`table_schema` FROM information_schema.tables t",
            "TABLE_NAME TABLE_SCHEMA",
        ),
        ("SELECT id FROM information_schema.processlist", "id"),
    ] {
        let names = run(s, query).await.unwrap().columns;
        let names: Vec<&str> = names.iter().map(|column| &column.name[..]).collect();
        assert_eq!(names.join(" "), expected, "{query}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_analyze_counts_the_rows_of_each_operator() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, k INT, KEY k (k))").await;
    ok(s, "CREATE TABLE u (a INT, b INT, PRIMARY KEY (a, b))").await;
    ok(s, "INSERT INTO t VALUES (1,1),(2,1),(3,2),(4,3),(5,9)").await;
    ok(
        s,
        "INSERT INTO u VALUES (1,1),(1,2),(2,1),(3,1),(4,1),(4,2),(4,3)",
    )
    .await;
    let query =
        "SELECT t.id, COUNT(*) FROM t JOIN u FORCE INDEX (PRIMARY) ON u.a = t.id WHERE t.k < 9 GROUP BY t.id";
    for from_rows in [u32::MAX, 0] {
        ok(s, &format!("SET ilmenite_vectorized_min_rows = {from_rows}")).await;
        let shown = rows(s, &format!("EXPLAIN ANALYZE FORMAT = ROW {query}")).await;
        let counted: Vec<(&str, &str)> = shown
            .iter()
            .map(|row| {
                let mut columns = row.split('|');
                let id = columns
                    .next()
                    .unwrap()
                    .trim_start_matches(['│', '├', '└', '─', ' ']);
                (id.split('_').next().unwrap(), columns.nth(1).unwrap())
            })
            .filter(|(_, rows)| *rows != "NULL")
            .collect();
        let of = |name: &str| counted.iter().find(|(id, _)| *id == name).map(|(_, rows)| *rows);
        assert_eq!(
            (of("HashAgg"), of("IndexJoin")),
            (Some("4"), Some("7")),
            "{shown:#?}"
        );
    }
    let written = rows(s, "EXPLAIN ANALYZE FORMAT = ROW UPDATE t SET k = 0 WHERE k = 1").await;
    assert!(written[0].starts_with("Update_1|N/A|2|"), "{written:#?}");
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t WHERE k = 0").await, ["2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn result_columns_are_marked_not_null_only_if_never_null() {
    let node = Node::open().await;
    let s = &mut node.session();
    for statement in [
        "CREATE TABLE t (a INT PRIMARY KEY, b INT, s VARCHAR(9) NOT NULL)",
        "INSERT INTO t VALUES (1, NULL, 'x')",
        "CREATE VIEW computed AS SELECT a + 1 AS x FROM t",
        "CREATE VIEW joined AS SELECT t.a, u.a AS missing FROM t LEFT JOIN t u ON u.a = t.b",
        "CREATE TABLE made SELECT a + 1 AS x, b + 1 AS y, NOW() AS z FROM t",
    ] {
        ok(s, statement).await;
    }
    // In the expected strings, `!` marks a column that is never NULL and `?` marks a nullable column.
    for (query, expected) in [
        ("SELECT 1, 'a', NULL, NOW(), @v, DATABASE()", "!!?!??"),
        ("SELECT a + 1, -a, a + b, a / 2, a % 2 FROM t", "!!???"),
        (
            "SELECT a = 1, b = 1, b <=> 1, b IS NULL, a IN (1, NULL) FROM t",
            "!?!!?",
        ),
        (
            "SELECT IFNULL(b, s), IF(b, a, 2), IF(a, b, 2), CASE WHEN a THEN 1 END FROM t",
            "!!??",
        ),
        ("SELECT LENGTH(s), CONCAT(s, s), CAST(s AS DATE) FROM t", "!??"),
        ("SELECT EXISTS (SELECT 1 FROM t), (SELECT a FROM t WHERE b)", "!?"),
        ("SELECT RANK() OVER () + 1, LAG(a) OVER () FROM t", "!?"),
        ("SELECT COUNT(*) + 1, MAX(a), IFNULL(SUM(a), 0) FROM t", "!?!"),
        ("SELECT a, a + 1, 1, COUNT(*) FROM t WHERE a = 5", "??!!"),
        ("SELECT a + 1, COUNT(*) FROM t GROUP BY a", "!!"),
        (
            "SELECT b IS NULL, COUNT(*) FROM t GROUP BY b IS NULL WITH ROLLUP",
            "?!",
        ),
        ("SELECT t.a + 1, u.a + 1 FROM t LEFT JOIN t u ON u.a = t.b", "!?"),
        ("SELECT x + 1 FROM (SELECT a + 1 AS x FROM t) d", "!"),
        ("SELECT x FROM computed", "!"),
        ("SELECT x FROM t LEFT JOIN computed ON x = b", "?"),
        ("SELECT * FROM joined", "!?"),
        ("SELECT a, a FROM t UNION SELECT 2, b FROM t", "!?"),
        ("VALUES ROW(1, 2), ROW(3, NULL)", "!?"),
        (
            "WITH RECURSIVE r (n) AS (SELECT 1 UNION SELECT NULL FROM r) SELECT n FROM r",
            "?",
        ),
        ("SELECT * FROM made", "!?!"),
    ] {
        let columns = ok(s, query).await.columns;
        let marks = columns.iter().map(|c| if c.never_null { '!' } else { '?' });
        assert_eq!(marks.collect::<String>(), expected, "{query}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subquery_warns_only_if_it_is_evaluated() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1), (2), (3)").await;
    for (chosen, warnings) in [
        ("IF(a > 0, 1, (SELECT MAX(x.a / 0) FROM t x))", 0),
        ("COALESCE(a, (SELECT x.a / 0 FROM t x WHERE x.a = t.a))", 0),
        ("IF(a < 2, 1, (SELECT x.a / 0 FROM t x WHERE x.a = 1))", 1),
    ] {
        ok(s, &format!("SELECT {chosen} FROM t")).await;
        assert_eq!(s.warnings.count(), warnings, "{chosen}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn projection_can_reorder_and_repeat_columns() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT PRIMARY KEY, b INT, c CHAR(1), d INT)").await;
    ok(s, "INSERT INTO t VALUES (1,2,'x',4)").await;
    for (columns, found) in [
        ("q.b, q.d", "2|4"),
        ("q.d, q.b", "4|2"),
        ("q.c, q.c", "x|x"),
        ("q.b, q.c, q.d", "2|x|4"),
    ] {
        for from in [
            "t q WHERE a > 0",
            "(SELECT * FROM t LIMIT 9) q WHERE a + b + d > 0",
        ] {
            assert_eq!(rows(s, &format!("SELECT {columns} FROM {from}")).await, [found]);
        }
    }
}
