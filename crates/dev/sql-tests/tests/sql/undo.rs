//! Tests of ADMIN UNDO DDL JOBS, RECOVER TABLE and FLASHBACK.

use ilmenite_session::SessionContext;

use super::{fails, ok, plan, rows};
use crate::testing::Node;

/// Returns the id of the latest DDL job.
pub(super) async fn last_job(ctx: &mut SessionContext) -> String {
    let jobs = rows(ctx, "ADMIN SHOW DDL JOBS 1").await;
    jobs[0].split('|').next().unwrap().to_owned()
}

/// Undoes the latest DDL job and returns the result message.
pub(super) async fn undo(ctx: &mut SessionContext) -> String {
    let job = last_job(ctx).await;
    undo_of(ctx, &job).await
}

pub(super) async fn undo_of(ctx: &mut SessionContext, job: &str) -> String {
    let results = rows(ctx, &format!("ADMIN UNDO DDL JOBS {job}")).await;
    let result = results[0].strip_prefix(&format!("{job}|"));
    result.expect("the job's number comes first").to_owned()
}

async fn indexes(ctx: &mut SessionContext) -> String {
    let names = "SELECT DISTINCT index_name FROM information_schema.statistics WHERE table_name = 't' AND index_name <> 'PRIMARY' ORDER BY 1";
    rows(ctx, names).await.join(",")
}

async fn table(ctx: &mut SessionContext) {
    ok(
        ctx,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT DEFAULT 1, s VARCHAR(20), KEY i_k (k), UNIQUE u_s (s))",
    )
    .await;
    ok(
        ctx,
        "INSERT INTO t VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c')",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_restores_a_dropped_index_including_later_writes() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "DROP INDEX i_k ON t").await;
    // The dropped index is invisible to all statements, and its name can be reused.
    assert_eq!(indexes(a).await, "u_s");
    assert_eq!(fails(a, "SELECT * FROM t USE INDEX (i_k)").await, 1176);
    assert!(!rows(a, "SHOW CREATE TABLE t").await[0].contains("i_k"));
    let said = rows(a, "ADMIN SHOW DDL JOBS 1").await;
    assert!(
        said[0].contains("can be undone for 24 h, index i_k is maintained"),
        "{said:?}"
    );
    ok(a, "INSERT INTO t VALUES (4, 40, 'd')").await;
    ok(a, "UPDATE t SET k = 21 WHERE id = 2").await;
    ok(a, "DELETE FROM t WHERE id = 3").await;

    assert_eq!(undo(a).await, "successful");
    assert_eq!(indexes(a).await, "i_k,u_s");
    ok(a, "ADMIN CHECK TABLE t").await;
    let by_index = "SELECT k FROM t FORCE INDEX (i_k) WHERE k > 0";
    assert!(plan(a, by_index).await.unwrap().contains("i_k"));
    assert_eq!(rows(a, by_index).await, ["10", "21", "40"]);
    assert_eq!(undo(a).await, "successful", "an undo can be undone");
    assert_eq!(indexes(a).await, "u_s");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_unique_index_is_not_enforced_and_undo_rebuilds_it() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "ALTER TABLE t DROP INDEX u_s").await;
    let job = last_job(a).await;
    ok(a, "INSERT INTO t VALUES (4, 40, 'a')").await;
    let refused = undo_of(a, &job).await;
    assert!(
        refused.starts_with("error: [ddl:1062]Duplicate entry 'a'"),
        "{refused}"
    );
    assert_eq!(indexes(a).await, "i_k");
    ok(a, "DELETE FROM t WHERE id = 4").await;
    let undone_by =
        format!("SELECT IFNULL(UNDONE_BY, 0) FROM information_schema.ddl_jobs WHERE JOB_ID = {job}");
    assert_eq!(rows(a, &undone_by).await, ["0"], "that one was rolled back");
    let offers = format!("SELECT OFFERS FROM information_schema.ddl_jobs WHERE JOB_ID = {job}");
    assert_eq!(rows(a, &offers).await, ["undo"]);
    assert_eq!(undo_of(a, &job).await, "successful");
    assert_eq!(rows(a, &offers).await, ["NULL"]);
    let last = last_job(a).await;
    assert_eq!(rows(a, &undone_by).await, [last]);
    assert_eq!(fails(a, "INSERT INTO t VALUES (4, 40, 'a')").await, 1062);
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub(super) async fn undo_of_a_default_is_rejected_after_a_type_change() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (k INT DEFAULT 1000)").await;
    ok(a, "ALTER TABLE t ALTER k SET DEFAULT 1").await;
    let defaulted = last_job(a).await;
    ok(a, "ALTER TABLE t MODIFY k TINYINT DEFAULT 1").await;
    let refused = undo_of(a, &defaulted).await;
    assert!(refused.contains("the type of 'k' has been changed"), "{refused}");
    node.stop().await;
}

