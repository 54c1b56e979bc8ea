//! Tests of the values that rows have after an undo.

use ilmenite_session::SessionContext;

use super::undo::{last_job, undo, undo_of};
use super::{affected, fails, ok, rows};
use crate::testing::Node;

async fn run(ctx: &mut SessionContext, script: &str) {
    for statement in script.split(';') {
        ok(ctx, statement).await;
    }
}

/// Runs a script and returns the id of its last job.
async fn change(ctx: &mut SessionContext, script: &str) -> String {
    run(ctx, script).await;
    last_job(ctx).await
}

/// Undoes a job, and returns the values of `t.c`.
async fn undone(ctx: &mut SessionContext, job: &str) -> Vec<String> {
    assert_eq!(undo_of(ctx, job).await, "successful");
    ok(ctx, "ADMIN CHECK TABLE t").await;
    rows(ctx, "SELECT c FROM t ORDER BY id").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_unchanged_values_return_exactly() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (old, new, exact, converted_back, other) in [
        ("DECIMAL(6,3)", "DECIMAL(6,1)", "1.255", "1.300", "5"),
        ("DOUBLE", "INT", "1.75", "2", "5"),
        (
            "DATETIME",
            "DATE",
            "2020-01-02 03:04:05",
            "2020-01-02 00:00:00",
            "2021-01-01",
        ),
        ("VARCHAR(9)", "INT", "007", "7", "5"),
        ("VARCHAR(9)", "CHAR(9)", "a  ", "a", "A"),
        ("TEXT", "JSON", "[1,2]", "[1, 2]", "5"),
    ] {
        // Row 1 has no cell for the column.
        let job = change(
            a,
            &format!(
                "CREATE TABLE t (id INT PRIMARY KEY, k INT); INSERT INTO t VALUES (1, 0);
             ALTER TABLE t ADD c {old} DEFAULT ('{exact}'); INSERT INTO t (id) VALUES (2), (3), (4), (5);
             ALTER TABLE t MODIFY c {new}"
            ),
        )
        .await;
        run(
            a,
            &format!(
                "UPDATE t SET k = 1, c = c; UPDATE t SET id = 0 WHERE id = 2;
             UPDATE t SET c = '{other}' WHERE id = 3; UPDATE t SET c = '{converted_back}' WHERE id = 3;
             REPLACE INTO t SELECT * FROM t WHERE id = 4; UPDATE t SET c = NULL WHERE id = 5;
             ALTER TABLE t MODIFY k VARCHAR(5); ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2;
             IMPORT INTO t FROM (SELECT 6, k, c FROM t WHERE id = 1) WITH on_duplicate_key = 'replace'"
            ),
        )
        .await;
        let expected = [
            exact,
            exact,
            converted_back,
            converted_back,
            "NULL",
            converted_back,
        ];
        assert_eq!(undone(a, &job).await, expected, "{old} to {new}");
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chained_conversions_and_their_undos_are_undone_exactly() {
    let node = Node::open().await;
    let a = &mut node.session();
    for key in ["KEY (c)", "PRIMARY KEY (c)"] {
        let first = change(
            a,
            &format!(
                "CREATE TABLE t (id INT, c DECIMAL(5,3) NOT NULL, {key});
             INSERT INTO t VALUES (1, 99.999), (2, 2.222), (3, 3.333);
             ALTER TABLE t MODIFY c DECIMAL(6,1) NOT NULL"
            ),
        )
        .await;
        let second = change(
            a,
            "UPDATE t SET c = 7.7 WHERE id = 2; ALTER TABLE t MODIFY c INT NOT NULL",
        )
        .await;
        ok(a, "UPDATE t SET c = 4 WHERE id = 3").await;
        assert_eq!(undone(a, &second).await, ["100.0", "7.7", "4.0"]);
        ok(a, "UPDATE t SET id = id + 1").await;
        assert_eq!(undone(a, &first).await, ["99.999", "7.700", "4.000"]);
        let job = change(
            a,
            "ALTER TABLE t MODIFY c DOUBLE NOT NULL; UPDATE t SET c = 0.12345 WHERE id = 3",
        )
        .await;
        assert_eq!(undone(a, &job).await, ["99.999", "0.123", "4.000"]);
        let job = last_job(a).await;
        assert_eq!(undone(a, &job).await, ["99.999", "0.12345", "4"]);
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_that_became_generated_gets_its_values_back() {
    let node = Node::open().await;
    let a = &mut node.session();
    let job = change(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, c INT);
         INSERT INTO t VALUES (1, 1, NULL), (2, NULL, 7), (3, 3, 8);
         ALTER TABLE t MODIFY c INT AS (k * 10) STORED; UPDATE t SET k = 4 WHERE id = 3",
    )
    .await;
    assert_eq!(undone(a, &job).await, ["NULL", "7", "40"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_undo_lists_every_value_that_does_not_fit() {
    let node = Node::open().await;
    let a = &mut node.session();
    for new in ["DOUBLE", "INT"] {
        let job = change(
            a,
            &format!(
                "CREATE TABLE t (id INT PRIMARY KEY, c TINYINT) PARTITION BY HASH (id) PARTITIONS 2;
             ALTER TABLE t MODIFY c {new}; INSERT INTO t VALUES (1, 1), (2, 200), (3, 300), (4, 400)"
            ),
        )
        .await;
        assert!(undo(a).await.contains("1264"));
        let failed = last_job(a).await;
        let listed =
            format!("SELECT ENTRY FROM information_schema.ddl_conflicts WHERE JOB_ID = {failed} ORDER BY 1");
        assert_eq!(rows(a, &listed).await, ["200", "300", "400"]);
        ok(a, "DELETE FROM t WHERE id > 1").await;
        assert_eq!(undone(a, &job).await, ["1"]);
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_rows_get_the_real_default() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE SEQUENCE s").await;
    for (column, is_default) in [
        (
            "CHAR(36) NOT NULL DEFAULT (UUID()) UNIQUE CHECK (c <> '')",
            "IS_UUID(c)",
        ),
        (
            "VARBINARY(16) NOT NULL DEFAULT (UUID_TO_BIN(UUID())) UNIQUE",
            "LENGTH(c) = 16",
        ),
        ("INT NOT NULL DEFAULT (NEXTVAL(s)) UNIQUE", "c BETWEEN 1 AND 3"),
        ("INT DEFAULT (id * 2)", "c = id * 2"),
        ("TIMESTAMP(6) DEFAULT CURRENT_TIMESTAMP(6)", "c > '2020-02-02'"),
        ("INT DEFAULT 5", "c = 5"),
        ("INT AUTO_INCREMENT UNIQUE", "c > 20200102"),
    ] {
        run(a, &format!("CREATE TABLE t (id INT PRIMARY KEY, c {column}); INSERT INTO t VALUES (1, 20200101), (2, 20200102)")).await;
        let old = rows(a, "SELECT c FROM t WHERE id = 1").await;
        let job = change(
            a,
            "ALTER TABLE t DROP c; INSERT INTO t VALUES (3); UPDATE t SET id = 4 WHERE id = 3",
        )
        .await;
        assert_eq!(affected(a, "REPLACE INTO t VALUES (2)").await, 1);
        ok(
            a,
            "IMPORT INTO t FROM (SELECT 5) WITH on_duplicate_key = 'replace'",
        )
        .await;
        assert_eq!(undone(a, &job).await[0], old[0]);
        let newer = rows(a, &format!("SELECT id FROM t WHERE {is_default} ORDER BY id")).await;
        assert_eq!(newer, ["2", "4", "5"], "{column}");
        let definition = rows(a, "SHOW CREATE TABLE t").await;
        assert_eq!(definition[0].contains("UNIQUE"), column.contains("UNIQUE"));
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_primary_key_column_returns_with_its_values() {
    let node = Node::open().await;
    let a = &mut node.session();
    for column in [
        "INT AUTO_INCREMENT PRIMARY KEY",
        "INT DEFAULT (id * 10), PRIMARY KEY (c, id)",
    ] {
        let job = change(
            a,
            &format!(
                "CREATE TABLE t (id INT, c {column}); INSERT INTO t VALUES (1, 9), (2, 4); UPDATE t SET c = 0 WHERE c = 4;
             ALTER TABLE t DROP c; UPDATE t SET id = 3 WHERE id = 2; INSERT INTO t VALUES (4)"
            ),
        )
        .await;
        assert_eq!(undone(a, &job).await[..2], ["9", "0"]);
        assert_eq!(rows(a, "SELECT id FROM t WHERE c > 9").await, ["4"]);
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_geometry_or_vector_is_invented() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (ty, value) in [
        ("POINT", "POINT(1, 2)"),
        ("VECTOR(2)", "STRING_TO_VECTOR('[1,2]')"),
    ] {
        let job = change(
            a,
            &format!(
                "CREATE TABLE t (id INT PRIMARY KEY, c {ty} NOT NULL); INSERT INTO t VALUES (1, {value});
             ALTER TABLE t DROP c; INSERT INTO t VALUES (2)"
            ),
        )
        .await;
        assert_eq!(undone(a, &job).await[1], "NULL");
        assert_eq!(
            rows(a, &format!("SELECT id FROM t WHERE HEX(c) = HEX({value})")).await,
            ["1"]
        );
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exchange_ends_the_undo_window_of_a_conversion() {
    let node = Node::open().await;
    let a = &mut node.session();
    let job = change(
        a,
        "CREATE TABLE t (id INT, c DOUBLE) PARTITION BY HASH (id) PARTITIONS 2;
         CREATE TABLE u (id INT, c DOUBLE); INSERT INTO t VALUES (1, 1.25);
         ALTER TABLE u MODIFY c INT; ALTER TABLE t MODIFY c INT",
    )
    .await;
    ok(a, "ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE u").await;
    assert!(undo_of(a, &job).await.contains("8290"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_written_during_an_undo_get_the_right_values() {
    let node = Node::open().await;
    let (a, idle, undoer) = (&mut node.session(), &mut node.session(), &mut node.session());
    let job = change(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, c DECIMAL(3,1), KEY (c),
           u CHAR(36) NOT NULL DEFAULT (UUID()) UNIQUE CHECK (u <> ''), n INT AUTO_INCREMENT UNIQUE);
         INSERT INTO t VALUES (1, 99.9, 'x', 1), (2, 2.2, 'y', 2);
         ALTER TABLE t MODIFY c INT, DROP u, DROP n; INSERT INTO t VALUES (3, 3)",
    )
    .await;
    // The transaction holds the undo in its first schema state.
    run(idle, "BEGIN; SELECT * FROM t").await;
    let write = async {
        let is_restoring = |ctx: &SessionContext| {
            let view = ctx.engine.catalog.view();
            view.table("test", "t").unwrap().column("u").is_some()
        };
        while !is_restoring(a) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        // The present value of row 1 does not fit the old type, and row 3 has no UUID yet.
        run(
            a,
            "UPDATE t SET id = id + 10; UPDATE t SET c = 7 WHERE id = 12; INSERT INTO t VALUES (14, 4)",
        )
        .await;
        assert_eq!(fails(a, "INSERT INTO t VALUES (15, 100)").await, 1264);
        ok(idle, "COMMIT").await;
    };
    let (values, ()) = tokio::join!(undone(undoer, &job), write);
    assert_eq!(
        rows(a, "SELECT id FROM t WHERE n > 2 ORDER BY id").await,
        ["13", "14"]
    );
    assert_eq!(values, ["99.9", "7.0", "3.0", "4.0"]);
    assert_eq!(
        rows(a, "SELECT LENGTH(u) FROM t ORDER BY id").await,
        ["1", "1", "36", "36"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_return_after_a_down_migration() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (old, new, exact, converted_back, other) in [
        ("VARCHAR(9)", "INT", "00501", "501", "7"),
        ("DECIMAL(6,3)", "DECIMAL(6,1)", "1.255", "1.300", "7.000"),
        (
            "DATETIME",
            "DATE",
            "2020-01-02 03:04:05",
            "2020-01-02 00:00:00",
            "2021-01-01 00:00:00",
        ),
    ] {
        let script = format!(
            "CREATE TABLE t (id INT PRIMARY KEY, c {old}, KEY (c));
             INSERT INTO t VALUES (1, '{exact}'), (2, '{exact}'); ALTER TABLE t MODIFY c {new}"
        );
        let up = change(a, &script).await;
        run(
            a,
            &format!("ALTER TABLE t MODIFY c {old}; UPDATE t SET c = '{other}' WHERE id = 2"),
        )
        .await;
        assert_eq!(undone(a, &up).await, [exact, other], "{old}");
        let restoring = last_job(a).await;
        assert_eq!(undone(a, &restoring).await, [converted_back, other], "{old}");
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_does_not_turn_a_new_member_into_another() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (old, new) in [
        ("ENUM('0','1')", "ENUM('0','1','2')"),
        ("ENUM('0','1')", "ENUM('2','1','0')"),
        ("SET('0','1')", "SET('0','1','2')"),
        ("ENUM('0','1')", "VARCHAR(5)"),
    ] {
        let script = format!(
            "CREATE TABLE t (id INT PRIMARY KEY, c {old}); INSERT INTO t VALUES (1, '1');
             ALTER TABLE t MODIFY c {new}; INSERT INTO t VALUES (2, '2')"
        );
        let job = change(a, &script).await;
        let refused = undo_of(a, &job).await;
        assert!(refused.contains("1265"), "{new}: {refused}");
        ok(a, "DELETE FROM t WHERE c = '2'").await;
        assert_eq!(undone(a, &job).await, ["1"]);
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_leaves_no_orphan() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "ALTER DATABASE test COLLATE utf8mb4_bin").await;
    let script = "CREATE TABLE p (c VARCHAR(9) PRIMARY KEY); INSERT INTO p VALUES ('abc');
         CREATE TABLE t (id INT PRIMARY KEY, c VARCHAR(9), FOREIGN KEY (c) REFERENCES p (c));
         SET foreign_key_checks = 0; ALTER TABLE p MODIFY c VARCHAR(9) COLLATE utf8mb4_0900_ai_ci";
    let parent = change(a, script).await;
    let child = change(a, "ALTER TABLE t MODIFY c VARCHAR(9) COLLATE utf8mb4_0900_ai_ci").await;
    run(
        a,
        "SET foreign_key_checks = 1; INSERT INTO t VALUES (1, 'abc'), (2, 'ABC')",
    )
    .await;
    for job in [&child, &parent] {
        let refused = undo_of(a, job).await;
        assert!(
            refused.contains("1452") && refused.contains("'ABC' would have no parent"),
            "{refused}"
        );
    }
    ok(a, "DELETE FROM t WHERE id = 2").await;
    undone(a, &child).await;
    assert_eq!(undone(a, &parent).await, ["abc"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long tier: needs many rows"]
async fn long_tier_an_undo_validates_all_rows_of_a_large_child() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "ALTER DATABASE test COLLATE utf8mb4_bin").await;
    let script = "CREATE TABLE p (c VARCHAR(9) PRIMARY KEY); INSERT INTO p VALUES ('abc');
         CREATE TABLE t (id INT PRIMARY KEY, c VARCHAR(9), FOREIGN KEY (c) REFERENCES p (c));
         SET foreign_key_checks = 0, cte_max_recursion_depth = 200000;
         INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 120000)
             SELECT i, 'abc' FROM n;
         ALTER TABLE p MODIFY c VARCHAR(9) COLLATE utf8mb4_0900_ai_ci";
    let parent = change(a, script).await;
    run(
        a,
        "INSERT INTO t VALUES (200000, 'ABC'); SET foreign_key_checks = 1",
    )
    .await;
    let refused = undo_of(a, &parent).await;
    assert!(refused.contains("'ABC' would have no parent"), "{refused}");
    ok(a, "DELETE FROM t WHERE id = 200000").await;
    assert_eq!(undo_of(a, &parent).await, "successful");
    assert!(rows(a, "SHOW WARNINGS").await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_columns_keep_the_constraints_that_the_rows_satisfy() {
    let node = Node::open().await;
    let a = &mut node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, c VARCHAR(9) NOT NULL UNIQUE, n INT UNIQUE CHECK (n > 0),
             z INT DEFAULT 0 CHECK (z > 0));
         INSERT INTO t VALUES (1, 'a', 1, 1); ALTER TABLE t DROP c, DROP n, DROP z; INSERT INTO t VALUES (2), (3)";
    let job = change(a, script).await;
    assert_eq!(undone(a, &job).await, ["a", "", ""]);
    ok(a, "INSERT INTO t VALUES (4, 'a', 4, 0)").await;
    assert_eq!(fails(a, "INSERT INTO t VALUES (5, 'e', 1, 1)").await, 1062);
    assert_eq!(fails(a, "INSERT INTO t VALUES (5, 'e', 0, 1)").await, 3819);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_jobs_are_undone_newest_first_until_one_fails() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, c INT)").await;
    let mut jobs = Vec::new();
    for clause in ["COMMENT 'first'", "MODIFY c BIGINT", "ADD n INT", "ADD KEY (n)"] {
        jobs.push(change(a, &format!("ALTER TABLE t {clause}")).await);
    }
    ok(a, "INSERT INTO t (id, c) VALUES (1, 1 << 40)").await;
    let results = rows(a, &format!("ADMIN UNDO DDL JOBS {}", jobs.join(", "))).await;
    for (result, expected) in results
        .iter()
        .zip(["not attempted", "1264", "successful", "successful"])
    {
        assert!(result.contains(expected), "{results:?}");
    }
    let warnings = rows(a, "SHOW WARNINGS").await;
    assert!(
        warnings.iter().any(|warning| warning.starts_with("Warning|1264")),
        "{warnings:?}"
    );
    assert!(rows(a, "SHOW CREATE TABLE t").await[0].contains("'first'"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_partial_index_fails_no_write() {
    let node = Node::open().await;
    let a = &mut node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, c INT UNSIGNED);
         CREATE INDEX i ON t (c) WHERE c - 1 < 3; DROP INDEX i ON t";
    let job = change(a, script).await;
    run(a, "INSERT INTO t VALUES (1, 0); UPDATE t SET c = 2").await;
    assert_eq!(undone(a, &job).await, ["2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_previews_several_undos_and_what_they_break() {
    let node = Node::open().await;
    let a = &mut node.session();
    let renamed = change(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, old INT); ALTER TABLE t RENAME COLUMN old TO c",
    )
    .await;
    let added = change(a, "ALTER TABLE t ADD extra INT").await;
    run(
        a,
        "INSERT INTO t VALUES (1, 2, 3); CREATE TRIGGER b BEFORE INSERT ON t FOR EACH ROW SET NEW.c = 1",
    )
    .await;
    let preview = rows(a, &format!("EXPLAIN ADMIN UNDO DDL JOBS {renamed}, {added}")).await;
    let position = |word: &str| preview.iter().position(|row| row.contains(word));
    assert!(
        position("destructive").is_some() && position("destructive") < position("breaks"),
        "{preview:?}"
    );
    assert_eq!(rows(a, "SELECT c + extra FROM t").await, ["5"]);
    assert_eq!(undo_of(a, &added).await, "successful");
    assert_eq!(
        fails(a, &format!("EXPLAIN ADMIN UNDO DDL JOBS {added}")).await,
        8290
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn comments_show_the_size_of_retained_values() {
    let node = Node::open().await;
    let a = &mut node.session();
    super::numbers(a).await;
    let fill = "CREATE TABLE t (id INT PRIMARY KEY, c TEXT, j TEXT, k INT, KEY (k));
         INSERT INTO t SELECT n, REPEAT('x', 1024), CONCAT('1', SPACE(511)), n FROM numbers WHERE n < 2000";
    run(a, fill).await;
    let dropped = change(a, "ALTER TABLE t DROP c").await;
    let converted = change(a, "ALTER TABLE t MODIFY j JSON").await;
    let unindexed = change(a, "ALTER TABLE t DROP KEY k").await;
    // A conflict with a later change does not make the values free.
    run(a, "ALTER TABLE t ADD c INT").await;
    for (job, expected) in [
        (
            dropped,
            "the values of column c are retained until then and use about 2000 KiB",
        ),
        (
            converted,
            "the old values of column j are retained until then and use about 1000 KiB",
        ),
        (unindexed, "index k is maintained until then and uses about "),
    ] {
        let sql = format!("SELECT COMMENTS FROM information_schema.ddl_jobs WHERE JOB_ID = {job}");
        let comment = rows(a, &sql).await.remove(0);
        assert!(comment.contains(expected), "{comment}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_values_move_their_rows_to_the_right_partitions() {
    let node = Node::open().await;
    let a = &mut node.session();
    for (definition, value, clause, later) in [
        (
            "INT, UNIQUE (c)) PARTITION BY HASH (c) PARTITIONS 4",
            "0",
            "INT AUTO_INCREMENT",
            "DO 0",
        ),
        (
            "DATETIME(1)) PARTITION BY RANGE COLUMNS (c)
             (PARTITION a VALUES LESS THAN ('2026-01-01'), PARTITION b VALUES LESS THAN (MAXVALUE))",
            "2025-12-31 23:59:59.6",
            "DATETIME",
            "ALTER TABLE t MODIFY c DATETIME(1)",
        ),
        (
            "DECIMAL(3,1))",
            "0.6",
            "INT",
            "ALTER TABLE t MODIFY c DECIMAL(3,1); ALTER TABLE t PARTITION BY KEY (c) PARTITIONS 7",
        ),
    ] {
        let script = format!(
            "CREATE TABLE t (id INT, c {definition}; INSERT INTO t VALUES (1, '{value}'); ALTER TABLE t MODIFY c {clause}"
        );
        let job = change(a, &script).await;
        run(a, later).await;
        assert_eq!(undone(a, &job).await, [value]);
        assert_eq!(
            rows(a, &format!("SELECT id FROM t WHERE c = '{value}'")).await,
            ["1"]
        );
        run(a, "ADMIN CHECK TABLE t; DROP TABLE t").await;
    }
    node.stop().await;
}
