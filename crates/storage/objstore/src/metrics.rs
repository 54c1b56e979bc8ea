//! Metrics for object store requests and bytes, per handle and per process.

use std::fmt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_base::metrics::*;
use serde::{Deserialize, Serialize};

/// An object store operation. Each is one request, except that a `List` may span several pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Op {
    Put,
    Get,
    List,
    Delete,
}

impl Op {
    pub const ALL: [Op; 4] = [Op::Put, Op::Get, Op::List, Op::Delete];

    pub fn as_str(self) -> &'static str {
        match self {
            Op::Put => "put",
            Op::Get => "get",
            Op::List => "list",
            Op::Delete => "delete",
        }
    }

    /// Returns the failpoint that fires before the request is sent. An error injected there simulates a
    /// request that never arrived.
    pub fn failpoint_before(self) -> &'static str {
        match self {
            Op::Put => "objstore::object_put::before",
            Op::Get => "objstore::object_get::before",
            Op::List => "objstore::object_list::before",
            Op::Delete => "objstore::object_delete::before",
        }
    }

    /// Returns the failpoint that fires after a successful request. An error injected there simulates a lost
    /// response.
    pub fn failpoint_after(self) -> &'static str {
        match self {
            Op::Put => "objstore::object_put::after",
            Op::Get => "objstore::object_get::after",
            Op::List => "objstore::object_list::after",
            Op::Delete => "objstore::object_delete::after",
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The requests and bytes counted by one storage handle since its creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestStats {
    pub get: u64,
    pub put: u64,
    pub list: u64,
    pub delete: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The number of retried requests. Retries are also included in the per-operation counts.
    pub retries: u64,
}

impl RequestStats {
    pub fn requests(&self) -> u64 {
        self.get + self.put + self.list + self.delete
    }

    pub fn add(&mut self, other: &RequestStats) {
        self.get += other.get;
        self.put += other.put;
        self.list += other.list;
        self.delete += other.delete;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.retries += other.retries;
    }
}

#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    get: AtomicU64,
    put: AtomicU64,
    list: AtomicU64,
    delete: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    retries: AtomicU64,
}

impl RequestCounters {
    pub(crate) fn request(&self, op: Op) {
        let counter = match op {
            Op::Put => &self.put,
            Op::Get => &self.get,
            Op::List => &self.list,
            Op::Delete => &self.delete,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        METRICS.requests.with_label_values(&[op.as_str()]).inc();
    }

    pub(crate) fn retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
        METRICS.retries.inc();
    }

    pub(crate) fn received(&self, bytes: u64) {
        self.bytes_in.fetch_add(bytes, Ordering::Relaxed);
        METRICS.bytes.with_label_values(&["in"]).inc_by(bytes);
    }

    pub(crate) fn sent(&self, bytes: u64) {
        self.bytes_out.fetch_add(bytes, Ordering::Relaxed);
        METRICS.bytes.with_label_values(&["out"]).inc_by(bytes);
    }

    pub(crate) fn snapshot(&self) -> RequestStats {
        RequestStats {
            get: self.get.load(Ordering::Relaxed),
            put: self.put.load(Ordering::Relaxed),
            list: self.list.load(Ordering::Relaxed),
            delete: self.delete.load(Ordering::Relaxed),
            bytes_in: self.bytes_in.load(Ordering::Relaxed),
            bytes_out: self.bytes_out.load(Ordering::Relaxed),
            retries: self.retries.load(Ordering::Relaxed),
        }
    }
}

struct Metrics {
    requests: IntCounterVec,
    bytes: IntCounterVec,
    retries: IntCounter,
}

/// The process-wide metrics, registered with the default Prometheus registry on first use.
/// [`register_metrics`] forces this at startup.
static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let metrics = Metrics {
        requests: counters(
            "ilmenite_object_requests_total",
            "Requests to object storage.",
            &["op"],
        ),
        bytes: counters(
            "ilmenite_object_bytes_total",
            "Bytes from (in) and to (out) object storage.",
            &["direction"],
        ),
        retries: counter(
            "ilmenite_object_retries_total",
            "Requests to object storage repeated after a transient error.",
        ),
    };
    for op in Op::ALL {
        metrics.requests.with_label_values(&[op.as_str()]);
    }
    for direction in ["in", "out"] {
        metrics.bytes.with_label_values(&[direction]);
    }
    metrics
});

/// Returns the number of object store requests that this process has retried.
pub fn object_retries() -> u64 {
    METRICS.retries.get()
}

/// Registers the metrics, so that they are exported as zeros before object storage is first used.
pub fn register_metrics() {
    LazyLock::force(&METRICS);
}
