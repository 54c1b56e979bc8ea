//! The log as it is seen by whoever ships it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::record::Record;
use super::{Base, Log, Position, RECORDS_BYTES};
use crate::core::Core;
use crate::store::EmbeddedStore;
use ilmenite_store::{Result, Shipping, Timestamp};

/// Records that follow each other.
pub struct Records {
    pub from: Position,
    pub bytes: Vec<u8>,
    /// Every commit up to this is among them or before them; zero: they tell nothing of that.
    pub until: Timestamp,
    /// There are more already.
    pub more: bool,
}

/// The log of a store that was opened with one.
#[derive(Clone)]
pub struct StoreLog {
    core: Arc<Core>,
    log: Arc<Log>,
}

impl EmbeddedStore {
    /// `None`, unless the store was opened with `EmbeddedOptions::log`.
    pub fn log(&self) -> Option<StoreLog> {
        Some(StoreLog {
            log: self.core.log.clone()?,
            core: self.core.clone(),
        })
    }
}

impl Log {
    pub(crate) fn shipping(&self) -> Shipping {
        let state = self.state.lock();
        Shipping {
            is_sync: self.options.sync,
            waiting_bytes: state.end.offset - state.shipped,
            has_base: state.has_base,
            ..state.shown.clone()
        }
    }
}

impl StoreLog {
    /// Before anything is written: what was shipped so far ends `at` this position. Where the log cannot go on from there, it
    /// begins anew.
    pub fn go_on(&self, at: Position) {
        let _order = self.log.order.lock();
        let mut state = self.log.state.lock();
        if state.end.has_reached(at) && state.spool.start() <= at.offset {
            state.shipped = at.offset;
        } else {
            drop(state);
            self.log
                .begin_anew(&"the store was changed without it, or its machine has crashed");
        }
    }

    pub fn end(&self) -> Position {
        self.log.state.lock().end
    }

    /// The next that are not shipped; perhaps none. Blocks.
    pub fn read(&self) -> Result<Records> {
        loop {
            // First: what was committed until then is in the log by now.
            let now = self.core.oracle.timestamp()?;
            let (place, from, end) = {
                let state = self.log.state.lock();
                let (offset, end) = (state.shipped, state.end);
                (state.spool.place(offset), Position { offset, ..end }, end.offset)
            };
            let read = match place.filter(|_| from.offset < end) {
                Some(place) => place.read(RECORDS_BYTES, end.min(place.file_end) - from.offset),
                None => Ok(Vec::new()),
            };
            let checked = read.and_then(|bytes| Ok((last_batch(&bytes)?, bytes)));
            match checked {
                Ok((last, bytes)) => {
                    let more = from.offset + (bytes.len() as u64) < end;
                    return Ok(Records {
                        from,
                        bytes,
                        until: if more { last } else { now.max(last) },
                        more,
                    });
                }
                // The next time there is nothing to read, and nothing to fail.
                Err(error) => {
                    let _order = self.log.order.lock();
                    self.log.begin_anew(&format!("its files: {error}"));
                }
            }
        }
    }

    /// All before `end` is elsewhere, and with it every commit up to `until`. Blocks.
    pub fn shipped(&self, end: Position, until: Timestamp) {
        let mut state = self.log.state.lock();
        if state.end.timeline != end.timeline {
            return;
        }
        state.shipped = end.offset;
        if state.has_base {
            state.shown.until = state.shown.until.max(until);
        }
        let needed = state.shipped.min(state.applied);
        let gone = state.spool.trim(needed);
        drop(state);
        self.log.progressed.notify_waiters();
        for (path, _open) in gone {
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "a file that is shipped stays");
            }
        }
    }

    /// How far it is shipped.
    pub fn shipped_to(&self) -> Position {
        let state = self.log.state.lock();
        Position {
            offset: state.shipped,
            ..state.end
        }
    }

    /// The store as it is now. `None`: not while an ingest is under way. Blocks.
    pub fn base(&self) -> Option<Base> {
        let ingests = self.log.order.lock();
        (*ingests == 0).then(|| Base::of(&self.core, self.end()))
    }

    /// There is a base of this timeline elsewhere; or of none.
    pub fn based(&self, timeline: Option<u64>) {
        let mut state = self.log.state.lock();
        state.has_base = timeline == Some(state.end.timeline);
        drop(state);
        self.log.progressed.notify_waiters();
    }

    /// Completes when it is time to ship before the time.
    pub async fn wanted(&self) {
        self.log.wanted.notified().await;
    }

    /// Completes when the store can be made again elsewhere, with all that it has now.
    pub async fn all_shipped(&self) {
        self.log.shipped().await;
    }

    /// From `end` on the store refuses everything, until it is told another.
    pub fn lease_until(&self, end: Instant) {
        let end_ms = end.saturating_duration_since(self.log.opened).as_millis();
        self.log.lease_end_ms.store(end_ms as u64, Ordering::Release);
    }

    /// Changes what people are told, and gives all of that.
    pub fn show(&self, change: impl FnOnce(&mut Shipping)) -> Shipping {
        change(&mut self.log.state.lock().shown);
        self.log.shipping()
    }
}

/// The timestamp of the last batch among the records, all of which are checked; zero: there is none.
fn last_batch(mut bytes: &[u8]) -> std::io::Result<Timestamp> {
    let mut last = Timestamp::ZERO;
    while !bytes.is_empty() {
        if let Record::Batch(ts, _) = Record::take(&mut bytes).ok_or(std::io::ErrorKind::InvalidData)? {
            last = ts;
        }
    }
    Ok(last)
}
