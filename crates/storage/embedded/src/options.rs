//! Configuration options of the embedded store.

use std::time::Duration;

/// A function that returns the length of a key's partition prefix, or `None` if the key belongs to no
/// partition.
///
/// The result must depend only on that prefix and be at most 100. Within a partition, no key may be a prefix
/// of another key.
pub type PartitionFn = fn(&[u8]) -> Option<usize>;

/// The options for opening the embedded store.
#[derive(Debug, Clone)]
pub struct EmbeddedOptions {
    /// Whether to sync the journal before acknowledging a commit. If disabled, a machine crash can lose the
    /// most recent commits, but a process crash cannot.
    pub sync: bool,
    /// The total memory for the SST block cache and the range cache, in bytes.
    pub cache_bytes: u64,
    /// The size in bytes at which a keyspace's memtable is flushed to an SST. All memtables together are
    /// limited to four times this size.
    pub memtable_bytes: u64,
    /// The function that assigns keys to partitions, such as a table's rows or an index.
    pub partition: PartitionFn,
    /// The number of keyspaces up to which even a small partition gets a dedicated keyspace. Further partitions
    /// share one keyspace up to `shared_partition_bytes`, so that creating them has a constant cost.
    pub dedicated_keyspaces: usize,
    /// The size in bytes at which a partition moves from the shared keyspace to a dedicated keyspace. All
    /// commits wait while it is copied.
    pub shared_partition_bytes: u64,
    /// The time for which old versions remain readable, until `Store::set_gc_retention` is called.
    pub gc_life_time: Duration,
    /// The interval between garbage collection rounds.
    pub gc_interval: Duration,
    /// The age after which an active transaction no longer blocks garbage collection.
    pub max_transaction_age: Duration,
    /// The disk space to keep free, in bytes. Commits and ingests fail with `DiskFull` when less is free.
    /// Deletes need only half of this amount, and writes to keys outside any partition need a quarter.
    pub reserve_disk_bytes: u64,
    /// The maximum total size of one transaction's keys and values, in bytes.
    pub max_transaction_bytes: usize,
    /// The memory limits for the locks of one transaction and for the locks of all transactions, in bytes.
    pub max_transaction_lock_bytes: usize,
    pub max_lock_bytes: usize,
    /// Whether to enable two-phase commit, for serving the store over the network. If enabled, prewrite locks
    /// survive restarts so that clients can resolve them. Otherwise, leftover locks are resolved when the
    /// store is opened.
    pub two_phase: bool,
    /// The options of the replication log, which records all changes for a log shipper. `None` disables the
    /// log.
    pub log: Option<LogOptions>,
    /// Whether opening fails with `Invalid`, and changes no data, if the store was last opened with a replication
    /// log or as a replica.
    pub refuses_logged_store: bool,
    /// The thresholds at which reads switch between stepping, seeking, batched lookups and the range cache.
    pub read_thresholds: ReadThresholds,
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        EmbeddedOptions {
            sync: true,
            cache_bytes: 256 << 20,
            memtable_bytes: 64 << 20,
            partition: |_| None,
            dedicated_keyspaces: 256,
            shared_partition_bytes: 8 << 20,
            gc_life_time: Duration::from_secs(600),
            gc_interval: Duration::from_secs(60),
            max_transaction_age: Duration::from_secs(3600),
            reserve_disk_bytes: 128 << 20,
            max_transaction_bytes: 128 << 20,
            max_transaction_lock_bytes: 256 << 20,
            max_lock_bytes: 1 << 30,
            two_phase: false,
            log: None,
            refuses_logged_store: false,
            read_thresholds: ReadThresholds::default(),
        }
    }
}

impl EmbeddedOptions {
    /// Reduces the caches, the memtables and the lock table to fit a process with this memory limit.
    pub fn fit_memory(&mut self, limit_bytes: u64) {
        let sizing_bytes = ilmenite_base::memory::sizing_bytes(limit_bytes);
        self.cache_bytes = self.cache_bytes.min(sizing_bytes / 8);
        self.max_lock_bytes = self.max_lock_bytes.min((limit_bytes / 8) as usize);
        // Six full memtables can be unflushed, and each uses up to twice the size that fjall counts.
        self.memtable_bytes = self.memtable_bytes.min(sizing_bytes / 64);
    }
}

#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    /// Whether shipping is synchronous, so that a durable commit is visible and acknowledged only after it
    /// has been shipped.
    pub sync: bool,
    /// The maximum size of the unshipped log on disk, in bytes. If it is exceeded, the unshipped records are
    /// discarded and the log restarts on a new timeline, which needs a new base backup.
    pub spool_bytes: u64,
    /// The log that has already been shipped. Opening fails with `Invalid` if the store lacks a batch of it.
    pub shipped: Option<crate::log::ShippedLog>,
}

/// The thresholds at which reads switch strategy. They affect only performance, never results. The defaults
/// were tuned by benchmarks, and tests use small values so that a few rows exercise every read path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadThresholds {
    /// The number of versions of one key to skip individually before seeking past them. Skipping this many
    /// entries costs about as much as one seek.
    pub seek_after_entries: u32,
    /// The number of old or invisible versions that a scan skips before it switches to the range cache.
    /// Switching costs more than skipping a few versions.
    pub cache_after_entries: u32,
    /// The maximum number of rows loaded into one cached range. It is small because every commit to the range
    /// copies its rows. A range that grows to twice this size is evicted.
    pub cache_range_rows: usize,
    /// The number of memtable entries above which a long scan triggers a flush, which makes the next scan
    /// faster.
    pub max_memtable_entries: usize,
    /// The minimum number of keys or ranges for a batched lookup. Fewer are read individually, because their
    /// rows may be in the range cache.
    pub min_lookups: usize,
    /// The minimum number of consecutive deleted keys that are remembered as a dead span.
    pub min_span_keys: u32,
}

impl Default for ReadThresholds {
    fn default() -> Self {
        ReadThresholds {
            seek_after_entries: 32,
            cache_after_entries: 64,
            cache_range_rows: 64,
            max_memtable_entries: 32 << 10,
            min_lookups: 4,
            min_span_keys: 16,
        }
    }
}
