//! Compares a table with the source's, while both may be changing.
//!
//! Each call of [`advance`] compares the next part of the table:
//!
//! 1. It opens a snapshot on the primary, waits until the follower has applied the log up to that moment, and
//!    opens a snapshot there. The second snapshot may include a few more transactions, unless the table has no
//!    key: its writers then pause until both snapshots are open.
//! 2. Both servers compute the count and the hash of each chunk of rows with the same query (`scan`). A chunk
//!    that differs is compared row by row, and the rows that differ become suspects.
//! 3. The suspects are read again in new pairs of snapshots, until each has been cleared or has differed in
//!    every round (`suspect`).
//!
//! `layout` builds the queries, and `sides` runs them on both servers. `schema` compares the definitions.

mod layout;
mod scan;
mod schema;
mod sides;
mod suspect;

use std::time::{Duration, Instant};

use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::JobContext;
use crate::job::{Comparison, ObjectName, is_about_object};
use crate::verify_cursor::{ScanPosition, VerifyCursor};
use layout::Layout;
use scan::Suspects;
pub(crate) use schema::{DATABASE, Difference, compare_definitions, compare_table_definition};
pub(crate) use sides::Side;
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
/// The number of further rounds with exact snapshots. A table lock does not stop cascades on every server.
const EXACT_ROUNDS: u32 = 2;
/// The number of consecutive steps that may fail because the table's definition is changing.
const MAX_FAILURES: u32 = 3;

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

/// Waits until the follower has every commit that the primary has made so far. Fails if it has stopped.
pub(crate) async fn catch_up(job: &JobContext, primary: Side) -> Result<()> {
    let mut source = job.source.connect().await?;
    let mut sides = Sides::new(job, &mut source, primary).await?;
    while !sides.catch_up().await? {}
    Ok(())
}

/// Compares the next part of a followed table, and returns the result if it was the last. `cursor` does not
/// change after an error, or if the replica is too far behind.
pub(crate) async fn advance(
    job: &JobContext,
    primary: Side,
    table: &ObjectName,
    cursor: &mut VerifyCursor,
) -> Result<Option<Comparison>> {
    let mut source = job.source.connect().await?;
    let mut sides = Sides::new(job, &mut source, primary).await?;
    let stepped = step(&mut sides, table, cursor.clone()).await;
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
    sides: &mut Sides<'_>,
    table: &ObjectName,
    mut cursor: VerifyCursor,
) -> Result<Option<VerifyCursor>> {
    if !sides.open_snapshots().await? {
        return Ok(None);
    }
    let layout = Layout::read(sides, table).await?;
    if !layout.has_key() {
        sides.close_snapshots().await?;
        if !sides.open_exact_snapshots(table).await? {
            return Ok(None);
        }
    }
    let mut suspects = cursor.scan(sides, &layout).await?;
    // The last rounds have the longest pauses.
    let first = if layout.has_key() {
        1
    } else {
        ROUNDS - EXACT_ROUNDS + 1
    };
    for round in first..=ROUNDS {
        if suspects.is_empty() {
            break;
        }
        sides.close_snapshots().await?;
        let is_open = sides.wait_until_visible(round).await?
            && match layout.has_key() {
                true => sides.open_snapshots().await?,
                false => sides.open_exact_snapshots(table).await?,
            };
        if !is_open {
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
    let mut sides = Sides::new(job, snapshot, Side::Source).await?;
    let layout = Layout::read(&mut sides, table).await?;
    let mut cursor = VerifyCursor::default();
    loop {
        let differing = cursor.scan(&mut sides, &layout).await?;
        cursor.record(&layout, &differing);
        if let Some(comparison) = cursor.comparison() {
            return Ok(comparison);
        }
    }
}
