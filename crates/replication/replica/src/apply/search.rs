//! Finds the stored row that a before image describes.
//!
//! A row with a key takes point reads. In a table without one, any row whose columns all match will do. The
//! buffered images of such a table are searched together, so that each key range is scanned once for all of
//! them.

use std::collections::BTreeMap;

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_binlog::encode_json;
use ilmenite_catalog::TableId;
use ilmenite_codec::key::{decode_record_handle, decode_table_id};
use ilmenite_codec::record_prefix;
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, KvBatch, Scan, ScanOptions, Transaction};
use ilmenite_table::RowId;
use ilmenite_types::Datum;

use super::target::{StoredRow, TargetIndex, TargetTable, values_at};

/// The number of rows that are read together for the entries of an index.
const FETCHED_ROWS: usize = 128;
/// The size of a scan's batches. It is small because most searches end after a few rows.
const SCAN_BYTES: usize = 32 << 10;

/// The access path to the rows of an event. An index is given by its position in `TargetTable::indexes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    Clustered,
    /// A unique index whose columns are NOT NULL.
    Unique(usize),
    /// The rows are searched among those with the same values in an index, or else in the whole table.
    Search(Option<usize>),
}

impl Lookup {
    /// Chooses the access path for images that have the columns `known`.
    pub(super) fn choose(table: &TargetTable, known: &[usize]) -> Lookup {
        let info = table.info();
        let has = |columns: &[usize]| columns.iter().all(|at| known.contains(at));
        if known.len() < table.stored_columns.len() && !has(table.partition_columns()) {
            return Lookup::Search(None);
        }
        if info.has_clustered_key() && has(&table.primary_key) {
            return Lookup::Clustered;
        }
        let is_key = |index: &TargetIndex| {
            let mut columns = index.columns.iter();
            index.unique && columns.all(|at| info.columns[*at].field_type.is_not_null())
        };
        let usable = table.indexes.iter().enumerate();
        let usable = usable.filter(|(_, index)| index.is_complete && has(&index.columns));
        let best = usable.max_by_key(|(_, index)| {
            let is_primary = index.columns == table.primary_key;
            let rank = (index.unique, index.columns.len());
            (is_key(index), is_key(index) && !index.local, is_primary, rank)
        });
        match best {
            Some((at, index)) if is_key(index) => Lookup::Unique(at),
            best => Lookup::Search(best.map(|(at, _)| at)),
        }
    }

    /// Returns the row that has the key of `image`, whether or not it exists. Returns `None` if there cannot
    /// be such a row, or if the lookup is a search.
    pub(super) async fn row_id(
        self,
        txn: &Transaction,
        table: &TargetTable,
        image: &[Datum],
    ) -> Result<Option<RowId>> {
        if let Lookup::Search(_) = self {
            return Ok(None);
        }
        let Some(partition) = table.partition_of(image)? else {
            return Ok(None);
        };
        let Lookup::Unique(at) = self else {
            return Ok(Some(RowId {
                table: partition,
                handle: table.handles.handle(image, None, None)?,
            }));
        };
        let index = &table.indexes[at];
        let key = index.prefix(partition, &values_at(image, &index.columns))?;
        match txn.get(&key).await? {
            Some(value) => table.row_of(index, &key, &value),
            None => Ok(None),
        }
    }
}

pub(super) async fn read_row(txn: &Transaction, table: &TargetTable, id: RowId) -> Result<Option<StoredRow>> {
    let encoded = txn.get(&id.key()).await?;
    encoded.map(|encoded| table.decode(id, encoded)).transpose()
}

/// A scan over the rows in a range of record keys, or over the rows of the entries in a range of an index.
pub(super) struct RowScan<'a> {
    table: &'a TargetTable,
    index: Option<&'a TargetIndex>,
    scan: Box<dyn Scan>,
    batch: KvBatch,
    /// The position of the next pair in `batch`.
    next: usize,
}

impl<'a> RowScan<'a> {
    pub(super) fn new(
        txn: &Transaction,
        table: &'a TargetTable,
        index: Option<&'a TargetIndex>,
        range: KeyRange,
    ) -> Result<Self> {
        let options = ScanOptions {
            batch_bytes: SCAN_BYTES,
            ..ScanOptions::default()
        };
        Ok(RowScan {
            table,
            index,
            scan: txn.scan(range, options)?,
            batch: KvBatch::new(),
            next: 0,
        })
    }

