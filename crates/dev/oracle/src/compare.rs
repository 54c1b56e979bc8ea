//! Compares two statement outcomes, ignoring the aspects that MySQL leaves unspecified.

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use crate::client::{Outcome, Row};

/// The aspects of a result that are deterministic and therefore compared.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ComparisonMode {
    /// Whether row order is compared.
    pub order: bool,
    /// Whether strings are compared exactly. If not, strings that some collation treats as equal are
    /// interchangeable.
    pub strings: bool,
    /// Whether trailing zeros in a fraction are compared.
    pub zeros: bool,
}

impl ComparisonMode {
    /// Compares all values exactly and ignores row order.
    pub(crate) const ROWS: ComparisonMode = ComparisonMode {
        order: false,
        strings: true,
        zeros: true,
    };

    /// The most tolerant way to compare results, which is valid for any query.
    pub(crate) const LOOSE: ComparisonMode = ComparisonMode {
        order: false,
        strings: false,
        zeros: false,
    };

    /// Returns the comparison mode for `sql`, which test case minimization may have simplified. Row order is
    /// ignored if the statement no longer has a top-level ORDER BY.
    pub(crate) fn of_statement(self, sql: &str) -> ComparisonMode {
        let last = sql.rsplit_once(" ORDER BY ");
        ComparisonMode {
            order: self.order && last.is_some_and(|(_, keys)| !keys.contains(')')),
            ..self
        }
    }
}

/// The kind of difference for results that contain the same rows in a different order.
pub(crate) const BY_ORDER: &str = "other values by order alone";

/// MySQL's code for an unknown error. It indicates a failure that Ilmenite does not handle explicitly.
const UNKNOWN: u16 = 1105;

/// Describes an outcome that is a bug regardless of any other result: a broken response or an unknown error.
pub(crate) fn fault(of: &Outcome) -> Option<String> {
    match of {
        Outcome::Broken(text) => Some(format!("no valid response: {text}")),
        Outcome::Error { code: UNKNOWN, text } => {
            let words = text
                .split(|c: char| !c.is_alphabetic())
                .filter(|word| word.len() > 1);
            let words: Vec<&str> = words.take(6).collect();
            Some(format!("error {UNKNOWN}, {}", words.join(" ")))
        }
        _ => None,
    }
}

/// Returns the kind of difference between two outcomes, or `None` if they are equivalent.
pub(crate) fn difference(one: &Outcome, other: &Outcome, given: ComparisonMode) -> Option<String> {
    match (one, other) {
        // Fast path for identical results, which are the common case and may have millions of rows.
        (Outcome::Rows(one), Outcome::Rows(other)) if one == other => None,
        (Outcome::Rows(one), Outcome::Rows(other)) => {
            let differ = |given: ComparisonMode| prepared(one, given) != prepared(other, given);
            let anywhere = ComparisonMode {
                order: false,
                ..given
            };
            if one.len() != other.len() {
                Some("more or fewer rows".to_owned())
            } else if differ(anywhere) {
                Some("other values".to_owned())
            } else {
                (given.order && differ(given)).then(|| BY_ORDER.to_owned())
            }
        }
        (Outcome::Done { affected: one }, Outcome::Done { affected: other }) => {
            (one != other).then(|| "affected rows".to_owned())
        }
        (Outcome::Error { .. }, Outcome::Error { .. }) => None,
        (Outcome::Error { code, .. }, _) => Some(format!("only the first fails, with {code}")),
        (_, Outcome::Error { code, .. }) => Some(format!("only the second fails, with {code}")),
        (Outcome::Broken(_), _) | (_, Outcome::Broken(_)) => None,
        (Outcome::Rows(_), Outcome::Done { .. }) | (Outcome::Done { .. }, Outcome::Rows(_)) => {
            Some("only one side returns a result set".to_owned())
        }
    }
}

/// Returns whether two outcomes are the same. Unlike `difference`, this function compares error codes.
pub(crate) fn is_repeated(before: &Outcome, now: &Outcome, given: ComparisonMode) -> bool {
    match (before, now) {
        (Outcome::Error { code: before, .. }, Outcome::Error { code: now, .. }) => before == now,
        (Outcome::Error { .. } | Outcome::Broken(_), _) | (_, Outcome::Error { .. } | Outcome::Broken(_)) => {
            false
        }
        _ => difference(before, now, given).is_none(),
    }
}

