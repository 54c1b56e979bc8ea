//! Coordinates MVCC garbage collection: protects the timestamps that are still in use and advances the GC
//! safe point.
//!
//! PD stores the GC safe point, below which stores discard old versions. PD also stores one *service safe
//! point* per service, each with a TTL. No client may advance the GC safe point past the minimum service safe
//! point.
//!
//! - **Each node** registers `ilmenite/node/<uuid>` just below the oldest timestamp that it may still read
//!   at. That is the oldest timestamp of its ingests and of its transactions that have not exceeded the
//!   maximum age, or the current time if there are none. The registration expires two minutes after its last
//!   renewal.
//! - **A hold** (`set_gc_hold`) consists of a service safe point `ilmenite/hold/<id>` without expiry and a
//!   row under `i/gc/cluster/hold/`. `gc_holds` reads the rows, because PD cannot list services. The service
//!   safe point is set first and removed last, so a crash between the two steps retains garbage too long but
//!   never collects it too early. PD reports the minimum service safe point to every GC round. If that is a
//!   hold without a row in two consecutive rounds, the orphaned hold is removed.
//! - **A GC round** is run by the first node that finds the last round to be at least `gc_life_time` old and
//!   claims the row `i/gc/cluster/round`. The target is the current time minus `gc_life_time`, limited by the
//!   hold rows and by the minimum service safe point. The node learns that minimum by updating the service
//!   `gc_worker`, as TiDB does. It resolves all locks older than the target and only then advances the safe
//!   point. If some regions fail, it retries only those at each `gc_interval`.
//! - **Another client**, such as a backup tool or an operator, may also advance the safe point. This is safe
//!   because that client must respect the service safe points. The next round logs a warning and continues
//!   from the new safe point.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::rng;
use ilmenite_store::{
    Check, CommitRequest, Error, GcHold, GcRetention, KeyRange, KvBatch, Mutation, Result, Scan, ScanOptions,
    Timestamp,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::lock::Engine;
use crate::metrics::METRICS;
use crate::scan::TikvScan;

/// The key prefix of the rows that record GC holds, which keep old versions from being collected. It differs
/// from the embedded engine's prefix for holds, because an `ilmenite store` server records PD service safe
/// points under that prefix.
const HOLD_PREFIX: &[u8] = b"i/gc/cluster/hold/";
const ROUND_KEY: &[u8] = b"i/gc/cluster/round";
const HOLD_SERVICE: &str = "ilmenite/hold/";
const NODE_SERVICE: &str = "ilmenite/node/";
/// The service name that a node uses in PD when it advances the GC safe point. PD expects this service's safe
/// point never to expire.
const WORKER_SERVICE: &str = "gc_worker";
const NODE_TTL_SECONDS: i64 = 120;

/// The stored record of the last GC round and of the node that ran it.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct GcRoundRecord {
    node: String,
    /// The start time of the round. `safe_point` is the safe point that GC rounds have reached or are about
    /// to set.
    began: Timestamp,
    safe_point: Timestamp,
}

pub(crate) struct Gc {
    engine: Arc<Engine>,
    /// This node's random ID, used in its service safe point name and in the GC round record.
    node: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest GC safe point reported by PD.
    safe_point: Timestamp,
    /// The ID of a GC hold that may be orphaned: in the last GC round, it was the minimum service safe point
    /// in PD, but no stored row recorded it.
    orphan: Option<String>,
    retention: Option<GcRetention>,
    unfinished: Option<Sweep>,
}

/// The resolution of locks in a round that this node has claimed.
struct Sweep {
    round: GcRoundRecord,
    target: Timestamp,
    remaining: Vec<KeyRange>,
}

