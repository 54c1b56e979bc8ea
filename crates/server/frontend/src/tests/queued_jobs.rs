//! Tests of jobs that wait: for an earlier job, or for a transaction.

use ilmenite_session::SessionContext;
use ilmenite_store::CommitOptions;
use ilmenite_store::rows::ConditionalWrite;

use super::job_control::until;
use super::{fails, ok, rows};
use crate::testing::Node;

pub(super) async fn all(ctx: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(ctx, sql).await;
    }
}

pub(super) async fn submit(ctx: &mut SessionContext, sql: &str) -> String {
    ok(ctx, "SET ilmenite_ddl_async = ON").await;
    rows(ctx, sql).await.remove(0)
}

pub(super) async fn outcome(ctx: &mut SessionContext, job: &str) -> String {
    rows(ctx, &format!("ADMIN WAIT FOR DDL JOBS {job}"))
        .await
        .remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_statement_uses_the_definition_that_the_earlier_job_leaves() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    let statements = [
        "CONVERT TO CHARACTER SET utf8mb4, MODIFY rate DECIMAL(5,2), MODIFY n TINYINT",
        "MODIFY name VARCHAR(30), ADD note TEXT, ALTER rate SET DEFAULT 0.19 /*!80000 , ADD FULLTEXT (note) */",
    ];
    ok(a, "SET innodb_ft_enable_stopword = OFF").await;
    for table in ["t", "serial"] {
        ok(
            a,
            &format!("CREATE TABLE {table} (name VARCHAR(20), rate INT, n INT, KEY (name)) CHARSET latin1"),
        )
        .await;
    }
    for clauses in statements {
        ok(a, &format!("ALTER TABLE serial {clauses}")).await;
    }
    all(idle, "BEGIN; SELECT * FROM t").await;
    submit(a, &format!("ALTER TABLE t {}", statements[0])).await;
    let queued = submit(a, &format!("ALTER TABLE t {}", statements[1])).await;
    let misfit = submit(a, "ALTER TABLE t ALTER n SET DEFAULT 1000").await;
    ok(idle, "COMMIT").await;
    assert!(outcome(a, &queued).await.ends_with("successful"));
    assert!(outcome(a, &misfit).await.contains("1067"));
    let expected = rows(a, "SHOW CREATE TABLE serial").await[0].replace("serial", "t");
    assert_eq!(rows(a, "SHOW CREATE TABLE t").await, [expected]);
    ok(a, "INSERT INTO t (note) VALUES ('about')").await;
    assert_eq!(
        rows(a, "SELECT rate FROM t WHERE MATCH (note) AGAINST ('about')").await,
        ["0.19"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_may_name_a_column_that_an_earlier_job_is_adding() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    all(idle, "CREATE TABLE t (id INT); BEGIN; SELECT * FROM t").await;
    submit(a, "ALTER TABLE t ADD c INT").await;
    ok(a, "SET ilmenite_ddl_async = OFF, lock_wait_timeout = 1").await;
    assert_eq!(fails(a, "ALTER TABLE t ALTER c SET DEFAULT 7").await, 1205);
    ok(a, "SET lock_wait_timeout = 600").await;
    tokio::join!(ok(a, "ALTER TABLE t ALTER c SET DEFAULT 7"), ok(idle, "COMMIT"));
    ok(a, "INSERT INTO t (id) VALUES (1)").await;
    assert_eq!(rows(a, "SELECT c FROM t").await, ["7"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_jobs_leave_their_slots_to_others() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    for table in 0..10 {
        ok(a, &format!("CREATE TABLE t{table} (id INT)")).await;
    }
    ok(idle, "BEGIN").await;
    for table in 0..10 {
        ok(idle, &format!("SELECT * FROM t{table}")).await;
        let job = submit(a, &format!("ALTER TABLE t{table} ADD c INT")).await;
        until(a, &job, "COMMENTS LIKE '%blocked by%'").await;
    }
    all(
        a,
        "SET lock_wait_timeout = 60; CREATE TABLE other (id INT); TRUNCATE other",
    )
    .await;
    ok(idle, "COMMIT").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_assigned_bound_on_blocking_is_hard() {
    let node = Node::open().await;
    let a = &mut node.session();
    ok(a, "CREATE TABLE t (id INT)").await;
    for (assignments, is_hard) in [
        ("DO 0", false),
        ("SET ilmenite_ddl_max_block_ms = 500", true),
        ("SET ilmenite_ddl_max_block_ms = DEFAULT", false),
        (
            "SET GLOBAL ilmenite_ddl_max_block_ms = 500; SET SESSION ilmenite_ddl_max_block_ms = DEFAULT",
            true,
        ),
        (
            "SET GLOBAL ilmenite_ddl_max_block_ms = DEFAULT; SET SESSION ilmenite_ddl_max_block_ms = DEFAULT",
            false,
        ),
    ] {
        all(a, assignments).await;
        let preview = rows(a, "EXPLAIN DROP TABLE t").await.concat();
        assert_eq!(
            !preview.contains("ilmenite_ddl_block_ceiling_ms"),
            is_hard,
            "{assignments}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_tables_ends_with_its_last_table() {
    let node = Node::open().await;
    let a = &mut node.session();
    all(
        a,
        "CREATE TABLE t (id INT); CREATE TABLE u (id INT); CREATE TABLE other (id INT)",
    )
    .await;
    all(a, "LOCK TABLES t WRITE, u WRITE; DROP TABLE t").await;
    assert_eq!(fails(a, "SELECT * FROM other").await, 1100);
    all(a, "DROP TABLE u; SELECT * FROM other").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_for_active_jobs_does_not_read_the_history() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    all(idle, "CREATE TABLE t (id INT); BEGIN; SELECT * FROM t").await;
    let job = submit(a, "ALTER TABLE t ADD INDEX (id)").await;
    let mut damage = ConditionalWrite::default();
    damage.put("i/ddl/history/unreadable".into(), "?".into());
    let _ = damage
        .commit(&a.engine.store, CommitOptions::default())
        .await
        .unwrap();
    let query = "SELECT JOB_ID FROM information_schema.ddl_jobs WHERE END_TIME IS";
    assert_eq!(rows(a, &format!("{query} NULL")).await, [job]);
    fails(a, &format!("{query} NOT NULL")).await;
    ok(idle, "COMMIT").await;
    node.stop().await;
}
