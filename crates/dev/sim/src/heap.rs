//! Measures the heap memory of each simulated node, although all nodes share one thread and one allocator.
//!
//! Every block is charged to the Tokio task that allocates it, until the block is freed. A task belongs to
//! the node through whose link it first sends a request (`attribute_task`). The simulated stores keep their
//! state behind an `UnmeteredMutex`, so their data is charged to no node.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU32, Ordering};

use mimalloc::MiMalloc;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::Id;

/// The heap memory of a node, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeapUsage {
    pub live_bytes: u64,
    pub peak_bytes: u64,
    /// The total size of all allocations so far. It is a deterministic measure of the node's work.
    pub allocated_bytes: u64,
}

impl HeapUsage {
    fn add(&mut self, live_bytes: u64, allocated_bytes: u64) {
        self.live_bytes += live_bytes;
        self.allocated_bytes += allocated_bytes;
        self.peak_bytes = self.peak_bytes.max(self.live_bytes);
    }
}

/// The header before every block. A `meter` of 0 means that the block is charged to no task.
#[derive(Clone, Copy, Default)]
struct BlockTag {
    meter: u32,
    account: u32,
}

#[derive(Default)]
struct TaskAccount {
    node: Option<usize>,
    usage: HeapUsage,
}

#[derive(Default)]
struct Meter {
    id: u32,
    /// The task that allocated last, and its account.
    current: Option<(Id, u32)>,
    account_numbers: HashMap<Id, u32>,
    accounts: Vec<TaskAccount>,
    nodes: Vec<HeapUsage>,
    unattributed: HeapUsage,
}

impl Meter {
    fn current_account(&mut self) -> Option<u32> {
        let task = tokio::task::try_id()?;
        if self.current.is_none_or(|(id, _)| id != task) {
            let number = *self.account_numbers.entry(task).or_insert_with(|| {
                self.accounts.push(TaskAccount::default());
                self.accounts.len() as u32 - 1
            });
            self.current = Some((task, number));
        }
        self.current.map(|(_, number)| number)
    }

    /// Returns the usage of the account, and that of its node.
    fn usages(&mut self, account: u32) -> [&mut HeapUsage; 2] {
        let account = &mut self.accounts[account as usize];
        let of_node = account
            .node
            .map_or(&mut self.unattributed, |node| &mut self.nodes[node]);
        [&mut account.usage, of_node]
    }

    fn charge(&mut self, bytes: u64) -> Option<BlockTag> {
        let account = self.current_account()?;
        self.usages(account)
            .into_iter()
            .for_each(|usage| usage.add(bytes, bytes));
        Some(BlockTag {
            meter: self.id,
            account,
        })
    }

    fn release(&mut self, tag: BlockTag, bytes: u64) {
        if tag.meter == self.id {
            self.usages(tag.account)
                .into_iter()
                .for_each(|usage| usage.live_bytes -= bytes);
        }
    }

    fn attribute(&mut self, node: usize) -> Option<()> {
        let number = self.current_account()?;
        let account = &mut self.accounts[number as usize];
        if account.node.is_none() {
            account.node = Some(node);
            self.nodes
                .resize(self.nodes.len().max(node + 1), HeapUsage::default());
            self.nodes[node].add(account.usage.live_bytes, account.usage.allocated_bytes);
            self.unattributed.live_bytes -= account.usage.live_bytes;
            self.unattributed.allocated_bytes -= account.usage.allocated_bytes;
        }
        Some(())
    }
}

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
    /// Whether `METER` has a value. Threads that measure nothing never touch `METER`, because its first use
    /// registers a destructor, which may allocate.
    static IS_MEASURING: Cell<bool> = const { Cell::new(false) };
    /// The number of `UnmeteredGuard`s that exist on this thread.
    static UNMETERED: Cell<u32> = const { Cell::new(0) };
}

