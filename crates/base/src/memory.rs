//! Memory, counted once for the whole process: how much there may be at all ([`set_limit`]), how much there is
//! ([`resident_bytes`]), and who holds it ([`Tracker`], one for each client).
//!
//! Who takes much says so before, by a [`Held`] of its client's tracker, and a large value that goes from hand to
//! hand is counted by itself ([`Held::with`]) for as long as anyone has it. Small things are counted by those who gather many.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use bytes::Bytes;

/// 0: none.
static LIMIT_BYTES: AtomicU64 = AtomicU64::new(0);
static GIVE_BACK: OnceLock<fn()> = OnceLock::new();

/// A value is large, and counted by itself, from this length on.
pub const LARGE_VALUE_BYTES: usize = 64 << 10;
/// Whether the process still has room is looked up once so many bytes of a tracker (a power of two): it is a call of the system.
const LOOK_BYTES: u64 = 4 << 20;
/// Who holds less goes on though the process is full: ending it would give others nothing.
pub const SMALL_HOLDER_BYTES: u64 = 16 << 20;
/// The part of a quota that is left by who can put elsewhere what it holds.
const LEFT_SHARE: u64 = 4;
/// Once so much of the limit is resident, who can put elsewhere what it holds does: well before somebody has to end.
const CROWDED_PERCENT: u64 = 70;
/// What one client may hold of the limit at most, as a part of it.
const CLIENT_SHARE: u64 = 2;
/// What all clients may hold, in quarters of the limit.
const CLIENTS_QUARTERS: u64 = 3;
/// What all clients hold, in whole [`LOOK_BYTES`] of each.
static HELD_LOOKS: AtomicU64 = AtomicU64::new(0);

/// What the whole process may take. `give_back`: has the allocator return to the system what is free, which it keeps for a while.
pub fn set_limit(bytes: u64, give_back: fn()) {
    LIMIT_BYTES.store(bytes, Ordering::Relaxed);
    // Another engine of this process has said the same.
    let _first = GIVE_BACK.set(give_back);
}

