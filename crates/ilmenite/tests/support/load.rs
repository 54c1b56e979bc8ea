//! A write workload on one table that tracks the table's expected contents.
//!
//! Writer `n` owns the rows whose id is `n` modulo the number of writers, and likewise the values of the
//! unique column `u`. No other writer changes them, so after each acknowledged statement the writer knows the
//! exact contents of its rows.

mod row;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_testkit::by_tier;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, Params};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{rows, run};
use row::{Row, Statement, delete, insert, set_u, statement, update};

pub(crate) const TABLE: &str = "w";
const CREATE: &str =
    "CREATE TABLE w (id BIGINT NOT NULL PRIMARY KEY, k INT NOT NULL, u BIGINT, s VARCHAR(60) NOT NULL,
    c CHAR(120) NOT NULL DEFAULT '', d DECIMAL(12,2), t DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP)";
/// The error codes that MySQL clients normally retry: lock wait timeout, deadlock, and a table definition
/// that changed after the transaction began.
const RETRIED: [u16; 3] = [1205, 1213, 1412];
const DUPLICATE: u16 = 1062;
/// The error codes of a node that is shutting down or has lost its lease, for example after being frozen. The
/// client then fails over to another node.
const LOST_NODE: [u16; 3] = [1053, 8027, 1836];
/// The statement timeout, after which the node is assumed to be frozen or dead.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time allowed for determining an unacknowledged statement's outcome. It must cover the expiry of a dead
/// node's locks and any ordinary outage. Longer outages are added through `WorkloadTiming::outage`.
const FIND_OUT: Duration = Duration::from_secs(60);

/// Returns whether `error` is transient, meaning that the node or its store is unavailable.
pub(crate) fn passes(error: &Error) -> bool {
    match error {
        Error::Server(e) => LOST_NODE.contains(&e.code) || e.message.contains("temporarily unavailable"),
        Error::Io(_) | Error::Driver(_) => true,
        _ => false,
    }
}

async fn connect_to_one(nodes: &[Opts]) -> Option<Conn> {
    for opts in nodes {
        if let Ok(Ok(conn)) = tokio::time::timeout(Duration::from_secs(2), Conn::new(opts.clone())).await {
            return Some(conn);
        }
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    None
}

const ROWS_PER_INSERT: i64 = 500;

/// Creates the table and fills it with rows whose ids run from 1 to `count`.
pub(crate) async fn create(conn: &mut Conn, count: i64) {
    run(conn, CREATE).await;
    let mut id = 1;
    while id <= count {
        let end = (id + ROWS_PER_INSERT).min(count + 1);
        let tuples: Vec<String> = (id..end)
            .map(|id| {
                let values = Row::initial(id).values(id);
                let texts: Vec<String> = values.iter().map(|v| v.as_sql(true)).collect();
                format!("({})", texts.join(","))
            })
            .collect();
        run(
            conn,
            &format!("INSERT INTO w (id, k, u, s, c, d) VALUES {}", tuples.join(",")),
        )
        .await;
        id = end;
    }
}

/// A writer's next statement or transaction, with its expected effect on the rows.
struct WorkloadOperation {
    statements: Vec<Statement>,
    changes: Vec<(i64, Option<Row>)>,
    rolled_back: bool,
}

/// The timing settings of a workload's writers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WorkloadTiming {
    /// The pause between two statements or transactions.
    pub rest: Duration,
    /// The longest store outage that the writers must tolerate.
    pub outage: Duration,
}

pub(crate) struct Writer {
    number: i64,
    writers: i64,
    rng: StdRng,
    rows: BTreeMap<i64, Row>,
    /// Values of `u` that no row currently uses.
    free_u: Vec<i64>,
    next_id: i64,
    /// Changes that were sent but not acknowledged. If the server was killed, either all of them or none were
    /// applied.
    pending: Vec<(i64, Option<Row>)>,
    /// The changes of unacknowledged statements that had not been applied when the writer checked. A node may
    /// still apply them later.
    given_up: Vec<Vec<(i64, Option<Row>)>>,
    pace: WorkloadTiming,
    pub acknowledged: u64,
    pub retried: u64,
}

