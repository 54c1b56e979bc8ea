//! The statements that run on the faulty disk, and a model of the database after each of them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::{admin_check, job, rows, run, within};

const ROWS: u64 = 80;
/// The condition in `ddl_jobs` for the rewrite that the workload cancels.
const POSTPONED: &str = "END_TIME IS NULL AND QUERY LIKE '%MODIFY code VARBINARY%'";

/// The rows of each table as `id` and further values, and the indexes besides the primary keys.
#[derive(Debug, Clone, Default, PartialEq)]
struct Database {
    tables: BTreeMap<String, BTreeMap<u64, (u64, String)>>,
    indexes: Vec<String>,
    has_backup: bool,
}

/// Statements that change the database atomically, or not at all.
struct Step {
    sql: String,
    /// The error with which the step ends on a healthy disk.
    error: Option<u16>,
    after: Database,
}

pub(super) struct Workload {
    steps: Vec<Step>,
    backup_uri: String,
    /// The rows of `t` in the backup.
    backup: BTreeMap<u64, (u64, String)>,
}

impl Workload {
    /// Generates a workload that imports from the directory `inputs`, and writes a backup into `objects`.
    /// With `awaits_gc`, it pauses until garbage collection has removed old versions.
    pub(super) fn new(seed: u64, inputs: &Path, objects: &Path, awaits_gc: bool) -> Workload {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut workload = Workload {
            steps: Vec::new(),
            backup_uri: format!("file://{}/new/backup", objects.display()),
            backup: BTreeMap::new(),
        };
        workload.add(
            "SET GLOBAL tidb_gc_life_time = '10s', GLOBAL tidb_ddl_reorg_batch_size = 32",
            |_| (),
        );
        for table in ["t", "history", "imported"] {
            let sql = format!("CREATE TABLE {table} (id INT PRIMARY KEY, n INT, body TEXT, code VARCHAR(9))");
            workload.add(&sql, |db| drop(db.tables.insert(table.into(), BTreeMap::new())));
        }
        for first in (0..ROWS).step_by(20) {
            // Random text, because the journal compresses large values.
            let new = Vec::from_iter(
                (first..first + 20).map(|id| (id, (0, Alphanumeric.sample_string(rng, 5000)))),
            );
            let code = |id: u64| if id + 1 == ROWS { "x" } else { "1" };
            let values = Vec::from_iter(
                new.iter()
                    .map(|(id, (_, body))| format!("({id}, 0, '{body}', '{}')", code(*id))),
            );
            workload.add(&format!("INSERT INTO t VALUES {}", values.join(", ")), |db| {
                db.table("t").extend(new)
            });
        }
        workload.add_updates(rng);
        workload.add("CREATE INDEX i ON t (n)", |db| db.indexes.push("i".into()));
        workload.add_updates(rng);
        let cancelled = format!(
            "SET ilmenite_ddl_async = ON, ilmenite_ddl_postpone_publish = ON; \
             ALTER TABLE t MODIFY code VARBINARY(4), MODIFY n VARCHAR(9); DO SLEEP(0.3); \
             SET ilmenite_ddl_async = OFF, ilmenite_ddl_postpone_publish = OFF; \
             SELECT DISTINCT CONCAT('ADMIN CANCEL DDL JOBS ', JOB_ID) INTO @cancel FROM information_schema.ddl_jobs \
             WHERE {POSTPONED}; PREPARE cancel FROM @cancel; EXECUTE cancel"
        );
        workload.add(&cancelled, |_| ());
        workload.add_updates(rng);
        // The next rewrite is abandoned. The versions of this update stay the bases of the leader's deltas.
        workload.add_update_of_all_rows();
        workload.add("ALTER TABLE t MODIFY code INT", |_| ());
        workload.steps.last_mut().unwrap().error = Some(1366);
        let file = inputs.join("rows.csv");
        std::fs::write(
            &file,
            String::from_iter((0..200).map(|id| format!("{id},{id},text,1\n"))),
        )
        .unwrap();
        workload.add(
            &format!("IMPORT INTO imported FROM 'file://{}'", file.display()),
            |db| {
                db.table("imported")
                    .extend((0..200).map(|id| (id, (id, "text".into()))));
            },
        );
        workload.add(&format!("BACKUP TABLE t TO '{}'", workload.backup_uri), |db| {
            db.has_backup = true
        });
        workload.backup = workload.steps.last().unwrap().after.tables["t"].clone();
        if awaits_gc {
            workload.add_garbage();
            workload.add("DO SLEEP(25)", |_| ());
            workload.add_update_of_all_rows();
        }
        workload.add("SET ilmenite_ddl_undo_hours = 0; DROP INDEX i ON t", |db| {
            db.indexes.clear()
        });
        workload.add_updates(rng);
        workload
    }

    fn add(&mut self, sql: &str, change: impl FnOnce(&mut Database)) {
        let mut after = self.state(self.steps.len());
        change(&mut after);
        let (sql, error) = (sql.to_owned(), None);
        self.steps.push(Step { sql, error, after });
    }

