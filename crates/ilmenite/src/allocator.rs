//! Sets mimalloc as the global allocator and provides hooks that release its free memory. The build script
//! compiles mimalloc without large pages.

use std::cell::Cell;
use std::time::{Duration, Instant};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[expect(
    unsafe_code,
    reason = "the mimalloc crate does not export this function; it takes only a flag and touches only free memory"
)]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Returns free memory to the operating system immediately. mimalloc otherwise retains it for one second,
/// during which it is indistinguishable from memory in use.
pub(crate) fn purge() {
    mi_collect(true);
}

/// Disables transparent huge pages if the memory limit is small. A partly used huge page is resident in full,
/// which adds up to 100 MiB to a busy server.
#[cfg(target_os = "linux")]
pub(crate) fn fit_memory(limit_bytes: u64) {
    const MIN_LIMIT_FOR_HUGE_PAGES: u64 = 1 << 30;
    if limit_bytes < MIN_LIMIT_FOR_HUGE_PAGES
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::warn!(%error, "cannot disable transparent huge pages; the process may use more memory");
    }
}

/// The minimum interval between two collections of a thread's freed memory.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Collects the calling thread's freed memory. Call this when the thread becomes idle.
///
/// Memory that one thread allocates and another frees stays in the first thread's heap until that thread
/// collects it. A thread that goes idle after a large statement could otherwise retain about 100 MB.
pub(crate) fn at_rest() {
    thread_local!(static LOOKED: Cell<Option<Instant>> = const { Cell::new(None) });
    if LOOKED
        .get()
        .is_none_or(|looked| looked.elapsed() >= COLLECT_INTERVAL)
    {
        mi_collect(false);
        LOOKED.set(Some(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    #[expect(unsafe_code, reason = "the function only rounds a number")]
    unsafe extern "C" {
        safe fn mi_good_size(size: usize) -> usize;
    }

    /// With large pages, mimalloc would round this size up to a size class of 224 KiB.
    #[test]
    fn linked_allocator_has_no_large_pages() {
        assert_ne!(mi_good_size(200 << 10), 224 << 10);
    }
}
