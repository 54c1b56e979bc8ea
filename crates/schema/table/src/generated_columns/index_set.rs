//! A fixed-size set of index positions, which can be copied for each row without allocating.

const WORDS: usize = 3;

/// A set of positions in a list of indexes.
///
/// A table has at most 64 indexes, but writers maintain more: an ALTER TABLE may be building replacements for
/// all of them, and dropped indexes are retained for undo.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct IndexSet([u64; WORDS]);

impl IndexSet {
    /// Every position must be less than this.
    pub(crate) const CAPACITY: usize = WORDS * 64;

    pub(crate) fn insert(&mut self, position: usize) {
        self.0[position / 64] |= 1 << (position % 64);
    }

    #[inline]
    pub(crate) fn contains(&self, position: usize) -> bool {
        self.0[position / 64] & (1 << (position % 64)) != 0
    }
}
