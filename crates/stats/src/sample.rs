//! Rows drawn evenly from a table, in bounded memory.

use prost::Message;

/// Whether a row is in it hangs on a hash of the row's key alone: so the same table gives the same sample, in however many parts
/// it is read and in whatever order.
pub(crate) struct Sample {
    /// Rows with a greater hash are left out.
    most: u64,
    rows: Vec<SampledRow>,
    bytes: usize,
    max_rows: usize,
    max_bytes: usize,
}

/// Values of some columns.
pub(crate) struct SampledRow {
    hash: u64,
    values: Box<[u8]>,
    /// Where each ends.
    ends: Box<[u32]>,
}

/// A sample on its way to another node.
#[derive(Message)]
pub(crate) struct PackedSample {
    #[prost(uint64, tag = "1")]
    most: u64,
    #[prost(message, repeated, tag = "2")]
    rows: Vec<PackedRow>,
}

#[derive(Message)]
struct PackedRow {
    #[prost(fixed64, tag = "1")]
    hash: u64,
    #[prost(bytes = "vec", tag = "2")]
    values: Vec<u8>,
    #[prost(uint32, repeated, tag = "3")]
    ends: Vec<u32>,
}

impl SampledRow {
    pub(crate) fn value(&self, column: usize) -> &[u8] {
        let start = column
            .checked_sub(1)
            .map_or(0, |before| self.ends[before] as usize);
        &self.values[start..self.ends[column] as usize]
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.values.len() + size_of_val(&*self.ends)
    }
}

impl Sample {
    pub(crate) fn new(max_rows: usize, max_bytes: usize) -> Self {
        Sample {
            most: u64::MAX,
            rows: Vec::new(),
            bytes: 0,
            max_rows,
            max_bytes,
        }
    }

    /// Of no more than about this share of the rows.
    pub(crate) fn at_rate(self, rate: f64) -> Self {
        Sample {
            most: (u64::MAX as f64 * rate) as u64,
            ..self
        }
    }

    /// Is a row with this hash in it?
    #[inline]
    pub(crate) fn takes(&self, hash: u64) -> bool {
        hash <= self.most
    }

    /// A row whose values end there in `values`.
    pub(crate) fn add(&mut self, hash: u64, values: &[u8], ends: &[u32]) {
        if !self.takes(hash) {
            return;
        }
        self.push(SampledRow {
            hash,
            values: values.into(),
            ends: ends.into(),
        });
    }

    fn push(&mut self, row: SampledRow) {
        self.bytes += row.bytes();
        self.rows.push(row);
        self.shrink();
    }

    /// The rows of both.
    pub(crate) fn merge(&mut self, other: Sample) {
        self.most = self.most.min(other.most);
        self.rows.extend(other.rows);
        self.keep_to_most();
        self.shrink();
    }

    pub(crate) fn pack(self) -> PackedSample {
        let rows = self.rows.into_iter().map(|row| PackedRow {
            hash: row.hash,
            values: row.values.into_vec(),
            ends: row.ends.into_vec(),
        });
        PackedSample {
            most: self.most,
            rows: rows.collect(),
        }
    }

    pub(crate) fn merge_packed(&mut self, other: PackedSample) {
        if other.most < self.most {
            self.most = other.most;
            self.keep_to_most();
        }
        for row in other.rows {
            if self.takes(row.hash) {
                self.push(SampledRow {
                    hash: row.hash,
                    values: row.values.into(),
                    ends: row.ends.into(),
                });
            }
        }
    }

    /// Leaves out every other row as long as there are too many.
    fn shrink(&mut self) {
        while self.rows.len() > self.max_rows || (self.bytes > self.max_bytes && self.rows.len() > 1) {
            self.most /= 2;
            self.keep_to_most();
        }
    }

    fn keep_to_most(&mut self) {
        self.rows.retain(|row| row.hash <= self.most);
        self.bytes = self.rows.iter().map(SampledRow::bytes).sum();
    }

    pub(crate) fn rows(&self) -> &[SampledRow] {
        &self.rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(rows: impl Iterator<Item = u64>, max_rows: usize, max_bytes: usize) -> Sample {
        let mut sample = Sample::new(max_rows, max_bytes);
        rows.for_each(|row| {
            let hash = xxhash_rust::xxh3::xxh3_64(&row.to_be_bytes());
            sample.add(hash, &row.to_be_bytes(), &[4, 8]);
        });
        sample
    }

    fn values(sample: &Sample) -> Vec<&[u8]> {
        let mut values: Vec<&[u8]> = sample.rows().iter().map(|row| row.value(1)).collect();
        values.sort_unstable();
        values
    }

    #[test]
    fn a_sample_is_the_same_however_the_rows_are_divided() {
        let whole = drawn(0..10_000, 1000, usize::MAX);
        assert!(
            (500..=1000).contains(&whole.rows().len()),
            "{}",
            whole.rows().len()
        );
        let mut parts = drawn(7_000..10_000, 1000, usize::MAX);
        parts.merge(drawn((0..7_000).rev(), 1000, usize::MAX));
        assert_eq!(values(&whole), values(&parts));
        let mut packed = drawn(7_000..10_000, 1000, usize::MAX);
        packed.merge_packed(drawn(0..7_000, 1000, usize::MAX).pack());
        assert_eq!(values(&whole), values(&packed));
        // As many of the lower half as of the upper, but for chance.
        let low = values(&whole)
            .iter()
            .filter(|value| value[2..] < [19, 136][..])
            .count();
        assert!(
            (low as f64 / whole.rows().len() as f64 - 0.5).abs() < 0.06,
            "{low}"
        );
    }

    /// F259: however wide the rows are.
    #[test]
    fn a_sample_is_bounded_in_bytes_as_well() {
        let sample = drawn(0..10_000, usize::MAX, 20_000);
        assert!(
            sample.bytes <= 20_000 && sample.rows().len() > 100,
            "{}",
            sample.bytes
        );
        assert_eq!(drawn(0..10, usize::MAX, 1).rows().len(), 1);
    }
}
