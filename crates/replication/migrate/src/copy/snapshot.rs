//! Opens consistent snapshots on the source, on several connections that all see the same rows.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::RetryPolicy;
use ilmenite_error::{Result, code};
use ilmenite_replica::Position;
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::job::{ObjectName, interrupted};
use crate::source_server::{SourceServer, execute, value};
use crate::sql_text::literal;

/// The time for which the copy of a table without snapshots may block the writers of that table.
pub(crate) const MAX_LOCK_TIME: Duration = Duration::from_secs(60);
const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
/// The source's writers queue behind a waiting lock request, so each request waits only briefly.
const SHORT_LOCK_WAIT: &str = "SET SESSION lock_wait_timeout = 2";
const LOCK_RETRIES: RetryPolicy = RetryPolicy {
    max_attempts: 5,
    max_elapsed: Duration::from_secs(60),
    base_delay: Duration::from_secs(1),
    max_delay: Duration::from_secs(10),
};

pub(crate) struct Snapshot {
    idle: Mutex<Vec<Conn>>,
    permits: Semaphore,
    connections: u32,
    /// Whether each connection has a savepoint from before its first read.
    has_savepoints: bool,
}

/// The use of one connection. A lease that is dropped without `release` takes its connection with it, because
/// the connection may be in the middle of an exchange.
pub(crate) struct SnapshotLease<'a> {
    pub conn: Conn,
    snapshot: &'a Snapshot,
    _permit: SemaphorePermit<'a>,
}

impl SnapshotLease<'_> {
    /// Releases the metadata locks of the reads so far, so that they do not block schema changes on the source.
    pub(crate) async fn unlock(&mut self) -> Result<()> {
        match self.snapshot.has_savepoints {
            true => execute(&mut self.conn, "ROLLBACK TO SAVEPOINT unread").await,
            false => Ok(()),
        }
    }

    pub(crate) fn release(self) {
        self.snapshot.idle.lock().push(self.conn);
    }
}

impl Snapshot {
    /// Opens a snapshot without any lock. It has several connections only if the source's log shows that
    /// nothing was committed while they were opened.
    pub(crate) async fn without_locks(source: &SourceServer, threads: u32) -> Result<Arc<Snapshot>> {
        let mut control = source.connect().await?;
        // A source without a log, or an account that may not see it, has no position.
        let before = source
            .position(&mut control)
            .await
            .ok()
            .filter(|position| !position.file.is_empty());
        let mut conns = connect(source, if before.is_some() { threads } else { 1 }).await?;
        begin(&mut conns).await?;
        if source.position(&mut control).await.ok() != before {
            conns.truncate(1);
        }
        Ok(Snapshot::new(conns))
    }

    /// Opens a snapshot while `tables` are locked against writers, and returns it with the position at which
    /// exactly those tables have the snapshot's rows.
    pub(crate) async fn at_position(
        source: &SourceServer,
        tables: &[ObjectName],
        threads: u32,
    ) -> Result<(Arc<Snapshot>, Position)> {
        let (mut conns, mut control) = (connect(source, threads).await?, source.connect().await?);
        lock(&mut control, tables).await?;
        begin(&mut conns).await?;
        let position = source.position(&mut control).await?;
        execute(&mut control, "UNLOCK TABLES").await?;
        for conn in &mut conns {
            execute(conn, "SAVEPOINT unread").await?;
        }
        Ok((Snapshot::with_savepoints(conns, true), position))
    }

    /// Locks `tables` against writers until the result is dropped, for engines that have no snapshots. Returns
    /// the position too. The locking connection also reads, because another one would queue behind a writer.
    pub(crate) async fn under_lock(
        source: &SourceServer,
        tables: &[ObjectName],
    ) -> Result<(Arc<Snapshot>, Position)> {
        let mut conn = source.connect().await?;
        // The source ends the lock even if this server freezes.
        let seconds = MAX_LOCK_TIME.as_secs();
        execute(
            &mut conn,
            &format!("SET wait_timeout = {seconds}, net_write_timeout = {seconds}"),
        )
        .await?;
        lock(&mut conn, tables).await?;
        let position = source.position(&mut conn).await?;
        Ok((Snapshot::new(vec![conn]), position))
    }

    pub(crate) fn new(conns: Vec<Conn>) -> Arc<Snapshot> {
        Snapshot::with_savepoints(conns, false)
    }

    fn with_savepoints(conns: Vec<Conn>, has_savepoints: bool) -> Arc<Snapshot> {
        Arc::new(Snapshot {
            has_savepoints,
            permits: Semaphore::new(conns.len()),
            connections: conns.len() as u32,
            idle: Mutex::new(conns),
        })
    }

    pub(crate) fn connections(&self) -> u32 {
        self.connections
    }

    /// Waits for an idle connection. Fails if connections have been lost.
    pub(crate) async fn lease(&self) -> Result<SnapshotLease<'_>> {
        let permit = self.permits.acquire().await.ok();
        let conn = self.idle.lock().pop();
        let lease = permit.zip(conn).map(|(permit, conn)| SnapshotLease {
            conn,
            snapshot: self,
            _permit: permit,
        });
        lease.ok_or_else(|| interrupted("a connection that held the snapshot was closed"))
    }
}

/// Returns whether a transaction reads the table from a snapshot.
pub(crate) async fn has_snapshots(conn: &mut Conn, table: &ObjectName) -> Result<bool> {
    let sql = format!(
        "SELECT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        literal(&table.database),
        literal(&table.name)
    );
    Ok(value(conn, &sql).await? == "InnoDB")
}

/// Opens up to `count` connections. Fewer suffice if the source limits the account's connections.
async fn connect(source: &SourceServer, count: u32) -> Result<Vec<Conn>> {
    let mut conns = vec![source.connect().await?];
    for _ in 1..count {
        match source.connect().await {
            Ok(conn) => conns.push(conn),
            Err(_) => {
                conns.truncate(1);
                break;
            }
        }
    }
    Ok(conns)
}

async fn begin(conns: &mut [Conn]) -> Result<()> {
    for conn in conns {
        execute(conn, BEGIN).await?;
    }
    Ok(())
}

pub(crate) async fn lock(conn: &mut Conn, tables: &[ObjectName]) -> Result<()> {
    execute(conn, SHORT_LOCK_WAIT).await?;
    let locks: Vec<String> = tables.iter().map(|table| table.quoted() + " READ").collect();
    let sql = format!("LOCK TABLES {}", locks.join(", "));
    let mut attempts = LOCK_RETRIES.begin();
    loop {
        let Err(mut error) = execute(conn, &sql).await else {
            return Ok(());
        };
        if error.code != code::lock_wait_timeout || !attempts.wait_for_retry().await {
            let first = tables.first().map_or(String::new(), ToString::to_string);
            error.message = format!("cannot run LOCK TABLES for {first}: {}", error.message);
            return Err(error);
        }
    }
}

/// Waits until the transactions that have written to `tables` have ended, by locking one table at a time.
///
/// MySQL writes a transaction to its log before readers can see it. Without this wait, the copy could miss a
/// transaction that precedes a file position, and the replay from that position would miss it too.
pub(crate) async fn wait_for_writers(conn: &mut Conn, tables: &[ObjectName]) -> Result<()> {
    for table in tables {
        lock(conn, std::slice::from_ref(table)).await?;
        execute(conn, "UNLOCK TABLES").await?;
    }
    Ok(())
}