pub fn limit() -> Option<u64> {
    Some(LIMIT_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}

/// The memory that this process has, without the pages of files, which the system takes back as it needs. `None` where there
/// is no `/proc`.
pub fn resident_bytes() -> Option<u64> {
    static STATUS: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/status").ok());
    let mut text = [0; 4096];
    let length = STATUS.as_ref()?.read_at(&mut text, 0).ok()?;
    let text = std::str::from_utf8(&text[..length]).ok()?;
    let kibibytes = text.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(kibibytes.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// Memory of this machine, or of the control group where that is less.
pub fn machine_bytes() -> Option<u64> {
    let meminfo = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let total = line.split_whitespace().next()?.parse::<u64>().ok()? * 1024;
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    Some(group_limit(Path::new("/sys/fs/cgroup"), &groups).map_or(total, |limit| limit.min(total)))
}

/// The least limit of the groups that a process is in and of those around them, of both versions. `groups`: its
/// `/proc/self/cgroup`, lines of `number:controllers:path`.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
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
        // In a container the path may be one of the host, of which only the root is seen here.
        let own = root.join(path.trim_start_matches('/'));
        let around = own.ancestors().take_while(|dir| dir.starts_with(&root));
        around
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

/// There is not that much left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exhausted {
    pub owner: u64,
    pub what: Room,
}

/// What ran out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    Quota,
    Process,
}

/// Bytes that one client holds, against its quota and the process's limit.
#[derive(Debug)]
pub struct Tracker {
    /// The client's connection.
    owner: u64,
    used: AtomicU64,
    quota: AtomicU64,
}

impl Default for Tracker {
    /// Without a quota, and nobody's.
    fn default() -> Self {
        Tracker::new(0)
    }
}

impl Tracker {
    pub fn new(owner: u64) -> Self {
        Tracker {
            owner,
            used: AtomicU64::new(0),
            quota: AtomicU64::new(u64::MAX),
        }
    }

    /// What it may hold from here on; never more than its share of the process's limit.
    pub fn set_quota(&self, bytes: u64) {
        let share = limit().map_or(u64::MAX, |limit| limit / CLIENT_SHARE);
        self.quota.store(bytes.min(share), Ordering::Relaxed);
    }

    /// It gets no more until it is given a quota again: for a client that has to end what it does.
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

    /// For someone who holds nothing yet.
    pub fn holder(self: &Arc<Self>) -> Held {
        Held {
            tracker: self.clone(),
            bytes: 0,
        }
    }

    pub fn hold(self: &Arc<Self>, bytes: u64) -> Result<Held, Exhausted> {
        let mut held = self.holder();
        held.grow(bytes)?;
        Ok(held)
    }

    /// The same value, counted for as long as anyone has it or a part of it, if it is a large one.
    pub fn counted(self: &Arc<Self>, value: Bytes) -> Result<Bytes, Exhausted> {
        if value.len() < LARGE_VALUE_BYTES {
            return Ok(value);
        }
        Ok(self.hold(value.len() as u64)?.with(value))
    }

    fn take(&self, bytes: u64) -> Result<(), Exhausted> {
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        let used = before + bytes;
        let looks = used / LOOK_BYTES - before / LOOK_BYTES;
        if looks > 0 {
            HELD_LOOKS.fetch_add(looks, Ordering::Relaxed);
        }
        let quota = self.quota_bytes();
        let what = if used > quota {
            if quota == 0 { Room::Process } else { Room::Quota }
        } else if looks > 0 && (used > SMALL_HOLDER_BYTES || bytes >= LOOK_BYTES) && is_full(bytes) {
            Room::Process
        } else {
            return Ok(());
        };
        self.give_back(bytes);
        Err(Exhausted {
            owner: self.owner,
            what,
        })
    }

    fn give_back(&self, bytes: u64) {
        let before = self.used.fetch_sub(bytes, Ordering::Relaxed);
        let looks = before / LOOK_BYTES - (before - bytes) / LOOK_BYTES;
        if looks > 0 {
            HELD_LOOKS.fetch_sub(looks, Ordering::Relaxed);
        }
    }
}

/// What is resident, if that is more than `most` also when everything that is free is given back.
pub fn resident_over(most: u64) -> Option<u64> {
    let over = || resident_bytes().filter(|resident| *resident > most);
    over()?;
    GIVE_BACK.get()?();
    over()
}

/// Whether the process has no room for so much more. What was promised counts as well: it is resident only when it is written to.
#[cold]
fn is_full(bytes: u64) -> bool {
    let held = HELD_LOOKS.load(Ordering::Relaxed) * LOOK_BYTES;
    limit().is_some_and(|limit| {
        held > limit / 4 * CLIENTS_QUARTERS || resident_over(limit.saturating_sub(bytes)).is_some()
    })
}

/// For one who holds so much: its tables grow by doubling, between two looks.
#[cold]
fn is_crowded(held: u64) -> bool {
    limit().is_some_and(|limit| resident_over((limit / 100 * CROWDED_PERCENT).saturating_sub(held)).is_some())
}

/// Memory taken of a client's quota, given back when dropped.
#[derive(Debug)]
pub struct Held {
    tracker: Arc<Tracker>,
    bytes: u64,
}

impl Held {
    /// Takes so much more, or nothing.
    pub fn grow(&mut self, bytes: u64) -> Result<(), Exhausted> {
        self.tracker.take(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// `grow`, or `false`: for who can put elsewhere what it holds. Some of the quota, and of the process's limit, is left to who cannot.
    pub fn try_grow(&mut self, bytes: u64) -> bool {
        let (quota, before) = (self.tracker.quota_bytes(), self.tracker.used_bytes());
        let used = before.saturating_add(bytes);
        // It stays a small holder, with all else that its client holds: it is not ended where the store has filled the process.
        let looks = used > SMALL_HOLDER_BYTES / 2 && used / LOOK_BYTES > before / LOOK_BYTES;
        quota.saturating_sub(used) >= quota / LEFT_SHARE
            && !(looks && is_crowded(used))
            && self.grow(bytes).is_ok()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives all back.
    pub fn reset(&mut self) {
        self.shrink_to(0);
    }

    pub fn shrink_to(&mut self, bytes: u64) {
        let most = self.bytes.min(bytes);
        self.tracker.give_back(self.bytes - most);
        self.bytes = most;
    }

    /// The same value, by which this is held from here on: until the last part of it is dropped.
    pub fn with(self, value: Bytes) -> Bytes {
        struct Counted(Bytes, #[allow(dead_code)] Held);
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Counted(value, self))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_kept_and_everything_is_given_back() {
        let tracker = Arc::new(Tracker::new(7));
        tracker.set_quota(1000);
        let mut held = tracker.hold(600).unwrap();
        assert!(!held.try_grow(151) && held.try_grow(150));
        assert!(held.grow(251).is_err() && held.grow(250).is_ok());
        let refused = tracker.hold(1).unwrap_err();
        assert_eq!((refused.owner, refused.what), (7, Room::Quota));
        assert_eq!(tracker.used_bytes(), 1000);
        held.reset();
        assert_eq!(tracker.used_bytes(), 0);
        drop(held);
        assert_eq!(tracker.used_bytes(), 0);
    }

    #[test]
    fn a_large_value_is_counted_once_until_its_last_part_is_gone() {
        let tracker = Arc::new(Tracker::default());
        let small = tracker.counted(Bytes::from_static(b"x")).unwrap();
        assert_eq!((&small[..], tracker.used_bytes()), (&b"x"[..], 0));
        let value = tracker.counted(vec![1; LARGE_VALUE_BYTES].into()).unwrap();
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
    fn what_is_resident_follows_what_is_taken() {
        let before = resident_bytes().expect("/proc");
        let taken = vec![1u8; 256 << 20];
        let after = resident_bytes().expect("/proc");
        assert!(after - before > 200 << 20, "{before} {after} {}", taken[5]);
    }

    #[test]
    fn the_least_limit_of_all_groups_around_holds() {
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
        let limit = |groups| group_limit(&dir, groups);
        assert_eq!(limit("0::/a/b\n"), Some(3000));
        assert_eq!(limit("0::/elsewhere\n"), None);
        assert_eq!(limit("5:cpu:/\n4:pids,memory:/c/d\n0::/a/b\n"), Some(2000));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