    /// Returns some more rows, or `None` at the end.
    pub(super) async fn next_rows(&mut self, txn: &Transaction) -> Result<Option<Vec<StoredRow>>> {
        if self.next == self.batch.len() {
            self.next = 0;
            if !self.scan.next_batch(&mut self.batch).await? {
                return Ok(None);
            }
            tokio::task::yield_now().await;
        }
        let pairs = self.next..self.batch.len().min(self.next + FETCHED_ROWS);
        self.next = pairs.end;
        let (mut ids, mut encoded) = (Vec::new(), Vec::new());
        for at in pairs {
            let (key, value) = (self.batch.key(at), self.batch.value(at));
            if let Some(index) = self.index {
                ids.extend(self.table.row_of(index, key, value)?);
                continue;
            }
            ids.push(RowId {
                table: decode_table_id(key).ok_or_else(|| Error::bug("a record key has no table id"))?,
                handle: decode_record_handle(key)?.to_owned(),
            });
            encoded.push(Some(Bytes::copy_from_slice(value)));
        }
        if self.index.is_some() {
            let keys: Vec<Bytes> = ids.iter().map(|id| id.key().into()).collect();
            encoded = txn.batch_get(&keys).await?;
        }
        let mut rows = Vec::with_capacity(ids.len());
        for (id, encoded) in ids.into_iter().zip(encoded) {
            rows.extend(encoded.map(|row| self.table.decode(id, row)).transpose()?);
        }
        Ok(Some(rows))
    }
}

/// Returns bytes that are equal for two rows exactly if their values in `columns` are. Collations do not
/// apply, because the source may hold both 'a' and 'A' and change only one of them.
///
/// With `as_text`, the bytes ignore what a dump loses: the sign of zero, and the types inside JSON.
fn fingerprint(table: &TargetTable, datums: &[Datum], columns: &[usize], as_text: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    for at in columns {
        let (start, ty) = (bytes.len(), &table.info().columns[*at].field_type);
        match &datums[*at] {
            Datum::Float(0.0) | Datum::Double(0.0) if as_text => {}
            Datum::Float(value) => bytes.extend(value.to_be_bytes()),
            Datum::Double(value) => bytes.extend(value.to_be_bytes()),
            value @ Datum::Json(_) if as_text => bytes.extend(json_key(ty, value)),
            // A document that the log cannot encode matches no image.
            Datum::Json(document) => _ = encode_json(document.root(), &mut bytes),
            Datum::Enum(value) | Datum::Set(value) => bytes.extend(value.to_be_bytes()),
            value => _ = value.write_text(ty, &mut bytes),
        }
        bytes.extend(((bytes.len() - start) as u32).to_be_bytes());
        bytes.push(u8::from(datums[*at].is_null()));
    }
    bytes
}

/// Returns bytes that are the same for a JSON document and for its copy through SQL text, in which the decimal
/// 1.50 has become the double 1.5.
pub(super) fn json_key(ty: &ilmenite_types::FieldType, document: &Datum) -> Vec<u8> {
    let text = document.to_text(ty).unwrap_or_default();
    let Ok(copy) = ilmenite_types::Json::parse(&text) else {
        return text;
    };
    let mut key = Vec::new();
    copy.root().append_equal_key(&mut key);
    key
}

/// The rows that match one image.
#[derive(Default)]
struct Matches {
    /// The number of buffered images with these values.
    wanted: usize,
    rows: Vec<RowId>,
}

type MatchesByFingerprint = AHashMap<Vec<u8>, Matches>;

/// The state of the searches in one table.
#[derive(Default)]
pub(super) struct RowSearch {
    /// The rows for the buffered full images. A cascade may have changed such a row since it was found.
    matches: MatchesByFingerprint,
    /// The record key of the last row that a table scan found. The next scan starts there and wraps around,
    /// because a statement that changes many rows usually logs them in the order in which they are stored.
    resume: Option<Bytes>,
    /// Whether an image had no exact match, which shows that the table was loaded from SQL text.
    as_text: bool,
}

/// The images that are searched together, which have the same columns.
struct WantedImages<'a> {
    table: &'a TargetTable,
    index: Option<&'a TargetIndex>,
    columns: &'a [usize],
    images: &'a [&'a [Datum]],
}

impl WantedImages<'_> {
    /// Returns the prefixes of the key ranges to scan, each with the number of images that it may match.
    fn ranges(&self) -> Result<BTreeMap<Bytes, usize>> {
        let table = self.table;
        let mut partition_columns = table.partition_columns().iter();
        let knows_partition = self.columns.len() == table.stored_columns.len()
            || partition_columns.all(|at| self.columns.contains(at));
        let mut ranges = BTreeMap::new();
        for image in self.images {
            let partitions: Vec<TableId> = match knows_partition {
                true => Vec::from_iter(table.partition_of(image)?),
                false => table.info().physical_ids().collect(),
            };
            for partition in partitions {
                let prefix = match self.index {
                    Some(index) => index.prefix(partition, &values_at(image, &index.columns))?,
                    None => Bytes::copy_from_slice(&record_prefix(partition)),
                };
                *ranges.entry(prefix).or_default() += 1;
            }
        }
        Ok(ranges)
    }
}

