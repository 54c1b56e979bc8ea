//! Lets a test that measures latency run while no other test is running.
//!
//! Each test has its own thread, which holds one side of a reader-writer lock until the thread ends. The
//! helpers that start a process or a timeout take the shared side, so most tests never call this module.

use std::cell::RefCell;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    static SHARED: RefCell<Option<RwLockReadGuard<'static, ()>>> = const { RefCell::new(None) };
    static EXCLUSIVE: RefCell<Option<RwLockWriteGuard<'static, ()>>> = const { RefCell::new(None) };
}

/// Blocks while another test runs exclusively or waits to do so. Later calls by the same test return
/// immediately.
pub(crate) fn share_machine() {
    // The harness names a test's thread after the test's path. Other threads work for a test that already
    // holds the lock, so they would deadlock if they queued behind a waiting exclusive test.
    let is_test = std::thread::current()
        .name()
        .is_some_and(|name| name.contains("::"));
    if is_test && EXCLUSIVE.with_borrow(Option::is_none) && SHARED.with_borrow(Option::is_none) {
        SHARED.set(Some(MACHINE.read()));
    }
}

/// Blocks until the running tests have ended, and starts no other test until this one ends.
///
/// Call it at most once, from the test's own thread, and outside `within`, because the wait can be long.
pub(crate) fn run_exclusively() {
    SHARED.set(None);
    EXCLUSIVE.set(Some(MACHINE.write()));
}
