//! Loads salvaged entries into the new directory, and leaves out the deltas whose base was lost.

use std::collections::BTreeSet;
use std::path::Path;

use fjall::Slice;

use crate::format;
use crate::log::{LogPosition, LogRecordBuilder, Replica};
use crate::options::EmbeddedOptions;
use ilmenite_store::{Result, Timestamp};

/// The size in bytes at which a record is applied. Each record becomes one SST.
const RECORD_BYTES: usize = 32 << 20;

pub(super) struct SalvageWriter {
    replica: Replica,
    /// The name of the keyspace that is being written, and its entries that are not applied yet.
    name: String,
    record: Option<LogRecordBuilder>,
    /// The versions of one key from its first delta on, until the bases of those deltas have been seen.
    buffered: Vec<(Slice, Slice)>,
    awaited_bases: BTreeSet<Timestamp>,
    /// The keyspace name and the entry key of each delta that was left out.
    dropped_deltas: Vec<(String, Slice)>,
    newest: Timestamp,
}

impl SalvageWriter {
    pub(super) fn new(to: &Path, options: &EmbeddedOptions) -> Result<SalvageWriter> {
        Ok(SalvageWriter {
            replica: Replica::open(to, options)?,
            name: String::new(),
            record: None,
            buffered: Vec::new(),
            awaited_bases: BTreeSet::new(),
            dropped_deltas: Vec::new(),
            newest: Timestamp::ZERO,
        })
    }

    /// Ends the current keyspace, and begins the named one, whose entries must be added in key order.
    pub(super) fn begin(&mut self, name: &str) -> Result<()> {
        self.release_buffered()?;
        self.apply()?;
        name.clone_into(&mut self.name);
        Ok(())
    }

    pub(super) fn add_row(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let record = self
            .record
            .get_or_insert_with(|| LogRecordBuilder::entries(0, &self.name));
        record.entry(key, value);
        match record.bytes() >= RECORD_BYTES {
            true => self.apply(),
            false => Ok(()),
        }
    }

    pub(super) fn add_version(&mut self, entry: Slice, value: Slice) -> Result<()> {
        let Some((key, ts)) = format::split(&entry) else {
            return Ok(());
        };
        self.newest = self.newest.max(ts);
        let buffered_key = self.buffered.first().and_then(|(first, _)| format::split(first));
        if self.awaited_bases.is_empty() || buffered_key.is_some_and(|(buffered, _)| buffered != key) {
            self.release_buffered()?;
        }
        match format::split_delta(&value) {
            Some((base, _)) => self.awaited_bases.insert(base),
            None => self.awaited_bases.remove(&ts),
        };
        self.buffered.push((entry, value));
        Ok(())
    }

    fn release_buffered(&mut self) -> Result<()> {
        let mut buffered = std::mem::take(&mut self.buffered);
        for (entry, value) in buffered.drain(..) {
            match format::split_delta(&value).is_some_and(|(base, _)| self.awaited_bases.contains(&base)) {
                true => self.dropped_deltas.push((self.name.clone(), entry)),
                false => self.add_row(&entry, &value)?,
            }
        }
        self.buffered = buffered;
        self.awaited_bases.clear();
        Ok(())
    }

    fn apply(&mut self) -> Result<()> {
        match self.record.take() {
            Some(record) => self.replica.apply(&record.finish(), Timestamp::MAX).map(drop),
            None => Ok(()),
        }
    }

    /// Applies the records of interrupted range deletions, and completes the directory. Its timestamps continue
    /// after `bound`. Returns the deltas that were left out.
    pub(super) fn finish<'r>(
        mut self,
        deletions: impl Iterator<Item = &'r [u8]>,
        bound: Timestamp,
    ) -> Result<Vec<(String, Slice)>> {
        self.release_buffered()?;
        self.apply()?;
        for record in deletions {
            self.replica.apply(record, Timestamp::MAX)?;
        }
        self.replica
            .reached(LogPosition::of_new_timeline(), self.newest.max(bound))?;
        Ok(self.dropped_deltas)
    }
}
