//! Lets several sessions append to one journal concurrently, or revert it, for work that is independent of its order.
//!
//! A *lane* is a copy of the journal's head under a key of its own, with a separate block of entry numbers. Its
//! transactions therefore conflict with no other lane's.
//!
//! 1. The job's run opens the lanes, and changes the journal no further.
//! 2. A session on any node claims a lane, which gives it a `Journal` for that head.
//! 3. The same run, or the next one, closes the lanes. It fences each, and adds their entries and results to the
//!    journal's head. The journal is then one stack again, whose entry numbers have gaps.

use std::ops::Range;

use futures::FutureExt;
use ilmenite_alter::{DdlError, JobId, Result, ScriptRun};
use ilmenite_catalog::Catalog;
use ilmenite_store::rows::{self, StoredMetadataRow, decode, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction, run_txn};
use serde::{Deserialize, Serialize};

use super::journal::{Journal, JournalHead, JournalWrite, ScriptState, body_key, head_key};

/// The size of a lane's block of entry numbers.
const LANE_ENTRIES: u64 = 1 << 32;

/// The lanes that a journal has open.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OpenLanes {
    /// The time of the opening, which keeps a late session from claiming the lane of another statement.
    id: Timestamp,
    pub reverts: bool,
}

impl OpenLanes {
    fn keys(self, job: JobId) -> KeyRange {
        KeyRange::prefix(&body_key(job, b'l', &[self.id.0]))
    }
}

/// The part of a head that only a lane has.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Lane {
    pub first_entry: u64,
    pub state: LaneState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LaneState {
    #[default]
    Unclaimed,
    Running,
    Done,
    /// Its session has left the rest to the job's own, because of a lock or an interruption.
    Abandoned,
    /// It has met an error that will probably fail the job, so the other lanes need not continue.
    Failed,
}

/// The entries of lanes that were closed together. Their transactions can be reverted in any order of the lanes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct LaneGroup {
    /// The value of `JournalHead::entries` without this group.
    below: u64,
    /// The entry numbers of each lane, in ascending order. None is empty.
    lanes: Vec<Range<u64>>,
}

impl LaneGroup {
    fn end(&self) -> u64 {
        self.lanes.last().map_or(self.below, |lane| lane.end)
    }
}

impl JournalHead {
    /// Returns the number of entries, which is less than `entries` if lanes have left gaps.
    pub fn entry_count(&self) -> u64 {
        let gaps = |group: &LaneGroup| {
            let used: u64 = group.lanes.iter().map(|lane| lane.end - lane.start).sum();
            group.end() - group.below - used
        };
        self.entries - self.lane_groups.iter().map(gaps).sum::<u64>()
    }

    /// Returns the number that follows the entries of the last closed lanes.
    pub fn end_of_lanes(&self) -> Option<u64> {
        self.lane_groups.last().map(LaneGroup::end)
    }

    /// Returns the entry numbers of the lanes with which the journal ends, if it does.
    pub fn last_lanes(&self) -> &[Range<u64>] {
        let last = self
            .lane_groups
            .last()
            .filter(|group| group.end() == self.entries);
        last.map_or(&[], |group| &group.lanes)
    }

    /// Updates the groups after the last entry was removed, so that `entries` follows an existing entry again.
    pub(super) fn skip_gap(&mut self) {
        if let Some(group) = self.lane_groups.last_mut()
            && let Some(lane) = group.lanes.last_mut().filter(|lane| lane.end > self.entries)
        {
            lane.end = self.entries;
            group.lanes.pop_if(|lane| lane.is_empty());
            self.entries = group.end();
            self.lane_groups.pop_if(|group| group.lanes.is_empty());
        }
    }

    /// Returns the head of a new lane that has the entries `numbers`.
    fn for_lane(&self, numbers: Range<u64>, checkpoint: String) -> JournalHead {
        let mut head = self.clone();
        (head.run, head.entries, head.open_lanes) = (Timestamp::ZERO, numbers.end, None);
        (head.steps, head.lane_groups) = (Vec::new(), Vec::new());
        (head.state.checkpoint, head.state.warnings) = (checkpoint, Vec::new());
        head.lane = Lane {
            first_entry: numbers.start,
            state: LaneState::Unclaimed,
        };
        head
    }

    /// Adds the changes that the open `lanes` have made to their copies of this head.
    fn absorb(&mut self, open: OpenLanes, lanes: &[JournalHead]) {
        let (base, mut numbers) = (self.clone(), Vec::new());
        for head in lanes {
            self.conflicts = self.conflicts + head.conflicts - base.conflicts;
            self.state.rows += head.state.rows - base.state.rows;
            self.state.batches += head.state.batches - base.state.batches;
            self.state.percent =
                (self.state.percent + head.state.percent - base.state.percent).clamp(0.0, 100.0);
            for warning in &head.state.warnings {
                self.state.warn(warning.code, warning.message.clone());
            }
            self.first_unchecked = self.first_unchecked.or(head.first_unchecked);
            numbers.extend(Some(head.lane.first_entry..head.entries).filter(|numbers| !numbers.is_empty()));
        }
        let replaced = self.lane_groups.pop_if(|_| open.reverts);
        let group = LaneGroup {
            below: replaced.map_or(self.entries, |group| group.below),
            lanes: numbers,
        };
        (self.entries, self.open_lanes) = (group.end(), None);
        self.lane_groups
            .extend((!group.lanes.is_empty()).then_some(group));
        self.first_unchecked.take_if(|number| *number >= self.entries);
    }
}

