//! How a query locks the rows that it reads.

/// What `FOR UPDATE` and its kin ask for.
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
