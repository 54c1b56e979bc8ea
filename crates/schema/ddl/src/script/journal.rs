//! The journal of a script job: its checkpoint, and a stack of entries that describe its changes.
//!
//! Every transaction that changes a journal also replaces its *head* row, on the condition that the head is unchanged
//! and names the writer's run. A new run writes its own name there first, so no transaction of an earlier run can
//! commit after the new one has read the checkpoint.

use bytes::Bytes;
use ilmenite_alter::{DdlError, JobId, JobWarning, Result, ScriptRun, TableName};
use ilmenite_base::{ErrorClass, json_codec};
use ilmenite_catalog::{Catalog, TableId, TableInfo};
use ilmenite_job::queue::prefixed_key;
use ilmenite_store::rows::{self, StoredMetadataRow, encode};
use ilmenite_store::{Check, KeyRange, Precondition, ScanOptions, StoreRef, Timestamp, Transaction, TxnMode};
use serde::{Deserialize, Serialize};

use super::branches::{Branch, BranchGroup, OpenBranches};
use super::entry::{JobStep, JournalEntry, RowChanges, TableVersion, version_of};

const HEAD_PREFIX: &[u8] = b"i/ddl/journal/head/";
const BODY_PREFIX: &[u8] = b"i/ddl/journal/body/";
/// The size of a transaction's entries above which they are stored ahead of its commit.
const AHEAD_BYTES: usize = 4 << 20;
const MAX_WARNINGS: usize = 64;
/// The number of table definitions that are remembered as stored.
const KNOWN_DEFINITIONS: usize = 8;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalHead {
    /// The start of the run that may write the journal.
    pub(crate) run: Timestamp,
    /// The number that follows the last entry's.
    pub entries: u64,
    /// The jobs among the entries, each with its entry's number.
    pub steps: Vec<(u64, JobId)>,
    definitions: Vec<TableVersion>,
    pub state: ScriptState,
    /// The job that was submitted to reverse the last entry, if its outcome has not been recorded.
    pub reversing_job: Option<JobId>,
    /// The number of statements of the last entry's reversal that have succeeded.
    pub reversed_statements: usize,
    /// The number of rows that could not be restored.
    #[serde(rename = "skipped_rows")]
    pub conflicts: u64,
    /// The number of the first entry that was made without `foreign_key_checks`, and so may have left orphans.
    pub first_unchecked: Option<u64>,
    /// Whether a step has dropped, truncated or renamed a table, so that a new table may have taken its place.
    pub has_removed_tables: bool,
    pub(super) branch_groups: Vec<BranchGroup>,
    pub open_branches: Option<OpenBranches>,
    pub branch: Branch,
}

impl JournalHead {
    /// Returns whether a rollback or an undo has reverted something, but not everything.
    pub(crate) fn is_partly_reverted(&self) -> bool {
        let has_begun = self.state.entries_to_revert > self.entry_count()
            || self.reversed_statements > 0
            || self.open_branches.is_some();
        has_begun && !self.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries == 0 && self.conflicts == 0 && self.open_branches.is_none()
    }

    /// Records the value of `foreign_key_checks` for the next entry.
    pub(crate) fn note_checks(&mut self, checks_foreign_keys: bool) {
        if !checks_foreign_keys {
            self.first_unchecked.get_or_insert(self.entries);
        }
    }
}

json_codec!(JournalHead);

/// The position and the results of a script job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScriptState {
    /// The state from which a new run continues, in a format of the SQL layer. It is empty at first.
    pub checkpoint: String,
    /// A description of the current statement's position.
    pub position: String,
    pub percent: f64,
    pub rows: u64,
    pub batches: u64,
    /// The number of entries at the start of the present rollback or undo.
    pub entries_to_revert: u64,
    pub warnings: Vec<JobWarning>,
    /// The lines of the statements that have run and cannot be undone.
    pub lasting_lines: Vec<usize>,
}

impl ScriptState {
    pub fn warn(&mut self, code: u16, message: String) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(JobWarning { code, message });
        }
    }
}

/// A row that a rollback or an undo of release 0.3 has left alone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SkippedRow {
    pub table: TableName,
    pub table_id: TableId,
    pub reason: String,
    pub handle: String,
    pub key: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct SkippedRows(Vec<SkippedRow>);

json_codec!(SkippedRows);

pub(super) fn head_key(job: JobId) -> Bytes {
    prefixed_key(HEAD_PREFIX, job)
}

pub(super) fn body_key(job: JobId, kind: u8, numbers: &[u64]) -> Bytes {
    let mut key = [&prefixed_key(BODY_PREFIX, job)[..], &[kind]].concat();
    key.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    key.into()
}

