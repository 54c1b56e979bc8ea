//! Stores the time at which each event last started, under `i/event_run/<id>`.
//!
//! The time is not part of the event's definition, because an execution must not need a schema change. The
//! scheduler stores it before it runs the event's body, so the row is also the claim that keeps an occurrence
//! from running twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_store::rows::{ConditionalWrite, ConditionalWriteOutcome, pairs_at};
use ilmenite_store::{
    Check, CommitOptions, KeyRange, Precondition, ScanOptions, StoreRef, Timestamp, Transaction, TxnMode,
};

use crate::error::{Error, Result};
use crate::meta::program_key;
use crate::{Catalog, DatabaseProgram, MetaReader, OwnerTerm, ProgramId, keys};

const PREFIX: &str = "i/event_run/";

/// The Unix time in seconds at which each event last started.
pub type LastExecutions = BTreeMap<ProgramId, i64>;

fn key(event: ProgramId) -> Bytes {
    format!("{PREFIX}{event}").into()
}

fn value(seconds: i64) -> Bytes {
    seconds.to_string().into()
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Reads the last executions as of `ts`. An event that has never run has no entry.
pub async fn last_executions_at(store: &StoreRef, ts: Timestamp) -> Result<LastExecutions> {
    let range = KeyRange::prefix(PREFIX.as_bytes());
    let rows = pairs_at(store, range, ts, ScanOptions::default()).await?;
    let parse = |(key, value): &(Bytes, Bytes)| {
        let run = key.get(PREFIX.len()..).and_then(number).zip(number(value));
        run.ok_or_else(|| Error::Damaged(format!("invalid event row {}", key.escape_ascii())))
    };
    rows.iter().map(parse).collect()
}

/// Deletes and returns the last execution of an event that `txn` drops. The result is final if `txn` commits,
/// because a concurrent claim conflicts with the deletion, and a later claim finds no event.
pub async fn take_last_execution(txn: &mut Transaction, event: ProgramId) -> Result<Option<i64>> {
    let last = txn.get(&key(event)).await?;
    txn.delete(key(event), Check::None)?;
    Ok(last.as_deref().and_then(number))
}

/// Turns `event_scheduler` off in a store that was restored from another cluster's log, and returns whether
/// the store has events. The copy must not repeat work that the original is doing, or purge the rows that it
/// was made to recover.
pub async fn pause_events_after_restore(store: &StoreRef) -> Result<bool> {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    let programs = MetaReader::at(store, txn.start_ts()).programs().await?;
    let has_events = programs
        .iter()
        .any(|(_, program)| matches!(program, DatabaseProgram::Event(_)));
    if has_events {
        let key = Bytes::from([keys::VARIABLES, b"event_scheduler"].concat());
        txn.put(key, Bytes::from_static(b"OFF"), Check::None)?;
    }
    txn.commit(CommitOptions::default()).await?;
    Ok(has_events)
}

impl Catalog {
    /// Reads the current last executions.
    pub async fn last_executions(&self) -> Result<LastExecutions> {
        last_executions_at(self.store(), self.store().timestamp().await?).await
    }

    /// Changes an event's last execution from `last` to `now_seconds`, and returns whether the caller may run
    /// the event. Returns `false` if the row has another value, the event was dropped or `term` has ended.
    /// After an error the claim may have been stored, so the caller must read the row again.
    pub async fn claim_event(
        &self,
        term: &OwnerTerm,
        event: ProgramId,
        last: Option<i64>,
        now_seconds: i64,
    ) -> Result<bool> {
        let definition = Bytes::from(program_key(event));
        let Some(stored) = self
            .store()
            .get(&definition, self.store().timestamp().await?)
            .await?
        else {
            return Ok(false);
        };
        let mut write = ConditionalWrite::guarded(term.guard());
        write.require(Precondition {
            key: definition,
            value: Some(stored),
        });
        write.require(Precondition {
            key: key(event),
            value: last.map(value),
        });
        write.put(key(event), value(now_seconds));
        let outcome = write.commit(self.store(), self.commit_options()?).await?;
        Ok(outcome == ConditionalWriteOutcome::Written)
    }

    /// Deletes the rows of dropped events. If `term` has ended, that is left to the next owner.
    pub async fn forget_executions(&self, term: &OwnerTerm, events: &[ProgramId]) -> Result<()> {
        let mut write = ConditionalWrite::guarded(term.guard());
        for event in events {
            write.delete(key(*event));
        }
        let _outcome = write.commit(self.store(), self.commit_options()?).await?;
        Ok(())
    }
}
