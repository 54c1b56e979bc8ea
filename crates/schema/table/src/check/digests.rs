//! Computes, in parallel, the digests that are used to compare a table with its indexes.

use std::collections::VecDeque;
use std::sync::Arc;

use ilmenite_catalog::{IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::{decode_table_id, index_range, record_range};
use ilmenite_store::EntryDigest;
use ilmenite_store::{KeyRange, KvBatch, StoreRef, Timestamp};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::TableCheckContext;
use crate::digest::RangeDigest;
use crate::encoding::IndexCodec;
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;
use crate::index_entries::IndexEntries;
use crate::partition::Partitioner;
use crate::ranges::{SizedKeyRange, split_range};

/// One digest per index, in the order requested.
type Digests = Vec<EntryDigest>;

struct DigestWorkQueue {
    store: StoreRef,
    table: TableInfo,
    /// The partitioner, if the table is partitioned.
    partitioner: Option<Arc<Partitioner>>,
    ids: Vec<IndexId>,
    ts: Timestamp,
    /// The ranges that remain to be scanned. Each is tagged with its index's position in `ids`, or with
    /// `None` for a range of rows.
    ranges: Mutex<VecDeque<(Option<usize>, KeyRange)>>,
    context: Arc<TableCheckContext>,
}

/// Returns two digests per index: one of the entries that the rows require, and one of the entries that the
/// index contains.
pub(super) async fn compare(
    store: &StoreRef,
    table: &TableInfo,
    ids: Vec<IndexId>,
    ts: Timestamp,
    context: &Arc<TableCheckContext>,
) -> Result<(Digests, Digests)> {
    let mut expected = vec![EntryDigest::default(); ids.len()];
    let mut actual = expected.clone();
    if ids.is_empty() {
        return Ok((expected, actual));
    }
    let mut sides: Vec<_> = table.physical_ids().map(|id| (None, record_range(id))).collect();
    for (at, &id) in ids.iter().enumerate() {
        let tables = table.ids_of_index(find_index(table, id)?).into_iter();
        sides.extend(tables.map(|table| (Some(at), index_range(table, id))));
    }
    let mut ranges = VecDeque::new();
    for (side, (start, end)) in sides {
        let whole = KeyRange::new(start, end);
        let pieces: Vec<SizedKeyRange> = store
            .regions(&whole)
            .await?
            .into_iter()
            .map(SizedKeyRange::from_region)
            .collect();
        ranges.extend(
            split_range(&whole, &pieces, context.workers as u32)
                .into_iter()
                .map(|range| (side, range)),
        );
    }
    let workers = context.workers.min(ranges.len());
    let work = Arc::new(DigestWorkQueue {
        store: store.clone(),
        table: table.clone(),
        partitioner: Partitioner::for_table(table)?,
        ids,
        ts,
        ranges: Mutex::new(ranges),
        context: context.clone(),
    });
    // Dropping the `JoinSet` aborts the workers, so they never outlive this future.
    let mut tasks = JoinSet::new();
    for _ in 0..workers {
        let work = work.clone();
        tasks.spawn(async move { work.run().await });
    }
    while let Some(done) = tasks.join_next().await {
        let (rows, entries) =
            done.map_err(|e| Error::Bug(format!("a task that computes index digests failed: {e}")))??;
        let merge =
            |into: &mut Digests, from: Digests| into.iter_mut().zip(&from).for_each(|(d, o)| d.merge(o));
        merge(&mut expected, rows);
        merge(&mut actual, entries);
    }
    Ok((expected, actual))
}

fn find_index(table: &TableInfo, id: IndexId) -> Result<&IndexInfo> {
    table
        .index_by_id(id)
        .ok_or_else(|| Error::Bug("the index to check is missing from the table definition".into()))
}

impl DigestWorkQueue {
    async fn run(&self) -> Result<(Digests, Digests)> {
        let mut expected = vec![EntryDigest::default(); self.ids.len()];
        let mut actual = expected.clone();
        let mut codecs = Vec::new();
        for &id in &self.ids {
            let index = find_index(&self.table, id)?;
            let codec = IndexCodec::new(&self.table, index)?;
            codecs.push(index.is_global().then_some(codec));
        }
        let extender = RowExtender::for_indexes(&self.table, &self.ids)?;
        let mut entries = IndexEntries::new(&self.table, &self.ids, extender)?;
        let on_batch = |batch: &KvBatch| self.context.record_batch(batch);
        while let Some((side, range)) = self.next() {
            let table = decode_table_id(&range.start).unwrap_or(self.table.id);
            let part = RangeDigest {
                store: &self.store,
                range,
                ts: self.ts,
                options: crate::scan::stored(),
                limiter: Some(&self.context.limiter),
            };
            match side {
                Some(at) => {
                    // Ignore global index entries of dropped partitions, which are pending deletion.
                    let is_live_entry = |key: &[u8], value: &[u8]| match (&codecs[at], &self.partitioner) {
                        (Some(codec), Some(partitioner)) => {
                            Ok(partitioner.position_of(codec.row_of(key, value)?.table).is_some())
                        }
                        _ => Ok(true),
                    };
                    actual[at].merge(&part.digest_entries(is_live_entry, on_batch).await?);
                }
                None => {
                    entries.set_table(table);
                    // Read whole rows, so that this check is independent of the projection that builds use.
                    let digests = part.digest_expected_entries(None, &mut entries, on_batch).await?;
                    expected.iter_mut().zip(&digests).for_each(|(d, o)| d.merge(o));
                }
            }
        }
        Ok((expected, actual))
    }

    fn next(&self) -> Option<(Option<usize>, KeyRange)> {
        self.ranges.lock().pop_front()
    }
}
