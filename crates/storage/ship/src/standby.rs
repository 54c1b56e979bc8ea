//! A standby, which follows the archived log until it takes over: after the leader's lease has expired, on request,
//! or in a switchover.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_embedded::{EmbeddedOptions, LogPosition, ReplicaCondition};
use ilmenite_store::{StandbyState, Timestamp};
use tokio::sync::Notify;

use crate::ShipOptions;
use crate::archive::{Archive, Handover, Segment};
use crate::directory::{Demotion, has_written, known_writer, note_archive, note_epoch, writer};
use crate::error::{Error, Result};
use crate::follower::{Follower, review, time_text};
use crate::leader::{AGAIN, Leader};
use crate::reports::StandbyMonitor;
use crate::settings::ShipSettings;
use crate::switchover::FAST_POLL;

/// The interval at which a standby logs its progress and checks whether the archive has later segments
/// although the next one is missing.
const REVIEW: Duration = Duration::from_secs(30);
/// The duration from which a poll counts as an outage of the archive, because its requests were probably
/// retried.
const SLOW_POLL: Duration = Duration::from_millis(500);
/// The maximum time between taking over and writing the first segment as the leader.
const OPENING: Duration = Duration::from_secs(30);
/// The time for which a standby polls frequently after a segment that announces a switchover.
const ANNOUNCEMENT_LIFE: Duration = Duration::from_secs(60);

/// A replica that follows the archived log until it is promoted to leader.
pub struct Standby {
    path: PathBuf,
    options: EmbeddedOptions,
    ship: ShipOptions,
    /// Notified to request a manual failover.
    told: Arc<Notify>,
    monitor: StandbyMonitor,
}

/// The state that a standby uses to decide when to take over from the leader.
struct LeaderMonitor {
    /// The id of the standby's own directory.
    id: String,
    /// The epoch in which that directory was the leader, if the log ended with it at startup.
    own_epoch: Option<u64>,
    /// The number of the segment whose keys have been imported, and whether that succeeded.
    imported: Option<(u64, bool)>,
    /// The time at which the standby last saw a new segment. It moves forward by the time for which the
    /// archive was unavailable, because the leader could not renew its lease then either.
    quiet_since: Instant,
    /// Whether the previous poll has failed.
    has_failed: bool,
    reviewed: Option<Instant>,
    is_told: bool,
}

impl Standby {
    pub fn new(path: &Path, options: EmbeddedOptions, ship: ShipOptions) -> Standby {
        Standby {
            path: path.to_owned(),
            options,
            monitor: StandbyMonitor::new(&ship.name),
            ship,
            told: Arc::default(),
        }
    }

    /// Returns a handle that forces a failover when notified, even if the leader has no lease or is still
    /// running.
    pub fn failover_trigger(&self) -> Arc<Notify> {
        self.told.clone()
    }

    pub fn monitor(&self) -> StandbyMonitor {
        self.monitor.clone()
    }

    /// Follows the log until it is this directory's turn, then takes over. If this directory wrote the last
    /// segment, that is immediately. Fails with `Refused` if the directory contains other data.
    pub async fn lead(self) -> Result<Leader> {
        let archive = Archive::new(&self.ship.storage);
        archive.probe().await?;
        let (last, demotion) = (archive.last_segment().await?, Demotion::of(&self.path));
        let settings = ShipSettings::resolve(&self.ship, last.as_ref());
        let is_empty = last.is_none();
        let own = last.filter(|last| Some(&last.writer) == known_writer(&self.path).as_ref());
        // A demoted leader must claim the log before it opens its store, because its successor may be faster.
        if own
            .as_ref()
            .is_none_or(|own| demotion.is_some() && has_written(&self.path, own))
        {
            let segments = Archive::new(&self.ship.segment_storage(settings));
            let opened = Follower::open(segments, &self.path, &self.options).await;
            let mut follower = opened.map_err(|error| match error {
                Error::Store(ilmenite_store::Error::Invalid(_)) if is_empty => Error::Refused(format!(
                    "there is no log at {}, and {} has a store's data; correct --ship-to, or bring the archive back",
                    archive.place(),
                    self.path.display()
                )),
                Error::Store(ilmenite_store::Error::Invalid(reason)) => Error::Refused(format!(
                    "{reason}. This directory did not write the end of the archived log, so it may have \
                     commits that the log lacks. Move it away to start a standby"
                )),
                error => error,
            })?;
            follower.known_segments = demotion.map_or(0, |demotion| demotion.next_segment);
            let id = writer(&self.path)?;
            note_archive(&self.path, archive.place())?;
            tokio::select! {
                followed = self.follow(&mut follower, &id, own.map(|own| own.epoch)) => followed?,
                () = self.monitor.keep_reporting(&id, &self.ship, settings) => {}
            }
            follower.close().await?;
            fail::fail_point!("standby::closed");
        }
        let leader = Leader::open_probed(&self.path, self.options, &self.ship).await;
        self.monitor.record_takeover();
        leader
    }

