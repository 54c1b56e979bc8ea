//! Draws a uniform sample of a table's rows in bounded memory.

use prost::Message;

/// A sample of rows. Membership depends only on a hash of the row's key, so a table yields the same sample
/// however the scan is split or ordered.
pub(crate) struct Sample {
    /// The sampling threshold. A row is excluded from the sample if the hash of its key is greater.
    most: u64,
    rows: Vec<SampledRow>,
    bytes: usize,
    max_rows: usize,
    max_bytes: usize,
}

/// The column values of one sampled row.
pub(crate) struct SampledRow {
    hash: u64,
    values: Box<[u8]>,
    /// The end offset of each value in `values`.
    ends: Box<[u32]>,
}

/// The serialized form of a sample, for transfer to another node.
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

    /// Limits the sample to about the fraction `rate` of all rows.
    pub(crate) fn at_rate(self, rate: f64) -> Self {
        Sample {
            most: (u64::MAX as f64 * rate) as u64,
            ..self
        }
    }

    /// Returns whether a row with this hash belongs in the sample.
    #[inline]
    pub(crate) fn takes(&self, hash: u64) -> bool {
        hash <= self.most
    }

    /// Adds a row if its hash qualifies. `ends` holds the end offset of each column value in `values`.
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

    /// Merges another sample into this one, using the lower of the two hash thresholds.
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

    /// Halves the hash threshold, which drops about half of the rows, until the sample is within its row and
    /// byte limits.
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
        // About half of the sampled rows must come from the lower half of the key range.
        let low = values(&whole)
            .iter()
            .filter(|value| value[2..] < [19, 136][..])
            .count();
        assert!(
            (low as f64 / whole.rows().len() as f64 - 0.5).abs() < 0.06,
            "{low}"
        );
    }

    /// A sample must stay within its size limit in bytes, however wide the rows are.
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
