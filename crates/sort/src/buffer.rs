//! Entries in memory, within a budget, and their sorting: bytes in an arena of chunks, and for each entry 16 bytes that
//! the sort moves instead of them.

use ilmenite_base::background;

use crate::error::{Error, Result};
use crate::format::MAX_ENTRY_BYTES;
use crate::run::{common_prefix_len, key_word};

/// Lengths of key and value, before them in the arena.
pub(crate) const RECORD_HEADER: usize = 8;

/// Where an entry lies, and eight bytes of its key.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// While sorting: bytes of the key in which it may differ from the entries around it. Equal keys have equal words at any time.
    word: u64,
    chunk: u32,
    offset: u32,
}

/// Slots allocated at first.
const FIRST_SLOTS: usize = 64;

pub(crate) const SLOT_BYTES: usize = size_of::<Slot>();

/// Equal words up to here are told apart word by word; longer common parts by whole comparisons.
const MAX_WORDS: usize = 64;

/// Of so many words behind the keys' common prefix the first one is made.
const WINDOW_WORDS: usize = 3;

/// Groups of so many or fewer entries with equal words are sorted by whole comparisons.
const SMALL_GROUP: usize = 12;

/// Slots sorted, or partitioned, between two offers of the processor to others: a fifth of a millisecond.
const PIECE: usize = 8 << 10;
/// Keys looked at between two such offers.
const PIECE_KEYS: usize = 1 << 10;

/// See [`SortBuffer::touch`].
pub(crate) const TOUCHED_AT_ONCE: usize = 64;
const MAX_TOUCHED_LINES: usize = 4;
const CACHE_LINE_BYTES: usize = 64;

pub(crate) struct SortBuffer {
    chunks: Vec<Vec<u8>>,
    /// The chunk being filled; those before are full.
    filling: usize,
    chunk_bytes: usize,
    slots: Vec<Slot>,
    /// Capacities of the chunks.
    arena_bytes: usize,
    /// Of an entry there, as of the last sort.
    typical_bytes: usize,
    limit_bytes: usize,
    order: Order,
}

fn chunk_bytes_for(limit_bytes: usize) -> usize {
    (limit_bytes / 16).clamp(4 << 10, 1 << 20)
}

/// To what so many slots grow: the first that there is room for.
fn more_slots(slots: usize) -> [usize; 2] {
    [(slots * 2).max(FIRST_SLOTS), slots + slots / 4 + 16]
}

