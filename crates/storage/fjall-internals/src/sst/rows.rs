//! The fast path of forward scans: a tight loop that copies rows from an SST block to a result batch. It
//! handles the common case in which each row has one version.

use super::SstIter;
use super::source::is_joined;
use crate::entry_key;
use ilmenite_store::{KvBatch, Timestamp};

/// The parameters of a bulk copy of rows from one partition.
pub struct RowCopyOptions<'r> {
    /// The partition prefix, which is prepended to each key.
    pub prefix: &'r [u8],
    /// The exclusive end bound, without the table or index prefix.
    pub end: Option<&'r [u8]>,
    pub key_only: bool,
    /// The maximum number of rows to add, and the batch size in bytes at which copying stops.
    pub rows: usize,
    pub batch_bytes: usize,
}

impl SstIter {
    /// Copies the rows that follow the current entry in its block to the batch, and returns their number. The
    /// current entry must be the batch's last row.
    ///
    /// Copying stops at the first entry that is not the newest version of a row, whose timestamp `sees`
    /// rejects, or from which `user_value` gets no value. The iterator is left at the last copied row.
    // Not inlined, so that the loop does not compete with its caller for registers.
    #[inline(never)]
    pub fn copy_rows(
        &mut self,
        wanted: &RowCopyOptions<'_>,
        sees: impl Fn(Timestamp) -> bool,
        user_value: impl Fn(&[u8]) -> Option<&[u8]>,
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
        // The limit can be compared with whole entry keys, because if a key with its timestamp suffix is
        // below the limit, the key alone is too.
        let limit = self.bound.as_deref().into_iter().chain(wanted.end).min();
        let (most_rows, most_bytes) = (before.saturating_add(wanted.rows), wanted.batch_bytes);
        let key_only = wanted.key_only;
        // Keep the last key's final byte in a local variable, because reading it back from the batch would
        // cause a store-forwarding stall.
        let mut last_byte = batch.key(before - 1).last().copied();
        // Cache the last visible timestamp, because adjacent rows often have the same commit timestamp.
        let mut seen: Option<Timestamp> = None;
        lead.pass_while(limit, |data, item| {
            let shared = &data[item.prefix.0..item.prefix.1];
            // If only the timestamp suffix differs from the prefix shared with an earlier entry, this entry
            // is an older version of the same key, so stop copying.
            let rest = entry_key::split(&data[item.rest.0..item.rest.1]).filter(|(rest, _)| !rest.is_empty());
            let value = user_value(&data[item.value.0..item.value.1]);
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
