//! Keeps an undo that rewrites a foreign key's column from leaving child rows without a parent.
//!
//! Writers enforce a foreign key only on the published values, so the new values are validated in the publish
//! step. That step runs twice: once before it has its table lock, and once under the lock, which excludes every
//! statement that can change the relation. The first run finds most orphans without blocking anyone.

use ilmenite_alter::schema::SubJob;
use ilmenite_alter::{DdlError, Result};
use ilmenite_catalog::{ColumnId, TableId};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_error::code;
use ilmenite_store::{KeyRange, KvBatch};
use ilmenite_table::{OrphanRowFinder, stored_scan_options};

use super::step::Step;

impl Step<'_> {
    /// Fails if the job is an undo, and the definitions that the step has written leave an orphan.
    pub(super) async fn check_undo_leaves_no_orphan(&mut self) -> Result<()> {
        let target = self.job.undo_target.as_ref();
        if self.is_dry_run || !target.is_some_and(|target| target.checks_foreign_keys) {
            return Ok(());
        }
        let shadows = self
            .job
            .subjobs
            .iter()
            .filter(|subjob| subjob.shadow_of.is_some());
        let rewritten: Vec<ColumnId> = shadows.filter_map(SubJob::added_column).collect();
        let (_, table) = self.job_table().await?;
        let keys = &table.foreign_keys;
        let own = keys.own.iter().filter(|key| {
            let mut columns = key.columns_in(&table).into_iter().flatten();
            key.parent.is_some() && columns.any(|column| rewritten.contains(&column.id))
        });
        let children = keys.referred_by.iter();
        let children = children.filter(|key| key.columns.iter().any(|id| rewritten.contains(id)));
        let own = own.map(|key| (table.id, key.id));
        for (child, key) in Vec::from_iter(own.chain(children.map(|key| (key.child.table, key.foreign_key))))
        {
            self.check_children(child, key).await?;
        }
        Ok(())
    }

    async fn check_children(&mut self, child: TableId, key: i64) -> Result<()> {
        let Some((schema, child)) = self.names.find_by_id(self.txn, child).await? else {
            return Ok(());
        };
        let finder = OrphanRowFinder::for_table(&child, true)?;
        let Some((mut finder, key)) = finder.zip(child.foreign_keys.by_id(key)) else {
            return Ok(());
        };
        let parent = self.names.find_by_id(self.txn, key.parent_key().table).await?;
        let (store, ts) = (self.txn.store(), self.txn.start_ts());
        let mut batch = KvBatch::new();
        for id in child.physical_ids() {
            let (start, end) = record_range(id);
            let mut scan = store.scan(KeyRange::new(start, end), ts, stored_scan_options())?;
            while scan.next_batch(&mut batch).await? {
                let rows = batch
                    .iter()
                    .map(|(key, row)| Ok((decode_record_handle(key)?, row.to_vec().into())));
                let rows = rows.collect::<Result<Vec<_>>>()?;
                let mut orphans = finder.all(store, ts, &rows).await?;
                if let Some((_, parent)) = &parent {
                    orphans.extend(
                        finder
                            .first_in_own_collation((parent, key.id), store, ts, &rows)
                            .await?,
                    );
                }
                if let Some(orphan) = orphans.iter().find(|orphan| orphan.foreign_key == key.id) {
                    let error = DdlError::no_referenced_row(&schema.name.original, &child.name, key);
                    return Err(DdlError::Expression {
                        code: code::no_referenced_row,
                        message: format!(
                            "{error}; after the undo, '{}' would have no parent",
                            orphan.values
                        ),
                    });
                }
            }
        }
        Ok(())
    }
}
