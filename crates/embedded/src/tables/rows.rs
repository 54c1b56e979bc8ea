//! Rows of one version each, as most are, go from their block to a batch in a loop that knows of nothing else.

use super::TableIter;
use super::source::is_joined;
use crate::format;
use ilmenite_store::{KvBatch, Timestamp};

/// What a reader wants of a partition.
pub(crate) struct RowsWanted<'r> {
    /// The partition's, which goes before each key.
    pub prefix: &'r [u8],
    /// Stored keys before this one.
    pub end: Option<&'r [u8]>,
    pub key_only: bool,
    /// So many more at most, and until the batch has so many bytes.
    pub rows: usize,
    pub batch_bytes: usize,
}

impl TableIter {
    /// The entry that `advance` went to is the last row of the batch. Adds the rows that follow it in its block, up to the first
    /// entry that is anything but the newest version of a row that is there, at a time that the reader `sees`. It is then at the
    /// last of them; how many they are.
    // By itself, so that the loop has the registers.
    #[inline(never)]
    pub(crate) fn copy_rows(
        &mut self,
        wanted: &RowsWanted<'_>,
        sees: impl Fn(Timestamp) -> bool,
        batch: &mut KvBatch,
    ) -> usize {
        let (before, prefix_len) = (batch.len(), wanted.prefix.len());
        let Some(lead) = self.sources.get_mut(self.lead).filter(|_| !self.tie) else {
            return 0;
        };
        let mut padded = [0u8; KvBatch::SHORT_PART];
        let prefix = match padded.get_mut(..prefix_len) {
            Some(start) => {
                start.copy_from_slice(wanted.prefix);
                &padded[..]
            }
            None => wanted.prefix,
        };
        // The key of an entry before the end is before it, too.
        let limit = self.bound.as_deref().into_iter().chain(wanted.end).min();
        let (most_rows, most_bytes) = (before.saturating_add(wanted.rows), wanted.batch_bytes);
        let key_only = wanted.key_only;
        // Kept here: to read from the batch what was just written waits for all that was written before.
        let mut last_byte = batch.key(before - 1).last().copied();
        // Neighbours were often written at one time.
        let mut seen: Option<Timestamp> = None;
        lead.pass_while(limit, |data, item| {
            let shared = &data[item.prefix.0..item.prefix.1];
            // One that shares all of its stored key with another is a version of that.
            let rest = format::split(&data[item.rest.0..item.rest.1]).filter(|(rest, _)| !rest.is_empty());
            let value = format::decode_value(&data[item.value.0..item.value.1]).flatten();
            let (Some((rest, ts)), Some(value)) = (rest, value) else {
                return false;
            };
            let is_older = last_byte == rest.last().copied()
                && is_joined(&batch.key(batch.len() - 1)[prefix_len..], shared, rest);
            if is_older || batch.len() >= most_rows || batch.bytes() >= most_bytes {
                return false;
            }
            if seen != Some(ts) {
                if !sees(ts) {
                    return false;
                }
                seen = Some(ts);
            }
            last_byte = rest.last().copied();
            let key = [
                (prefix, prefix_len),
                (&data[item.prefix.0..], shared.len()),
                (&data[item.rest.0..], rest.len()),
            ];
            batch.push_parts(key, if key_only { &[] } else { value });
            true
        });
        batch.len() - before
    }
}
