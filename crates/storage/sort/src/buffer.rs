//! An in-memory sort buffer with a size limit.
//!
//! Keys and values are stored in an arena of chunks. Each entry has a 16-byte slot, and sorting moves only
//! the slots.

use ilmenite_base::{background, prefetch};
use ilmenite_store::key_order::{common_prefix_len, order};

use crate::error::{Error, Result};
use crate::format::MAX_ENTRY_BYTES;
use crate::run::key_word;

/// The size of the header that precedes each entry in the arena and holds its key and value lengths.
pub(crate) const RECORD_HEADER: usize = 8;

/// An entry's position in the arena, with eight cached bytes of its key.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// The abbreviated key: the eight key bytes that the current sort pass compares, as an integer. Equal
    /// keys always have equal abbreviated keys.
    word: u64,
    chunk: u32,
    offset: u32,
}

/// The initial capacity of the sort buffer's slot array, which has one slot per entry.
const INITIAL_SLOTS: usize = 64;

pub(crate) const SLOT_BYTES: usize = size_of::<Slot>();

/// The maximum recursion depth when sorting by 8-byte key words. Groups that are still tied at this depth are
/// sorted by comparing whole keys.
const MAX_WORDS: usize = 64;

/// The number of 8-byte words, after the keys' common prefix, in which the first sort pass looks for eight
/// byte positions at which the keys differ.
const WINDOW_WORDS: usize = 3;

/// Up to this many entries whose abbreviated (8-byte) keys are equal are sorted by comparing whole keys.
const SMALL_GROUP: usize = 12;

/// The number of entries to sort or partition before yielding the CPU. This takes about 0.2 ms.
const YIELD_INTERVAL_ENTRIES: usize = 8 << 10;
/// The number of keys to read before yielding the CPU.
const YIELD_INTERVAL_KEYS: usize = 1 << 10;

/// The number of entries by which prefetching runs ahead, and the maximum bytes prefetched of each.
const PREFETCH_DISTANCE: usize = 24;
const MAX_PREFETCH_BYTES: usize = 256;

pub(crate) struct SortBuffer {
    chunks: Vec<Vec<u8>>,
    /// The index of the arena chunk being filled. All earlier chunks are full.
    current_chunk: usize,
    chunk_bytes: usize,
    slots: Vec<Slot>,
    /// The total capacity of the arena's chunks, in bytes.
    arena_bytes: usize,
    /// The average size of an entry in the arena at the time of the last sort.
    typical_bytes: usize,
    limit_bytes: usize,
    order: KeyOrderStats,
}

fn chunk_bytes_for(limit_bytes: usize) -> usize {
    (limit_bytes / 16).clamp(4 << 10, 1 << 20)
}

/// Returns two candidate capacities for growing the slot array, the preferred one first. The caller uses the
/// first that fits.
fn grown_slot_capacities(slots: usize) -> [usize; 2] {
    [(slots * 2).max(INITIAL_SLOTS), slots + slots / 4 + 16]
}

/// Predicts how many entries of `entry_bytes` bytes fit in a buffer limited to `limit_bytes`, before the
/// chunks are full or the slot array cannot grow. The result is at least 1.
pub(crate) fn entry_capacity(limit_bytes: usize, entry_bytes: usize) -> usize {
    let record = RECORD_HEADER + entry_bytes;
    let chunk = chunk_bytes_for(limit_bytes).max(record);
    let (entries_per_chunk, mut slots) = (chunk / record, INITIAL_SLOTS);
    loop {
        let arena_entries = limit_bytes.saturating_sub(slots * SLOT_BYTES) / chunk * entries_per_chunk;
        if arena_entries <= slots {
            return arena_entries.max(1);
        }
        let held = slots.div_ceil(entries_per_chunk) * chunk + slots * SLOT_BYTES;
        let fits = |wanted: &usize| held + wanted * SLOT_BYTES <= limit_bytes;
        match grown_slot_capacities(slots).into_iter().find(fits) {
            Some(more) => slots = more,
            None => return slots,
        }
    }
}

#[inline]
pub(crate) fn put_record(chunk: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    let lengths = key.len() as u64 | (value.len() as u64) << u32::BITS;
    chunk.extend_from_slice(&lengths.to_le_bytes());
    chunk.extend_from_slice(key);
    chunk.extend_from_slice(value);
}

