//! The memory of one operator.

use std::ops::{Deref, DerefMut};

use ilmenite_base::memory::Held;

use crate::statement::StatementContext;

/// Of the quota, what `MemoryGuard::take` takes in any case.
const FIRST_SHARE: u64 = 32;

/// What an operator holds, taken of its client's quota and given back when dropped.
pub(crate) struct MemoryGuard {
    held: Held,
    first_bytes: u64,
}

impl MemoryGuard {
    pub(crate) fn of(statement: &StatementContext) -> Self {
        let memory = &statement.memory;
        MemoryGuard {
            held: memory.holder(),
            first_bytes: memory.quota_bytes() / FIRST_SHARE,
        }
    }

    /// `try_grow`, but for the first bytes: those are taken even where others hold nearly all there is, since what is parted to need
    /// less would need hardly less.
    pub(crate) fn take(&mut self, bytes: u64) -> bool {
        self.try_grow(bytes) || (self.bytes() + bytes <= self.first_bytes && self.grow(bytes).is_ok())
    }
}

impl Deref for MemoryGuard {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.held
    }
}

impl DerefMut for MemoryGuard {
    fn deref_mut(&mut self) -> &mut Held {
        &mut self.held
    }
}
