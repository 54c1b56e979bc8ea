//! Extends the archive by one segment after another.
//!
//! A segment is uploaded first, then committed to the state, and then published in the archive's head. After a
//! crash, the next owner therefore either writes the segment again or only publishes it. A head that is ahead
//! of the state can only come from another copy of the store.

use std::collections::BTreeSet;
use std::convert::Infallible;

use ilmenite_backup::log_archive::{ArchiveHead, LogArchive, Record, SegmentWriter};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{LOG_ARCHIVE_HOLD, SchemaView};
use ilmenite_error::{Error, Result};
use ilmenite_session::backup_error::archive_error;
use ilmenite_store::{GcHold, Timestamp};
use tokio::time::{Instant, timeout_at};

use super::commits::LoggedCommits;
use super::definitions::archive_change;
use super::metadata::{MetadataChanges, MetadataFeed};
use super::{ArchiveOwner, INTERVAL, LOG_ENDED, StateRow, open, read_state, state_changed};
use crate::log::BinaryLog;
use crate::metrics::ARCHIVE_METRICS;
use crate::schema_change::{SchemaChange, read_diffs};

const HOLD_RELEASED: &str = "the archive's garbage collection hold was released";

/// Archives the log until an error occurs. A new call continues from the stored state. Each success resets
/// `failures`.
pub(super) async fn archive(
    owner: ArchiveOwner<'_>,
    log: &BinaryLog,
    failures: &mut u32,
) -> Result<Infallible> {
    let mut requested = owner.resources.archive_requested.subscribe();
    let state = read_state(owner.store).await?.ok_or_else(state_changed)?;
    let mut archiver = Archiver {
        owner,
        log,
        archive: open(&state.value)?,
        state,
        view: SchemaView::empty(),
    };
    archiver.resume().await?;
    let start = archiver.head().until;
    archiver.view = archiver.view.advanced_to(owner.store, start).await?;
    let mut feed = MetadataFeed::open(owner.resources, start).await?;
    loop {
        requested.mark_seen();
        let (started, now) = (Instant::now(), owner.store.timestamp().await?);
        while archiver.head().until < now {
            archiver.extend(&mut feed, now).await?;
            *failures = 0;
        }
        let _ = timeout_at(started + INTERVAL, requested.notified()).await;
    }
}

struct Archiver<'a> {
    owner: ArchiveOwner<'a>,
    log: &'a BinaryLog,
    archive: LogArchive,
    state: StateRow,
    /// The schema after the last archived change.
    view: SchemaView,
}

