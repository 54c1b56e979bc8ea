//! Lets several sessions append to one journal concurrently, or revert it, for work that is independent of its order.
//!
//! A *branch* is a copy of the journal's head under a key of its own, with a separate block of entry numbers. Its
//! transactions therefore conflict with no other branch's.
//!
//! 1. The job's run opens the branches, and changes the journal no further.
//! 2. A session on any node claims a branch, which gives it a `Journal` for that head.
//! 3. The same run, or the next one, closes the branches. It fences each, and adds their entries and results to the
//!    journal's head. The journal is then one stack again, whose entry numbers have gaps.

use std::ops::Range;

use futures::FutureExt;
use ilmenite_alter::{DdlError, JobId, Result, ScriptRun};
use ilmenite_catalog::Catalog;
use ilmenite_store::rows::{self, StoredMetadataRow, decode, encode};
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction, run_txn};
use serde::{Deserialize, Serialize};

use super::journal::{Journal, JournalHead, JournalWrite, ScriptState, body_key, head_key};

/// The size of a branch's block of entry numbers.
const BRANCH_ENTRIES: u64 = 1 << 32;

/// The branches that a journal has open.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OpenBranches {
    /// The time of the opening, which keeps a late session from claiming the branch of another statement.
    id: Timestamp,
    pub reverts: bool,
}

impl OpenBranches {
    fn keys(self, job: JobId) -> KeyRange {
        KeyRange::prefix(&body_key(job, b'l', &[self.id.0]))
    }
}

/// The part of a head that only a branch has.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Branch {
    pub first_entry: u64,
    pub state: BranchState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BranchState {
    #[default]
    Unclaimed,
    Running,
    Done,
    /// Its session has left the rest to the job's own, because of a lock or an interruption.
    Abandoned,
    /// It has met an error that will probably fail the job, so the other branches need not continue.
    Failed,
}

/// The entries of branches that were closed together. Their transactions can be reverted in any order of the branches.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BranchGroup {
    /// The value of `JournalHead::entries` without this group.
    below: u64,
    /// The entry numbers of each branch, in ascending order. None is empty.
    branches: Vec<Range<u64>>,
}

impl BranchGroup {
    fn end(&self) -> u64 {
        self.branches.last().map_or(self.below, |branch| branch.end)
    }
}

impl JournalHead {
    /// Returns the number of entries, which is less than `entries` if branches have left gaps.
    pub fn entry_count(&self) -> u64 {
        let gaps = |group: &BranchGroup| {
            let used: u64 = group
                .branches
                .iter()
                .map(|branch| branch.end - branch.start)
                .sum();
            group.end() - group.below - used
        };
        self.entries - self.branch_groups.iter().map(gaps).sum::<u64>()
    }

    /// Returns the number that follows the entries of the last closed branches.
    pub fn end_of_branches(&self) -> Option<u64> {
        self.branch_groups.last().map(BranchGroup::end)
    }

    /// Returns the entry numbers of the branches with which the journal ends, if it does.
    pub fn last_branches(&self) -> &[Range<u64>] {
        let last = self
            .branch_groups
            .last()
            .filter(|group| group.end() == self.entries);
        last.map_or(&[], |group| &group.branches)
    }

    /// Updates the groups after the last entry was removed, so that `entries` follows an existing entry again.
    pub(super) fn skip_gap(&mut self) {
        if let Some(group) = self.branch_groups.last_mut()
            && let Some(branch) = group
                .branches
                .last_mut()
                .filter(|branch| branch.end > self.entries)
        {
            branch.end = self.entries;
            group.branches.pop_if(|branch| branch.is_empty());
            self.entries = group.end();
            self.branch_groups.pop_if(|group| group.branches.is_empty());
        }
    }

    /// Returns the head of a new branch that has the entries `numbers`.
    fn for_branch(&self, numbers: Range<u64>, checkpoint: String) -> JournalHead {
        let mut head = self.clone();
        (head.run, head.entries, head.open_branches) = (Timestamp::ZERO, numbers.end, None);
        (head.steps, head.branch_groups) = (Vec::new(), Vec::new());
        (head.state.checkpoint, head.state.warnings) = (checkpoint, Vec::new());
        head.branch = Branch {
            first_entry: numbers.start,
            state: BranchState::Unclaimed,
        };
        head
    }

    /// Adds the changes that the open `branches` have made to their copies of this head.
    fn absorb(&mut self, open: OpenBranches, branches: &[JournalHead]) {
        let (base, mut numbers) = (self.clone(), Vec::new());
        for head in branches {
            self.conflicts = self.conflicts + head.conflicts - base.conflicts;
            self.state.rows += head.state.rows - base.state.rows;
            self.state.batches += head.state.batches - base.state.batches;
            self.state.percent =
                (self.state.percent + head.state.percent - base.state.percent).clamp(0.0, 100.0);
            for warning in &head.state.warnings {
                self.state.warn(warning.code, warning.message.clone());
            }
            self.first_unchecked = self.first_unchecked.or(head.first_unchecked);
            numbers.extend(Some(head.branch.first_entry..head.entries).filter(|numbers| !numbers.is_empty()));
        }
        let replaced = self.branch_groups.pop_if(|_| open.reverts);
        let group = BranchGroup {
            below: replaced.map_or(self.entries, |group| group.below),
            branches: numbers,
        };
        (self.entries, self.open_branches) = (group.end(), None);
        self.branch_groups
            .extend((!group.branches.is_empty()).then_some(group));
        self.first_unchecked.take_if(|number| *number >= self.entries);
    }
}

