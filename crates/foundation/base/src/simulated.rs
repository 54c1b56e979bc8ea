//! Replaces the OS clock and random number generator for one thread, so that a simulation is fully determined
//! by its seed.

use std::cell::RefCell;

use rand::rngs::StdRng;

/// A simulated clock and random number generator.
pub struct SimulatedEnvironment {
    pub rng: StdRng,
    /// The simulated clock, in milliseconds since the Unix epoch.
    pub wall_ms: Box<dyn Fn() -> u64>,
}

thread_local! {
    static REPLACED: RefCell<Option<SimulatedEnvironment>> = const { RefCell::new(None) };
}

/// Installs a simulated clock and random number generator for the calling thread. `None` restores the real
/// ones.
pub fn simulate(simulated: Option<SimulatedEnvironment>) {
    REPLACED.with(|replaced| *replaced.borrow_mut() = simulated);
}

pub(crate) fn with<T>(simulated: impl FnOnce(&mut SimulatedEnvironment) -> T, real: impl FnOnce() -> T) -> T {
    REPLACED.with(|replaced| match &mut *replaced.borrow_mut() {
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