    /// Adds transactions that each write two tables. Some replace a wide value, and the others store deltas.
    fn add_updates(&mut self, rng: &mut StdRng) {
        for _ in 0..6 {
            let (id, number) = (rng.random_range(0..ROWS), self.steps.len() as u64);
            let body = rng
                .random_bool(0.5)
                .then(|| Alphanumeric.sample_string(rng, 12_000));
            let new_body = body.as_ref().map_or("body".into(), |body| format!("'{body}'"));
            let sql = format!(
                "BEGIN; UPDATE t SET n = n + 1, body = {new_body} WHERE id = {id}; \
                 INSERT INTO history VALUES ({number}, {id}, '', ''); COMMIT"
            );
            self.add(&sql, |db| {
                let row = db.table("t").get_mut(&id).unwrap();
                *row = (row.0 + 1, body.unwrap_or_else(|| row.1.clone()));
                db.table("history").insert(number, (id, String::new()));
            });
        }
    }

    fn add_update_of_all_rows(&mut self) {
        self.add("UPDATE t SET n = n + 1", |db| {
            db.table("t").values_mut().for_each(|row| row.0 += 1)
        });
    }

    /// Inserts and deletes enough rows that garbage collection sweeps `t`, on the leader and on a replica.
    fn add_garbage(&mut self) {
        let insert = format!(
            "INSERT INTO t WITH RECURSIVE s (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM s WHERE i < 99) \
             SELECT {ROWS} + 100 * a.i + b.i, 0, '', '' FROM s a, s b"
        );
        self.add(&insert, |db| {
            db.table("t")
                .extend((ROWS..ROWS + 10_000).map(|id| (id, (0, String::new()))));
        });
        self.add(&format!("DELETE FROM t WHERE id >= {ROWS}"), |db| {
            db.table("t").retain(|id, _| *id < ROWS)
        });
    }

    fn state(&self, steps: usize) -> Database {
        self.steps[..steps]
            .last()
            .map_or_else(Database::default, |step| step.after.clone())
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// Runs the steps, and counts the acknowledged ones in `done`. Returns the first unexpected error.
    pub(super) async fn run(&self, conn: &mut Conn, done: &AtomicUsize) -> Result<(), String> {
        for step in &self.steps {
            for sql in step.sql.split("; ") {
                match (conn.query_drop(sql).await, step.error) {
                    (Ok(()), None) => {}
                    (Err(mysql_async::Error::Server(error)), Some(code)) if error.code == code => {}
                    (outcome, _) => return Err(format!("{sql:.80}: {outcome:?}")),
                }
            }
            done.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Asserts that the database has the first `done` steps, and the next one either completely or not at
    /// all.
    pub(super) async fn verify(&self, conn: &mut Conn, done: usize) {
        let postponed = format!("SELECT DISTINCT JOB_ID FROM information_schema.ddl_jobs WHERE {POSTPONED}");
        for id in rows(conn, &postponed).await.concat() {
            run(conn, &format!("ADMIN CANCEL DDL JOBS {id}")).await;
        }
        job::wait_for_all(conn, 120).await;
        let mut found = Database::default();
        for table in rows(conn, "SHOW TABLES").await.concat() {
            admin_check(conn, &table).await;
            found.tables.insert(table.clone(), read(conn, &table).await);
        }
        let indexes = "SELECT INDEX_NAME FROM information_schema.statistics \
                       WHERE TABLE_SCHEMA = 'test' AND INDEX_NAME <> 'PRIMARY'";
        found.indexes = rows(conn, indexes).await.concat();
        let (acknowledged, next) = (self.state(done), self.state(self.len().min(done + 1)));
        found.has_backup = acknowledged.has_backup;
        let step = self.steps.get(done).map_or("", |step| &step.sql);
        assert!(
            found == acknowledged || found == next,
            "wrong data after {done} steps, during: {step:.80}"
        );
    }

    /// Asserts that the backup can be restored, if it is among the first `done` steps.
    pub(super) async fn verify_backup(&self, conn: &mut Conn, done: usize) {
        if self.state(done).has_backup {
            let restore = format!("RESTORE TABLE t TO restored FROM '{}'", self.backup_uri);
            within(120, "the restore", run(conn, &restore)).await;
            assert!(
                read(conn, "restored").await == self.backup,
                "the backup has wrong rows"
            );
            run(conn, "DROP TABLE restored").await;
        }
    }
}

impl Database {
    fn table(&mut self, name: &str) -> &mut BTreeMap<u64, (u64, String)> {
        self.tables.get_mut(name).unwrap()
    }
}

async fn read(conn: &mut Conn, table: &str) -> BTreeMap<u64, (u64, String)> {
    let all = conn.query_map(format!("SELECT id, n, body FROM {table}"), |(id, n, body)| {
        (id, (n, body))
    });
    all.await.unwrap().into_iter().collect()
}
