//! Resolves unique key conflicts in an import by deciding which rows to skip.
//!
//! Conflicts are known only after all rows have been read, and there can be any number of them, so they are
//! also found by an external sort:
//!
//! 1. *read-keys* assigns each row a [`InputRowPosition`], its position in the whole input, and saves the row
//!    in a run under that position. The row's unique keys are sorted separately, each with the position as
//!    its value. *merge-keys* is an ordinary merge-sort.
//! 2. *collect-conflicts* reads the unique keys in order. Among the rows that share a key, the first or the
//!    last wins, and the others are marked as losers. The marks are sorted by position.
//! 3. *read-index* merges the rows saved by one read-keys subtask with the marks, which sort directly before
//!    their rows, and continues with the rows that did not lose.
//!
//! REPLACE deletes a row as soon as a later row has any of its keys, even if the later row is itself
//! replaced, so this algorithm matches REPLACE exactly. IGNORE skips a row only if it conflicts with a row
//! that is *kept*. The result is the same unless a row wins one key and loses another, and that case is
//! rejected with an error. In capture mode no row wins, and read-index ignores the marks on rows that the
//! table already had.

use ilmenite_alter::{DdlError, OnDuplicate};
use ilmenite_error::Error;
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::{
    Cascade, DuplicatePolicy, Merge, MergeMemory, MergeOptions, RunSet, RunSetBuilder, RunShape, RunSorter,
    SortedRun, SorterOptions,
};
use ilmenite_store::{KeyRange, KvBatch};
use ilmenite_task::{GatherInput, SubtaskContext, TaskError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Backfill;
use super::conflicts_table::ConflictRowEncoder;
use super::inputs::{SubtaskPages, load_runs, parse_output};
use super::meta::{
    BackfillRowSource, BuildMeta, INGEST_STEP, MergeMeta, READ_STEP, ReadMeta, ReadOutput, SAVED_ROWS,
    SavedRows, SubtaskRange, parse, sort_error, to_value,
};
use super::plan::{PlanPage, parse_cursor};
use super::range_merge::{MergePosition, MergePurpose, RangeMerge, with_retry_reporting};
use super::sizing::{BATCH_BYTES, merge_budget_bytes};

/// The number of read-index subtasks in one page of the plan. Each has the warnings of its part of the input.
const PAGE_SUBTASKS: usize = 256;

/// A row's position in the import's input: the ordinal of the subtask that read the row, followed by the
/// number of rows that the subtask had read before. Both are big-endian.
pub(super) type InputRowPosition = [u8; POSITION_BYTES];
const POSITION_BYTES: usize = 12;

/// The tag bytes used in sorted runs while an import resolves duplicate keys, in sort order. A key consists
/// of a row's position in the input and a tag, which says whether the entry marks the row as winner or loser
/// of a conflict, or holds the row itself. `ROW_TAG` is followed by the row's record key.
const WINNER_TAG: u8 = 0;
const LOSER_TAG: u8 = 1;
const ROW_TAG: u8 = 2;

pub(super) fn input_row_position(ordinal: u32, row: u64) -> InputRowPosition {
    let mut position = [0; POSITION_BYTES];
    position[..4].copy_from_slice(&ordinal.to_be_bytes());
    position[4..].copy_from_slice(&row.to_be_bytes());
    position
}

/// Replaces the contents of `key` with the sort key under which an imported row is saved in a sorted run. The
/// key starts with the row's position in the input.
pub(super) fn row_key(position: &InputRowPosition, record: &[u8], key: &mut Vec<u8>) {
    key.clear();
    key.extend(position.iter().chain(&[ROW_TAG]).chain(record));
}

fn position_range(ordinal: u32) -> KeyRange {
    KeyRange::prefix(&ordinal.to_be_bytes())
}

fn damaged() -> TaskError {
    DdlError::bug("an entry in a sorted run has no valid row position").into()
}

/// Runs a collect-conflicts subtask, which finds the imported rows that share a key in one range of the
/// unique keys. The output lists the sorted runs that mark these rows as winners or losers.
pub(super) async fn collect(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
) -> Result<Value, TaskError> {
    let part: MergeMeta = parse(&context.subtask.meta)?;
    let storage = with_retry_reporting(engine.storage(meta).await?, context);
    // The merge of the unique keys and the sort of the winner and loser marks share the memory. The sorter
    // gets at least its own minimum, even if that exceeds the budget.
    let read_bytes = collect_read_bytes(engine.slot_budget_bytes());
    let marks_bytes = read_bytes.max(RunSorter::min_budget_bytes(&storage));
    let purpose = MergePurpose::Entries {
        read_bytes,
        total_bytes: (read_bytes + marks_bytes) as u64,
    };
    let keys = RangeMerge::open(
        engine,
        context,
        meta,
        &storage,
        &part,
        purpose,
        MergePosition::default(),
    );
    let mut keys = keys.await?;
    let prefix = engine.run_prefix(context);
    let options = SorterOptions {
        budget_bytes: marks_bytes,
        prefix: prefix.clone(),
        duplicates: DuplicatePolicy::Allow,
        in_memory_allowed: false,
    };
    let mut arbiter = ConflictArbiter {
        rule: duplicate_rule(meta),
        marks: RunSorter::new(&storage, options, &context.cancel).map_err(sort_error)?,
        key: Vec::new(),
        winner: InputRowPosition::default(),
        is_contested: false,
    };
    let mut batch = KvBatch::new();
    while keys.next_batch(&mut batch).await? {
        for (key, position) in batch.iter() {
            arbiter
                .add_entry(key, position.try_into().map_err(|_| damaged())?)
                .await?;
        }
    }
    arbiter.end_key().await?;
    match arbiter.marks.finish().await.map_err(sort_error)?.run {
        SortedRun::Stored(runs) => {
            let mut marks = RunSetBuilder::default();
            marks.add(runs);
            let marks = marks.store(&storage, &prefix, 0, &context.cancel).await;
            Ok(to_value(&marks.map_err(sort_error)?)?)
        }
        SortedRun::InMemory(_) => Err(DdlError::bug(
            "the import's list of rows with duplicate keys stayed in memory instead of being written to \
             sorted runs",
        )
        .into()),
    }
}

fn duplicate_rule(meta: &BuildMeta) -> OnDuplicate {
    let import = meta.import.as_ref();
    import.map(|import| import.on_duplicate).unwrap_or_default()
}

/// Returns the part of a collect-conflicts subtask's memory that reads the runs of unique keys.
pub(crate) fn collect_read_bytes(slot_bytes: u64) -> usize {
    merge_budget_bytes(slot_bytes) / 2
}

/// Chooses the winner among the rows that share a unique key, and marks the losers. Rows with the same key
/// arrive in arbitrary order.
struct ConflictArbiter {
    rule: OnDuplicate,
    marks: RunSorter,
    key: Vec<u8>,
    winner: InputRowPosition,
    is_contested: bool,
}

impl ConflictArbiter {
    async fn add_entry(&mut self, key: &[u8], position: InputRowPosition) -> Result<(), TaskError> {
        if key != self.key {
            self.end_key().await?;
            key.clone_into(&mut self.key);
            self.winner = position;
        } else if position != self.winner {
            let wins = (position > self.winner) == (self.rule == OnDuplicate::Replace);
            let loser = if wins {
                std::mem::replace(&mut self.winner, position)
            } else {
                position
            };
            self.is_contested = true;
            self.mark(loser, LOSER_TAG).await?;
        }
        Ok(())
    }

    async fn end_key(&mut self) -> Result<(), TaskError> {
        match (std::mem::take(&mut self.is_contested), self.rule) {
            (true, OnDuplicate::Ignore) => self.mark(self.winner, WINNER_TAG).await,
            (true, OnDuplicate::Capture) => self.mark(self.winner, LOSER_TAG).await,
            _ => Ok(()),
        }
    }

    async fn mark(&mut self, position: InputRowPosition, mark: u8) -> Result<(), TaskError> {
        let mut key = [mark; POSITION_BYTES + 1];
        key[..POSITION_BYTES].copy_from_slice(&position);
        self.marks.add(&key, &[]).await.map_err(sort_error)
    }
}

/// The position in planning the read-index step of an import that resolves duplicate keys.
#[derive(Serialize, Deserialize)]
struct SavedRowsCursor {
    /// The read-keys subtasks that have no read-index subtask yet.
    reads: SubtaskRange,
    marks: Option<SubtaskRange>,
}

/// Plans the read-index step of an import that resolves duplicate keys. Each subtask reads back the rows that
/// the subtask with the same ordinal saved in the earlier read-keys step.
pub(super) async fn plan_reading(input: &GatherInput<'_>) -> Result<PlanPage, TaskError> {
    let SavedRowsCursor { reads, marks } = match parse_cursor(input)? {
        Some(cursor) => cursor,
        None => SavedRowsCursor {
            reads: SubtaskRange::for_step(input.task, READ_STEP),
            marks: subtasks_with_marks(input).await?,
        },
    };
    let (mut reads, mut subtasks) = (SubtaskPages::new(input.subtasks, reads), Vec::new());
    while subtasks.len() < PAGE_SUBTASKS
        && let Some(read) = reads.next_output::<ReadOutput>().await?
    {
        let saved = read
            .indexes
            .into_iter()
            .find(|index| index.index_id == SAVED_ROWS);
        let runs = saved.map(|index| index.runs).unwrap_or_default();
        let (rows, bytes) = (runs.summary().entries, runs.summary().bytes);
        let saved_rows = SavedRows {
            runs,
            marks: marks.clone(),
            bytes,
            is_new: read.rows > 0,
            diagnostics: read.diagnostics,
        };
        subtasks.push(to_value(&ReadMeta::from_source(
            BackfillRowSource::AsRead(Box::new(saved_rows)),
            rows,
        ))?);
    }
    let conflicts = if marks.is_some() { "with" } else { "without" };
    let reason = format!("{} input parts {conflicts} conflicts", subtasks.len());
    let reads = reads.remaining();
    let next = (!reads.ordinals.is_empty()).then_some(SavedRowsCursor { reads, marks });
    PlanPage::new(subtasks, reason, next)
}

/// Returns the collect-conflicts subtasks from the first that found a conflict to the last.
async fn subtasks_with_marks(input: &GatherInput<'_>) -> Result<Option<SubtaskRange>, TaskError> {
    let mut collects = SubtaskPages::new(input.subtasks, SubtaskRange::for_step(input.task, INGEST_STEP));
    let mut ordinals = None;
    while let Some(collect) = collects.next().await? {
        if !parse_output::<RunSet>(&collect)?.is_empty() {
            ordinals.get_or_insert(collect.ordinal..0).end = collect.ordinal + 1;
        }
    }
    Ok(ordinals.map(|ordinals| SubtaskRange {
        step: INGEST_STEP,
        ordinals,
    }))
}

/// A reader of the imported rows that one read-keys subtask saved. It skips the rows that lost a duplicate
/// key conflict to another row.
pub(super) struct SurvivingRowReader<'a> {
    meta: &'a BuildMeta,
    merge: Merge,
    batch: KvBatch,
    /// Whether the next row has been marked as the winner (`has_won`) or the loser (`has_lost`) of a
    /// duplicate key conflict.
    has_won: bool,
    has_lost: bool,
    /// Whether rows are kept even if they are marked as losers of a duplicate key conflict. This applies to
    /// the table's existing rows with `on_duplicate_key = 'capture'`.
    keeps_all: bool,
    conflict_encoder: Option<ConflictRowEncoder>,
    /// The rows of the last batch that were rejected as duplicates, encoded for the table that captures such
    /// rows.
    pub captured: KvBatch,
    pub skipped_rows: u64,
}

