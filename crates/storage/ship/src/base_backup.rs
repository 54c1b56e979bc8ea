//! Maintains the leader's base backups: decides when a new one is due, writes it, and deletes the base
//! backups and segments that the retention period no longer needs.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ilmenite_base::metrics::{IntCounter, counter};
use ilmenite_base::{background, clock};
use ilmenite_embedded::{BaseBackupReader, ReplicaCondition, StoreLog};
use ilmenite_store::Timestamp;
use tokio::sync::mpsc;

use crate::archive::{Archive, Manifest, new_base_name};
use crate::archive_check::ArchiveCheck;
use crate::error::{Error, Result};
use crate::leader::AGAIN;
use crate::pins::pinned_since;
use crate::progress::ShippingProgress;

const PART_BYTES: usize = 16 << 20;
/// A new base backup is due when the log written since the last one exceeds both that backup's size and this
/// value. A restore therefore reads at most twice the store's size, and base backups take no more space than
/// the log.
const LEAST_LOG_BYTES: u64 = 256 << 20;
/// A new base backup is also due after this time, or after half the retention period if that is shorter. This
/// limits the number of segments, each of which costs a restore one request.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// The interval for checking that the archive is complete. Segment writes would keep succeeding in a bucket
/// that was emptied.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

static DIFFERENCES: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "ilmenite_log_standby_differences_total",
        "Times that a base backup was started because a standby's data differed from the leader's.",
    )
});

/// Writes and expires base backups in an endless loop.
pub(crate) async fn keep(
    archive: Archive,
    log: StoreLog,
    progress: Arc<ShippingProgress>,
    retention: Duration,
) {
    LazyLock::force(&DIFFERENCES);
    let mut keeper = BaseBackupManager {
        archive,
        log,
        progress,
        retention,
        check: ArchiveCheck::new(),
    };
    let mut attempts = AGAIN.begin();
    loop {
        let Err(error) = keeper.round().await else {
            attempts = AGAIN.begin();
            continue;
        };
        tracing::warn!(%error, "cannot write a base backup or delete old ones; retrying");
        keeper.log.show(|shown| shown.error = Some(error.to_string()));
        attempts.wait_for_retry().await;
    }
}

struct BaseBackupManager {
    archive: Archive,
    log: StoreLog,
    progress: Arc<ShippingProgress>,
    retention: Duration,
    check: ArchiveCheck,
}

