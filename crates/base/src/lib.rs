//! What every crate needs of the process it runs in, and nothing of a database: the clock and chance ([`clock`], [`rng`]),
//! waking those who wait for a change ([`Notifier`]), what to do about an error ([`ErrorClass`]) and how often to try
//! again ([`RetryPolicy`]), threads whose work may wait ([`background`]) and how much they may do ([`pacing`]), work that must not make others wait
//! ([`off_the_runtime`], [`lanes`]), who holds how much memory ([`memory`]), how busy the machine is ([`processors`]) and how full its disks ([`disk`]), metrics ([`metrics`]), and what no text may show ([`redact`]).

mod aside;
pub mod background;
pub mod clock;
pub mod descriptors;
pub mod disk;
mod error_class;
pub mod lanes;
pub mod memory;
pub mod metrics;
mod notifier;
pub mod pacing;
pub mod processors;
pub mod redact;
mod retry;
pub mod rng;
mod simulated;

pub use aside::off_the_runtime;
pub use error_class::ErrorClass;
pub use notifier::{Notifier, Subscription};
pub use retry::{Attempts, RetryPolicy};
pub use simulated::{Simulated, simulate};
