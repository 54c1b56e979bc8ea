//! Applies a base backup and the subsequent log segments to a data directory, either up to a point in time
//! (restore) or until failover (standby).

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use ilmenite_embedded::{EmbeddedOptions, LogPosition, Replica, ReplicaCondition};
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::Timestamp;

use crate::archive::{Archive, Manifest, Segment, segment_path, unpack};
use crate::blocking;
use crate::error::{Error, Result};
use crate::pins::pinned;

/// The number of base backup parts that are fetched concurrently. `SEGMENTS_AHEAD` is the same for segments.
const PARTS_AHEAD: usize = 4;
const SEGMENTS_AHEAD: usize = 16;

/// A replica's directory, shared with the blocking threads that apply records. Only one thread uses it at a
/// time.
struct ReplicaDirectory {
    path: PathBuf,
    options: EmbeddedOptions,
    /// The replica, unless it is closed until its next use.
    replica: Mutex<Option<Replica>>,
}

impl ReplicaDirectory {
    /// Passes the open replica to `work`. It stays open if `work` puts it into the slot. This call blocks.
    fn open<T>(&self, work: impl FnOnce(Replica, &mut Option<Replica>) -> Result<T>) -> Result<T> {
        let panicked = |_| ilmenite_store::Error::Bug("a thread panicked while applying the log".into());
        let mut slot = self.replica.lock().map_err(panicked)?;
        let replica = slot
            .take()
            .map_or_else(|| Replica::open(&self.path, &self.options), Ok)?;
        work(replica, &mut slot)
    }
}

pub(crate) struct Follower {
    pub archive: Archive,
    directory: Arc<ReplicaDirectory>,
    pub position: Option<LogPosition>,
    /// All commits up to this timestamp have been applied.
    pub until: Timestamp,
    /// The number of the next segment to read. `last` is the header of the segment before it.
    pub next: u64,
    pub last: Option<Segment>,
    /// The replica is known to have the records of all segments before this one.
    pub known_segments: u64,
}

/// The reason why the follower stopped applying segments.
#[derive(PartialEq)]
pub(crate) enum ApplyOutcome {
    OfLog,
    /// The target timestamp was reached.
    Reached,
}

impl Follower {
    pub(crate) async fn open(archive: Archive, path: &Path, options: &EmbeddedOptions) -> Result<Follower> {
        let mut follower = Follower {
            archive,
            directory: Arc::new(ReplicaDirectory {
                path: path.to_owned(),
                options: options.clone(),
                replica: Mutex::default(),
            }),
            position: None,
            until: Timestamp::ZERO,
            next: 0,
            last: None,
            known_segments: 0,
        };
        follower.load_position().await?;
        Ok(follower)
    }

    pub(crate) async fn load_position(&mut self) -> Result<()> {
        self.position = self.with(|replica| Ok(replica.position())).await?;
        Ok(())
    }