/// Iterates over the offset, key and value of each record in a chunk, stopping at the first incomplete
/// record.
pub(crate) fn records(chunk: &[u8]) -> impl Iterator<Item = (usize, &[u8], &[u8])> {
    let mut rest = chunk;
    std::iter::from_fn(move || {
        let offset = chunk.len() - rest.len();
        let (header, body) = rest.split_first_chunk::<RECORD_HEADER>()?;
        let (key, body) = body.split_at_checked(read_length(header, 0))?;
        let (value, after) = body.split_at_checked(read_length(header, 4))?;
        rest = after;
        Some((offset, key, value))
    })
}

/// Properties of the keys pushed so far, which let the sort skip work.
#[derive(Clone, Copy)]
struct KeyOrderStats {
    /// Whether the keys were pushed in non-decreasing order.
    ascending: bool,
    /// Whether a key was equal to the previous one.
    has_repeats: bool,
    /// The length of the prefix that all keys share.
    common_prefix_len: usize,
}

impl KeyOrderStats {
    const EMPTY: KeyOrderStats = KeyOrderStats {
        ascending: true,
        has_repeats: false,
        common_prefix_len: usize::MAX,
    };

    #[inline]
    fn with_key(self, last: &[u8], key: &[u8]) -> KeyOrderStats {
        let common = common_prefix_len(last, key);
        KeyOrderStats {
            ascending: self.ascending && last.get(common) <= key.get(common),
            has_repeats: self.has_repeats || (common == last.len() && common == key.len()),
            common_prefix_len: self.common_prefix_len.min(common),
        }
    }
}

impl SortBuffer {
    /// Creates a buffer whose allocated capacity never exceeds `limit_bytes`.
    pub(crate) fn new(limit_bytes: usize) -> SortBuffer {
        SortBuffer {
            chunks: Vec::new(),
            current_chunk: 0,
            chunk_bytes: chunk_bytes_for(limit_bytes),
            slots: Vec::new(),
            arena_bytes: 0,
            typical_bytes: 0,
            limit_bytes,
            order: KeyOrderStats::EMPTY,
        }
    }

    /// Creates a buffer over existing chunks that hold `entries` records, without copying them. No further
    /// entries can be pushed.
    pub(crate) fn from_chunks(chunks: Vec<Vec<u8>>, entries: usize) -> SortBuffer {
        let (mut slots, mut order, mut last) = (Vec::with_capacity(entries), KeyOrderStats::EMPTY, None);
        for (bytes, chunk) in chunks.iter().zip(0..) {
            for (offset, key, _) in records(bytes) {
                background::yield_periodically(slots.len());
                if let Some(last) = last.replace(key) {
                    order = order.with_key(last, key);
                }
                let (word, offset) = (0, offset as u32);
                slots.push(Slot { word, chunk, offset });
            }
        }
        SortBuffer {
            arena_bytes: chunks.iter().map(Vec::capacity).sum(),
            chunks,
            slots,
            order,
            ..SortBuffer::new(0)
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the allocated memory in bytes, including unused capacity.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.arena_bytes + self.slots.capacity() * SLOT_BYTES
    }

    /// Adds an entry. Returns `Ok(false)` without adding it if the buffer is full. The caller must then sort,
    /// drain and clear the buffer.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<bool> {
        let len = key.len().saturating_add(value.len());
        if len > MAX_ENTRY_BYTES {
            let (size, limit) = (len as u64, MAX_ENTRY_BYTES as u64);
            return Err(Error::TooLarge {
                what: "index entry",
                size,
                limit,
            });
        }
        if !self.reserve_slot() || !self.reserve_bytes(RECORD_HEADER + len) {
            return Ok(false);
        }
        if let Some(last) = self.slots.last() {
            self.order = self.order.with_key(self.key(last), key);
        }
        let chunk = &mut self.chunks[self.current_chunk];
        let offset = chunk.len() as u32;
        put_record(chunk, key, value);
        self.slots.push(Slot {
            word: 0,
            chunk: self.current_chunk as u32,
            offset,
        });
        Ok(true)
    }

    /// Ensures that the slot array has capacity for one more entry. While the array grows, the old and the
    /// new array must fit within the buffer's memory limit together.
    fn reserve_slot(&mut self) -> bool {
        let capacity = self.slots.capacity();
        if self.slots.len() < capacity {
            return true;
        }
        let held = self.arena_bytes + capacity * SLOT_BYTES;
        for wanted in grown_slot_capacities(capacity) {
            if capacity == 0 || held + wanted * SLOT_BYTES <= self.limit_bytes {
                // Copy the slot array in pieces and yield the CPU in between, because writing megabytes to
                // fresh pages causes many page faults.
                let mut grown = Vec::with_capacity(wanted);
                for piece in self.slots.chunks(YIELD_INTERVAL_ENTRIES) {
                    background::yield_if_due();
                    grown.extend_from_slice(piece);
                }
                self.slots = grown;
                return true;
            }
        }
        false
    }

