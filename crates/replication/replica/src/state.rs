//! The durable state of the replication channel: its configuration, and the applier's progress.
//!
//! They are separate rows, because statements write the first and the applier writes the second. Every commit
//! of the applier requires that both rows and the owner's term are unchanged.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ilmenite_base::{ErrorClass, JsonCodec, clock, json_codec, rng};
use ilmenite_binlog::{GtidSet, ServerUuid};
use ilmenite_error::{Error, Result};
use ilmenite_store::rows::{self, RowError};
use ilmenite_store::{Check, CommitOptions, Precondition, StoreRef, Timestamp, Transaction, TxnMode};
use serde::{Deserialize, Serialize};

use crate::detached::{Detached, TableKey};
use crate::filter::Filter;
use crate::options::SourceOptions;
use crate::position::Position;
use crate::spool::{Checkpoint, SpoolMark};

pub(crate) const CHANNEL_KEY: &[u8] = b"i/replica/channel";
pub(crate) const PROGRESS_KEY: &[u8] = b"i/replica/progress";

/// The way in which row events are applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyMode {
    /// The table must have the rows that the source had, and a difference stops the replica.
    Strict,
    /// The table may already have the change, because it was copied while the source was being written to.
    Idempotent,
}

/// The rules for applying the log to tables that were copied after the channel's starting position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CatchUp {
    /// A position before the first read of the copy. The copy has the rows of every XA transaction that was
    /// prepared before the channel's starting position and committed before this one.
    #[serde(default)]
    pub copy_start: Option<Position>,
    /// The position up to which row events are applied as puts and deletes by primary key.
    pub idempotent_until: Option<Position>,
    pub table_starts: Vec<TableStart>,
    /// The tables that were copied, or `None` for all tables.
    #[serde(default)]
    pub tables: Option<BTreeSet<TableKey>>,
}

/// A table that was copied at an exact position. Its earlier events are dropped, and later ones are strict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableStart {
    pub database: String,
    pub table: String,
    pub position: Position,
}

/// The condition under which the applier stops without an error.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Until {
    Reached(Position),
    /// The next transaction has one of these GTIDs.
    BeforeGtids(GtidSet),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelError {
    pub code: u16,
    pub message: String,
    pub unix_seconds: i64,
}

impl ChannelError {
    pub(crate) fn new(error: &Error) -> ChannelError {
        ChannelError {
            code: error.code,
            message: error.message.clone(),
            unix_seconds: unix_seconds(),
        }
    }
}

