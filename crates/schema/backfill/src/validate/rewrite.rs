//! Rewrites existing rows to add the stored columns that they lack, and to remove their expired values.
//!
//! Rewritten rows are ingested *at the timestamp of the snapshot from which they were read*. Any later write
//! has a newer MVCC version and already contains the new columns. Ingesting the same rows again changes
//! nothing. Garbage collection is held at the snapshot, so a row that was deleted since cannot reappear. The
//! `finish` task then verifies the new values at a fresh snapshot.

use ilmenite_alter::{DdlError, Result};
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::KvBatch;
use ilmenite_table::{ExpiredValueFilter, RowExtender};
use ilmenite_task::TaskError;

use super::{RowCheck, StoredRowBatch, Violation};
use crate::meta::BuildMeta;

pub(super) struct RowRewriter {
    extender: RowExtender,
    expired: Option<ExpiredValueFilter>,
    /// The rewritten form of the rows in the last batch that changed.
    pub written: KvBatch,
    extended: Vec<u8>,
}

impl RowRewriter {
    /// Returns `None` if the rows need no change.
    pub(super) fn new(meta: &BuildMeta) -> Result<Option<Self>> {
        let extender = RowExtender::for_new_columns(&meta.table)?;
        let expired = ExpiredValueFilter::for_rewrite(&meta.table);
        let changes_rows = !extender.is_empty() || expired.is_some();
        Ok((changes_rows && !meta.only_foreign_keys).then(|| RowRewriter {
            extender,
            expired,
            written: KvBatch::new(),
            extended: Vec::new(),
        }))
    }

    /// Replaces the changed rows in `rows`, the last checked batch, with their rewritten form.
    pub(super) fn replace_changed_rows(&mut self, rows: &mut KvBatch) {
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
            let extended = written.next_if(|(written_key, _)| *written_key == key);
            all.push(key, extended.map_or(row, |(_, extended)| extended));
        }
        *rows = all;
    }
}

#[boxed_async]
impl RowCheck for RowRewriter {
    async fn check(
        &mut self,
        rows: &StoredRowBatch,
        first_row_number: u64,
    ) -> Result<Option<Violation>, TaskError> {
        let RowRewriter {
            extender,
            expired,
            written,
            extended,
        } = self;
        written.clear();
        let mut take = |at: usize, row: &[u8]| {
            let new = expired.as_mut().map_or(row, |expired| expired.filter(row));
            if new != rows.value(at) {
                written.push(rows.key(at), new);
            }
        };
        let (stored, mut start) = (rows.to_stored_rows(), 0);
        while let Some(suspects) = extender
            .extend_rows(&stored, start, &mut take)
            .map_err(DdlError::from)?
        {
            start = suspects.end;
            for at in suspects {
                ilmenite_base::background::yield_periodically(at);
                extender.set_row_number(first_row_number + at as u64);
                match extender.extend_shared(&rows.row(at), rows.handle(at)?, extended) {
                    Ok(row) => take(at, row),
                    Err(error) => {
                        return Violation::from_expression_error(at, error, extender.failed_column())
                            .map(Some);
                    }
                }
            }
        }
        Ok(None)
    }
}
