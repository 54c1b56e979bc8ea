//! Remembers the blocks of SSTs that hold only old versions, so that scans skip them. After a table is rewritten,
//! its old rows remain until garbage collection removes them, and would double the cost of every scan.
//!
//! A scan that reads a whole block, and sees a newer version for each of its entries, adds the block to a span.
//! The newer versions are committed, so every reader with at least that scan's timestamp and snapshot sees them
//! too, or versions that are newer still. Such a reader never returns an entry of the span.
//!
//! A block counts only if all its entries are full values. Skipping a delete marker or a tombstone could expose
//! an older entry after garbage collection has removed the newer ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use lsm_tree::{SeqNo, TableId};
use parking_lot::Mutex;

use ilmenite_store::Timestamp;

/// The most spans of one SST. Beyond that number, the shortest span is forgotten.
const MAX_SPANS: usize = 32;

/// A reader that needs only the newest version of each key at its timestamp, and sees only committed versions.
#[derive(Clone, Copy)]
pub struct VersionReader {
    pub ts: Timestamp,
    /// Whether the reader may skip superseded blocks. It finds new ones in any case.
    pub may_skip: bool,
}

/// Consecutive data blocks of one SST.
#[derive(Clone)]
struct Span {
    /// The position of the blocks in the file.
    bytes: Range<u64>,
    last_key: Vec<u8>,
    /// The lowest timestamp and snapshot at which the blocks are known to be superseded.
    ts: Timestamp,
    seqno: SeqNo,
}

/// The disjoint spans of each SST of a keyspace.
#[derive(Default)]
pub(super) struct SupersededBlocks(Mutex<BTreeMap<TableId, Vec<Span>>>);

impl SupersededBlocks {
    /// Forgets the spans of all SSTs but the given ones.
    pub(super) fn retain(&self, tables: impl Iterator<Item = TableId>) {
        let mut all = self.0.lock();
        if !all.is_empty() {
            *all = tables.filter_map(|id| all.remove_entry(&id)).collect();
        }
    }

    fn insert(&self, table: TableId, mut new: Span) {
        let mut all = self.0.lock();
        let spans = all.entry(table).or_default();
        let covers = |old: &Span| old.bytes.start <= new.bytes.start && new.bytes.end <= old.bytes.end;
        if spans.iter().any(covers) {
            return;
        }
        let (start, end) = (new.bytes.start, new.bytes.end);
        for old in spans.extract_if(.., |old| old.bytes.start <= end && start <= old.bytes.end) {
            (new.ts, new.seqno) = (new.ts.max(old.ts), new.seqno.max(old.seqno));
            new.bytes.start = new.bytes.start.min(old.bytes.start);
            if old.bytes.end > new.bytes.end {
                (new.bytes.end, new.last_key) = (old.bytes.end, old.last_key);
            }
        }
        spans.push(new);
        if spans.len() > MAX_SPANS {
            spans.sort_unstable_by_key(|span| std::cmp::Reverse(span.bytes.end - span.bytes.start));
            spans.pop();
        }
    }
}

/// The access to superseded blocks of one reader in one sorted run.
pub(super) struct SupersededCursor {
    known: Arc<SupersededBlocks>,
    reader: VersionReader,
    seqno: SeqNo,
    /// The current SST, and those of its spans that the reader may skip.
    skippable: Option<(TableId, Vec<Span>)>,
    /// The span that the reader is extending.
    found: Option<(TableId, Span)>,
}

impl SupersededCursor {
    pub(super) fn new(known: Arc<SupersededBlocks>, reader: VersionReader, seqno: SeqNo) -> SupersededCursor {
        SupersededCursor {
            known,
            reader,
            seqno,
            skippable: None,
            found: None,
        }
    }

    /// Returns whether the reader may skip the block at `offset`. If so, it sets `from` to the first possible key
    /// after the block's span.
    pub(super) fn skip(&mut self, table: TableId, offset: u64, from: &mut Vec<u8>) -> bool {
        if !self.reader.may_skip {
            return false;
        }
        self.skippable.take_if(|(id, _)| *id != table);
        let (_, spans) = self.skippable.get_or_insert_with(|| {
            let all = self.known.0.lock();
            let spans = all.get(&table).into_iter().flatten();
            let usable = spans.filter(|span| span.ts <= self.reader.ts && span.seqno <= self.seqno);
            (table, usable.cloned().collect())
        });
        let Some(span) = spans.iter().find(|span| span.bytes.contains(&offset)) else {
            return false;
        };
        from.clone_from(&span.last_key);
        from.push(0);
        true
    }

    /// Adds a block all of whose entries the reader has found superseded.
    pub(super) fn add(&mut self, table: TableId, bytes: Range<u64>, last_key: &[u8]) {
        if let Some((id, span)) = &mut self.found
            && (*id, span.bytes.end) == (table, bytes.start)
        {
            span.bytes.end = bytes.end;
            last_key.clone_into(&mut span.last_key);
            return;
        }
        self.publish();
        let span = Span {
            bytes,
            last_key: last_key.to_vec(),
            ts: self.reader.ts,
            seqno: self.seqno,
        };
        self.found = Some((table, span));
    }

    fn publish(&mut self) {
        if let Some((table, span)) = self.found.take() {
            self.known.insert(table, span);
        }
    }
}

impl Drop for SupersededCursor {
    fn drop(&mut self) {
        self.publish();
    }
}
