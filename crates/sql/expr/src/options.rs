//! What the session says about how expressions are read.

use std::sync::Arc;

use ilmenite_base::memory::Tracker;
use ilmenite_error::{Error, Result};
use ilmenite_types::{Charset, Collation};

use crate::mode::SqlMode;
use crate::types;

/// What the session says about how expressions are read.
#[derive(Debug, Clone)]
pub struct BuildOptions {
    pub sql_mode: SqlMode,
    /// For 1305.
    pub database: Option<String>,
    /// `collation_connection`: that of string literals, and of casts to CHAR.
    pub collation: Collation,
    /// `default_collation_for_utf8mb4`
    pub utf8mb4_collation: Collation,
    pub div_precision_increment: u8,
    pub max_allowed_packet: u64,
    /// What the client holds; large constants are of it.
    pub memory: Arc<Tracker>,
    /// What copies of operands have taken so far, in all expressions that are built with these.
    pub copied_bytes: Arc<std::sync::atomic::AtomicU64>,
}

impl BuildOptions {
    /// The collation that text has which is said to be of a character set; 1115 for a name that is none.
    pub(crate) fn collation_of_charset(&self, name: &str) -> Result<Collation> {
        let charset = Charset::by_name(name).ok_or_else(|| Error::unknown_charset(name))?;
        Ok(charset.collation_beside(self.utf8mb4_collation))
    }
}

impl Default for BuildOptions {
    fn default() -> Self {
        BuildOptions {
            sql_mode: SqlMode::default(),
            database: None,
            collation: types::DEFAULT_COLLATION,
            utf8mb4_collation: types::DEFAULT_COLLATION,
            div_precision_increment: 4,
            max_allowed_packet: 64 << 20,
            memory: Arc::default(),
            copied_bytes: Arc::default(),
        }
    }
}
