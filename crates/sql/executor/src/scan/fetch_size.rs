//! Bounds the size in bytes of the requests that fetch rows by their keys.
//!
//! The embedded store abandons a read that turns out too large. A remote store and a lock request cannot, so the
//! number of keys is also predicted: at first from the table's column types, and then from the previous request.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ilmenite_catalog::TableInfo;
use ilmenite_error::Result;
use ilmenite_store::ScanOptions;
use ilmenite_types::{FieldType, TypeCode};

use crate::runtime::ReadView;
use crate::shared_transaction::SharedTransaction;
use crate::statement::StatementContext;

/// The assumed size of a row whose column types allow any size.
const LARGE_ROW_BYTES: u64 = 1 << 20;
/// The maximum growth factor between requests, because later rows may be larger.
const GROWTH: usize = 4;

/// Returns the number of rows that a request may ask for before their size is known.
pub(crate) fn first_rows(table: &TableInfo, statement: &StatementContext) -> usize {
    let max_bytes = |ty: &FieldType| match ty.tp {
        TypeCode::MediumBlob | TypeCode::LongBlob | TypeCode::Json => LARGE_ROW_BYTES,
        TypeCode::Blob => u16::MAX.into(),
        _ => ty.flen.max(8) as u64,
    };
    let bytes: u64 = table
        .columns
        .iter()
        .map(|column| max_bytes(&column.field_type))
        .sum();
    (statement.unreserved_bytes() / bytes.clamp(1, LARGE_ROW_BYTES)).max(1) as usize
}

/// Returns `ScanOptions::first_pairs` for a scan of the table's rows.
pub(crate) fn first_pairs(table: &TableInfo, statement: &StatementContext) -> usize {
    first_rows(table, statement).min(ScanOptions::default().first_pairs)
}

/// The number of rows in the next request of one operator. It is zero before the first request.
#[derive(Default)]
pub(crate) struct FetchSize(AtomicUsize);

impl FetchSize {
    /// Returns how many of `wanted` rows the next request may fetch.
    #[inline]
    pub(crate) fn limit(&self, wanted: usize, table: &TableInfo, statement: &StatementContext) -> usize {
        if wanted <= 1 {
            return wanted;
        }
        if self.0.load(Ordering::Relaxed) == 0 {
            self.0.store(first_rows(table, statement), Ordering::Relaxed);
        }
        self.0.load(Ordering::Relaxed).min(wanted)
    }

    /// Records that a request for `keys` keys has returned `bytes` bytes.
    #[inline]
    pub(crate) fn record(&self, keys: usize, bytes: usize, statement: &StatementContext) {
        let last = self.0.load(Ordering::Relaxed);
        if last > 0 && keys > 0 {
            let fitting = statement.batch_bytes() as usize * keys / bytes.max(1);
            self.0
                .store(fitting.clamp(1, last.max(keys * GROWTH)), Ordering::Relaxed);
        }
    }

    /// Returns the values of as many leading `keys` as fit in a batch, and of at least one.
    pub(crate) async fn read_leading(
        &self,
        keys: &[Bytes],
        table: &TableInfo,
        view: ReadView<'_>,
        statement: &StatementContext,
    ) -> Result<Vec<Option<Bytes>>> {
        let mut count = self.limit(keys.len(), table, statement);
        let values = loop {
            let keys = &keys[..count];
            if let [key] = keys {
                break vec![view.get(key).await?];
            }
            // The margin keeps a request from being repeated because its rows are a little larger than expected.
            let max_bytes = 2 * statement.batch_bytes() as usize;
            let shared = view.shared.map(SharedTransaction::read).transpose()?;
            let values = match shared.as_deref().or(view.txn) {
                Some(txn) => txn.batch_get_within(keys, view.ts, max_bytes).await?,
                None => view.store.batch_get_within(keys, view.ts, max_bytes).await?,
            };
            if let Some(values) = values {
                break values;
            }
            count = count.div_ceil(GROWTH);
            self.0.store(count, Ordering::Relaxed);
        };
        let bytes = values.iter().flatten().map(Bytes::len).sum();
        statement.count_bytes_read(bytes);
        self.record(count, bytes, statement);
        Ok(values)
    }
}