    /// Ensures that the arena chunk being filled has space for `len` more bytes. Returns `false` if that
    /// would exceed the buffer's memory limit.
    fn reserve_bytes(&mut self, len: usize) -> bool {
        while let Some(chunk) = self.chunks.get(self.current_chunk) {
            if chunk.capacity() - chunk.len() >= len {
                return true;
            }
            if self.current_chunk + 1 >= self.chunks.len() {
                break;
            }
            self.current_chunk += 1;
        }
        let wanted = len.max(self.chunk_bytes);
        if self.memory_bytes() + wanted > self.limit_bytes {
            if !self.is_empty() {
                return false;
            }
            // The entry is larger than the empty arena chunks that were kept for reuse, so free those chunks
            // to make space for it.
            self.chunks = Vec::new();
            self.arena_bytes = 0;
            self.slots = Vec::with_capacity(INITIAL_SLOTS);
            if self.memory_bytes() + wanted > self.limit_bytes {
                return false;
            }
        }
        self.chunks.push(Vec::with_capacity(wanted));
        self.current_chunk = self.chunks.len() - 1;
        self.arena_bytes += wanted;
        true
    }

    #[inline(always)]
    fn entry(&self, slot: &Slot) -> (&[u8], &[u8]) {
        let record = &self.chunks[slot.chunk as usize][slot.offset as usize..];
        let (key_len, value_len) = (read_length(record, 0), read_length(record, 4));
        let body = &record[RECORD_HEADER..];
        (&body[..key_len], &body[key_len..key_len + value_len])
    }

    #[inline]
    fn key(&self, slot: &Slot) -> &[u8] {
        self.entry(slot).0
    }

