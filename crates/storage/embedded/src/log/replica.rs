//! A replica directory, which applies the replication log of a primary store. A replica serves no reads.
//! Opening its directory as a store promotes it, and it then stops following the primary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fjall::{Keyspace, OwnedWriteBatch, PersistMode};

use super::checksum::RangeSnapshot;
use super::held_ingests::HeldIngests;
use super::record::{Record, RecordFields, StreamEntries};
use super::{LogPosition, is_replica};
use crate::change_feed::records;
use crate::core::Core;
use crate::delete_range::delete_range;
use crate::disk_space::WritePurpose;
use crate::keyspaces::{DataSize, META_NAME, VersionedKeyspace, prefix_of};
use crate::options::EmbeddedOptions;
use crate::{directory_format, meta, open, replacement, staged, twophase};
use ilmenite_fjall_internals::map_io;
use ilmenite_fjall_internals::sst_writer::SstWriter;
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

/// The minimum size, in bytes, at which the replica writes the entries of an ingest or base backup directly
/// as an SST. Smaller amounts are written as a normal batch.
const TABLE_BYTES: u64 = 1 << 20;

/// A directory that applies a primary store's replication log. Dropping the replica closes the directory.
pub struct Replica {
    core: Arc<Core>,
    position: Option<LogPosition>,
    /// The primary's latest GC safe point, and the start timestamp of the oldest transaction whose status the
    /// primary still needs. `None` means that the replica has already collected garbage up to them.
    garbage: Option<(Timestamp, Timestamp)>,
    condition: ReplicaCondition,
    held: HeldIngests,
    /// The files of the ingests that have ended in the records since `position`.
    ended: Vec<PathBuf>,
    /// Whether no record after `position` has been applied. After a crash, that is not known.
    is_at_position: bool,
    /// The range that the primary's next checksum describes, and the name of its partition.
    checked: Option<(RangeSnapshot, String)>,
}

/// The consistency state of a replica, relative to its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaCondition {
    /// It may have applied a log of format 1, which includes abandoned ingests.
    Suspect,
    Sound,
    /// The checksum record that ends at this position did not match.
    DiffersAt(LogPosition),
}

impl ReplicaCondition {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            ReplicaCondition::Suspect => Vec::new(),
            ReplicaCondition::Sound => vec![1],
            ReplicaCondition::DiffersAt(position) => position.encode().to_vec(),
        }
    }

    fn decode(row: &[u8]) -> Self {
        match row {
            [1] => ReplicaCondition::Sound,
            _ => LogPosition::decode(row).map_or(ReplicaCondition::Suspect, ReplicaCondition::DiffersAt),
        }
    }
}

/// The keyspace name and the buffered entries of each ingest or base backup stream, by stream id.
type Streams<'a> = BTreeMap<u64, (&'a [u8], Vec<RecordFields<'a>>)>;

fn add_to<'a>(streams: &mut Streams<'a>, part: StreamEntries<'a>) {
    let (_, all) = streams.entry(part.stream).or_insert((part.keyspace, Vec::new()));
    all.push(part.entries);
}

/// The keyspace that a record names.
enum Target {
    Versioned(Arc<VersionedKeyspace>),
    Plain(Keyspace),
}

impl Target {
    /// Adds a write with timestamp `ts` to the batch. A `None` value removes the key.
    fn write(&self, batch: &mut OwnedWriteBatch, key: &[u8], value: Option<&[u8]>, ts: Timestamp) {
        match (self, value) {
            (Target::Versioned(keyspace), Some(value)) => {
                // The replica cannot tell whether a committed write supersedes an older version, so count it
                // as garbage.
                keyspace.garbage.add(u64::from(ts != Timestamp::ZERO), ts);
                keyspace.insert(batch, key.into(), value.into());
            }
            (Target::Versioned(keyspace), None) => keyspace.remove(batch, key.into()),
            (Target::Plain(keyspace), Some(value)) => batch.insert(keyspace, key, value),
            (Target::Plain(keyspace), None) => batch.remove(keyspace, key),
        }
    }
}