    /// Runs `work` on the replica. After a failed write, the replica is reopened for its next use.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Replica) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = self.directory.clone();
        blocking(move || {
            directory.open(|mut replica, slot| {
                let outcome = work(&mut replica);
                *slot = Some(replica).filter(|replica| outcome.is_ok() || !replica.has_failed());
                outcome
            })
        })
        .await
    }

    pub(crate) async fn reached(&mut self, position: LogPosition, ts: Timestamp) -> Result<()> {
        self.with(move |replica| Ok(replica.reached(position, ts)?))
            .await?;
        self.position = Some(position);
        Ok(())
    }

    /// Replaces the replica's contents with a base backup. A usable replica stays until that is complete.
    async fn load(&mut self, base: &Manifest) -> Result<()> {
        if self.position.is_none() {
            return self.load_in_place(base).await;
        }
        let path = self.with(|replica| Ok(replica.begin_replacement()?)).await?;
        let mut new = Follower::open(self.archive.clone(), &path, &self.directory.options).await?;
        let loaded = new.load_in_place(base).await;
        new.close().await?;
        if loaded.is_err() {
            // This frees the disk space of the incomplete copy.
            self.with(|replica| Ok(replica.begin_replacement()?)).await?;
            return loaded;
        }
        let directory = self.directory.clone();
        self.last = None;
        blocking(move || directory.open(|replica, _| Ok(replica.complete_replacement()?))).await?;
        (self.next, self.until) = (base.first_segment, base.ts);
        self.reached(base.position, base.ts).await
    }

    async fn load_in_place(&mut self, base: &Manifest) -> Result<()> {
        tracing::info!(
            base = base.name,
            bytes = base.bytes,
            "loading a base backup from the log archive"
        );
        (self.position, self.last) = (None, None);
        self.with(|replica| Ok(replica.clear()?)).await?;
        let parts = stream::iter(0..base.parts).map(|part| self.archive.part(&base.name, part));
        let mut parts = parts.buffered(PARTS_AHEAD);
        while let Some(packed) = parts.next().await {
            let packed = packed?;
            self.with(move |replica| Ok(replica.apply(&unpack(&packed)?, Timestamp::MAX)?))
                .await?;
        }
        drop(parts);
        let condition = match base.has_ingest_outcomes {
            true => ReplicaCondition::Sound,
            false => ReplicaCondition::Suspect,
        };
        self.with(move |replica| Ok(replica.set_condition(condition)?))
            .await?;
        (self.next, self.until) = (base.first_segment, base.ts);
        self.reached(base.position, base.ts).await
    }

    /// Applies the available segments up to the timestamp `until`, fetching `ahead` segments concurrently. If
    /// `ahead` is 1, at most one segment is applied.
    pub(crate) async fn apply_segments(&mut self, until: Timestamp, ahead: usize) -> Result<ApplyOutcome> {
        let archive = self.archive.clone();
        let segments = stream::iter(self.next..).map(|number| archive.segment(number));
        let mut segments = segments.buffered(ahead);
        while let Some(Some((segment, packed))) = segments.next().await.transpose()? {
            if self.apply(&segment, packed, until).await? == ApplyOutcome::Reached {
                return Ok(ApplyOutcome::Reached);
            }
            (self.next, self.last) = (segment.number + 1, Some(segment));
            if ahead == 1 {
                break;
            }
        }
        Ok(ApplyOutcome::OfLog)
    }

    async fn apply(&mut self, segment: &Segment, packed: Bytes, until: Timestamp) -> Result<ApplyOutcome> {
        let Some(at) = self.position.filter(|at| segment.to.has_reached(*at)) else {
            // The segment was already applied, or it belongs to another timeline.
            return Ok(ApplyOutcome::OfLog);
        };
        let Some(known) = at.offset.checked_sub(segment.from.offset) else {
            let text = format!("records are missing before '{}'", segment_path(segment.number));
            return Err(Error::Hole(text));
        };
        let mut offset = at.offset;
        if offset < segment.to.offset {
            let apply = move |replica: &mut Replica| {
                let records = unpack(&packed)?;
                Ok(replica.apply(records.get(known as usize..).unwrap_or_default(), until)?)
            };
            offset += self.with(apply).await? as u64;
            self.reached(LogPosition { offset, ..at }, segment.until.min(until))
                .await?;
            self.with(|replica| Ok(replica.collect_garbage()?)).await?;
        }
        let is_reached = offset < segment.to.offset || segment.until >= until;
        self.until = if is_reached {
            until
        } else {
            self.until.max(segment.until)
        };
        Ok(if is_reached {
            ApplyOutcome::Reached
        } else {
            ApplyOutcome::OfLog
        })
    }

    pub(crate) async fn condition(&self) -> Result<ReplicaCondition> {
        self.with(|replica| Ok(replica.condition())).await
    }

    /// Closes the replica's data directory.
    pub(crate) async fn close(self) -> Result<()> {
        blocking(move || {
            drop(self.directory);
            Ok(())
        })
        .await
    }
}

