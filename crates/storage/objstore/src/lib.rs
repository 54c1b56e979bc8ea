//! Reads and writes objects on S3, Google Cloud Storage, Azure Blob Storage or a local directory.
//!
//! [`ObjectStorage`] is a handle to one prefix in an object store. Global sort, backups, log shipping, import
//! and export all use it.
//!
//! - `storage`: the handle, which adds retries, timeouts and cancellation to a backend. `retry` defines the
//!   retry policies, `attempt` detects stalled requests, and `probe` checks that a location is usable.
//! - [`uri`]: parses storage URIs and redacts their secrets.
//! - `backend`: the [`Backend`] trait, in which each operation is one request.
//! - `cloud`: the backend for S3, Google Cloud Storage and Azure.
//! - `local`: the backend for a local directory. `encrypted` wraps a backend with client-side encryption.
//! - `error`, `metrics`: errors with their classes, and request counters.

// Hash iteration order is random, and a simulation run must be reproducible from its seed.
#![deny(clippy::iter_over_hash_type)]

mod attempt;
mod backend;
mod cloud;
mod encrypted;
mod error;
mod local;
mod metrics;
mod probe;
mod retry;
mod storage;
#[cfg(test)]
mod tests;
pub mod uri;

pub use backend::{Backend, BackendError, BackendResult, ObjectEntry};
pub use error::{Error, Result, StorageErrorKind};
pub use metrics::{Op, RequestStats, object_retries, register_metrics};
pub use retry::{RetryEvent, RetryObserver};
pub use storage::ObjectStorage;
