//! An arena-backed batch of key-value pairs. Scans and ingests use it to avoid an allocation per pair.

/// Key-value pairs stored contiguously in one buffer, which is reused across calls.
#[derive(Debug, Clone, Default)]
pub struct KvBatch {
    data: Vec<u8>,
    /// The offsets of each pair in `data`: (key start, value start, value end).
    entries: Vec<(u32, u32, u32)>,
}

impl KvBatch {
    /// The maximum length of a key part that `push_parts` copies with a fixed-size copy.
    pub const SHORT_PART: usize = 32;

    pub fn new() -> Self {
        Self::default()
    }

    pub fn with_capacity(pairs: usize, bytes: usize) -> Self {
        KvBatch {
            data: Vec::with_capacity(bytes),
            entries: Vec::with_capacity(pairs),
        }
    }

    /// Reserves capacity for `pairs` more pairs with a total of `bytes` more bytes.
    pub fn reserve(&mut self, pairs: usize, bytes: usize) {
        self.data.reserve(bytes);
        self.entries.reserve(pairs);
    }

    pub fn clear(&mut self) {
        self.data.clear();
        self.entries.clear();
    }

    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        let start = self.data.len();
        debug_assert!(start + key.len() + value.len() <= u32::MAX as usize);
        self.data.extend_from_slice(key);
        let mid = self.data.len();
        self.data.extend_from_slice(value);
        self.entries
            .push((start as u32, mid as u32, self.data.len() as u32));
    }

    /// Appends a pair whose value is `tag` followed by `rest`.
    #[inline]
    pub fn push_tagged(&mut self, key: &[u8], tag: u8, rest: &[u8]) {
        let start = self.data.len();
        debug_assert!(start + key.len() + rest.len() < u32::MAX as usize);
        self.data.extend_from_slice(key);
        self.data.push(tag);
        self.data.extend_from_slice(rest);
        self.entries
            .push((start as u32, (start + key.len()) as u32, self.data.len() as u32));
    }

    /// Appends a pair whose key is `prefix` followed by `rest`.
    #[inline]
    pub fn push_prefixed(&mut self, prefix: &[u8], rest: &[u8], value: &[u8]) {
        let start = self.data.len();
        debug_assert!(start + prefix.len() + rest.len() + value.len() <= u32::MAX as usize);
        self.data.extend_from_slice(prefix);
        self.data.extend_from_slice(rest);
        let mid = self.data.len();
        self.data.extend_from_slice(value);
        self.entries
            .push((start as u32, mid as u32, self.data.len() as u32));
    }

    /// Appends a pair whose key is the concatenation of three parts, each given as a slice and the length of
    /// its prefix to use.
    ///
    /// A short part of a longer slice is copied as a fixed-size chunk and then truncated, which avoids a
    /// `memcpy` call.
    #[inline(always)]
    pub fn push_parts(&mut self, key: [(&[u8], usize); 3], value: &[u8]) {
        let start = self.data.len();
        for (bytes, len) in key {
            let end = self.data.len() + len;
            match bytes.first_chunk::<{ KvBatch::SHORT_PART }>() {
                Some(chunk) if len <= chunk.len() => self.data.extend_from_slice(chunk),
                _ => self.data.extend_from_slice(&bytes[..len]),
            }
            self.data.truncate(end);
        }
        let mid = self.data.len();
        debug_assert!(mid + value.len() <= u32::MAX as usize);
        self.data.extend_from_slice(value);
        self.entries
            .push((start as u32, mid as u32, self.data.len() as u32));
    }

    /// Appends the pairs of `other` whose indexes are in `range`.
    pub fn extend_from(&mut self, other: &KvBatch, range: std::ops::Range<usize>) {
        let Some(&(first, ..)) = other.entries[range.clone()].first() else {
            return;
        };
        let (_, _, end) = other.entries[range.end - 1];
        let at = self.data.len() as u32;
        self.data
            .extend_from_slice(&other.data[first as usize..end as usize]);
        let moved =
            |&(start, mid, end): &(u32, u32, u32)| (start - first + at, mid - first + at, end - first + at);
        self.entries.extend(other.entries[range].iter().map(moved));
    }

    /// Replaces the contents with a copy of `other`, reusing the allocated memory.
    pub fn copy_from(&mut self, other: &KvBatch) {
        self.data.clear();
        self.data.extend_from_slice(&other.data);
        self.entries.clear();
        self.entries.extend_from_slice(&other.entries);
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the total size of the keys and values.
    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Returns the allocated memory in bytes, for memory accounting.
    pub fn capacity_bytes(&self) -> usize {
        self.data.capacity() + self.entries.capacity() * std::mem::size_of::<(u32, u32, u32)>()
    }

    #[inline]
    pub fn key(&self, i: usize) -> &[u8] {
        let (start, mid, _) = self.entries[i];
        &self.data[start as usize..mid as usize]
    }

    #[inline]
    pub fn value(&self, i: usize) -> &[u8] {
        let (_, mid, end) = self.entries[i];
        &self.data[mid as usize..end as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.entries.iter().map(|&(start, mid, end)| {
            (
                &self.data[start as usize..mid as usize],
                &self.data[mid as usize..end as usize],
            )
        })
    }

    /// Returns the buffer and each pair's (key start, value start, value end) offsets.
    pub fn parts(&self) -> (&[u8], &[(u32, u32, u32)]) {
        (&self.data, &self.entries)
    }

    /// Works like `parts`, so that values can be sliced out without copying.
    pub fn into_parts(mut self) -> (bytes::Bytes, Vec<(u32, u32, u32)>) {
        // Shrink a mostly empty buffer, because any slice keeps the whole allocation alive and memory
        // accounting cannot see the spare capacity.
        if self.data.capacity() / 4 > self.data.len() {
            self.data.shrink_to_fit();
        }
        (self.data.into(), self.entries)
    }

    /// Rebuilds a batch from the result of `into_parts`. The buffer is copied only if a slice of it is still
    /// alive.
    pub fn from_parts(data: bytes::Bytes, entries: Vec<(u32, u32, u32)>) -> Self {
        KvBatch {
            data: data.into(),
            entries,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn into_parts_frees_excess_capacity() {
        let mut batch = KvBatch::with_capacity(1, 1 << 20);
        batch.push(b"key", b"value");
        let (data, entries) = batch.into_parts();
        let batch = KvBatch::from_parts(data, entries);
        assert_eq!((batch.key(0), batch.value(0)), (&b"key"[..], &b"value"[..]));
        assert!(batch.capacity_bytes() < 100);
    }
}
