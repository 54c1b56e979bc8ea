//! A base and the segments behind it, applied to a directory: up to a moment, or for as long as another store leads.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, stream};
use ilmenite_embedded::{EmbeddedOptions, Position, Replica};
use ilmenite_sort::ObjectStorage;
use ilmenite_store::Timestamp;
use tokio::sync::Notify;

use crate::archive::{Archive, Manifest, Segment, segment_path, unpack};
use crate::error::{Error, Result};
use crate::leader::{AGAIN, Leader, known_writer, writer};
use crate::pins::pinned;
use crate::{ShipOptions, blocking};

/// Objects asked for at once.
const PARTS_AHEAD: usize = 4;
const SEGMENTS_AHEAD: usize = 16;
/// So often a standby says how far it is, and looks whether the log goes on behind a hole.
const REVIEW: Duration = Duration::from_secs(30);

struct Follower {
    archive: Archive,
    /// For the threads that apply; one at a time.
    replica: Arc<Mutex<Replica>>,
    position: Option<Position>,
    /// Every commit up to this is applied.
    until: Timestamp,
    /// The number of the segment to read next, and the one before it.
    next: u64,
    last: Option<Segment>,
}

/// Why no further segment was applied.
#[derive(PartialEq)]
enum End {
    OfLog,
    /// What follows is later than was asked for.
    Reached,
}

impl Follower {
    async fn open(archive: Archive, path: &Path, options: &EmbeddedOptions) -> Result<Follower> {
        let (path, options) = (path.to_owned(), options.clone());
        let replica = blocking(move || Ok(Replica::open(&path, &options)?)).await?;
        Ok(Follower {
            archive,
            position: replica.position(),
            replica: Arc::new(Mutex::new(replica)),
            until: Timestamp::ZERO,
            next: 0,
            last: None,
        })
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Replica) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let replica = self.replica.clone();
        let panicked = || ilmenite_store::Error::Bug("applying the log has panicked".into());
        blocking(move || work(&mut *replica.lock().map_err(|_| panicked())?)).await
    }

    async fn reached(&mut self, position: Position, ts: Timestamp) -> Result<()> {
        self.with(move |replica| Ok(replica.reached(position, ts)?))
            .await?;
        self.position = Some(position);
        Ok(())
    }

    /// Instead of all that it has.
    async fn load(&mut self, base: &Manifest) -> Result<()> {
        tracing::info!(base = base.name, bytes = base.bytes, "loading a base of the log");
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
        (self.next, self.until) = (base.first_segment, base.ts);
        self.reached(base.position, base.ts).await
    }

    /// Applies the segments that are there, no further than `until`. `ahead`: so many are asked for at once.
    async fn apply_segments(&mut self, until: Timestamp, ahead: usize) -> Result<End> {
        let archive = self.archive.clone();
        let segments = stream::iter(self.next..).map(|number| archive.segment(number));
        let mut segments = segments.buffered(ahead);
        while let Some(Some((segment, packed))) = segments.next().await.transpose()? {
            if self.apply(&segment, packed, until).await? == End::Reached {
                return Ok(End::Reached);
            }
            (self.next, self.last) = (segment.number + 1, Some(segment));
            if ahead == 1 {
                break;
            }
        }
        Ok(End::OfLog)
    }

    async fn apply(&mut self, segment: &Segment, packed: Bytes, until: Timestamp) -> Result<End> {
        let Some(at) = self.position.filter(|at| segment.to.has_reached(*at)) else {
            // It has all of it, or that is of another timeline.
            return Ok(End::OfLog);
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
            self.reached(Position { offset, ..at }, segment.until.min(until))
                .await?;
            self.with(|replica| Ok(replica.collect_garbage()?)).await?;
        }
        let is_reached = offset < segment.to.offset || segment.until >= until;
        self.until = if is_reached {
            until
        } else {
            self.until.max(segment.until)
        };
        Ok(if is_reached { End::Reached } else { End::OfLog })
    }

    /// Closes the directory.
    async fn close(self) -> Result<()> {
        blocking(move || {
            drop(self.replica);
            Ok(())
        })
        .await
    }
}

