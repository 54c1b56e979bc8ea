//! Converts between the names of SQL modes and the bits that statement events carry.

/// The modes that MySQL and MariaDB share, by bit number.
const SHARED: [&str; 32] = [
    "REAL_AS_FLOAT",
    "PIPES_AS_CONCAT",
    "ANSI_QUOTES",
    "IGNORE_SPACE",
    "IGNORE_BAD_TABLE_OPTIONS",
    "ONLY_FULL_GROUP_BY",
    "NO_UNSIGNED_SUBTRACTION",
    "NO_DIR_IN_CREATE",
    "POSTGRESQL",
    "ORACLE",
    "MSSQL",
    "DB2",
    "MAXDB",
    "NO_KEY_OPTIONS",
    "NO_TABLE_OPTIONS",
    "NO_FIELD_OPTIONS",
    "MYSQL323",
    "MYSQL40",
    "ANSI",
    "NO_AUTO_VALUE_ON_ZERO",
    "NO_BACKSLASH_ESCAPES",
    "STRICT_TRANS_TABLES",
    "STRICT_ALL_TABLES",
    "NO_ZERO_IN_DATE",
    "NO_ZERO_DATE",
    "ALLOW_INVALID_DATES",
    "ERROR_FOR_DIVISION_BY_ZERO",
    "TRADITIONAL",
    "NO_AUTO_CREATE_USER",
    "HIGH_NOT_PRECEDENCE",
    "NO_ENGINE_SUBSTITUTION",
    "PAD_CHAR_TO_FULL_LENGTH",
];
/// The modes from bit 32 on.
const MYSQL: [&str; 1] = ["TIME_TRUNCATE_FRACTIONAL"];
const MARIADB: [&str; 3] = [
    "EMPTY_STRING_IS_NULL",
    "SIMULTANEOUS_ASSIGNMENT",
    "TIME_ROUND_FRACTIONAL",
];
/// The bits of the modes that MySQL 8 does not have: 4, 8 to 17, and 28.
const NOT_IN_MYSQL_8: u64 = 1 << 4 | 0x3ff << 8 | 1 << 28;

fn modes(is_mariadb: bool) -> impl Iterator<Item = (u64, &'static str)> {
    let own: &[&str] = if is_mariadb { &MARIADB } else { &MYSQL };
    SHARED
        .iter()
        .chain(own)
        .enumerate()
        .map(|(bit, name)| (1 << bit, *name))
}

/// Returns the names of the modes in `bits`.
pub fn sql_mode_names(bits: u64, is_mariadb: bool) -> Vec<&'static str> {
    modes(is_mariadb)
        .filter(|(bit, _)| bits & bit != 0)
        .map(|(_, name)| name)
        .collect()
}

/// Returns the bits of a comma-separated list of modes. It omits the modes that MySQL 8 does not have,
/// because a MySQL 8 replica stops at some of them.
pub fn sql_mode_bits(names: &str) -> u64 {
    let is_listed = |mode: &str| {
        names
            .split(',')
            .any(|name| name.trim().eq_ignore_ascii_case(mode))
    };
    let bits: u64 = modes(false)
        .filter(|(_, mode)| is_listed(mode))
        .map(|(bit, _)| bit)
        .sum();
    bits & !NOT_IN_MYSQL_8
}
