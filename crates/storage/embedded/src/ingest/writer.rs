//! Turns the sorted pairs of an ingest or of a staged piece into entries, and makes them visible together. It blocks
//! its thread.

use std::sync::Arc;

use fjall::{PersistMode, UserKey, UserValue};

use super::incremental_sync::IncrementalSstSync;
use crate::core::Core;
use crate::format;
use crate::keyspaces::{DataSize, VersionedKeyspace};
use crate::log::LoggedIngest;
use ilmenite_base::background;
use ilmenite_fjall_internals::sst_writer::SstWriter;
use ilmenite_fjall_internals::{hidden_api, map_io};
use ilmenite_store::{Error, KvBatch, Result, Timestamp};

/// The result of asking for the next pairs.
pub(crate) enum Input {
    /// The batch has them.
    Batch,
    /// There are no more. The mode applies if the pairs are few enough to be written through the journal.
    Finish(PersistMode),
}

/// Converts the pairs of an ingest to entries.
pub(crate) struct EntryEncoder {
    ts: Timestamp,
    entries: u64,
    suffix: [u8; format::SUFFIX_LEN],
    /// The kind byte to put before each value, or `None` if the values already have one.
    kind: Option<u8>,
    /// The keys of the first and of the latest entry.
    first_entry: Vec<u8>,
    entry: Vec<u8>,
    raw: Vec<u8>,
}

impl EntryEncoder {
    /// `encoded` is whether the values already have a kind byte, and so may be delete markers.
    pub(crate) fn new(ts: Timestamp, encoded: bool) -> Self {
        EntryEncoder {
            ts,
            entries: 0,
            suffix: format::suffix(ts),
            kind: (!encoded).then_some(format::KIND_PUT),
            first_entry: Vec::new(),
            entry: Vec::new(),
            raw: Vec::new(),
        }
    }