impl Replica {
    /// Opens a replica, or creates one if the directory is missing or empty. Returns `Invalid` if the
    /// directory contains a non-replica store with data.
    pub fn open(path: &Path, options: &EmbeddedOptions) -> Result<Replica> {
        let options = EmbeddedOptions {
            // The primary decides when locks are resolved and when garbage is collected, so the replica does
            // neither on its own.
            two_phase: true,
            gc_interval: Duration::MAX,
            ..options.clone()
        };
        let core = open::open_replica(PathBuf::from(path), options)?;
        let mut replica = Replica {
            core,
            position: None,
            garbage: None,
            condition: ReplicaCondition::Suspect,
            held: HeldIngests::new(path),
            ended: Vec::new(),
            is_at_position: false,
            checked: None,
        };
        let keyspaces = &replica.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        if !is_replica(keyspaces)? {
            if keyspaces.all().len() > 1 || !keyspaces.default.inner.is_empty().map_err(map_err)? {
                let path = path.display();
                return Err(Error::Invalid(format!(
                    "cannot use {path} as a replica because it already contains a store's data; use an \
                     empty directory"
                )));
            }
            keyspaces.meta.insert(meta::REPLICA, []).map_err(map_err)?;
            keyspaces.meta.remove(meta::LOG_POSITION).map_err(map_err)?;
        }
        let row = keyspaces.meta.get(meta::REPLICA).map_err(map_err)?;
        replica.condition = ReplicaCondition::decode(row.as_deref().unwrap_or_default());
        replica.position = LogPosition::stored(&replica.core.keyspaces)?;
        Ok(replica)
    }

    /// Returns the log position that the replica has reached, or `None` if it has no complete base backup.
    pub fn position(&self) -> Option<LogPosition> {
        self.position
    }

    pub fn condition(&self) -> ReplicaCondition {
        self.condition
    }

