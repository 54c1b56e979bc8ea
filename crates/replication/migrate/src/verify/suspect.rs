//! Decides whether a row that differed once is a real difference, or was only being written to.
//!
//! The reads alternate between the servers, so each read of the primary sees a state that the follower had
//! between two of its own reads. A column is therefore cleared in two cases:
//!
//! - Both servers return the same value in one round.
//! - The follower's value changes. The follower has then written the column from the primary's log. This case
//!   settles a row that is written to all the time.
//!
//! A column that is never cleared has kept its value on the follower through all rounds, while the primary never
//! showed that value. A correct replica could cause that only if the value changed and changed back in step with
//! every round. For independent reads, the probability of that is at most 1 in 4 for each round.
//!
//! Without a key, a change of the number of identical rows proves nothing about that number. Such rows are read
//! in exact snapshots, and only equal numbers clear them.

use super::layout::Layout;
use super::sides::{Cell, Side};

/// A row as one server has it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RowVersion {
    /// The number of such rows. It is 0 or 1 if the table has a key.
    pub(super) copies: u64,
    /// The columns of a row that has a key.
    pub(super) values: Vec<Cell>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RowVersions {
    pub(super) source: RowVersion,
    pub(super) local: RowVersion,
}

pub(super) struct Suspect {
    label: String,
    /// The versions in the latest round.
    versions: RowVersions,
    /// The columns that have not been cleared, or `None` while the number of copies differs.
    columns: Option<Vec<usize>>,
}

impl Suspect {
    /// Returns a suspect if the versions differ.
    pub(super) fn new(label: String, versions: RowVersions) -> Option<Suspect> {
        let mut suspect = Suspect {
            label,
            versions: versions.clone(),
            columns: None,
        };
        // The first round does not depend on the direction.
        suspect.observe(versions, Side::Source).then_some(suspect)
    }

    /// Adds a round, and returns whether the row still seems to differ.
    pub(super) fn observe(&mut self, versions: RowVersions, primary: Side) -> bool {
        let previous = std::mem::replace(&mut self.versions, versions);
        let RowVersions { source, local } = &self.versions;
        let (primary, follower, previous) = match primary {
            Side::Source => (source, local, previous.local),
            Side::Local => (local, source, previous.source),
        };
        if follower.copies != previous.copies {
            return false;
        }
        if primary.copies != follower.copies {
            // The row is absent from one side, so this round can only show changes of the follower's values.
            return match &mut self.columns {
                Some(columns) => {
                    columns.retain(|at| follower.values.get(*at) == previous.values.get(*at));
                    !columns.is_empty()
                }
                None => *follower == previous,
            };
        }
        let columns = self
            .columns
            .get_or_insert_with(|| (0..follower.values.len()).collect());
        columns.retain(|at| {
            let value = follower.values.get(*at);
            value == previous.values.get(*at) && value != primary.values.get(*at)
        });
        !columns.is_empty()
    }

    /// Adds a round for a row without a key, and returns whether the row still differs.
    pub(super) fn observe_copies(&mut self, versions: RowVersions) -> bool {
        self.versions = versions;
        self.versions.source.copies != self.versions.local.copies
    }

    pub(super) fn describe(&self, layout: &Layout) -> String {
        let label = &self.label;
        match (
            self.versions.source.copies,
            self.versions.local.copies,
            &self.columns,
        ) {
            (1, 0, _) => format!("{label} is missing here"),
            (0, 1, _) => format!("{label} is not on the source"),
            (1, 1, Some(columns)) => {
                let names: Vec<&str> = columns
                    .iter()
                    .map(|at| layout.columns[*at].name.as_str())
                    .collect();
                format!("{label} has other values in {}", names.join(", "))
            }
            (source, local, _) => {
                format!("{label} occurs {source} times on the source and {local} times here")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a row differs after the given rounds. A round is `source/local`, with one letter for
    /// each column, and no letters for a row that is absent.
    fn differs(rounds: &str) -> bool {
        let version = |letters: &str| RowVersion {
            copies: u64::from(!letters.is_empty()),
            values: letters.bytes().map(|letter| Some(vec![letter])).collect(),
        };
        let rounds = rounds.split(' ').filter_map(|round| round.split_once('/'));
        let mut rounds = rounds.map(|(source, local)| RowVersions {
            source: version(source),
            local: version(local),
        });
        let suspect = Suspect::new(String::new(), rounds.next().unwrap());
        suspect.is_some_and(|mut suspect| rounds.all(|round| suspect.observe(round, Side::Source)))
    }

    #[test]
    fn rows_that_are_being_written_to_are_cleared() {
        for rounds in [
            "a/a",
            "a/b b/b",
            "a/b c/d",
            "/a a/a",
            "a/ /",
            "a/ b/c",
            "/a /b",
            "ax/by bx/by cy/by",
        ] {
            assert!(!differs(rounds), "{rounds}");
        }
    }

    #[test]
    fn a_lasting_difference_is_found_even_in_a_row_that_is_being_written_to() {
        for rounds in [
            "a/b a/b a/b",
            "a/ a/ b/",
            "/a /a",
            "a/z b/z c/z",
            "ax/by cx/dy ex/ey",
            "a/b /b a/b",
        ] {
            assert!(differs(rounds), "{rounds}");
        }
    }
}
