//! Tests of the table definitions that ADMIN UNDO DDL JOBS produces, immediately and after later changes.

use ilmenite_session::SessionContext;

use super::undo::{last_job, undo, undo_of};
use super::{fails, ok, rows};
use crate::testing::Node;

const TABLES: [&str; 4] = [
    "CREATE TABLE p (id INT PRIMARY KEY)",
    "INSERT INTO p VALUES (1), (2)",
    "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, a INT DEFAULT 1, b INT, c INT, r INT, s VARCHAR(20), \
     e ENUM('x', 'y'), g INT AS (C + 1) STORED, KEY k (a, b), FOREIGN KEY (r) REFERENCES p (id), KEY ks (s(8)), \
     UNIQUE u (b), KEY kx ((c * 2)), CHECK (c > 0))",
    "INSERT INTO t (a, b, c, r, s, e) VALUES (1, 2, 3, 1, '5', 'x'), (2, 1, 4, 2, '6', 'y')",
];

async fn run_all(ctx: &mut SessionContext, statements: &[&str]) {
    for statement in statements {
        ok(ctx, statement).await;
    }
}

/// Returns the definition and the rows of table `t`, after checking its indexes.
async fn state(ctx: &mut SessionContext) -> (Vec<String>, Vec<String>) {
    ok(ctx, "ADMIN CHECK TABLE t").await;
    let mut all = rows(ctx, "SELECT * FROM t").await;
    all.sort();
    (rows(ctx, "SHOW CREATE TABLE t").await, all)
}

async fn alter(ctx: &mut SessionContext, clauses: &str) -> String {
    ok(ctx, &format!("ALTER TABLE t {clauses}")).await;
    last_job(ctx).await
}

