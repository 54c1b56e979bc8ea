//! Reads the rows of a Parquet file. Only one page and the dictionary of each column are decoded in memory,
//! regardless of the row group size.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::serialized_reader::SerializedPageReader;

use super::nested::{LeafValues, NestedField};
use super::values::{LogicalValueType, ParquetValueDecoder};
use crate::{Error, MAX_FIELDS, Result};

/// The read-ahead size for all columns together. `COLUMN_AHEAD_BYTES` bounds each column's share.
const AHEAD_BYTES: u64 = 16 << 20;
const COLUMN_AHEAD_BYTES: Range<u64> = 4 << 10..4 << 20;
/// The approximate number of values in a batch of rows.
const BATCH_VALUES: usize = 16 << 10;
/// The size limit of a batch of rows, estimated from the row group's metadata.
const BATCH_BYTES: i64 = 4 << 20;

/// Random access to the bytes of a file. Its methods may block.
pub trait ReadAt: Send + Sync + 'static {
    fn bytes(&self) -> u64;
    /// Reads the whole range, which must be within the file.
    fn read_at(&self, range: Range<u64>) -> io::Result<Bytes>;
}

/// A section of the file that is read sequentially with read-ahead.
#[derive(Clone)]
struct ReadAheadWindow {
    file: Arc<dyn ReadAt>,
    end: u64,
    ahead_bytes: u64,
    /// The file offset and the bytes of the most recent fetch.
    held: Arc<Mutex<(u64, Bytes)>>,
}

impl ReadAheadWindow {
    /// Returns the buffered bytes from offset `start`, fetching more if fewer than `least` bytes are
    /// available.
    fn from(&self, start: u64, least: u64) -> io::Result<Bytes> {
        let end = start.checked_add(least).filter(|end| *end <= self.file.bytes());
        let end = end.ok_or_else(|| io::Error::other("the Parquet file refers to an offset past its end"))?;
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if start < held.0 || end > held.0 + held.1.len() as u64 {
            let ahead = (start + self.ahead_bytes).min(self.end).min(self.file.bytes());
            *held = (start, self.file.read_at(start..end.max(ahead))?);
        }
        Ok(held.1.slice((start - held.0) as usize..))
    }
}

struct WindowRead(ReadAheadWindow, u64, Bytes);

impl io::Read for WindowRead {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let WindowRead(window, at, held) = self;
        if held.is_empty() && *at < window.file.bytes() {
            *held = window.from(*at, 1)?;
        }
        let taken = held.split_to(out.len().min(held.len()));
        out[..taken.len()].copy_from_slice(&taken);
        *at += taken.len() as u64;
        Ok(taken.len())
    }
}

impl Length for ReadAheadWindow {
    fn len(&self) -> u64 {
        self.file.bytes()
    }
}

impl ChunkReader for ReadAheadWindow {
    type T = WindowRead;

    fn get_read(&self, start: u64) -> std::result::Result<WindowRead, ParquetError> {
        Ok(WindowRead(self.clone(), start, Bytes::new()))
    }

    fn get_bytes(&self, start: u64, length: usize) -> std::result::Result<Bytes, ParquetError> {
        Ok(self.from(start, length as u64)?.slice(..length))
    }
}

/// An open Parquet file. Its methods block and may panic on a corrupt file, so call them on a dedicated
/// thread.
pub struct ParquetFile {
    file: Arc<dyn ReadAt>,
    meta: ParquetMetaData,
    /// The interpretation of each leaf column.
    meanings: Vec<LogicalValueType>,
    /// For each field of a row, its structure if it is a list, map or struct.
    nested: Vec<Option<NestedField>>,
}

