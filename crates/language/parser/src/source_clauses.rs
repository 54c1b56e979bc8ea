//! Describes the dialects of replication sources.

use crate::ast::ForeignKeyDef;

/// The kind of server that logged a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceDialect {
    /// MySQL before version 9, which ignores a column's REFERENCES clause.
    Mysql,
    Mysql9,
    Mariadb,
    Ilmenite,
}

/// The clauses of a source's statement that a client's statement cannot have.
#[derive(Debug, Default)]
pub struct SourceClauses {
    /// Whether the statement is CREATE OR REPLACE of a table, database, sequence or index.
    pub replaces: bool,
    /// Whether the statement has IF EXISTS or IF NOT EXISTS in a clause whose tree has no such flag.
    pub is_conditional: bool,
    pub is_encrypted: bool,
    /// The foreign keys of the columns just parsed, which become table constraints.
    pub(crate) inline_keys: Vec<ForeignKeyDef>,
}
