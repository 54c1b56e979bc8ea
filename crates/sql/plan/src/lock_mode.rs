//! The lock modes of locking reads (FOR UPDATE and FOR SHARE).

/// The behaviour of a locking read when another transaction holds the row lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockWait {
    Wait,
    Nowait,
    SkipLocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockMode {
    pub wait: LockWait,
    pub is_for_update: bool,
    /// Whether the query has no locking clause, and locks because it is in an expression of a stored program.
    pub is_implicit: bool,
}
