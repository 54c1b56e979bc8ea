//! Generates load with prepared statements, and times every statement.
//!
//! The transactions are sysbench's read-write transaction, a job that passes through a queue, and an update
//! of a hot row.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Params};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use crate::data;
use crate::database::{DATABASE, Database, connect};
use crate::stats::Histogram;

const CONNECTIONS: usize = 8;
/// The error codes on which applications retry a transaction: duplicate key (another client has just
/// reinserted the row), record changed, lock wait timeout, and deadlock.
const RETRIED: [u16; 4] = [1062, 1020, 1205, 1213];
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of jobs in the queue. It exceeds `CONNECTIONS`, so that every client can claim one.
pub(crate) const QUEUE_LENGTH: usize = 10;
pub(crate) const CLAIM_JOB: &str = "SELECT id FROM queue ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
pub(crate) const NEWEST_JOBS: &str = "SELECT * FROM queue ORDER BY id DESC LIMIT 20";
pub(crate) const UPDATE_HOT_ROW: &str = "UPDATE counters SET hits = hits + 1 WHERE id = 95";
pub(crate) const READ_HOT_ROW: &str = "SELECT hits FROM counters WHERE id = 95";
pub(crate) const TOP_COUNTERS: &str = "SELECT * FROM counters ORDER BY hits DESC LIMIT 5";

pub(crate) fn insert_jobs(count: usize) -> String {
    let jobs = vec!["('send the confirmation of an order')"; count];
    format!("INSERT INTO queue (payload) VALUES {}", jobs.join(", "))
}

