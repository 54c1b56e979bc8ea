//! Allocates connection IDs that are unique across the cluster.

use std::sync::atomic::{AtomicU32, Ordering};

use ilmenite_catalog::NODE_NUMBERS;

/// The number of low bits of a connection ID that hold the node-local counter. The high bits hold the node
/// number. An ID has 32 bits in total because of the handshake format.
const LOCAL_BITS: u32 = u32::BITS - NODE_NUMBERS.ilog2();

/// A node's allocator of cluster-wide unique connection IDs.
pub(crate) struct ConnectionIds {
    node: u16,
    next: AtomicU32,
}

impl ConnectionIds {
    pub(crate) fn new(node: u16) -> Self {
        ConnectionIds {
            node,
            next: AtomicU32::new(1),
        }
    }

    /// Returns the next connection ID. The counter wraps around and skips IDs for which `taken` returns true.
    pub(crate) fn next(&self, taken: impl Fn(u64) -> bool) -> u64 {
        loop {
            let local = self.next.fetch_add(1, Ordering::Relaxed);
            let id = match self.node {
                // Node number 0 means a standalone node, which uses all bits for the counter.
                0 => local,
                node => u32::from(node) << LOCAL_BITS | local & ((1 << LOCAL_BITS) - 1),
            };
            let is_first = id.trailing_zeros() >= LOCAL_BITS;
            if !is_first && !taken(id.into()) {
                return id.into();
            }
        }
    }

    /// Returns the number of the node that allocated the connection ID.
    pub(crate) fn node_of(id: u64) -> Option<u16> {
        let id = u32::try_from(id).ok()?;
        u16::try_from(id >> LOCAL_BITS).ok().filter(|node| *node != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_encode_the_node_and_are_reused_only_when_free() {
        let ids = ConnectionIds::new(7);
        let first = ids.next(|_| false);
        assert_eq!((first, ConnectionIds::node_of(first)), (7 << 21 | 1, Some(7)));
        ids.next.store((1 << 21) - 1, Ordering::Relaxed);
        assert_eq!(ids.next(|_| false), 7 << 21 | ((1 << 21) - 1));
        assert_eq!(
            ids.next(|id| id == first),
            first + 1,
            "0 is no one's, and the first is taken"
        );
        let highest = ConnectionIds::new(NODE_NUMBERS - 1);
        assert!(highest.next(|_| false) <= u64::from(u32::MAX));
        let alone = ConnectionIds::new(0);
        assert_eq!((alone.next(|_| false), alone.next(|_| false)), (1, 2));
        assert_eq!(
            (ConnectionIds::node_of(2), ConnectionIds::node_of(1 << 40)),
            (None, None)
        );
    }
}