pub(crate) fn unix_seconds() -> i64 {
    clock::since_epoch().as_secs() as i64
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ChannelConfig {
    pub options: SourceOptions,
    pub filter: Filter,
    /// Whether the receiver has been started.
    pub receive: bool,
    /// Whether the applier has been started.
    pub apply: bool,
    pub catch_up: CatchUp,
    pub(crate) until: Option<Until>,
    /// Whether the followed tables are read-only for clients.
    pub(crate) protects_tables: bool,
    /// Whether a migration copies the tables again that the applier detaches. Otherwise the applier stops.
    #[serde(default)]
    pub(crate) may_detach: bool,
    /// The errors that stopped the receiver and the applier.
    pub(crate) receiver_error: Option<ChannelError>,
    pub(crate) applier_error: Option<ChannelError>,
    /// The random UUID under which the replica connects. It is the same on every node, so that the source
    /// ends the connection of a former owner.
    pub(crate) replica_uuid: ServerUuid,
    /// The number of changes to this row, which distinguishes a stop and a start from no change.
    pub(crate) revision: u64,
    /// The revision that last started the receiver.
    pub(crate) receiver_revision: u64,
}

json_codec!(ChannelConfig);

impl ChannelConfig {
    pub(crate) fn has_source(&self) -> bool {
        !self.options.host.is_empty()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The point up to which the source's transactions are in the tables.
    pub applied: Checkpoint,
    /// The same point in the spool. `None` makes the owner start a new spool.
    pub spool: Option<SpoolMark>,
    /// The applied GTIDs that the current source need not know, because they come from a dump or from an
    /// earlier source.
    pub inherited: GtidSet,
    /// A random id that changes when the position is set, so that a statement that is then received again
    /// counts as a new one.
    pub stream_id: String,
    /// The prepared XA transactions, each with its number of stored chunks.
    pub prepared: BTreeMap<String, u32>,
    /// Whether the next transaction is to be skipped.
    pub skips_next: bool,
    #[serde(default)]
    pub detached: Detached,
}

json_codec!(Progress);

impl Progress {
    /// Returns the rewind point's place in the spool, unless the spool has been replaced since.
    pub(crate) fn rewind_mark(&self) -> Option<&SpoolMark> {
        let mark = self.detached.rewind_point.as_ref()?.spool.as_ref()?;
        (self.spool.as_ref()?.id == mark.id).then_some(mark)
    }
}

/// Both rows at one timestamp, with their stored bytes. A missing row has its default value.
#[derive(Clone)]
pub(crate) struct State {
    pub config: ChannelConfig,
    pub progress: Progress,
    pub stored_config: Option<Bytes>,
    pub stored_progress: Option<Bytes>,
}

impl State {
    pub(crate) async fn read(store: &StoreRef) -> Result<State> {
        State::read_at(store, store.timestamp().await?).await
    }

    pub(crate) async fn read_at(store: &StoreRef, ts: Timestamp) -> Result<State> {
        let (config, stored_config) = read_row(store, CHANNEL_KEY, ts).await?;
        let (progress, stored_progress) = read_row(store, PROGRESS_KEY, ts).await?;
        Ok(State {
            config,
            progress,
            stored_config,
            stored_progress,
        })
    }

    /// Returns the conditions that fail once the owner or the channel's configuration has changed.
    pub(crate) fn fence(&self, owner: Precondition) -> Vec<Precondition> {
        vec![owner, unchanged(CHANNEL_KEY, &self.stored_config)]
    }

    /// Returns the write that stores `self.progress`, and assumes that the caller commits it.
    pub(crate) fn write_progress(&mut self, owner: Precondition) -> Result<StateWrite> {
        let mut conditions = self.fence(owner);
        conditions.push(unchanged(PROGRESS_KEY, &self.stored_progress));
        self.stored_progress = Some(rows::encode(&self.progress)?);
        Ok(StateWrite {
            conditions,
            writes: vec![(Bytes::from_static(PROGRESS_KEY), self.stored_progress.clone())],
        })
    }
}

/// Stops the replica of a store that was restored from an archive, and gives it a new identity, because the
/// original may still follow the same source. No node may be running on the store.
pub async fn stop_after_restore(store: &StoreRef) -> Result<()> {
    let mut config = State::read(store).await?.config;
    if !config.has_source() {
        return Ok(());
    }
    (config.receive, config.apply, config.may_detach) = (false, false, false);
    config.replica_uuid = ServerUuid(rng::bytes());
    let write = StateWrite {
        conditions: Vec::new(),
        writes: vec![(Bytes::from_static(CHANNEL_KEY), Some(rows::encode(&config)?))],
    };
    write.commit(store, CommitOptions::default()).await
}

fn unchanged(key: &'static [u8], value: &Option<Bytes>) -> Precondition {
    Precondition {
        key: Bytes::from_static(key),
        value: value.clone(),
    }
}

/// Reads a row, and also returns its stored bytes. A missing row has the default value.
pub(crate) async fn read_row<T: JsonCodec + Default>(
    store: &StoreRef,
    key: &'static [u8],
    ts: Timestamp,
) -> Result<(T, Option<Bytes>)> {
    match rows::read_at(store, Bytes::from_static(key), ts).await {
        Ok(Some(row)) => Ok((row.value, Some(row.raw))),
        Ok(None) => Ok((T::default(), None)),
        Err(RowError::Store(error)) => Err(error.into()),
        // The parser's message can quote the row, in which earlier versions stored the password in clear.
        Err(RowError::Damaged(_)) => Err(Error::other(
            ErrorClass::Permanent,
            format!("the replica's row {} is damaged", key.escape_ascii()),
        )),
    }
}

/// Changes to the replica's own rows, with the conditions under which they may commit.
pub(crate) struct StateWrite {
    pub conditions: Vec<Precondition>,
    /// The keys and their new values. `None` deletes the key.
    pub writes: Vec<(Bytes, Option<Bytes>)>,
}

impl StateWrite {
    pub(crate) fn add_to(self, txn: &mut Transaction) -> Result<()> {
        for condition in self.conditions {
            txn.require(condition.key, condition.value);
        }
        for (key, value) in self.writes {
            match value {
                Some(value) => txn.put(key, value, Check::None)?,
                None => txn.delete(key, Check::None)?,
            }
        }
        Ok(())
    }

    /// Commits these changes in a transaction of their own.
    pub(crate) async fn commit(self, store: &StoreRef, options: CommitOptions) -> Result<()> {
        let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
        txn.set_of_one_statement();
        self.add_to(&mut txn)?;
        txn.commit(options).await?;
        Ok(())
    }
}
