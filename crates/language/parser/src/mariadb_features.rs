//! Names the features of MariaDB that the grammar lacks, so that they are not reported as syntax errors.

/// The words of each feature. The grammar stops at one of them.
const FEATURES: &[(&[&str], &str)] = &[
    (&["WITH", "SYSTEM", "VERSIONING"], "system-versioned tables"),
    (&["WITHOUT", "SYSTEM", "VERSIONING"], "system-versioned tables"),
    (&["SYSTEM", "VERSIONING"], "system-versioned tables"),
    (&["AS", "ROW", "START"], "system-versioned tables"),
    (&["FOR", "SYSTEM_TIME"], "system-versioned tables"),
    (&["PERIOD", "FOR"], "application-time periods"),
    (&["FOR", "PORTION", "OF"], "application-time periods"),
    (&["OR", "REPLACE", "TABLE"], "CREATE OR REPLACE TABLE"),
    (&["OR", "REPLACE", "DATABASE"], "CREATE OR REPLACE DATABASE"),
    (&["OR", "REPLACE", "SEQUENCE"], "CREATE OR REPLACE SEQUENCE"),
    (&["CREATE", "AGGREGATE", "FUNCTION"], "stored aggregate functions"),
    (&["CREATE", "PACKAGE"], "packages"),
];
/// The number of bytes on each side of a failure in which a feature's words are sought.
const REACH: usize = 64;

/// Returns the feature at which the grammar has stopped, at `offset` in `text`.
pub(crate) fn feature_at(text: &[u8], offset: usize) -> Option<&'static str> {
    let (before, after) = text.split_at(offset.min(text.len()));
    let is_separator = |byte: &u8| byte.is_ascii_whitespace() || b",;".contains(byte);
    let words = |part| Vec::from_iter(<[u8]>::split(part, is_separator).filter(|word| !word.is_empty()));
    let (before, after) = (
        words(&before[before.len().saturating_sub(REACH)..]),
        words(&after[..after.len().min(REACH)]),
    );
    let all = [&before[..], &after].concat();
    let is_near = |phrase: &[&str]| {
        let mut starts = before.len().saturating_sub(phrase.len() - 1)..=before.len();
        let is_same = |(word, expected): (&&[u8], &&str)| word.eq_ignore_ascii_case(expected.as_bytes());
        starts.any(|start| {
            all.get(start..start + phrase.len())
                .is_some_and(|words| words.iter().zip(phrase).all(is_same))
        })
    };
    FEATURES
        .iter()
        .find(|(phrase, _)| is_near(phrase))
        .map(|(_, name)| *name)
}
