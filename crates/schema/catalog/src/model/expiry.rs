//! Defines the stored form of a table's TTL options.

use serde::{Deserialize, Serialize};

use super::{ColumnInfo, EventInterval, Name, TableInfo};

/// The rule by which a table's old rows are deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowExpiry {
    /// The DATE, DATETIME or TIMESTAMP column from which a row's lifetime counts.
    pub column: Name,
    pub lifetime: EventInterval,
    pub is_enabled: bool,
    /// The time between two searches for expired rows, in the notation of TTL_JOB_INTERVAL.
    pub job_interval: String,
}

impl TableInfo {
    pub fn expiry_column(&self) -> Option<&ColumnInfo> {
        let name = &self.expiry.as_ref()?.column;
        self.public_columns()
            .find(|column| column.name.lower == name.lower)
    }

    pub fn enabled_expiry(&self) -> Option<&RowExpiry> {
        self.expiry.as_deref().filter(|expiry| expiry.is_enabled)
    }
}
