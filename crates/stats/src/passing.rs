//! Statistics of rows that go by for another purpose, in pieces that may be read on several nodes.

use bytes::Bytes;
use ilmenite_base::off_the_runtime;
use ilmenite_catalog::TableInfo;
use ilmenite_store::{KvBatch, Timestamp};
use ilmenite_table::{Error, Result};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::part::{PackedPart, Part, Reader};
use crate::{Detail, TableStatistics};

/// Pieces may be of very different sizes: none has room for fewer rows in its sample.
const LEAST_SAMPLES: usize = 10_000;

/// What is gathered of some rows of a table.
pub struct Passing {
    part: Part,
    reader: Reader,
}

impl Passing {
    /// For the piece with this number, from 0; that of the first serves for all together. It takes about `memory_bytes` at most.
    ///
    /// A piece with a high number is one of many, so a smaller sample of it is enough.
    pub fn new(table: &TableInfo, piece: u32, memory_bytes: u64) -> Result<Self> {
        let whole = Detail::default();
        let samples = (2 * whole.samples / (piece as usize + 1)).clamp(LEAST_SAMPLES, whole.samples);
        Ok(Passing {
            // The other half is for packing it, or for unpacking another.
            part: Part::new(table, Detail { samples, ..whole }, memory_bytes as usize / 2)?,
            reader: Reader::new(table)?,
        })
    }

    /// Rows as they are stored, each under the key of a record.
    pub fn add(&mut self, rows: &KvBatch) -> Result<()> {
        self.part.add(&mut self.reader, rows)
    }

    /// For [`Passing::add_packed`].
    pub fn pack(self) -> Bytes {
        let mut packed = self.part.pack().encode_to_vec();
        let sum = xxh3_64(&packed);
        packed.extend_from_slice(&sum.to_be_bytes());
        packed.into()
    }

    /// Adds another piece of the same table.
    pub fn add_packed(&mut self, packed: &[u8]) -> Result<()> {
        let part = packed
            .split_last_chunk::<8>()
            .filter(|(part, sum)| xxh3_64(part) == u64::from_be_bytes(**sum))
            .and_then(|(part, _)| PackedPart::decode(part).ok());
        let part = part.ok_or_else(|| Error::Damaged("a piece of statistics cannot be read".into()))?;
        self.part.merge_packed(part)
    }

    /// Of a table that has had these rows and no others, from `since` on: so the store has one version of each.
    pub fn statistics(self, since: Timestamp) -> TableStatistics {
        let made = off_the_runtime(|| self.part.statistics(Detail::default()));
        TableStatistics {
            version: since.0,
            stored_rows: made.rows,
            ..made
        }
    }
}
