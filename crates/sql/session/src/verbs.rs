//! For those who put EXPLAIN before somebody's text.

/// How changes of schemas begin. EXPLAIN runs what begins otherwise, if it is told to.
pub const SCHEMA_CHANGE_VERBS: [&str; 7] = [
    "ALTER",
    "CREATE",
    "DROP",
    "RENAME",
    "TRUNCATE",
    "RECOVER",
    "FLASHBACK",
];
