//! Accounts for memory across the whole process. It provides the process limit ([`set_limit`]), the resident
//! size ([`resident_bytes`]), and one [`MemoryTracker`] per client.
//!
//! Code that allocates a lot first reserves the amount as a [`MemoryReservation`] on its client's tracker. A
//! large value that is passed around carries its own reservation ([`MemoryReservation::attach_to`]) until its
//! last reference is dropped. Small values are counted by the code that accumulates many of them.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use bytes::Bytes;

/// The process's memory limit in bytes, or 0 for no limit.
static LIMIT_BYTES: AtomicU64 = AtomicU64::new(0);
static PURGE_ALLOCATOR: OnceLock<fn()> = OnceLock::new();

/// The length from which a value counts as large and carries its own memory reservation.
pub const LARGE_VALUE_BYTES: usize = 64 << 10;
/// A memory tracker checks the process's memory use once per this many reserved bytes, because the check is a
/// system call. The value must be a power of two.
const CHECK_INTERVAL_BYTES: u64 = 4 << 20;
/// A client that holds less than this may continue even when the process is at its memory limit, because
/// aborting it would free almost nothing.
pub const SMALL_HOLDER_BYTES: u64 = 16 << 20;
/// Operators that can spill to disk leave `1 / UNSPILLABLE_QUOTA_DIVISOR` of the client's memory quota for
/// operators that cannot.
const UNSPILLABLE_QUOTA_DIVISOR: u64 = 4;
/// The process's resident size, as a percentage of its memory limit, at which operators start to spill. This
/// is well before any statement has to be aborted.
const SPILL_THRESHOLD_PERCENT: u64 = 70;
/// One client may hold at most `1 / CLIENT_LIMIT_DIVISOR` of the process limit.
const CLIENT_LIMIT_DIVISOR: u64 = 2;
/// The maximum memory that all clients together may hold, in quarters of the process limit.
const ALL_CLIENTS_LIMIT_QUARTERS: u64 = 3;
/// The memory that all clients hold, in units of [`CHECK_INTERVAL_BYTES`], rounded down per client.
static RESERVED_INTERVALS: AtomicU64 = AtomicU64::new(0);

/// Sets the process's memory limit. `purge_allocator` must make the allocator return its cached free memory
/// to the OS.
pub fn set_limit(bytes: u64, purge_allocator: fn()) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
    // Registering `purge_allocator` fails only if another engine in this process has already registered the
    // same function, so the error is ignored.
    let _first = PURGE_ALLOCATOR.set(purge_allocator);
}

