//! Replaces the OS clock and random number generator for one thread, so that a simulation is fully determined
//! by its seed. Also records the *marks* that a simulation reaches.

use std::cell::RefCell;
use std::collections::BTreeSet;

use rand::rngs::StdRng;

/// A simulated clock and random number generator.
pub struct SimulatedEnvironment {
    pub rng: StdRng,
    /// The simulated clock, in milliseconds since the Unix epoch.
    pub wall_ms: Box<dyn Fn() -> u64>,
}

thread_local! {
    static SIMULATION: RefCell<Option<SimulatedEnvironment>> = const { RefCell::new(None) };
    static MARKS: RefCell<BTreeSet<&'static str>> = const { RefCell::new(BTreeSet::new()) };
}

/// Installs a simulated clock and random number generator for the calling thread. `None` restores the real
/// ones.
pub fn simulate(simulated: Option<SimulatedEnvironment>) {
    SIMULATION.with(|simulation| *simulation.borrow_mut() = simulated);
}

/// Records that a simulation has reached a rare branch, so that a regression test can assert that it still
/// covers the branch. Does nothing outside a simulation.
#[cold]
pub fn mark(branch: &'static str) {
    if SIMULATION.with_borrow(Option::is_some) {
        MARKS.with_borrow_mut(|marks| marks.insert(branch));
    }
}

/// Returns and clears the marks that the calling thread has reached.
pub fn take_marks() -> BTreeSet<&'static str> {
    MARKS.take()
}

pub(crate) fn with<T>(simulated: impl FnOnce(&mut SimulatedEnvironment) -> T, real: impl FnOnce() -> T) -> T {
    SIMULATION.with(|simulation| match &mut *simulation.borrow_mut() {
        Some(replacement) => simulated(replacement),
        None => real(),
    })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::{clock, rng};

    #[test]
    fn a_seeded_thread_is_deterministic() {
        let draw = || {
            simulate(Some(SimulatedEnvironment {
                rng: StdRng::seed_from_u64(7),
                wall_ms: Box::new(|| 42),
            }));
            let drawn = (rng::fraction(), rng::bytes::<16>(), clock::wall_ms());
            simulate(None);
            drawn
        };
        assert_eq!(draw(), draw());
        assert_eq!(draw().2, 42);
        assert_ne!(rng::bytes::<16>(), rng::bytes::<16>());
        assert!(clock::wall_ms() > 1_600_000_000_000);
        assert!((0.0..1.0).contains(&rng::fraction()));
    }
}
