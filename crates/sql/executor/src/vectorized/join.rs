//! Vectorized hash join. The right side is built into a hash table, and batches of left rows probe it.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::vectorized::{Batch, KeyTable, NO_KEY, rows_where};
use ilmenite_expr::{Comparer, EvalContext, Expr};
use ilmenite_plan::{Join, JoinKind, Slot};
use ilmenite_types::Column;
use ilmenite_types::column::{ChunkRowIndex, NO_ROW};

use super::column_pruning::NeededSlots;
use super::scan::all;
use crate::runtime::{MemoryGuard, Runtime};

/// The approximate number of row pairs in one output batch.
const PAIRS: usize = 4096;

/// Describes how a left row and its candidate right rows are combined into output rows.
pub(super) struct JoinOutputSpec {
    kind: JoinKind,
    /// The residual conditions, evaluated on the joined row.
    conditions: Vec<Expr>,
    needed: NeededSlots,
    right_slots: Vec<Slot>,
}

impl JoinOutputSpec {
    /// Creates the specification for `join`. `conditions` are added to the join's own conditions.
    pub(super) fn new(join: &Join, conditions: Vec<Expr>, needed: NeededSlots) -> JoinOutputSpec {
        JoinOutputSpec {
            kind: join.kind,
            conditions: [&join.conditions[..], &conditions[..]].concat(),
            needed,
            right_slots: join.right_slots.clone(),
        }
    }
}

/// The right rows of a join, in numbered groups. A hash join has one group for each distinct join key, and an
/// index join has one for each left row.
#[derive(Default)]
pub(super) struct JoinMatches {
    /// The offset in `rows` at which each group of right rows begins, followed by the total number of rows.
    starts: Vec<u32>,
    rows: Vec<ChunkRowIndex>,
    pieces: Vec<Batch>,
}

impl JoinMatches {
    /// Groups the right rows in `numbered` by their group numbers, which must be below `count`. Rows in the
    /// same group keep their order.
    pub(super) fn new(count: usize, numbered: &[(u32, ChunkRowIndex)], pieces: Vec<Batch>) -> JoinMatches {
        // Order the rows by group number with a counting sort.
        let mut starts = vec![0; count + 1];
        numbered
            .iter()
            .for_each(|(number, _)| starts[*number as usize + 1] += 1);
        for at in 1..starts.len() {
            starts[at] += starts[at - 1];
        }
        let mut next = starts.clone();
        let mut rows = vec![NO_ROW; numbered.len()];
        for (number, place) in numbered {
            let at = &mut next[*number as usize];
            rows[*at as usize] = *place;
            *at += 1;
        }
        JoinMatches { starts, rows, pieces }
    }

    pub(super) fn of(&self, number: u32) -> &[ChunkRowIndex] {
        if number == NO_KEY {
            return &[];
        }
        let number = number as usize;
        &self.rows[self.starts[number] as usize..self.starts[number + 1] as usize]
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the memory usage in bytes, excluding the row data in `pieces`.
    fn memory_bytes(&self) -> usize {
        self.starts.len() * 4 + self.rows.len() * 8
    }
}

pub(super) struct HashStep {
    keys: Vec<Expr>,
    pub table: Arc<KeyTable>,
    matches: JoinMatches,
    joining: JoinOutputSpec,
    _memory: MemoryGuard,
}

/// Creates an empty hash table for the equi-join keys.
pub(super) fn key_table(keys: &[(Expr, Expr, Comparer)]) -> KeyTable {
    let ints = |(left, right, _): &(Expr, Expr, Comparer)| {
        left.field_type().is_signed_integer() && right.field_type().is_signed_integer()
    };
    let comparers = keys.iter().map(|(.., comparer)| comparer.clone()).collect();
    KeyTable::new(comparers, keys.iter().all(ints))
}

/// Adds the join keys of a batch to `table`, which numbers the distinct keys. Returns the number of each
/// row's key.
pub(super) fn add_keys<'e>(
    table: &mut KeyTable,
    keys: impl Iterator<Item = &'e Expr>,
    piece: &Batch,
    eval: &EvalContext,
) -> Result<Vec<u32>> {
    let rows = all(piece.rows);
    let columns = keys.map(|key| key.exact_column(piece, &rows, eval));
    let columns: Vec<Arc<Column>> = columns.collect::<Result<_>>()?;
    let columns: Vec<&Column> = columns.iter().map(|column| &**column).collect();
    table.add(&columns, piece.rows, eval)
}

impl HashStep {
    pub(super) fn new(
        joining: JoinOutputSpec,
        keys: &[(Expr, Expr, Comparer)],
        pieces: Vec<Batch>,
        mut memory: MemoryGuard,
        rt: &Runtime<'_>,
    ) -> Result<HashStep> {
        let mut table = key_table(keys);
        let mut numbered: Vec<(u32, ChunkRowIndex)> = Vec::new();
        for (nth, piece) in pieces.iter().enumerate() {
            let numbers = add_keys(
                &mut table,
                keys.iter().map(|(_, right, _)| right),
                piece,
                &rt.eval,
            )?;
            let places = (0..piece.rows as u32).map(|row| (nth as u32, row));
            numbered.extend(numbers.into_iter().zip(places));
        }
        let matches = JoinMatches::new(table.len(), &numbered, pieces);
        memory.grow((table.memory_bytes() + matches.memory_bytes()) as u64)?;
        Ok(HashStep {
            keys: keys.iter().map(|(left, ..)| left.clone()).collect(),
            table: Arc::new(table),
            matches,
            joining,
            _memory: memory,
        })
    }