impl Writer {
    fn new(number: i64, writers: i64, seed: u64, rows: BTreeMap<i64, Row>) -> Writer {
        let last = rows.keys().next_back().copied().unwrap_or(0);
        // Start at the first id after the existing rows that belongs to this writer.
        let next_id = (last / writers + 1) * writers + number;
        let rng = StdRng::seed_from_u64(seed ^ (number as u64) << 32);
        Writer {
            number,
            writers,
            rng,
            rows,
            free_u: Vec::new(),
            next_id,
            pending: Vec::new(),
            given_up: Vec::new(),
            // Unpaced writers would take the CPU from the other tests while their job waits for a lease.
            pace: WorkloadTiming {
                rest: by_tier(Duration::from_millis(40), Duration::ZERO),
                outage: Duration::ZERO,
            },
            acknowledged: 0,
            retried: 0,
        }
    }

    /// Picks an existing row near a random id, so that writes are spread over the whole table.
    fn pick(&mut self) -> Option<(i64, Row)> {
        let from = self.rng.random_range(0..self.next_id.max(1));
        let mut rows = self.rows.range(from..).chain(&self.rows);
        let found = rows.find(|(id, _)| !self.is_in_doubt(**id));
        found.map(|(id, row)| (*id, row.clone()))
    }

    /// Returns whether an abandoned statement may still change row `id`. The writer avoids such rows.
    fn is_in_doubt(&self, id: i64) -> bool {
        self.given_up.iter().flatten().any(|(changed, _)| *changed == id)
    }

    /// Returns an unused id: either that of a deleted row or a new one.
    fn vacant_id(&mut self) -> i64 {
        let multiple = self.rng.random_range(0..self.next_id / self.writers);
        let id = multiple * self.writers + self.number;
        if id > 0 && !self.rows.contains_key(&id) && !self.is_in_doubt(id) {
            return id;
        }
        self.next_id += self.writers;
        self.next_id - self.writers
    }

    fn take_u(&mut self) -> Option<i64> {
        if self.free_u.is_empty() || self.rng.random_ratio(1, 5) {
            return None;
        }
        let at = self.rng.random_range(0..self.free_u.len());
        Some(self.free_u[at])
    }

    fn new_row(&mut self, u: Option<i64>) -> Row {
        Row {
            k: self.rng.random_range(0..100_003),
            u,
            v: self.rng.random(),
        }
    }

    fn work(&mut self) -> WorkloadOperation {
        let kind = self.rng.random_range(0..100);
        let (a, b) = (self.pick(), self.pick());
        let one = |statement: Statement, id: i64, row: Option<Row>| WorkloadOperation {
            statements: vec![statement],
            changes: vec![(id, row)],
            rolled_back: false,
        };
        match (kind, a, b) {
            (0..=34, Some((id, row)), _) => {
                let new = self.new_row(row.u);
                one(update(id, &new), id, Some(new))
            }
            (35..=44, Some((id, row)), _) => {
                let new = Row {
                    k: row.k.wrapping_add(1),
                    ..row
                };
                one(
                    statement("UPDATE w SET k = k + 1 WHERE id = ?", vec![id.into()], Some(1)),
                    id,
                    Some(new),
                )
            }
            (45..=54, Some((id, _)), _) => one(delete(id), id, None),
            (55..=59, Some((id, row)), _) => {
                // The row exists, so REPLACE must affect two rows (a delete and an insert).
                let new = self.new_row(row.u);
                let sql = "REPLACE INTO w (id, k, u, s, c, d) VALUES (?, ?, ?, ?, ?, ?)";
                one(statement(sql, new.values(id), Some(2)), id, Some(new))
            }
            (60..=64, Some((id, row)), _) => {
                let new = self.new_row(row.u);
                let sql = "INSERT INTO w (id, k, u, s, c, d) VALUES (?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE \
                    k = VALUES(k), s = VALUES(s), c = VALUES(c), d = VALUES(d)";
                one(statement(sql, new.values(id), Some(2)), id, Some(new))
            }
            (65..=71, Some((a, row_a)), Some((b, row_b))) if a != b => {
                // Swap the unique values of two rows, using NULL as the intermediate value.
                let (new_a, new_b) = (
                    Row {
                        u: row_b.u,
                        ..row_a.clone()
                    },
                    Row {
                        u: row_a.u,
                        ..row_b.clone()
                    },
                );
                let statements = vec![
                    set_u(a, None, None),
                    set_u(b, row_a.u, None),
                    set_u(a, row_b.u, None),
                ];
                WorkloadOperation {
                    statements,
                    changes: vec![(a, Some(new_a)), (b, Some(new_b))],
                    rolled_back: false,
                }
            }
            (72..=79, Some((a, row_a)), _) => {
                // Delete a row and insert another with the same unique value.
                let id = self.vacant_id();
                let new = self.new_row(row_a.u);
                let statements = vec![delete(a), insert(id, &new)];
                WorkloadOperation {
                    statements,
                    changes: vec![(a, None), (id, Some(new))],
                    rolled_back: false,
                }
            }
            (80..=89, Some((a, _)), Some((b, row_b))) if a != b => {
                // This transaction is rolled back and must never be visible. Its changes include a duplicate
                // unique value.
                let id = self.vacant_id();
                let new = self.new_row(row_b.u);
                let statements = vec![
                    delete(a),
                    set_u(a, row_b.u, None),
                    insert(id, &new),
                    update(b, &new),
                ];
                WorkloadOperation {
                    statements,
                    changes: Vec::new(),
                    rolled_back: true,
                }
            }
            _ => {
                let u = self.take_u();
                let (id, row) = (self.vacant_id(), self.new_row(u));
                one(insert(id, &row), id, Some(row))
            }
        }
    }

