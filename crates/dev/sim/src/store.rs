//! A node's client for the simulated key-value store. It implements the `Store` trait with simulated latency
//! and injected faults.

mod ingest;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, ChangeSorter, ChangeSource, CommitRequest, Error, FallibleIter, GcHold,
    Ingest, KeyChange, KeyRange, KvBatch, LockRequest, LockedKeys, OrderedFeed, Region, Result, Scan,
    ScanOptions, Store, Timestamp,
};
use tokio::time::Instant;

use crate::link::{Link, Target};
use crate::store_state::{LOCK_TTL, SimLockOutcome, copied};
use crate::trace_format::{shown, value_shown};
use crate::world::{SimCommitFault, World};
use ingest::SimIngest;

#[derive(Clone)]
pub struct SimStore {
    pub world: Arc<World>,
    pub link: Arc<Link>,
    /// Whether latency, faults and logging are disabled, for inspecting the store's actual state.
    pub quiet: bool,
}

/// The type of a request, for the event log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
enum Op {
    Timestamp = 1,
    Begin,
    Get,
    BatchGet,
    Scan,
    Versions,
    Lock,
    Unlock,
    Commit,
    Regions,
    IngestBegin,
    Ingest,
    DeleteRange,
    Hold,
    SafePoint,
    Changes,
}

fn unavailable(what: &str) -> Error {
    Error::Unavailable(format!("simulated: {what}"))
}

impl SimStore {
    /// Checks that only ingests use reserved timestamps. TiKV takes an ingested version for the commit record
    /// of a transaction with that start timestamp, and panics when it rolls back that transaction's lock.
    fn check_reservation(&self, ts: Timestamp, is_ingest: bool) {
        let is_reserved = self.world.core.lock().ingest_timestamps.contains(&ts);
        if is_reserved != is_ingest {
            self.world.violation(format!(
                "TiKV can panic, because an ingest and a transaction may share the timestamp {ts}"
            ));
        }
    }

    fn now_ms(&self) -> u64 {
        self.world.log.now_ms()
    }

    fn event(&self, op: Op, detail: u64, text: impl FnOnce() -> String) {
        if self.quiet {
            return;
        }
        let numbers = [op as u64, self.link.node as u64, detail];
        self.world
            .log
            .event(&numbers, || format!("n{} {op:?} {}", self.link.node, text()));
    }

    /// Simulates sending a request to the store, which may be delayed or fail.
    async fn send(&self, op: Op) -> Result<()> {
        if self.quiet {
            return Ok(());
        }
        let rates = self.world.rates();
        self.link.usage.lock().count_request();
        self.world.travel(rates.slow).await;
        if !self.link.reach(Target::Store).await {
            self.event(op, 1, || "cut off".into());
            return Err(unavailable("the store cannot be reached"));
        }
        if self.world.draw(rates.error) {
            self.event(op, 2, || "error".into());
            return Err(unavailable("the server is busy"));
        }
        Ok(())
    }

    /// Simulates the store's reply. Returns false if the reply is lost.
    async fn answer(&self, op: Op) -> bool {
        if self.quiet {
            return true;
        }
        let rates = self.world.rates();
        if self.world.draw(rates.slow) {
            self.world.travel(rates.slow).await;
        }
        self.link.running().await;
        let lost = self.world.draw(rates.lost_reply);
        if lost {
            self.event(op, 3, || "reply lost".into());
        }
        !lost
    }

    async fn read<T>(&self, op: Op, ts: Timestamp, read: impl FnOnce(&World) -> T) -> Result<T> {
        self.send(op).await?;
        let safe_point = self.world.core.lock().safe_point;
        if ts < safe_point {
            self.event(op, 4, || format!("snapshot {ts} too old"));
            return Err(Error::SnapshotTooOld { ts, safe_point });
        }
        let value = read(&self.world);
        self.event(op, 0, String::new);
        if self.answer(op).await {
            Ok(value)
        } else {
            Err(unavailable("the reply was lost"))
        }
    }

    async fn write<T>(&self, op: Op, write: impl FnOnce(&World) -> T) -> Result<T> {
        self.send(op).await?;
        let value = write(&self.world);
        self.event(op, 0, String::new);
        if self.answer(op).await {
            Ok(value)
        } else {
            Err(unavailable("the reply was lost"))
        }
    }

