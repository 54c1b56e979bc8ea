//! Tests spilling under memory pressure. The test needs its own process because the memory limit is
//! process-wide.

use std::hint::black_box;
use std::sync::Arc;

use ilmenite_base::memory::{MemoryTracker, SMALL_HOLDER_BYTES, resident_bytes, set_limit};

#[test]
fn spillable_reservations_are_refused_before_the_process_limit() {
    let uncounted = black_box(vec![1u8; 192 << 20]);
    let resident = resident_bytes().expect("/proc");
    let tracker = Arc::new(MemoryTracker::default());
    let mut held = tracker.empty_reservation();
    set_limit(resident / 3 * 4, || {});
    assert!(held.try_grow(SMALL_HOLDER_BYTES / 2), "who holds little goes on");
    assert!(!held.try_grow(4 << 20), "it stays a small holder");
    assert!(held.grow(4 << 20).is_ok());
    set_limit(resident * 2, || {});
    assert!(held.try_grow(4 << 20));
    assert!(!held.try_grow(resident / 2), "there is no room for it to double");
    black_box(&uncounted);
}