/// How many entries of so many bytes a buffer with that limit takes, until its chunks are full or its slots cannot grow. At least 1.
pub(crate) fn entries_held(limit_bytes: usize, entry_bytes: usize) -> usize {
    let record = RECORD_HEADER + entry_bytes;
    let chunk = chunk_bytes_for(limit_bytes).max(record);
    let (of_chunk, mut slots) = (chunk / record, FIRST_SLOTS);
    loop {
        let room = limit_bytes.saturating_sub(slots * SLOT_BYTES) / chunk * of_chunk;
        if room <= slots {
            return room.max(1);
        }
        let held = slots.div_ceil(of_chunk) * chunk + slots * SLOT_BYTES;
        let fits = |wanted: &usize| held + wanted * SLOT_BYTES <= limit_bytes;
        match more_slots(slots).into_iter().find(fits) {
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

/// Offsets, keys and values, as far as they are whole.
pub(crate) fn records(chunk: &[u8]) -> impl Iterator<Item = (usize, &[u8], &[u8])> {
    let mut rest = chunk;
    std::iter::from_fn(move || {
        let offset = chunk.len() - rest.len();
        let (header, body) = rest.split_first_chunk::<RECORD_HEADER>()?;
        let (key, body) = body.split_at_checked(length(header, 0))?;
        let (value, after) = body.split_at_checked(length(header, 4))?;
        rest = after;
        Some((offset, key, value))
    })
}

/// What is known of the keys that were pushed.
#[derive(Clone, Copy)]
struct Order {
    /// No key is less than the one before it.
    ascending: bool,
    /// Length of the prefix that all share.
    common: usize,
}

impl Order {
    const OF_NONE: Order = Order {
        ascending: true,
        common: usize::MAX,
    };

    #[inline]
    fn with(self, last: &[u8], key: &[u8]) -> Order {
        let common = common_prefix_len(last, key);
        Order {
            ascending: self.ascending && last.get(common) <= key.get(common),
            common: self.common.min(common),
        }
    }
}

impl SortBuffer {
    /// Never holds more than `limit_bytes` of capacity.
    pub(crate) fn new(limit_bytes: usize) -> SortBuffer {
        SortBuffer {
            chunks: Vec::new(),
            filling: 0,
            chunk_bytes: chunk_bytes_for(limit_bytes),
            slots: Vec::new(),
            arena_bytes: 0,
            typical_bytes: 0,
            limit_bytes,
            order: Order::OF_NONE,
        }
    }

    /// Of so many entries, which stay where they are. Nothing more can be pushed.
    pub(crate) fn of_chunks(chunks: Vec<Vec<u8>>, entries: usize) -> SortBuffer {
        let (mut slots, mut order, mut last) = (Vec::with_capacity(entries), Order::OF_NONE, None);
        for (bytes, chunk) in chunks.iter().zip(0..) {
            for (offset, key, _) in records(bytes) {
                background::at(slots.len());
                if let Some(last) = last.replace(key) {
                    order = order.with(last, key);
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

    /// Memory held, by capacity.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.arena_bytes + self.slots.capacity() * SLOT_BYTES
    }

    /// Adds an entry. `Ok(false)`: it does not fit, nothing has changed; sort, take the entries away and clear.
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
            self.order = self.order.with(self.key(last), key);
        }
        let chunk = &mut self.chunks[self.filling];
        let offset = chunk.len() as u32;
        put_record(chunk, key, value);
        self.slots.push(Slot {
            word: 0,
            chunk: self.filling as u32,
            offset,
        });
        Ok(true)
    }

    /// Room for one more slot. Growing holds the old and the new array at once, which has to fit the limit, too.
    fn reserve_slot(&mut self) -> bool {
        let capacity = self.slots.capacity();
        if self.slots.len() < capacity {
            return true;
        }
        let held = self.arena_bytes + capacity * SLOT_BYTES;
        for wanted in more_slots(capacity) {
            if capacity == 0 || held + wanted * SLOT_BYTES <= self.limit_bytes {
                // Megabytes, into memory that nobody has touched yet.
                let mut grown = Vec::with_capacity(wanted);
                for piece in self.slots.chunks(PIECE) {
                    background::let_others_run();
                    grown.extend_from_slice(piece);
                }
                self.slots = grown;
                return true;
            }
        }
        false
    }

    /// Makes `chunks[filling]` have room for `len` more bytes.
    fn reserve_bytes(&mut self, len: usize) -> bool {
        while let Some(chunk) = self.chunks.get(self.filling) {
            if chunk.capacity() - chunk.len() >= len {
                return true;
            }
            if self.filling + 1 >= self.chunks.len() {
                break;
            }
            self.filling += 1;
        }
        let wanted = len.max(self.chunk_bytes);
        if self.memory_bytes() + wanted > self.limit_bytes {
            if !self.is_empty() {
                return false;
            }
            // An entry longer than the chunks kept from before: give them up for it.
            self.chunks = Vec::new();
            self.arena_bytes = 0;
            self.slots = Vec::with_capacity(FIRST_SLOTS);
            if self.memory_bytes() + wanted > self.limit_bytes {
                return false;
            }
        }
        self.chunks.push(Vec::with_capacity(wanted));
        self.filling = self.chunks.len() - 1;
        self.arena_bytes += wanted;
        true
    }

    #[inline(always)]
    fn entry(&self, slot: &Slot) -> (&[u8], &[u8]) {
        let record = &self.chunks[slot.chunk as usize][slot.offset as usize..];
        let (key_len, value_len) = (length(record, 0), length(record, 4));
        let body = &record[RECORD_HEADER..];
        (&body[..key_len], &body[key_len..key_len + value_len])
    }

    #[inline]
    fn key(&self, slot: &Slot) -> &[u8] {
        self.entry(slot).0
    }

    /// The entry at `index`, in pushed order, or after `sort` in that of keys, then values.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> (&[u8], &[u8]) {
        self.entry(&self.slots[index])
    }

    /// Reads entries from `from` on into the processor's cache. In sorted order each lies somewhere else, and waiting for
    /// [`TOUCHED_AT_ONCE`] at the same time takes little longer than waiting for one.
    pub(crate) fn touch(&self, from: usize) {
        let to = self.slots.len().min(from + TOUCHED_AT_ONCE);
        self.touch_slots(self.slots.get(from..to).unwrap_or_default());
    }

    fn touch_slots(&self, slots: &[Slot]) {
        let bytes = self.typical_bytes.min(MAX_TOUCHED_LINES * CACHE_LINE_BYTES);
        let mut sum = 0u8;
        for slot in slots {
            let record = &self.chunks[slot.chunk as usize][slot.offset as usize..];
            let record = record.get(..bytes).unwrap_or(record);
            // It begins anywhere in a line: a short one, too, often ends in the next.
            sum ^= record.last().unwrap_or(&0);
            for line in record.iter().step_by(CACHE_LINE_BYTES) {
                sum ^= line;
            }
        }
        std::hint::black_box(sum);
    }

    /// Sorts by key, then value. Returns whether there was nothing to do.
    pub(crate) fn sort(&mut self) -> bool {
        if self.slots.len() < 2 {
            return true;
        }
        self.typical_bytes = self.chunks.iter().map(Vec::len).sum::<usize>() / self.slots.len();
        let mut slots = std::mem::take(&mut self.slots);
        if self.order.ascending {
            // Equal keys may still be out of the order of their values.
            self.order_equal_keys(&mut slots);
        } else {
            self.sort_all(&mut slots);
        }
        self.slots = slots;
        std::mem::replace(&mut self.order.ascending, true)
    }

    /// `false`: the keys of these entries differ, which is known without a look at them.
    #[inline]
    pub(crate) fn may_be_equal(&self, a: usize, b: usize) -> bool {
        self.slots[a].word == self.slots[b].word
    }

    /// The first word of each key is of the first bytes in which any differ: numbers in keys have many that are the same in all, and each
    /// further word is a miss of the processor's cache. So far the slots are in the order of the arena.
    fn sort_all(&self, slots: &mut [Slot]) {
        let common = self.order.common;
        let words = |slot: &Slot| -> [u64; WINDOW_WORDS] {
            let key = self.key(slot);
            std::array::from_fn(|nth| key_word(key, common + 8 * nth))
        };
        let (first, mut differing) = (words(&slots[0]), [0; WINDOW_WORDS]);
        let are_all_used = |word: u64| !word.to_be_bytes().contains(&0);
        for piece in slots.chunks(PIECE_KEYS) {
            background::let_others_run();
            for words in piece.iter().map(words) {
                differing = std::array::from_fn(|nth| differing[nth] | words[nth] ^ first[nth]);
            }
            if are_all_used(differing[0]) {
                return self.sort_from(slots, common, 0);
            }
        }
        let differing = differing.map(u64::to_be_bytes);
        let differing = differing.as_flattened().iter().zip(common..);
        let mut places = differing.filter(|(bits, _)| **bits != 0).map(|(_, at)| at);
        // Where there are fewer, any other does that comes no earlier.
        let places: [usize; 8] =
            std::array::from_fn(|_| places.next().unwrap_or(common + 8 * WINDOW_WORDS - 1));
        let word = |key: &[u8]| u64::from_be_bytes(places.map(|at| key.get(at).copied().unwrap_or(0)));
        self.sort_by(slots, word, places[7] + 1, 0);
    }

    /// Sorts entries whose keys are equal up to `at`, by words from there.
    fn sort_from(&self, slots: &mut [Slot], at: usize, depth: usize) {
        if slots.len() <= SMALL_GROUP || depth == MAX_WORDS {
            slots.sort_unstable_by(|a, b| self.entry(a).cmp(&self.entry(b)));
            return;
        }
        let at = at + self.shared_bytes(slots, at);
        self.sort_by(slots, |key| key_word(key, at), at + 8, depth);
    }

    /// How far from `at` on all these keys are the same. Those of a long value that many rows have differ only in their handles.
    fn shared_bytes(&self, slots: &[Slot], at: usize) -> usize {
        let rest = |slot| self.key(slot).get(at..).unwrap_or_default();
        let mut shared = rest(&slots[0]);
        for piece in slots.chunks(TOUCHED_AT_ONCE) {
            if shared.is_empty() {
                break;
            }
            background::let_others_run();
            self.touch_slots(piece);
            for slot in piece {
                shared = &shared[..common_prefix_len(shared, rest(slot))];
            }
        }
        shared.len()
    }

    /// By words that order keys as their bytes before `end` do, and then by the rest.
    fn sort_by(&self, slots: &mut [Slot], word: impl Fn(&[u8]) -> u64, end: usize, depth: usize) {
        for piece in slots.chunks_mut(PIECE_KEYS) {
            background::let_others_run();
            for slot in piece {
                slot.word = word(self.key(slot));
            }
        }
        sort_by_word(slots);
        let mut rest = slots;
        while !rest.is_empty() {
            let word = rest[0].word;
            let len = rest
                .iter()
                .position(|slot| slot.word != word)
                .unwrap_or(rest.len());
            let (group, others) = rest.split_at_mut(len);
            rest = others;
            if group.len() < 2 {
                continue;
            }
            if group.iter().all(|slot| self.key(slot).len() <= end) {
                // Nothing follows: keys of one length are equal, a shorter one was filled up with zeroes.
                group.sort_unstable_by(|a, b| self.tail(a).cmp(&self.tail(b)));
            } else {
                self.sort_from(group, end, depth + 1);
            }
        }
    }

    fn tail(&self, slot: &Slot) -> (usize, &[u8]) {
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

    /// Puts the entry at `from` in the place of the one at `to`, which is not after it.
    pub(crate) fn move_entry(&mut self, from: usize, to: usize) {
        self.slots[to] = self.slots[from];
    }

    /// Forgets the entries from `len` on.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.slots.truncate(len);
    }

    /// Forgets the entries, keeps the memory.
    pub(crate) fn clear(&mut self) {
        for chunk in &mut self.chunks {
            chunk.clear();
        }
        // A chunk made for one huge entry would be wasted on small ones, and could keep a later huge one out.
        let chunk_bytes = self.chunk_bytes;
        self.chunks.retain(|chunk| chunk.capacity() <= 2 * chunk_bytes);
        self.arena_bytes = self.chunks.iter().map(Vec::capacity).sum();
        self.filling = 0;
        self.slots.clear();
        self.order = Order::OF_NONE;
    }
}

/// Sorts by the slots' words: a large number of them in pieces, between which others may run.
///
/// A quicksort down to pieces for the standard library's sort; the partition without branches is Lomuto's, as N. Lomuto
/// and B. Stroustrup, "Branchless Lomuto Partitioning" have it.
fn sort_by_word(mut slots: &mut [Slot]) {
    // Pivots may be bad all the time, by intent; the standard library's sort is not impressed.
    let mut rounds = 2 * slots.len().max(2).ilog2();
    while slots.len() > PIECE && rounds > 0 {
        rounds -= 1;
        let pivot = median_word(slots);
        let mut at = partition(slots, |word| word < pivot);
        if at == 0 {
            // The pivot is the least: all that equal it come first, and are in order.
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
    background::let_others_run();
    slots.sort_unstable_by_key(|slot| slot.word);
}

/// Of some words spread over the slots.
fn median_word(slots: &[Slot]) -> u64 {
    let mut words = [0; 63];
    let step = slots.len() / words.len();
    for (word, slot) in words.iter_mut().zip(slots.iter().step_by(step)) {
        *word = slot.word;
    }
    words.sort_unstable();
    words[words.len() / 2]
}

/// Moves the slots that go `left` to the front; how many they are.
fn partition(slots: &mut [Slot], left: impl Fn(u64) -> bool) -> usize {
    let mut at = 0;
    for index in 0..slots.len() {
        if index.is_multiple_of(PIECE) {
            background::let_others_run();
        }
        let goes = left(slots[index].word);
        slots.swap(index, at);
        at += usize::from(goes);
    }
    at
}

#[inline]
fn length(record: &[u8], at: usize) -> usize {
    let bytes = &record[at..at + 4];
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What makes pivots bad, and what needs more than one piece.
    #[test]
    fn words_in_any_pattern_are_sorted() {
        let n = 5 * PIECE as u64 + 7;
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
