//! A deterministic random number generator. It is implemented here so that a seed produces the same sequence
//! regardless of library versions.

#[derive(Debug, Clone)]
pub(crate) struct OracleRng {
    state: u64,
}

impl OracleRng {
    pub(crate) fn new(seed: u64) -> OracleRng {
        OracleRng { state: seed }
    }

    /// Returns the next value of SplitMix64, for which adjacent seeds produce unrelated sequences.
    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut n = self.state;
        n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        n ^ (n >> 31)
    }

    /// Returns a number in `0..end`.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        (self.next() % end.max(1) as u64) as usize
    }

    pub(crate) fn between(&mut self, least: usize, most: usize) -> usize {
        least + self.below(most - least + 1)
    }

    pub(crate) fn percent(&mut self, share: usize) -> bool {
        self.below(100) < share
    }

    pub(crate) fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len())]
    }

    /// Picks an item with a bias towards the start of the list, so that independent picks often coincide.
    pub(crate) fn pick_early<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        let end = self.below(of.len()) + 1;
        &of[self.below(end)]
    }
}