impl<'a> SurvivingRowReader<'a> {
    /// Opens the reader with `budget_bytes` of memory. If there are too many runs for that, they are first
    /// merged with all of the subtask's memory, so its sorters must still be empty.
    pub(super) async fn open(
        engine: &Backfill,
        storage: &ObjectStorage,
        context: &SubtaskContext,
        meta: &'a BuildMeta,
        saved_rows: &SavedRows,
        budget_bytes: usize,
    ) -> Result<Self, TaskError> {
        let positions = position_range(context.subtask.ordinal);
        let runs = load_runs(
            context,
            storage,
            &saved_rows.runs,
            saved_rows.marks.as_ref(),
            SAVED_ROWS,
            &positions,
        )
        .await?;
        let cascade = Cascade {
            storage,
            prefix: format!("{}/cascade", engine.run_prefix(context)),
            memory: MergeMemory::new(
                engine.slot_budget_bytes() as usize,
                storage,
                RunShape::from_runs(&runs),
            ),
            range: positions,
            cancel: &context.cancel,
        };
        let options = MergeOptions {
            budget_bytes,
            batch_bytes: BATCH_BYTES,
            duplicates: DuplicatePolicy::Allow,
        };
        let merge = cascade.open(runs, &options, || {}).await;
        let conflict_encoder = match &meta.import {
            Some(import) => ConflictRowEncoder::new(import, &meta.table, context.subtask.ordinal)?,
            None => None,
        };
        Ok(SurvivingRowReader {
            meta,
            merge: merge.map_err(sort_error)?,
            batch: KvBatch::new(),
            has_won: false,
            has_lost: false,
            keeps_all: conflict_encoder.is_some() && !saved_rows.is_new,
            conflict_encoder,
            captured: KvBatch::new(),
            skipped_rows: 0,
        })
    }