    /// Ends the transaction after the lock TTL, as happens when a node stops sending heartbeats for it.
    fn abandon(&self, start_ts: Timestamp) {
        let world = self.world.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LOCK_TTL).await;
            world.core.lock().end(start_ts);
            world.released.notify();
        });
    }

    fn apply_commit(&self, request: CommitRequest, late: bool) -> Result<Timestamp> {
        let start_ts = request.start_ts;
        let writes: Vec<(Bytes, Option<Bytes>)> = request
            .mutations
            .iter()
            .map(|m| (m.key.clone(), m.value.clone()))
            .collect();
        self.link.usage.lock().count_keys(0, 0, writes.len());
        let now_ms = self.now_ms();
        let result = self.world.core.lock().commit(request, self.world.broken, now_ms);
        self.world.released.notify();
        let result = result.map(|committed| {
            committed
                .violation
                .into_iter()
                .for_each(|v| self.world.violation(v));
            for change in &committed.changes {
                self.world.check_views(change);
                self.world.forget_rows(change);
            }
            committed.commit_ts
        });
        let number = match &result {
            Ok(ts) => ts.0,
            Err(_) => 5,
        };
        self.event(Op::Commit, number, || {
            let show = |(key, value): &(Bytes, Option<Bytes>)| shown(key) + &value_shown(key, value.as_ref());
            let keys: Vec<String> = writes.iter().map(show).collect();
            let late = if late { "late " } else { "" };
            match &result {
                Ok(ts) => format!("{late}{start_ts} at {ts}: {}", keys.join(" ")),
                Err(e) => format!("{late}{start_ts} refused ({e}): {}", keys.join(" ")),
            }
        });
        result
    }
}

/// A guard that lets a new transaction expire if the caller never receives its start timestamp, because the
/// reply was lost or the call was cancelled.
struct UnacknowledgedBegin<'a> {
    store: &'a SimStore,
    start_ts: Option<Timestamp>,
}

impl Drop for UnacknowledgedBegin<'_> {
    fn drop(&mut self) {
        // No cleanup is needed if the runtime itself is being dropped.
        if let (Some(start_ts), Ok(_)) = (self.start_ts, tokio::runtime::Handle::try_current()) {
            self.store.abandon(start_ts);
        }
    }
}

/// A guard that removes a transaction from the wait-for graph on drop.
struct WaitForGraphGuard<'a> {
    world: &'a World,
    me: Timestamp,
}

impl Drop for WaitForGraphGuard<'_> {
    fn drop(&mut self) {
        self.world.core.lock().waits.remove(&self.me);
    }
}

#[boxed_async]
impl Store for SimStore {
    async fn timestamp(&self) -> Result<Timestamp> {
        self.send(Op::Timestamp).await?;
        let ts = self.world.core.lock().timestamp(self.now_ms());
        if self.answer(Op::Timestamp).await {
            Ok(ts)
        } else {
            Err(unavailable("the reply was lost"))
        }
    }

    async fn begin_timestamp(&self) -> Result<Timestamp> {
        self.send(Op::Begin).await?;
        let ts = self.world.core.lock().begin(self.link.node, self.now_ms());
        let mut begun = UnacknowledgedBegin {
            store: self,
            start_ts: Some(ts),
        };
        if self.answer(Op::Begin).await {
            begun.start_ts = None;
            Ok(ts)
        } else {
            Err(unavailable("the reply was lost"))
        }
    }

    async fn get(&self, key: &[u8], ts: Timestamp) -> Result<Option<Bytes>> {
        let value = self.read(Op::Get, ts, |world| {
            self.link.usage.lock().count_keys(1, 0, 0);
            let core = world.core.lock();
            core.arrives(&self.link, self.world.broken, key, core.memory.read(key, ts)?)
        });
        Ok(value.await?.as_ref().map(copied))
    }

    async fn batch_get(&self, keys: &[Bytes], ts: Timestamp) -> Result<Vec<Option<Bytes>>> {
        let values = self.read(Op::BatchGet, ts, |world| -> Vec<Option<Bytes>> {
            self.link.usage.lock().count_keys(keys.len(), 0, 0);
            let core = world.core.lock();
            keys.iter().map(|key| core.memory.read(key, ts)).collect()
        });
        Ok(values
            .await?
            .iter()
            .map(|value| value.as_ref().map(copied))
            .collect())
    }

    fn scan(&self, range: KeyRange, ts: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        Ok(Box::new(SimScan {
            store: self.clone(),
            range,
            ts,
            options,
            remaining: options.limit,
            ended: false,
        }))
    }

    async fn versions(&self, key: &[u8], since: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        self.read(Op::Versions, since, |world| {
            world.core.lock().memory.versions(key, since)
        })
        .await
    }

    async fn changes(&self, request: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
        let now = self.read(Op::Changes, request.after, |world| {
            world.core.lock().timestamp(self.now_ms())
        });
        request.check(now.await?)?;
        let source = SimChanges {
            store: self.clone(),
            request: request.clone(),
        };
        Ok(Box::new(OrderedFeed::new(&request, source)))
    }

