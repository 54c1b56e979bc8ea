//! Runs queries on the source and on this server, in snapshots at the same log position or nearly so.
//!
//! The *primary* is the server that takes the writes, and the *follower* is the other one. A cut-over exchanges
//! these roles.

use std::time::{Duration, Instant};

use ilmenite_error::Result;
use ilmenite_replica::Position;
use ilmenite_source::BinaryLog;
use mysql_async::{Conn, Value};

use crate::context::{JobContext, LocalSession};
use crate::copy;
use crate::job::{ObjectName, refused};
use crate::json_types::ALLOW_LONG_LISTS;
use crate::replica_status::{applied_position, column, reverse_row};
use crate::source_server::{Flavor, execute, query};

/// The longest time for which a snapshot on the primary waits for the follower.
const CATCH_UP_TIME: Duration = Duration::from_secs(20);
/// The longest time for which a lock on the primary waits for the follower.
const LOCKED_CATCH_UP_TIME: Duration = Duration::from_secs(5);
/// The idle time after which the source ends a session that holds a lock, in case this server freezes.
const LIMIT_IDLE_TIME: &str = "SET wait_timeout = 60";
const STATUS_POLL: Duration = Duration::from_millis(10);
const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";

/// A value as text, or `None` for NULL.
pub(super) type Cell = Option<Vec<u8>>;
pub(super) type Rows = Vec<Vec<Cell>>;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Side {
    Source,
    Local,
}

pub(super) struct Sides<'a> {
    pub(super) job: &'a JobContext,
    pub(super) source: &'a mut Conn,
    pub(super) local: Box<dyn LocalSession>,
    pub(super) primary: Side,
}