    /// Returns the entry at `index`. Entries are in insertion order before `sort`, and ordered by key and
    /// then value after it.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> (&[u8], &[u8]) {
        self.entry(&self.slots[index])
    }

    /// Prefetches for a caller that reads the entries in order and has reached `index`. Sorted entries are
    /// scattered across the arena, so each of them would be a cache miss.
    #[inline(always)]
    pub(crate) fn prefetch_after(&self, index: usize) {
        self.prefetch_slot(self.slots.get(index + PREFETCH_DISTANCE));
    }

    #[inline(always)]
    fn prefetch_slot(&self, slot: Option<&Slot>) {
        if let Some(slot) = slot {
            let record = &self.chunks[slot.chunk as usize][slot.offset as usize..];
            prefetch(
                record
                    .get(..self.typical_bytes.min(MAX_PREFETCH_BYTES))
                    .unwrap_or(record),
            );
        }
    }

    /// Sorts by key, then by value. Returns whether the keys were already in order.
    pub(crate) fn sort(&mut self) -> bool {
        if self.slots.len() < 2 {
            return true;
        }
        self.typical_bytes = self.chunks.iter().map(Vec::len).sum::<usize>() / self.slots.len();
        let mut slots = std::mem::take(&mut self.slots);
        if !self.order.ascending {
            self.sort_all(&mut slots);
            self.order.has_repeats = true;
        } else if self.order.has_repeats {
            // Entries with equal keys may still need to be ordered by value.
            self.order_equal_keys(&mut slots);
        }
        self.slots = slots;
        std::mem::replace(&mut self.order.ascending, true)
    }

    /// Compares the abbreviated (8-byte) keys cached for two entries. `false` proves that the keys differ,
    /// without reading them from the arena.
    #[inline]
    pub(crate) fn may_be_equal(&self, a: usize, b: usize) -> bool {
        self.slots[a].word == self.slots[b].word
    }

    /// Sorts all slots, which must still be in arena order.
    ///
    /// The first abbreviated key is built from the first eight byte positions at which any keys differ.
    /// Encoded integers contain many bytes that are the same in all keys, and every further pass costs a
    /// cache miss per entry.
    fn sort_all(&self, slots: &mut [Slot]) {
        let common = self.order.common_prefix_len;
        let words = |slot: &Slot| -> [u64; WINDOW_WORDS] {
            let key = self.key(slot);
            std::array::from_fn(|nth| key_word(key, common + 8 * nth))
        };
        let (first, mut differing) = (words(&slots[0]), [0; WINDOW_WORDS]);
        let all_bytes_differ = |word: u64| !word.to_be_bytes().contains(&0);
        for piece in slots.chunks(YIELD_INTERVAL_KEYS) {
            background::yield_if_due();
            for words in piece.iter().map(words) {
                differing = std::array::from_fn(|nth| differing[nth] | words[nth] ^ first[nth]);
            }
            if all_bytes_differ(differing[0]) {
                return self.sort_from(slots, common, 0);
            }
        }
        let differing = differing.map(u64::to_be_bytes);
        let differing = differing.as_flattened().iter().zip(common..);
        let mut offsets = differing.filter(|(bits, _)| **bits != 0).map(|(_, at)| at);
        // If the keys differ at fewer than eight byte positions, fill the abbreviated key with the last
        // position that was examined. Any position at or after the last differing one would preserve the
        // order.
        let offsets: [usize; 8] =
            std::array::from_fn(|_| offsets.next().unwrap_or(common + 8 * WINDOW_WORDS - 1));
        let word = |key: &[u8]| u64::from_be_bytes(offsets.map(|at| key.get(at).copied().unwrap_or(0)));
        self.sort_by(slots, word, offsets[7] + 1, 0);
    }

    /// Sorts entries whose keys are equal up to offset `at`, by comparing the remaining key bytes eight at a
    /// time.
    fn sort_from(&self, slots: &mut [Slot], at: usize, depth: usize) {
        if slots.len() <= SMALL_GROUP || depth == MAX_WORDS {
            slots.sort_unstable_by(|a, b| {
                let (a, b) = (self.entry(a), self.entry(b));
                order(a.0, b.0).then_with(|| a.1.cmp(b.1))
            });
            return;
        }
        let at = at + self.shared_bytes(slots, at);
        self.sort_by(slots, |key| key_word(key, at), at + 8, depth);
    }

    /// Returns the length of the prefix that all these keys share from offset `at`. Skipping it helps when
    /// many rows have the same long indexed value, so that their keys differ only in the row handle.
    fn shared_bytes(&self, slots: &[Slot], at: usize) -> usize {
        let rest = |slot| self.key(slot).get(at..).unwrap_or_default();
        let mut shared = rest(&slots[0]);
        for (index, slot) in slots.iter().enumerate() {
            if shared.is_empty() {
                break;
            }
            background::yield_periodically(index);
            self.prefetch_slot(slots.get(index + PREFETCH_DISTANCE));
            shared = &shared[..common_prefix_len(shared, rest(slot))];
        }
        shared.len()
    }

    /// Sorts by the abbreviated key that `word` computes, and then breaks ties by the key bytes from offset
    /// `end` on. The abbreviated keys must sort like the key bytes before `end`.
    fn sort_by(&self, slots: &mut [Slot], word: impl Fn(&[u8]) -> u64, end: usize, depth: usize) {
        for index in 0..slots.len() {
            if index.is_multiple_of(YIELD_INTERVAL_KEYS) {
                background::yield_if_due();
            }
            self.prefetch_slot(slots.get(index + PREFETCH_DISTANCE));
            slots[index].word = word(self.key(&slots[index]));
        }
        sort_by_word(slots);
        let (mut start, mut prefetched) = (0, 0);
        while let Some(&Slot { word, .. }) = slots.get(start) {
            let len = slots[start..].iter().take_while(|slot| slot.word == word).count();
            if len < 2 {
                start += 1;
                continue;
            }
            // Most groups of ties are too small to prefetch their own keys, so prefetch those of the next groups.
            let ahead = prefetched.max(start)..slots.len().min(start + 2 * PREFETCH_DISTANCE);
            prefetched = ahead.end - 1;
            for pair in slots[ahead]
                .windows(2)
                .filter(|pair| pair[0].word == pair[1].word)
            {
                pair.iter().for_each(|slot| self.prefetch_slot(Some(slot)));
            }
            let group = &mut slots[start..start + len];
            start += len;
            if group.iter().all(|slot| self.key(slot).len() <= end) {
                // These tied keys have no bytes left to compare. Keys of the same length are equal, and a
                // shorter key tied only because its abbreviated key was zero-padded, so sort by key length
                // and then value.
                group.sort_unstable_by(|a, b| self.tie_breaker(a).cmp(&self.tie_breaker(b)));
            } else {
                self.sort_from(group, end, depth + 1);
            }
        }
    }

    fn tie_breaker(&self, slot: &Slot) -> (usize, &[u8]) {
        let (key, value) = self.entry(slot);
        (key.len(), value)
    }

    fn order_equal_keys(&self, slots: &mut [Slot]) {
        let mut begin = 0;
        while begin + 1 < slots.len() {
            let key = self.key(&slots[begin]);
            let mut end = begin + 1;
            while end < slots.len() && self.key(&slots[end]) == key {
                end += 1;
            }
            if end - begin > 1 {
                slots[begin..end].sort_unstable_by(|a, b| self.entry(a).1.cmp(self.entry(b).1));
            }
            begin = end;
        }
    }

    /// Overwrites the entry at index `to` with the entry at `from`. Requires `to <= from`.
    pub(crate) fn move_entry(&mut self, from: usize, to: usize) {
        self.slots[to] = self.slots[from];
    }

    /// Removes the entries from index `len` on.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.slots.truncate(len);
    }

    /// Removes all entries but keeps the allocated memory for reuse.
    pub(crate) fn clear(&mut self) {
        for chunk in &mut self.chunks {
            chunk.clear();
        }
        // Free the arena chunks that were allocated for oversized entries. They would be wasted on small
        // entries, and could leave no space for a later large entry.
        let chunk_bytes = self.chunk_bytes;
        self.chunks.retain(|chunk| chunk.capacity() <= 2 * chunk_bytes);
        self.arena_bytes = self.chunks.iter().map(Vec::capacity).sum();
        self.current_chunk = 0;
        self.slots.clear();
        self.order = KeyOrderStats::EMPTY;
    }
}

