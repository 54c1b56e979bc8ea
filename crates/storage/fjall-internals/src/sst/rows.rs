//! The fast paths of forward scans: tight loops that copy rows to a result batch. `copy_rows` handles rows that
//! have one version and follow each other in one block. `merge_rows` handles sorted runs that interleave.

use std::cmp::Ordering;

use super::SstIter;
use super::source::is_joined;
use crate::entry_key;
use ilmenite_store::key_order::order;
use ilmenite_store::{KvBatch, Timestamp};

/// The most rows that one call of `merge_rows` copies, so that its caller can yield the CPU.
const MAX_MERGED_ROWS: usize = 256;
/// The most old versions of a row that `merge_rows` passes. Its caller seeks past further ones.
const MAX_OLD_VERSIONS: usize = 4;
/// The number of consecutive entries from one source at which `merge_rows` leaves the rest to `copy_rows`.
const MAX_STREAK: usize = 8;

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

    /// Works like `copy_rows`, but takes the rows from all sources and passes their older versions, as a table has
    /// them after a rewrite. The iterator is left before the first entry that was neither copied nor passed.
    #[inline(never)]
    pub fn merge_rows(
        &mut self,
        wanted: &RowCopyOptions<'_>,
        sees: impl Fn(Timestamp) -> bool,
        user_value: impl Fn(&[u8]) -> Option<&[u8]>,
        batch: &mut KvBatch,
    ) -> fjall::Result<usize> {
        let (before, mut streak) = (batch.len(), 0);
        if self.sources.len() < 2 {
            return Ok(0);
        }
        let most_rows = before + wanted.rows.min(MAX_MERGED_ROWS);
        while let Some(passed) =
            self.pass_versions(&batch.key(batch.len() - 1)[wanted.prefix.len()..], &user_value)?
            && let Some(lead) = self.sole_lead()
        {
            streak = if passed == 1 && lead == self.lead {
                streak + 1
            } else {
                0
            };
            self.lead = lead;
            let source = &self.sources[lead];
            let is_full = batch.len() >= most_rows || batch.bytes() >= wanted.batch_bytes;
            if is_full || streak == MAX_STREAK || source.is_tombstone() {
                break;
            }
            let (Some((key, ts)), Some(value)) = (entry_key::split(source.key()), user_value(source.value()))
            else {
                break;
            };
            if !sees(ts) || wanted.end.is_some_and(|end| order(key, end).is_ge()) {
                break;
            }
            batch.push_prefixed(wanted.prefix, key, if wanted.key_only { &[] } else { value });
        }
        self.choose();
        self.given = false;
        Ok(batch.len() - before)
    }

    /// Advances the sources past the versions of `key`, and returns the number of those versions. Returns `None`
    /// if there are too many. The current entry must be the visible version.
    #[inline(always)]
    fn pass_versions(
        &mut self,
        key: &[u8],
        user_value: impl Fn(&[u8]) -> Option<&[u8]>,
    ) -> fjall::Result<Option<usize>> {
        let suffix = |entry: &[u8]| entry.last_chunk::<{ entry_key::SUFFIX_LEN }>().copied();
        let visible = suffix(self.sources[self.lead].key());
        let is_version = |entry: &[u8]| {
            entry.len() == key.len() + entry_key::SUFFIX_LEN && order(&entry[..key.len()], key).is_eq()
        };
        let mut passed = 0;
        for source in &mut self.sources {
            while !source.has_ended() && is_version(source.key()) {
                // The remaining sources may now have entries whose tombstones were passed. They are all old
                // versions of `key`, which the caller ignores.
                if passed > MAX_OLD_VERSIONS {
                    return Ok(None);
                }
                let is_old = suffix(source.key()) != visible;
                if is_old && !source.is_tombstone() && user_value(source.value()).is_some() {
                    source.count_superseded();
                }
                source.advance_inline()?;
                passed += 1;
            }
        }
        Ok(Some(passed))
    }

    /// Returns the source with the smallest key, unless another source has the same key.
    #[inline(always)]
    fn sole_lead(&self) -> Option<usize> {
        let mut heads = self
            .sources
            .iter()
            .enumerate()
            .filter(|(_, source)| !source.has_ended());
        let (mut lead, mut is_tied) = (heads.next()?, false);
        for head in heads {
            match order(head.1.key(), lead.1.key()) {
                Ordering::Less => (lead, is_tied) = (head, false),
                Ordering::Equal => is_tied = true,
                Ordering::Greater => {}
            }
        }
        (!is_tied).then_some(lead.0)
    }
}