    /// Sets the condition, which becomes durable with the next position.
    pub fn set_condition(&mut self, condition: ReplicaCondition) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let stored = keyspaces.meta.insert(meta::REPLICA, condition.encode());
        stored.map_err(|e| keyspaces.map_error(e))?;
        self.condition = condition;
        Ok(())
    }

    /// Returns whether a write has failed, so that the replica must be opened again.
    pub fn has_failed(&self) -> bool {
        self.core.keyspaces.health.check().is_err()
    }

    /// Returns an unused path for a replica that is to replace this one.
    pub fn begin_replacement(&self) -> Result<PathBuf> {
        replacement::begin(&self.core.path).map_err(|e| map_io(&self.core.path, &e))
    }

    /// Closes this replica, and lets the closed replica at the path from `begin_replacement` take its place
    /// when the directory is opened again.
    pub fn complete_replacement(self) -> Result<()> {
        replacement::complete(&self.core.path).map_err(|e| map_io(&self.core.path, &e))?;
        self.held.clear()
    }

    /// Deletes all data, in preparation for applying a base backup.
    pub fn clear(&mut self) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        (self.position, self.garbage, self.checked) = (None, None, None);
        let mut batch = keyspaces.db.batch();
        for key in [meta::LOG_POSITION, meta::GC_SAFE_POINT, meta::GC_GOAL] {
            batch.remove(&keyspaces.meta, key);
        }
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [(&own.locks, &b""[..]), (&own.status, b"")]);
        let of_meta = [meta::INGESTED, meta::SERVER, meta::STAGED, meta::STAGED_COMMIT];
        let of_meta = of_meta.map(|of| (&keyspaces.meta, of));
        for (keyspace, prefix) in own.chain(of_meta) {
            for row in keyspace.prefix(prefix) {
                batch.remove(keyspace, row.key().map_err(map_err)?);
            }
        }
        let batch = batch.durability(Some(PersistMode::SyncData));
        batch.commit().map_err(map_err)?;
        self.held.clear()?;
        delete_range(&self.core, &KeyRange::default())
    }

    /// Applies records from a base backup or the log, stopping at the first batch whose timestamp is later
    /// than `until`. Returns the number of bytes applied. Applying the same records again changes nothing.
    pub fn apply(&mut self, records: &[u8], until: Timestamp) -> Result<usize> {
        self.core.check_space(WritePurpose::Data)?;
        let offset = self.position.map_or(0, |position| position.offset);
        let can_compare = std::mem::take(&mut self.is_at_position);
        self.ended.clear();
        let (mut streams, mut running) = (Streams::new(), BTreeMap::<u64, Vec<&[u8]>>::new());
        let (mut rest, mut applied) = (records, 0);
        while !rest.is_empty() {
            let record = Record::take(&mut rest).ok_or_else(|| self.damaged())?;
            let record_end = records.len() - rest.len();
            match record {
                Record::Batch(ts, _) if ts > until => break,
                Record::Batch(ts, writes) => self.write(ts, writes)?,
                Record::Entries(part) => add_to(&mut streams, part),
                Record::IngestEntries(part) => {
                    running
                        .entry(part.stream)
                        .or_default()
                        .push(&records[applied..record_end]);
                }
                Record::Publish(stream) => {
                    for file in self.held.files(Some(stream), offset)? {
                        self.publish(&[&std::fs::read(&file).map_err(|e| map_io(&file, &e))?])?;
                        self.ended.push(file);
                    }
                    self.publish(&running.remove(&stream).unwrap_or_default())?;
                }
                Record::Abandon(stream) => {
                    self.ended.extend(self.held.files(stream, offset)?);
                    running.retain(|id, _| stream.is_some_and(|stream| stream != *id));
                }
                Record::Snapshot { keyspace, start } => {
                    self.ingest(std::mem::take(&mut streams))?;
                    self.checked = can_compare.then(|| self.snapshot(keyspace, start)).transpose()?;
                }
                Record::Checksum { end, sum } => self.compare(end, sum, offset + record_end as u64)?,
                Record::DeleteRange(range) => {
                    self.ingest(std::mem::take(&mut streams))?;
                    delete_range(&self.core, &range)?;
                }
                Record::SafePoint {
                    safe_point,
                    oldest_status,
                } => self.garbage = Some((safe_point, oldest_status)),
            }
            applied = record_end;
        }
        self.ingest(streams)?;
        for (stream, records) in running {
            self.held.store(stream, offset, &records)?;
        }
        Ok(applied)
    }

    /// Applies runs of consecutive `IngestEntries` records of one ingest.
    fn publish(&self, runs: &[&[u8]]) -> Result<()> {
        let mut streams = Streams::new();
        for mut rest in runs.iter().copied() {
            while !rest.is_empty() {
                let Some(Record::IngestEntries(part)) = Record::take(&mut rest) else {
                    return Err(self.damaged());
                };
                add_to(&mut streams, part);
            }
        }
        self.ingest(streams)
    }

    fn snapshot(&self, name: &[u8], start: &[u8]) -> Result<(RangeSnapshot, String)> {
        let (keyspaces, prefix) = (
            &self.core.keyspaces,
            prefix_of(name).ok_or_else(|| self.damaged())?,
        );
        staged::load(keyspaces, self.core.gc.safe_point())?;
        Ok((
            RangeSnapshot::new(keyspaces, &prefix, start),
            String::from_utf8_lossy(name).into_owned(),
        ))
    }

    /// Compares the latest snapshot with the primary's checksum, whose record ends at `offset`.
    fn compare(&mut self, end: &[u8], expected: u128, offset: u64) -> Result<()> {
        let Some(((snapshot, keyspace), position)) = self.checked.take().zip(self.position) else {
            return Ok(());
        };
        let mut unlimited_bytes = u64::MAX;
        let cause = match snapshot.sum(&self.core.keyspaces, end, &mut unlimited_bytes) {
            Ok((sum, _)) if sum == expected => return Ok(()),
            Ok(_) => "the checksums differ".to_owned(),
            Err(error @ Error::Damaged { .. }) => error.to_string(),
            Err(error) => return Err(error),
        };
        if matches!(self.condition, ReplicaCondition::DiffersAt(_)) {
            return Ok(());
        }
        tracing::error!(
            keyspace,
            cause,
            "the data from the archived log differs from the leader's"
        );
        self.set_condition(ReplicaCondition::DiffersAt(LogPosition { offset, ..position }))
    }

    /// Durably records that all records before `position` are applied and that the primary's clock has
    /// reached `ts`.
    pub fn reached(&mut self, position: LogPosition, ts: Timestamp) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        self.core.oracle.pass(ts)?;
        let mut batch = keyspaces.db.batch();
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, position.encode());
        let batch = batch.durability(Some(PersistMode::SyncData));
        keyspaces.commit(batch)?;
        (self.position, self.is_at_position) = (Some(position), true);
        for file in self.ended.drain(..) {
            replacement::remove(&file).map_err(|e| map_io(&file, &e))?;
        }
        Ok(())
    }

    /// Removes the versions and transaction statuses that the primary was allowed to remove at the replica's
    /// position.
    pub fn collect_garbage(&mut self) -> Result<()> {
        let Some((safe_point, oldest_status)) = self.garbage.take() else {
            return Ok(());
        };
        let Core {
            keyspaces,
            gc,
            shutdown,
            ..
        } = &*self.core;
        // No transaction that began before the safe point can still be active on the primary, so the
        // uncommitted writes of such transactions count as rolled back.
        staged::load(keyspaces, safe_point)?;
        gc.follow(keyspaces, safe_point, shutdown)?;
        staged::forget(&self.core)?;
        records::forget(&self.core)?;
        twophase::forget(&self.core, oldest_status).map(drop)
    }

    fn write(&self, ts: Timestamp, mut writes: RecordFields<'_>) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let mut sizes: BTreeMap<&[u8], DataSize> = BTreeMap::new();
        let mut ahead = writes.clone();
        while !ahead.is_empty() {
            let (name, key, value) = ahead.write().ok_or_else(|| self.damaged())?;
            let size = sizes.entry(name).or_default();
            size.add(key.len() + value.map_or(0, <[u8]>::len));
        }
        let targets = sizes
            .into_iter()
            .map(|(name, size)| Ok((name, self.target(name, size)?)));
        let targets = targets.collect::<Result<BTreeMap<_, _>>>()?;
        let mut batch = keyspaces.db.batch();
        while let Some((name, key, value)) = writes.write() {
            if !self.is_downgrade(name, key, value)? {
                targets[name].write(&mut batch, key, value, ts);
            }
        }
        batch.commit().map_err(|e| keyspaces.map_error(e))?;
        self.core.oracle.pass(ts)
    }

    /// Applies `directory_format::is_downgrade` to a write of the format row.
    fn is_downgrade(&self, keyspace: &[u8], key: &[u8], value: Option<&[u8]>) -> Result<bool> {
        let row = value.filter(|_| key == meta::FORMAT && keyspace == META_NAME.as_bytes());
        row.map_or(Ok(false), |row| directory_format::is_downgrade(&self.core, row))
    }

    fn ingest(&self, streams: Streams<'_>) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        for (name, records) in streams.into_values() {
            let (mut entries, mut size) = (Vec::new(), DataSize::default());
            for mut record in records {
                while !record.is_empty() {
                    let (key, value) = record.entry().ok_or_else(|| self.damaged())?;
                    size.add(key.len() + value.len());
                    entries.push((key, value));
                }
            }
            let target = self.target(name, size)?;
            if let Target::Versioned(keyspace) = &target {
                // The entries may supersede older versions.
                keyspace.garbage.add(1, Timestamp::ZERO);
                if size.bytes >= TABLE_BYTES && !keyspace.is_shared() {
                    let written = self.write_ssts(&keyspace.inner, entries);
                    written.map_err(|e| keyspaces.map_manifest_error(&keyspace.inner, e))?;
                    continue;
                }
            }
            let mut batch = keyspaces.db.batch();
            for (key, value) in entries {
                if !self.is_downgrade(name, key, Some(value))? {
                    target.write(&mut batch, key, Some(value), Timestamp::ZERO);
                }
            }
            batch.commit().map_err(map_err)?;
        }
        Ok(())
    }

    fn write_ssts(&self, keyspace: &Keyspace, entries: Vec<(&[u8], &[u8])>) -> fjall::Result<()> {
        let keyspaces = &self.core.keyspaces;
        let writer = keyspaces.compactions.sst_writer(keyspace);
        let mut ssts = SstWriter::new(keyspace);
        for (key, value) in entries {
            ssts.add(key, None, value)?;
        }
        ssts.finish(&keyspaces.db)?.attach()?;
        if let Some(writer) = writer {
            writer.finish();
        }
        Ok(())
    }

    /// Returns or creates the named keyspace, for a write of the given size. The result stays valid, because
    /// only the thread that applies the log drops or promotes a replica's partitions.
    fn target(&self, name: &[u8], size: DataSize) -> Result<Target> {
        let keyspaces = &self.core.keyspaces;
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [&own.locks, &own.status]);
        let mut plain = own.chain([&keyspaces.meta]);
        if let Some(keyspace) = plain.find(|keyspace| keyspace.name().as_bytes() == name) {
            keyspaces.check_writable(keyspace, &[])?;
            return Ok(Target::Plain(keyspace.clone()));
        }
        let prefix = prefix_of(name).ok_or_else(|| self.damaged())?;
        keyspaces.prepare_write(&prefix, size)?;
        let keyspace = keyspaces.obtain(&prefix, &keyspaces.pin())?;
        keyspaces.check_writable(&keyspace.inner, &prefix)?;
        Ok(Target::Versioned(keyspace))
    }

    fn damaged(&self) -> Error {
        Error::Damaged {
            path: self.core.path.display().to_string(),
            detail: "cannot decode a record of the primary's replication log".into(),
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.checked = None;
        if let Err(e) = open::close(&self.core) {
            tracing::error!(error = %e, "closing the replica failed");
        }
    }
}
