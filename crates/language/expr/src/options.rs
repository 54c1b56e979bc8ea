//! Session settings that affect how expressions are compiled.

use std::sync::Arc;

use ilmenite_base::memory::MemoryTracker;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::types;
use ilmenite_types::{Charset, Collation};

/// The session settings that affect how expressions are compiled.
#[derive(Debug, Clone)]
pub struct BuildOptions {
    pub sql_mode: SqlMode,
    /// The current database, which qualifies the name in error 1305 (function does not exist).
    pub database: Option<String>,
    /// The value of `collation_connection`, which applies to string literals and casts to CHAR.
    pub collation: Collation,
    /// The value of `default_collation_for_utf8mb4`.
    pub utf8mb4_collation: Collation,
    pub div_precision_increment: u8,
    pub max_allowed_packet: u64,
    /// The tracker of the client connection's memory, to which large constants are charged.
    pub memory: Arc<MemoryTracker>,
    /// The bytes used so far by operands that compilation had to copy, as when expanding a row comparison.
    /// The sum covers all expressions compiled with these options.
    pub copied_bytes: Arc<std::sync::atomic::AtomicU64>,
}

impl BuildOptions {
    /// Returns the default collation of the named character set. Fails with error 1115 if the name is
    /// unknown.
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

/// The place of an expression, as far as it affects compilation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExprUse {
    Query,
    /// A statement that writes in strict mode.
    StrictWrite,
    /// A table definition. Rows and keys depend on such an expression, so it must keep compiling and keep its
    /// value.
    Definition,
}
