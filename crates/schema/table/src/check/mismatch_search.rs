//! Finds the specific rows and index entries that mismatch, after an index's digest differed from its
//! table's.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, IndexInfo, TableId, TableInfo};
use ilmenite_codec::key::{decode_record_handle, index_range, record_range};
use ilmenite_codec::{Handle, RowDecoder};
use ilmenite_store::{EntryDigest, KeyRange, KvBatch, StoreRef, Timestamp};
use ilmenite_types::Datum;

use super::{IndexMismatch, TableCheckContext};
use crate::change::RowId;
use crate::duplicate::{handle_text, push_value};
use crate::encoding::{IndexCodec, handle_layout, row_column};
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;
use crate::partition::Partitioner;

pub(super) struct MismatchSearch<'a> {
    store: &'a StoreRef,
    table: &'a TableInfo,
    index: &'a IndexInfo,
    codec: IndexCodec,
    extender: RowExtender,
    ts: Timestamp,
    context: &'a TableCheckContext,
    mismatches: Vec<IndexMismatch>,
    /// The index keys already reported by the scan of the rows, which the scan of the index must not report
    /// again.
    reported_keys: BTreeSet<Bytes>,
    /// Whether an index entry was found that is correct but encoded differently, as an older release may have
    /// written it. Such an entry explains differing digests without being a mismatch.
    found_equivalent_encoding: bool,
}

impl<'a> MismatchSearch<'a> {
    pub(super) fn new(
        store: &'a StoreRef,
        table: &'a TableInfo,
        index: &'a IndexInfo,
        ts: Timestamp,
        context: &'a TableCheckContext,
    ) -> Result<Self> {
        Ok(MismatchSearch {
            store,
            table,
            index,
            codec: IndexCodec::new(table, index)?,
            extender: RowExtender::for_indexes(table, &[index.id])?,
            ts,
            context,
            mismatches: Vec::new(),
            reported_keys: BTreeSet::new(),
            found_equivalent_encoding: false,
        })
    }

    /// Returns the mismatches between the index and its table. `expected` and `actual` are the differing
    /// digests of the expected and the actual entries.
    pub(super) async fn run(
        mut self,
        expected: EntryDigest,
        actual: EntryDigest,
    ) -> Result<Vec<IndexMismatch>> {
        for id in self.table.physical_ids() {
            self.rows_have_entries(id).await?;
        }
        for id in self.table.ids_of_index(self.index) {
            self.entries_have_rows(id).await?;
        }
        if self.mismatches.is_empty() && !self.found_equivalent_encoding {
            return Err(Error::Bug(format!(
                "the digests of the table and of index '{}' differ (expected {expected:?}, found {actual:?}), \
                 but no mismatching row was found",
                self.index.name
            )));
        }
        Ok(self.mismatches)
    }

    fn is_full(&self) -> bool {
        self.mismatches.len() >= self.context.max_differences
    }

    /// Reports rows whose index entry is missing or wrong. `table` is the id of the table or of one
    /// partition.
    async fn rows_have_entries(&mut self, table: TableId) -> Result<()> {
        let (start, end) = record_range(table);
        let mut encoder = self.codec.encoder()?;
        encoder.set_table(table);
        let mut extender = self.extender.clone();
        let mut scan = self
            .store
            .scan(KeyRange::new(start, end), self.ts, crate::scan::stored())?;
        let mut batch = KvBatch::new();
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        while !self.is_full() && scan.next_batch(&mut batch).await? {
            self.context.record_batch(&batch)?;
            let mut keys = Vec::with_capacity(batch.len());
            let mut expected = Vec::with_capacity(batch.len());
            let mut rows = Vec::with_capacity(batch.len());
            for (at, (row_key, row)) in batch.iter().enumerate() {
                let handle = decode_record_handle(row_key)?;
                let row = extender.extend(row, handle, &mut extended)?;
                if !extender.index_includes_row(0) {
                    continue;
                }
                let mut entries = encoder.entries(row, handle)?;
                while entries.next(&mut key, &mut value)?.is_some() {
                    keys.push(Bytes::copy_from_slice(&key));
                    expected.push(Bytes::copy_from_slice(&value));
                    rows.push(at);
                }
            }
            let entries = self.store.batch_get(&keys, self.ts).await?;
            for (at, entry) in entries.iter().enumerate() {
                if self.is_full() || self.is_equivalent(&keys[at], entry.as_ref(), &expected[at]) {
                    continue;
                }
                let handle = decode_record_handle(batch.key(rows[at]))?.to_owned();
                let row = Bytes::copy_from_slice(batch.value(rows[at]));
                let row = extender.extended(&row, handle.as_ref())?;
                let row = self.row_text(&handle, &row)?;
                let entry = entry.as_ref().map(|entry| self.entry_text(&keys[at], entry));
                self.reported_keys.insert(keys[at].clone());
                self.mismatches.push(IndexMismatch {
                    handle: handle_text(self.table, &handle),
                    entry: entry.unwrap_or_default(),
                    row,
                });
            }
        }
        Ok(())
    }

