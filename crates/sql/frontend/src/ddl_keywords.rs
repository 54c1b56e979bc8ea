//! Identifies schema change statements for callers that prepend EXPLAIN to user-supplied SQL.

/// The keywords with which a schema change starts. Other text may actually be executed when it follows
/// EXPLAIN, for example text that starts with ANALYZE.
pub const SCHEMA_CHANGE_VERBS: [&str; 7] = [
    "ALTER",
    "CREATE",
    "DROP",
    "RENAME",
    "TRUNCATE",
    "RECOVER",
    "FLASHBACK",
];
