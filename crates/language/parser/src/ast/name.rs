//! Table names and account names.

use serde::{Deserialize, Serialize};

/// A table name: `db.table` or `table`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableName {
    pub database: Option<String>,
    pub name: String,
}

/// An account name, `'user'@'host'`. The host defaults to `%`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountName {
    pub user: String,
    pub host: String,
    /// Whether the name is `CURRENT_USER` or `CURRENT_USER()`.
    pub current: bool,
}