impl ParquetFile {
    /// Reads the footer. Fails if a column has a type that no SQL column can store.
    pub fn open(file: Arc<dyn ReadAt>) -> Result<ParquetFile> {
        let whole = ReadAheadWindow {
            end: file.bytes(),
            file: file.clone(),
            ahead_bytes: 0,
            held: Arc::default(),
        };
        let meta = ParquetMetaDataReader::new().parse_and_finish(&whole)?;
        let columns = meta.file_metadata().schema_descr().columns().iter();
        let meanings = columns
            .map(|column| LogicalValueType::of(column))
            .collect::<Result<Vec<_>>>()?;
        let groups = meta.row_groups().iter();
        if meanings.is_empty() || groups.clone().any(|group| group.num_rows() < 0) {
            return Err(Error::of(
                "the Parquet footer has no columns or a negative row count",
            ));
        }
        if groups.map(|group| i128::from(group.num_rows())).sum::<i128>()
            != i128::from(meta.file_metadata().num_rows())
        {
            return Err(Error::of(
                "the row count in the Parquet footer differs from the sum of its row groups",
            ));
        }
        if meanings.len() > MAX_FIELDS {
            return Err(Error(format!(
                "the file exceeds the limit of {MAX_FIELDS} fields"
            )));
        }
        let fields = meta.file_metadata().schema().get_fields().iter();
        let nested = fields
            .map(|field| NestedField::of(field))
            .collect::<Result<_>>()?;
        Ok(ParquetFile {
            file,
            meta,
            meanings,
            nested,
        })
    }

    /// Returns the column names.
    pub fn columns(&self) -> Vec<String> {
        let fields = self.meta.file_metadata().schema().get_fields().iter();
        fields.map(|field| field.name().to_owned()).collect()
    }

    /// Returns the SQL types of the columns.
    pub fn sql_types(&self) -> Vec<String> {
        let (leaves, mut at) = (self.meta.file_metadata().schema_descr().columns(), 0);
        let sql_type = |nested: &Option<NestedField>| {
            let first = at;
            at += nested.as_ref().map_or(1, NestedField::leaves);
            match nested {
                Some(_) => "JSON".into(),
                None => self.meanings[first].sql_type(&leaves[first]),
            }
        };
        self.nested.iter().map(sql_type).collect()
    }

    /// Returns a reader for the row groups that start within the byte range `part`. UTC-adjusted timestamps
    /// are converted to `zone`.
    pub fn rows(self, part: Range<u64>, zone: TimeZone) -> ParquetRows {
        let last = self.file.bytes().saturating_sub(1);
        let begins = |group: &RowGroupMetaData| group.column(0).byte_range().0.min(last);
        let groups = self.meta.row_groups().iter().enumerate();
        let groups: Vec<_> = groups
            .filter(|(_, group)| part.contains(&begins(group)))
            .collect();
        ParquetRows {
            expected: groups.iter().map(|(_, group)| group.num_rows() as u64).sum(),
            groups: groups.into_iter().map(|(at, _)| at).collect(),
            reading: ParquetValueDecoder::new(self.meta.file_metadata(), zone),
            file: self,
            readers: Vec::new(),
            left: 0,
            batch_rows: 1,
        }
    }
}

pub struct ParquetRows {
    /// The total number of rows in the selected row groups.
    pub expected: u64,
    file: ParquetFile,
    reading: ParquetValueDecoder,
    groups: VecDeque<usize>,
    /// The column readers of the current row group.
    readers: Vec<ColumnReader>,
    left: usize,
    batch_rows: usize,
}

impl ParquetRows {
    /// Returns whether any time value read so far was truncated from nanoseconds to microseconds.
    pub fn lost_nanoseconds(&self) -> bool {
        self.reading.lost_nanoseconds.get()
    }

