//! Tests of prepared statements, cached plans and the per-statement memory quota.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::memory::MemoryTracker;
use ilmenite_executor::StatementContext;
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{PreparedPlan, describe, run_prepared};
use ilmenite_types::Datum;

use super::{ok, rows};
use crate::testing::{Captured, Node};

pub(super) fn parsed(text: &str) -> Box<ilmenite_parser::sql::Statement> {
    let parsed = parse_single(text.as_bytes(), LexMode::default()).unwrap();
    match parsed.statement {
        Statement::Query(statement) => statement,
        other => panic!("{other:?}"),
    }
}

pub(super) async fn again(
    s: &mut SessionContext,
    statement: &ilmenite_parser::sql::Statement,
    plan: &mut Option<PreparedPlan>,
    params: &[Datum],
) -> Vec<String> {
    let mut captured = Captured::default();
    run_prepared(s, statement, plan, params, &mut captured)
        .await
        .unwrap();
    captured.text().into_iter().map(|row| row.join("|")).collect()
}

/// The expected types are those that MySQL 8.4 announces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_take_their_types_from_their_context() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT, price DECIMAL(6,2), day DATE, at TIMESTAMP NULL, name VARCHAR(9))",
    )
    .await;
    for (sql, expected) in [
        (
            "SELECT ? FROM t WHERE ? LIMIT ? OFFSET ?",
            "VarString LongLong LongLong LongLong",
        ),
        (
            "SELECT id + ?, ? + ?, price * ? FROM t",
            "LongLong Double Double NewDecimal",
        ),
        (
            "SELECT 1 FROM t WHERE at >= ? AND name IN (?, ?)",
            "DateTime VarString VarString",
        ),
        (
            "SELECT COALESCE(?, day), ? + INTERVAL ? HOUR FROM t",
            "Date DateTime LongLong",
        ),
        (
            "SELECT NTILE(?) OVER (), SUM(?) OVER (ROWS ? PRECEDING) FROM t",
            "LongLong Double LongLong",
        ),
        (
            "SELECT SUBSTRING(?, ?), CAST(? AS DATE)",
            "VarString LongLong Date",
        ),
        ("UPDATE t SET id = ? + ?, day = ?", "LongLong LongLong Date"),
        ("INSERT INTO t (id, price) SELECT ?, ?", "LongLong NewDecimal"),
    ] {
        let (_, types) = describe(s, &parsed(sql)).await.unwrap();
        let types = (0..sql.matches('?').count()).map(|at| format!("{:?}", types.announced(at).tp));
        assert_eq!(Vec::from_iter(types).join(" "), expected, "{sql}");
    }
}

/// A cached plan is reused with new parameters, but must be rebuilt after a schema change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_plan_is_reused_and_rebuilt_after_a_schema_change() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, k INT, KEY (k))").await;
    ok(s, "INSERT INTO t VALUES (1,10),(2,20),(3,30)").await;
    let statement = parsed("SELECT * FROM t WHERE id >= ? LIMIT ?");
    let (columns, _) = describe(s, &statement).await.unwrap();
    assert_eq!(
        columns.iter().map(|c| c.name.as_str()).collect::<Vec<_>>(),
        ["id", "k"]
    );
    let mut plan = None;
    let int = |n: i64| Datum::Int(n);
    assert_eq!(again(s, &statement, &mut plan, &[int(2), int(1)]).await, ["2|20"]);
    assert!(plan.is_some());
    assert_eq!(
        again(s, &statement, &mut plan, &[int(1), int(10)]).await,
        ["1|10", "2|20", "3|30"],
        "another LIMIT"
    );
    let text = Datum::Bytes(bytes::Bytes::from_static(b"3"));
    assert_eq!(
        again(s, &statement, &mut plan, &[text, int(5)]).await,
        ["3|30"],
        "another type"
    );
    ok(s, "ALTER TABLE t ADD COLUMN x INT DEFAULT 9").await;
    assert_eq!(
        again(s, &statement, &mut plan, &[int(3), int(5)]).await,
        ["3|30|9"],
        "another table"
    );
    let update = parsed("UPDATE t SET k = k + ? WHERE id = ?");
    let mut plan = None;
    for _ in 0..3 {
        again(s, &update, &mut plan, &[int(1), int(1)]).await;
    }
    assert_eq!(rows(s, "SELECT k FROM t WHERE id = 1").await, ["13"]);
    node.stop().await;
}