    async fn lock(&self, request: LockRequest) -> Result<LockedKeys> {
        self.check_reservation(request.start_ts, false);
        self.send(Op::Lock).await?;
        let deadline = Instant::now() + request.wait;
        let me = request.start_ts;
        let mut wait: Option<WaitForGraphGuard<'_>> = None;
        loop {
            let mut released = self.world.released.subscribe();
            self.link.running().await;
            let outcome = self.world.core.lock().lock(&request)?;
            let (key, holder) = match outcome {
                SimLockOutcome::Yes(values) => {
                    drop(wait);
                    self.event(Op::Lock, me.0, || {
                        let keys: Vec<String> = request.keys.iter().map(|k| shown(k)).collect();
                        format!("{me}: {}", keys.join(" "))
                    });
                    if self.answer(Op::Lock).await {
                        return Ok(values);
                    }
                    return Err(unavailable("the reply was lost"));
                }
                SimLockOutcome::HeldBy(holder, key) => (key, holder),
            };
            let key = key.to_vec();
            if request.wait.is_zero() {
                return Err(Error::LockNotAvailable { key, holder });
            }
            {
                let mut core = self.world.core.lock();
                if core.deadlocks(me, holder) {
                    let waiting_for = holder;
                    return Err(Error::Deadlock {
                        key,
                        waiting_for,
                        cycle: Vec::new(),
                    });
                }
                core.waits.insert(me, holder);
            }
            wait.get_or_insert(WaitForGraphGuard {
                world: &self.world,
                me,
            });
            if tokio::time::timeout_at(deadline, released.notified())
                .await
                .is_err()
            {
                self.event(Op::Lock, 6, || format!("{me} waited too long for {holder}"));
                return Err(Error::LockTimeout { key, holder });
            }
        }
    }

    fn keys_leaving_lock_records(&self, start_ts: Timestamp) -> Result<FallibleIter<'static, Bytes>> {
        let keys = match self.world.broken.hides_lock_records {
            true => Vec::new(),
            false => self.world.core.lock().memory.keys_leaving_lock_records(start_ts),
        };
        Ok(Box::new(keys.into_iter().map(Ok)))
    }

    async fn unlock(&self, start_ts: Timestamp, keys: Option<&[Bytes]>) -> Result<()> {
        let unlocked = self
            .write(Op::Unlock, |world| {
                let mut core = world.core.lock();
                match keys {
                    Some(_) => core.memory.unlock(start_ts, keys),
                    None => core.end(start_ts),
                }
            })
            .await;
        if unlocked.is_err() && keys.is_none() {
            self.abandon(start_ts);
        }
        self.world.released.notify();
        unlocked
    }

    async fn commit(&self, request: CommitRequest) -> Result<Timestamp> {
        self.check_reservation(request.start_ts, false);
        self.send(Op::Commit).await?;
        let (start_ts, slow) = (request.start_ts, self.world.rates().slow);
        let mishap = match self.quiet {
            true => None,
            false => self.world.mishap(request.mutations.iter().map(|m| &m.key)),
        };
        let unknown = |what: &str| Err(Error::Undetermined(format!("simulated: {what}")));
        let result = match mishap {
            Some(SimCommitFault::Lost) => {
                self.event(Op::Commit, 7, || format!("{start_ts} lost in transit"));
                unknown("the commit was lost")
            }
            Some(SimCommitFault::Late(late)) => {
                self.event(Op::Commit, 8, || format!("{start_ts} delayed in transit"));
                let this = self.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(late).await;
                    drop(this.apply_commit(request, true));
                });
                unknown("no answer to the commit")
            }
            Some(SimCommitFault::ReplyLost) => {
                drop(self.apply_commit(request, false));
                self.event(Op::Commit, 3, || "reply lost".into());
                unknown("the reply was lost")
            }
            None => self.apply_commit(request, false),
        };
        if !self.quiet {
            self.world.travel(slow).await;
            self.link.running().await;
        }
        result
    }

    async fn regions(&self, range: &KeyRange) -> Result<Vec<Region>> {
        self.first_regions(range, usize::MAX).await
    }

    async fn first_regions(&self, range: &KeyRange, limit: usize) -> Result<Vec<Region>> {
        self.read(Op::Regions, Timestamp::MAX, |world| {
            let modelled = world.model.get().and_then(|model| model.regions(range, limit));
            let mut regions = modelled.unwrap_or_else(|| world.core.lock().regions(range));
            regions.truncate(limit.max(1));
            self.link.usage.lock().regions += regions.len() as u64;
            regions
        })
        .await
    }

    async fn ingest_timestamp(&self) -> Result<Timestamp> {
        let ts = self.timestamp().await?;
        self.world.core.lock().ingest_timestamps.insert(ts);
        Ok(ts)
    }

    async fn ingest(&self, range: KeyRange, ts: Timestamp) -> Result<Box<dyn Ingest>> {
        self.check_reservation(ts, true);
        self.send(Op::IngestBegin).await?;
        Ok(Box::new(SimIngest {
            store: self.clone(),
            range,
            ts,
            pairs: Vec::new(),
            bytes: 0,
        }))
    }

    async fn delete_range(&self, range: KeyRange) -> Result<()> {
        self.write(Op::DeleteRange, |world| {
            world.core.lock().memory.delete_range(&range);
            world.log.note(|| {
                let (start, end) = (shown(&range.start), shown(&range.end));
                format!("deleted {start} .. {end}")
            });
        })
        .await
    }

    async fn set_gc_hold(&self, hold: GcHold) -> Result<()> {
        self.write(Op::Hold, |world| {
            world.core.lock().holds.insert(hold.id.clone(), hold);
        })
        .await
    }

    async fn release_gc_hold(&self, id: &str) -> Result<()> {
        self.write(Op::Hold, |world| {
            world.core.lock().holds.remove(id);
        })
        .await
    }

    async fn gc_holds(&self) -> Result<Vec<GcHold>> {
        self.read(Op::Hold, Timestamp::MAX, |world| {
            world.core.lock().holds.values().cloned().collect()
        })
        .await
    }

    async fn gc_safe_point(&self) -> Result<Timestamp> {
        self.read(Op::SafePoint, Timestamp::MAX, |world| {
            world.core.lock().safe_point
        })
        .await
    }
}

