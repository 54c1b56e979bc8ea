//! Identifies schema change statements for callers that prepend EXPLAIN to user-supplied SQL.

/// The keywords with which a schema change starts. A caller that prepends EXPLAIN to user-supplied SQL must
/// check for them, because other text may then be executed. For example, text that starts with ANALYZE
/// becomes EXPLAIN ANALYZE.
pub const SCHEMA_CHANGE_VERBS: [&str; 7] = [
    "ALTER",
    "CREATE",
    "DROP",
    "RENAME",
    "TRUNCATE",
    "RECOVER",
    "FLASHBACK",
];
