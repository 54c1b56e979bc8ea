//! The leader: claims the log archive for a store and ships the store's log as segments.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ilmenite_base::metrics::{IntGauge, gauge};
use ilmenite_base::{RetryPolicy, clock};
use ilmenite_embedded::{
    EmbeddedOptions, EmbeddedStore, LogOptions, LogPosition, LogRecords, MIN_DISK_STALL, ShippedLog, StoreLog,
};
use ilmenite_objstore::RetryEvent;
use ilmenite_store::{Store, Timestamp};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::archive::{Archive, Handover, Segment};
use crate::directory::{Demotion, has_written, may_have_archive, note_archive, note_epoch, writer};
use crate::error::{Error, Result};
use crate::progress::ShippingProgress;
use crate::reports::StandbyWatch;
use crate::settings::ShipSettings;
use crate::switchover::{self, PreparedSwitchover};
use crate::unshipped::open_store;
use crate::{ShipOptions, base_backup, blocking};

/// The retry policy for object store requests. It retries forever, because every caller that waits on
/// shipping has its own timeout.
pub(crate) const AGAIN: RetryPolicy =
    RetryPolicy::endless(Duration::from_millis(100), Duration::from_secs(2));
/// The minimum number of segments written per lease period. Each segment renews the lease.
const RENEWALS: u32 = 4;
/// Without a lease, an idle leader writes an empty segment at this interval, so that the archive shows that
/// there were no commits up to that time.
const IDLE: Duration = Duration::from_secs(60);
/// A segment is never deleted within this time after it was written.
const RECENT: Duration = Duration::from_secs(10);

static LAG_MS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Log shipping lag: milliseconds of commits that would be lost if this machine failed. -1 means \
         that all data would be lost.";
    gauge("ilmenite_log_lag_ms", help)
});
static WAITING_BYTES: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "ilmenite_log_waiting_bytes",
        "Bytes of the log that have not been shipped to the archive yet.",
    )
});

/// An open store that ships its log to the archive.
pub struct Leader {
    pub store: Arc<EmbeddedStore>,
    pub(crate) path: PathBuf,
    pub(crate) options: ShipOptions,
    pub(crate) settings: ShipSettings,
    pub(crate) log: StoreLog,
    pub(crate) progress: Arc<ShippingProgress>,
    pub(crate) fenced: CancellationToken,
    /// Cancelled when the last segment of a switchover is stored.
    pub(crate) released: CancellationToken,
    pub(crate) switchovers: Mutex<mpsc::Receiver<PreparedSwitchover>>,
    _shipping: AbortOnDropHandle<()>,
}

impl Leader {
    /// Opens the store in `path` and starts shipping its log. This directory must have written the archive's last
    /// segment, or the archive must be empty and the directory must have no other. Otherwise fails with `Refused`.
    pub async fn open(path: &Path, options: EmbeddedOptions, ship: &ShipOptions) -> Result<Leader> {
        Archive::new(&ship.storage).probe().await?;
        Leader::open_probed(path, options, ship).await
    }

    /// Continues `open` after the object store has been probed.
    pub(crate) async fn open_probed(
        path: &Path,
        options: EmbeddedOptions,
        ship: &ShipOptions,
    ) -> Result<Leader> {
        let archive = Archive::new(&ship.storage);
        let last = archive.last_segment().await?;
        let settings = ShipSettings::resolve(ship, last.as_ref());
        let log_options = LogOptions {
            sync: settings.sync,
            spool_bytes: ship.spool_bytes,
            shipped: last.as_ref().map(|last| ShippedLog {
                end: last.to,
                batches_end: last.batches_end.unwrap_or(last.to.offset),
            }),
        };
        let options = EmbeddedOptions {
            log: Some(log_options),
            ..options
        };
        let store = Arc::new(open_for_archive(path, options, &archive, last.as_ref()).await?);
        let no_log =
            || ilmenite_store::Error::Bug("the store was opened for log shipping but has no log".into());
        let log = store.log().ok_or_else(no_log)?;
        if let Some(last) = &last {
            log.resume_at(last.to);
        }
        let shown = log.clone();
        let show =
            move |event: &RetryEvent| drop(shown.show(|shown| shown.error = Some(event.error.clone())));
        let mut shipper = Shipper {
            archive: Archive::new(&ship.segment_storage(settings).with_observer(Arc::new(show))),
            log: log.clone(),
            interval: ship.interval,
            settings,
            writer: writer(path)?,
            epoch: last.as_ref().map_or(1, |last| last.epoch + 1),
            progress: ShippingProgress::at(last.map_or(0, |last| last.number + 1)),
            began: None,
            released: CancellationToken::new(),
        };
        log.show(|shown| {
            (shown.archive_uri, shown.epoch) = (archive.place().to_owned(), shipper.epoch);
            shown.writer.clone_from(&shipper.writer);
        });
        // Persist the new epoch before writing any segment with it.
        note_epoch(path, shipper.epoch)?;
        shipper.ship().await?;
        note_archive(path, archive.place())?;
        let (fenced, (prepared, switchovers)) = (CancellationToken::new(), mpsc::channel(1));
        let watch = StandbyWatch::new(log.clone(), ship.clone(), settings);
        let watching = switchover::serve(
            log.switchover_requests(),
            log.report_requests(),
            watch,
            shipper.progress.clone(),
            prepared,
        );
        let leader = Leader {
            store,
            path: path.to_owned(),
            options: ship.clone(),
            settings,
            log,
            progress: shipper.progress.clone(),
            fenced: fenced.clone(),
            released: shipper.released.clone(),
            switchovers: Mutex::new(switchovers),
            _shipping: AbortOnDropHandle::new(tokio::spawn(shipper.run(archive, watching, fenced))),
        };
        if settings.sync {
            // Wait for the first base backup, because no commit can be acknowledged without one.
            let based = leader.fenced.run_until_cancelled(leader.log.all_shipped());
            based.await.ok_or(Error::Fenced)?;
        }
        Ok(leader)
    }

