//! The lock modes of locking reads (FOR UPDATE and FOR SHARE).

/// The behaviour of a locking read when another transaction holds the row lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockWait {
    Wait,
    Nowait,
    SkipLocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockMode {
    pub wait: LockWait,
    pub is_for_update: bool,
}