    /// Replaces the contents of `rows` with the next batch, keyed by record key. The batch may be empty.
    /// Returns `false` at the end of the input.
    pub(super) async fn next_batch(&mut self, rows: &mut KvBatch) -> Result<bool, TaskError> {
        rows.clear();
        self.captured.clear();
        let has_more = self.merge.next_batch(&mut self.batch).await.map_err(sort_error)?;
        for (key, row) in self.batch.iter() {
            match key.get(POSITION_BYTES..).ok_or_else(damaged)? {
                [WINNER_TAG] => self.has_won = true,
                [LOSER_TAG] => self.has_lost = !self.keeps_all,
                [ROW_TAG, record @ ..] => match [&mut self.has_won, &mut self.has_lost].map(std::mem::take) {
                    [_, false] => rows.push(record, row),
                    [false, true] => {
                        self.skipped_rows += 1;
                        if let Some(conflict_encoder) = &mut self.conflict_encoder {
                            conflict_encoder.add(record, row, &mut self.captured)?;
                        }
                    }
                    [true, true] => {
                        let chained = Error::import_conflicts_chained(&self.meta.table.name);
                        return Err(DdlError::from(chained).into());
                    }
                },
                _ => return Err(damaged()),
            }
        }
        Ok(has_more)
    }
}