    /// Completes when another store has taken over the log. This store rejects all requests from then on.
    pub async fn fenced(&self) -> Error {
        self.fenced.cancelled().await;
        Error::Fenced
    }

    /// Closes the store and waits up to `timeout` for the remaining log to be shipped. Any remainder is
    /// shipped after the next start.
    pub async fn close(self, timeout: Duration) -> Result<()> {
        self.store.close().await?;
        let shipped = self.fenced.run_until_cancelled(self.log.all_shipped());
        if tokio::time::timeout(timeout, shipped).await.is_err() {
            tracing::warn!(
                "timed out shipping the end of the log; the rest will be shipped after the next start"
            );
        }
        Ok(())
    }
}

/// Opens the store, provided that it may continue the archive whose last segment is `last`.
async fn open_for_archive(
    path: &Path,
    mut options: EmbeddedOptions,
    archive: &Archive,
    last: Option<&Segment>,
) -> Result<EmbeddedStore> {
    let (place, directory) = (archive.place(), path.display());
    if last.is_some_and(|last| !has_written(path, last)) {
        return Err(Error::Refused(format!(
            "the log at {place} belongs to another store; follow it from an empty directory with --standby, or \
             give {directory} its own archive location"
        )));
    }
    options.refuses_logged_store = last.is_none() && may_have_archive(path);
    let store = open_store(path, options, |own| {
        format!(
            "there is no log at {place}, although {directory} ships its log to {own}, or follows it; correct \
             --ship-to or bring the archive back. To begin a new archive, first start once with --ship off"
        )
    });
    let store = store.await?;
    Demotion::clear(path)?;
    if last.is_none() {
        // The next start must be able to try again if the first segment cannot be written.
        note_archive(path, "")?;
    }
    Ok(store)
}

struct Shipper {
    archive: Archive,
    log: StoreLog,
    interval: Duration,
    settings: ShipSettings,
    writer: String,
    epoch: u64,
    progress: Arc<ShippingProgress>,
    /// The time at which the last successful segment write started.
    began: Option<Instant>,
    released: CancellationToken,
}

impl Shipper {
    /// Runs the leader's tasks until it is fenced or has released the log. `archive` is the handle for base
    /// backups, and `watching` monitors the standbys.
    async fn run(mut self, archive: Archive, watching: impl Future<Output = ()>, fenced: CancellationToken) {
        let log = self.log.clone();
        let keeping = base_backup::keep(
            archive,
            log.clone(),
            self.progress.clone(),
            self.settings.retention(),
        );
        tokio::select! {
            () = self.keep_shipping() => {}
            () = keeping => {}
            () = count(&log) => {}
            () = watching => {}
        }
        if self.released.is_cancelled() {
            return;
        }
        tracing::error!("{}", Error::Fenced);
        log.show(|shown| shown.error = Some(Error::Fenced.to_string()));
        log.lease_until(Instant::now());
        fenced.cancel();
    }

    /// Returns the duration of a write after which the leader stops renewing its lease.
    fn stall_limit(&self) -> Duration {
        self.settings
            .lease()
            .map_or(IDLE, |lease| lease / 2)
            .max(MIN_DISK_STALL)
    }