    /// Runs one statement or transaction. Returns an error only for a lost connection or an error that
    /// clients do not retry.
    async fn step(&mut self, conn: &mut Conn) -> Result<(), Error> {
        let work = self.work();
        let in_transaction = work.rolled_back || work.statements.len() > 1;
        let done = self.perform(conn, &work, in_transaction).await;
        match done {
            Ok(()) => {
                self.acknowledged += 1;
                self.pending.clear();
                self.apply(&work.changes);
                Ok(())
            }
            Err(Error::Server(e)) if RETRIED.contains(&e.code) => {
                self.retried += 1;
                self.pending.clear();
                if in_transaction {
                    conn.query_drop("ROLLBACK").await?;
                }
                Ok(())
            }
            Err(e) => Err(e),
        }
    }

    async fn perform(
        &mut self,
        conn: &mut Conn,
        work: &WorkloadOperation,
        in_transaction: bool,
    ) -> Result<(), Error> {
        if in_transaction {
            conn.query_drop("BEGIN").await?;
        }
        for statement in &work.statements {
            if !in_transaction {
                self.pending.clone_from(&work.changes);
            }
            let sent = self.send(conn, statement).await;
            match sent {
                // The duplicate is rejected only if the unique index already exists, so accept both outcomes.
                Err(Error::Server(e)) if work.rolled_back && e.code == DUPLICATE => {}
                other => other?,
            }
        }
        if work.rolled_back {
            return conn.query_drop("ROLLBACK").await;
        }
        if in_transaction {
            self.pending.clone_from(&work.changes);
            conn.query_drop("COMMIT").await?;
        }
        Ok(())
    }

    async fn send(&mut self, conn: &mut Conn, statement: &Statement) -> Result<(), Error> {
        if self.rng.random() {
            conn.exec_drop(statement.sql, Params::Positional(statement.params.clone()))
                .await?;
        } else {
            let mut parts = statement.sql.split('?');
            let mut text = parts.next().unwrap_or_default().to_string();
            for (part, value) in parts.zip(&statement.params) {
                text.push_str(&value.as_sql(true));
                text.push_str(part);
            }
            conn.query_drop(text).await?;
        }
        if let Some(expected) = statement.affected {
            let found = conn.affected_rows();
            assert_eq!(
                found, expected,
                "rows affected by {} with {:?}",
                statement.sql, statement.params
            );
        }
        Ok(())
    }

