//! Who may come in. Clients that have not proved who they are and those that have are counted apart: the former may be
//! anyone, and cannot keep the latter out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ilmenite_base::descriptors;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// So many handshakes at once. One takes milliseconds: when there are more, the oldest are not going to end. All clients of
/// a large application that come back at once must have room.
const HALF_OPEN_MAX: usize = 4096;
/// Kept for an administrator when all others are taken: see `Session::max_connections`.
const KEPT_FOR_ADMINISTRATOR: usize = 1;

pub(crate) struct Admission {
    pub half_open: Strangers,
    open: AtomicUsize,
}

impl Default for Admission {
    fn default() -> Self {
        Admission {
            half_open: Strangers::at_most(HALF_OPEN_MAX),
            open: AtomicUsize::new(0),
        }
    }
}

/// Connections that anyone may have opened. However many come, they leave descriptors for everything else, and the youngest has a place.
pub(crate) struct Strangers {
    max: usize,
    places: Arc<Mutex<Places>>,
}

/// By the order in which they were taken.
#[derive(Default)]
struct Places {
    begun: u64,
    by_begin: BTreeMap<u64, CancellationToken>,
}

/// Of one of the [`Strangers`].
pub(crate) struct Place {
    places: Arc<Mutex<Places>>,
    begin: u64,
    /// Fires when a younger one took it.
    pub displaced: CancellationToken,
}

/// A connection of a known client.
pub(crate) struct Open<'a>(&'a Admission);

impl Strangers {
    pub(crate) fn at_most(max: usize) -> Strangers {
        Strangers {
            max: max.min(descriptors::limit() / 3),
            places: Arc::default(),
        }
    }

    /// Where there are too many, the oldest makes room.
    pub(crate) fn admit(&self) -> Place {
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
        Place {
            places: self.places.clone(),
            begin,
            displaced,
        }
    }
}

impl Admission {
    /// Whether not even an administrator could come in.
    pub(crate) fn is_full(&self, max_connections: usize) -> bool {
        self.open.load(Ordering::Relaxed) >= max_connections + KEPT_FOR_ADMINISTRATOR
    }

    /// The client is known. `None`: there are `limit` already.
    pub(crate) fn enter(&self, limit: usize) -> Option<Open<'_>> {
        let admitted = self
            .open
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
                (open < limit).then_some(open + 1)
            });
        admitted.is_ok().then(|| Open(self))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().by_begin.remove(&self.begin);
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_handshake_makes_room_for_the_youngest() {
        let strangers = Strangers::at_most(10);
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
    fn one_more_than_all_for_an_administrator() {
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