    async fn entries_have_rows(&mut self, table: TableId) -> Result<()> {
        let partitioner = Partitioner::for_table(self.table)?;
        let (start, end) = index_range(table, self.index.id);
        let mut encoder = self.codec.encoder()?;
        let mut extender = self.extender.clone();
        let mut scan = self
            .store
            .scan(KeyRange::new(start, end), self.ts, crate::scan::stored())?;
        let mut batch = KvBatch::new();
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while !self.is_full() && scan.next_batch(&mut batch).await? {
            self.context.record_batch(&batch)?;
            let mut mismatches = Vec::with_capacity(batch.len());
            let mut keys = Vec::with_capacity(batch.len());
            for (at, (entry_key, entry)) in batch.iter().enumerate() {
                match self.codec.row_of(entry_key, entry) {
                    // Skip entries of a dropped partition, which are pending deletion.
                    Ok(row)
                        if partitioner
                            .as_ref()
                            .is_some_and(|layout| layout.position_of(row.table).is_none()) => {}
                    Ok(row) => {
                        keys.push(Bytes::from(row.key()));
                        mismatches.push((at, row));
                    }
                    Err(_) => self.add_entry(None, entry_key, entry, String::new()),
                }
            }
            let rows = self.store.batch_get(&keys, self.ts).await?;
            for ((at, RowId { table, handle }), row) in mismatches.iter().zip(&rows) {
                let (entry_key, entry) = (batch.key(*at), batch.value(*at));
                if self.is_full() || self.reported_keys.contains(entry_key) {
                    continue;
                }
                let Some(row) = row else {
                    self.add_entry(Some(handle), entry_key, entry, String::new());
                    continue;
                };
                let row = extender.extended(row, handle.as_ref())?;
                encoder.set_table(*table);
                let mut row_entries = encoder.entries(&row, handle.as_ref())?;
                let mut is_expected = false;
                while extender.index_includes_row(0)
                    && !is_expected
                    && row_entries.next(&mut key, &mut value)?.is_some()
                {
                    let entry = Bytes::copy_from_slice(entry);
                    is_expected = key == entry_key && self.is_equivalent(&key, Some(&entry), &value);
                }
                if !is_expected {
                    let row = self.row_text(handle, &row)?;
                    self.add_entry(Some(handle), entry_key, entry, row);
                }
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, handle: Option<&Handle>, key: &[u8], entry: &[u8], row: String) {
        self.mismatches.push(IndexMismatch {
            handle: handle.map_or_else(String::new, |handle| handle_text(self.table, handle)),
            entry: self.entry_text(key, &Bytes::copy_from_slice(entry)),
            row,
        });
    }

    /// Returns whether the entry under `key` is equivalent to the expected value `expected`, even if it is
    /// encoded differently.
    fn is_equivalent(&mut self, key: &[u8], entry: Option<&Bytes>, expected: &[u8]) -> bool {
        let Some(entry) = entry else { return false };
        if entry == expected {
            return true;
        }
        let expected = Bytes::copy_from_slice(expected);
        let decode = |value: &Bytes| {
            let row = self.codec.row_of(key, value).ok()?;
            Some((row, self.codec.values(key, value, None).ok()?))
        };
        let same = decode(entry).is_some_and(|decoded| decode(&expected) == Some(decoded));
        self.found_equivalent_encoding |= same;
        same
    }

    fn entry_text(&self, key: &[u8], value: &Bytes) -> String {
        let decoded = self.codec.handle_of(key, value);
        let decoded = decoded.and_then(|handle| Ok((handle, self.codec.values(key, value, None)?)));
        match decoded {
            Ok((handle, values)) => self.text(&handle, &values),
            Err(error) => format!("{error}: {} = {}", key.escape_ascii(), value.escape_ascii()),
        }
    }

    /// Formats the row's values for the index's columns.
    fn row_text(&self, handle: &Handle, row: &Bytes) -> Result<String> {
        let columns = self.parts().map(row_column).collect::<Result<Vec<_>>>()?;
        let decoder = RowDecoder::new(&columns, &handle_layout(self.table)?)?;
        let mut values = Vec::new();
        decoder.decode(row, handle.as_ref(), None, &mut values)?;
        Ok(self.text(handle, &values))
    }

    fn parts(&self) -> impl Iterator<Item = &ColumnInfo> {
        let columns = self.index.columns.iter();
        columns.filter_map(|part| self.table.columns.get(part.offset))
    }

    fn text(&self, handle: &Handle, values: &[Datum]) -> String {
        let mut texts = Vec::with_capacity(values.len());
        for (column, value) in self.parts().zip(values) {
            let mut text = String::new();
            push_value(&column.field_type, -1, value, &mut text);
            texts.push(text);
        }
        format!(
            "handle: {}, values: [{}]",
            handle_text(self.table, handle),
            texts.join(" ")
        )
    }
}