fn entry_keys(job: JobId, number: u64) -> [Bytes; 2] {
    [0, 1].map(|part| body_key(job, b'e', &[number, part]))
}

fn definition_key(job: JobId, (table, update_ts): TableVersion) -> Bytes {
    body_key(job, b'd', &[table as u64, update_ts])
}

async fn read_entry(store: &StoreRef, job: JobId, number: u64) -> Result<JournalEntry> {
    let keys = entry_keys(job, number);
    let mut values = store
        .batch_get(&keys, store.timestamp().await?)
        .await?
        .into_iter();
    JournalEntry::decode(&keys[0], values.next().flatten(), values.next().flatten())
}

pub(crate) fn create_journal(txn: &mut Transaction, job: JobId) -> Result<()> {
    Ok(txn.put(head_key(job), encode(&JournalHead::default())?, Check::None)?)
}

pub(crate) async fn journal_head(
    store: &StoreRef,
    job: JobId,
) -> Result<Option<StoredMetadataRow<JournalHead>>> {
    Ok(rows::read(store, head_key(job)).await?)
}

/// Returns the jobs that have a journal.
pub(crate) async fn journal_heads(store: &StoreRef) -> Result<Vec<JobId>> {
    let options = ScanOptions {
        key_only: true,
        ..ScanOptions::default()
    };
    let heads = rows::pairs_at(
        store,
        KeyRange::prefix(HEAD_PREFIX),
        store.timestamp().await?,
        options,
    )
    .await?;
    let id = |key: &[u8]| Some(JobId::from_be_bytes(key[HEAD_PREFIX.len()..].try_into().ok()?));
    Ok(heads.iter().filter_map(|(key, _)| id(key)).collect())
}

/// Deletes a journal that no job can use any more. The head goes last, so that an interrupted deletion is repeated.
pub(crate) async fn remove_journal(store: &StoreRef, catalog: &Catalog, job: JobId) -> Result<()> {
    store
        .delete_range(KeyRange::prefix(&prefixed_key(BODY_PREFIX, job)))
        .await?;
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    txn.delete(head_key(job), Check::None)?;
    txn.commit(catalog.commit_options()?).await?;
    Ok(())
}

/// A run's access to its journal, or to one of its branches.
#[derive(Clone)]
pub struct Journal {
    pub(super) store: StoreRef,
    pub run: ScriptRun,
    pub(super) head_key: Bytes,
}

/// A change to a journal, which `finish` completes.
#[must_use]
pub struct JournalWrite {
    pub(super) job: JobId,
    stored: Precondition,
    pub head: JournalHead,
    has_rows: bool,
    /// The keys and values of the new entries that are not stored yet.
    appended: Vec<(Bytes, Vec<u8>)>,
}

impl Journal {
    pub fn new(store: &StoreRef, run: ScriptRun) -> Journal {
        Journal {
            store: store.clone(),
            run,
            head_key: head_key(run.journal),
        }
    }

    async fn read_head(&self) -> Result<JournalWrite> {
        let stored = rows::read(&self.store, self.head_key.clone())
            .await?
            .ok_or_else(|| DdlError::CannotUndo {
                id: self.run.journal,
                reason: "its undo window has ended".into(),
            })?;
        Ok(self.write_after(stored.unchanged(), stored.value))
    }

    fn write_after(&self, stored: Precondition, head: JournalHead) -> JournalWrite {
        JournalWrite {
            job: self.run.journal,
            stored,
            head,
            has_rows: false,
            appended: Vec::new(),
        }
    }

    /// Begins a change that can commit only after the one that has produced `head`.
    pub fn open_after(&self, head: &JournalHead) -> Result<JournalWrite> {
        let stored = Precondition {
            key: self.head_key.clone(),
            value: Some(encode(head)?),
        };
        Ok(self.write_after(stored, head.clone()))
    }

    /// Makes this run the journal's only writer when `txn` commits.
    pub(crate) async fn take_over(&self, txn: &mut Transaction) -> Result<JournalHead> {
        let mut write = self.read_head().await?;
        write.head.run = self.run.began;
        write.finish(txn)
    }

    /// Begins a change. Fails if another run has taken the journal over.
    pub async fn open(&self) -> Result<JournalWrite> {
        let write = self.read_head().await?;
        if write.head.run != self.run.began {
            return Err(DdlError::Internal {
                class: ErrorClass::Transient,
                message: format!("job {} has been restarted", self.run.job),
            });
        }
        Ok(write)
    }