/// Sorts slots by their key words, yielding the CPU regularly.
///
/// Quicksort splits the slots into pieces that are small enough for the standard library's sort. The
/// partitioning is the branchless variant of Lomuto's scheme.
fn sort_by_word(mut slots: &mut [Slot]) {
    // Limit the number of rounds, because adversarial input can make every pivot bad. The standard library's
    // sort is O(n log n) in the worst case.
    let mut rounds = 2 * slots.len().max(2).ilog2();
    while slots.len() > YIELD_INTERVAL_ENTRIES && rounds > 0 {
        rounds -= 1;
        let pivot = median_word(slots);
        let mut at = partition(slots, |word| word < pivot);
        if at == 0 {
            // The pivot is the minimum. Move all slots equal to it to the front, where they are already
            // sorted.
            at = partition(slots, |word| word <= pivot);
            slots = &mut slots[at..];
            continue;
        }
        let (below, rest) = slots.split_at_mut(at);
        let (shorter, longer) = if below.len() < rest.len() {
            (below, rest)
        } else {
            (rest, below)
        };
        sort_by_word(shorter);
        slots = longer;
    }
    background::yield_if_due();
    slots.sort_unstable_by_key(|slot| slot.word);
}

/// Returns the median abbreviated key of an evenly spaced sample of the slots, for use as the quicksort
/// pivot.
fn median_word(slots: &[Slot]) -> u64 {
    let mut words = [0; 63];
    let step = slots.len() / words.len();
    for (word, slot) in words.iter_mut().zip(slots.iter().step_by(step)) {
        *word = slot.word;
    }
    words.sort_unstable();
    words[words.len() / 2]
}

/// Moves the slots whose abbreviated key satisfies `belongs_left` to the front, and returns their number.
fn partition(slots: &mut [Slot], belongs_left: impl Fn(u64) -> bool) -> usize {
    let mut at = 0;
    for index in 0..slots.len() {
        if index.is_multiple_of(YIELD_INTERVAL_ENTRIES) {
            background::yield_if_due();
        }
        let goes_left = belongs_left(slots[index].word);
        slots.swap(index, at);
        at += usize::from(goes_left);
    }
    at
}

#[inline]
fn read_length(record: &[u8], at: usize) -> usize {
    let bytes = &record[at..at + 4];
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests input patterns that produce bad quicksort pivots, with enough entries to need several rounds of
    /// partitioning.
    #[test]
    fn sort_by_word_handles_adversarial_patterns() {
        let n = 5 * YIELD_INTERVAL_ENTRIES as u64 + 7;
        let patterns: [fn(u64, u64) -> u64; 7] = [
            |i, _| i.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            |i, _| i,
            |i, n| n - i,
            |_, _| 5,
            |i, _| i % 3,
            |i, n| i.min(n - i),
            |i, _| if i % 1000 == 0 { i } else { u64::MAX },
        ];
        for (which, word) in patterns.iter().enumerate() {
            let mut slots: Vec<Slot> = (0..n)
                .map(|i| Slot {
                    word: word(i, n),
                    chunk: 0,
                    offset: i as u32,
                })
                .collect();
            let mut expected: Vec<u64> = slots.iter().map(|slot| slot.word).collect();
            expected.sort_unstable();
            sort_by_word(&mut slots);
            let words: Vec<u64> = slots.iter().map(|slot| slot.word).collect();
            assert!(words == expected, "pattern {which}");
            let mut offsets: Vec<u32> = slots.iter().map(|slot| slot.offset).collect();
            offsets.sort_unstable();
            assert!(
                offsets.into_iter().eq(0..n as u32),
                "pattern {which}: a slot was lost"
            );
        }
    }
}