struct SimChanges {
    store: SimStore,
    request: ChangeFeedRequest,
}

#[boxed_async]
impl ChangeSource for SimChanges {
    async fn poll(&mut self, sorter: &mut ChangeSorter, deadline: Instant) -> Result<Timestamp> {
        let after = sorter.resolved();
        loop {
            let mut released = self.store.world.released.subscribe();
            let is_due = Instant::now() >= deadline;
            let found = self.store.read(Op::Changes, after, |world| {
                let mut core = world.core.lock();
                let writes = core.memory.writes_after(after);
                let mut count = 0;
                for (commit_ts, key) in writes.filter(|(_, key)| self.request.covers(key)) {
                    sorter.add_key(commit_ts, key);
                    count += 1;
                }
                (count, core.timestamp(self.store.now_ms()))
            });
            let (count, now) = found.await?;
            if count > 0 || is_due {
                return Ok(now);
            }
            // The next iteration handles both a commit and the deadline.
            let _ = tokio::time::timeout_at(deadline, released.notified()).await;
        }
    }

    async fn read(&mut self, commit_ts: Timestamp, keys: &[Bytes]) -> Result<Vec<KeyChange>> {
        let change = |world: &World| vec![world.core.lock().memory.change(&keys[0], commit_ts)];
        self.store.read(Op::Changes, commit_ts.prev(), change).await
    }
}

struct SimScan {
    store: SimStore,
    /// The part of the key range that has not been scanned yet.
    range: KeyRange,
    ts: Timestamp,
    options: ScanOptions,
    remaining: usize,
    ended: bool,
}

#[boxed_async]
impl Scan for SimScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        if self.ended {
            return Ok(false);
        }
        let options = ScanOptions {
            limit: self.remaining,
            ..self.options
        };
        let (range, ts) = (self.range.clone(), self.ts);
        let pairs = self
            .store
            .read(Op::Scan, ts, |world| {
                let core = world.core.lock();
                let (pairs, skipped) = core.scan(&range, ts, options);
                self.store.link.usage.lock().count_keys(pairs.len(), skipped, 0);
                let seen = pairs.into_iter().map(|(key, value)| {
                    let value = core.arrives(&self.store.link, world.broken, &key, value);
                    (key, value)
                });
                seen.collect::<Vec<_>>()
            })
            .await?;
        for (key, value) in &pairs {
            if let Some(value) = value {
                batch.push(key, value);
            }
        }
        self.remaining -= pairs.len();
        match pairs.last() {
            Some((last, _)) if self.remaining > 0 => {
                if self.options.reverse {
                    self.range.end = last.clone();
                } else {
                    self.range.start = [&last[..], &[0]].concat().into();
                }
                self.ended = self.range.is_empty();
            }
            _ => self.ended = true,
        }
        Ok(!batch.is_empty())
    }
}