impl JournalWrite {
    /// Opens a branch for each of the checkpoints.
    pub fn open_branches(&mut self, txn: &mut Transaction, checkpoints: Vec<String>) -> Result<()> {
        let firsts = (self.head.entries / BRANCH_ENTRIES + 1..).map(|block| block * BRANCH_ENTRIES);
        let branches = firsts
            .zip(checkpoints)
            .map(|(first, checkpoint)| self.head.for_branch(first..first, checkpoint));
        self.put_branches(txn, branches.collect(), false)
    }

    /// Opens the `last_branches` again, so that each can be reverted separately.
    pub fn reopen_branches(&mut self, txn: &mut Transaction) -> Result<()> {
        let branches = self
            .head
            .last_branches()
            .iter()
            .map(|numbers| self.head.for_branch(numbers.clone(), String::new()));
        self.put_branches(txn, branches.collect(), true)
    }

    fn put_branches(
        &mut self,
        txn: &mut Transaction,
        branches: Vec<JournalHead>,
        reverts: bool,
    ) -> Result<()> {
        let id = txn.start_ts();
        for (number, head) in (0..).zip(&branches) {
            txn.put(
                body_key(self.job, b'l', &[id.0, number]),
                encode(head)?,
                Check::None,
            )?;
        }
        self.head.open_branches = Some(OpenBranches { id, reverts });
        Ok(())
    }
}

/// Returns the head that the journal of `job` would have if its branches were closed now.
pub(crate) async fn head_with_branches(store: &StoreRef, job: JobId) -> Result<Option<JournalHead>> {
    let ts = store.timestamp().await?;
    let Some(mut head) = rows::read_at::<JournalHead>(store, head_key(job), ts)
        .await?
        .map(|stored| stored.value)
    else {
        return Ok(None);
    };
    if let Some(open) = head.open_branches {
        let stored = rows::scan_at(store, open.keys(job), ts, ScanOptions::default()).await?;
        head.absorb(
            open,
            &Vec::from_iter(stored.into_iter().map(|branch| branch.value)),
        );
    }
    Ok(Some(head))
}

impl Journal {
    async fn stored_branches(&self, open: OpenBranches) -> Result<Vec<StoredMetadataRow<JournalHead>>> {
        Ok(rows::scan(&self.store, open.keys(self.run.journal), ScanOptions::default()).await?)
    }

    /// Returns the heads of the branches, in order. The list is empty once they are closed.
    pub async fn branches(&self, open: OpenBranches) -> Result<Vec<JournalHead>> {
        let stored = self.stored_branches(open).await?;
        Ok(stored.into_iter().map(|branch| branch.value).collect())
    }

    /// Changes the head of `branch`, and returns the result, unless it is gone or `change` returns `false`. `change`
    /// receives a unique timestamp.
    async fn update_branch(
        &self,
        catalog: &Catalog,
        branch: &StoredMetadataRow<JournalHead>,
        change: fn(&mut JournalHead, Timestamp) -> bool,
    ) -> Result<Option<JournalHead>> {
        let updating = run_txn(&self.store, catalog.commit_options()?, |txn| {
            let key = branch.key.clone();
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

    /// Claims the first unclaimed branch, and returns its journal and its head.
    pub async fn claim_branch(
        &self,
        catalog: &Catalog,
        open: OpenBranches,
    ) -> Result<Option<(Journal, JournalHead)>> {
        let claim = |head: &mut JournalHead, now| {
            let is_free = head.run == Timestamp::ZERO;
            (head.run, head.branch.state) = (now, BranchState::Running);
            is_free
        };
        for branch in self.stored_branches(open).await? {
            if branch.value.run == Timestamp::ZERO
                && let Some(head) = self.update_branch(catalog, &branch, claim).await?
            {
                let journal = Journal {
                    store: self.store.clone(),
                    run: ScriptRun {
                        began: head.run,
                        ..self.run
                    },
                    head_key: branch.key,
                };
                return Ok(Some((journal, head)));
            }
        }
        Ok(None)
    }

    /// Closes the branches, and returns the new head. `merge` derives the job's checkpoint from the branches' final
    /// heads.
    pub async fn close_branches(
        &self,
        catalog: &Catalog,
        open: OpenBranches,
        merge: impl FnOnce(&mut ScriptState, &[JournalHead]) -> Result<()>,
    ) -> Result<JournalHead> {
        // Each branch is fenced separately, because one transaction for all would always conflict with some branch.
        let fence = |head: &mut JournalHead, now| {
            head.run = now;
            true
        };
        for branch in self.stored_branches(open).await? {
            if matches!(
                branch.value.branch.state,
                BranchState::Unclaimed | BranchState::Running
            ) {
                self.update_branch(catalog, &branch, fence).await?;
            }
        }
        let stored = self.stored_branches(open).await?;
        let close = |write: &mut JournalWrite, txn: &mut Transaction| {
            let mut branches = Vec::new();
            for branch in stored {
                txn.require(branch.key.clone(), Some(branch.raw));
                txn.delete(branch.key, Check::None)?;
                branches.push(branch.value);
            }
            write.head.absorb(open, &branches);
            merge(&mut write.head.state, &branches)
        };
        self.commit(catalog, close).await
    }
}
