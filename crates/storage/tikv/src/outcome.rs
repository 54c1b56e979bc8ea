//! A cache of the outcomes of transactions whose locks this node encountered.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use ilmenite_store::Timestamp;
use parking_lot::Mutex;

/// The maximum number of cached outcomes.
const MAX_OUTCOMES: usize = 4096;

/// The final outcome of a transaction, which never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Committed(Timestamp),
    RolledBack,
}

type Owner = (u64, Bytes);

/// The most recent `MAX_OUTCOMES` transaction outcomes, by start timestamp and primary key. A transaction can
/// change its primary key, and a rollback record at the former one does not decide its outcome.
#[derive(Default)]
pub(crate) struct OutcomeCache {
    known: Mutex<(HashMap<Owner, Outcome>, VecDeque<Owner>)>,
}

impl OutcomeCache {
    pub(crate) fn get(&self, start_ts: u64, primary: &Bytes) -> Option<Outcome> {
        self.known.lock().0.get(&(start_ts, primary.clone())).copied()
    }

    pub(crate) fn put(&self, start_ts: u64, primary: &[u8], outcome: Outcome) {
        // Copy the key, because a slice would keep the whole response in memory.
        let owner = (start_ts, Bytes::copy_from_slice(primary));
        let (map, order) = &mut *self.known.lock();
        if map.insert(owner.clone(), outcome).is_none() {
            order.push_back(owner);
            if order.len() > MAX_OUTCOMES
                && let Some(oldest) = order.pop_front()
            {
                map.remove(&oldest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_evicts_the_oldest_outcomes() {
        let outcomes = OutcomeCache::default();
        for ts in 0..MAX_OUTCOMES as u64 + 10 {
            outcomes.put(ts, b"p", Outcome::Committed(Timestamp(ts + 1)));
            outcomes.put(ts, b"p", Outcome::Committed(Timestamp(ts + 1)));
        }
        assert_eq!(outcomes.get(9, &"p".into()), None);
        assert_eq!(outcomes.get(10, &"q".into()), None);
        assert_eq!(
            outcomes.get(10, &"p".into()),
            Some(Outcome::Committed(Timestamp(11)))
        );
        assert_eq!(outcomes.known.lock().0.len(), MAX_OUTCOMES);
    }
}