async fn comments(ctx: &mut SessionContext, job: &str) -> String {
    let query = format!("SELECT OFFERS, COMMENTS FROM information_schema.ddl_jobs WHERE JOB_ID = {job}");
    rows(ctx, &query).await.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_clause_can_be_undone_and_redone() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(s, &TABLES).await;
    let before = state(s).await;
    for clauses in [
        "ADD n INT DEFAULT 7 AFTER a, ADD v INT AS (n + 1), ADD KEY (n, a), ADD CHECK (n > 0)",
        "DROP a, DROP g, DROP INDEX ks",
        "DROP b, ADD b CHAR(3) FIRST",
        "RENAME COLUMN a TO b, RENAME COLUMN b TO a, RENAME INDEX k TO u, RENAME INDEX u TO k",
        "MODIFY s VARCHAR(4) NOT NULL FIRST, MODIFY a INT COMMENT 'c' AFTER e, ALTER b SET INVISIBLE",
        "MODIFY s INT, MODIFY e ENUM('y', 'z', 'x'), MODIFY g INT AS (c + 2) STORED",
        "CONVERT TO CHARACTER SET latin1",
        "RENAME COLUMN a TO x, ADD h INT AS (x + 1), ADD KEY ((x + 2)), ADD CHECK (x > 0)",
        "DROP FOREIGN KEY t_ibfk_1, DROP r, DROP CHECK t_chk_1",
        "ADD KEY wider (r, a), ADD FOREIGN KEY (c) REFERENCES t (c), ALTER CHECK t_chk_1 NOT ENFORCED",
        "COMMENT 'c', AUTO_INCREMENT = 50000, ROW_FORMAT = COMPACT, ALTER a DROP DEFAULT",
        "MODIFY id INT, DROP PRIMARY KEY, ADD PRIMARY KEY (b, a)",
        "MODIFY id VARCHAR(9)",
        "DROP id",
        "MODIFY b INT",
    ] {
        let job = alter(s, clauses).await;
        let (after, shown) = (state(s).await, comments(s, &job).await);
        assert!(
            shown.starts_with("undo|") && shown.contains("can be undone"),
            "{clauses}: {shown}"
        );
        for expected in [&before, &after, &before] {
            assert_eq!(undo(s).await, "successful", "{clauses}");
            assert_eq!(state(s).await, *expected, "{clauses}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_history_is_undone_in_reverse_order() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(s, &TABLES).await;
    let before = state(s).await;
    let mut jobs = Vec::new();
    for clauses in [
        "ADD UNIQUE n (b, a), ADD CONSTRAINT ck CHECK (a > 0), ADD CONSTRAINT f FOREIGN KEY (b) REFERENCES p (id)",
        "ADD v INT AS (a + 1), AUTO_INCREMENT = 50000",
        "DROP v, DROP FOREIGN KEY f, AUTO_INCREMENT = 60000",
        "DROP a",
        "MODIFY b CHAR(5)",
        "DROP b",
    ] {
        jobs.push(alter(s, clauses).await);
    }
    for number in 0..65 {
        jobs.push(alter(s, &format!("COMMENT '{number}'")).await);
    }
    for job in jobs.iter().rev() {
        assert_eq!(undo_of(s, job).await, "successful", "job {job}");
    }
    assert_eq!(state(s).await, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_preserves_later_changes() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (undone, later, definition, warning) in [
        ("DROP a", "MODIFY b INT UNSIGNED", "KEY `k` (`a`,`b`)", ""),
        ("DROP a", "DROP INDEX k", "`a` int", "leaves out index 'k'"),
        ("DROP a", "DROP b", "`a` int", "leaves out index 'k'"),
        (
            "DROP b",
            "ADD KEY u (c)",
            "UNIQUE KEY `u_2` (`b`)",
            "'u' as 'u_2'",
        ),
        (
            "DROP g, DROP KEY kx, DROP c",
            "ADD CHECK (a > 0)",
            "`t_chk_1_2` CHECK ((`c` > 0))",
            "reused",
        ),
        (
            "DROP g, DROP KEY kx, DROP CHECK t_chk_1",
            "RENAME COLUMN c TO d, ADD c INT",
            "((`d` * 2))",
            "",
        ),
        (
            "RENAME COLUMN a TO x",
            "ADD CHECK (x > 0), ADD h INT AS (x + 5) STORED, ADD KEY ((x + 2))",
            "(`a` + 5)",
            "",
        ),
        (
            "MODIFY a BIGINT DEFAULT 1",
            "CHANGE a x BIGINT NOT NULL DEFAULT 3",
            "`x` int NOT NULL DEFAULT '3'",
            "",
        ),
        (
            "ADD n INT FIRST",
            "CHANGE n m CHAR(3)",
            "(\n  `id`",
            "discards the values of column m",
        ),
        (
            "DROP FOREIGN KEY t_ibfk_1",
            "RENAME COLUMN r TO q",
            "FOREIGN KEY (`q`)",
            "",
        ),
    ] {
        run_all(s, &TABLES).await;
        let job = alter(s, undone).await;
        alter(s, later).await;
        let shown = comments(s, &job).await;
        assert!(shown.starts_with("undo|"), "{undone}: {shown}");
        assert_eq!(
            shown.contains("discards"),
            warning.contains("discards"),
            "{shown}"
        );
        assert_eq!(undo_of(s, &job).await, "successful", "{undone}");
        let warnings = rows(s, "SHOW WARNINGS").await.concat();
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{undone}: {warnings}"
        );
        let shown = state(s).await.0.concat();
        assert!(shown.contains(definition), "{undone}: {shown}");
        ok(s, "DROP TABLE t, p").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_job_list_shows_a_conflict_until_it_is_removed() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(s, &TABLES).await;
    for (undone, later, reason) in [
        ("ADD n INT", "ADD KEY kn (a, n)", "index 'kn' uses column 'n'"),
        ("DROP e", "ADD e INT", "another column is named 'e'"),
        (
            "MODIFY b BIGINT",
            "MODIFY b SMALLINT",
            "the type of 'b' has been changed",
        ),
        ("DROP KEY ks", "ADD KEY ks (c)", "Duplicate key name 'ks'"),
        (
            "ADD KEY kc (c)",
            "ADD FOREIGN KEY (c) REFERENCES t (c)",
            "needed in a foreign key",
        ),
        (
            "AUTO_INCREMENT = 50000",
            "AUTO_INCREMENT = 60000",
            "AUTO_INCREMENT value",
        ),
    ] {
        let job = alter(s, undone).await;
        let later = alter(s, later).await;
        let (shown, refused) = (comments(s, &job).await, undo_of(s, &job).await);
        assert!(
            shown.starts_with("NULL|") && shown.contains(reason),
            "{undone}: {shown}"
        );
        assert!(refused.contains(reason), "{undone}: {refused}");
        assert_eq!(undo_of(s, &later).await, "successful");
        assert!(comments(s, &job).await.starts_with("undo|"), "{undone}");
        assert_eq!(undo_of(s, &job).await, "successful");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_violate_a_restored_rule_fail_the_undo() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(s, &TABLES).await;
    for (undone, assignment, code) in [
        ("DROP CHECK t_chk_1", "c = -1", "3819"),
        ("DROP FOREIGN KEY t_ibfk_1", "r = 9", "1452"),
        ("MODIFY b BIGINT", "b = 5000000000", "1264"),
    ] {
        let job = alter(s, undone).await;
        ok(s, &format!("INSERT INTO t SET id = 77, {assignment}")).await;
        let refused = undo_of(s, &job).await;
        assert!(refused.contains(code), "{undone}: {refused}");
        let listed = format!("SELECT HANDLES FROM information_schema.ddl_conflicts WHERE JOB_ID > {job}");
        assert_eq!(rows(s, &listed).await, ["77"], "{undone}");
        ok(s, "DELETE FROM t WHERE id = 77").await;
        assert_eq!(undo_of(s, &job).await, "successful");
    }
    // The rows of a dropped column cannot be corrected, so the column returns without its foreign key.
    alter(s, "DROP FOREIGN KEY t_ibfk_1, DROP r").await;
    ok(s, "DELETE FROM p").await;
    assert_eq!(undo(s).await, "successful");
    assert!(rows(s, "SHOW WARNINGS").await[0].starts_with("Warning|8294"));
    assert_eq!(rows(s, "SELECT SUM(r) FROM t").await, ["3"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renames_of_several_tables_are_undone_together() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(s, &TABLES).await;
    ok(s, "CREATE DATABASE other").await;
    let before = state(s).await;
    for statement in [
        "RENAME TABLE t TO swap, p TO t, swap TO p",
        "RENAME TABLE p TO other.q, t TO p",
        "ALTER TABLE t RENAME TO other.u, DROP CHECK t_chk_1, DROP FOREIGN KEY t_ibfk_1",
    ] {
        ok(s, statement).await;
        let job = last_job(s).await;
        ok(s, "CREATE TABLE IF NOT EXISTS swap (a INT)").await;
        assert_eq!(undo_of(s, &job).await, "successful", "{statement}");
        assert_eq!([undo(s).await, undo(s).await], ["successful"; 2], "{statement}");
        assert_eq!(state(s).await, before, "{statement}");
    }
    let job = alter(s, "DROP FOREIGN KEY t_ibfk_1").await;
    ok(s, "ALTER TABLE p RENAME TO q, RENAME COLUMN id TO n").await;
    assert_eq!(undo_of(s, &job).await, "successful");
    assert!(state(s).await.0[0].contains("REFERENCES `q` (`n`)"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_ends_an_undo_window_warns() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE p (a INT) PARTITION BY HASH (a) PARTITIONS 1").await;
    for statement in ["TRUNCATE t", "ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE t"] {
        run_all(s, &["DROP TABLE IF EXISTS t", "CREATE TABLE t (a INT, b INT)"]).await;
        let job = alter(s, "DROP b").await;
        let message = format!("ends the undo window of job {job}");
        ok(s, statement).await;
        let warnings = rows(s, "SHOW WARNINGS").await.concat();
        assert!(
            warnings.starts_with("Warning|8290") && warnings.ends_with(&message),
            "{warnings}"
        );
        assert!(comments(s, &job).await.contains("cannot be undone"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_can_be_replaced_while_its_column_is_renamed() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT, b INT, CONSTRAINT ck CHECK (a < b))").await;
    alter(
        s,
        "DROP CHECK ck, RENAME COLUMN a TO x, ADD CONSTRAINT ck CHECK (x < b)",
    )
    .await;
    assert_eq!(fails(s, "INSERT INTO t VALUES (5, 4)").await, 3819);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_is_offered_once_all_transactions_have_the_change() {
    let node = Node::open().await;
    let (s, idle) = (&mut node.session(), &mut node.session());
    run_all(s, &["CREATE TABLE t (a INT)", "SET ilmenite_ddl_async = ON"]).await;
    run_all(idle, &["BEGIN", "INSERT INTO t VALUES (1)"]).await;
    let job = rows(s, "ALTER TABLE t COMMENT 'c'").await.remove(0);
    while !rows(s, "ADMIN SHOW DDL JOBS 1").await[0].contains("|done|") {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(!comments(s, &job).await.contains("undo"));
    ok(idle, "COMMIT").await;
    rows(s, &format!("ADMIN WAIT FOR DDL JOBS {job}")).await;
    assert!(comments(s, &job).await.starts_with("undo|"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_that_restores_only_values_is_refused_after_a_conversion() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(
        s,
        &[
            "CREATE TABLE t (d DECIMAL(9,3))",
            "INSERT INTO t VALUES (1.234)",
            "ALTER TABLE t MODIFY d DECIMAL(9,1)",
        ],
    )
    .await;
    let mut job = last_job(s).await;
    ok(s, "ALTER TABLE t MODIFY d DECIMAL(9,3)").await;
    for expected in ["1.234", "1.200"] {
        ok(s, &format!("ADMIN UNDO DDL JOBS {job}")).await;
        assert_eq!(rows(s, "SELECT d FROM t").await, [expected]);
        job = last_job(s).await;
    }
    ok(s, "ALTER TABLE t MODIFY d VARCHAR(9)").await;
    let result = rows(s, &format!("ADMIN UNDO DDL JOBS {job}")).await.concat();
    assert!(result.contains("has been changed since"), "{result}");
    ok(s, "ALTER TABLE t MODIFY d DECIMAL(9,3)").await;
    ok(s, &format!("ADMIN UNDO DDL JOBS {job}")).await;
    assert_eq!(rows(s, "SELECT d FROM t").await, ["1.234"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_index_replaces_the_implicit_index_of_a_later_foreign_key() {
    let node = Node::open().await;
    let s = &mut node.session();
    run_all(
        s,
        &[
            TABLES[0],
            "CREATE TABLE t (r INT, KEY own (r))",
            "ALTER TABLE t DROP KEY own",
        ],
    )
    .await;
    let job = last_job(s).await;
    ok(s, "ALTER TABLE t ADD FOREIGN KEY (r) REFERENCES p (id)").await;
    assert_eq!(undo_of(s, &job).await, "successful");
    let names = "SELECT index_name FROM information_schema.statistics WHERE table_name = 't'";
    assert_eq!(rows(s, names).await, ["own"]);
    node.stop().await;
}
