//! Tests the jobs that number rows or copy them to another layout, with writes in each of their schema states.

use std::collections::BTreeMap;
use std::time::Duration;

use ilmenite_ddl::{Job, JobState};
use ilmenite_session::SessionContext;

use super::{fails, ok, rows};
use crate::testing::Node;

async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// The expected contents of a table with the columns `k` and `v`.
struct Model {
    table: &'static str,
    rows: BTreeMap<u32, u32>,
    next: u32,
}

impl Model {
    async fn fill(s: &mut SessionContext, table: &'static str, first: u32) -> Model {
        let rows: BTreeMap<_, _> = (first..first + 40).map(|k| (k, k)).collect();
        let values: Vec<_> = rows.keys().map(|k| format!("({k}, {k})")).collect();
        ok(
            s,
            &format!("INSERT INTO {table} (k, v) VALUES {}", values.join(",")),
        )
        .await;
        Model {
            table,
            rows,
            next: first + 40,
        }
    }

    /// Inserts, updates, moves and deletes a row.
    async fn write(&mut self, s: &mut SessionContext) {
        let (table, new) = (self.table, self.next);
        let (moved_to, value) = (new + 1, new + 2);
        self.next += 3;
        let keys: Vec<u32> = self.rows.keys().copied().collect();
        let [updated, moved, deleted] = [0, 11, 22].map(|at| keys[(new as usize + at) % keys.len()]);
        let script = format!(
            "INSERT INTO {table} (k, v) VALUES ({new}, {new}); UPDATE {table} SET v = {value} WHERE k = '{updated}';
             UPDATE {table} SET k = {moved_to} WHERE k = '{moved}'; DELETE FROM {table} WHERE k = '{deleted}'"
        );
        all(s, &script).await;
        let old = self.rows.remove(&moved).unwrap();
        self.rows.extend([(new, new), (updated, value), (moved_to, old)]);
        self.rows.remove(&deleted);
    }

    async fn assert_is(&self, s: &mut SessionContext, from: &str) {
        let expected: Vec<_> = self.rows.iter().map(|(k, v)| format!("{k}|{v}")).collect();
        assert_eq!(
            rows(s, &format!("SELECT k, v FROM {from} ORDER BY k")).await,
            expected
        );
    }
}

