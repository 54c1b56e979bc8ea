//! The stored position of a backfill.

use bytes::Bytes;
use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, Timestamp};
use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use crate::backfill_plan::BackfillPlan;
use crate::name_bindings::NameBindings;
use crate::refused;

/// The position of a backfill.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BackfillCursor {
    /// The table's id and its highest partition id.
    pub layout: (TableId, Option<TableId>),
    /// The partitions that the table has had since the start.
    #[serde(default)]
    pub partitions: Vec<TableId>,
    /// The table's `RowMoves::count` at the start.
    #[serde(default)]
    pub row_moves: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
    /// The meanings of the statement's names at the start.
    #[serde(default)]
    pub bindings: NameBindings,
    #[serde(flatten)]
    pub span: Span,
    /// The spans that follow, if branches have left several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_spans: Vec<Span>,
    /// The value of NOW() in all batches, in microseconds.
    pub now_micros: i64,
    pub scanned_rows: u64,
    /// The job's count of changed rows before the first batch.
    pub earlier_rows: u64,
    /// The first AUTO_INCREMENT value that a batch has generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_id: Option<u64>,
}

/// Consecutive keys that remain to be read, in the table or in the selection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Span {
    /// The remaining keys of the present partition. They end with its last row at the start, so that the backfill ends
    /// although rows arrive. With a selection, the range starts at its next item.
    pub rest: KeyRange,
    /// The end of the present partition's keys.
    pub partition_end: Bytes,
    /// The key before which the span ends, unless it includes all later keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Bytes>,
}

impl Span {
    /// Returns the part of `range` that precedes the limit, if there is one. An empty end is unbounded.
    pub(super) fn clip(&self, mut range: KeyRange) -> Option<KeyRange> {
        if let Some(limit) = &self.limit {
            if range.start >= *limit {
                return None;
            } else if range.contains(limit) {
                range.end = limit.clone();
            }
        }
        (!range.is_empty()).then_some(range)
    }

    /// Returns the unread keys of the present partition of a table, if there are any.
    pub(super) fn present_range(&self) -> Option<KeyRange> {
        self.clip(self.rest.clone())
            .filter(|_| self.rest.start < self.rest.end)
    }

    /// Returns the parts of `ranges` that follow the present partition.
    pub(super) fn later_ranges(&self, ranges: &[KeyRange]) -> impl Iterator<Item = KeyRange> {
        ranges.iter().filter_map(|range| {
            self.clip(KeyRange::new(
                range.start.clone().max(self.partition_end.clone()),
                range.end.clone(),
            ))
        })
    }

    /// Splits the span at ascending keys that it contains.
    pub(super) fn split(self, keys: impl Iterator<Item = Bytes>) -> Vec<Span> {
        let (mut spans, mut last) = (Vec::new(), self);
        for key in keys {
            spans.push(Span {
                limit: Some(key.clone()),
                ..last.clone()
            });
            last.partition_end = last.partition_end.max(key.clone());
            last.rest.start = key;
        }
        spans.push(last);
        spans
    }
}

/// The input that was stored in the journal before the first batch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Selection {
    pub snapshot: Timestamp,
    pub rows: u64,
    /// See `BackfillPlan::source_types`.
    pub types: Vec<FieldType>,
}

impl BackfillCursor {
    /// Returns the estimated number of rows that all batches read.
    pub(super) fn total_rows(&self, plan: &BackfillPlan) -> f64 {
        self.selection
            .as_ref()
            .map_or(plan.rows, |selection| selection.rows as f64)
    }

    /// Returns the completed share of the statement.
    pub(super) fn share(&self, plan: &BackfillPlan) -> f64 {
        self.scanned_rows as f64 / self.total_rows(plan).max(self.scanned_rows as f64 + 1.0)
    }

    /// Replaces the remaining spans.
    pub(super) fn set_spans(&mut self, mut spans: Vec<Span>) {
        match spans.is_empty() {
            true => self.span.limit = Some(Bytes::new()),
            false => self.span = spans.remove(0),
        }
        self.later_spans = spans;
    }

    /// Fails if a later `plan` of the statement would not continue the same change.
    pub(super) fn adopt(&mut self, plan: &BackfillPlan) -> Result<()> {
        self.follow(&plan.table)?;
        if let Some(name) = self.bindings.changed_name(&plan.bindings) {
            return Err(cannot_continue(format_args!(
                "another statement has replaced {name}"
            )));
        }
        if self
            .selection
            .as_ref()
            .is_some_and(|selection| selection.types != plan.source_types)
        {
            return Err(cannot_continue("the columns that it reads have changed"));
        }
        Ok(())
    }

    /// Fails if a schema change may have given the table's rows other keys. Adding or dropping partitions does not.
    fn follow(&mut self, table: &TableInfo) -> Result<()> {
        let ids = Vec::from_iter(table.physical_ids());
        let has_new = ids.iter().max() > self.layout.1.as_ref();
        let has_lost = self.partitions.is_empty() || !self.partitions.iter().all(|id| ids.contains(id));
        let has_exchanged = !self.partitions.is_empty() && !ids.iter().all(|id| self.partitions.contains(id));
        if table.id != self.layout.0 || (has_lost && (has_new || has_exchanged)) {
            return Err(cannot_continue(format_args!(
                "another statement has replaced or repartitioned {}",
                table.name
            )));
        }
        (self.layout.1, self.partitions) = (ids.iter().max().copied(), ids);
        Ok(())
    }
}

pub(super) fn cannot_continue(reason: impl std::fmt::Display) -> Error {
    refused(format!("the backfill cannot continue, because {reason}"))
}
