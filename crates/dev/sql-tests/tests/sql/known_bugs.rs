//! Expected failures for the entries of `docs/reference/known-bugs.md` that one node shows deterministically.
//!
//! Each test asserts the wrong behaviour. When a fix makes it fail, remove it together with its entry.

use ilmenite_session::SessionContext;

use super::program_privileges::{all, session_of};
use super::undo::{last_job, undo_of};
use super::{fails, ok, plan, rows};
use crate::testing::{Node, run};

async fn with_tables(node: &Node) -> SessionContext {
    let mut s = node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT, KEY (a, b), KEY (c));
        INSERT INTO t WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1000)
        SELECT i, i % 2, i, i % 17 FROM s;
        CREATE TABLE p (id INT PRIMARY KEY, a INT) PARTITION BY HASH (id) PARTITIONS 4;
        INSERT INTO p SELECT id, a FROM t; ANALYZE TABLE t, p;
        CREATE TABLE w (s VARCHAR(9) PRIMARY KEY, n INT); INSERT INTO w VALUES ('a', 1), ('b', 2), ('c', 3)";
    all(&mut s, script).await;
    s
}

#[tokio::test(flavor = "multi_thread")]
async fn some_plans_read_more_than_mysqls() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for (query, operator) in [
        ("SELECT a, b FROM t WHERE b = 5", "IndexFullScan"),
        (
            "SELECT c FROM t WHERE c NOT IN (0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16)",
            "IndexFullScan",
        ),
        ("SELECT id FROM p WHERE a = 1 ORDER BY id LIMIT 2", "TopN"),
    ] {
        let plan = plan(s, query).await.unwrap();
        assert!(plan.contains(operator), "{query}: {plan}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_counts_the_row_of_an_error_within_its_batch() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    let error = run(s, "BATCH LIMIT 10 UPDATE t SET a = IF(id = 25, 1e12, a)")
        .await
        .err()
        .unwrap();
    assert!(
        error.code == 1264 && !error.message.ends_with("row 25"),
        "{error}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trigger_has_no_preview() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    assert_eq!(
        fails(
            s,
            "EXPLAIN CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.a = 1"
        )
        .await,
        1064
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_invoker_view_needs_all_its_columns() {
    let node = Node::open().await;
    let script = "CREATE USER u; CREATE SQL SECURITY INVOKER VIEW v AS SELECT id, a FROM t ORDER BY id;
        GRANT SELECT (id) ON t TO u; GRANT SELECT ON v TO u";
    all(&mut with_tables(&node).await, script).await;
    assert_eq!(fails(&mut session_of(&node, "u"), "SELECT id FROM v").await, 1356);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_shows_a_string_key_in_hexadecimal() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    ok(s, "BATCH LIMIT 10 UPDATE w SET n = n + 1").await;
    let job = last_job(s).await;
    ok(s, "UPDATE w SET n = 99 WHERE s = 'b'").await;
    assert!(undo_of(s, &job).await.contains("is incomplete"));
    let conflicts = rows(s, "SELECT * FROM information_schema.ddl_conflicts")
        .await
        .concat();
    assert!(conflicts.to_uppercase().contains("1C60"), "{conflicts}");
    node.stop().await;
}

/// Returns the findings of the check of a file, in one string.
async fn checked(s: &mut SessionContext, file: &str) -> String {
    rows(s, &format!("EXPLAIN FOR SCRIPT '{file}' WITH VALIDATION"))
        .await
        .concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn check_passes_some_files_that_fail() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    for (file, last, code) in [
        ("CREATE PROCEDURE r() SET @x = ABS(1, 2)", "CALL r()", 1582),
        (
            "INSERT INTO p VALUES (0, NULL); ALTER TABLE p MODIFY a INT NOT NULL",
            "ALTER TABLE p MODIFY a INT NOT NULL",
            1138,
        ),
    ] {
        let findings = checked(s, file).await;
        assert!(
            !findings.contains("|invalid|") && !findings.contains("|conflicts|"),
            "{findings}"
        );
        ok(s, file.split(';').next().unwrap()).await;
        assert_eq!(fails(s, last).await, code, "{file}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_misjudges_the_rollback_of_some_files() {
    let node = Node::open().await;
    let s = &mut with_tables(&node).await;
    ok(s, "CREATE VIEW v AS SELECT 1").await;
    for (file, is_called_irreversible) in [
        ("RENAME TABLE v TO u; DROP VIEW u", false),
        (
            "ALTER TABLE t MODIFY b DECIMAL(9,1); ALTER TABLE t MODIFY b INT; ALTER TABLE t FORCE",
            true,
        ),
    ] {
        let findings = checked(s, file).await;
        assert_eq!(
            findings.contains("rollback|is incomplete"),
            is_called_irreversible,
            "{findings}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn some_statements_lock_rows_that_mysql_leaves_free() {
    let node = Node::open().await;
    let (s, other) = (&mut with_tables(&node).await, &mut node.session());
    for (statements, row) in [
        ("SELECT * FROM w WHERE s = 'a' COLLATE utf8mb4_bin FOR UPDATE", "w WHERE s = 'c'"),
        ("SELECT * FROM (SELECT * FROM w FOR UPDATE) d WHERE s = 'a'", "w WHERE s = 'c'"),
        ("SELECT IF(n = 1, 0, (SELECT MAX(a) FROM p WHERE id = 7 FOR UPDATE)) FROM w WHERE s = 'a'", "p WHERE id = 7"),
        ("SELECT p.id FROM p JOIN t USING (id) ORDER BY p.id LIMIT 1 FOR UPDATE", "p WHERE id = 999"),
        ("SELECT DISTINCT a FROM t ORDER BY a LIMIT 1 FOR UPDATE", "t WHERE id = 998"),
        (
            "COMMIT; SET transaction_isolation = 'READ-COMMITTED'; BEGIN; SELECT * FROM w WHERE s = 'a' FOR SHARE;
             UPDATE w SET n = 5 WHERE n = 99",
            "w WHERE s = 'a'",
        ),
    ] {
        all(s, &format!("BEGIN; {statements}")).await;
        let code = fails(other, &format!("SELECT * FROM {row} FOR SHARE NOWAIT")).await;
        assert_eq!(code, 3572, "{statements}");
        ok(s, "ROLLBACK").await;
    }
    node.stop().await;
}
