//! Remembers the keys that this node's SKIP LOCKED scans are locking or hold.
//!
//! A lock scan of the store is outdated by a round trip. Without these claims, all consumers of a queue would request
//! the same free row, and only one of them would get a row in each round trip.

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_store::Timestamp;
use parking_lot::Mutex;

use crate::registry::Registry;

/// The maximum number of keys that one request claims.
const MAX_KEYS: usize = 256;

#[derive(Default)]
pub(crate) struct Claims(Mutex<State>);

#[derive(Default)]
struct State {
    keys: AHashMap<Bytes, Claim>,
    /// The number of keys at which the ended claims are removed.
    prune_at: usize,
}

struct Claim {
    owner: Timestamp,
    is_requested: bool,
}

impl Claim {
    fn is_live(&self, key: &[u8], registry: &Registry) -> bool {
        self.is_requested || registry.live_lock(self.owner, key).is_some()
    }
}

/// A lock request in progress. After it, its claims last for as long as its locks.
pub(super) struct ClaimingRequest<'c> {
    claims: &'c Claims,
    owner: Timestamp,
    keys: &'c [Bytes],
}

impl Claims {
    /// Claims those of the keys that have no live claim.
    pub(super) fn claim<'c>(
        &'c self,
        owner: Timestamp,
        keys: &'c [Bytes],
        registry: &Registry,
    ) -> ClaimingRequest<'c> {
        let (keys, mut state) = (&keys[..keys.len().min(MAX_KEYS)], self.0.lock());
        if state.keys.len() >= state.prune_at {
            state.keys.retain(|key, claim| claim.is_live(key, registry));
            state.prune_at = 2 * state.keys.len() + MAX_KEYS;
        }
        for key in keys {
            if !state
                .keys
                .get(key)
                .is_some_and(|claim| claim.is_live(key, registry))
            {
                state.keys.insert(
                    Bytes::copy_from_slice(key),
                    Claim {
                        owner,
                        is_requested: true,
                    },
                );
            }
        }
        ClaimingRequest {
            claims: self,
            owner,
            keys,
        }
    }

    /// Returns those of the keys that other transactions than `own` have claimed.
    pub(super) fn of_others(&self, own: Timestamp, keys: &[Bytes], registry: &Registry) -> Vec<Bytes> {
        let state = self.0.lock();
        let is_claimed = |key: &&Bytes| {
            state
                .keys
                .get(*key)
                .is_some_and(|claim| claim.owner != own && claim.is_live(key, registry))
        };
        keys.iter().filter(is_claimed).cloned().collect()
    }
}

impl Drop for ClaimingRequest<'_> {
    fn drop(&mut self) {
        let mut state = self.claims.0.lock();
        for key in self.keys {
            if let Some(claim) = state.keys.get_mut(key).filter(|claim| claim.owner == self.owner) {
                claim.is_requested = false;
            }
        }
    }
}