impl<'a> Sides<'a> {
    pub(super) async fn new(job: &'a JobContext, source: &'a mut Conn, primary: Side) -> Result<Sides<'a>> {
        let local = job.session().await?;
        let mut sides = Sides {
            job,
            source,
            local,
            primary,
        };
        sides.both(|_| ALLOW_LONG_LISTS.to_owned()).await?;
        Ok(sides)
    }

    fn follower(&self) -> Side {
        match self.primary {
            Side::Source => Side::Local,
            Side::Local => Side::Source,
        }
    }

    /// Returns the end of the primary's log.
    async fn position(&mut self) -> Result<Position> {
        if self.primary == Side::Source {
            return self.job.source.position(self.source).await;
        }
        let log = BinaryLog::of(&self.job.services.catalog);
        let end = log
            .ok_or_else(|| refused("the old server cannot follow, because the binary log is off"))?
            .current()
            .await?;
        Ok(Position {
            file: end.file,
            offset: end.offset,
            ..Position::default()
        })
    }

    /// Waits until the follower has every commit of the primary so far. Returns false if that takes too long, and
    /// fails if the follower has stopped.
    pub(super) async fn catch_up(&mut self) -> Result<bool> {
        self.catch_up_within(CATCH_UP_TIME).await
    }

    async fn catch_up_within(&mut self, limit: Duration) -> Result<bool> {
        let (began, target) = (Instant::now(), self.position().await?);
        if self.primary == Side::Source {
            return Ok(self.job.channel.wait_for(&target, limit).await?.is_some());
        }
        while began.elapsed() < limit {
            let status = reverse_row(&self.job.source, self.source).await?;
            let of = |name: &str| status.as_ref().map(|row| column(row, name)).unwrap_or_default();
            if status
                .as_ref()
                .is_some_and(|row| applied_position(row).has_reached(&target))
            {
                return Ok(true);
            }
            if of("Replica_SQL_Running") != "Yes" || of("Replica_IO_Running") == "No" {
                return Err(refused(
                    "the old server does not follow this one; see ilmenite migrate status",
                ));
            }
            tokio::time::sleep(STATUS_POLL).await;
        }
        Ok(false)
    }

    /// Opens a snapshot on the primary, and then one on the follower at the same position or slightly later. Returns
    /// false if the follower does not reach the position in time.
    pub(super) async fn open_snapshots(&mut self) -> Result<bool> {
        self.rows(self.primary, BEGIN).await?;
        if !self.catch_up().await? {
            return Ok(false);
        }
        self.rows(self.follower(), BEGIN).await?;
        Ok(true)
    }

    /// Opens snapshots in which `table` has exactly the same commits on both servers. If the primary is busy, this
    /// locks the table there until the follower has caught up. Returns false if the follower is too far behind.
    pub(super) async fn open_exact_snapshots(&mut self, table: &ObjectName) -> Result<bool> {
        let has_snapshots = copy::has_snapshots(self.source, table).await?;
        let (began, before) = (Instant::now(), self.position().await?);
        if !self.open_snapshots().await? || began.elapsed() > LOCKED_CATCH_UP_TIME {
            return Ok(false);
        }
        if has_snapshots && self.position().await? == before {
            return Ok(true);
        }
        self.close_snapshots().await?;
        let tables = std::slice::from_ref(table);
        match self.primary {
            Side::Source if !has_snapshots => {
                execute(self.source, LIMIT_IDLE_TIME).await?;
                copy::lock(self.source, tables).await?;
                self.catch_up_under_lock().await?;
                self.local.query(BEGIN).await?;
            }
            Side::Source => {
                let mut holder = self.job.source.connect().await?;
                execute(&mut holder, LIMIT_IDLE_TIME).await?;
                copy::lock(&mut holder, tables).await?;
                self.catch_up_under_lock().await?;
                self.both(|_| BEGIN.to_owned()).await?;
                execute(&mut holder, "UNLOCK TABLES").await?;
            }
            Side::Local => {
                let mut holder = self.job.session().await?;
                holder.query("SET lock_wait_timeout = 2").await?;
                holder
                    .query(&format!("LOCK TABLES {} READ", table.quoted()))
                    .await?;
                self.catch_up_under_lock().await?;
                self.both(|_| BEGIN.to_owned()).await?;
                if !has_snapshots {
                    copy::lock(self.source, tables).await?;
                }
                holder.query("UNLOCK TABLES").await?;
            }
        }
        Ok(true)
    }

    /// Fails instead of asking for another attempt, because each attempt blocks the table's writers.
    async fn catch_up_under_lock(&mut self) -> Result<()> {
        match self.catch_up_within(LOCKED_CATCH_UP_TIME).await? {
            true => Ok(()),
            false => Err(refused(
                "the lag is too large to compare a busy table without a key; verify again later",
            )),
        }
    }

    /// Ends both snapshots. The follower's could otherwise block a schema change that it must apply.
    pub(super) async fn close_snapshots(&mut self) -> Result<()> {
        self.both(|_| "ROLLBACK".to_owned()).await?;
        execute(self.source, "UNLOCK TABLES").await
    }

    /// Pauses before a further round, until all applied transactions are visible on the primary. Returns
    /// false if that takes too long.
    ///
    /// A server sends a transaction to its replicas before the transaction is visible, and semi-synchronous
    /// replication can prolong that state. Only MySQL's GTIDs reveal its end. Without them, the pauses of all
    /// rounds add up to more than the default timeout of semi-synchronous replication.
    pub(super) async fn wait_until_visible(&mut self, round: u32) -> Result<bool> {
        let job = self.job;
        let (began, applied) = (Instant::now(), job.channel.applied().await?.gtids);
        let flavor = match self.primary {
            Side::Source => job.source.flavor,
            Side::Local => Flavor::Ilmenite,
        };
        let is_observable = flavor == Flavor::MySql && !applied.is_empty();
        let is_prompt = is_observable || flavor == Flavor::Ilmenite;
        let pause = Duration::from_millis(if is_prompt { 15 } else { 170 }) * round;
        while began.elapsed() < CATCH_UP_TIME {
            tokio::time::sleep(pause).await;
            if !is_observable {
                return Ok(true);
            }
            let executed = job.source.position(self.source).await?.gtids;
            if executed.is_empty() || applied.is_subset(&executed) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn rows(&mut self, side: Side, sql: &str) -> Result<Rows> {
        match side {
            Side::Source => source_rows(self.source, sql).await,
            Side::Local => local_rows(&mut *self.local, sql).await,
        }
    }

    /// Runs a query on each server, and returns the source's rows and this server's rows.
    pub(super) async fn both(&mut self, sql: impl Fn(Side) -> String) -> Result<(Rows, Rows)> {
        let [source, local] = [Side::Source, Side::Local].map(sql);
        // Neither query is dropped when the other fails, because the source's connection may be used again.
        let (source, local) = tokio::join!(
            source_rows(self.source, &source),
            local_rows(&mut *self.local, &local)
        );
        Ok((source?, local?))
    }
}

async fn source_rows(source: &mut Conn, sql: &str) -> Result<Rows> {
    let text = |value| match value {
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    };
    let rows = query(source, sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| row.unwrap().into_iter().map(text).collect())
        .collect())
}

async fn local_rows(local: &mut dyn LocalSession, sql: &str) -> Result<Rows> {
    let result = local.query(sql).await?;
    let rows = result.rows.iter().map(|row| {
        let values = row.iter().zip(result.columns.iter());
        values
            .map(|(value, column)| value.to_text(&column.field_type))
            .collect()
    });
    Ok(rows.collect())
}

/// Returns a cell as a string. NULL is the empty string.
pub(super) fn text(cell: &Cell) -> String {
    String::from_utf8_lossy(cell.as_deref().unwrap_or_default()).into_owned()
}
