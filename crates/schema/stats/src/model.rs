//! Defines table statistics and the cardinality estimates that are derived from them.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, IndexId, TableInfo};
use ilmenite_codec::memcomparable::NULL_FLAG;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct TableStatistics {
    /// The store timestamp at which collection started.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(uint64, tag = "2")]
    pub rows: u64,
    /// The number of sampled rows from which the frequent values and histograms were built.
    #[prost(uint64, tag = "3")]
    pub sampled: u64,
    /// The store's estimate of the table's key count at collection time. It includes old MVCC versions.
    #[prost(uint64, tag = "4")]
    pub stored_rows: u64,
    /// The per-column statistics, sorted by column id.
    #[prost(message, repeated, tag = "5")]
    pub columns: Vec<ColumnStatistics>,
    #[prost(message, repeated, tag = "6")]
    pub indexes: Vec<IndexStatistics>,
    /// A small sample of encoded rows, used to estimate the selectivity of conditions that column statistics
    /// cannot estimate.
    #[prost(message, repeated, tag = "7")]
    pub kept: Vec<RetainedRow>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RetainedRow {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
}

/// The value distribution of one column. Only a prefix of each string is considered.
#[derive(Clone, PartialEq, Message)]
pub struct ColumnStatistics {
    #[prost(int64, tag = "1")]
    pub id: ColumnId,
    /// The number of distinct values, excluding NULL.
    #[prost(uint64, tag = "2")]
    pub distinct: u64,
    /// The number of rows in which the column is NULL.
    #[prost(uint64, tag = "3")]
    pub nulls: u64,
    /// The average size of a value, in bytes.
    #[prost(double, tag = "4")]
    pub width: f64,
    /// The most frequent values (TopN), sorted by value.
    #[prost(message, repeated, tag = "5")]
    pub frequent: Vec<FrequentValue>,
    /// The histogram of all values that are not in `frequent`, sorted by value.
    #[prost(message, repeated, tag = "6")]
    pub buckets: Vec<Bucket>,
}

#[derive(Clone, PartialEq, Message)]
pub struct FrequentValue {
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub rows: u64,
}

/// A histogram bucket for the values from `low` to `high`, inclusive. Both bounds occur in the data.
#[derive(Clone, PartialEq, Message)]
pub struct Bucket {
    #[prost(bytes = "vec", tag = "1")]
    pub low: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub high: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub rows: u64,
    #[prost(uint64, tag = "4")]
    pub distinct: u64,
    /// The number of rows in the bucket whose value equals `high`.
    #[prost(uint64, tag = "5")]
    pub at_high: u64,
}

/// The number of distinct values for each prefix of an index's columns. It cannot be derived from per-column
/// counts, because columns may be correlated.
#[derive(Clone, PartialEq, Message)]
pub struct IndexStatistics {
    #[prost(int64, tag = "1")]
    pub id: IndexId,
    #[prost(int64, repeated, tag = "2")]
    pub columns: Vec<ColumnId>,
    /// The distinct count of the first column, of the first two columns, and so on. NULL counts as a value.
    #[prost(uint64, repeated, tag = "3")]
    pub distinct: Vec<u64>,
}

/// A half-open range `start..end` of values in key encoding. An empty `end` means that there is no upper
/// bound.
#[derive(Debug, Clone, Copy)]
pub struct ValueRange<'a> {
    pub start: &'a [u8],
    pub end: &'a [u8],
    /// Whether the range contains only the value `start`.
    pub point: bool,
}

impl TableStatistics {
    pub fn column(&self, id: ColumnId) -> Option<&ColumnStatistics> {
        let at = self.columns.binary_search_by_key(&id, |column| column.id).ok()?;
        Some(&self.columns[at])
    }

    /// Adds or replaces an index's statistics. If its first column has no statistics yet, that column takes
    /// its distinct count from the index.
    pub(crate) fn add_index(&mut self, index: IndexStatistics) {
        if let (Some(first), Some(distinct)) = (index.columns.first(), index.distinct.first())
            && let Err(at) = self.columns.binary_search_by_key(first, |column| column.id)
        {
            let column = ColumnStatistics {
                id: *first,
                distinct: *distinct,
                ..ColumnStatistics::default()
            };
            self.columns.insert(at, column);
        }
        self.indexes.retain(|known| known.id != index.id);
        self.indexes.push(index);
    }