/// Creates the queue, and the table of 100 counters that has the hot row.
pub(crate) async fn create_busy_tables(database: &mut Database) -> Result<(), String> {
    let counters = Vec::from_iter((1..=100).map(|id| format!("({id}, 0)")));
    for sql in [
        "DROP TABLE IF EXISTS queue, counters",
        "CREATE TABLE queue (id BIGINT AUTO_INCREMENT PRIMARY KEY, payload VARCHAR(100))",
        "CREATE TABLE counters (id INT PRIMARY KEY, hits BIGINT NOT NULL, KEY (hits))",
        &insert_jobs(QUEUE_LENGTH),
        &format!("INSERT INTO counters VALUES {}", counters.join(", ")),
    ] {
        database.run(sql).await?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
pub(crate) enum Transaction {
    ReadWrite,
    Job,
    HotRow,
}

#[derive(Clone)]
pub(crate) struct Workload {
    /// The transactions that each client runs in rotation.
    pub mix: &'static [Transaction],
    /// The sysbench tables. Each read-write transaction chooses one at random.
    pub tables: Vec<String>,
    pub rows_per_table: u64,
    /// The combined transactions per second, or `None` for as many as possible.
    pub rate: Option<f64>,
}

/// The clients' measurements during one period.
#[derive(Clone, Default)]
pub(crate) struct ClientStats {
    pub seconds: f64,
    pub transactions: u64,
    /// The number of transactions that failed with one of the `RETRIED` errors.
    pub conflicts: u64,
    pub hot_row_updates: u64,
    pub latencies: Histogram,
    /// The first of the other errors that the server returned.
    pub error: Option<String>,
}

impl ClientStats {
    pub(crate) fn per_second(&self) -> f64 {
        self.transactions as f64 / self.seconds
    }
}

struct SharedState {
    workload: Workload,
    is_stopping: AtomicBool,
    stats: Mutex<ClientStats>,
}

impl SharedState {
    fn stats(&self) -> MutexGuard<'_, ClientStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Clients {
    period_start: Instant,
    shared: Arc<SharedState>,
    running: JoinSet<Result<(), String>>,
}

/// The seed of the next client. Each has its own, so that it does not find an earlier client's rows cached.
static NEXT_SEED: AtomicU64 = AtomicU64::new(0);

impl Clients {
    pub(crate) async fn start(port: u16, workload: Workload) -> Result<Clients, String> {
        let shared = Arc::new(SharedState {
            workload,
            is_stopping: AtomicBool::new(false),
            stats: Mutex::default(),
        });
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            clients.push(Client {
                conn: connect(port, Some(DATABASE)).await?,
                random: StdRng::seed_from_u64(NEXT_SEED.fetch_add(1, Ordering::Relaxed)),
                shared: shared.clone(),
            });
        }
        let running = (0..).zip(clients).map(|(n, client)| client.work(n)).collect();
        Ok(Clients {
            period_start: Instant::now(),
            shared,
            running,
        })
    }

    /// Returns the measurements since the previous call. Fails if a client has lost its connection.
    pub(crate) fn take_stats(&mut self) -> Result<ClientStats, String> {
        if let Some(ended) = self.running.try_join_next() {
            ended.map_err(|e| e.to_string())??;
        }
        let mut stats = std::mem::take(&mut *self.shared.stats());
        stats.seconds = self.period_start.elapsed().as_secs_f64();
        self.period_start = Instant::now();
        Ok(stats)
    }

    /// Waits for the running transactions, and returns the last period's measurements, or its error.
    pub(crate) async fn stop(mut self) -> Result<ClientStats, String> {
        // The period ends here, because clients with a fixed rate only notice the end when they wake up.
        let seconds = self.period_start.elapsed().as_secs_f64();
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        while let Some(ended) = self.running.join_next().await {
            ended.map_err(|e| e.to_string())??;
        }
        let mut stats = self.take_stats()?;
        stats.seconds = seconds;
        stats.error.take().map_or(Ok(stats), Err)
    }
}

struct Client {
    conn: Conn,
    random: StdRng,
    shared: Arc<SharedState>,
}

impl Client {
    async fn work(mut self, number: usize) -> Result<(), String> {
        let (shared, began) = (self.shared.clone(), tokio::time::Instant::now());
        let failed = |e: Error| format!("a client's statement failed: {e}");
        for (count, &transaction) in shared.workload.mix.iter().cycle().enumerate() {
            if let Some(rate) = shared.workload.rate {
                let due = (count * CONNECTIONS + number) as f64 / rate.max(1.0);
                tokio::time::sleep_until(began + Duration::from_secs_f64(due)).await;
            }
            if shared.is_stopping.load(Ordering::Relaxed) {
                break;
            }
            let result = tokio::time::timeout(TRANSACTION_TIMEOUT, self.transact(transaction)).await;
            match result.map_err(|_| format!("a transaction took more than {TRANSACTION_TIMEOUT:?}"))? {
                Ok(()) => {
                    shared.stats().transactions += 1;
                    continue;
                }
                Err(Error::Server(e)) if RETRIED.contains(&e.code) => shared.stats().conflicts += 1,
                Err(e @ Error::Server(_)) => {
                    shared.stats().error.get_or_insert(failed(e));
                }
                Err(e) => return Err(failed(e)),
            }
            self.text("ROLLBACK").await.map_err(failed)?;
        }
        Ok(())
    }

    async fn transact(&mut self, transaction: Transaction) -> Result<(), Error> {
        match transaction {
            Transaction::ReadWrite => self.read_write().await,
            Transaction::Job => {
                self.text("BEGIN").await?;
                self.prepared(&insert_jobs(1), ()).await?;
                let id: Option<u64> = timed(&self.shared, self.conn.exec_first(CLAIM_JOB, ())).await?;
                self.prepared("DELETE FROM queue WHERE id = ?", (id,)).await?;
                self.text("COMMIT").await?;
                self.prepared(NEWEST_JOBS, ()).await
            }
            Transaction::HotRow => {
                self.prepared(UPDATE_HOT_ROW, ()).await?;
                self.shared.stats().hot_row_updates += 1;
                self.prepared(TOP_COUNTERS, ()).await
            }
        }
    }

    async fn read_write(&mut self) -> Result<(), Error> {
        let tables = &self.shared.workload.tables;
        let table = tables[self.random.random_range(0..tables.len())].clone();
        self.text("BEGIN").await?;
        let sql = format!("SELECT c FROM {table} WHERE id = ?");
        for _ in 0..10 {
            let id = self.id();
            self.prepared(&sql, (id,)).await?;
        }
        for (columns, order) in [
            ("c", ""),
            ("SUM(k)", ""),
            ("c", " ORDER BY c"),
            ("DISTINCT c", " ORDER BY c"),
        ] {
            let sql = format!("SELECT {columns} FROM {table} WHERE id BETWEEN ? AND ?{order}");
            let id = self.id();
            self.prepared(&sql, (id, id + 99)).await?;
        }
        let (sql, id) = (format!("UPDATE {table} SET k = k + 1 WHERE id = ?"), self.id());
        self.prepared(&sql, (id,)).await?;
        let sql = format!("UPDATE {table} SET c = ? WHERE id = ?");
        let values = (self.string(data::c), self.id());
        self.prepared(&sql, values).await?;
        let (sql, id) = (format!("DELETE FROM {table} WHERE id = ?"), self.id());
        self.prepared(&sql, (id,)).await?;
        let sql = format!("INSERT INTO {table} (id, k, c, pad) VALUES (?, ?, ?, ?)");
        let values = (id, self.id(), self.string(data::c), self.string(data::pad));
        self.prepared(&sql, values).await?;
        self.text("COMMIT").await
    }

    fn id(&mut self) -> u64 {
        self.random.random_range(1..=self.shared.workload.rows_per_table)
    }

    fn string(&mut self, make: fn(u64, &mut Vec<u8>)) -> Vec<u8> {
        let mut out = Vec::with_capacity(120);
        make(self.random.random(), &mut out);
        out
    }

    async fn text(&mut self, sql: &str) -> Result<(), Error> {
        timed(&self.shared, self.conn.query_drop(sql)).await
    }

    /// Executes a statement, which the connection prepares on its first use.
    async fn prepared(&mut self, sql: &str, params: impl Into<Params>) -> Result<(), Error> {
        timed(&self.shared, self.conn.exec_drop(sql, params.into())).await
    }
}

async fn timed<T>(shared: &SharedState, statement: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = statement.await;
    shared
        .stats()
        .latencies
        .record(began.elapsed().as_micros() as u64);
    result
}
