//! Matches accepted differences, such as those where Ilmenite follows TiDB or where MariaDB differs from
//! MySQL 8.
//!
//! Each entry in `known.txt` has three lines: a regular expression over the kind of difference and the
//! minimized script, the reason, and the source for that reason.

use regex::Regex;

/// The regular expression that replaces `{answer}` in a pattern of `known.txt`. It matches several kinds of
/// difference, because one cause can show up in a query's rows, in a write's affected row count, or in the
/// table contents after a write.
const ANSWER: &str = "(other values|more or fewer rows|affected rows|the table)";

pub(crate) struct KnownDifferences {
    patterns: Vec<(Regex, &'static str)>,
}

impl KnownDifferences {
    pub(crate) fn new() -> Result<KnownDifferences, String> {
        KnownDifferences::parse(include_str!("known.txt"))
    }

    pub(crate) fn parse(text: &'static str) -> Result<KnownDifferences, String> {
        let lines = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.trim().is_empty());
        let lines: Vec<&str> = lines.collect();
        let patterns = lines.chunks(3).map(|entry| match entry {
            [pattern, reason, _source] => match Regex::new(&pattern.replace("{answer}", ANSWER)) {
                Ok(pattern) => Ok((pattern, *reason)),
                Err(error) => Err(error.to_string()),
            },
            _ => Err(format!("known.txt: an entry must have three lines: {entry:?}")),
        });
        let patterns = patterns.collect::<Result<_, _>>()?;
        Ok(KnownDifferences { patterns })
    }

    pub(crate) fn reason(&self, finding: &str) -> Option<&'static str> {
        let known = self
            .patterns
            .iter()
            .find(|(pattern, _)| pattern.is_match(finding));
        known.map(|(_, reason)| *reason)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn known_differences_file_parses() {
        super::KnownDifferences::new().unwrap();
    }
}
