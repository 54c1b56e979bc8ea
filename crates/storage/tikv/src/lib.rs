//! The `tikv` storage engine. Implements the [`Store`](ilmenite_store::Store) trait over the gRPC protocol of
//! PD and TiKV, for a TiKV cluster (8.5 or later) or an `ilmenite store` server.
//!
//! The lower layers route requests:
//! - `channel`: gRPC connections, with or without TLS. `transport`: their replacement in a simulation.
//! - `pd`: timestamps, and the locations of regions and stores.
//! - `store_connections`: the connections to each store. `command_stream`: small requests on a shared stream.
//! - `region`: the region cache.
//! - `request` and `retry_policy`: a single request to a region, and the retry policy for each kind of
//!   failure.
//! - `cluster`: requests routed by key, with retries.
//! - `resolve` and `outcome`: resolution of other transactions' locks, and a cache of those transactions'
//!   outcomes. `lock_scan`: the locks in a key range. `ingest_lock`: the locks that are always committed.
//! - `key_error` and `store_message`: the conversion of the stores' errors.
//!
//! The upper layers implement the trait:
//! - `read` and `scan`: snapshot reads. `coprocessor`: requests that the stores evaluate.
//! - `lock` and `commit`: pessimistic locks and commits. `registry` tracks this node's transactions and their
//!   locks.
//! - `region_sizes` and `key_versions`: information for planning and for jobs. `placement`: region splits.
//! - `ingest`, `range_deletion` and `gc`. These three first resolve leftover locks through `leftover_locks`.
//! - `change_feed`: committed changes, from the stores' change data capture service.
//!
//! Every call has a deadline, and retries are bounded in count and time. Dropping a future cancels the call
//! that it awaits, but a commit or cleanup that has started continues in the background.

mod backoff;
mod change_feed;
mod channel;
mod cluster;
mod command_stream;
mod commit;
mod coprocessor;
mod gc;
mod ingest;
mod ingest_lock;
mod key;
mod key_error;
mod key_versions;
mod leader_change;
mod leftover_locks;
mod lock;
mod lock_scan;
mod metrics;
mod options;
mod outcome;
mod pd;
mod placement;
mod range_deletion;
mod read;
mod region;
mod region_sizes;
mod registry;
mod request;
mod resolve;
mod retry_policy;
mod scan;
mod store;
mod store_connections;
mod store_message;
mod transport;
mod version;

pub use options::{TikvOptions, parse_url};
pub use store::TikvStore;
pub use transport::InProcessTransport;
