//! Syntax trees for CREATE SEQUENCE and ALTER SEQUENCE.

use super::name::TableName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SequenceDef {
    pub name: TableName,
    /// Whether this is ALTER SEQUENCE.
    pub alter: bool,
    /// Whether the statement has IF NOT EXISTS (for CREATE) or IF EXISTS (for ALTER).
    pub if_there: bool,
    pub options: SequenceOptions,
}

/// The sequence options that the statement specifies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SequenceOptions {
    pub start: Option<i64>,
    pub increment: Option<i64>,
    /// The minimum value. NO MINVALUE is represented as the smallest possible value.
    pub min: Option<i64>,
    /// The maximum value. NO MAXVALUE is represented as the largest possible value.
    pub max: Option<i64>,
    /// The cache size. 0 means NO CACHE.
    pub cache: Option<i64>,
    pub cycle: Option<bool>,
    pub comment: Option<String>,
    pub restart: bool,
    pub restart_with: Option<i64>,
}