    /// Applies segments until this directory has taken over the log.
    async fn follow(&self, follower: &mut Follower, id: &str, own_epoch: Option<u64>) -> Result<()> {
        let mut watch = LeaderMonitor {
            id: id.to_owned(),
            own_epoch,
            imported: None,
            quiet_since: Instant::now(),
            has_failed: false,
            reviewed: None,
            is_told: false,
        };
        tracing::info!(
            log = follower.archive.place(),
            "standby: following the archived log"
        );
        let mut attempts = AGAIN.begin();
        loop {
            let pause = match self.poll(follower, &mut watch).await {
                Ok(None) => return Ok(()),
                Ok(Some(pause)) => {
                    attempts = AGAIN.begin();
                    pause
                }
                Err(
                    error @ (Error::Refused(_) | Error::Store(ilmenite_store::Error::NewerFormat { .. })),
                ) => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(%error, "standby: cannot follow the archived log; retrying");
                    self.monitor.record_error(&error);
                    (watch.reviewed, watch.has_failed) = (None, true);
                    attempts.record_failure().unwrap_or_default()
                }
            };
            watch.is_told |= tokio::time::timeout(pause, self.told.notified()).await.is_ok();
        }
    }

    /// Polls the log once, and takes over if that is due. Returns the delay before the next poll, or `None`
    /// after taking over.
    async fn poll(&self, follower: &mut Follower, watch: &mut LeaderMonitor) -> Result<Option<Duration>> {
        if watch.has_failed {
            // A reopened replica can be ahead of the position that it last reported.
            follower.load_position().await?;
        }
        let (before, began) = (follower.next, Instant::now());
        let is_astray = |last: &Segment| follower.position.is_none_or(|at| at.timeline != last.to.timeline);
        let reviews = watch.reviewed.is_none_or(|at| at.elapsed() >= REVIEW)
            || follower.last.as_ref().is_none_or(is_astray);
        if reviews {
            review(follower).await?;
            watch.reviewed = Some(Instant::now());
        } else {
            follower.apply_segments(Timestamp::MAX, 1).await?;
        }
        if std::mem::take(&mut watch.has_failed) {
            watch.quiet_since = Instant::now();
        } else if began.elapsed() >= SLOW_POLL {
            watch.quiet_since += began.elapsed();
        }
        self.show(follower, (reviews || follower.next == before).then_some(began))
            .await?;
        if follower.next != before {
            watch.quiet_since = Instant::now();
            // Keep catching up, unless a failover was requested. A manual failover does not wait for the
            // leader to go idle.
            if !watch.is_told {
                return Ok(Some(Duration::ZERO));
            }
        }
        match (follower.last.clone(), follower.position) {
            (Some(last), Some(at)) => self.take_over_if_due(follower, watch, &last, at, reviews).await,
            _ => Ok(Some(self.ship.interval)),
        }
    }

    /// Publishes the outcome of a successful poll. `caught_up_at` is its start if it reached the end of the log.
    async fn show(&self, follower: &Follower, caught_up_at: Option<Instant>) -> Result<()> {
        let is_on_timeline = |last: &&Segment| follower.position.is_some_and(|at| at.has_reached(last.to));
        let is_sound = follower.condition().await? == ReplicaCondition::Sound;
        let last = follower.last.as_ref().filter(is_on_timeline).filter(|_| is_sound);
        let announcing = last.filter(|last| last.handover == Some(Handover::Announced));
        self.monitor.update(|progress| {
            progress.state = last.map_or(StandbyState::Loading, |_| StandbyState::Following);
            progress.until = follower
                .until
                .max(last.map_or(Timestamp::ZERO, |last| last.until));
            progress.caught_up_at = last.and(caught_up_at).or(progress.caught_up_at);
            progress.announced_at = announcing.map(|last| last.number);
            progress.settings = last.map(|last| ShipSettings::resolve(&self.ship, Some(last)));
        });
        if announcing.is_some() {
            fail::fail_point!("standby::announced");
        }
        Ok(())
    }

    /// Returns whether `last` releases the log to this standby, after importing the keys that it carries.
    fn is_successor(&self, watch: &mut LeaderMonitor, last: &Segment) -> bool {
        let keys = match &last.handover {
            Some(Handover::Released { successor, keys }) if *successor == watch.id => keys,
            _ => return false,
        };
        fail::fail_point!("standby::released");
        watch.imported.take_if(|(number, _)| *number != last.number);
        let (_, has_keys) = watch.imported.get_or_insert_with(|| {
            let imported = self.ship.keys.as_ref().zip(keys.as_ref());
            let imported = imported.map_or(Ok(()), |(transfer, keys)| transfer.import(keys));
            if let Err(error) = &imported {
                tracing::error!(
                    error,
                    "standby: cannot receive the leader's keys, and so declines the switchover"
                );
            }
            (last.number, imported.is_ok())
        });
        *has_keys
    }

    /// Continues `poll` for a replica at `at`, which has applied the last segment. `is_reviewed` specifies whether
    /// the poll has checked the base backups.
    async fn take_over_if_due(
        &self,
        follower: &mut Follower,
        watch: &mut LeaderMonitor,
        last: &Segment,
        at: LogPosition,
        is_reviewed: bool,
    ) -> Result<Option<Duration>> {
        let is_successor = self.is_successor(watch, last);
        let has_stopped = is_successor || watch.own_epoch == Some(last.epoch);
        // Add 25% to the lease to allow for clock drift.
        let lease = last
            .lease_ms
            .map(|lease_ms| Duration::from_millis(lease_ms + lease_ms / 4));
        let left = match has_stopped {
            true => Some(Duration::ZERO),
            false => lease.map(|lease| lease.saturating_sub(watch.quiet_since.elapsed())),
        };
        // Otherwise an earlier claim has succeeded although its request failed.
        let must_claim = last.writer != watch.id || has_stopped;
        if must_claim {
            if !watch.is_told && left != Some(Duration::ZERO) {
                let is_announced = last.handover == Some(Handover::Announced)
                    && watch.quiet_since.elapsed() < ANNOUNCEMENT_LIFE;
                let interval = if is_announced {
                    FAST_POLL
                } else {
                    self.ship.interval
                };
                return Ok(Some(interval.min(left.unwrap_or(Duration::MAX))));
            }
            let claim = Segment {
                number: last.number + 1,
                epoch: last.epoch + 1,
                writer: watch.id.clone(),
                from: at,
                to: at,
                until: follower.until.max(last.until),
                batches_end: None,
                // Announce a longer lease in the segment that claims the log, so that other standbys give
                // this node time to open its store.
                lease_ms: lease.map(|lease| (lease + OPENING).as_millis() as u64),
                handover: is_successor.then_some(Handover::Accepted),
                settings: Some(ShipSettings::recorded(Some(last))),
            };
            // Check the archive's base backups (`review`) before taking over, because the leader may have
            // restarted the log after a gap, in which case a new base backup must be loaded first.
            if !is_reviewed || !self.claim(follower, &claim).await? {
                watch.reviewed = None;
                return Ok(Some(Duration::ZERO));
            }
        }
        // Wait for the rest of the old lease. A running leader stops when its next segment write fails or
        // when its lease expires.
        tokio::time::sleep(left.unwrap_or_default()).await;
        // The old leader may have issued timestamps until its lease expired, so skip past them.
        let unseen_ms = last.lease_ms.filter(|_| must_claim && !has_stopped).unwrap_or(0);
        let passed = last
            .until
            .max(follower.until)
            .plus(Duration::from_millis(unseen_ms));
        follower.reached(at, passed).await?;
        tracing::warn!(
            with_commits_until = time_text(follower.until),
            "standby: taking over"
        );
        Ok(None)
    }

    /// Writes the segment that takes over the log. Returns `false` if another directory was faster.
    async fn claim(&self, follower: &mut Follower, claim: &Segment) -> Result<bool> {
        // After a crash, the directory becomes the leader without reading the claim's timestamp.
        follower.reached(claim.to, claim.until).await?;
        note_epoch(&self.path, claim.epoch)?;
        let object = Archive::encode_segment(claim, &[])?;
        let is_claimed = follower.archive.append(claim.number, object, false).await?;
        fail::fail_point!("standby::claimed");
        Ok(is_claimed)
    }
}
