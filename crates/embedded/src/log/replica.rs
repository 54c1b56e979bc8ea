//! A directory that follows the log of another store. Nobody reads it; opened as a store, it is one, and follows no more.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fjall::{Keyspace, PersistMode};

use super::record::{Fields, Record};
use super::{Position, is_replica};
use crate::core::Core;
use crate::delete_range::delete_range;
use crate::options::EmbeddedOptions;
use crate::space::Purpose;
use crate::{meta, open, staged, twophase};
use ilmenite_store::{Error, KeyRange, Result, Timestamp};

/// Entries of one stream go into a table of their own from so many bytes on.
const TABLE_BYTES: usize = 1 << 20;

/// Dropping it closes it.
pub struct Replica {
    core: Arc<Core>,
    position: Option<Position>,
    /// What the other store's garbage collection has said, and this one's has not done.
    garbage: Option<(Timestamp, Timestamp)>,
}

/// The entries that records have of each stream, with the name of its keyspace.
type Streams<'a> = BTreeMap<u64, (&'a [u8], Vec<Fields<'a>>)>;

impl Replica {
    /// Opens one, or makes one of a directory that is missing or empty. Errors: `Invalid` where a store of its own is there.
    pub fn open(path: &Path, options: &EmbeddedOptions) -> Result<Replica> {
        let options = EmbeddedOptions {
            // Locks are the other store's to end, and it says when there is garbage.
            two_phase: true,
            gc_interval: Duration::MAX,
            ..options.clone()
        };
        let core = open::open_replica(PathBuf::from(path), options)?;
        let mut replica = Replica {
            core,
            position: None,
            garbage: None,
        };
        let keyspaces = &replica.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        if !is_replica(keyspaces)? {
            if keyspaces.all().len() > 1 || !keyspaces.default.inner.is_empty().map_err(map_err)? {
                let path = path.display();
                return Err(Error::Invalid(format!("{path} has data of its own")));
            }
            keyspaces.meta.insert(meta::REPLICA, []).map_err(map_err)?;
            keyspaces.meta.remove(meta::LOG_POSITION).map_err(map_err)?;
        }
        replica.position = Position::stored(&replica.core.keyspaces)?;
        Ok(replica)
    }