/// Returns the wrong answer of a plausible bug: a lost row, a wrong count, or a missing error.
pub(crate) fn falsified(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Rows(mut rows) => {
            rows.pop();
            Outcome::Rows(rows)
        }
        Outcome::Done { affected } => Outcome::Done {
            affected: affected + 1,
        },
        Outcome::Error { .. } | Outcome::Broken(_) => Outcome::Done { affected: 0 },
    }
}

/// Formats an outcome for the `answers` line of an excuse.
pub(crate) fn answer(outcome: &Outcome) -> String {
    match outcome.clone() {
        Outcome::Error { code, .. } => format!("error {code}"),
        Outcome::Rows(mut rows) => {
            rows.sort();
            Outcome::Rows(rows).to_string().replace(char::is_control, "?")
        }
        other => other.to_string(),
    }
}

/// Normalizes rows by removing the aspects that are not compared.
fn prepared(rows: &[Row], given: ComparisonMode) -> Vec<Row> {
    let mut rows = rows.to_vec();
    for text in rows.iter_mut().flatten().flatten() {
        if !given.zeros && text.contains('.') {
            *text = text.trim_end_matches('0').trim_end_matches('.').to_owned();
        }
        if !given.strings {
            *text = fold(text);
        }
    }
    if !given.order {
        rows.sort();
    }
    rows
}

/// Folds a string so that all strings that are equal under the least sensitive collations become identical.
fn fold(text: &str) -> String {
    let letters = text.nfkd().filter(|c| !is_combining_mark(*c));
    // Some collations treat ß as ss, and others as s.
    let folded = letters
        .collect::<String>()
        .to_lowercase()
        .replace('ß', "s")
        .replace("ss", "s");
    // Remove `.0` because the JSON values 1 and 1.0 are equal.
    folded.trim_end_matches([' ', '\t', '\n', '\0']).replace(".0", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(texts: &[&str]) -> Outcome {
        Outcome::Rows(texts.iter().map(|text| vec![Some((*text).to_owned())]).collect())
    }

    #[test]
    fn row_order_and_exact_strings_are_compared_only_when_requested() {
        let given = |order, strings| ComparisonMode {
            order,
            strings,
            zeros: true,
        };
        let (ab, ba) = (rows(&["a", "b"]), rows(&["b", "a"]));
        assert_eq!(difference(&ab, &ba, given(false, true)), None);
        assert!(difference(&ab, &ba, given(true, true)).is_some());
        let upper = rows(&["Á ", "b"]);
        assert_eq!(difference(&ab, &upper, given(false, false)), None);
        assert!(difference(&ab, &upper, given(false, true)).is_some());
        assert!(difference(&ab, &rows(&["a"]), given(false, false)).is_some());
    }

    #[test]
    fn row_order_is_compared_only_with_a_top_level_order_by() {
        let ordered = ComparisonMode {
            order: true,
            ..ComparisonMode::ROWS
        };
        let (ab, ba) = (rows(&["a", "b"]), rows(&["b", "a"]));
        let kind = |sql: &str| difference(&ab, &ba, ordered.of_statement(sql));
        assert_eq!(kind("SELECT a FROM t ORDER BY 1").as_deref(), Some(BY_ORDER));
        assert_eq!(kind("SELECT a FROM t"), None);
        assert_eq!(kind("(SELECT a FROM t ORDER BY 1) EXCEPT (SELECT 1)"), None);
    }

    #[test]
    fn an_error_on_one_side_is_a_difference() {
        let given = ComparisonMode::ROWS;
        let error = |code| Outcome::Error {
            code,
            text: String::new(),
        };
        assert!(difference(&rows(&[]), &error(1292), given).is_some());
        assert!(difference(&error(1064), &rows(&[]), given).is_some());
        assert!(fault(&error(1105)).is_some());
        assert!(!is_repeated(&rows(&[]), &error(1690), given));
        assert!(!is_repeated(&error(1064), &error(1690), given));
        assert!(is_repeated(&error(1064), &error(1064), given));
        assert!(is_repeated(&rows(&["a", "b"]), &rows(&["b", "a"]), given));
    }
}
