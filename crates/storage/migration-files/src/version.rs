//! Reads the version from a file's name in the history, and orders names.

use std::sync::LazyLock;

use regex::Regex;

use crate::first_format::GENERIC_NAMES;

static FLYWAY_NAME: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)^(?:([vbu])[0-9]+(?:[._][0-9]+)*(?:__.*)?|(r)__.*)\.sql$"));

/// A date, and optionally a time, with or without separators.
static TIMESTAMP: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"^((?:19|20)[0-9]{2})[-_.]?(0[1-9]|1[0-2])[-_.]?([0-2][0-9]|3[01])",
        r"(?:[-_.t]?([0-9]{2})[-_.]?([0-9]{2})(?:[-_.]?([0-9]{2}))?|([0-9]{2}))?"
    ))
});

/// Compiles a constant pattern.
pub(crate) fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a valid pattern")
}

/// Returns the lower-case prefix of a name in Flyway's form: `v`, `b`, `u` or `r`.
pub(crate) fn flyway_prefix(file: &str) -> Option<char> {
    FLYWAY_NAME
        .is_match(file)
        .then(|| char::from(file.as_bytes()[0].to_ascii_lowercase()))
}

/// Returns the last component of a name in the history.
pub(crate) fn base_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// The version at the start of the name of one file or directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct VersionNumber {
    /// The parts without trailing zeros, because 1.0 equals 1. A timestamp is one part of 14 digits.
    parts: Vec<u128>,
    /// The letters of a version such as `001a`.
    suffix: String,
}

impl VersionNumber {
    pub(crate) fn parse(name: &str) -> Option<VersionNumber> {
        let name = name.to_lowercase();
        let prefixed = match flyway_prefix(&name) {
            Some('b') => Some(&name[1..]),
            _ => name.strip_prefix('v'),
        };
        // Flyway compares the parts of a timestamp as numbers.
        let timestamp = prefixed.is_none().then(|| split_timestamp(&name)).flatten();
        let (first, mut rest) = timestamp.or_else(|| split_number(prefixed.unwrap_or(&name)))?;
        let suffix = String::from_iter(rest.chars().take_while(char::is_ascii_alphanumeric));
        let mut parts = vec![first];
        while let Some((part, after)) = rest.strip_prefix(['.', '_', '-']).and_then(split_number) {
            if after.starts_with(|next: char| next.is_alphabetic()) {
                break;
            }
            parts.push(part);
            rest = after;
        }
        while parts.last() == Some(&0) {
            parts.pop();
        }
        Some(VersionNumber { parts, suffix })
    }

    /// Returns whether a directory's name is a version. A hash such as `7f3a` is none.
    pub(crate) fn names_directory(name: &str) -> bool {
        VersionNumber::parse(name).is_some_and(|version| version.suffix.is_empty())
    }
}

fn split_number(text: &str) -> Option<(u128, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

/// Splits off a leading timestamp, which is padded to seconds. Further digits, such as milliseconds, become the
/// suffix, which is compared as text.
fn split_timestamp(name: &str) -> Option<(u128, &str)> {
    let found = TIMESTAMP.captures(name)?;
    let digits = String::from_iter(found.iter().skip(1).flatten().map(|field| field.as_str()));
    Some((format!("{digits:0<14}").parse().ok()?, &name[found[0].len()..]))
}

/// Returns whether a name with a `V` would have another version without it, as `V20240102__a.sql` would.
pub(crate) fn is_flyway_timestamp(file: &str) -> bool {
    file.strip_prefix(['V', 'v'])
        .is_some_and(|rest| VersionNumber::parse(rest) != VersionNumber::parse(file))
}

/// Returns whether a name starts with a date.
pub(crate) fn is_timestamp(name: &str) -> bool {
    TIMESTAMP.is_match(name)
}

/// The position of a file among the migrations. No two files may have the same.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Version {
    /// The versions of the directory and of the file, as far as they have one.
    numbers: Vec<VersionNumber>,
    /// The name that distinguishes the files of a directory such as `001/`.
    file: Vec<NamePart>,
}

impl Version {
    /// Returns the version of a name in the history, such as `V2__a.sql`, `1.0/01_a.sql` or `001/up.sql`.
    pub(crate) fn of(name: &str) -> Option<Version> {
        let file = base_name(name);
        let numbers = match flyway_prefix(file) {
            Some('r') => return None,
            Some(_) => Vec::from_iter(VersionNumber::parse(file)),
            None => Vec::from_iter(name.split('/').filter_map(VersionNumber::parse)),
        };
        let file = match GENERIC_NAMES.contains(&file) || VersionNumber::parse(file).is_some() {
            true => Vec::new(),
            false => natural_order(file),
        };
        (!numbers.is_empty()).then_some(Version { numbers, file })
    }

    /// Returns whether both the directory and the file have a version.
    pub(crate) fn is_nested(&self) -> bool {
        self.numbers.len() > 1
    }
}

/// A part of a path, for sorting. Text sorts before a number, so that `a1` precedes `a1.1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum NamePart {
    Text(String),
    Number(u128),
}

/// Returns a sort key that compares the words and the numbers of a path.
pub(crate) fn natural_order(path: &str) -> Vec<NamePart> {
    let path = path.to_lowercase();
    let stem = path.strip_suffix(".sql").unwrap_or(&path);
    stem.as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
        .map(String::from_utf8_lossy)
        .filter(|run| !matches!(&**run, "." | "_" | "-"))
        .map(|run| {
            run.parse()
                .map_or_else(|_| NamePart::Text(run.to_string()), NamePart::Number)
        })
        .collect()
}
