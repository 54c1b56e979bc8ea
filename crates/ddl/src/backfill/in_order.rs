//! Rows of an import that come in the order of their keys, as those of most dumps do, are ingested as they are read: only their
//! entries are sorted. That saves writing most of the bytes to runs and reading them again.
//!
//! The sort would have found two rows with one key, and a subtask that is run again may number its rows otherwise. Here neither is
//! noticed before the store is read back and held against all that was made; then the import begins anew and sorts everything. So this
//! is done only with full verification, and only on a store that no other process has or follows: no attempt that was given up can write behind
//! the verification's back.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_store::{EntryDigest, KeyRange, KvBatch};
use ilmenite_task::{SubtaskContext, TaskError};
use parking_lot::Mutex;

use super::meta::BuildMeta;
use super::{Backfill, Ingesting, LiveSettings};

/// Fewer bytes are not worth a table of the engine's.
const LEAST_BYTES: u64 = 1 << 20;

/// The ranges that a job's subtasks ingest so, by first and last key. Tables that overlap would be merged by the engine, at a greater
/// cost than the sort's: so the first rows that are out of order, or in another's range, end it for all. Nothing but speed depends on it.
pub(super) struct Claims(Mutex<Option<BTreeMap<Vec<u8>, Vec<u8>>>>);

impl Default for Claims {
    fn default() -> Self {
        Claims(Mutex::new(Some(BTreeMap::new())))
    }
}

impl Claims {
    /// Of the subtask whose range begins at `own`, if it has one yet: may it have these rows, too?
    fn extend(&self, own: Option<&[u8]>, rows: &KvBatch) -> bool {
        let (first, last) = (rows.key(0), rows.key(rows.len() - 1));
        let ascends = (1..rows.len()).all(|at| rows.key(at - 1) < rows.key(at));
        let mut claims = self.0.lock();
        let Some(ranges) = &mut *claims else { return false };
        let nearest = ranges.range(..=last.to_vec()).next_back();
        let is_free = match nearest {
            Some((start, end)) => own.is_none_or(|own| own == start) && &end[..] < first,
            None => own.is_none(),
        };
        match ascends && is_free {
            true => drop(ranges.insert(own.unwrap_or(first).to_vec(), last.to_vec())),
            false => *claims = None,
        }
        ascends && is_free
    }
}

pub(super) struct InOrder<'a> {
    settings: Arc<LiveSettings>,
    ingesting: Ingesting<'a>,
    start: Option<Vec<u8>>,
    ingested: EntryDigest,
}

impl<'a> InOrder<'a> {
    /// For a subtask that reads about so many bytes. `None`: all of its rows are to be sorted.
    pub(super) async fn begin(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        bytes: u64,
    ) -> Result<Option<Self>, TaskError> {
        let trusts_order = meta
            .import
            .as_ref()
            .is_some_and(|import| import.found.trusts_order);
        if !trusts_order || meta.finds_conflicts() || bytes < LEAST_BYTES {
            return Ok(None);
        }
        Ok(Some(InOrder {
            settings: engine.settings(meta.job_id).await?.0,
            ingesting: Ingesting::begin(engine, context, meta, KeyRange::default()).await?,
            start: None,
            ingested: EntryDigest::default(),
        }))
    }

    /// Whether it has taken the rows: all of them, or none.
    pub(super) async fn take(&mut self, rows: &KvBatch) -> Result<bool, TaskError> {
        if rows.is_empty() || !self.settings.claims.extend(self.start.as_deref(), rows) {
            return Ok(false);
        }
        self.start.get_or_insert_with(|| rows.key(0).to_vec());
        rows.iter().for_each(|(key, row)| self.ingested.add(key, row));
        self.ingesting.write(rows).await.map(|()| true)
    }

    /// What it has taken is in the store.
    pub(super) async fn finish(self) -> Result<EntryDigest, TaskError> {
        self.ingesting.finish().await.map(|_| self.ingested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step: the first key of who asks, if it has one, and its rows, a letter each.
    fn granted(steps: &[(&str, &str)]) -> Vec<bool> {
        let claims = Claims::default();
        let step = |(own, keys): &(&str, &str)| {
            let mut rows = KvBatch::new();
            keys.bytes().for_each(|key| rows.push(&[key], b""));
            claims.extend(Some(own.as_bytes()).filter(|own| !own.is_empty()), &rows)
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn ranges_never_overlap() {
        let apart = [("", "mn"), ("", "ab"), ("a", "cl"), ("m", "z")];
        assert_eq!(granted(&apart), [true; 4]);
        for wrong in [
            ("", "bc"),
            ("", "n"),
            ("c", "e"),
            ("c", "fm"),
            ("c", "a"),
            ("", "yx"),
            ("", "xx"),
        ] {
            let steps = [("", "ce"), ("", "mp"), wrong, ("m", "q")];
            assert_eq!(granted(&steps), [true, true, false, false], "{wrong:?}");
        }
    }
}
