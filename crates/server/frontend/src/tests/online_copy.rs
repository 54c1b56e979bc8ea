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
