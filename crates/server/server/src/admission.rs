//! Connection limits. Unauthenticated and authenticated connections are counted separately, so that a flood
//! of unauthenticated connections cannot lock out legitimate clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ilmenite_base::open_file_limit;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The maximum number of concurrent handshakes. A handshake takes only milliseconds, so when this many are in
/// progress, the oldest ones are assumed to be stalled. The limit must be high enough for all clients of a
/// large application to reconnect simultaneously.
const HALF_OPEN_MAX: usize = 4096;
/// The number of extra connections reserved for an administrator when `max_connections` is reached. See
/// `Session::max_connections`.
const KEPT_FOR_ADMINISTRATOR: usize = 1;

pub(crate) struct Admission {
    pub half_open: UnauthenticatedConnections,
    open: AtomicUsize,
}

impl Default for Admission {
    fn default() -> Self {
        Admission {
            half_open: UnauthenticatedConnections::at_most(HALF_OPEN_MAX),
            open: AtomicUsize::new(0),
        }
    }
}

/// A bounded set of unauthenticated connections. The bound leaves file descriptors for the rest of the
/// server. A new connection is always admitted, by evicting the oldest one if necessary.
pub(crate) struct UnauthenticatedConnections {
    max: usize,
    places: Arc<Mutex<ConnectionSlots>>,
}

/// The occupied connection slots, in order of admission.
#[derive(Default)]
struct ConnectionSlots {
    begun: u64,
    by_begin: BTreeMap<u64, CancellationToken>,
}

/// One connection's slot in [`UnauthenticatedConnections`], released on drop.
pub(crate) struct ConnectionSlot {
    places: Arc<Mutex<ConnectionSlots>>,
    begin: u64,
    /// Cancelled when this unauthenticated connection is evicted to make room for a newer one.
    pub displaced: CancellationToken,
}

/// A guard that counts one authenticated connection until it is dropped.
pub(crate) struct AuthenticatedConnectionGuard<'a>(&'a Admission);

impl UnauthenticatedConnections {
    pub(crate) fn at_most(max: usize) -> UnauthenticatedConnections {
        UnauthenticatedConnections {
            max: max.min(open_file_limit::limit() / 3),
            places: Arc::default(),
        }
    }

    /// Allocates a slot for a new connection, and evicts the oldest connection if the set is full.
    pub(crate) fn admit(&self) -> ConnectionSlot {
        let displaced = CancellationToken::new();
        let mut places = self.places.lock();
        places.begun += 1;
        let begin = places.begun;
        places.by_begin.insert(begin, displaced.clone());
        if places.by_begin.len() > self.max
            && let Some((_, oldest)) = places.by_begin.pop_first()
        {
            oldest.cancel();
        }
        ConnectionSlot {
            places: self.places.clone(),
            begin,
            displaced,
        }
    }
}

impl Admission {
    /// Returns whether all connection slots are in use, including the slot reserved for an administrator.
    pub(crate) fn is_full(&self, max_connections: usize) -> bool {
        self.open.load(Ordering::Relaxed) >= max_connections + KEPT_FOR_ADMINISTRATOR
    }

    /// Counts a newly authenticated connection. Returns `None` if `limit` connections are already open.
    pub(crate) fn enter(&self, limit: usize) -> Option<AuthenticatedConnectionGuard<'_>> {
        let admitted = self
            .open
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
                (open < limit).then_some(open + 1)
            });
        admitted.is_ok().then(|| AuthenticatedConnectionGuard(self))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.places.lock().by_begin.remove(&self.begin);
    }
}

impl Drop for AuthenticatedConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_handshake_is_evicted_when_the_limit_is_reached() {
        let strangers = UnauthenticatedConnections::at_most(10);
        let handshakes: Vec<_> = (0..10).map(|_| strangers.admit()).collect();
        assert!(handshakes.iter().all(|h| !h.displaced.is_cancelled()));
        let young = strangers.admit();
        assert!(!young.displaced.is_cancelled());
        let displaced: Vec<bool> = handshakes.iter().map(|h| h.displaced.is_cancelled()).collect();
        assert!(displaced[0] && !displaced[1..].contains(&true));
        drop(handshakes);
        drop(young);
        assert!(strangers.places.lock().by_begin.is_empty());
    }

    #[test]
    fn one_extra_connection_is_reserved_for_an_administrator() {
        let admission = Admission::default();
        let first = admission.enter(2).unwrap();
        let _second = admission.enter(3).unwrap();
        assert!(admission.enter(2).is_none() && !admission.is_full(2));
        let _administrator = admission.enter(3).unwrap();
        assert!(admission.enter(3).is_none() && admission.is_full(2));
        drop(first);
        assert!(admission.enter(2).is_none(), "the kept one is taken");
        assert!(admission.enter(3).is_some());
    }
}