    fn open_group(&mut self, at: usize) -> Result<()> {
        let group = self.file.meta.row_group(at);
        let ahead_bytes = AHEAD_BYTES / group.num_columns() as u64;
        self.left = group.num_rows() as usize;
        let row_bytes = group.total_byte_size() / group.num_rows().max(1);
        self.batch_rows = (BATCH_VALUES / group.num_columns()).min((BATCH_BYTES / row_bytes.max(1)) as usize);
        self.readers.clear();
        for column in group.columns() {
            let (start, length) = column.byte_range();
            let window = ReadAheadWindow {
                file: self.file.file.clone(),
                end: start.saturating_add(length),
                ahead_bytes: ahead_bytes.clamp(COLUMN_AHEAD_BYTES.start, COLUMN_AHEAD_BYTES.end),
                held: Arc::default(),
            };
            let pages = SerializedPageReader::new(Arc::new(window), column, self.left, None)?;
            self.readers
                .push(get_column_reader(column.column_descr_ptr(), Box::new(pages)));
        }
        Ok(())
    }

    /// Returns the next batch of rows. An empty batch marks the end.
    pub fn next_batch(&mut self) -> Result<Vec<Vec<Datum>>> {
        while self.left == 0 {
            match self.groups.pop_front() {
                Some(at) => self.open_group(at)?,
                None => return Ok(Vec::new()),
            }
        }
        let count = self.left.min(self.batch_rows.max(1));
        self.left -= count;
        let mut rows: Vec<_> = (0..count)
            .map(|_| Vec::with_capacity(self.readers.len()))
            .collect();
        let mut leaves = self.readers.iter_mut().zip(&self.file.meanings);
        for (at, nested) in self.file.nested.iter().enumerate() {
            let leaves = leaves
                .by_ref()
                .take(nested.as_ref().map_or(1, NestedField::leaves));
            let leaves = leaves.map(|(reader, meaning)| read_leaf(reader, *meaning, &self.reading, count));
            let read = leaves.collect::<Result<Vec<_>>>().and_then(|mut leaves| {
                for row in &mut rows {
                    row.push(match nested {
                        Some(nested) => nested.next_value(&mut leaves)?,
                        None => leaves[0].next_flat()?,
                    });
                }
                Ok(())
            });
            read.map_err(|error| Error(format!("column '{}': {error}", self.file.columns()[at])))?;
        }
        Ok(rows)
    }
}

/// Reads the values of one leaf column for the next `rows` rows.
fn read_leaf(
    reader: &mut ColumnReader,
    meaning: LogicalValueType,
    of: &ParquetValueDecoder,
    rows: usize,
) -> Result<LeafValues> {
    match reader {
        ColumnReader::BoolColumnReader(r) => decode(r, rows, |v| Ok(Datum::Int(v.into()))),
        ColumnReader::Int32ColumnReader(r) => decode(r, rows, |v| of.int32(meaning, v)),
        ColumnReader::Int64ColumnReader(r) => decode(r, rows, |v| of.integer(meaning, v)),
        ColumnReader::Int96ColumnReader(r) => decode(r, rows, |v| of.int96(v.data())),
        ColumnReader::FloatColumnReader(r) => decode(r, rows, |v| ParquetValueDecoder::real(v.into())),
        ColumnReader::DoubleColumnReader(r) => decode(r, rows, ParquetValueDecoder::real),
        ColumnReader::ByteArrayColumnReader(r) => {
            decode(r, rows, |v| ParquetValueDecoder::bytes(meaning, v.data()))
        }
        ColumnReader::FixedLenByteArrayColumnReader(r) => {
            decode(r, rows, |v| ParquetValueDecoder::bytes(meaning, v.data()))
        }
    }
}

fn decode<T: DataType>(
    reader: &mut ColumnReaderImpl<T>,
    rows: usize,
    datum: impl Fn(T::T) -> Result<Datum>,
) -> Result<LeafValues> {
    let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::with_capacity(rows));
    let (records, ..) =
        reader.read_records(rows, Some(&mut definitions), Some(&mut repetitions), &mut values)?;
    if records != rows {
        return Err(LeafValues::too_few());
    }
    let values = values.into_iter().map(datum).collect::<Result<_>>()?;
    Ok(LeafValues::new(definitions, repetitions, values))
}