/// Restores the store into `path`, which must be missing or empty, in the state that a crash at `until` would
/// have left. `None` means the end of the log.
///
/// Returns the timestamp up to which all commits were restored. After an error, the directory is unusable and
/// cannot be opened as a store.
pub fn restore<'a>(
    storage: &'a ObjectStorage,
    path: &'a Path,
    options: &'a EmbeddedOptions,
    until: Option<Timestamp>,
) -> BoxFuture<'a, Result<Timestamp>> {
    Box::pin(async move {
        let archive = Archive::new(storage);
        let place = archive.place().to_owned();
        let (bases, last) = archive.extent().await?;
        let (Some(oldest), Some(last)) = (bases.first(), last) else {
            return Err(Error::Refused(format!(
                "there is no log archive with a base backup at {place}"
            )));
        };
        let wanted = until.unwrap_or(Timestamp::MAX);
        let out_of_reach = |what: &str, ts: Timestamp| {
            Error::Refused(format!(
                "the log at {place} {what} {} (timestamp {ts})",
                time_text(ts)
            ))
        };
        let base = bases.iter().rfind(|base| base.ts <= wanted);
        let base = base.ok_or_else(|| out_of_reach("begins at", oldest.ts))?;
        if path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::Refused(format!("{} is not empty", path.display())));
        }
        let mut follower = Follower::open(archive, path, options).await?;
        let applied = async {
            follower.load(base).await?;
            match follower.apply_segments(wanted, SEGMENTS_AHEAD).await? {
                ApplyOutcome::Reached => Ok(follower.until),
                ApplyOutcome::OfLog if follower.next <= last.number => Err(Error::Hole(format!(
                    "'{}' is missing",
                    segment_path(follower.next)
                ))),
                ApplyOutcome::OfLog if last.to.timeline != base.position.timeline => Err(out_of_reach(
                    "has a gap at the requested time; the last restorable time before the gap is",
                    follower.until,
                )),
                // A base backup can be newer than the last segment.
                ApplyOutcome::OfLog if until.is_none() || base.ts == wanted => Ok(follower.until),
                ApplyOutcome::OfLog => Err(out_of_reach("ends at", follower.until)),
            }
        };
        let applied = pinned(storage, base.ts, applied).await;
        if applied.is_err() {
            follower.with(|replica| Ok(replica.clear()?)).await?;
        }
        follower.close().await?;
        applied
    })
}

pub(crate) fn time_text(ts: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(ts.millis() as i64);
    time.map_or_else(|_| "an invalid time".into(), |time| time.to_string())
}

/// Brings the replica up to the end of the log. Applies segments if they continue from the replica's
/// position. Otherwise, or if that repairs the replica, it loads the newest base backup first.
pub(crate) async fn review(follower: &mut Follower) -> Result<()> {
    let (bases, last) = follower.archive.extent().await?;
    let (Some(newest), Some(last)) = (bases.last(), last) else {
        tracing::info!("standby: the log archive has no base backup yet");
        return Ok(());
    };
    let condition = follower.condition().await?;
    let at = follower.position.filter(|_| !newest.repairs(condition));
    // Find the newest base backup whose log position the replica has already reached. Its manifest gives the
    // segment number to resume from.
    let passed = bases
        .iter()
        .rfind(|base| at.is_some_and(|at| at.has_reached(base.position)));
    match passed.filter(|passed| passed.position.timeline == newest.position.timeline) {
        Some(passed) if follower.last.is_none() => {
            follower.next = passed.first_segment.max(follower.known_segments)
        }
        Some(_) => {}
        None => follower.load(newest).await?,
    }
    let applied = follower.apply_segments(Timestamp::MAX, SEGMENTS_AHEAD).await;
    let hole = match applied {
        Err(Error::Hole(hole)) => hole,
        Ok(_) if follower.next <= last.number => format!("'{}' is missing", segment_path(follower.next)),
        applied => {
            applied?;
            let condition = follower.condition().await?;
            if let ReplicaCondition::DiffersAt(at) = condition
                && !newest.repairs(condition)
                && let Err(error) = follower.archive.report_difference(at).await
            {
                tracing::warn!(%error, "standby: cannot ask the leader for a new base backup");
            }
            if follower.last.is_none() && follower.next == last.number + 1 {
                // No segment follows the base backup yet, and the leader may never write one.
                follower.last = Some(last);
            }
            tracing::info!(
                with_commits_until = time_text(follower.until),
                "standby: caught up with the archived log"
            );
            return Ok(());
        }
    };
    // Block failover, because a standby must not take over while it lacks records that were shipped.
    follower.last = None;
    if newest.first_segment > follower.next {
        follower.load(newest).await?;
    }
    Err(Error::Hole(hole))
}
