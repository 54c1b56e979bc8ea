//! Accumulates statistics for a subset of a table's rows. Partial results for the same table can be merged.

use bytes::Bytes;
use datasketches::hll::{HllSketch, HllType, HllUnion};
use ilmenite_base::{background, off_the_runtime};
use ilmenite_catalog::{ColumnId, ColumnInfo, IndexId, IndexInfo, SchemaState, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::memcomparable::NULL_FLAG;
use ilmenite_codec::{KeyPartEncoder, RowView};
use ilmenite_store::KvBatch;
use ilmenite_table::{Error, Result, RowExtender, handle_layout, row_column};
use ilmenite_types::TypeCode;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::histogram::{ColumnSample, StatisticsDetail};
use crate::sample::{PackedSample, Sample};
use crate::{ColumnStatistics, IndexStatistics, RetainedRow, TableStatistics};

/// The number of leading characters of a string that statistics consider.
pub const PREFIX_CHARS: usize = 32;
/// The base-2 logarithm of the number of HyperLogLog registers. It gives distinct counts a standard error of
/// 1.6 %.
const SKETCH_SIZE: u8 = 12;
/// The maximum number of complete encoded rows that are retained in the statistics.
const KEPT_ROWS: usize = 512;
const KEPT_BYTES: usize = 256 << 10;
/// The maximum encoded size of one table's statistics.
const MAX_BYTES: usize = 1 << 20;
/// The factor by which the row sample of one piece of a table may exceed an even share of the whole sample.
/// Pieces are at best similar in bytes, and their row counts can differ.
pub(crate) const SLACK: usize = 2;
/// The minimum sample capacity, in rows, for each piece into which a table scan is split, because pieces can
/// differ greatly in size.
const LEAST_SAMPLES: usize = 10_000;
/// The number of comparisons after which a sort yields the CPU to other threads. That many comparisons take
/// some tens of microseconds.
const COMPARED_AT_ONCE: u64 = 1 << 10;
/// The hash that represents NULL.
const NULL_HASH: u64 = 1;

/// Mergeable statistics for a subset of a table's rows.
pub struct PartialStatistics {
    reader: RowValueDecoder,
    detail: StatisticsDetail,
    rows: u64,
    columns: Vec<ColumnAccumulator>,
    indexes: Vec<IndexAccumulator>,
    sample: Sample,
    /// A sample of complete keys and encoded rows.
    kept: Sample,
}

struct ColumnAccumulator {
    id: ColumnId,
    distinct: HllSketch,
    nulls: u64,
    bytes: u64,
}

/// The distinct-count sketches for the column prefixes of one index.
struct IndexAccumulator {
    id: IndexId,
    /// The positions of the index's columns among the analyzed columns.
    columns: Vec<usize>,
    /// The HyperLogLog sketches for the index's column prefixes: one for the first two columns, one for the
    /// first three, and so on.
    distinct: Vec<HllSketch>,
}

/// The serialized form of partial statistics, for transfer to another node.
#[derive(Message)]
struct SerializedPartialStatistics {
    #[prost(uint64, tag = "1")]
    rows: u64,
    #[prost(message, repeated, tag = "2")]
    columns: Vec<PackedColumn>,
    /// The distinct-count sketches for the column prefixes of all indexes, concatenated in index order.
    #[prost(bytes = "vec", repeated, tag = "3")]
    together: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    sample: Option<PackedSample>,
    #[prost(message, optional, tag = "5")]
    kept: Option<PackedSample>,
}

#[derive(Message)]
struct PackedColumn {
    #[prost(bytes = "vec", tag = "1")]
    distinct: Vec<u8>,
    #[prost(uint64, tag = "2")]
    nulls: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
}

/// Decodes rows into key-encoded column values, reusing its buffers.
struct RowValueDecoder {
    keys: KeyPartEncoder,
    extension: RowExtender,
    extended: Vec<u8>,
    values: Vec<u8>,
    ends: Vec<u32>,
    hashes: Vec<u64>,
}

fn sketch() -> Result<HllSketch> {
    HllSketch::new(SKETCH_SIZE, HllType::Hll8)
        .map_err(|e| Error::Bug(format!("cannot create a HyperLogLog sketch: {e}")))
}

fn unite(sketch: &mut HllSketch, other: &HllSketch) -> Result<()> {
    let union =
        HllUnion::new(SKETCH_SIZE).map_err(|e| Error::Bug(format!("cannot create a HyperLogLog union: {e}")));
    let mut union = union?;
    union.update(sketch);
    union.update(other);
    *sketch = union.to_sketch(HllType::Hll8);
    Ok(())
}

fn unite_packed(sketch: &mut HllSketch, other: &[u8]) -> Result<()> {
    let other = HllSketch::deserialize(other)
        .map_err(|e| Error::Damaged(format!("cannot decode a HyperLogLog sketch: {e}")))?;
    unite(sketch, &other)
}

/// Returns whether statistics are collected for this column. Arrays and JSON are excluded because conditions
/// do not use their order. A virtual generated column must be computed for each row, which is worthwhile only
/// if it is indexed.
pub fn is_gathered(table: &TableInfo, column: &ColumnInfo) -> bool {
    let indexed = || {
        let parts = public_indexes(table).flat_map(|index| &index.columns);
        parts.into_iter().any(|part| part.offset == column.offset)
    };
    column.state == SchemaState::Public && has_ordered_values(column) && (!column.is_virtual() || indexed())
}

fn has_ordered_values(column: &ColumnInfo) -> bool {
    !column.field_type.array && column.field_type.tp != TypeCode::Json
}

/// Returns whether the column was requested. `only` lists the requested columns, and `None` means all.
fn is_wanted(only: Option<&[ColumnId]>, column: &ColumnInfo) -> bool {
    only.is_none_or(|only| only.contains(&column.id))
}

fn public_indexes(table: &TableInfo) -> impl Iterator<Item = &IndexInfo> {
    let indexes = table.indexes.iter();
    indexes.filter(|index| index.state == SchemaState::Public && index.has_column_keys())
}

impl PartialStatistics {
    /// Creates an empty accumulator for one of the `parts` subsets into which the table's rows are divided.
    /// Pass 1 for the accumulator that all others are merged into. It uses at most about `memory_bytes` of
    /// memory.
    pub fn new(
        table: &TableInfo,
        only: Option<&[ColumnId]>,
        detail: StatisticsDetail,
        parts: u32,
        memory_bytes: u64,
    ) -> Result<Self> {
        // A schema change requests the columns that it is about to publish.
        let is_pending = |column: &ColumnInfo| {
            only.is_some() && column.state != SchemaState::Public && has_ordered_values(column)
        };
        let gathered = table
            .columns
            .iter()
            .filter(|column| is_gathered(table, column) || is_pending(column));
        let gathered: Vec<&ColumnInfo> = gathered.filter(|column| is_wanted(only, column)).collect();
        let columns = gathered.iter().map(|column| {
            Ok(ColumnAccumulator {
                id: column.id,
                distinct: sketch()?,
                nulls: 0,
                bytes: 0,
            })
        });
        let columns = columns.collect::<Result<_>>()?;
        let mut indexes = Vec::new();
        for index in public_indexes(table) {
            let mut parts = index
                .columns
                .iter()
                .filter_map(|part| table.columns.get(part.offset));
            if !parts.all(|column| is_wanted(only, column)) {
                continue;
            }
            let place = |part: &ilmenite_catalog::IndexColumn| {
                gathered.iter().position(|column| column.offset == part.offset)
            };
            // Count distinct values only for the index prefixes that end before the first column without
            // statistics, such as an array.
            let columns: Vec<usize> = index.columns.iter().map_while(place).collect();
            let together = columns.len().saturating_sub(1);
            indexes.push(IndexAccumulator {
                id: index.id,
                columns,
                distinct: (0..together).map(|_| sketch()).collect::<Result<_>>()?,
            });
        }
        let share = SLACK * detail.samples / parts.max(1) as usize;
        let samples = share.max(LEAST_SAMPLES).min(detail.samples);
        Ok(PartialStatistics {
            reader: RowValueDecoder::new(table, &gathered)?,
            detail,
            rows: 0,
            columns,
            indexes,
            // Give the row sample half of the memory. The other half is for serializing the sample or merging
            // another one into it.
            sample: Sample::new(samples, memory_bytes as usize / 2).at_rate(detail.sample_rate),
            kept: Sample::new(KEPT_ROWS, KEPT_BYTES),
        })
    }

    /// Adds a batch of encoded rows with their record keys.
    pub fn add(&mut self, rows: &KvBatch) -> Result<()> {
        for (at, (key, row)) in rows.iter().enumerate() {
            background::yield_periodically(at);
            self.add_row(key, row)?;
        }
        Ok(())
    }

    fn add_row(&mut self, key: &[u8], stored: &[u8]) -> Result<()> {
        let reader = &mut self.reader;
        let handle = decode_record_handle(key)?;
        let row = reader.extension.extend(stored, handle, &mut reader.extended)?;
        let row = RowView::new(row)?;
        let (values, ends, hashes) = (&mut reader.values, &mut reader.ends, &mut reader.hashes);
        values.clear();
        ends.clear();
        hashes.clear();
        for (at, column) in self.columns.iter_mut().enumerate() {
            let start = values.len();
            column.bytes += reader.keys.append(at, &row, handle, values)? as u64;
            let value = &values[start..];
            let hash = if value == [NULL_FLAG] {
                column.nulls += 1;
                NULL_HASH
            } else {
                let hash = xxh3_64(value);
                column.distinct.update(hash);
                hash
            };
            hashes.push(hash);
            ends.push(values.len() as u32);
        }
        for index in &mut self.indexes {
            let mut together = 0u64;
            for (at, column) in index.columns.iter().enumerate() {
                together = together.rotate_left(23).wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ hashes[*column];
                if let Some(before) = at.checked_sub(1) {
                    index.distinct[before].update(together);
                }
            }
        }
        let hash = xxh3_64(key);
        self.sample.add(hash, values, ends);
        if self.kept.takes(hash) {
            let ends = [key.len() as u32, (key.len() + stored.len()) as u32];
            self.kept.add(hash, &[key, stored].concat(), &ends);
        }
        self.rows += 1;
        Ok(())
    }

    /// Merges in the partial statistics of other rows of the same table.
    pub(crate) fn merge(&mut self, other: PartialStatistics) -> Result<()> {
        self.rows += other.rows;
        for (column, other) in self.columns.iter_mut().zip(other.columns) {
            unite(&mut column.distinct, &other.distinct)?;
            column.nulls += other.nulls;
            column.bytes += other.bytes;
        }
        for (index, other) in self.indexes.iter_mut().zip(other.indexes) {
            for (distinct, other) in index.distinct.iter_mut().zip(other.distinct) {
                unite(distinct, &other)?;
            }
        }
        self.sample.merge(other.sample);
        self.kept.merge(other.kept);
        Ok(())
    }

    /// Serializes the partial statistics, with a checksum, for [`PartialStatistics::merge_packed`].
    pub fn pack(self) -> Bytes {
        let columns = self.columns.iter().map(|column| PackedColumn {
            distinct: column.distinct.serialize(),
            nulls: column.nulls,
            bytes: column.bytes,
        });
        let together = self.indexes.iter().flat_map(|index| &index.distinct);
        let part = SerializedPartialStatistics {
            rows: self.rows,
            columns: columns.collect(),
            together: together.map(HllSketch::serialize).collect(),
            sample: Some(self.sample.pack()),
            kept: Some(self.kept.pack()),
        };
        let mut packed = part.encode_to_vec();
        let sum = xxh3_64(&packed);
        packed.extend_from_slice(&sum.to_be_bytes());
        packed.into()
    }

    /// Merges in serialized partial statistics of the same table, as received from another node.
    pub fn merge_packed(&mut self, packed: &[u8]) -> Result<()> {
        off_the_runtime(|| self.unpack(packed))
    }

    fn unpack(&mut self, packed: &[u8]) -> Result<()> {
        let other = packed
            .split_last_chunk::<8>()
            .filter(|(part, sum)| xxh3_64(part) == u64::from_be_bytes(**sum))
            .and_then(|(part, _)| SerializedPartialStatistics::decode(part).ok());
        let other = other.ok_or_else(|| {
            Error::Damaged("partial statistics have a bad checksum or cannot be decoded".into())
        })?;
        let together: usize = self.indexes.iter().map(|index| index.distinct.len()).sum();
        let fits = other.columns.len() == self.columns.len() && other.together.len() == together;
        let (true, Some(sample), Some(kept)) = (fits, other.sample, other.kept) else {
            return Err(Error::Damaged(
                "partial statistics do not match the table's columns and indexes".into(),
            ));
        };
        self.rows += other.rows;
        for (column, other) in self.columns.iter_mut().zip(other.columns) {
            unite_packed(&mut column.distinct, &other.distinct)?;
            column.nulls += other.nulls;
            column.bytes += other.bytes;
        }
        let together = self.indexes.iter_mut().flat_map(|index| &mut index.distinct);
        for (distinct, other) in together.zip(other.together) {
            unite_packed(distinct, &other)?;
        }
        self.sample.merge_packed(sample);
        self.kept.merge_packed(kept);
        Ok(())
    }

    /// Builds the table's statistics. The caller must fill in `version` and `stored_rows`.
    pub fn statistics(self) -> TableStatistics {
        off_the_runtime(|| self.summary())
    }

    fn summary(&self) -> TableStatistics {
        let mut detail = Some(self.detail);
        let kept = self.kept.rows().iter().map(|row| RetainedRow {
            key: row.value(0).to_vec(),
            row: Bytes::copy_from_slice(row.value(1)),
        });
        let mut statistics = TableStatistics {
            kept: kept.collect(),
            rows: self.rows,
            sampled: self.sample.rows().len() as u64,
            ..TableStatistics::default()
        };
        statistics.columns = self
            .columns
            .iter()
            .map(|column| column.summary(self.rows))
            .collect();
        while let Some(fine) = detail {
            for (at, column) in statistics.columns.iter_mut().enumerate() {
                self.shape(at, column, fine);
            }
            if statistics.encoded_len() <= MAX_BYTES {
                break;
            }
            detail = fine.coarser();
        }
        statistics.columns.sort_unstable_by_key(|column| column.id);
        let indexes = self.indexes.iter().map(|index| self.index(index, &statistics));
        statistics.indexes = indexes.collect();
        statistics
    }

    fn shape(&self, at: usize, column: &mut ColumnStatistics, detail: StatisticsDetail) {
        let sample = self.sample.rows().iter().map(|row| row.value(at));
        let sample = sorted(sample.filter(|value| *value != [NULL_FLAG]));
        let rows = self.rows - column.nulls;
        if sample.len() as u64 == rows {
            column.distinct = sample.chunk_by(|a, b| a == b).count() as u64;
        }
        let values = ColumnSample {
            sample: &sample,
            rows,
            distinct: column.distinct,
        };
        (column.frequent, column.buckets) = values.shape(detail);
    }

    fn index(&self, index: &IndexAccumulator, statistics: &TableStatistics) -> IndexStatistics {
        let ids = index.columns.iter().map(|at| self.columns[*at].id);
        let ids: Vec<ColumnId> = ids.collect();
        let first = ids.first().and_then(|id| statistics.column(*id));
        let first = first.map(|column| column.distinct + u64::from(column.nulls > 0));
        let together = index.distinct.iter().map(|distinct| count(distinct, self.rows));
        IndexStatistics {
            id: index.id,
            distinct: first.into_iter().chain(together).collect(),
            columns: ids,
        }
    }
}

/// Sorts values by their bytes. The first 16 bytes are held inline, so most comparisons avoid following a
/// pointer.
fn sorted<'v>(values: impl Iterator<Item = &'v [u8]>) -> Vec<&'v [u8]> {
    let with_head = |value: &'v [u8]| {
        let mut head = [0u8; 16];
        let length = value.len().min(head.len());
        head[..length].copy_from_slice(&value[..length]);
        (u128::from_be_bytes(head), value)
    };
    let mut values: Vec<(u128, &[u8])> = values.map(with_head).collect();
    let mut compared = 0;
    values.sort_unstable_by(|a, b| {
        compared += 1;
        if compared % COMPARED_AT_ONCE == 0 {
            background::yield_if_due();
        }
        a.cmp(b)
    });
    values.iter().map(|(_, value)| *value).collect()
}

