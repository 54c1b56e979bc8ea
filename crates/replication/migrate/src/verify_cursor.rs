//! The stored progress of a verification.

use serde::{Deserialize, Serialize};

/// The stored progress of one table's comparison.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VerifyCursor {
    /// The number of the source's rows that have been compared.
    pub rows: u64,
    pub hash: u64,
    /// The definition of the chunks that `position` refers to.
    pub chunking: String,
    pub position: ScanPosition,
    pub differences: u64,
    pub examples: Vec<String>,
    pub failures: u32,
}

/// The part of a table that is compared next.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ScanPosition {
    #[default]
    Start,
    /// The rows after a key, which is given as SQL literals.
    AfterKey(Vec<String>),
    Bucket(u64),
    End,
}
