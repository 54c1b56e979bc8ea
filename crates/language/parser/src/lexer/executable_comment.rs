//! Decides which comments are executed.

use crate::SourceDialect;

/// The MySQL version that the server reports. A versioned comment `/*!NNNNN … */` is executed if its version
/// is not higher.
const VERSION_NUMBER: u32 = 80036;
/// A version that MySQL and MariaDB skip. It marks the clauses of Ilmenite whose loss would go unnoticed.
const OWN_VERSION: u32 = 999_901;
/// The features for which TiDB's comments `/*T![feature] … */` are executed.
const FEATURES: &[&[u8]] = &[
    b"clustered_index",
    b"auto_id_cache",
    b"auto_rand",
    b"auto_rand_base",
    b"ttl",
    b"partial_index",
    b"global_index",
];
/// An upper bound on the length of a feature name, including its brackets.
const FEATURE_BYTES_MAX: usize = 64;

/// Returns the length of the opening marker if `text` starts with a comment whose content is executed.
///
/// A replication source disables the versioned comments that it has skipped before it logs a statement. It
/// leaves those of other servers as they are, because it does not recognize them.
pub(super) fn marker_len(text: &[u8], source: Option<SourceDialect>) -> Option<usize> {
    let mark = match &text[2..] {
        [b'!', ..] => 3,
        [b'M', b'!', ..] if source == Some(SourceDialect::Mariadb) => 4,
        _ if source.is_some_and(|source| source != SourceDialect::Ilmenite) => return None,
        [b'T', b'!', b'[', rest @ ..] => {
            let len = rest.iter().take(FEATURE_BYTES_MAX).position(|b| *b == b']')?;
            return FEATURES.contains(&&rest[..len]).then_some(6 + len);
        }
        [b'T', b'!', ..] => return Some(4),
        _ => return None,
    };
    let digits = text[mark..]
        .iter()
        .take(6)
        .take_while(|b| b.is_ascii_digit())
        .count();
    // Five or six digits are a version number. Fewer digits are part of the comment's content.
    let end = if digits >= 5 { mark + digits } else { mark };
    let version = text[mark..end]
        .iter()
        .fold(0u32, |n, b| n * 10 + u32::from(b - b'0'));
    (source.is_some() || version <= VERSION_NUMBER || version == OWN_VERSION).then_some(end)
}
