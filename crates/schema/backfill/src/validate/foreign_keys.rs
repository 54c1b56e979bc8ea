//! Validates new foreign keys by checking that every referenced parent row exists.
//!
//! Both tables have enforced the foreign key since before the snapshot, so a parent row that is referenced at
//! the snapshot cannot disappear afterwards.

use ilmenite_alter::DdlError;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_table::OrphanRowFinder;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};
use crate::Backfill;
use crate::meta::BuildMeta;

pub(super) struct ForeignKeysCheck {
    orphans: OrphanRowFinder,
    store: StoreRef,
    snapshot: Timestamp,
    table: ilmenite_catalog::TableInfo,
    /// The name of the database that contains the table, for error messages.
    schema: String,
}

impl ForeignKeysCheck {
    pub(super) fn new(orphans: OrphanRowFinder, engine: &Backfill, meta: &BuildMeta) -> Self {
        let view = engine.catalog().view();
        let import_schema = meta.import.as_ref().map(|import| &import.table.schema);
        let schema = import_schema.or(view.schema_of(meta.table.id).map(|schema| &schema.name));
        ForeignKeysCheck {
            orphans,
            store: engine.store().clone(),
            snapshot: meta.snapshot,
            table: meta.table.clone(),
            schema: schema.map_or_else(String::new, |schema| schema.original.clone()),
        }
    }
}

#[boxed_async]
impl RowCheck for ForeignKeysCheck {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        _first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let stored = rows.with_handles()?;
        let orphan = self.orphans.first(&self.store, self.snapshot, &stored).await;
        let Some(orphan) = orphan.map_err(DdlError::from)? else {
            return Ok(None);
        };
        let key = self.table.foreign_keys.by_id(orphan.foreign_key);
        let key = key.ok_or_else(|| {
            DdlError::bug(
                "a row violates a new foreign key, but that key was not found in the table definition",
            )
        })?;
        Ok(Some(Violation {
            at: orphan.row,
            error: DdlError::no_referenced_row(&self.schema, &self.table.name, key),
            rule: key.name.original.clone(),
            values: orphan.values,
        }))
    }
}