    /// Ships segments until this leader is fenced or has released the log. While its disk does not work, it
    /// ships only the remaining records, so that the lease expires.
    async fn keep_shipping(&mut self) {
        let idle = self.settings.lease().map_or(IDLE, |lease| lease / RENEWALS);
        let mut is_renewing = true;
        loop {
            let since = self.began.map_or(idle, |began| began.elapsed());
            let renewal = if is_renewing {
                idle.saturating_sub(since)
            } else {
                idle
            };
            // The timeout is not an error. Check for new records both when immediate shipping is requested
            // and when the pause ends.
            let wanted = async {
                tokio::select! {
                    () = self.log.wanted() => {}
                    () = self.progress.segment_requested() => {}
                }
            };
            let _ = tokio::time::timeout(self.interval.min(renewal), wanted).await;
            let disk = self.log.check_disk(self.stall_limit());
            if let Err(error) = &disk {
                self.log.show(|shown| shown.error = Some(error.to_string()));
                if is_renewing {
                    tracing::error!(%error, "the store cannot commit; the lease on the log is no longer renewed");
                }
            }
            is_renewing = disk.is_ok();
            let is_due = is_renewing
                && (self.progress.needs_segment.swap(false, Ordering::SeqCst)
                    || self.began.is_none_or(|began| began.elapsed() >= idle));
            let mut more = is_due || self.log.shipped_to() != self.log.end();
            while more {
                more = match self.ship().await {
                    Ok(_) if self.released.is_cancelled() => return,
                    Ok(more) => more,
                    Err(Error::Fenced) => return,
                    Err(error) => {
                        self.show(&error);
                        tokio::time::sleep(AGAIN.max_delay).await;
                        true
                    }
                };
            }
        }
    }

    fn show(&self, error: &Error) {
        tracing::warn!(%error, "cannot ship the log; retrying");
        self.log.show(|shown| shown.error = Some(error.to_string()));
    }

    /// Reads the next records, and returns whether the disk works.
    async fn read(&self) -> Result<(LogRecords, bool)> {
        let (log, limit) = (self.log.clone(), self.stall_limit());
        if self.log.check_disk(limit).is_ok()
            && let Ok(read) = tokio::time::timeout(limit, blocking(move || Ok(log.read()?))).await
            && (read.is_ok() || self.log.check_disk(limit).is_ok())
        {
            return Ok((read?, true));
        }
        let log = self.log.clone();
        Ok((blocking(move || Ok(log.read_remainder()?)).await?, false))
    }

    /// Writes one segment and returns whether more records are waiting. Fails with `Fenced` if another store
    /// has taken over. After any other error, the segment counts as not written.
    async fn ship(&mut self) -> Result<bool> {
        // Read the step first, because the last segment must cover all timestamps up to the store's closing.
        let handover = self.progress.handover();
        let (records, is_disk_working) = self.read().await?;
        let renews = is_disk_working || self.began.is_none();
        if !renews && records.bytes.is_empty() {
            return Ok(false);
        }
        let (writer, epoch) = (self.writer.clone(), self.epoch);
        let (number, settings) = (self.progress.next.load(Ordering::SeqCst), self.settings);
        let made = blocking(move || {
            let segment = Segment {
                number,
                epoch,
                writer,
                from: records.from,
                to: LogPosition {
                    offset: records.from.offset + records.bytes.len() as u64,
                    ..records.from
                },
                until: records.until,
                batches_end: Some(records.batches_end),
                lease_ms: settings.lease_ms,
                handover,
                settings: Some(settings),
            };
            let object = Archive::encode_segment(&segment, &records.bytes)?;
            Ok((segment, object, records.more))
        });
        let (segment, object, more) = made.await?;
        let began = Instant::now();
        // Retry with identical bytes until the outcome is known, so that a write whose response was lost is
        // recognised as our own.
        let mut attempts = AGAIN.begin();
        let is_ours = loop {
            let is_sure = self.began.is_some_and(|before| before.elapsed() < RECENT);
            match self.archive.append(number, object.clone(), is_sure).await {
                Ok(true) if is_sure && began.elapsed() >= RECENT => {}
                Ok(is_ours) => break is_ours,
                // Do not retry the first segment forever, because the server would hang at startup.
                Err(error) if self.began.is_none() => return Err(error),
                Err(error) => {
                    self.show(&error);
                    attempts.wait_for_retry().await;
                }
            }
        };
        if !is_ours {
            return Err(Error::Fenced);
        }
        self.began = Some(began);
        self.progress.next.store(number + 1, Ordering::SeqCst);
        if let Some(lease) = settings.lease().filter(|_| renews) {
            self.log.lease_until(began + lease);
        }
        self.log.show(|shown| shown.error = None);
        ilmenite_base::off_the_runtime(|| self.log.shipped(segment.to, segment.until));
        if let Some(Handover::Released { .. }) = segment.handover {
            self.released.cancel();
        }
        Ok(more)
    }
}

/// Updates the shipping metrics every second, even while an object store request hangs.
async fn count(log: &StoreLog) {
    loop {
        let shipping = log.show(|_| ());
        let lag_ms = shipping.lag_ms(Timestamp::from_millis(clock::wall_ms()));
        LAG_MS.set(lag_ms.map_or(-1, |lag_ms| lag_ms as i64));
        WAITING_BYTES.set(shipping.waiting_bytes as i64);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