    /// Passes the key, kind byte and value of each entry of the batch to `write`, and appends the entries to
    /// the replication log if it is enabled.
    fn write(
        &mut self,
        keyspace: &VersionedKeyspace,
        batch: &KvBatch,
        logged: Option<&LoggedIngest<'_>>,
        mut write: impl FnMut(&[u8], Option<u8>, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut record = logged.map(|logged| logged.record(&keyspace.name));
        for (index, (key, value)) in batch.iter().enumerate() {
            background::yield_periodically(index);
            self.entry.clear();
            keyspace.encode_key(key, &mut self.entry);
            self.entry.extend_from_slice(&self.suffix);
            if self.first_entry.is_empty() {
                self.first_entry.clone_from(&self.entry);
            }
            if let Some(record) = &mut record {
                self.raw.clear();
                self.raw.extend(self.kind);
                self.raw.extend_from_slice(value);
                record.entry(&self.entry, &self.raw);
            }
            write(&self.entry, self.kind, value)?;
        }
        if let Some((logged, record)) = logged.zip(record) {
            logged.append(record, self.kind.is_some());
        }
        self.entries += batch.len() as u64;
        Ok(())
    }

    /// Returns the number of entries in the SSTs whose key ranges overlap the entries written so far.
    fn overlapped_entries(&self, keyspace: &VersionedKeyspace) -> u64 {
        let (last, mut entries) = (format::split(&self.entry).map(|(key, _)| key), 0);
        hidden_api::for_each_sst(&keyspace.inner, |sst| {
            let first = format::split(sst.first_key).map(|(key, _)| key);
            if first <= last && *self.first_entry <= *sst.last_key {
                entries += sst.entries;
            }
        });
        entries
    }

    /// Counts the versions that the ingest may supersede, up to `max_entries`, so that garbage collection sweeps a
    /// rewritten table. A large transaction, whose values are already encoded, counts its own.
    fn count_garbage(&self, keyspace: &VersionedKeyspace, max_entries: u64) {
        if self.kind.is_some() {
            keyspace.garbage.add(self.entries.min(max_entries), self.ts);
        }
    }
}

fn range_deleted() -> Error {
    Error::Aborted("the range was deleted during the ingest, so the ingested keys were discarded".into())
}

/// Writes the pairs with which `next` fills its batch. If that fails, no written data becomes visible.
pub(crate) fn write_all(
    core: &Core,
    mut keyspace: Arc<VersionedKeyspace>,
    mut encoder: EntryEncoder,
    mut next: impl FnMut(&mut KvBatch) -> Result<Input>,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let (mut buffered, mut size) = (Vec::new(), DataSize::default());
    while keyspace.is_shared() {
        let mut batch = KvBatch::new();
        if let Input::Finish(mode) = next(&mut batch)? {
            background::restart_time_slice();
            return write_batch(core, &keyspace, &mut encoder, &buffered, size, mode);
        }
        size.entries += batch.len() as u64;
        size.bytes += batch.bytes() as u64;
        buffered.push(batch);
        if keyspaces.exceeds_slot(size) {
            keyspaces.promote(&keyspace)?;
            let promoted = keyspaces.current(&keyspace, &keyspaces.pin());
            keyspace = promoted.ok_or_else(range_deleted)?;
        }
    }
    let mut buffered = buffered.into_iter();
    write_ssts(core, &keyspace, &mut encoder, |batch| match buffered.next() {
        Some(earlier) => {
            *batch = earlier;
            Ok(Input::Batch)
        }
        None => next(batch),
    })
}

/// Writes a small ingest through the journal.
fn write_batch(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    encoder: &mut EntryEncoder,
    batches: &[KvBatch],
    size: DataSize,
    mode: PersistMode,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let mut logged = core.log.as_ref().map(|log| LoggedIngest::begin(log, keyspaces));
    let mut entries = Vec::with_capacity(size.entries as usize);
    for batch in batches {
        encoder.write(keyspace, batch, logged.as_ref(), |entry, kind, value| {
            let raw = [kind.as_slice(), value].concat();
            entries.push((UserKey::from(entry), UserValue::from(raw)));
            Ok(())
        })?;
    }
    keyspaces.prepare_write(&keyspace.prefix, size)?;
    finish(core, keyspace, encoder, |current| {
        encoder.count_garbage(current, u64::MAX);
        let mut batch = keyspaces.db.batch().durability(Some(mode));
        for (entry, raw) in entries {
            current.insert(&mut batch, entry, raw);
        }
        match &mut logged {
            Some(logged) => logged.publish(batch),
            None => keyspaces.commit(batch),
        }
    })
}

fn write_ssts(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    encoder: &mut EntryEncoder,
    mut next: impl FnMut(&mut KvBatch) -> Result<Input>,
) -> Result<()> {
    let keyspaces = &core.keyspaces;
    let map_err = |e| keyspaces.map_error(e);
    let not_written = |e: std::io::Error| map_io(&keyspaces.path, &e);
    let writer = keyspaces.compactions.sst_writer(&keyspace.inner);
    let writer = writer.ok_or_else(range_deleted)?;
    let (mut ssts, mut sync) = (SstWriter::new(&keyspace.inner), IncrementalSstSync::new());
    let mut logged = core.log.as_ref().map(|log| LoggedIngest::begin(log, keyspaces));
    let mut batch = KvBatch::new();
    while let Input::Batch = next(&mut batch)? {
        background::restart_time_slice();
        encoder.write(keyspace, &batch, logged.as_ref(), |entry, kind, value| {
            ssts.add(entry, kind, value).map_err(map_err)
        })?;
        if let Some(file) = ssts.open_file() {
            sync.wrote(file, batch.bytes()).map_err(not_written)?;
        }
    }
    background::restart_time_slice();
    if let Some(logged) = &mut logged {
        logged.prepare_attachment(&keyspace.name, &encoder.first_entry, &encoder.entry)?;
    }
    let failed = |error| keyspaces.map_manifest_error(&keyspace.inner, error);
    let ssts = ssts.finish(&keyspaces.db).map_err(failed)?;
    finish(core, keyspace, encoder, |current| {
        encoder.count_garbage(current, encoder.overlapped_entries(current));
        ssts.attach().map_err(failed)?;
        logged
            .as_mut()
            .map_or(Ok(()), |logged| logged.publish(keyspaces.db.batch()))
    })?;
    writer.finish();
    Ok(())
}

/// Makes the ingested entries visible by calling `attach` with the partition's current keyspace.
fn finish(
    core: &Core,
    keyspace: &Arc<VersionedKeyspace>,
    encoder: &EntryEncoder,
    attach: impl FnOnce(&VersionedKeyspace) -> Result<()>,
) -> Result<()> {
    fail::fail_point!("embedded::ingest::before", |kind| Err(Error::injected(
        kind,
        Error::Io("injected before the ingest was finished".into())
    )));
    let keyspaces = &core.keyspaces;
    let pin = keyspaces.pin();
    let current = keyspaces.current(keyspace, &pin).ok_or_else(range_deleted)?;
    keyspaces.check_writable(&current.inner, &current.prefix)?;
    let attached = attach(&current);
    // The entries may be visible despite an error.
    current.clear_caches();
    // The versions of a piece stay invisible until its commit.
    if encoder.kind.is_some() {
        keyspaces
            .change_times
            .note(&current.prefix, core.oracle.last().next());
    }
    attached?;
    fail::fail_point!("embedded::ingest::after", |kind| Err(Error::injected(
        kind,
        Error::Io("injected after the ingest was finished".into())
    )));
    Ok(())
}
