//! The options of an integer clustered primary key, which has no `IndexInfo` to hold them.

use serde::{Deserialize, Serialize};

/// The options that SHOW CREATE TABLE prints for the primary key if `TableInfo::pk_is_handle` is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HandleKeyOptions {
    pub comment: String,
    pub using_btree: bool,
}

impl HandleKeyOptions {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