/// Calls `action` with this thread's meter. Returns `None` without a meter, or if the meter itself is
/// allocating.
fn with_meter<T>(action: impl FnOnce(&mut Meter) -> T) -> Option<T> {
    if !IS_MEASURING.get() {
        return None;
    }
    METER.with(|meter| meter.try_borrow_mut().ok()?.as_mut().map(action))
}

/// The global allocator that a program needs for measurements.
pub struct MeteredAllocator;

/// Returns the layout of a block with its tag, and the offset of the block.
fn with_tag(layout: Layout) -> Option<(Layout, usize)> {
    Layout::new::<BlockTag>().extend(layout).ok()
}

// SAFETY: every block is part of a larger one from mimalloc, which starts with the tag. `dealloc` receives
// the same layout as `alloc`, so it computes the same offset.
#[expect(unsafe_code, reason = "an allocator cannot be written without it")]
unsafe impl GlobalAlloc for MeteredAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((whole, offset)) = with_tag(layout) else {
            return std::ptr::null_mut();
        };
        // SAFETY: `whole` includes the tag, so its size is not zero.
        let start = unsafe { MiMalloc.alloc(whole) };
        if start.is_null() {
            return start;
        }
        let tag = match UNMETERED.get() {
            0 => with_meter(|meter| meter.charge(layout.size() as u64)).flatten(),
            _ => None,
        };
        // SAFETY: `whole` is aligned for the tag, and has room for the tag and for the block at `offset`.
        unsafe {
            start.cast::<BlockTag>().write(tag.unwrap_or_default());
            start.add(offset)
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some((whole, offset)) = with_tag(layout) else {
            return;
        };
        // SAFETY: `alloc` returned `block`, and wrote the tag `offset` bytes before it.
        let tag = unsafe {
            let start = block.sub(offset);
            let tag = start.cast::<BlockTag>().read();
            MiMalloc.dealloc(start, whole);
            tag
        };
        if tag.meter != 0 {
            with_meter(|meter| meter.release(tag, layout.size() as u64));
        }
    }
}

/// Runs `simulation` while measuring this thread's allocations. All figures are zero unless
/// `MeteredAllocator` is the global allocator.
pub fn measure<T>(simulation: impl FnOnce() -> T) -> T {
    struct Measurement;
    impl Drop for Measurement {
        fn drop(&mut self) {
            IS_MEASURING.set(false);
            METER.take();
        }
    }
    static LAST_ID: AtomicU32 = AtomicU32::new(0);
    METER.set(Some(Meter {
        id: LAST_ID.fetch_add(1, Ordering::Relaxed) + 1,
        ..Meter::default()
    }));
    IS_MEASURING.set(true);
    let _measurement = Measurement;
    simulation()
}

/// Charges the past and future allocations of the current task to `node`, unless the task already has a node.
pub(crate) fn attribute_task(node: usize) {
    with_meter(|meter| meter.attribute(node));
}

pub fn usage_of(node: usize) -> HeapUsage {
    let usage = with_meter(|meter| meter.nodes.get(node).copied());
    usage.flatten().unwrap_or_default()
}

/// Returns the memory of all tasks that have not sent a request yet.
pub fn unattributed_usage() -> HeapUsage {
    with_meter(|meter| meter.unattributed).unwrap_or_default()
}

/// A mutex for state that belongs to no node. Allocations are not measured while it is locked.
#[derive(Default)]
pub struct UnmeteredMutex<T>(Mutex<T>);

impl<T> UnmeteredMutex<T> {
    pub fn new(value: T) -> Self {
        UnmeteredMutex(Mutex::new(value))
    }

    pub fn lock(&self) -> UnmeteredGuard<'_, T> {
        let guard = self.0.lock();
        UNMETERED.set(UNMETERED.get() + 1);
        UnmeteredGuard(guard)
    }
}

pub struct UnmeteredGuard<'a, T>(MutexGuard<'a, T>);

impl<T> Drop for UnmeteredGuard<'_, T> {
    fn drop(&mut self) {
        UNMETERED.set(UNMETERED.get() - 1);
    }
}

impl<T> Deref for UnmeteredGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for UnmeteredGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
