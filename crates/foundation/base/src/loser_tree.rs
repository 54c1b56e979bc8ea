//! A loser tree (tournament tree) for k-way merging. After the winner advances, one comparison per level
//! finds the next winner.

/// A tournament among the slots `0..k`. The comparator `less(a, b)` returns whether slot `a` sorts before
/// slot `b`. It must be a total order that breaks ties by slot number and puts empty slots last.
#[derive(Debug, Default)]
pub struct LoserTree {
    /// `nodes[0]` is the overall winner, and `nodes[i]` is the loser of the match at inner node `i`.
    nodes: Vec<u32>,
    leaves: usize,
}

impl LoserTree {
    /// Rebuilds the tree for `slots` slots by replaying all matches.
    pub fn rebuild(&mut self, slots: usize, less: impl Fn(usize, usize) -> bool) {
        self.leaves = slots;
        self.nodes.clear();
        self.nodes.resize(slots.max(1), 0);
        if slots < 2 {
            return;
        }
        // Compute the winners of the inner nodes bottom-up. Node i has the children 2i and 2i+1, and leaf j
        // is node k+j.
        let mut winners = vec![0u32; slots];
        for node in (1..slots).rev() {
            let child = |index: usize, winners: &[u32]| match index.checked_sub(slots) {
                Some(leaf) => leaf,
                None => winners[index] as usize,
            };
            let (a, b) = (child(2 * node, &winners), child(2 * node + 1, &winners));
            let (winner, loser) = if less(b, a) { (b, a) } else { (a, b) };
            winners[node] = winner as u32;
            self.nodes[node] = loser as u32;
        }
        self.nodes[0] = winners[1];
    }

    #[inline]
    pub fn winner(&self) -> usize {
        self.nodes.first().map_or(0, |&winner| winner as usize)
    }

    /// Finds the new winner after the current winner's slot has changed.
    #[inline]
    pub fn replay(&mut self, less: impl Fn(usize, usize) -> bool) {
        if self.leaves < 2 {
            return;
        }
        let mut winner = self.nodes[0] as usize;
        let mut node = (self.leaves + winner) / 2;
        while node > 0 {
            let other = self.nodes[node] as usize;
            // Select without branching, because the CPU cannot predict the outcome of the comparison.
            let loser;
            (winner, loser) =
                std::hint::select_unpredictable(less(other, winner), (other, winner), (winner, other));
            self.nodes[node] = loser as u32;
            node /= 2;
        }
        self.nodes[0] = winner as u32;
    }
}
