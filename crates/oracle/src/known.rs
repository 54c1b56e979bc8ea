//! Differences that are right: where TiDB's way is kept, or MariaDB is not MySQL 8.
//!
//! `known.txt` has three lines for each: a pattern over the smallest statement and the kind of difference, the reason, and its source.

use regex::Regex;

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
            [pattern, reason, _source] => Ok((Regex::new(pattern).map_err(|e| e.to_string())?, *reason)),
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
