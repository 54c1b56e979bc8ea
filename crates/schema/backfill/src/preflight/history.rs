//! Records how the earlier statements of a script would have transformed the stored rows.
//!
//! Rows are tracked by the id of the table or partition that holds them. A statement that only changes a
//! definition therefore needs no record, and neither does one that creates, truncates or drops a table or
//! partition: a new id has no rows at the snapshot, and a dropped id is never asked for again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ilmenite_alter::{DdlError, Result};
use ilmenite_catalog::{SchemaView, TableId, TableRef};

use super::stage::{Pipeline, Stage};
use super::transform::RowStep;

/// A table under the name and definition with which its rows are stored.
pub(super) struct SourceTable {
    pub schema: String,
    pub table: TableRef,
}

pub(super) struct RowHistory {
    /// The real schema at the snapshot.
    pub stored_schema: Arc<SchemaView>,
    steps: Vec<RowStep>,
    sources: BTreeMap<TableId, SourceTable>,
}

impl RowHistory {
    pub(super) fn new(stored_schema: Arc<SchemaView>) -> Self {
        RowHistory {
            stored_schema,
            steps: Vec::new(),
            sources: BTreeMap::new(),
        }
    }

    /// Records the table as the source of its rows, unless they come from another table. Call this before a
    /// statement reads or moves the rows. A table that the script creates or recovers is only in `view`.
    pub(super) fn register(&mut self, view: &SchemaView, id: TableId) {
        for view in [&*self.stored_schema, view] {
            let Some((schema, table)) = view.schema_of(id).zip(view.table_by_id(id)) else {
                continue;
            };
            for id in table.physical_ids() {
                self.sources.entry(id).or_insert_with(|| SourceTable {
                    schema: schema.name.original.clone(),
                    table: table.clone(),
                });
            }
        }
    }

    pub(super) fn source(&self, id: TableId) -> Result<&SourceTable> {
        let unknown = || DdlError::bug(format!("the rows stored under id {id} belong to no known table"));
        self.sources.get(&id).ok_or_else(unknown)
    }

    pub(super) fn extend(&mut self, steps: Vec<RowStep>) {
        self.steps.extend(steps);
    }

    /// Returns a pipeline that produces the rows that these tables or partitions would have now. It has no
    /// stages if the rows are still as they are stored.
    pub(super) fn replay(&self, ids: impl IntoIterator<Item = TableId>) -> Pipeline {
        let wanted: BTreeSet<TableId> = ids.into_iter().collect();
        let (mut sources, mut stages) = (wanted.clone(), Vec::new());
        for step in self.steps.iter().rev() {
            if step.trace_back(&mut sources) {
                stages.push(Stage::Transform(step.clone()));
            }
        }
        stages.reverse();
        if !stages.is_empty() {
            stages.push(Stage::Keep(wanted));
        }
        Pipeline {
            sources: sources.into_iter().collect(),
            stages,
        }
    }
}