impl Archiver<'_> {
    fn head(&self) -> &ArchiveHead {
        &self.state.value.head
    }

    /// Publishes the stored head. If the changes after it are no longer available, continues after a gap.
    async fn resume(&mut self) -> Result<()> {
        let (store, until) = (self.owner.store, self.head().until);
        let (_, files) = self.log.oldest_files(1).await?;
        let reason = match &self.state.value.interruption {
            Some(reason) => reason.as_str(),
            None if self.state.value.log != self.log.info().since => LOG_ENDED,
            None if files.iter().any(|first| first.since > until) => "the binary log was purged",
            None if !self.is_protected().await? => HOLD_RELEASED,
            None => return self.publish().await,
        };
        let reason = reason.to_owned();
        self.owner
            .replace(&mut self.state, |state| state.interruption = Some(reason.clone()))
            .await?;
        self.owner.release_hold().await?;
        self.publish().await?;
        // The archive continues at a time after the hold was set, so that no table of that time is deleted.
        self.hold(store.timestamp().await?).await?;
        let gap = self
            .archive
            .write_gap(self.head(), store.timestamp().await?, &reason)
            .await;
        self.advance(gap.map_err(archive_error)?).await?;
        ARCHIVE_METRICS.needs_backup.set(1);
        tracing::info!(
            destination = self.archive.destination(),
            reason,
            "archiving the binary log from now on; point-in-time recovery needs a new backup"
        );
        Ok(())
    }

    /// Archives the changes up to `target`, or the first of them if they are too many for one segment.
    async fn extend(&mut self, feed: &mut MetadataFeed, target: Timestamp) -> Result<()> {
        let commits = LoggedCommits::find(self.log, self.head().until, target).await?;
        let metadata = feed.read_until(commits.until).await?;
        self.check_destination().await?;
        let mut segment = self.archive.begin_segment(self.head(), metadata.until);
        if let Err(error) = self.fill(&mut segment, commits, metadata).await {
            segment.discard().await;
            return Err(error);
        }
        self.advance(segment.finish().await.map_err(archive_error)?).await
    }

    async fn fill(
        &mut self,
        segment: &mut SegmentWriter,
        mut commits: LoggedCommits,
        metadata: MetadataChanges,
    ) -> Result<()> {
        let (store, mut copied) = (self.owner.store, BTreeSet::new());
        for commit_ts in metadata.schema_changes {
            let after = self.view.advanced_to(store, commit_ts).await?;
            let diffs = read_diffs(store, &self.view, &after, commit_ts).await?;
            let change = SchemaChange {
                before: &self.view,
                after: &after,
                diffs: &diffs,
                commit_ts,
            };
            for table in archive_change(store, &change, segment).await? {
                copied.insert((commit_ts, table));
            }
            self.view = after;
        }
        // A former owner can release the hold late, and a table that was then deleted would read as empty.
        if !copied.is_empty() && !self.is_protected().await? {
            return Err(Error::other(ErrorClass::Transient, HOLD_RELEASED));
        }
        let mut counters = metadata.counters.into_iter().peekable();
        loop {
            let event = commits
                .next_event()
                .await?
                .filter(|(ts, ..)| *ts <= metadata.until);
            let next_ts = event.as_ref().map_or(Timestamp::MAX, |(ts, ..)| *ts);
            while let Some((ts, counter)) = counters.next_if(|(ts, _)| *ts <= next_ts) {
                segment.add_record(ts, &counter).await.map_err(archive_error)?;
            }
            let Some((ts, table, bytes)) = event else {
                return Ok(());
            };
            // A copy already has the rows that the log has for the same commit, such as those of an import.
            if !copied.contains(&(ts, table)) {
                segment
                    .add_record(ts, &Record::Event { table, bytes })
                    .await
                    .map_err(archive_error)?;
            }
        }
    }

    async fn advance(&mut self, head: ArchiveHead) -> Result<()> {
        self.check_destination().await?;
        let log = self.log.info().since;
        self.owner
            .replace(&mut self.state, |state| {
                (state.head, state.log) = (head, log);
                (state.interruption, state.error) = (None, None);
            })
            .await?;
        self.publish().await?;
        self.hold(self.head().until).await
    }

    /// Fails unless the destination still has this cluster's archive, so that no segment is committed that was
    /// written elsewhere. The current head has been published before.
    async fn check_destination(&self) -> Result<()> {
        self.archive.publish(self.head()).await.map_err(archive_error)
    }

    async fn publish(&self) -> Result<()> {
        // The log passes only durable commits. Without this wait, a standby could lack the published state.
        self.log.catch_up().await?;
        self.archive.publish(self.head()).await.map_err(archive_error)
    }

    async fn is_protected(&self) -> Result<bool> {
        let holds = self.owner.store.gc_holds().await?;
        Ok(holds
            .iter()
            .any(|hold| hold.id == LOG_ARCHIVE_HOLD && hold.ts <= self.head().until))
    }

    /// Protects the definitions and the tables that the changes after `ts` need.
    async fn hold(&self, ts: Timestamp) -> Result<()> {
        let hold = GcHold {
            id: LOG_ARCHIVE_HOLD.into(),
            ts: ts.prev(),
        };
        Ok(self.owner.store.set_gc_hold(hold).await?)
    }
}
