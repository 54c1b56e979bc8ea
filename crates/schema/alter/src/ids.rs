//! Job identifiers.

/// A job id, allocated from the same sequence as database and table ids. Jobs on the same object run in id
/// order.
pub type JobId = i64;