impl BaseBackupManager {
    /// Deletes expired data, waits until a new base backup is due, and writes it. Returns early if the
    /// archive has lost an object, so that the next round starts from what is left.
    async fn round(&mut self) -> Result<()> {
        let timeline = self.log.end().timeline;
        let mut bases = self.archive.bases(timeline).await?;
        let usable = self.check.usable(&bases);
        let newest = usable
            .iter()
            .rfind(|base| base.position.timeline == timeline)
            .cloned();
        self.log.based(newest.as_ref().map(|_| timeline));
        self.show_range(&bases);
        let Some(newest) = newest else {
            return self.write().await;
        };
        self.log.show(|shown| shown.until = shown.until.max(newest.ts));
        // Only log a failure, so that credentials without delete permission do not prevent new base backups.
        match self.expire(&mut bases, &newest).await {
            Ok(()) => self.show_range(&bases),
            Err(error) => {
                tracing::warn!(%error, "cannot delete archived log data that is older than the retention period")
            }
        }
        let mut checked: Option<Instant> = None;
        loop {
            if checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL.min(self.retention / 8)) {
                if self.has_lost_objects(&bases, &newest).await? {
                    // The last segment may be among them, and a restore needs one to find the end of the log.
                    self.progress.request_segment();
                    return Ok(());
                }
                if let Some(at) = self.archive.reported_difference().await?
                    && !newest.repairs(ReplicaCondition::DiffersAt(at))
                {
                    tracing::error!(
                        "a standby's data differs from this store's; writing a base backup for it"
                    );
                    DIFFERENCES.inc();
                    return self.write().await;
                }
                checked = Some(Instant::now());
            }
            if self.is_due(&newest) {
                return self.write().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn has_lost_objects(&mut self, bases: &[Manifest], newest: &Manifest) -> Result<bool> {
        if self.archive.manifest(&newest.name).await?.is_none() {
            tracing::error!(
                base = newest.name,
                "the newest base backup is missing from the log archive"
            );
            return Ok(true);
        }
        let next = self.progress.next.load(Ordering::SeqCst);
        self.check.run(&self.archive, bases, next).await
    }

    /// Shows the start of the restorable range, which is after any gap, and the gap itself.
    fn show_range(&self, bases: &[Manifest]) {
        self.log.show(|shown| {
            shown.gap = self.check.describe(bases);
            match self.check.usable(bases).first() {
                Some(oldest) => shown.since = oldest.ts,
                None => (shown.since, shown.until) = (Timestamp::ZERO, Timestamp::ZERO),
            }
        });
    }

    fn is_due(&self, newest: &Manifest) -> bool {
        let end = self.log.end();
        let age = Duration::from_millis(clock::wall_ms().saturating_sub(newest.ts.millis()));
        !end.has_reached(newest.position)
            || !newest.has_ingest_outcomes
            || end.offset - newest.position.offset > newest.bytes.max(LEAST_LOG_BYTES)
            || age >= MAX_AGE.min(self.retention / 2)
    }

    /// Deletes expired base backups and segments, and removes the expired base backups from the given list.
    /// Retention starts at the last base backup before the retention period, or at an earlier one that is
    /// being restored.
    async fn expire(&self, bases: &mut Vec<Manifest>, newest: &Manifest) -> Result<()> {
        // Measure age from the newest base backup's timestamp. A clock that jumps forward then deletes
        // nothing until a base backup has been taken at the new time.
        let begin_ms = newest
            .ts
            .millis()
            .saturating_sub(self.retention.as_millis() as u64);
        let pinned = pinned_since(&self.archive.storage).await?;
        let first = bases
            .iter()
            .rposition(|base| base.ts.millis() <= begin_ms && base.ts <= pinned);
        bases.drain(..first.unwrap_or(0).min(bases.len().saturating_sub(2)));
        for name in self.archive.base_names().await? {
            // Keep base backups that were started after the newest one, because they may belong to a new
            // leader.
            if name < newest.name && !bases.iter().any(|base| base.name == name) {
                self.archive.delete_base(&name).await?;
            }
        }
        // Also keep the segment before the first needed one, because `Archive::append` checks that the
        // previous segment exists.
        let needed = bases[0].first_segment.saturating_sub(1);
        self.archive.delete_segments_before(needed).await
    }

    async fn write(&self) -> Result<()> {
        let (first_segment, base) = loop {
            let first_segment = self.progress.next.load(Ordering::SeqCst);
            match ilmenite_base::off_the_runtime(|| self.log.base()) {
                Some(base) => break (first_segment, base),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        let mut manifest = Manifest {
            name: new_base_name(first_segment),
            position: base.position,
            ts: base.ts,
            first_segment,
            parts: 0,
            bytes: 0,
            has_ingest_outcomes: true,
        };
        let is_of_use = || self.log.end().timeline == manifest.position.timeline;
        let mut parts = read(base)?;
        loop {
            let stopped =
                || ilmenite_store::Error::Bug("the base backup reader thread stopped unexpectedly".into());
            let records = parts.recv().await.ok_or_else(stopped)??;
            if records.is_empty() || !is_of_use() {
                break;
            }
            manifest.bytes += records.len() as u64;
            self.archive
                .put_part(&manifest.name, manifest.parts, records)
                .await?;
            manifest.parts += 1;
        }
        // Write the manifest, which makes the base backup usable, only after the log has been shipped up to
        // the backup's position. Otherwise a standby that takes over could continue the log from an earlier
        // position and diverge from the base backup.
        while is_of_use() && !self.log.shipped_to().has_reached(manifest.position) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if !is_of_use() {
            return self.archive.delete_base(&manifest.name).await;
        }
        self.archive.put_manifest(&manifest).await?;
        tracing::info!(
            base = manifest.name,
            bytes = manifest.bytes,
            "base backup written to the log archive"
        );
        Ok(())
    }
}

/// Reads a base backup on a low-priority thread and sends each part's records to the returned channel. An
/// empty part marks the end.
fn read(mut base: BaseBackupReader) -> Result<mpsc::Receiver<Result<Vec<u8>>>> {
    let (sender, receiver) = mpsc::channel(1);
    let thread = std::thread::Builder::new()
        .name("log-base".into())
        .spawn(move || {
            background::enter();
            loop {
                let records = base.read(PART_BYTES).map_err(Error::from);
                let goes_on = records.as_ref().is_ok_and(|records| !records.is_empty());
                if sender.blocking_send(records).is_err() || !goes_on {
                    return;
                }
            }
        });
    thread.map_err(|e| {
        ilmenite_store::Error::Unavailable(format!("cannot start the base backup thread: {e}"))
    })?;
    Ok(receiver)
}
