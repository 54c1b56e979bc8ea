//! Memory accounting for one operator.

use std::ops::{Deref, DerefMut};

use ilmenite_base::memory::MemoryReservation;

use crate::statement::StatementContext;

/// Each operator may reserve 1/32 of the statement's memory quota through `MemoryGuard::take`, even when
/// other operators hold nearly all of the quota.
const FIRST_SHARE: u64 = 32;

/// An operator's memory reservation. It counts against the session's quota and is released on drop.
pub(crate) struct MemoryGuard {
    held: MemoryReservation,
    first_bytes: u64,
}

impl MemoryGuard {
    pub(crate) fn of(statement: &StatementContext) -> Self {
        let memory = &statement.memory;
        MemoryGuard {
            held: memory.empty_reservation(),
            first_bytes: memory.quota_bytes() / FIRST_SHARE,
        }
    }

    /// Tries to reserve `bytes`, like `try_grow`. A small initial amount is granted even when other operators
    /// hold nearly all memory, because spilling so little data would not reduce memory usage.
    pub(crate) fn take(&mut self, bytes: u64) -> bool {
        self.try_grow(bytes) || (self.bytes() + bytes <= self.first_bytes && self.grow(bytes).is_ok())
    }
}

impl Deref for MemoryGuard {
    type Target = MemoryReservation;

    fn deref(&self) -> &MemoryReservation {
        &self.held
    }
}

impl DerefMut for MemoryGuard {
    fn deref_mut(&mut self) -> &mut MemoryReservation {
        &mut self.held
    }
}