    /// Determines whether the statement that was in flight when the connection was lost has committed. The
    /// rows are read with FOR UPDATE, so a commit that is already in progress cannot complete after the
    /// check.
    async fn find_out(&mut self, conn: &mut Conn) {
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            return;
        }
        let ids: Vec<String> = pending.iter().map(|(id, _)| id.to_string()).collect();
        let sql = format!(
            "SELECT id, k, u, s, c, d FROM w WHERE id IN ({}) FOR UPDATE",
            ids.join(",")
        );
        let deadline = std::time::Instant::now() + FIND_OUT + self.pace.outage;
        loop {
            let found: Result<Vec<mysql_async::Row>, Error> = async {
                conn.query_drop("BEGIN").await?;
                let found = conn.query(&sql).await?;
                conn.query_drop("COMMIT").await?;
                Ok(found)
            }
            .await;
            match found {
                Ok(found) => {
                    let stored: BTreeMap<i64, Vec<String>> = found
                        .into_iter()
                        .map(|row| {
                            let row: Vec<String> = row.unwrap().iter().map(super::text).collect();
                            (row[0].parse().expect("a number in id"), row)
                        })
                        .collect();
                    let as_new = |(id, row): &(i64, Option<Row>)| {
                        stored.get(id) == row.as_ref().map(|r| r.shown(*id)).as_ref()
                    };
                    match pending.iter().all(as_new) {
                        true => self.apply(&pending),
                        false => self.give_up(pending),
                    }
                    return;
                }
                Err(e) if std::time::Instant::now() < deadline => {
                    if !matches!(e, Error::Server(_)) {
                        // This node is down too, so retry on the next one.
                        self.pending = pending;
                        return;
                    }
                    let _ = conn.query_drop("ROLLBACK").await;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Err(e) => panic!("writer {} cannot find out: {e}", self.number),
            }
        }
    }

    fn give_up(&mut self, changes: Vec<(i64, Option<Row>)>) {
        let taken = |u: &i64| {
            changes
                .iter()
                .any(|(_, row)| row.as_ref().is_some_and(|row| row.u == Some(*u)))
        };
        self.free_u.retain(|u| !taken(u));
        self.given_up.push(changes);
    }

    fn apply(&mut self, changes: &[(i64, Option<Row>)]) {
        let of = |rows: &BTreeMap<i64, Row>| -> Vec<i64> {
            changes.iter().filter_map(|(id, _)| rows.get(id)?.u).collect()
        };
        let before = of(&self.rows);
        for (id, row) in changes {
            match row {
                Some(row) => self.rows.insert(*id, row.clone()),
                None => self.rows.remove(id),
            };
        }
        let after = of(&self.rows);
        self.free_u.retain(|u| !after.contains(u));
        self.free_u
            .extend(before.into_iter().filter(|u| !after.contains(u)));
    }
}

/// A set of writers that can be started, stopped and restarted.
pub(crate) struct WriteWorkload {
    writers: Vec<Writer>,
    running: Vec<tokio::task::JoinHandle<Writer>>,
    stop: Arc<AtomicBool>,
    pub acknowledged: Arc<AtomicU64>,
}

impl WriteWorkload {
    /// Creates writers for a table that `create` filled with `count` rows.
    pub(crate) fn new(writers: i64, count: i64, seed: u64) -> WriteWorkload {
        let writers = (0..writers).map(|number| {
            let ids = (1..=count).filter(|id| id % writers == number);
            let rows = ids.map(|id| (id, Row::initial(id))).collect();
            Writer::new(number, writers, seed, rows)
        });
        WriteWorkload {
            writers: writers.collect(),
            running: Vec::new(),
            stop: Arc::default(),
            acknowledged: Arc::default(),
        }
    }

    pub(crate) fn at_pace(mut self, pace: WorkloadTiming) -> WriteWorkload {
        self.writers.iter_mut().for_each(|writer| writer.pace = pace);
        self
    }

    /// Starts the writers, assigning them to `nodes` round-robin. Any node may die or freeze. A writer that
    /// loses its connection fails over to another node, determines the outcome of its last statement, and
    /// continues.
    pub(crate) async fn start_on(&mut self, nodes: Vec<Opts>) {
        self.stop = Arc::default();
        for mut writer in self.writers.drain(..) {
            let mut nodes: Vec<Opts> = nodes.clone();
            let first = writer.number as usize % nodes.len().max(1);
            nodes.rotate_left(first);
            let (stop, acknowledged) = (self.stop.clone(), self.acknowledged.clone());
            self.running.push(tokio::spawn(async move {
                let mut conn: Option<Conn> = None;
                while !stop.load(Ordering::Relaxed) {
                    let Some(open) = &mut conn else {
                        conn = connect_to_one(&nodes).await;
                        if let Some(open) = &mut conn {
                            writer.find_out(open).await;
                        }
                        nodes.rotate_left(1);
                        continue;
                    };
                    match tokio::time::timeout(PATIENCE, writer.step(open)).await {
                        Ok(Ok(())) => {
                            acknowledged.fetch_add(1, Ordering::Relaxed);
                            tokio::time::sleep(writer.pace.rest).await;
                        }
                        Ok(Err(e)) if !passes(&e) => panic!("writer {} failed: {e}", writer.number),
                        // Reconnect, and then determine the outcome of the statement.
                        Ok(Err(_)) | Err(_) => conn = None,
                    }
                }
                writer
            }));
        }
    }