    /// How far it has followed. `None`: it has no whole base.
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// Forgets all that it has, for a base to be applied.
    pub fn clear(&mut self) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        (self.position, self.garbage) = (None, None);
        let mut batch = keyspaces.db.batch();
        for key in [meta::LOG_POSITION, meta::GC_SAFE_POINT, meta::GC_GOAL] {
            batch.remove(&keyspaces.meta, key);
        }
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [(&own.locks, &b""[..]), (&own.status, b"")]);
        let of_meta = [meta::SERVER, meta::STAGED, meta::STAGED_COMMIT].map(|of| (&keyspaces.meta, of));
        for (keyspace, prefix) in own.chain(of_meta) {
            for row in keyspace.prefix(prefix) {
                batch.remove(keyspace, row.key().map_err(map_err)?);
            }
        }
        let batch = batch.durability(Some(PersistMode::SyncData));
        batch.commit().map_err(map_err)?;
        delete_range(&self.core, &KeyRange::default())
    }

    /// Applies records, of a base or of the log, but no batch later than `until` and nothing behind that. Gives the bytes of those
    /// that it did apply. Doing so again changes nothing.
    pub fn apply(&mut self, records: &[u8], until: Timestamp) -> Result<usize> {
        self.core.check_space(Purpose::Data)?;
        let mut streams = Streams::new();
        let (mut rest, mut applied) = (records, 0);
        while !rest.is_empty() {
            match Record::take(&mut rest).ok_or_else(|| self.damaged())? {
                Record::Batch(ts, _) if ts > until => break,
                Record::Batch(ts, writes) => self.write(ts, writes)?,
                Record::Entries {
                    stream,
                    keyspace,
                    entries,
                } => {
                    let (_, all) = streams.entry(stream).or_insert((keyspace, Vec::new()));
                    all.push(entries);
                }
                Record::DeleteRange(range) => {
                    self.ingest(std::mem::take(&mut streams))?;
                    delete_range(&self.core, &range)?;
                }
                Record::SafePoint {
                    safe_point,
                    oldest_status,
                } => self.garbage = Some((safe_point, oldest_status)),
            }
            applied = records.len() - rest.len();
        }
        self.ingest(streams)?;
        Ok(applied)
    }

    /// All before `position` is applied, and the other store's time has come to `ts`: notes that durably.
    pub fn reached(&mut self, position: Position, ts: Timestamp) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        self.core.oracle.pass(ts)?;
        let mut batch = keyspaces.db.batch();
        batch.insert(&keyspaces.meta, meta::LOG_POSITION, position.encode());
        let batch = batch.durability(Some(PersistMode::SyncData));
        batch.commit().map_err(|e| keyspaces.map_error(e))?;
        self.position = Some(position);
        Ok(())
    }

    /// Removes what the other store may have removed at the position that was reached.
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
        // No transaction goes on there that began before its safe point.
        staged::load(keyspaces, safe_point)?;
        gc.follow(keyspaces, safe_point, shutdown)?;
        staged::forget(&self.core)?;
        twophase::forget(&self.core, oldest_status).map(drop)
    }

    fn write(&self, ts: Timestamp, mut writes: Fields<'_>) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let mut batch = keyspaces.db.batch();
        while !writes.is_empty() {
            let (name, key, value) = writes.write().ok_or_else(|| self.damaged())?;
            let keyspace = self.keyspace(name, ts)?;
            match value {
                Some(value) => batch.insert(&keyspace, key, value),
                None => batch.remove(&keyspace, key),
            }
        }
        batch.commit().map_err(|e| keyspaces.map_error(e))?;
        self.core.oracle.pass(ts)
    }

    fn ingest(&self, streams: Streams<'_>) -> Result<()> {
        let keyspaces = &self.core.keyspaces;
        let map_err = |e| keyspaces.map_error(e);
        for (name, records) in streams.into_values() {
            let keyspace = self.keyspace(name, Timestamp::ZERO)?;
            let mut ingestion = match records.iter().map(Fields::len).sum::<usize>() < TABLE_BYTES {
                true => None,
                false => Some(keyspace.start_ingestion().map_err(map_err)?),
            };
            let mut batch = keyspaces.db.batch();
            for mut entries in records {
                while !entries.is_empty() {
                    let (key, value) = entries.entry().ok_or_else(|| self.damaged())?;
                    match &mut ingestion {
                        Some(ingestion) => ingestion.write(key, value).map_err(map_err)?,
                        None => batch.insert(&keyspace, key, value),
                    }
                }
            }
            batch.commit().map_err(map_err)?;
            if let Some(ingestion) = ingestion {
                // Tables are durable at once: so must be what the journal says of their keyspace.
                keyspaces.db.persist(PersistMode::SyncData).map_err(map_err)?;
                ingestion.finish().map_err(map_err)?;
            }
        }
        Ok(())
    }

    /// The keyspace of that name, in which something of `ts` is about to be written.
    fn keyspace(&self, name: &[u8], ts: Timestamp) -> Result<Keyspace> {
        let keyspaces = &self.core.keyspaces;
        let own = keyspaces.two_phase.iter();
        let own = own.flat_map(|own| [&own.locks, &own.status]);
        let mut plain = own.chain([&keyspaces.meta]);
        if let Some(keyspace) = plain.find(|keyspace| keyspace.name().as_bytes() == name) {
            return Ok(keyspace.clone());
        }
        let keyspace = keyspaces.obtain_by_name(name)?.ok_or_else(|| self.damaged())?;
        // Whether it hides an older version is not known here.
        keyspace.garbage.add(1, ts);
        Ok(keyspace.inner.clone())
    }

    fn damaged(&self) -> Error {
        Error::Damaged {
            path: self.core.path.display().to_string(),
            detail: "a record of the log that it follows does not decode".into(),
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Err(e) = open::close(&self.core) {
            tracing::error!(error = %e, "closing the replica failed");
        }
    }
}
