//! Runs the same query on the source and on this server, in snapshots at nearly the same log position.

use std::time::{Duration, Instant};

use ilmenite_error::Result;
use mysql_async::{Conn, Value};

use crate::context::{JobContext, LocalSession};
use crate::source_server::{Flavor, execute, query};

/// The longest time for which a snapshot on the source waits for the replica.
const CATCH_UP_TIME: Duration = Duration::from_secs(20);
const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";

/// A value as text, or `None` for NULL.
pub(super) type Cell = Option<Vec<u8>>;
pub(super) type Rows = Vec<Vec<Cell>>;

pub(super) struct Sides<'a> {
    pub(super) source: &'a mut Conn,
    pub(super) local: Box<dyn LocalSession>,
}

impl Sides<'_> {
    /// Opens a snapshot on the source, and then one here at the same position or slightly later. Returns
    /// false if the replica does not reach the position in time.
    pub(super) async fn open_snapshots(&mut self, job: &JobContext) -> Result<bool> {
        execute(self.source, BEGIN).await?;
        let position = job.source.position(self.source).await?;
        if job.channel.wait_for(&position, CATCH_UP_TIME).await?.is_none() {
            return Ok(false);
        }
        self.local.query(BEGIN).await?;
        Ok(true)
    }

    /// Ends both snapshots. The local one could otherwise block a schema change that the replica must apply.
    pub(super) async fn close_snapshots(&mut self) -> Result<()> {
        self.both("ROLLBACK").await.map(drop)
    }

    /// Pauses before a further round, until all applied transactions are visible on the source. Returns
    /// false if that takes too long.
    ///
    /// A server sends a transaction to its replicas before the transaction is visible, and semi-synchronous
    /// replication can prolong that state. Only MySQL's GTIDs reveal its end. Without them, the pauses of all
    /// rounds add up to more than the default timeout of semi-synchronous replication.
    pub(super) async fn wait_until_visible(&mut self, job: &JobContext, round: u32) -> Result<bool> {
        let (began, applied) = (Instant::now(), job.channel.applied().await?.gtids);
        let is_observable = job.source.flavor == Flavor::MySql && !applied.is_empty();
        let is_prompt = is_observable || job.source.flavor == Flavor::Ilmenite;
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

    /// Returns the source's rows and this server's rows.
    pub(super) async fn both(&mut self, sql: &str) -> Result<(Rows, Rows)> {
        // Neither query is dropped when the other fails, because the source's connection may be used again.
        let (source, local) = tokio::join!(source_rows(self.source, sql), local_rows(&mut *self.local, sql));
        Ok((source?, local?))
    }
}

pub(super) async fn source_rows(source: &mut Conn, sql: &str) -> Result<Rows> {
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

pub(super) async fn local_rows(local: &mut dyn LocalSession, sql: &str) -> Result<Rows> {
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