/// Makes in `path`, which is missing or empty, the store as a crash at `until` would have left it; `None`: at the end of the log.
/// Gives the time up to which it has every commit. After an error the directory is of no use, and no store opens it.
pub async fn restore(
    storage: &ObjectStorage,
    path: &Path,
    options: &EmbeddedOptions,
    until: Option<Timestamp>,
) -> Result<Timestamp> {
    let archive = Archive::new(storage);
    let place = archive.place().to_owned();
    let (bases, last) = archive.extent().await?;
    let (Some(oldest), Some(last)) = (bases.first(), last) else {
        return Err(Error::Refused(format!("there is no log with a base at {place}")));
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
            End::Reached => Ok(follower.until),
            End::OfLog if follower.next <= last.number => Err(Error::Hole(format!(
                "'{}' is not there",
                segment_path(follower.next)
            ))),
            End::OfLog if last.to.timeline != base.position.timeline => Err(out_of_reach(
                "has a gap there; the last moment before it is",
                follower.until,
            )),
            End::OfLog if until.is_none() => Ok(follower.until),
            End::OfLog => Err(out_of_reach("ends at", follower.until)),
        }
    };
    let applied = pinned(storage, base.ts, applied).await;
    if applied.is_err() {
        follower.with(|replica| Ok(replica.clear()?)).await?;
    }
    follower.close().await?;
    applied
}

fn time_text(ts: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(ts.millis() as i64);
    time.map_or_else(|_| "no time".into(), |time| time.to_string())
}

/// A directory that follows a log until it is to lead.
pub struct Standby {
    path: PathBuf,
    options: EmbeddedOptions,
    ship: ShipOptions,
    /// Somebody says that the leader is gone.
    told: Arc<Notify>,
}

/// What a standby knows of the leader.
struct Watch {
    /// Since when no segment has come.
    quiet_since: Instant,
    reviewed: Option<Instant>,
    is_told: bool,
}

impl Standby {
    pub fn new(path: &Path, options: EmbeddedOptions, ship: ShipOptions) -> Standby {
        Standby {
            path: path.to_owned(),
            options,
            ship,
            told: Arc::default(),
        }
    }

    /// Notified, it takes over whether the leader has a lease or not, and lives or not.
    pub fn take_over(&self) -> Arc<Notify> {
        self.told.clone()
    }

    /// Follows until the leader's lease has run out, or it is told to; then takes over. The directory that has written the log last
    /// leads at once. Errors: `Refused` for one that has other data.
    pub async fn lead(self) -> Result<Leader> {
        let archive = Archive::new(&self.ship.storage);
        archive.probe().await?;
        let last = archive.last_segment().await?;
        if last.is_none_or(|last| Some(last.writer) != known_writer(&self.path)) {
            let opened = Follower::open(archive, &self.path, &self.options).await;
            let mut follower = opened.map_err(|error| match error {
                Error::Store(ilmenite_store::Error::Invalid(reason)) => Error::Refused(format!(
                    "{reason}, and has not written the log last: it may have commits that the log lacks; move it away to follow"
                )),
                error => error,
            })?;
            self.follow(&mut follower).await?;
            follower.close().await?;
        }
        Leader::open(&self.path, self.options, &self.ship).await
    }

