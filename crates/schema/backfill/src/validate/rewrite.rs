//! Rewrites existing rows to add the stored columns that they lack.
//!
//! Rewritten rows are ingested *at the timestamp of the snapshot from which they were read*. Any later write
//! has a newer MVCC version and already contains the new columns. Ingesting the same rows again changes
//! nothing. Garbage collection is held at the snapshot, so a row that was deleted since cannot reappear. The
//! `finish` task then verifies the new values at a fresh snapshot.

use async_trait::async_trait;
use ilmenite_alter::Result;
use ilmenite_store::KvBatch;
use ilmenite_table::RowExtender;
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};
use crate::meta::BuildMeta;

pub(super) struct RowRewriter {
    extension: RowExtender,
    /// The rewritten form of the rows in the last batch that changed.
    pub written: KvBatch,
    longer: Vec<u8>,
}

impl RowRewriter {
    /// Returns `None` if the rows need no new columns.
    pub(super) fn new(meta: &BuildMeta) -> Result<Option<Self>> {
        let extension = RowExtender::for_new_columns(&meta.table)?;
        Ok(
            (!extension.is_empty() && !meta.only_foreign_keys).then(|| RowRewriter {
                extension,
                written: KvBatch::new(),
                longer: Vec::new(),
            }),
        )
    }

    /// Replaces the changed rows in `rows`, the last checked batch, with their rewritten form.
    pub(super) fn put_into(&mut self, rows: &mut KvBatch) {
        if self.written.len() == rows.len() {
            std::mem::swap(&mut self.written, rows);
            return;
        }
        if self.written.is_empty() {
            return;
        }
        let mut all = KvBatch::with_capacity(rows.len(), rows.bytes() + self.written.bytes());
        let mut written = self.written.iter().peekable();
        for (key, row) in rows.iter() {
            let longer = written.next_if(|(of, _)| *of == key);
            all.push(key, longer.map_or(row, |(_, longer)| longer));
        }
        *rows = all;
    }
}

#[async_trait]
impl RowCheck for RowRewriter {
    async fn check(&mut self, rows: &StoredRowBatch, first: u64) -> Result<Option<Violation>, TaskError> {
        self.written.clear();
        for at in 0..rows.len() {
            ilmenite_base::background::yield_periodically(at);
            self.extension.set_row_number(first + at as u64);
            let row = rows.row(at);
            match self
                .extension
                .extend_shared(&row, rows.handle(at)?, &mut self.longer)
            {
                Ok(longer) if longer == row => {}
                Ok(longer) => self.written.push(rows.key(at), longer),
                Err(error) => {
                    return Violation::of_expression(at, error, self.extension.failed_column()).map(Some);
                }
            }
        }
        Ok(None)
    }
}