/// Undo identifies objects by id. It follows renames and never affects a different index that has the same
/// name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_identifies_objects_by_id_not_by_name() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "CREATE INDEX i_ks ON t (k, s)").await;
    let added = last_job(a).await;
    ok(
        a,
        "ALTER TABLE t RENAME INDEX i_ks TO i_other, ALTER INDEX i_k INVISIBLE",
    )
    .await;
    let renamed = last_job(a).await;
    ok(a, "ALTER TABLE t ALTER COLUMN k SET DEFAULT 7").await;
    let defaulted = last_job(a).await;
    ok(a, "RENAME TABLE t TO t2").await;
    assert_eq!(undo(a).await, "successful");

    assert_eq!(undo_of(a, &defaulted).await, "successful");
    ok(a, "INSERT INTO t (id) VALUES (9)").await;
    assert_eq!(rows(a, "SELECT k FROM t WHERE id = 9").await, ["1"]);
    assert_eq!(undo_of(a, &renamed).await, "successful");
    assert_eq!(indexes(a).await, "i_k,i_ks,u_s");
    let again = undo_of(a, &renamed).await;
    assert!(again.contains("already been undone"), "{again}");

    ok(a, "ALTER TABLE t RENAME INDEX i_ks TO i_last").await;
    assert_eq!(undo_of(a, &added).await, "successful");
    assert_eq!(indexes(a).await, "i_k,u_s");
    ok(a, "CREATE INDEX i_ks ON t (s)").await;
    let gone = undo_of(a, &added).await;
    assert!(gone.contains("already been undone"), "{gone}");
    ok(a, "CREATE INDEX brief ON t (k, s)").await;
    let brief = last_job(a).await;
    ok(a, "DROP INDEX brief ON t").await;
    ok(a, "CREATE INDEX brief ON t (s, k)").await;
    let gone = undo_of(a, &brief).await;
    assert!(gone.contains("its index no longer exists"), "{gone}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_undo_reports_the_reason() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    let refusals = [
        (
            "CREATE TABLE u (c INT)",
            "this 'create table' change is not reversible",
        ),
        ("ALTER TABLE t ADD INDEX i_k (k)", "it changed nothing"),
    ];
    for (statement, why) in refusals {
        let _ = crate::testing::run(a, statement).await;
        let refused = undo(a).await;
        assert!(
            refused.starts_with("error: [ddl:8290]") && refused.contains(why),
            "{refused}"
        );
    }
    assert!(undo_of(a, "99999").await.starts_with("error: [ddl:8224]"));

    ok(a, "ALTER TABLE t DROP INDEX i_k").await;
    let dropped = last_job(a).await;
    // An index that was dropped and retained for undo does not block later changes. Changing its column
    // discards the retained entries, so undoing the drop then rebuilds the index.
    ok(a, "ALTER TABLE t MODIFY k BIGINT, ADD COLUMN d INT FIRST").await;
    ok(a, "INSERT INTO t (id, k) VALUES (5, 5000000000)").await;
    assert_eq!(undo_of(a, &dropped).await, "successful");
    assert_eq!(
        rows(a, "SELECT id FROM t USE INDEX (i_k) WHERE k > 100").await,
        ["5"]
    );
    ok(a, "ADMIN CHECK TABLE t").await;

    ok(a, "ALTER TABLE t DROP INDEX i_k").await;
    let dropped = last_job(a).await;
    ok(a, "TRUNCATE TABLE t").await;
    let refused = undo_of(a, &dropped).await;
    assert!(
        refused.contains("the table has since been dropped or truncated"),
        "{refused}"
    );

    ok(a, "SET ilmenite_ddl_undo_hours = 0").await;
    ok(a, "ALTER TABLE t DROP INDEX u_s").await;
    let refused = undo(a).await;
    assert!(refused.contains("ilmenite_ddl_undo_hours was 0"), "{refused}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_replaces_a_same_named_index_only_if_the_same_job_added_it() {
    let node = Node::open().await;
    let a = &mut node.session();
    table(a).await;
    ok(a, "ALTER TABLE t DROP INDEX i_k, ADD INDEX i_k (k, s)").await;
    assert_eq!(undo(a).await, "successful");
    let parts = "SELECT COUNT(*) FROM information_schema.statistics WHERE index_name = 'i_k'";
    assert_eq!(rows(a, parts).await, ["1"]);
    ok(a, "DROP INDEX i_k ON t").await;
    let dropped = last_job(a).await;
    ok(a, "CREATE INDEX i_k ON t (s)").await;
    let refused = undo_of(a, &dropped).await;
    assert!(refused.starts_with("error: [ddl:1061]"), "{refused}");
    ok(a, "DROP INDEX i_k ON t").await;
    assert_eq!(undo_of(a, &dropped).await, "successful");
    ok(a, "ADMIN CHECK TABLE t").await;
    assert_eq!(
        rows(a, "SELECT k FROM t USE INDEX (i_k) WHERE k > 15 ORDER BY k").await,
        ["20", "30"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flashback_database_restores_the_tables_dropped_with_it() {
    let node = Node::open().await;
    let a = &mut node.session();
    for sql in [
        "CREATE DATABASE d COLLATE utf8mb4_general_ci",
        "CREATE TABLE d.t (id INT PRIMARY KEY AUTO_INCREMENT, k INT, KEY (k))",
        "CREATE TABLE d.u (a INT)",
        "CREATE TABLE d.earlier (a INT)",
        "INSERT INTO d.t (k) VALUES (7)",
        "INSERT INTO d.u VALUES (8)",
        "DROP TABLE d.earlier",
        "DROP DATABASE d",
    ] {
        ok(a, sql).await;
    }
    let first = last_job(a).await;
    let refused = undo(a).await;
    assert!(refused.contains("FLASHBACK DATABASE"), "{refused}");
    ok(a, "CREATE DATABASE d").await;
    ok(a, "CREATE TABLE d.later (a INT)").await;
    assert_eq!(fails(a, "FLASHBACK DATABASE d").await, 1007);
    ok(a, "DROP DATABASE d").await;
    // FLASHBACK DATABASE … BY JOB must name the database that the job dropped, because privileges are checked
    // on the name and not on the job id.
    let other = format!("FLASHBACK DATABASE other BY JOB {first}");
    assert_eq!(fails(a, &other).await, 8292);
    ok(a, "FLASHBACK SCHEMA d").await;
    assert_eq!(rows(a, "SHOW TABLES FROM d").await, ["later"]);

    ok(a, &format!("FLASHBACK DATABASE d BY JOB {first} TO e")).await;
    assert_eq!(rows(a, "SHOW TABLES FROM e").await, ["t", "u"]);
    let collation = "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'e'";
    assert_eq!(rows(a, collation).await, ["utf8mb4_general_ci"]);
    ok(a, "INSERT INTO e.t (k) VALUES (9)").await;
    ok(a, "INSERT INTO e.u VALUES (10)").await;
    assert_eq!(rows(a, "SELECT k FROM e.t ORDER BY id").await, ["7", "9"]);
    assert_eq!(rows(a, "SELECT a FROM e.u ORDER BY a").await, ["8", "10"]);
    ok(a, "ADMIN CHECK TABLE e.t, e.u").await;
    assert_eq!(fails(a, "FLASHBACK DATABASE d TO again").await, 8292);
    node.stop().await;
}

/// Dropped and truncated tables can be recovered. A previously queued deletion must not remove the recovered
/// data, and AUTO_INCREMENT must not reuse ids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_and_truncated_tables_can_be_recovered() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, s VARCHAR(20), UNIQUE u_s (s))",
    )
    .await;
    ok(a, "INSERT INTO t (s) VALUES ('a'), ('b'), ('c')").await;
    ok(a, "DELETE FROM t WHERE id = 3").await;
    ok(a, "TRUNCATE TABLE t").await;
    ok(a, "INSERT INTO t (s) VALUES ('new')").await;
    // The original name is in use, so the table must be recovered under another name.
    assert_eq!(fails(a, "RECOVER TABLE t").await, 1050);
    ok(a, "FLASHBACK TABLE t TO old").await;
    assert_eq!(rows(a, "SELECT s FROM old ORDER BY id").await, ["a", "b"]);
    assert_eq!(fails(a, "INSERT INTO old (s) VALUES ('a')").await, 1062);
    ok(a, "INSERT INTO old (s) VALUES ('d')").await;
    let last: i64 = rows(a, "SELECT id FROM old WHERE s = 'd'").await[0]
        .parse()
        .unwrap();
    assert!(last > 3, "{last} was given before");
    ok(a, "ADMIN CHECK TABLE old, t").await;
    assert_eq!(fails(a, "FLASHBACK TABLE t TO again").await, 8292);

    ok(a, "DROP TABLE t").await;
    let refused = undo(a).await;
    assert!(refused.contains("RECOVER TABLE"), "{refused}");
    let job = last_job(a).await;
    ok(a, "CREATE TABLE t (id INT)").await;
    ok(a, "DROP TABLE t").await;
    // RECOVER TABLE restores the most recently dropped table of that name. BY JOB selects an earlier one.
    ok(a, "RECOVER TABLE t").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["0"]);
    ok(a, "ALTER TABLE t RENAME TO t_empty").await;
    ok(a, &format!("RECOVER TABLE BY JOB {job}")).await;
    assert_eq!(rows(a, "SELECT s FROM t").await, ["new"]);

    ok(a, "SET ilmenite_ddl_undo_hours = 0").await;
    ok(a, "DROP TABLE t").await;
    assert_eq!(fails(a, "RECOVER TABLE t").await, 8292);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovered_table_keeps_its_partitions() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(
        a,
        "CREATE TABLE t (a INT, b INT, KEY (b)) PARTITION BY RANGE (a) (
            PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))",
    )
    .await;
    ok(a, "INSERT INTO t VALUES (1, 1), (11, 2)").await;
    ok(a, "DROP TABLE t").await;
    ok(a, "RECOVER TABLE t").await;
    ok(a, "INSERT INTO t VALUES (2, 3), (12, 4)").await;
    assert_eq!(
        rows(a, "SELECT a FROM t PARTITION (p1) ORDER BY a").await,
        ["11", "12"]
    );
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_keys_that_reference_a_recovered_table_are_enforced() {
    let node = Node::open().await;
    let a = &mut node.session();
    for statement in [
        "CREATE TABLE p (id INT PRIMARY KEY)",
        "CREATE TABLE c (id INT, FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE)",
        "INSERT INTO p VALUES (1), (2)",
        "INSERT INTO c VALUES (1), (2)",
        "SET foreign_key_checks = 0",
        "DROP TABLE p",
        "SET foreign_key_checks = 1",
        "RECOVER TABLE p",
        "DELETE FROM p WHERE id = 1",
    ] {
        ok(a, statement).await;
    }
    assert_eq!(rows(a, "SELECT id FROM c").await, ["2"]);
    assert_eq!(fails(a, "INSERT INTO c VALUES (1)").await, 1452);
    assert_eq!(fails(a, "DROP TABLE p").await, 3730);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_is_rejected_if_it_would_revert_later_changes() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE DATABASE other").await;
    let exchange = |with| format!("ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE {with}");
    for (job, since, refusal) in [
        (
            "ALTER TABLE t ALTER a SET DEFAULT 1",
            vec!["undo", "ALTER TABLE t ALTER a SET DEFAULT 1"],
            "already been undone",
        ),
        (
            "ALTER TABLE t DROP INDEX k",
            vec!["undo", "ALTER TABLE t RENAME INDEX k TO l"],
            "already been undone",
        ),
        (
            "RENAME TABLE t TO u",
            vec!["RENAME TABLE u TO other.u"],
            "renamed since",
        ),
        (
            "ALTER TABLE t DROP INDEX k",
            vec!["ALTER TABLE t DROP a", "ALTER TABLE t RENAME COLUMN b TO a"],
            "no longer exists",
        ),
        (
            "ALTER TABLE t ALTER a SET DEFAULT 1",
            vec![
                "CREATE TABLE p (id INT, a INT, b INT, UNIQUE k (a)) PARTITION BY HASH (a) PARTITIONS 1",
                "CREATE TABLE like_t LIKE t",
                &exchange("t"),
                &exchange("like_t"),
            ],
            "exchanged since",
        ),
    ] {
        ok(a, "CREATE TABLE t (id INT, a INT, b INT, UNIQUE k (a))").await;
        ok(a, job).await;
        let id = last_job(a).await;
        for text in since {
            match text {
                "undo" => assert_eq!(undo_of(a, &id).await, "successful"),
                _ => drop(ok(a, text).await),
            }
        }
        let said = undo_of(a, &id).await;
        assert!(said.contains(refusal), "{job}: {said}");
        ok(a, "DROP TABLE IF EXISTS t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_follows_modified_or_renamed_columns_and_reverts_view_renames() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, UNIQUE k (a))",
    )
    .await;
    ok(a, "DROP INDEX k ON t").await;
    let id = last_job(a).await;
    for change in [
        "MODIFY a VARCHAR(10)",
        "RENAME COLUMN a TO old",
        "RENAME COLUMN b TO a",
    ] {
        ok(a, &format!("ALTER TABLE t {change}")).await;
    }
    assert_eq!(undo_of(a, &id).await, "successful");
    let column = "SELECT column_name FROM information_schema.statistics WHERE index_name = 'k'";
    assert_eq!(rows(a, column).await, ["old"]);
    ok(a, "CREATE VIEW v AS SELECT 1").await;
    ok(a, "RENAME TABLE v TO w").await;
    assert_eq!(undo(a).await, "successful");
    assert_eq!(rows(a, "SELECT * FROM v").await, ["1"]);
    ok(a, "TRUNCATE t").await;
    assert_eq!(fails(a, "FLASHBACK TABLE t TO `x `").await, 1103);
    node.stop().await;
}

/// Writers maintain 65 indexes if a table has the maximum of 64 plus one that was dropped and retained for
/// undo. A row that a partial index excludes must still be added to the index 64 positions after the partial
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_index_leaves_the_other_indexes_complete_beyond_64() {
    let node = Node::open().await;
    let a = &mut node.session();
    let others: String = (1..64).map(|n| format!(", KEY k{n} (a)")).collect();
    ok(
        a,
        &format!("CREATE TABLE wide (a INT, KEY partial (a) WHERE a > 5{others})"),
    )
    .await;
    ok(a, "DROP INDEX k63 ON wide").await;
    let dropped = last_job(a).await;
    ok(a, "CREATE INDEX k64 ON wide (a)").await;
    ok(a, "INSERT INTO wide VALUES (1), (9)").await;
    ok(a, "ADMIN CHECK TABLE wide").await;
    ok(a, "DROP INDEX k1 ON wide").await;
    assert_eq!(undo_of(a, &dropped).await, "successful");
    assert_eq!(
        rows(a, "SELECT a FROM wide FORCE INDEX (k63) WHERE a > 0").await,
        ["1", "9"]
    );
    ok(a, "ADMIN CHECK TABLE wide").await;
    node.stop().await;
}