pub fn limit() -> Option<u64> {
    Some(LIMIT_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}

/// Returns the amount of which caches, memtables and index builds get their shares. It is less than a small
/// limit, because the partly used allocator pages of a busy server's threads take about 100 MiB.
pub fn sizing_bytes(limit_bytes: u64) -> u64 {
    const SMALL_LIMIT_BYTES: u64 = 384 << 20;
    let headroom = SMALL_LIMIT_BYTES.saturating_sub(limit_bytes) / 2;
    limit_bytes - headroom.min(limit_bytes / 4)
}

/// Returns the process's resident anonymous memory, or `None` if there is no `/proc`. File-backed pages are
/// excluded because the OS can reclaim them.
pub fn resident_bytes() -> Option<u64> {
    static STATUS: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/status").ok());
    let mut text = [0; 4096];
    let length = STATUS.as_ref()?.read_at(&mut text, 0).ok()?;
    let text = std::str::from_utf8(&text[..length]).ok()?;
    let kibibytes = text.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(kibibytes.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// Returns the machine's total memory, or the cgroup limit if that is lower.
pub fn machine_bytes() -> Option<u64> {
    let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let total = line.split_whitespace().next()?.parse::<u64>().ok()? * 1024;
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    Some(cgroup_limit(Path::new("/sys/fs/cgroup"), &groups).map_or(total, |limit| limit.min(total)))
}

/// Returns the lowest memory limit among a process's cgroups and their ancestors, for both cgroup v1 and v2.
/// `groups` is the content of `/proc/self/cgroup`, with lines of the form `number:controllers:path`.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next()?, parts.next()?);
        let (root, file) = match controllers {
            "" => (root.to_path_buf(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // Also read the limits of the cgroup's ancestors. Inside a container, the cgroup path may be the
        // host's path, and only the root of the hierarchy is visible.
        let own = root.join(path.trim_start_matches('/'));
        let ancestors = own.ancestors().take_while(|dir| dir.starts_with(&root));
        ancestors
            .filter_map(|dir| {
                std::fs::read_to_string(dir.join(file))
                    .ok()?
                    .trim()
                    .parse::<u64>()
                    .ok()
            })
            .min()
    });
    limits.min()
}

/// The error returned when a memory reservation is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryExhausted {
    pub owner: u64,
    pub kind: MemoryLimitKind,
}

/// The memory limit that a reservation exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimitKind {
    Quota,
    Process,
}

/// Counts the bytes that one client holds, and enforces the client's quota and the process limit.
#[derive(Debug)]
pub struct MemoryTracker {
    /// The client's connection id.
    owner: u64,
    used: AtomicU64,
    quota: AtomicU64,
}

impl Default for MemoryTracker {
    /// Returns a tracker with no quota and no owning connection.
    fn default() -> Self {
        MemoryTracker::new(0)
    }
}

impl MemoryTracker {
    pub fn new(owner: u64) -> Self {
        MemoryTracker {
            owner,
            used: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
        }
    }

    /// Sets the client's quota, capped at the share of the process limit that one client may hold.
    pub fn set_quota(&self, bytes: u64) {
        let share = limit().map_or(u64::MAX, |limit| limit / CLIENT_LIMIT_DIVISOR);
        self.quota.store(bytes.min(share), Ordering::Relaxed);
    }

    /// Refuses all reservations until `set_quota` is called again. This forces the client to abort its
    /// current work.
    pub fn stop(&self) {
        self.quota.store(0, Ordering::Relaxed);
    }

    pub fn quota_bytes(&self) -> u64 {
        self.quota.load(Ordering::Relaxed)
    }

    pub fn owner(&self) -> u64 {
        self.owner
    }

    pub fn used_bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns an empty reservation that can grow later.
    pub fn empty_reservation(self: &Arc<Self>) -> MemoryReservation {
        MemoryReservation {
            tracker: self.clone(),
            bytes: 0,
        }
    }

    pub fn hold(self: &Arc<Self>, bytes: u64) -> Result<MemoryReservation, MemoryExhausted> {
        let mut held = self.empty_reservation();
        held.grow(bytes)?;
        Ok(held)
    }

    /// Attaches a memory reservation to `value` if it is large. The reservation lasts until every clone and
    /// slice of the value is dropped.
    pub fn track_if_large(self: &Arc<Self>, value: Bytes) -> Result<Bytes, MemoryExhausted> {
        if value.len() < LARGE_VALUE_BYTES {
            return Ok(value);
        }
        Ok(self.hold(value.len() as u64)?.attach_to(value))
    }

    fn reserve(&self, bytes: u64) -> Result<(), MemoryExhausted> {
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        let used = before + bytes;
        let intervals = used / CHECK_INTERVAL_BYTES - before / CHECK_INTERVAL_BYTES;
        if intervals > 0 {
            RESERVED_INTERVALS.fetch_add(intervals, Ordering::Relaxed);
        }
        let quota = self.quota_bytes();
        let kind = if used > quota {
            if quota == 0 {
                MemoryLimitKind::Process
            } else {
                MemoryLimitKind::Quota
            }
        } else if intervals > 0
            && (used > SMALL_HOLDER_BYTES || bytes >= CHECK_INTERVAL_BYTES)
            && exceeds_process_limit(bytes)
        {
            MemoryLimitKind::Process
        } else {
            return Ok(());
        };
        self.release(bytes);
        Err(MemoryExhausted {
            owner: self.owner,
            kind,
        })
    }

    fn release(&self, bytes: u64) {
        let before = self.used.fetch_sub(bytes, Ordering::Relaxed);
        let intervals = before / CHECK_INTERVAL_BYTES - (before - bytes) / CHECK_INTERVAL_BYTES;
        if intervals > 0 {
            RESERVED_INTERVALS.fetch_sub(intervals, Ordering::Relaxed);
        }
    }
}

/// Returns the resident size if it still exceeds `max_bytes` bytes after the allocator has returned its free
/// memory to the OS.
pub fn resident_over(max_bytes: u64) -> Option<u64> {
    let over = || resident_bytes().filter(|resident| *resident > max_bytes);
    over()?;
    PURGE_ALLOCATOR.get()?();
    over()
}

/// Returns whether `bytes` more would exceed the process limit. Reservations count too, because reserved
/// memory becomes resident only when it is written.
#[cold]
fn exceeds_process_limit(bytes: u64) -> bool {
    let held = RESERVED_INTERVALS.load(Ordering::Relaxed) * CHECK_INTERVAL_BYTES;
    limit().is_some_and(|limit| {
        held > limit / 4 * ALL_CLIENTS_LIMIT_QUARTERS || resident_over(limit.saturating_sub(bytes)).is_some()
    })
}

/// Returns whether a client that holds `held` bytes should spill. The check leaves space for `held` more
/// bytes, because the client's hash tables may double between two checks.
#[cold]
fn should_spill(held: u64) -> bool {
    limit().is_some_and(|limit| {
        resident_over((limit / 100 * SPILL_THRESHOLD_PERCENT).saturating_sub(held)).is_some()
    })
}

/// A memory reservation against a client's quota. Dropping it releases the reservation.
#[derive(Debug)]
pub struct MemoryReservation {
    tracker: Arc<MemoryTracker>,
    bytes: u64,
}

impl MemoryReservation {
    /// Reserves `bytes` more. On error, the reservation is unchanged.
    pub fn grow(&mut self, bytes: u64) -> Result<(), MemoryExhausted> {
        self.tracker.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Reserves `bytes` more for an operator that can spill, or returns `false` if the operator should spill.
    /// Part of the quota and of the process limit is left for operators that cannot spill.
    pub fn try_grow(&mut self, bytes: u64) -> bool {
        let (quota, before) = (self.tracker.quota_bytes(), self.tracker.used_bytes());
        let used = before.saturating_add(bytes);
        // Start checking for memory pressure at half of `SMALL_HOLDER_BYTES`, so that the client spills
        // before it reaches that size. Clients below that size are not aborted, even if the storage engine
        // has used up the process's memory.
        let should_check =
            used > SMALL_HOLDER_BYTES / 2 && used / CHECK_INTERVAL_BYTES > before / CHECK_INTERVAL_BYTES;
        quota.saturating_sub(used) >= quota / UNSPILLABLE_QUOTA_DIVISOR
            && !(should_check && should_spill(used))
            && self.grow(bytes).is_ok()
    }

    /// Returns whether `try_grow` would refuse because of the memory that is in use already.
    pub fn should_spill(&self) -> bool {
        let (quota, used) = (self.tracker.quota_bytes(), self.tracker.used_bytes());
        quota.saturating_sub(used) < quota / UNSPILLABLE_QUOTA_DIVISOR
            || (used > SMALL_HOLDER_BYTES / 2 && should_spill(used))
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Releases the whole reservation.
    pub fn reset(&mut self) {
        self.shrink_to(0);
    }

    pub fn shrink_to(&mut self, bytes: u64) {
        let max_bytes = self.bytes.min(bytes);
        self.tracker.release(self.bytes - max_bytes);
        self.bytes = max_bytes;
    }

    /// Attaches this reservation to `value`. The reservation is released when the last clone or slice of the
    /// value is dropped.
    pub fn attach_to(self, value: Bytes) -> Bytes {
        struct Counted(Bytes, #[allow(dead_code)] MemoryReservation);
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Counted(value, self))
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_is_enforced_and_reservations_are_released() {
        let tracker = Arc::new(MemoryTracker::new(7));
        tracker.set_quota(1000);
        let mut held = tracker.hold(600).unwrap();
        assert!(!held.try_grow(151) && held.try_grow(150));
        assert!(held.grow(251).is_err() && held.grow(250).is_ok());
        let refused = tracker.hold(1).unwrap_err();
        assert_eq!((refused.owner, refused.kind), (7, MemoryLimitKind::Quota));
        assert_eq!(tracker.used_bytes(), 1000);
        held.reset();
        assert_eq!(tracker.used_bytes(), 0);
        drop(held);
        assert_eq!(tracker.used_bytes(), 0);
    }

    #[test]
    fn a_large_value_is_counted_once_until_its_last_slice_is_dropped() {
        let tracker = Arc::new(MemoryTracker::default());
        let small = tracker.track_if_large(Bytes::from_static(b"x")).unwrap();
        assert_eq!((&small[..], tracker.used_bytes()), (&b"x"[..], 0));
        let value = tracker.track_if_large(vec![1; LARGE_VALUE_BYTES].into()).unwrap();
        let part = value.slice(5..6);
        let _same = value.clone();
        assert_eq!(tracker.used_bytes(), LARGE_VALUE_BYTES as u64);
        drop((value, _same));
        assert_eq!(
            (&part[..], tracker.used_bytes()),
            (&[1][..], LARGE_VALUE_BYTES as u64)
        );
        drop(part);
        assert_eq!(tracker.used_bytes(), 0);
    }

    #[test]
    fn only_small_limits_get_additional_headroom() {
        let sizes = [128, 256, 320, 384, 4096].map(|mib| sizing_bytes(mib << 20) >> 20);
        assert_eq!(sizes, [96, 192, 288, 384, 4096]);
    }

    #[test]
    fn resident_size_grows_with_allocations() {
        let before = resident_bytes().expect("/proc");
        let taken = vec![1u8; 256 << 20];
        let after = resident_bytes().expect("/proc");
        assert!(after - before > 200 << 20, "{before} {after} {}", taken[5]);
    }

    #[test]
    fn the_lowest_limit_among_ancestor_cgroups_applies() {
        let dir = std::env::temp_dir().join(format!("ilmenite-groups-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = dir.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("a/memory.max", "3000\n");
        write("a/b/memory.max", "max\n");
        write("memory/c/memory.limit_in_bytes", "2000\n");
        write("cpu/memory.limit_in_bytes", "1\n");
        let limit = |groups| cgroup_limit(&dir, groups);
        assert_eq!(limit("0::/a/b\n"), Some(3000));
        assert_eq!(limit("0::/elsewhere\n"), None);
        assert_eq!(limit("5:cpu:/\n4:pids,memory:/c/d\n0::/a/b\n"), Some(2000));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
