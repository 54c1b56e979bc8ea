//! Tests the plans, resource limits, privileges and isolation of full-text searches. `fulltext_search.slt`
//! tests their results.

use ilmenite_auth::UserPrivileges;
use ilmenite_session::SessionContext;

use super::{fails, numbers, ok, plan, rows};
use crate::testing::{Node, run};

async fn all(ctx: &mut SessionContext, statements: &str) {
    for statement in statements.split(';') {
        ok(ctx, statement.trim()).await;
    }
}

const SMALL_TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, a TEXT, n INT, FULLTEXT f (a)); \
                           INSERT INTO t VALUES (1, 'red fox', 0), (2, 'fox red', 0), (3, 'dog', 0)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_of_a_large_table_reads_only_its_words_and_the_wanted_rows() {
    let node = Node::open().await;
    let ctx = &mut node.session();
    numbers(ctx).await;
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, a TEXT, n INT, FULLTEXT f (a)); \
                 INSERT INTO t SELECT n, CONCAT('all', REPEAT(' rare', IF(n % 50 = 0, n DIV 50, 0))), n \
                 FROM numbers WHERE n <= 5000; ANALYZE TABLE t, numbers";
    all(ctx, setup).await;
    // The word has 100 index entries, which each statement reads once.
    let rare = "MATCH (a) AGAINST ('rare')";
    for (query, expected) in [
        (format!("SELECT n FROM t WHERE {rare} LIMIT 2"), "5000,4950"),
        (
            format!("SELECT n FROM t ORDER BY {rare} DESC LIMIT 2"),
            "5000,4950",
        ),
        (
            format!("SELECT n FROM t WHERE {rare} > 0 ORDER BY {rare} DESC, id LIMIT 1"),
            "5000",
        ),
        (format!("SELECT COUNT(*) FROM t WHERE {rare}"), "100"),
        (format!("SELECT COUNT(*) FROM t WHERE {rare} OR id = 7"), "101"),
        (
            format!("SELECT COUNT(*) FROM numbers LEFT JOIN t ON id = numbers.n WHERE {rare} AND id > 4950"),
            "1",
        ),
        (
            format!("SELECT n, {rare} > 0 FROM (SELECT * FROM t) d WHERE {rare} LIMIT 1"),
            "5000|1",
        ),
        (
            format!("SELECT MAX(n) FROM t WHERE {rare} AND n < (SELECT MAX(n) FROM t WHERE {rare})"),
            "4950",
        ),
    ] {
        let steps = plan(ctx, &query).await.unwrap();
        assert!(steps.contains("FullTextSearch"), "{query}: {steps}");
        assert!(
            steps.contains("table:t, index:f(a) search:natural 'rare'"),
            "{steps}"
        );
        assert_eq!(rows(ctx, &query).await.join(","), expected, "{query}");
        let read = ctx.statement.rows_read();
        assert!((100..200).contains(&read), "{query} read {read} rows and entries");
    }
    for query in [
        format!("SELECT n FROM t WHERE id = 50 AND {rare}"),
        format!("SELECT n FROM t WHERE NOT {rare}"),
        format!("SELECT n FROM t IGNORE INDEX (f) WHERE {rare}"),
    ] {
        let steps = plan(ctx, &query).await.unwrap();
        assert!(!steps.contains("FullTextSearch"), "{query}: {steps}");
    }
    // The row count is an estimate here, and a word that every row contains must still match.
    let everything = "SELECT COUNT(*) FROM t WHERE MATCH (a) AGAINST ('all') > 0";
    assert_eq!(rows(ctx, everything).await, ["5001"]);
    ok(ctx, "SET tidb_mem_quota_query = 65536").await;
    assert_eq!(fails(ctx, everything).await, 8175);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_reads_the_snapshot_and_refuses_a_newer_index() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    all(a, SMALL_TABLE).await;
    all(
        a,
        "CREATE TABLE u (a TEXT); INSERT INTO u VALUES ('fox'); BEGIN; SELECT * FROM t",
    )
    .await;
    all(
        b,
        "UPDATE t SET a = 'fox' WHERE id = 3; DELETE FROM t WHERE id = 1",
    )
    .await;
    ok(b, "ALTER TABLE u ADD FULLTEXT (a)").await;
    let search = "SELECT id FROM t WHERE MATCH (a) AGAINST ('fox') ORDER BY id";
    assert_eq!(rows(a, search).await, ["1", "2"]);
    assert_eq!(rows(a, &format!("{search} FOR UPDATE")).await, ["2", "3"]);
    let of_new_index = "SELECT a FROM u WHERE MATCH (a) AGAINST ('fox')";
    assert_eq!(fails(a, of_new_index).await, 1191);
    ok(a, "COMMIT").await;
    assert_eq!(rows(a, of_new_index).await, ["fox"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serializable_transaction_blocks_changes_to_its_search_result() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    all(a, SMALL_TABLE).await;
    all(a, "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE").await;
    let phrase = "MATCH (a) AGAINST ('\"red fox\"')";
    ok(b, "SET innodb_lock_wait_timeout = 1").await;
    for (filter, change, is_allowed) in [
        (phrase.to_owned(), "UPDATE t SET a = 'cat' WHERE id = 3", true),
        (phrase.to_owned(), "INSERT INTO t VALUES (4, 'red fox', 0)", false),
        // Reordering words changes no index entry.
        (
            phrase.to_owned(),
            "UPDATE t SET a = 'red fox' WHERE id = 2",
            false,
        ),
        (
            format!("id = 3 AND {phrase}"),
            "UPDATE t SET a = 'red fox' WHERE id = 3",
            false,
        ),
    ] {
        all(a, &format!("BEGIN; SELECT COUNT(*) FROM t WHERE {filter}")).await;
        let code = run(b, change).await.err().map(|error| error.code);
        assert_eq!(code, (!is_allowed).then_some(1205), "{change}");
        ok(a, "COMMIT").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_needs_the_select_privilege_on_its_columns() {
    let node = Node::open().await;
    all(&mut node.session(), SMALL_TABLE).await;
    for statement in [
        "CREATE USER clerk",
        "GRANT SELECT (id), UPDATE, DELETE ON test.t TO clerk",
    ] {
        run(&mut node.session(), statement).await.unwrap();
    }
    let (accounts, clerk) = (node.engine.accounts(), &mut node.session());
    let account = accounts.find("clerk", "%").unwrap();
    clerk.act_as(UserPrivileges::new(&accounts, account, "%", Vec::new()));
    assert_eq!(rows(clerk, "SELECT COUNT(id) FROM t").await, ["3"]);
    for statement in ["SELECT id FROM t", "UPDATE t SET n = 1", "DELETE FROM t"] {
        let search = format!("{statement} WHERE MATCH (a) AGAINST ('fox')");
        assert_eq!(fails(clerk, &search).await, 1143, "{search}");
    }
    node.stop().await;
}