async fn until(s: &SessionContext, id: i64, is_reached: impl Fn(&Job) -> bool) -> Job {
    for _ in 0..30_000 {
        let job = s.engine.ddl.job_details(id).await.unwrap().unwrap();
        if is_reached(&job) {
            return job;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    panic!("the job is stuck: {:?}", s.engine.ddl.job_details(id).await)
}

/// Runs `sql` until it is ready to publish, or for `versions` schema versions, and returns the job's id. An open
/// transaction holds the job after each version. The tables are then written under the old and the new version,
/// and the job is paused and resumed.
async fn run_stepwise(node: &Node, sql: &str, models: &mut [Model], versions: usize) -> i64 {
    let (s, mut old, mut new) = (&mut node.session(), node.session(), node.session());
    let reads: Vec<_> = models
        .iter()
        .map(|model| format!("SELECT * FROM {}", model.table))
        .collect();
    let pin = format!("BEGIN; {}", reads.join(";"));
    all(&mut old, &pin).await;
    all(
        s,
        "SET ilmenite_ddl_async = ON; SET ilmenite_ddl_postpone_publish = ON",
    )
    .await;
    let id = rows(s, sql).await[0].split('|').next().unwrap().parse().unwrap();
    let mut version = 0;
    for _ in 0..versions {
        let job = until(s, id, |job| job.last_schema_version > version).await;
        assert_eq!(job.error, None);
        version = job.last_schema_version;
        s.engine.catalog.refresh().await.unwrap();
        assert_eq!(s.engine.catalog.view().locks().count(), 0);
        for writer in [&mut *s, &mut old] {
            for model in &mut *models {
                model.write(writer).await;
            }
        }
        if job.is_outcome_ready {
            break;
        }
        ok(s, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
        until(s, id, |job| job.state == JobState::Paused).await;
        ok(s, &format!("ADMIN RESUME DDL JOBS {id}")).await;
        all(&mut new, &pin).await;
        ok(&mut old, "COMMIT").await;
        std::mem::swap(&mut old, &mut new);
    }
    ok(&mut old, "COMMIT").await;
    id
}

async fn end(s: &mut SessionContext, verb: &str, id: i64, state: JobState) {
    ok(s, &format!("ADMIN {verb} DDL JOBS {id}")).await;
    until(s, id, |job| job.state == state).await;
}

const RENUMBER: &str =
    "ALTER TABLE t DROP PRIMARY KEY, ADD id INT AUTO_INCREMENT PRIMARY KEY, MODIFY v CHAR(9)";
const EXCHANGE: &str = "ALTER TABLE p EXCHANGE PARTITION a WITH TABLE e";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renumbering_loses_no_write_and_can_be_cancelled() {
    let node = Node::open().await;
    let s = &mut node.session();
    for key in ["INT", "CHAR(4)"] {
        ok(s, &format!("CREATE TABLE t (k {key} PRIMARY KEY, v INT UNIQUE)")).await;
        let mut models = [Model::fill(s, "t", 1000).await];
        let definition = rows(s, "SHOW CREATE TABLE t").await;
        for versions in [1, 4, 8] {
            let id = run_stepwise(&node, RENUMBER, &mut models, versions).await;
            end(s, "CANCEL", id, JobState::RollbackDone).await;
            // An ALTER TABLE waits until the cancelled job has left the queue.
            all(s, "ALTER TABLE t COMMENT ''; ADMIN CHECK TABLE t").await;
            assert_eq!(rows(s, "SHOW CREATE TABLE t").await, definition);
        }
        let id = run_stepwise(&node, RENUMBER, &mut models, usize::MAX).await;
        end(s, "COMPLETE", id, JobState::Synced).await;
        assert!(s.engine.catalog.view().table("test", "t").unwrap().pk_is_handle);
        models[0].write(s).await;
        models[0].assert_is(s, "t WHERE id > 0").await;
        all(s, "ADMIN CHECK TABLE t; DROP TABLE t").await;
    }
    node.stop().await;
}

/// Creates the table `t` with `definition`, and runs `change` on it among writes: cancelled at three points, and
/// then to its end. Returns the table's expected contents and the job's id.
async fn change_among_writes(node: &Node, definition: &str, change: &str) -> (Model, i64) {
    let s = &mut node.session();
    ok(s, &format!("CREATE TABLE t {definition}")).await;
    let mut models = [Model::fill(s, "t", 1000).await];
    let (change, definition) = (
        format!("ALTER TABLE t {change}"),
        rows(s, "SHOW CREATE TABLE t").await,
    );
    for versions in [1, 3, 9] {
        let id = run_stepwise(node, &change, &mut models, versions).await;
        end(s, "CANCEL", id, JobState::RollbackDone).await;
        all(s, "ALTER TABLE t COMMENT ''; ADMIN CHECK TABLE t").await;
        assert_eq!(rows(s, "SHOW CREATE TABLE t").await, definition);
    }
    let id = run_stepwise(node, &change, &mut models, usize::MAX).await;
    end(s, "COMPLETE", id, JobState::Synced).await;
    s.engine.catalog.refresh().await.unwrap();
    ok(s, "ADMIN CHECK TABLE t").await;
    let [model] = models;
    model.assert_is(s, "t").await;
    (model, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_of_columns_and_partitions_loses_no_write_and_can_be_undone() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (definition, change) in [
        (
            "(k INT PRIMARY KEY, v INT, KEY (v)) PARTITION BY KEY (k) PARTITIONS 3",
            "MODIFY k DECIMAL(6)",
        ),
        (
            "(k CHAR(4) CHARSET latin1, v INT, UNIQUE (v) GLOBAL) PARTITION BY KEY (k) PARTITIONS 3",
            "MODIFY k VARCHAR(9) COLLATE utf8mb4_0900_ai_ci",
        ),
        (
            "(k CHAR(4) PRIMARY KEY, v INT NOT NULL, KEY (v))",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (k, v) PARTITION BY HASH (v) PARTITIONS 4",
        ),
        (
            "(k INT, v INT, PRIMARY KEY (k, v)) PARTITION BY HASH (v) PARTITIONS 4",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (k) REMOVE PARTITIONING",
        ),
    ] {
        ok(s, &format!("CREATE TABLE t {definition}")).await;
        let old_definition = rows(s, "SHOW CREATE TABLE t").await;
        ok(s, "DROP TABLE t").await;
        let (mut model, id) = change_among_writes(&node, definition, change).await;
        assert_eq!(
            rows(s, &format!("ADMIN UNDO DDL JOBS {id}")).await,
            [format!("{id}|successful")]
        );
        assert_eq!(rows(s, "SHOW CREATE TABLE t").await, old_definition);
        model.write(s).await;
        model.assert_is(s, "t").await;
        all(s, "ADMIN CHECK TABLE t; DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_during_a_change_of_partitions_must_suit_the_new_partitions_and_keys() {
    let node = Node::open().await;
    let s = &mut node.session();
    all(
        s,
        "CREATE TABLE t (k INT, v INT) PARTITION BY HASH (v) PARTITIONS 4; INSERT INTO t VALUES (1, 1);
         SET ilmenite_ddl_postpone_publish = ON;
         ALTER TABLE t ADD PRIMARY KEY (k) PARTITION BY RANGE (k) (PARTITION p VALUES LESS THAN (10))",
    )
    .await;
    assert_eq!(fails(s, "INSERT INTO t VALUES (1, 2)").await, 1062);
    assert_eq!(
        fails(s, "INSERT IGNORE INTO t VALUES (2, 2), (10, 2)").await,
        1526
    );
    all(s, "BEGIN; INSERT INTO t VALUES (3, 3)").await;
    assert_eq!(fails(s, "UPDATE t SET k = k + 8").await, 1526);
    ok(s, "COMMIT").await;
    let id = newest_job(s).await;
    end(s, "COMPLETE", id, JobState::Synced).await;
    assert_eq!(rows(s, "SELECT * FROM t ORDER BY k").await, ["1|1", "3|3"]);
    ok(s, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_table_has_statistics_when_it_is_published() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (k INT, v INT) PARTITION BY KEY (k) PARTITIONS 2",
    )
    .await;
    Model::fill(s, "t", 1).await;
    all(s, "ANALYZE TABLE t; ALTER TABLE t MODIFY k CHAR(4)").await;
    let table = s.engine.catalog.view().table("test", "t").unwrap().clone();
    let known = ilmenite_stats::read(&s.engine.store, &[table.id])
        .await
        .unwrap()
        .pop()
        .flatten()
        .unwrap();
    assert!(
        table
            .columns
            .iter()
            .all(|column| known.column(column.id).is_some())
    );
    node.stop().await;
}

async fn newest_job(s: &mut SessionContext) -> i64 {
    let newest = rows(s, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await;
    newest[0].parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_by_sorts_the_rows_that_are_written_meanwhile_and_cannot_be_undone() {
    let node = Node::open().await;
    let s = &mut node.session();
    let (mut model, id) = change_among_writes(&node, "(k INT, v INT, KEY (k))", "ORDER BY v DESC, k").await;
    let sorted = rows(s, "SELECT * FROM t ORDER BY v DESC, k").await;
    assert_eq!(rows(s, "SELECT * FROM t").await, sorted);
    let undone = rows(s, &format!("ADMIN UNDO DDL JOBS {id}")).await;
    assert!(
        undone[0].contains("the order of the rows before ORDER BY is not recorded"),
        "{undone:?}"
    );
    model.write(s).await;
    ok(s, "ALTER TABLE t ADD c INT, ORDER BY k").await;
    let id = newest_job(s).await;
    ok(s, &format!("ADMIN UNDO DDL JOBS {id}")).await;
    let warnings = rows(s, "SHOW WARNINGS").await;
    assert!(
        warnings.iter().any(|row| row.starts_with("Warning|8294|")),
        "{warnings:?}"
    );
    assert_eq!(fails(s, "SELECT c FROM t").await, 1054);
    model.assert_is(s, "t").await;
    ok(s, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_that_becomes_auto_increment_gets_distinct_numbers_among_writes() {
    let node = Node::open().await;
    let s = &mut node.session();
    for definition in [
        "(k INT PRIMARY KEY, v INT, id INT, UNIQUE (id))",
        "(k INT, v INT, id INT NOT NULL DEFAULT 0, PRIMARY KEY (id, k)) PARTITION BY HASH (id) PARTITIONS 3",
    ] {
        let (mut model, id) = change_among_writes(&node, definition, "MODIFY id INT AUTO_INCREMENT").await;
        model.write(s).await;
        let unnumbered = "SELECT COUNT(*) - COUNT(DISTINCT NULLIF(id, 0)) FROM t";
        assert_eq!(rows(s, unnumbered).await, ["0"]);
        assert!(
            s.engine
                .catalog
                .view()
                .table("test", "t")
                .unwrap()
                .has_clustered_key()
        );
        assert_eq!(
            rows(s, &format!("ADMIN UNDO DDL JOBS {id}")).await,
            [format!("{id}|successful")]
        );
        // Only the row that was inserted after the job has no old value.
        assert_eq!(rows(s, "SELECT COUNT(*) FROM t WHERE id > 0").await, ["1"]);
        assert!(
            s.engine
                .catalog
                .view()
                .table("test", "t")
                .unwrap()
                .has_clustered_key()
        );
        model.assert_is(s, "t").await;
        all(s, "ADMIN CHECK TABLE t; DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zero_that_is_written_while_a_column_becomes_auto_increment_is_never_published() {
    let node = Node::open().await;
    let s = &mut node.session();
    let change = "ALTER TABLE t MODIFY id INT AUTO_INCREMENT, ADD KEY (id)";
    all(
        s,
        "CREATE TABLE t (id INT); INSERT INTO t VALUES (5); SET ilmenite_ddl_postpone_publish = ON",
    )
    .await;
    all(s, &format!("{change}; INSERT INTO t VALUES (0)")).await;
    let id = newest_job(s).await;
    ok(s, &format!("ADMIN COMPLETE DDL JOBS {id}")).await;
    let job = until(s, id, |job| job.state == JobState::RollbackDone).await;
    assert_eq!(job.record.error.map(|error| error.code()), Some(8200));
    // A number that a writer allocates follows the values that writers have supplied.
    all(
        s,
        &format!("{change}; INSERT INTO t VALUES (7); INSERT INTO t VALUES (NULL)"),
    )
    .await;
    let id = newest_job(s).await;
    end(s, "COMPLETE", id, JobState::Synced).await;
    assert_eq!(rows(s, "SELECT * FROM t ORDER BY id").await, ["5", "6", "7", "8"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exchange_loses_no_write_and_refuses_rows_of_other_partitions() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (of_partition, of_table) in [
        ("CLUSTERED", "CLUSTERED"),
        ("CLUSTERED", "NONCLUSTERED"),
        ("NONCLUSTERED", "CLUSTERED"),
    ] {
        let script = format!(
            "CREATE TABLE p (k CHAR(4) PRIMARY KEY {of_partition}, v INT, KEY (v)) PARTITION BY RANGE COLUMNS (k)
             (PARTITION a VALUES LESS THAN ('5'), PARTITION b VALUES LESS THAN (MAXVALUE));
             CREATE TABLE e (k CHAR(4) PRIMARY KEY {of_table}, v INT, KEY (v))"
        );
        all(s, &script).await;
        let mut models = [
            Model::fill(s, "p", 1000).await,
            Model::fill(s, "e", 3000).await,
            Model::fill(s, "p", 7000).await,
        ];
        let id = run_stepwise(&node, EXCHANGE, &mut models, 5).await;
        assert_eq!(fails(s, "INSERT INTO e VALUES (9000, 0)").await, 1737);
        end(s, "CANCEL", id, JobState::RollbackDone).await;
        all(s, "ALTER TABLE e COMMENT ''; INSERT INTO e VALUES (9000, 0)").await;
        assert_eq!(fails(s, EXCHANGE).await, 1737);
        all(s, "DELETE FROM e WHERE v = 0; ALTER TABLE p COMMENT ''").await;
        let id = run_stepwise(&node, EXCHANGE, &mut models, usize::MAX).await;
        end(s, "COMPLETE", id, JobState::Synced).await;
        (models[0].table, models[1].table) = ("e", "p");
        for (model, from) in models.iter_mut().zip(["e", "p PARTITION (a)", "p PARTITION (b)"]) {
            model.write(s).await;
            model.assert_is(s, from).await;
        }
        all(
            s,
            "INSERT INTO e VALUES (9000, 0); ADMIN CHECK TABLE p, e; DROP TABLE p, e",
        )
        .await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_that_is_rewritten_while_it_is_locked_can_be_updated() {
    let node = Node::open().await;
    let (s, early, writer) = (&mut node.session(), &mut node.session(), &mut node.session());
    all(s, "CREATE TABLE t (k INT PRIMARY KEY, v INT UNIQUE); INSERT INTO t VALUES (1, 1); SET ilmenite_ddl_async = ON").await;
    all(early, "BEGIN; SELECT * FROM t").await;
    let id = rows(s, RENUMBER).await[0]
        .split('|')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    let first = until(s, id, |job| job.last_schema_version > 0).await;
    s.engine.catalog.refresh().await.unwrap();
    all(writer, "BEGIN; SELECT * FROM t WHERE k = 1 FOR UPDATE").await;
    ok(early, "COMMIT").await;
    until(s, id, |job| job.last_schema_version > first.last_schema_version).await;
    all(writer, "UPDATE t SET v = 2 WHERE k = 1; COMMIT").await;
    until(s, id, |job| job.state == JobState::Synced).await;
    assert_eq!(rows(s, "SELECT * FROM t").await, ["1|2|1"]);
    node.stop().await;
}