impl JournalWrite {
    /// Opens a lane for each of the checkpoints.
    pub fn open_lanes(&mut self, txn: &mut Transaction, checkpoints: Vec<String>) -> Result<()> {
        let firsts = (self.head.entries / LANE_ENTRIES + 1..).map(|block| block * LANE_ENTRIES);
        let lanes = firsts
            .zip(checkpoints)
            .map(|(first, checkpoint)| self.head.for_lane(first..first, checkpoint));
        self.put_lanes(txn, lanes.collect(), false)
    }

    /// Opens the `last_lanes` again, so that each can be reverted separately.
    pub fn reopen_lanes(&mut self, txn: &mut Transaction) -> Result<()> {
        let lanes = self
            .head
            .last_lanes()
            .iter()
            .map(|numbers| self.head.for_lane(numbers.clone(), String::new()));
        self.put_lanes(txn, lanes.collect(), true)
    }

    fn put_lanes(&mut self, txn: &mut Transaction, lanes: Vec<JournalHead>, reverts: bool) -> Result<()> {
        let id = txn.start_ts();
        for (number, head) in (0..).zip(&lanes) {
            txn.put(
                body_key(self.job, b'l', &[id.0, number]),
                encode(head)?,
                Check::None,
            )?;
        }
        self.head.open_lanes = Some(OpenLanes { id, reverts });
        Ok(())
    }
}

/// Returns the head that the journal of `job` would have if its lanes were closed now.
pub(crate) async fn head_with_lanes(store: &StoreRef, job: JobId) -> Result<Option<JournalHead>> {
    let ts = store.timestamp().await?;
    let Some(mut head) = rows::read_at::<JournalHead>(store, head_key(job), ts)
        .await?
        .map(|stored| stored.value)
    else {
        return Ok(None);
    };
    if let Some(open) = head.open_lanes {
        let stored = rows::scan_at(store, open.keys(job), ts, ScanOptions::default()).await?;
        head.absorb(open, &Vec::from_iter(stored.into_iter().map(|lane| lane.value)));
    }
    Ok(Some(head))
}

impl Journal {
    async fn stored_lanes(&self, open: OpenLanes) -> Result<Vec<StoredMetadataRow<JournalHead>>> {
        Ok(rows::scan(&self.store, open.keys(self.run.journal), ScanOptions::default()).await?)
    }

    /// Returns the heads of the lanes, in order. The list is empty once they are closed.
    pub async fn lanes(&self, open: OpenLanes) -> Result<Vec<JournalHead>> {
        let stored = self.stored_lanes(open).await?;
        Ok(stored.into_iter().map(|lane| lane.value).collect())
    }

    /// Changes the head of `lane`, and returns the result, unless it is gone or `change` returns `false`. `change` receives a
    /// unique timestamp.
    async fn update_lane(
        &self,
        catalog: &Catalog,
        lane: &StoredMetadataRow<JournalHead>,
        change: fn(&mut JournalHead, Timestamp) -> bool,
    ) -> Result<Option<JournalHead>> {
        let updating = run_txn(&self.store, catalog.commit_options()?, |txn| {
            let key = lane.key.clone();
            async move {
                let Some(raw) = txn.get(&key).await? else {
                    return Ok(None);
                };
                let mut head = decode(&key, &raw)?;
                if !change(&mut head, txn.start_ts()) {
                    return Ok(None);
                }
                txn.put(key, encode(&head)?, Check::Unchanged)?;
                Ok::<_, DdlError>(Some(head))
            }
            .boxed()
        });
        updating.await
    }

    /// Claims the first unclaimed lane, and returns its journal and its head.
    pub async fn claim_lane(
        &self,
        catalog: &Catalog,
        open: OpenLanes,
    ) -> Result<Option<(Journal, JournalHead)>> {
        let claim = |head: &mut JournalHead, now| {
            let is_free = head.run == Timestamp::ZERO;
            (head.run, head.lane.state) = (now, LaneState::Running);
            is_free
        };
        for lane in self.stored_lanes(open).await? {
            if lane.value.run == Timestamp::ZERO
                && let Some(head) = self.update_lane(catalog, &lane, claim).await?
            {
                let journal = Journal {
                    store: self.store.clone(),
                    run: ScriptRun {
                        began: head.run,
                        ..self.run
                    },
                    head_key: lane.key,
                };
                return Ok(Some((journal, head)));
            }
        }
        Ok(None)
    }

    /// Closes the lanes, and returns the new head. `merge` derives the job's checkpoint from the lanes' final heads.
    pub async fn close_lanes(
        &self,
        catalog: &Catalog,
        open: OpenLanes,
        merge: impl FnOnce(&mut ScriptState, &[JournalHead]) -> Result<()>,
    ) -> Result<JournalHead> {
        // Each lane is fenced separately, because one transaction for all would always conflict with some lane.
        let fence = |head: &mut JournalHead, now| {
            head.run = now;
            true
        };
        for lane in self.stored_lanes(open).await? {
            if matches!(lane.value.lane.state, LaneState::Unclaimed | LaneState::Running) {
                self.update_lane(catalog, &lane, fence).await?;
            }
        }
        let stored = self.stored_lanes(open).await?;
        let close = |write: &mut JournalWrite, txn: &mut Transaction| {
            let mut lanes = Vec::new();
            for lane in stored {
                txn.require(lane.key.clone(), Some(lane.raw));
                txn.delete(lane.key, Check::None)?;
                lanes.push(lane.value);
            }
            write.head.absorb(open, &lanes);
            merge(&mut write.head.state, &lanes)
        };
        self.commit(catalog, close).await
    }
}
