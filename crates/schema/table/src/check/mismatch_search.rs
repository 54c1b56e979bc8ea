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
    extension: RowExtender,
    ts: Timestamp,
    checking: &'a TableCheckContext,
    found: Vec<IndexMismatch>,
    /// The index keys already reported by the scan of the rows, which the scan of the index must not report
    /// again.
    wrong: BTreeSet<Bytes>,
    /// Whether an index entry was found that is correct but encoded differently, as an older release may have
    /// written it. Such an entry explains differing digests without being a mismatch.
    rephrased: bool,
}

impl<'a> MismatchSearch<'a> {
    pub(super) fn new(
        store: &'a StoreRef,
        table: &'a TableInfo,
        index: &'a IndexInfo,
        ts: Timestamp,
        checking: &'a TableCheckContext,
    ) -> Result<Self> {
        Ok(MismatchSearch {
            store,
            table,
            index,
            codec: IndexCodec::new(table, index)?,
            extension: RowExtender::for_indexes(table, &[index.id])?,
            ts,
            checking,
            found: Vec::new(),
            wrong: BTreeSet::new(),
            rephrased: false,
        })
    }

    /// Returns the mismatches between the index and its table. `due` and `there` are the differing digests of
    /// the expected and the actual entries.
    pub(super) async fn run(mut self, due: EntryDigest, there: EntryDigest) -> Result<Vec<IndexMismatch>> {
        for id in self.table.physical_ids() {
            self.rows_have_entries(id).await?;
        }
        for id in self.table.ids_of_index(self.index) {
            self.entries_have_rows(id).await?;
        }
        if self.found.is_empty() && !self.rephrased {
            return Err(Error::Bug(format!(
                "the digests of the table and of index '{}' differ (expected {due:?}, found {there:?}), \
                 but no mismatching row was found",
                self.index.name
            )));
        }
        Ok(self.found)
    }

    fn is_full(&self) -> bool {
        self.found.len() >= self.checking.named
    }

    /// Reports rows whose index entry is missing or wrong. `table` is the id of the table or of one
    /// partition.
    async fn rows_have_entries(&mut self, table: TableId) -> Result<()> {
        let (start, end) = record_range(table);
        let mut encoder = self.codec.encoder()?;
        encoder.set_table(table);
        let mut extension = self.extension.clone();
        let mut scan = self
            .store
            .scan(KeyRange::new(start, end), self.ts, crate::scan::stored())?;
        let mut batch = KvBatch::new();
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        while !self.is_full() && scan.next_batch(&mut batch).await? {
            self.checking.seen(&batch)?;
            let mut keys = Vec::with_capacity(batch.len());
            let mut due = Vec::with_capacity(batch.len());
            let mut rows = Vec::with_capacity(batch.len());
            for (at, (row_key, row)) in batch.iter().enumerate() {
                let handle = decode_record_handle(row_key)?;
                let row = extension.extend(row, handle, &mut extended)?;
                if !extension.has(0) {
                    continue;
                }
                let mut entries = encoder.entries(row, handle)?;
                while entries.next(&mut key, &mut value)?.is_some() {
                    keys.push(Bytes::copy_from_slice(&key));
                    due.push(Bytes::copy_from_slice(&value));
                    rows.push(at);
                }
            }
            let entries = self.store.batch_get(&keys, self.ts).await?;
            for (at, entry) in entries.iter().enumerate() {
                if self.is_full() || self.says(&keys[at], entry.as_ref(), &due[at]) {
                    continue;
                }
                let handle = decode_record_handle(batch.key(rows[at]))?.to_owned();
                let row = Bytes::copy_from_slice(batch.value(rows[at]));
                let row = extension.extended(&row, handle.as_ref())?;
                let row = self.row_text(&handle, &row)?;
                let entry = entry.as_ref().map(|entry| self.entry_text(&keys[at], entry));
                self.wrong.insert(keys[at].clone());
                self.found.push(IndexMismatch {
                    handle: handle_text(self.table, &handle),
                    entry: entry.unwrap_or_default(),
                    row,
                });
            }
        }
        Ok(())
    }

    async fn entries_have_rows(&mut self, table: TableId) -> Result<()> {
        let partitioner = Partitioner::of(self.table)?;
        let (start, end) = index_range(table, self.index.id);
        let mut encoder = self.codec.encoder()?;
        let mut extension = self.extension.clone();
        let mut scan = self
            .store
            .scan(KeyRange::new(start, end), self.ts, crate::scan::stored())?;
        let mut batch = KvBatch::new();
        let (mut key, mut value) = (Vec::new(), Vec::new());
        while !self.is_full() && scan.next_batch(&mut batch).await? {
            self.checking.seen(&batch)?;
            let mut found = Vec::with_capacity(batch.len());
            let mut keys = Vec::with_capacity(batch.len());
            for (at, (entry_key, entry)) in batch.iter().enumerate() {
                match self.codec.row_of(entry_key, entry) {
                    // Skip entries of a dropped partition, which are pending deletion.
                    Ok(row)
                        if partitioner
                            .as_ref()
                            .is_some_and(|of| of.place_of(row.table).is_none()) => {}
                    Ok(row) => {
                        keys.push(Bytes::from(row.key()));
                        found.push((at, row));
                    }
                    Err(_) => self.add_entry(None, entry_key, entry, String::new()),
                }
            }
            let rows = self.store.batch_get(&keys, self.ts).await?;
            for ((at, RowId { table, handle }), row) in found.iter().zip(&rows) {
                let (entry_key, entry) = (batch.key(*at), batch.value(*at));
                if self.is_full() || self.wrong.contains(entry_key) {
                    continue;
                }
                let Some(row) = row else {
                    self.add_entry(Some(handle), entry_key, entry, String::new());
                    continue;
                };
                let row = extension.extended(row, handle.as_ref())?;
                encoder.set_table(*table);
                let mut of_row = encoder.entries(&row, handle.as_ref())?;
                let mut is_due = false;
                while extension.has(0) && !is_due && of_row.next(&mut key, &mut value)?.is_some() {
                    let entry = Bytes::copy_from_slice(entry);
                    is_due = key == entry_key && self.says(&key, Some(&entry), &value);
                }
                if !is_due {
                    let row = self.row_text(handle, &row)?;
                    self.add_entry(Some(handle), entry_key, entry, row);
                }
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, handle: Option<&Handle>, key: &[u8], entry: &[u8], row: String) {
        self.found.push(IndexMismatch {
            handle: handle.map_or_else(String::new, |handle| handle_text(self.table, handle)),
            entry: self.entry_text(key, &Bytes::copy_from_slice(entry)),
            row,
        });
    }

    /// Returns whether the entry under `key` is equivalent to the expected value `due`, even if it is encoded
    /// differently.
    fn says(&mut self, key: &[u8], entry: Option<&Bytes>, due: &[u8]) -> bool {
        let Some(entry) = entry else { return false };
        if entry == due {
            return true;
        }
        let due = Bytes::copy_from_slice(due);
        let meaning = |value: &Bytes| {
            let row = self.codec.row_of(key, value).ok()?;
            Some((row, self.codec.values(key, value, None).ok()?))
        };
        let same = meaning(entry).is_some_and(|meant| meaning(&due) == Some(meant));
        self.rephrased |= same;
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
        let mut shown = Vec::with_capacity(values.len());
        for (column, value) in self.parts().zip(values) {
            let mut text = String::new();
            push_value(&column.field_type, -1, value, &mut text);
            shown.push(text);
        }
        format!(
            "handle: {}, values: [{}]",
            handle_text(self.table, handle),
            shown.join(" ")
        )
    }
}