fn hold_key(id: &str) -> Bytes {
    [HOLD_PREFIX, id.as_bytes()].concat().into()
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes> {
    serde_json::to_vec(value)
        .map(Bytes::from)
        .map_err(|e| Error::Bug(e.to_string()))
}

fn decode<T: for<'d> Deserialize<'d>>(key: &[u8], raw: &[u8]) -> Result<T> {
    serde_json::from_slice(raw).map_err(|e| Error::Damaged {
        path: String::from_utf8_lossy(key).into_owned(),
        detail: format!("cannot decode the garbage collection record: {e}"),
    })
}

impl Gc {
    pub(crate) fn new(engine: Arc<Engine>) -> Self {
        Gc {
            engine,
            node: uuid::Builder::from_random_bytes(rng::bytes())
                .into_uuid()
                .to_string(),
            state: Mutex::default(),
        }
    }

    /// Sets the callback that can extend `gc_life_time`.
    pub(crate) fn set_retention(&self, retention: GcRetention) {
        self.state.lock().retention = Some(retention);
    }

    fn cluster(&self) -> &Arc<Cluster> {
        &self.engine.cluster
    }

    /// Periodically renews this node's service safe point in PD and runs GC rounds, until the store closes.
    /// It is safe to wait one interval before the first renewal, because transactions that start until then
    /// are younger than `gc_life_time` and so cannot lose their versions.
    pub(crate) async fn run(self: Arc<Self>) {
        let interval = self.cluster().options.gc_interval;
        let stop = self.cluster().stop.clone();
        loop {
            tokio::select! {
                biased;
                _ = stop.cancelled() => break,
                _ = tokio::time::sleep(interval) => {}
            }
            tokio::select! {
                biased;
                _ = stop.cancelled() => break,
                _ = self.once() => {}
            }
        }
        // Removing the service safe point is best effort, because it expires anyway.
        let service = format!("{NODE_SERVICE}{}", self.node);
        let gone = self
            .cluster()
            .pd
            .update_service_safe_point(&service, Timestamp::ZERO, 0);
        let _ = tokio::time::timeout(Duration::from_millis(500), gone).await;
    }

    async fn once(&self) {
        if let Err(e) = self.register().await {
            tracing::warn!(error = %e, "cannot register this node's service safe point with PD");
        }
        if self.cluster().options.gc
            && let Err(e) = self.round(false).await
        {
            tracing::warn!(error = %e, "a garbage collection round failed");
        }
    }

    /// Registers the oldest timestamp that this node still needs as its service safe point, and refreshes the
    /// cached GC safe point.
    pub(crate) async fn register(&self) -> Result<()> {
        let cluster = self.cluster();
        let (registry, age) = (&self.engine.registry, cluster.options.max_transaction_age);
        registry.abort_older_than(age);
        let now = cluster.timestamp().await?;
        // Subtract one, because other GC workers roll back transactions that started exactly at the safe
        // point.
        let oldest = registry.oldest(age).unwrap_or(now).min(now).prev();
        let service = format!("{NODE_SERVICE}{}", self.node);
        cluster
            .pd
            .update_service_safe_point(&service, oldest, NODE_TTL_SECONDS)
            .await?;
        self.refresh().await?;
        Ok(())
    }

    /// Fetches the current GC safe point from PD and caches it.
    pub(crate) async fn refresh(&self) -> Result<Timestamp> {
        let safe_point = self.cluster().pd.gc_safe_point().await?;
        let mut state = self.state.lock();
        state.safe_point = state.safe_point.max(safe_point);
        Ok(state.safe_point)
    }

    /// Fails if `ts` is below the cached GC safe point. The cached value can be up to `gc_interval` old,
    /// which is acceptable because the safe point always stays `gc_life_time` behind the current time.
    pub(crate) fn check_readable(&self, ts: Timestamp) -> Result<()> {
        let safe_point = self.state.lock().safe_point;
        if ts < safe_point {
            return Err(Error::SnapshotTooOld { ts, safe_point });
        }
        Ok(())
    }

    pub(crate) async fn set_hold(&self, hold: GcHold) -> Result<()> {
        let too_old = |safe_point| Error::SnapshotTooOld {
            ts: hold.ts,
            safe_point,
        };
        let safe_point = self.refresh().await?;
        if hold.ts < safe_point {
            return Err(too_old(safe_point));
        }
        let service = format!("{HOLD_SERVICE}{}", hold.id);
        let cluster = self.cluster();
        let least = cluster
            .pd
            .update_service_safe_point(&service, hold.ts, i64::MAX)
            .await?;
        if least.safe_point > hold.ts {
            return Err(too_old(least.safe_point));
        }
        // Check the GC safe point again. A concurrent GC round may have read the service safe points before
        // this one was set, and may since have advanced past it.
        let safe_point = self.refresh().await?;
        if hold.ts < safe_point {
            return Err(too_old(safe_point));
        }
        self.write(hold_key(&hold.id), Some(encode(&hold)?), Check::None)
            .await
    }

    pub(crate) async fn release_hold(&self, id: &str) -> Result<()> {
        self.write(hold_key(id), None, Check::None).await?;
        let service = format!("{HOLD_SERVICE}{id}");
        let cluster = self.cluster();
        cluster
            .pd
            .update_service_safe_point(&service, Timestamp::ZERO, 0)
            .await?;
        Ok(())
    }

    pub(crate) async fn holds(&self) -> Result<Vec<GcHold>> {
        let ts = self.cluster().timestamp().await?;
        let range = KeyRange::prefix(HOLD_PREFIX);
        let mut scan = TikvScan::new(
            self.cluster().clone(),
            range,
            ts,
            ScanOptions::default(),
            Default::default(),
        );
        let mut batch = KvBatch::new();
        let mut holds = Vec::new();
        while scan.next_batch(&mut batch).await? {
            for (key, value) in batch.iter() {
                holds.push(decode(key, value)?);
            }
        }
        Ok(holds)
    }

    async fn write(&self, key: Bytes, value: Option<Bytes>, check: Check) -> Result<()> {
        let start_ts = self.cluster().timestamp().await?;
        self.write_at(start_ts, key, value, check).await
    }

    async fn write_at(
        &self,
        start_ts: Timestamp,
        key: Bytes,
        value: Option<Bytes>,
        check: Check,
    ) -> Result<()> {
        let request = CommitRequest {
            start_ts,
            mutations: vec![Mutation { key, value, check }],
            ..CommitRequest::default()
        };
        let written = self.engine.commit(request).await;
        if written.is_err() {
            self.engine.registry.end(start_ts);
        }
        written.map(drop)
    }

    /// Runs a GC round if one is due, or unconditionally if `now` is set. Returns the new safe point if it
    /// advanced.
    pub(crate) async fn round(&self, now: bool) -> Result<Option<Timestamp>> {
        let cluster = self.cluster();
        let began = cluster.timestamp().await?;
        let row = cluster.get(ROUND_KEY, began, Default::default()).await?;
        let last: Option<GcRoundRecord> = row.map(|raw| decode(ROUND_KEY, &raw)).transpose()?;
        let before = self.refresh().await?;
        let unfinished = self.state.lock().unfinished.take();
        if let Some(last) = &last {
            let since = Duration::from_millis(began.millis().saturating_sub(last.began.millis()));
            // A GC round scans the locks of every region, so it runs much less often than the renewal of the
            // service safe point.
            if !now && since < cluster.options.gc_interval.max(cluster.options.gc_life_time) {
                let Some(mut sweep) = unfinished.filter(|sweep| sweep.round.began == last.began) else {
                    return Ok(None);
                };
                // A hold may have been set meanwhile.
                let Some(target) = self.target(began, before).await? else {
                    return Ok(None);
                };
                sweep.target = sweep.target.min(target);
                return self.finish(sweep).await.map(Some);
            }
            if before > last.safe_point {
                tracing::warn!(
                    safe_point = %before,
                    "another client of the cluster moved the garbage collection safe point; continuing from there"
                );
            }
        }
        let round = GcRoundRecord {
            node: self.node.clone(),
            began,
            safe_point: last.map_or(Timestamp::ZERO, |l| l.safe_point).max(before),
        };
        // Claim this GC round by updating the shared record of the last round. Only the first node to commit
        // the update runs the round.
        let claimed = self
            .write_at(
                began,
                Bytes::from_static(ROUND_KEY),
                Some(encode(&round)?),
                Check::Unchanged,
            )
            .await;
        match claimed {
            Ok(()) => {}
            Err(Error::WriteConflict { .. }) => return Ok(None),
            Err(e) => return Err(e),
        }
        let Some(target) = self.target(began, before).await? else {
            return Ok(None);
        };
        let remaining = vec![KeyRange::default()];
        self.finish(Sweep {
            round,
            target,
            remaining,
        })
        .await
        .map(Some)
    }

    /// Resolves the remaining locks, and returns the new safe point.
    async fn finish(&self, mut sweep: Sweep) -> Result<Timestamp> {
        let (cluster, target) = (self.cluster(), sweep.target);
        // Resolve only the locks older than the new safe point. A transaction that started exactly at the
        // safe point may still be alive, such as an ingest that writes through the Raft log at a timestamp
        // protected from GC.
        if let Err(error) = cluster
            .resolve_left(&mut sweep.remaining, target.prev(), |_| true)
            .await
        {
            self.state.lock().unfinished = Some(sweep);
            return Err(error);
        }
        let mut round = sweep.round;
        // Store the new safe point in the GC round record before sending it to PD, so that the next round
        // does not conclude that another client advanced the safe point.
        round.safe_point = round.safe_point.max(target);
        self.write(Bytes::from_static(ROUND_KEY), Some(encode(&round)?), Check::None)
            .await?;
        let reached = cluster.pd.update_gc_safe_point(target).await?;
        let mut state = self.state.lock();
        state.safe_point = state.safe_point.max(reached);
        METRICS.gc_rounds.inc();
        Ok(reached)
    }

    /// Returns the timestamp to which the safe point may advance, or `None` if that is not greater than
    /// `before`.
    async fn target(&self, now: Timestamp, before: Timestamp) -> Result<Option<Timestamp>> {
        let cluster = self.cluster();
        let retention = self.state.lock().retention.clone();
        let retention = retention.map_or(Duration::ZERO, |retention| retention());
        let life = retention.max(cluster.options.gc_life_time).as_millis() as u64;
        let mut target = Timestamp::from_millis(now.millis().saturating_sub(life));
        let holds = self.holds().await?;
        for hold in &holds {
            target = target.min(hold.ts);
        }
        if target <= before {
            return Ok(None);
        }
        let least = cluster
            .pd
            .update_service_safe_point(WORKER_SERVICE, target, i64::MAX)
            .await?;
        self.detect_orphan(&least.service_id, &holds).await?;
        Ok(Some(target.min(least.safe_point)).filter(|target| *target > before))
    }

    /// Removes the service safe point of an orphaned GC hold from PD. A hold is orphaned if, in two
    /// consecutive GC rounds, it is the minimum service safe point but no stored row records it.
    async fn detect_orphan(&self, service_id: &str, holds: &[GcHold]) -> Result<()> {
        let orphan = service_id
            .strip_prefix(HOLD_SERVICE)
            .filter(|id| holds.iter().all(|hold| hold.id != *id));
        let before = std::mem::replace(&mut self.state.lock().orphan, orphan.map(str::to_owned));
        if let (Some(id), Some(before)) = (orphan, before)
            && id == before
        {
            tracing::warn!(id, "removing an orphaned garbage collection hold from PD");
            let pd = &self.cluster().pd;
            pd.update_service_safe_point(service_id, Timestamp::ZERO, 0)
                .await?;
        }
        Ok(())
    }
}
