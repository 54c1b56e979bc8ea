//! What is known of a table's rows.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, IndexId, TableInfo};
use ilmenite_codec::memcomparable::NULL_FLAG;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct TableStatistics {
    /// The store's time when gathering began.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(uint64, tag = "2")]
    pub rows: u64,
    /// The rows that frequent values and buckets are made of.
    #[prost(uint64, tag = "3")]
    pub sampled: u64,
    /// What the store counted for them: old versions are among it.
    #[prost(uint64, tag = "4")]
    pub stored_rows: u64,
    /// By id.
    #[prost(message, repeated, tag = "5")]
    pub columns: Vec<ColumnStatistics>,
    #[prost(message, repeated, tag = "6")]
    pub indexes: Vec<IndexStatistics>,
    /// Some rows as they are stored, for conditions that no column's values decide.
    #[prost(message, repeated, tag = "7")]
    pub kept: Vec<KeptRow>,
}

#[derive(Clone, PartialEq, Message)]
pub struct KeptRow {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
}

/// The values of a column. Of strings only the beginnings count.
#[derive(Clone, PartialEq, Message)]
pub struct ColumnStatistics {
    #[prost(int64, tag = "1")]
    pub id: ColumnId,
    /// Different values, without NULL.
    #[prost(uint64, tag = "2")]
    pub distinct: u64,
    /// Rows that have NULL.
    #[prost(uint64, tag = "3")]
    pub nulls: u64,
    /// Bytes that a row has of it.
    #[prost(double, tag = "4")]
    pub width: f64,
    /// By value.
    #[prost(message, repeated, tag = "5")]
    pub frequent: Vec<Frequent>,
    /// All other values, by value.
    #[prost(message, repeated, tag = "6")]
    pub buckets: Vec<Bucket>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Frequent {
    #[prost(bytes = "vec", tag = "1")]
    pub value: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub rows: u64,
}

/// Values from `low` to `high`, both of which there are.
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
    /// Of the rows, those that have `high`.
    #[prost(uint64, tag = "5")]
    pub at_high: u64,
}

/// How many different values the first columns of an index have together: they may depend on each other.
#[derive(Clone, PartialEq, Message)]
pub struct IndexStatistics {
    #[prost(int64, tag = "1")]
    pub id: IndexId,
    #[prost(int64, repeated, tag = "2")]
    pub columns: Vec<ColumnId>,
    /// Of the first column, of the first two, and so on; NULL is a value here.
    #[prost(uint64, repeated, tag = "3")]
    pub distinct: Vec<u64>,
}

/// Values from `start` to before `end`, as keys hold them; nothing is behind an empty `end`.
#[derive(Debug, Clone, Copy)]
pub struct ValueRange<'a> {
    pub start: &'a [u8],
    pub end: &'a [u8],
    /// `start` is the only one.
    pub point: bool,
}

impl TableStatistics {
    pub fn column(&self, id: ColumnId) -> Option<&ColumnStatistics> {
        let at = self.columns.binary_search_by_key(&id, |column| column.id).ok()?;
        Some(&self.columns[at])
    }

    /// Of a column of which nothing is known yet, the index says how many values there are.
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

    /// Takes over what was known `before` of the columns and indexes that it has nothing of, as the same shares of its own rows.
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

    /// How many rows there are by now, when the store counts so many.
    pub fn rows_now(&self, stored: f64) -> f64 {
        if self.stored_rows == 0 {
            return stored;
        }
        // A store that counted fewer than there were may only have been behind: its catching up is no growth.
        let rows = self.rows as f64;
        (rows * stored / self.stored_rows as f64).min(stored.max(rows))
    }

    /// How much of the table has values within the ranges, now that it has `rows` rows.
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
        // Rows that came since may be like those before, or all have greater values than these: times and numbers that are given in
        // turn. Halfway between the two is off by little either way.
        let behind = known + (beyond * then).min(grown);
        let now = match known < 1.0 {
            true => behind,
            false => (like_before * behind).sqrt(),
        };
        (now / rows).clamp(0.0, 1.0)
    }

    /// How many different combinations of values there are in these columns; `None`: of one of them nothing is known.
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

    /// Of the indexes that begin with several of these columns, in whatever order, the one that does with the most: which these are,
    /// and how many different combinations of values they have.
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
    /// Is more known than how many there are?
    pub fn has_values(&self) -> bool {
        !self.frequent.is_empty() || !self.buckets.is_empty()
    }

    /// Bytes that buckets and frequent values take where they are stored.
    pub fn sizes(&self) -> (usize, usize) {
        let buckets = self.buckets.iter().map(Message::encoded_len).sum();
        let frequent = self.frequent.iter().map(Message::encoded_len).sum();
        (buckets, frequent)
    }

    /// Rows that have exactly this value; 0 when there were none.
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

    /// Rows with values from `start` to before `end`; an empty one is behind all.
    fn rows_between(&self, start: &[u8], end: &[u8]) -> f64 {
        // What lies before a value: NULLs, how many frequent values, how many whole buckets, and rows of the next.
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

    /// The least and the greatest value, if there is any.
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

    /// How far a range goes beyond the greatest value there was, in widths of what there was.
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
    /// Rows of a value that is neither `high` nor frequent.
    fn rows_each(&self) -> f64 {
        (self.rows - self.at_high.min(self.rows)) as f64 / self.distinct.saturating_sub(1).max(1) as f64
    }

    /// Rows with lesser values than this one, which is not beyond `high`: those between lie evenly.
    fn rows_before(&self, value: &[u8]) -> f64 {
        (self.rows - self.at_high.min(self.rows)) as f64 * place(value, &self.low, &self.high).clamp(0.0, 1.0)
    }
}

/// Where a value lies on the way from `low` (0) to `high` (1), by the first bytes in which they differ.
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
    fn a_store_that_catches_up_with_its_count_makes_no_table_larger() {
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
