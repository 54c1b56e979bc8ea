//! Tests of jobs that wait: for an earlier job, or for a transaction.

use ilmenite_session::SessionContext;
use ilmenite_store::CommitOptions;
use ilmenite_store::rows::ConditionalWrite;

use super::gated_store::gated_node;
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
async fn a_failed_change_enforces_nothing_while_a_transaction_blocks_it() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    let later = &mut node.session();
    for clause in [
        "MODIFY n INT NOT NULL",
        "ADD CHECK (n IS NOT NULL)",
        "MODIFY s INT",
        "ADD g INT AS (s + 1) STORED",
        "ADD UNIQUE (s)",
        "ADD INDEX (n) WHERE s + 1 > 0, ADD CHECK (n IS NOT NULL)",
        "ADD INDEX ((CAST(s AS SIGNED) + 1)), ADD CHECK (n IS NOT NULL)",
        "MODIFY s ENUM('a')",
        "ADD PRIMARY KEY (n)",
        "PARTITION BY LIST (n) (PARTITION p VALUES IN (1))",
    ] {
        // The blocking transaction is older than the job, or starts after the job's first step.
        for is_older in [true, false] {
            all(
                idle,
                "CREATE TABLE t (n INT, s VARCHAR(9)); BEGIN; SELECT * FROM t",
            )
            .await;
            let job = submit(a, &format!("ALTER TABLE t {clause}")).await;
            until(a, &job, "COMMENTS LIKE '%blocked by%'").await;
            if !is_older {
                all(later, "BEGIN; SELECT * FROM t").await;
                ok(idle, "COMMIT").await;
                until(
                    a,
                    &job,
                    &format!("COMMENTS LIKE '%connection {} %'", later.connection_id),
                )
                .await;
            }
            let is_cancelled = rows(a, &format!("ADMIN CANCEL DDL JOBS {job}"))
                .await
                .concat()
                .contains("successful");
            if is_cancelled {
                until(a, &job, "STATE IN ('rollingback', 'rollback done')").await;
                node.engine.catalog.refresh().await.unwrap();
                all(
                    a,
                    "INSERT INTO t VALUES (NULL, 'x'), (NULL, 'x'); UPDATE t SET s = 'y'",
                )
                .await;
            }
            assert!(is_cancelled || !is_older, "{clause}");
            all(later, "COMMIT").await;
            all(idle, "COMMIT; ADMIN CHECK TABLE t; DROP TABLE t").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_has_timed_out_enforces_nothing() {
    let node = Node::open().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    all(
        a,
        "CREATE TABLE parent (n INT PRIMARY KEY); SET lock_wait_timeout = 1",
    )
    .await;
    for (clause, value) in [
        ("MODIFY n INT NOT NULL", "NULL"),
        ("ADD FOREIGN KEY (n) REFERENCES parent (n)", "1"),
    ] {
        all(idle, "CREATE TABLE t (n INT, KEY (n)); BEGIN; SELECT * FROM t").await;
        assert_eq!(fails(a, &format!("ALTER TABLE t {clause}")).await, 1205);
        ok(a, &format!("INSERT INTO t VALUES ({value})")).await;
        all(idle, "COMMIT; DROP TABLE t").await;
    }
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
    let (node, gate) = gated_node().await;
    let (a, idle) = (&mut node.session(), &mut node.session());
    all(idle, "CREATE TABLE t (id INT); BEGIN; SELECT * FROM t").await;
    let job = submit(a, "ALTER TABLE t ADD INDEX (id)").await;
    let query = "SELECT JOB_ID FROM information_schema.ddl_jobs WHERE END_TIME IS";
    assert_eq!(rows(a, &format!("{query} NULL")).await, [job]);
    assert_eq!(gate.borrow().history_limit, 0);
    ok(a, &format!("{query} NOT NULL")).await;
    assert!(gate.borrow().history_limit > 0);
    ok(idle, "COMMIT").await;
    node.stop().await;
}

/// Replaces the record of a job or task, which is stored under `i/<place>/`.
async fn damage(node: &Node, place: &str, job: &str, edit: impl Fn(&str) -> String) {
    let id: u64 = job.parse().unwrap();
    let (store, key) = (
        &node.engine.store,
        [format!("i/{place}/").as_bytes(), &id.to_be_bytes()].concat(),
    );
    let record = store.newest(&key).await.unwrap().unwrap();
    let mut change = ConditionalWrite::default();
    change.put(key.into(), edit(str::from_utf8(&record).unwrap()).into());
    let _ = change.commit(store, CommitOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_cannot_be_decoded_stops_only_its_own_table() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let edits: [fn(&str) -> String; 2] = [
        |_| "?".into(),
        |record| record.replace("\"postponed\"", "\"new\""),
    ];
    for edit in edits {
        all(
            a,
            "CREATE TABLE t (id INT); INSERT INTO t VALUES (1); SET ilmenite_ddl_postpone_publish = ON",
        )
        .await;
        let finished = rows(a, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs")
            .await
            .remove(0);
        let job = submit(a, "ALTER TABLE t ADD INDEX (id)").await;
        until(a, &job, "OFFERS = 'complete'").await;
        damage(&node, "ddl/job", &job, edit).await;
        damage(&node, "ddl/history", &finished, |_| "?".into()).await;

        all(
            b,
            "CREATE TABLE copy (id INT); INSERT INTO copy SELECT * FROM t; ALTER TABLE copy ADD INDEX (id)",
        )
        .await;
        let listed = rows(
            b,
            "SELECT JOB_ID FROM information_schema.ddl_jobs WHERE STATE = 'unreadable'",
        )
        .await;
        assert_eq!(listed[..2], [job.clone(), finished]);
        let later = submit(a, "ALTER TABLE t ADD n INT").await;
        until(a, &later, &format!("BLOCKED_BY_JOBS = '{job}'")).await;
        let cancel = format!("ADMIN CANCEL DDL JOBS {job}");
        assert!(rows(b, &cancel).await.concat().contains("copy the table"));

        all(b, &format!("ADMIN CANCEL DDL JOBS {later}; DROP TABLE t")).await;
        assert!(rows(b, &cancel).await.concat().contains("successful"));
        all(b, "RENAME TABLE copy TO t; DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_says_that_it_waits_for_a_slot() {
    let (node, gate) = gated_node().await;
    let a = &mut node.session();
    for table in 0..11 {
        all(
            a,
            &format!("CREATE TABLE t{table} (id INT); INSERT INTO t{table} VALUES (1)"),
        )
        .await;
    }
    gate.send_modify(|gate| gate.is_shut = true);
    let mut last = String::new();
    for table in 0..11 {
        last = submit(a, &format!("ALTER TABLE t{table} ADD INDEX (id)")).await;
    }
    until(
        a,
        &last,
        "STATE = 'queueing' AND NOTES LIKE 'waits until one of the 10 working jobs%'",
    )
    .await;
    gate.send_modify(|gate| gate.is_shut = false);
    assert!(outcome(a, &last).await.contains("successful"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_cannot_be_decoded_fails_only_its_job() {
    let (node, gate) = gated_node().await;
    let a = &mut node.session();
    all(a, "CREATE TABLE t (id INT); INSERT INTO t VALUES (1)").await;
    gate.send_modify(|gate| gate.is_shut = true);
    let job = submit(a, "ALTER TABLE t ADD CHECK (id > 0)").await;
    gate.subscribe()
        .wait_for(|gate| !gate.starts.is_empty())
        .await
        .unwrap();
    let task = rows(a, "SELECT TASK_ID FROM information_schema.ddl_subtasks")
        .await
        .remove(0);
    damage(&node, "task/t", &task, |_| "?".into()).await;
    until(a, &job, "STATE = 'rollback done' AND ERROR LIKE '%damaged task%'").await;
    gate.send_modify(|gate| gate.is_shut = false);
    let repeated = submit(a, "ALTER TABLE t ADD INDEX (id)").await;
    assert!(outcome(a, &repeated).await.contains("successful"));
    ok(a, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}