    /// Starts the writers on one server. Set `dies` if the server will be killed: a lost connection then
    /// stops a writer without failing the test.
    pub(crate) async fn start(&mut self, opts: impl Into<Opts>, dies: bool) {
        let opts: Opts = opts.into();
        self.stop = Arc::default();
        for mut writer in self.writers.drain(..) {
            let mut conn = Conn::new(opts.clone()).await.expect("a writer can connect");
            let (stop, acknowledged) = (self.stop.clone(), self.acknowledged.clone());
            self.running.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    match writer.step(&mut conn).await {
                        Ok(()) => {
                            acknowledged.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(Error::Io(_) | Error::Driver(_)) if dies => break,
                        Err(e) => panic!("writer {} failed: {e}", writer.number),
                    }
                }
                writer
            }));
        }
    }

    /// Determines the outcome of the statements that were in flight when their connections were lost.
    pub(crate) async fn settle(&mut self, conn: &mut Conn) {
        for writer in &mut self.writers {
            writer.find_out(conn).await;
        }
    }

    /// Stops the writers after their current statement or transaction.
    pub(crate) async fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.running.drain(..) {
            match task.await {
                Ok(writer) => self.writers.push(writer),
                Err(e) => std::panic::resume_unwind(e.into_panic()),
            }
        }
    }

    pub(crate) fn failed(&self) -> bool {
        !self.stop.load(Ordering::Relaxed) && self.running.iter().any(|task| task.is_finished())
    }

    /// Returns the number of acknowledged statements and transactions, and the number that failed with a
    /// retryable error.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let sum = |of: fn(&Writer) -> u64| self.writers.iter().map(of).sum();
        (sum(|w| w.acknowledged), sum(|w| w.retried))
    }

    /// Asserts that the table contains exactly the acknowledged writes. A transaction that was in flight
    /// during a kill must be applied either fully or not at all.
    pub(crate) async fn verify(&mut self, conn: &mut Conn) {
        let found = rows(conn, "SELECT id, k, u, s, c, d FROM w ORDER BY id").await;
        let stored: BTreeMap<i64, Vec<String>> = found
            .into_iter()
            .map(|row| (row[0].parse().expect("a number in id"), row))
            .collect();
        for writer in &mut self.writers {
            let unanswered = std::mem::take(&mut writer.given_up);
            let pending = std::mem::take(&mut writer.pending);
            let as_new = |(id, row): &(i64, Option<Row>)| {
                stored.get(id) == row.as_ref().map(|r| r.shown(*id)).as_ref()
            };
            for changes in unanswered.into_iter().chain([pending]) {
                if !changes.is_empty() && changes.iter().all(as_new) {
                    writer.apply(&changes);
                }
            }
        }
        let expected: BTreeMap<i64, Vec<String>> = self
            .writers
            .iter()
            .flat_map(|writer| writer.rows.iter().map(|(id, row)| (*id, row.shown(*id))))
            .collect();
        if stored != expected {
            let ids: std::collections::BTreeSet<&i64> = stored.keys().chain(expected.keys()).collect();
            let wrong: Vec<_> = ids
                .into_iter()
                .filter(|id| stored.get(id) != expected.get(id))
                .collect();
            for id in wrong.iter().take(5) {
                eprintln!(
                    "id {id}: acknowledged {:?}\n  found {:?}",
                    expected.get(id),
                    stored.get(id)
                );
            }
            panic!(
                "{} of {} rows are not as they were acknowledged",
                wrong.len(),
                expected.len()
            );
        }
    }
}