    /// Returns whether the join's output is empty regardless of the left input.
    pub(super) fn gives_nothing(&self) -> bool {
        self.matches.rows.is_empty() && !self.joining.kind.gives_left(false)
    }

    pub(super) fn probe(&self, batch: Batch, eval: &EvalContext) -> Result<Probe<'_>> {
        let rows = all(batch.rows);
        let columns = self.keys.iter().map(|key| key.exact_column(&batch, &rows, eval));
        let columns: Vec<Arc<Column>> = columns.collect::<Result<_>>()?;
        let columns: Vec<&Column> = columns.iter().map(|column| &**column).collect();
        let numbers = self.table.find(&columns, batch.rows, eval)?;
        Ok(Probe::new(&self.joining, &self.matches, batch, numbers))
    }
}

impl JoinOutputSpec {
    fn joined(&self, left: &Batch, lefts: &[u32], rights: &[ChunkRowIndex], pieces: &[Batch]) -> Batch {
        let mut joined = Batch::new(lefts.len(), left.columns.len());
        for (slot, column) in joined.columns.iter_mut().enumerate() {
            if !self.needed.has(slot) {
                continue;
            }
            if self.right_slots.contains(&slot) {
                *column = gathered(pieces, slot, rights);
            } else {
                let of_left = left.columns[slot].as_ref();
                *column = of_left.map(|column| Arc::new(column.take(lefts)));
            }
        }
        joined
    }
}

/// Gathers the values of one column from rows that are spread over several batches.
pub(super) fn gathered(pieces: &[Batch], slot: Slot, places: &[ChunkRowIndex]) -> Option<Arc<Column>> {
    let pieces: Option<Vec<&Column>> = pieces
        .iter()
        .map(|piece| piece.columns[slot].as_deref())
        .collect();
    pieces.map(|pieces| Arc::new(Column::gather(&pieces, places)))
}

/// The progress of joining one batch of left rows.
pub(super) struct Probe<'s> {
    joining: &'s JoinOutputSpec,
    matches: &'s JoinMatches,
    batch: Batch,
    numbers: Vec<u32>,
    /// The index of the current left row. `nth` counts the right rows tried for it so far, and `matched` is
    /// whether any of them satisfied the join conditions.
    row: usize,
    nth: usize,
    matched: bool,
}

impl<'s> Probe<'s> {
    /// Starts joining a batch of left rows. For each left row, `numbers` identifies the group of candidate
    /// right rows in `matches`.
    pub(super) fn new(
        joining: &'s JoinOutputSpec,
        matches: &'s JoinMatches,
        batch: Batch,
        numbers: Vec<u32>,
    ) -> Probe<'s> {
        Probe {
            joining,
            matches,
            batch,
            numbers,
            row: 0,
            nth: 0,
            matched: false,
        }
    }

    /// Returns the next batch of joined rows in left input order, or `None` at the end.
    pub(super) fn next(&mut self, eval: &EvalContext) -> Result<Option<Batch>> {
        if self.row == self.batch.rows {
            return Ok(None);
        }
        let (joining, all_matches) = (self.joining, self.matches);
        if !joining.kind.gives_pairs() && joining.conditions.is_empty() {
            let numbers = self.numbers.iter().enumerate();
            let kept =
                numbers.filter(|(_, number)| joining.kind.gives_left(!all_matches.of(**number).is_empty()));
            let kept: Vec<u32> = kept.map(|(row, _)| row as u32).collect();
            self.row = self.batch.rows;
            return Ok(Some(self.batch.take(&kept)));
        }
        let (first, matched_before) = (self.row, self.matched);
        let (mut lefts, mut rights) = (Vec::with_capacity(PAIRS), Vec::with_capacity(PAIRS));
        while self.row < self.batch.rows && lefts.len() < PAIRS {
            let matches = &all_matches.of(self.numbers[self.row])[self.nth..];
            let taken = matches.len().min(PAIRS - lefts.len());
            lefts.resize(lefts.len() + taken, self.row as u32);
            rights.extend_from_slice(&matches[..taken]);
            if taken < matches.len() {
                self.nth += taken;
                break;
            }
            if matches.is_empty()
                && self.nth == 0
                && joining.kind == JoinKind::Left
                && joining.conditions.is_empty()
            {
                lefts.push(self.row as u32);
                rights.push(NO_ROW);
            }
            self.row += 1;
            self.nth = 0;
        }
        let joined = joining.joined(&self.batch, &lefts, &rights, &all_matches.pieces);
        if joining.conditions.is_empty() {
            return Ok(Some(joined));
        }
        let kept = rows_where(&joining.conditions, &joined, all(joined.rows), eval)?;
        if joining.kind == JoinKind::Inner {
            return Ok(Some(joined.take(&kept)));
        }
        // Left rows that are emitted without a right row must keep their position in the left input order.
        let mut pairs = kept
            .iter()
            .map(|at| (lefts[*at as usize], rights[*at as usize]))
            .peekable();
        let (mut all_lefts, mut all_rights) = (Vec::new(), Vec::new());
        self.matched = matched_before;
        for row in first..self.batch.rows.min(self.row + 1) {
            while let Some((left, right)) = pairs.next_if(|(left, _)| *left as usize == row) {
                self.matched = true;
                if joining.kind.gives_pairs() {
                    all_lefts.push(left);
                    all_rights.push(right);
                }
            }
            if row < self.row {
                if joining.kind.gives_left(self.matched) {
                    all_lefts.push(row as u32);
                    all_rights.push(NO_ROW);
                }
                self.matched = false;
            }
        }
        Ok(Some(joining.joined(
            &self.batch,
            &all_lefts,
            &all_rights,
            &all_matches.pieces,
        )))
    }
}
