//! Differences that are right: where TiDB's way is kept, or MariaDB is not MySQL 8.
//!
//! `known.txt` has three lines for each: a pattern over the smallest statement and the kind of difference, the reason, and its source.

use regex::Regex;

/// What `{answer}` stands for: one cause shows in the rows of a query, in those that a change counts, or in those that it leaves.
const ANSWER: &str = "(other values|more or fewer rows|affected rows|the table)";

pub(crate) struct Known {
    patterns: Vec<(Regex, &'static str)>,
}

impl Known {
    pub(crate) fn new() -> Result<Known, String> {
        let text = include_str!("known.txt");
        let lines = text
            .lines()
            .filter(|line| !line.starts_with('#') && !line.trim().is_empty());
        let lines: Vec<&str> = lines.collect();
        let patterns = lines.chunks(3).map(|entry| match entry {
            [pattern, reason, _source] => match Regex::new(&pattern.replace("{answer}", ANSWER)) {
                Ok(pattern) => Ok((pattern, *reason)),
                Err(error) => Err(error.to_string()),
            },
            _ => Err(format!("known.txt: not three lines: {entry:?}")),
        });
        let patterns = patterns.collect::<Result<_, _>>()?;
        Ok(Known { patterns })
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
    fn the_file_can_be_read() {
        super::Known::new().unwrap();
    }
}