impl RowSearch {
    /// Finds and prefetches the rows of full before images, in place of the previous search's results.
    pub(super) async fn prepare(
        &mut self,
        txn: &mut Transaction,
        table: &TargetTable,
        index: Option<usize>,
        images: &[&[Datum]],
    ) -> Result<()> {
        let wanted = WantedImages {
            table,
            index: index.map(|at| &table.indexes[at]),
            columns: &table.stored_columns,
            images,
        };
        self.matches = self.search(txn, &wanted).await?;
        let rows = self.matches.values().flat_map(|matches| &matches.rows);
        let keys = rows.map(|id| id.key().into()).collect();
        Ok(txn.prefetch(keys).await?)
    }

    pub(super) fn clear(&mut self) {
        self.matches = MatchesByFingerprint::default();
    }

    /// Records a row that the batch has written, because a later buffered image may describe it.
    pub(super) fn add(&mut self, table: &TargetTable, id: impl FnOnce() -> RowId, datums: &[Datum]) {
        if !self.matches.is_empty()
            && let Some(matches) =
                (self.matches).get_mut(&fingerprint(table, datums, &table.stored_columns, self.as_text))
        {
            matches.rows.push(id());
        }
    }

    /// Returns one row that has the values of `image` in `columns`. An exact match has precedence.
    pub(super) async fn find(
        &mut self,
        txn: &Transaction,
        table: &TargetTable,
        index: Option<usize>,
        image: &[Datum],
        columns: &[usize],
    ) -> Result<Option<StoredRow>> {
        let found = self.find_match(txn, table, index, image, columns).await?;
        // A restored table never went through SQL text.
        if found.is_some() || self.as_text || table.private_row_id.is_some() {
            return Ok(found);
        }
        self.clear();
        self.as_text = true;
        let found = self.find_match(txn, table, index, image, columns).await?;
        self.as_text = found.is_some();
        Ok(found)
    }

    async fn find_match(
        &mut self,
        txn: &Transaction,
        table: &TargetTable,
        index: Option<usize>,
        image: &[Datum],
        columns: &[usize],
    ) -> Result<Option<StoredRow>> {
        let print = fingerprint(table, image, columns, self.as_text);
        while let Some(id) = self
            .matches
            .get_mut(&print)
            .and_then(|matches| matches.rows.pop())
        {
            let row = read_row(txn, table, id).await?;
            if let Some(row) =
                row.filter(|row| fingerprint(table, &row.datums, columns, self.as_text) == print)
            {
                return Ok(Some(row));
            }
        }
        let wanted = WantedImages {
            table,
            index: index.map(|at| &table.indexes[at]),
            columns,
            images: &[image],
        };
        let matches = self.search(txn, &wanted).await?.remove(&print);
        match matches.and_then(|mut matches| matches.rows.pop()) {
            Some(id) => read_row(txn, table, id).await,
            None => Ok(None),
        }
    }

    async fn search(&mut self, txn: &Transaction, wanted: &WantedImages<'_>) -> Result<MatchesByFingerprint> {
        let (table, columns) = (wanted.table, wanted.columns);
        let mut found = MatchesByFingerprint::default();
        for image in wanted.images {
            let print = fingerprint(table, image, columns, self.as_text);
            found.entry(print).or_default().wanted += 1;
        }
        for (prefix, mut missing) in wanted.ranges()? {
            let whole = KeyRange::prefix(&prefix);
            let parts = match self.resume.clone().filter(|key| key.starts_with(&prefix)) {
                Some(key) => vec![KeyRange::new(key.clone(), whole.end), KeyRange::new(prefix, key)],
                None => vec![whole],
            };
            for part in parts {
                if missing == 0 {
                    break;
                }
                let mut scan = RowScan::new(txn, table, wanted.index, part)?;
                while missing > 0
                    && let Some(rows) = scan.next_rows(txn).await?
                {
                    for row in rows {
                        let matches = found.get_mut(&fingerprint(table, &row.datums, columns, self.as_text));
                        if let Some(matches) = matches.filter(|matches| matches.rows.len() < matches.wanted) {
                            self.resume = Some(row.id.key().into());
                            matches.rows.push(row.id);
                            missing = missing.saturating_sub(1);
                        }
                    }
                }
            }
        }
        Ok(found)
    }
}