    /// Copies from `before` the statistics of the columns and indexes that `self` lacks, scaled to the new
    /// row count.
    pub(crate) fn keep_others(&mut self, before: TableStatistics, table: &TableInfo) {
        if before.rows == 0 {
            return;
        }
        let times = self.rows as f64 / before.rows as f64;
        let scale = |rows: &mut u64| *rows = (*rows as f64 * times).round() as u64;
        for mut column in before.columns {
            let found = self.columns.binary_search_by_key(&column.id, |known| known.id);
            let (Err(at), Some(_)) = (found, table.column_by_id(column.id)) else {
                continue;
            };
            scale(&mut column.nulls);
            column.distinct = column.distinct.min(self.rows);
            for frequent in &mut column.frequent {
                scale(&mut frequent.rows);
            }
            for bucket in &mut column.buckets {
                scale(&mut bucket.rows);
                scale(&mut bucket.at_high);
            }
            self.columns.insert(at, column);
        }
        for mut index in before.indexes {
            if table.index_by_id(index.id).is_some() && self.indexes.iter().all(|known| known.id != index.id)
            {
                for distinct in &mut index.distinct {
                    *distinct = self.rows.min(*distinct);
                }
                self.indexes.push(index);
            }
        }
    }

    /// Estimates the current row count from `stored`, the store's current key count.
    pub fn rows_now(&self, stored: f64) -> f64 {
        if self.stored_rows == 0 {
            return stored;
        }
        // Scale the row count by the growth of the store's key estimate, but not beyond the larger of the
        // current estimate and the collected row count. An estimate that was too low at collection time may
        // only have been lagging, and its catching up is not growth.
        let rows = self.rows as f64;
        (rows * stored / self.stored_rows as f64).min(stored.max(rows))
    }

    /// Estimates the selectivity of `ranges` on a column, given that the table currently has `rows` rows.
    pub fn part_within<'r>(
        &self,
        column: &ColumnStatistics,
        ranges: impl IntoIterator<Item = ValueRange<'r>>,
        rows: f64,
    ) -> f64 {
        let (then, rows) = (self.rows.max(1) as f64, rows.max(1.0));
        let (mut known, mut beyond) = (0.0, 0.0);
        for range in ranges {
            known += match range.point {
                true => column.rows_of(range.start),
                false => column.rows_between(range.start, range.end),
            };
            beyond += column.reach(&range);
        }
        let (like_before, grown) = (known * rows / then, rows - then);
        if beyond == 0.0 || grown <= 0.0 {
            return (like_before / rows).clamp(0.0, 1.0);
        }
        // Rows added since collection may follow the old distribution, or may all have larger values, as
        // timestamps and sequential ids do. The geometric mean of the two estimates limits the error in both
        // cases.
        let behind = known + (beyond * then).min(grown);
        let now = match known < 1.0 {
            true => behind,
            false => (like_before * behind).sqrt(),
        };
        (now / rows).clamp(0.0, 1.0)
    }

    /// Estimates the number of distinct value combinations in these columns. Returns `None` if a column has
    /// no statistics.
    pub fn distinct(&self, columns: &[ColumnId]) -> Option<f64> {
        if let Some((of, distinct)) = self.together(columns)
            && of.len() == columns.len()
        {
            return Some(distinct);
        }
        let mut distinct = 1.0;
        for id in columns {
            distinct *= self.column(*id)?.distinct.max(1) as f64;
        }
        Some(distinct.min(self.rows.max(1) as f64))
    }

    /// Finds the longest index prefix that consists of at least two of these columns, in any order. Returns
    /// the prefix's columns and its number of distinct value combinations.
    pub fn together(&self, columns: &[ColumnId]) -> Option<(&[ColumnId], f64)> {
        let of_index = |index: &'_ IndexStatistics| {
            let among = index.columns.iter().take_while(|id| columns.contains(id)).count();
            let distinct = *index.distinct.get(among.checked_sub(1)?)?;
            (among > 1).then_some((among, distinct.max(1) as f64))
        };
        let found = self
            .indexes
            .iter()
            .filter_map(|index| Some((index, of_index(index)?)));
        let (index, (among, distinct)) = found.max_by_key(|(_, (among, _))| *among)?;
        Some((&index.columns[..among], distinct))
    }
}

impl ColumnStatistics {
    /// Returns whether the column has frequent values or a histogram, and not just a distinct count.
    pub fn has_values(&self) -> bool {
        !self.frequent.is_empty() || !self.buckets.is_empty()
    }

    /// Returns the encoded sizes, in bytes, of the histogram and of the frequent values.
    pub fn sizes(&self) -> (usize, usize) {
        let buckets = self.buckets.iter().map(Message::encoded_len).sum();
        let frequent = self.frequent.iter().map(Message::encoded_len).sum();
        (buckets, frequent)
    }

    /// Estimates the number of rows with exactly this value. Returns 0 if the value is neither frequent nor
    /// within a bucket.
    fn rows_of(&self, value: &[u8]) -> f64 {
        if value == [NULL_FLAG] {
            return self.nulls as f64;
        }
        if let Ok(at) = self
            .frequent
            .binary_search_by(|frequent| frequent.value.as_slice().cmp(value))
        {
            return self.frequent[at].rows as f64;
        }
        let at = self
            .buckets
            .partition_point(|bucket| bucket.high.as_slice() < value);
        match self.buckets.get(at) {
            Some(bucket) if bucket.high == value => bucket.at_high as f64,
            Some(bucket) if bucket.low.as_slice() <= value => bucket.rows_each(),
            _ => 0.0,
        }
    }

