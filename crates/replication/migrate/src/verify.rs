//! Compares a table with the source's, while both may be changing.
//!
//! Each call of [`advance`] compares the next part of the table:
//!
//! 1. It opens a snapshot on the source, waits until the replica has applied the source's log up to that
//!    moment, and opens a snapshot here. Neither writes nor replication pause, so the second snapshot may
//!    include a few more transactions.
//! 2. Both servers compute the count and the hash of each chunk of rows with the same query (`scan`). A chunk
//!    that differs is compared row by row, and the rows that differ become suspects.
//! 3. The suspects are read again in new pairs of snapshots, until each has been cleared or has differed in
//!    every round (`suspect`).
//!
//! `layout` builds the queries, and `sides` runs them on both servers.

mod layout;
mod scan;
mod sides;
mod suspect;

use std::time::{Duration, Instant};

use ilmenite_error::Result;
use mysql_async::Conn;
use serde::{Deserialize, Serialize};

use crate::context::JobContext;
use crate::job::{Comparison, ObjectName, is_about_object};
use layout::Layout;
use scan::{ScanPosition, Suspects};
use sides::Sides;

/// The time after which a step takes no further chunk. Its snapshots delay schema changes on both servers.
const STEP_TIME: Duration = Duration::from_secs(2);
/// The number of suspects at which a step takes no further chunk.
const MAX_SUSPECTS: usize = 2_000;
/// The number of differing rows at which the comparison of a table ends.
const MAX_DIFFERENCES: u64 = 1_000;
const MAX_EXAMPLES: usize = 5;
/// The number of further rounds in which a suspect must differ.
const ROUNDS: u32 = 11;
/// The number of consecutive steps that may fail because the table's definition is changing.
const MAX_FAILURES: u32 = 3;

/// The stored progress of one table's comparison.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VerifyCursor {
    /// The number of the source's rows that have been compared.
    pub rows: u64,
    hash: u64,
    /// The definition of the chunks that `position` refers to.
    chunking: String,
    position: ScanPosition,
    differences: u64,
    examples: Vec<String>,
    failures: u32,
}

impl VerifyCursor {
    fn comparison(&self) -> Option<Comparison> {
        let is_finished = self.position == ScanPosition::End;
        if !is_finished && self.differences < MAX_DIFFERENCES {
            return None;
        }
        let count = match self.differences {
            1 => "1 row differs".to_owned(),
            count if is_finished => format!("{count} rows differ"),
            count => format!("at least {count} rows differ"),
        };
        let more = if self.differences > self.examples.len() as u64 {
            "; ..."
        } else {
            ""
        };
        let difference =
            (self.differences > 0).then(|| format!("{count}: {}{more}", self.examples.join("; ")));
        Some(Comparison {
            rows: self.rows,
            hash: self.hash.into(),
            difference,
        })
    }

    /// Compares chunks in the open snapshots until the step is long enough, and returns the rows that differ.
    async fn scan(&mut self, sides: &mut Sides<'_>, layout: &Layout) -> Result<Suspects> {
        if self.chunking != layout.chunking() {
            *self = VerifyCursor {
                chunking: layout.chunking(),
                ..VerifyCursor::default()
            };
        }
        let (began, mut suspects) = (Instant::now(), Suspects::new());
        while self.position != ScanPosition::End
            && began.elapsed() < STEP_TIME
            && suspects.len() < MAX_SUSPECTS
        {
            let digest = scan::next_chunk(sides, layout, &mut self.position, &mut suspects).await?;
            self.rows += digest.rows;
            self.hash = self.hash.wrapping_add(digest.hash);
        }
        Ok(suspects)
    }

    fn record(&mut self, layout: &Layout, differing: &Suspects) {
        self.differences += differing.len() as u64;
        let free = MAX_EXAMPLES.saturating_sub(self.examples.len());
        self.examples
            .extend(differing.values().take(free).map(|row| row.describe(layout)));
    }
}

/// Compares the next part of a followed table, and returns the result if it was the last. `cursor` does not
/// change after an error, or if the replica is too far behind.
pub(crate) async fn advance(
    job: &JobContext,
    table: &ObjectName,
    cursor: &mut VerifyCursor,
) -> Result<Option<Comparison>> {
    let mut source = job.source.connect().await?;
    let mut sides = Sides {
        source: &mut source,
        local: job.session().await?,
    };
    let stepped = step(job, &mut sides, table, cursor.clone()).await;
    drop(sides);
    // The result does not depend on the connection any more.
    drop(source.disconnect().await);
    match stepped {
        Ok(Some(next)) => *cursor = VerifyCursor { failures: 0, ..next },
        Ok(None) => {}
        Err(error) if is_about_object(&error) && cursor.failures < MAX_FAILURES => cursor.failures += 1,
        Err(error) => return Err(error),
    }
    Ok(cursor.comparison())
}

/// Returns the next cursor, or `None` if the replica did not catch up in time.
async fn step(
    job: &JobContext,
    sides: &mut Sides<'_>,
    table: &ObjectName,
    mut cursor: VerifyCursor,
) -> Result<Option<VerifyCursor>> {
    if !sides.open_snapshots(job).await? {
        return Ok(None);
    }
    let layout = Layout::read(sides, table, job.source.flavor).await?;
    let mut suspects = cursor.scan(sides, &layout).await?;
    for round in 1..=ROUNDS {
        if suspects.is_empty() {
            break;
        }
        sides.close_snapshots().await?;
        if !sides.wait_until_visible(job, round).await? || !sides.open_snapshots(job).await? {
            return Ok(None);
        }
        scan::read_again(sides, &layout, &mut suspects).await?;
    }
    cursor.record(&layout, &suspects);
    Ok(Some(cursor))
}

/// Compares a table that is not changing with the open transaction `snapshot` of the source.
pub(crate) async fn compare_snapshot(
    job: &JobContext,
    table: &ObjectName,
    snapshot: &mut Conn,
) -> Result<Comparison> {
    let mut sides = Sides {
        source: snapshot,
        local: job.session().await?,
    };
    let layout = Layout::read(&mut sides, table, job.source.flavor).await?;
    let mut cursor = VerifyCursor::default();
    loop {
        let differing = cursor.scan(&mut sides, &layout).await?;
        cursor.record(&layout, &differing);
        if let Some(comparison) = cursor.comparison() {
            return Ok(comparison);
        }
    }
}
