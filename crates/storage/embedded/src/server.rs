//! The store functions that a TiKV-compatible server needs besides transactions: server metadata, GC safe
//! points as in TiKV's Placement Driver (PD), and size estimates.

use bytes::Bytes;
use fjall::PersistMode;

use crate::change_feed::records;
use crate::change_feed::watch::CommitWatch;
use crate::disk_space::WritePurpose;
use crate::gc::GcHoldRow;
use crate::gc_holds;
use crate::meta;
use crate::regions;
use crate::store::EmbeddedStore;
use crate::twophase::TwoPhase;
use ilmenite_store::{KeyRange, Region, Result, Timestamp};

/// A client's request to the network server to keep the GC safe point from passing a timestamp, as with
/// service safe points in TiKV's Placement Driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSafePoint {
    pub id: String,
    pub ts: Timestamp,
    /// The time at which the hold expires, in milliseconds of the store's clock. `None` means that it never
    /// expires.
    pub until_ms: Option<u64>,
}

impl EmbeddedStore {
    /// Returns the two-phase commit API, or `None` if the store was opened without
    /// `EmbeddedOptions::two_phase`.
    pub fn two_phase(&self) -> Option<TwoPhase> {
        TwoPhase::of(&self.core)
    }

    /// Subscribes to the commits of all keys.
    pub fn watch_commits(&self) -> CommitWatch {
        CommitWatch::new(self.core.clone(), None)
    }

    /// Records that the transactions that commit at `ts` are part of an ingest, so that change feeds omit
    /// them.
    pub async fn mark_as_ingest(&self, ts: Timestamp) -> Result<()> {
        self.core.check_open()?;
        records::add_ingest(&self.core, ts).await
    }

    /// Returns the server's metadata rows under `prefix`, in key order, with the prefix removed from the
    /// keys.
    pub fn server_rows(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        let keyspaces = &self.core.keyspaces;
        let prefix = [meta::SERVER, prefix].concat();
        let mut out = Vec::new();
        for row in keyspaces.meta.prefix(&prefix) {
            let (key, value) = row.into_inner().map_err(|e| keyspaces.map_error(e))?;
            out.push((
                Bytes::copy_from_slice(&key[prefix.len()..]),
                Bytes::copy_from_slice(&value),
            ));
        }
        Ok(out)
    }

    /// Writes server metadata rows atomically and durably. A `None` value removes a row. This call blocks.
    pub fn put_server_rows(&self, rows: &[(Vec<u8>, Option<Vec<u8>>)]) -> Result<()> {
        self.core.check_open()?;
        self.core.check_space(WritePurpose::System)?;
        let keyspaces = &self.core.keyspaces;
        let (mut batch, mut record) = (keyspaces.db.batch(), self.core.batch_record());
        for (key, value) in rows {
            let key = [meta::SERVER, key].concat();
            if let Some(record) = &mut record {
                record.write(keyspaces.meta.name(), &key, value.as_deref());
            }
            match value {
                Some(value) => batch.insert(&keyspaces.meta, key, &value[..]),
                None => batch.remove(&keyspaces.meta, key),
            }
        }
        let mode = if self.core.options.sync {
            PersistMode::SyncData
        } else {
            PersistMode::Buffer
        };
        let (batch, is_synced) = (batch.durability(Some(mode)), self.core.options.sync);
        self.core
            .commit_batch(record, batch, is_synced, |batch| keyspaces.commit(batch))
    }

    /// Returns the store's current time in milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.core.oracle.now_millis()
    }

    /// Returns the highest timestamp allocated so far.
    pub fn last_timestamp(&self) -> Timestamp {
        self.core.oracle.last()
    }

    /// Returns the target GC safe point that a client requested. Zero means that there is no target, so the
    /// safe point trails the current time by the GC life time.
    pub fn gc_goal(&self) -> Timestamp {
        self.core.gc.goal()
    }

    /// Raises the target GC safe point to `ts` and returns the resulting target, which never decreases. The
    /// safe point advances towards the target as far as GC holds and locks allow.
    pub fn set_gc_goal(&self, ts: Timestamp) -> Result<Timestamp> {
        self.core.check_open()?;
        let keyspaces = &self.core.keyspaces;
        if ts > self.gc_goal() {
            self.core.check_space(WritePurpose::Upkeep)?;
            keyspaces
                .meta
                .insert(meta::GC_GOAL, ts.0.to_be_bytes())
                .map_err(|e| keyspaces.map_error(e))?;
            self.core.gc.raise_goal(ts);
        }
        Ok(self.gc_goal())
    }

    /// Returns the GC holds that have not expired.
    pub fn service_safe_points(&self) -> Vec<ServiceSafePoint> {
        let now_ms = self.now_millis();
        let holds = self.core.gc.holds().into_iter();
        let holds = holds.filter(|hold| !hold.has_ended(now_ms));
        let point = |hold: GcHoldRow| ServiceSafePoint {
            id: hold.id,
            ts: hold.ts,
            until_ms: hold.until_ms,
        };
        holds.map(point).collect()
    }

    pub async fn set_service_safe_point(&self, point: ServiceSafePoint) -> Result<()> {
        let row = GcHoldRow {
            id: point.id,
            ts: point.ts,
            until_ms: point.until_ms,
        };
        gc_holds::set(&self.core, row).await
    }

    /// Removes the GC hold with this id, if it exists.
    pub async fn remove_service_safe_point(&self, id: &str) -> Result<()> {
        if self.core.gc.holds().iter().any(|hold| hold.id == id) {
            gc_holds::release(&self.core, id).await?;
        }
        Ok(())
    }

    /// Splits `range` into regions whose estimated sizes are at most about `max_bytes` bytes and
    /// `max_entries` entries.
    pub fn pieces(&self, range: &KeyRange, max_bytes: u64, max_entries: u64) -> Result<Vec<Region>> {
        self.core.check_open()?;
        regions::pieces(&self.core.keyspaces, range, max_bytes, max_entries)
    }
}