    /// Estimates the number of rows with values in `start..end`. An empty bound sorts after all values.
    fn rows_between(&self, start: &[u8], end: &[u8]) -> f64 {
        // For a value, computes how many frequent values and whole buckets precede it, and how many rows
        // precede it as NULLs or within its own bucket.
        let before = |value: &[u8]| {
            let is_before = |other: &[u8]| value.is_empty() || other < value;
            let nulls = if is_before(&[NULL_FLAG]) { self.nulls } else { 0 };
            let frequent = self.frequent.partition_point(|of| is_before(&of.value));
            let whole = self.buckets.partition_point(|of| is_before(&of.high));
            let begun = self.buckets.get(whole).filter(|bucket| is_before(&bucket.low));
            let rows = nulls as f64 + begun.map_or(0.0, |bucket| bucket.rows_before(value));
            (frequent, whole, rows)
        };
        let (from, to) = (before(start), before(end));
        let frequent = self.frequent.get(from.0..to.0).unwrap_or_default().iter();
        let whole = self.buckets.get(from.1..to.1).unwrap_or_default().iter();
        let counted = frequent.map(|of| of.rows).chain(whole.map(|of| of.rows));
        counted.fold(0, u64::saturating_add) as f64 + to.2 - from.2
    }

    /// Returns the smallest and largest known values, if there are any.
    fn bounds(&self) -> Option<(&[u8], &[u8])> {
        let frequent = self.frequent.first().zip(self.frequent.last());
        let frequent = frequent.map(|(first, last)| (&*first.value, &*last.value));
        let buckets = self.buckets.first().zip(self.buckets.last());
        let buckets = buckets.map(|(first, last)| (&*first.low, &*last.high));
        match (frequent, buckets) {
            (Some((a, b)), Some((c, d))) => Some((a.min(c), b.max(d))),
            (one, other) => one.or(other),
        }
    }

    /// Returns how far a range extends beyond the largest known value, as a multiple of the width of the
    /// known value range.
    fn reach(&self, range: &ValueRange<'_>) -> f64 {
        let Some((low, high)) = self.bounds() else {
            return if range.point { 0.0 } else { f64::INFINITY };
        };
        if (!range.end.is_empty() && range.end <= high) || range.start == [NULL_FLAG] {
            return 0.0;
        }
        if range.point {
            return match range.start > high {
                true => 1.0 / self.distinct.max(1) as f64,
                false => 0.0,
            };
        }
        if range.end.is_empty() {
            return f64::INFINITY;
        }
        let from = place(range.start.max(high), low, high);
        (place(range.end, low, high) - from).max(0.0)
    }
}

impl Bucket {
    /// Estimates the number of rows for one value in the bucket other than `high`.
    fn rows_each(&self) -> f64 {
        (self.rows - self.at_high.min(self.rows)) as f64 / self.distinct.saturating_sub(1).max(1) as f64
    }

    /// Estimates the number of rows in the bucket that are less than `value`, assuming a uniform
    /// distribution. `value` must not exceed `high`.
    fn rows_before(&self, value: &[u8]) -> f64 {
        (self.rows - self.at_high.min(self.rows)) as f64 * place(value, &self.low, &self.high).clamp(0.0, 1.0)
    }
}

/// Interpolates the position of `value` between `low` (0) and `high` (1), using the first 8 bytes after their
/// common prefix.
fn place(value: &[u8], low: &[u8], high: &[u8]) -> f64 {
    let same = |a: &[u8], b: &[u8]| a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let common = same(value, low).min(same(low, high));
    let number = |bytes: &[u8]| {
        let rest = bytes.get(common..).unwrap_or_default().iter().copied();
        let first = rest.chain(std::iter::repeat(0)).take(8);
        first.fold(0u64, |number, byte| number << 8 | u64::from(byte)) as f64
    };
    let (value, low, high) = (number(value), number(low), number(high));
    match high > low {
        true => (value - low) / (high - low),
        false => f64::from(u8::from(value > low)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_store_count_does_not_inflate_the_row_estimate() {
        let rows_now = |stored_rows: u64, stored: f64| {
            let statistics = TableStatistics {
                rows: 1000,
                stored_rows,
                ..TableStatistics::default()
            };
            statistics.rows_now(stored).round() as u64
        };
        let behind = [250.0, 500.0, 1000.0, 3000.0].map(|stored| rows_now(500, stored));
        assert_eq!(behind, [500, 1000, 1000, 3000]);
        let with_old_versions = [1000.0, 2000.0, 6000.0].map(|stored| rows_now(2000, stored));
        assert_eq!(with_old_versions, [500, 1000, 3000]);
    }
}