    /// Commits a change that belongs to no other transaction.
    pub async fn commit(
        &self,
        catalog: &Catalog,
        change: impl FnOnce(&mut JournalWrite, &mut Transaction) -> Result<()>,
    ) -> Result<JournalHead> {
        let mut write = self.open().await?;
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic).await?;
        change(&mut write, &mut txn)?;
        let head = write.finish(&mut txn)?;
        txn.commit(catalog.commit_options()?).await?;
        Ok(head)
    }

    pub async fn entry(&self, number: u64) -> Result<JournalEntry> {
        read_entry(&self.store, self.run.journal, number).await
    }

    /// Returns the rows that release 0.3 had left alone before this release continued its rollback or undo.
    pub(crate) async fn skipped_rows(&self) -> Result<Vec<SkippedRow>> {
        let stored = rows::read::<SkippedRows>(&self.store, body_key(self.run.journal, b's', &[])).await?;
        Ok(stored.map_or(Vec::new(), |stored| stored.value.0))
    }

    pub async fn definition(&self, version: TableVersion) -> Result<TableInfo> {
        let stored = rows::read(&self.store, definition_key(self.run.journal, version)).await?;
        let missing = || DdlError::permanent("a job's journal lacks the definition of a table");
        Ok(stored.ok_or_else(missing)?.value)
    }
}

impl JournalWrite {
    fn push(&mut self, entry: JournalEntry) -> Result<()> {
        let parts = entry_keys(self.job, self.head.entries)
            .into_iter()
            .zip(entry.encode()?);
        self.appended.extend(parts.filter(|(_, value)| !value.is_empty()));
        self.head.entries += 1;
        Ok(())
    }

    /// Stores the new entries now if they are large, because a transaction keeps such keys in memory. They have no
    /// effect until the new head has committed.
    pub async fn write_ahead(&mut self, catalog: &Catalog) -> Result<()> {
        if self.appended.iter().map(|(_, value)| value.len()).sum::<usize>() >= AHEAD_BYTES {
            let mut txn = Transaction::begin(catalog.store(), TxnMode::Optimistic).await?;
            self.add_to(&mut txn)?;
            txn.commit(catalog.commit_options()?).await?;
        }
        Ok(())
    }

    fn add_to(&mut self, txn: &mut Transaction) -> Result<()> {
        for (key, value) in self.appended.drain(..) {
            txn.put(key, value, Check::None)?;
        }
        txn.require(self.stored.key.clone(), self.stored.value.clone());
        Ok(())
    }

    pub(crate) fn push_job(&mut self, step: JobStep) -> Result<()> {
        self.head.steps.push((self.head.entries, step.job));
        self.push(JournalEntry::Job(step))
    }

    pub(super) fn store_definition(&mut self, txn: &mut Transaction, table: &TableInfo) -> Result<()> {
        let (version, known) = (version_of(table), &mut self.head.definitions);
        if !known.contains(&version) {
            txn.put(definition_key(self.job, version), encode(table)?, Check::None)?;
            known.insert(0, version);
            known.truncate(KNOWN_DEFINITIONS);
        }
        Ok(())
    }

    /// Appends rows of `table` that `txn` changes.
    pub fn push_rows(
        &mut self,
        txn: &mut Transaction,
        table: &TableInfo,
        mut changes: RowChanges,
    ) -> Result<()> {
        self.store_definition(txn, table)?;
        self.head.note_checks(changes.checks_foreign_keys);
        changes.begins_transaction = !std::mem::replace(&mut self.has_rows, true);
        self.push(JournalEntry::Rows(changes))
    }

    /// Removes the last entry, which has been reverted.
    pub fn pop(&mut self, txn: &mut Transaction) -> Result<()> {
        let head = &mut self.head;
        head.entries = head
            .entries
            .checked_sub(1)
            .ok_or_else(|| DdlError::bug("a journal is empty"))?;
        head.steps.pop_if(|(number, _)| *number == head.entries);
        (head.reversing_job, head.reversed_statements) = (None, 0);
        for key in entry_keys(self.job, head.entries) {
            txn.delete(key, Check::None)?;
        }
        head.skip_gap();
        head.first_unchecked.take_if(|number| *number >= head.entries);
        Ok(())
    }

    /// Adds the new head to `txn`, and returns it.
    pub fn finish(mut self, txn: &mut Transaction) -> Result<JournalHead> {
        self.add_to(txn)?;
        txn.put(self.stored.key, encode(&self.head)?, Check::None)?;
        Ok(self.head)
    }
}

/// Implements `Ddl::steps_of`.
pub(crate) async fn journal_steps(store: &StoreRef, id: JobId) -> Result<(Vec<JobStep>, usize)> {
    let (head, mut steps) = (journal_head(store, id).await?, Vec::new());
    for (number, _) in head.iter().flat_map(|head| &head.value.steps) {
        if let JournalEntry::Job(step) = read_entry(store, id, *number).await? {
            steps.push(step);
        }
    }
    Ok((steps, head.map_or(0, |head| head.value.reversed_statements)))
}
