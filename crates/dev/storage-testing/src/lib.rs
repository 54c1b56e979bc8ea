//! Test support for the storage layer. The server does not depend on this crate.
//!
//! - [`conformance`] is the test suite that every storage engine must pass.
//! - [`memory_store`] is an in-memory reference model of a store, for model checking and simulation.
//! - [`object_faults`] injects faults into the requests to an object store.
//! - [`fjall_control`] controls the flushes, compactions and snapshots of the embedded engine's LSM trees.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

pub mod conformance;
pub mod fjall_control;
pub mod memory_store;
pub mod object_faults;