    /// Until the log is this directory's.
    async fn follow(&self, follower: &mut Follower) -> Result<()> {
        let name = writer(&self.path)?;
        let mut watch = Watch {
            quiet_since: Instant::now(),
            reviewed: None,
            is_told: false,
        };
        tracing::info!(log = follower.archive.place(), "standby: following");
        let mut attempts = AGAIN.begin();
        loop {
            let pause = match self.look(follower, &mut watch, &name).await {
                Ok(None) => return Ok(()),
                Ok(Some(pause)) => {
                    attempts = AGAIN.begin();
                    pause
                }
                Err(error @ Error::Refused(_)) => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "standby: not following; tried again");
                    watch.reviewed = None;
                    attempts.failed().unwrap_or_default()
                }
            };
            watch.is_told |= tokio::time::timeout(pause, self.told.notified()).await.is_ok();
        }
    }

    /// One step. The pause before the next; `None`: it has taken over.
    async fn look(&self, follower: &mut Follower, watch: &mut Watch, name: &str) -> Result<Option<Duration>> {
        let before = follower.next;
        let is_astray = |last: &Segment| follower.position.is_none_or(|at| at.timeline != last.to.timeline);
        let reviews = watch.reviewed.is_none_or(|at| at.elapsed() >= REVIEW)
            || follower.last.as_ref().is_none_or(is_astray);
        if reviews {
            review(follower).await?;
            watch.reviewed = Some(Instant::now());
        } else {
            follower.apply_segments(Timestamp::MAX, 1).await?;
        }
        if follower.next != before {
            watch.quiet_since = Instant::now();
            // Who is told to does not wait for the leader to pause.
            if !watch.is_told {
                return Ok(Some(Duration::ZERO));
            }
        }
        let (Some(last), Some(at)) = (follower.last.clone(), follower.position) else {
            return Ok(Some(self.ship.interval));
        };
        // Clocks do not run at quite the same pace.
        let lease = last
            .lease_ms
            .map(|lease_ms| Duration::from_millis(lease_ms + lease_ms / 4));
        let left = lease.map(|lease| lease.saturating_sub(watch.quiet_since.elapsed()));
        if last.writer != name {
            if !watch.is_told && left != Some(Duration::ZERO) {
                return Ok(Some(self.ship.interval.min(left.unwrap_or(Duration::MAX))));
            }
            if !reviews {
                // What it has just read may be of a timeline that has a base.
                watch.reviewed = None;
                return Ok(Some(Duration::ZERO));
            }
            let claim = Segment {
                number: last.number + 1,
                epoch: last.epoch + 1,
                writer: name.to_owned(),
                from: at,
                to: at,
                until: follower.until,
                // Others leave it the time to open its store.
                lease_ms: lease.map(|lease| (lease + OPENING).as_millis() as u64),
            };
            let object = Archive::encode_segment(&claim, &[])?;
            if !follower.archive.append(claim.number, object, false).await? {
                watch.reviewed = None;
                return Ok(Some(Duration::ZERO));
            }
        }
        // A leader that lives learns of it with its next segment, or its lease runs out.
        tokio::time::sleep(left.unwrap_or_default()).await;
        // And has handed out timestamps until then.
        let passed = last.until.plus(Duration::from_millis(last.lease_ms.unwrap_or(0)));
        follower
            .reached(at, if last.writer == name { last.until } else { passed })
            .await?;
        tracing::warn!(
            with_commits_until = time_text(follower.until),
            "standby: taking over"
        );
        Ok(None)
    }
}

/// From taking over to the first segment as a leader, at most.
const OPENING: Duration = Duration::from_secs(30);

/// Goes to the end of the log, from wherever the replica is: by segments where they lead there, otherwise from a base.
async fn review(follower: &mut Follower) -> Result<()> {
    let (bases, last) = follower.archive.extent().await?;
    let (Some(newest), Some(last)) = (bases.last(), last) else {
        tracing::info!("standby: there is no log with a base yet");
        return Ok(());
    };
    let at = follower.position;
    // The last base that it has all of tells where to look for what follows.
    let passed = bases
        .iter()
        .rfind(|base| at.is_some_and(|at| at.has_reached(base.position)));
    match passed.filter(|passed| passed.position.timeline == newest.position.timeline) {
        Some(passed) if follower.last.is_none() => follower.next = passed.first_segment,
        Some(_) => {}
        None => follower.load(newest).await?,
    }
    let applied = follower.apply_segments(Timestamp::MAX, SEGMENTS_AHEAD).await;
    let hole = match applied {
        Err(Error::Hole(hole)) => hole,
        Ok(_) if follower.next <= last.number => format!("'{}' is not there", segment_path(follower.next)),
        applied => {
            applied?;
            if follower.last.is_none() && follower.next == last.number + 1 {
                // No segment has followed the base, and none may come.
                follower.last = Some(last);
            }
            tracing::info!(
                with_commits_until = time_text(follower.until),
                "standby: at the end of the log"
            );
            return Ok(());
        }
    };
    // Nobody takes over with less than the log once had.
    follower.last = None;
    if newest.first_segment > follower.next {
        follower.load(newest).await?;
    }
    Err(Error::Hole(hole))
}