fn count(distinct: &HllSketch, rows: u64) -> u64 {
    (distinct.estimate().round() as u64).min(rows)
}

impl ColumnAccumulator {
    fn summary(&self, rows: u64) -> ColumnStatistics {
        ColumnStatistics {
            id: self.id,
            distinct: count(&self.distinct, rows - self.nulls),
            nulls: self.nulls,
            width: self.bytes as f64 / rows.max(1) as f64,
            frequent: Vec::new(),
            buckets: Vec::new(),
        }
    }
}

impl RowValueDecoder {
    fn new(table: &TableInfo, gathered: &[&ColumnInfo]) -> Result<Self> {
        let columns = gathered.iter().copied().map(row_column);
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let computed =
            |column: &ColumnInfo| column.is_virtual() && gathered.iter().any(|wanted| wanted.id == column.id);
        Ok(RowValueDecoder {
            keys: KeyPartEncoder::new(&columns, &handle_layout(table)?, PREFIX_CHARS)?,
            extension: RowExtender::new(table, computed)?,
            extended: Vec::new(),
            values: Vec::new(),
            ends: Vec::new(),
            hashes: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn values_of_any_length_sort_in_byte_order() {
        let values: [&[u8]; 7] = [
            b"",
            b"\0",
            b"0123456789abcdef",
            b"0123456789abcdef\0",
            b"0123456789abcdefg",
            b"a",
            b"a\0",
        ];
        assert_eq!(super::sorted(values.into_iter().rev()), values);
    }
}