/// A statement that runs from a cached plan takes metadata locks like any other statement. A schema change
/// waits for its transaction, and the next execution uses the new schema.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_plan_takes_metadata_locks() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, k INT)").await;
    ok(s, "INSERT INTO t VALUES (1,10),(2,20)").await;
    let update = parsed("UPDATE t SET k = k + ? WHERE id = ?");
    let mut plan = None;
    let params = [Datum::Int(1), Datum::Int(1)];
    again(s, &update, &mut plan, &params).await;
    assert!(plan.is_some());
    ok(s, "BEGIN").await;
    again(s, &update, &mut plan, &params).await;
    let mut other = node.session();
    let alter = tokio::spawn(async move { ok(&mut other, "ALTER TABLE t ADD UNIQUE INDEX u (k)").await });
    let named = async {
        while node.engine.ddl.blockers().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), named)
        .await
        .expect("the schema change waits for the transaction");
    again(s, &update, &mut plan, &params).await;
    ok(s, "COMMIT").await;
    alter.await.unwrap();
    again(s, &update, &mut plan, &params).await;
    ok(s, "ADMIN CHECK TABLE t").await;
    assert_eq!(
        rows(s, "SELECT id FROM t FORCE INDEX (u) WHERE k = 14").await,
        ["1"]
    );
    node.stop().await;
}

/// Under a small memory quota, sorts, aggregations, joins and DISTINCT spill to disk and give the same
/// results. A nested loop join cannot spill and fails with an out-of-memory error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_spill_or_fail_to_stay_within_the_memory_quota() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, g INT, c VARCHAR(100))").await;
    for chunk in 0..10 {
        let values: Vec<String> = (0..500)
            .map(|n| chunk * 500 + n)
            .map(|id| format!("({id}, {}, REPEAT('x', {}))", id * 7919 % 3001, id % 90))
            .collect();
        ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    }
    let sorted = "SELECT g, id, c FROM t ORDER BY c, g, id";
    let grouped = "SELECT g, COUNT(*), SUM(id), MAX(c) FROM t GROUP BY g";
    let joined = [
        "SELECT a.id, b.id, b.c FROM t a JOIN t b ON a.g = b.g",
        "SELECT a.id, b.id, b.c FROM t a LEFT JOIN t b ON a.g = b.g + 2000 AND a.id < b.id",
        "SELECT a.id FROM t a WHERE EXISTS (SELECT 1 FROM t b WHERE b.g = a.g AND b.id <> a.id AND b.c <> a.c)",
        "SELECT a.id FROM t a WHERE NOT EXISTS (SELECT 1 FROM t b WHERE b.g = a.g AND b.id <> a.id)",
        // This join has many right rows per key, and left rows with a NULL key.
        "SELECT a.id, b.id, b.c FROM (SELECT id, NULLIF(g, 5) g FROM t WHERE id % 97 = 0) a LEFT JOIN t b ON a.g = b.g % 40",
    ];
    let once = [
        "SELECT DISTINCT g, c FROM t",
        "SELECT g, c FROM t UNION SELECT id, c FROM t UNION ALL SELECT g, c FROM t WHERE id < 5",
    ];
    let by_pairs = "SELECT COUNT(*) FROM t a JOIN t b ON a.c < b.c";
    let all = rows(s, sorted).await;
    let mut groups = rows(s, grouped).await;
    groups.sort();
    let mut pairs = Vec::new();
    let ordered = || joined.iter().chain(&once);
    for query in ordered() {
        pairs.push(rows(s, query).await);
        assert!(!pairs[pairs.len() - 1].is_empty(), "{query}");
    }
    let small = |s: &mut SessionContext| {
        let memory = Arc::new(MemoryTracker::new(1));
        memory.set_quota(150_000);
        s.statement = Arc::new(StatementContext::new("".into(), memory));
    };
    small(s);
    assert_eq!(rows(s, sorted).await, all);
    small(s);
    let mut spilled = rows(s, grouped).await;
    spilled.sort();
    assert_eq!(spilled, groups);
    for (query, expected) in ordered().zip(&pairs) {
        small(s);
        assert_eq!(rows(s, query).await, *expected, "in the same order: {query}");
    }
    small(s);
    assert_eq!(super::fails(s, by_pairs).await, 8175);
    assert_eq!(s.statement.memory.used_bytes(), 0, "all of it is given back");
    node.stop().await;
}

/// Returns the names of the indexes that the plan of the session's last statement reads.
fn keys_read(s: &SessionContext) -> Vec<String> {
    let mut keys = Vec::new();
    s.plan.as_ref().unwrap().planned.outline(&mut |step| {
        let name = |_| step.index.map_or("PRIMARY", |index| &index.name.original);
        keys.extend(step.scan.map(name).map(str::to_owned));
    });
    keys
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expensive_cached_plan_is_replanned_for_the_parameter_values() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, KEY (a), KEY (b))",
    )
    .await;
    let numbers = "WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99)";
    let rows = "SELECT i, i, -i, 1 FROM (SELECT x.i * 100 + y.i AS i FROM n x, n y) z";
    ok(s, &format!("INSERT INTO t {numbers} {rows}")).await;
    ok(s, "ANALYZE TABLE t").await;
    let ints = |values: [i64; 2]| values.map(Datum::Int);

    let (statement, mut kept) = (parsed("SELECT SUM(c) FROM t WHERE a >= ? AND b >= ?"), None);
    for (values, sum, key) in [
        ([9_995, -10_000], "5", "a"),
        ([0, -2], "3", "b"),
        ([0, -10_000], "10000", "PRIMARY"),
    ] {
        assert_eq!(again(s, &statement, &mut kept, &ints(values)).await, [sum]);
        assert_eq!(keys_read(s), [key], "{values:?}");
    }

    let (statement, mut kept) = (
        parsed("SELECT SUM(c) FROM t WHERE (? IS NULL OR a = ?) AND (? IS NULL OR b = ?)"),
        None,
    );
    let (none, one) = (Datum::Null, Datum::Int(-1));
    let values = [none.clone(), none, one.clone(), one];
    assert_eq!(again(s, &statement, &mut kept, &values).await, ["1"]);
    assert_eq!(keys_read(s), ["b"], "a filter that is left out");

    // The cached plan is reused if the key ranges that it reads are known to be small for the new parameters.
    // The row count of an integer primary key range is bounded by its width, that of other ranges is
    // estimated from statistics, and a LIMIT bounds both.
    for (text, is_kept_for_many) in [
        (
            "SELECT COUNT(a) FROM t WHERE a BETWEEN 0 AND ? OR a BETWEEN 0 AND ? OR a > 9990",
            false,
        ),
        ("SELECT c FROM t WHERE id >= -5 AND id <= ? + ?", false),
        (
            "SELECT c FROM t WHERE id >= -5 AND id <= ? + ? ORDER BY id LIMIT 3",
            true,
        ),
    ] {
        let (statement, mut kept, mut plans) = (parsed(text), None, Vec::new());
        for values in [[255, 257], [-1, 2], [0, 9_000]] {
            again(s, &statement, &mut kept, &ints(values)).await;
            plans.extend(s.plan.clone());
        }
        assert!(Arc::ptr_eq(&plans[0], &plans[1]), "{text}");
        assert_eq!(Arc::ptr_eq(&plans[0], &plans[2]), is_kept_for_many, "{text}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_utf8_in_a_parameter_or_literal_matches_no_character() {
    let node = Node::open().await;
    let s = &mut node.session();
    for collation in [
        "utf8mb4_0900_ai_ci",
        "utf8mb4_general_ci",
        "utf8mb4_bin",
        "latin1_swedish_ci",
    ] {
        ok(
            s,
            &format!("CREATE TABLE {collation} (k VARCHAR(9) PRIMARY KEY, v TEXT) COLLATE {collation}"),
        )
        .await;
        ok(
            s,
            &format!("INSERT IGNORE INTO {collation} VALUES ('a\u{fffd}', k), ('aÿ', k), ('b', k)"),
        )
        .await;
        for condition in [
            "k = ?",
            "v = ?",
            "k IN (?, 'c')",
            "k LIKE CONCAT(?, '%')",
            "v = LOWER(?)",
            "v REGEXP ?",
            "LOCATE(?, v)",
            "FIND_IN_SET(v, ?)",
        ] {
            let text = format!("SELECT COUNT(*) FROM {collation} WHERE {condition}");
            let (statement, mut plan) = (parsed(&text), None);
            for (value, count) in [(&b"b"[..], "1"), (b"a\xff", "0")] {
                assert_eq!(
                    again(s, &statement, &mut plan, &[Datum::Bytes(value.into())]).await,
                    [count],
                    "{text}"
                );
            }
            let with_literal = Vec::from_iter(text.split('?').map(str::as_bytes)).join(&b"'a\xff'"[..]);
            let Statement::Query(statement) =
                parse_single(&with_literal, LexMode::default()).unwrap().statement
            else {
                panic!("{text}");
            };
            assert_eq!(again(s, &statement, &mut None, &[]).await, ["0"], "{text}");
        }
    }
    node.stop().await;
}
