//! Wildcard patterns for account hosts and database grants. `%` matches any string, `_` matches any single
//! character, and a backslash escapes either wildcard.

/// Returns whether `text` matches `pattern`, case-sensitively. The running time is bounded by the product of
/// the two lengths.
pub fn matches(pattern: &str, text: &str) -> bool {
    let text: Vec<Part> = text.chars().map(Part::Literal).collect();
    stands_for(&parse(pattern), &text)
}

/// Returns whether `pattern` matches every string that the pattern `other` matches. The check is conservative
/// and can return `false` for equivalent patterns, such as `_%` and `%_`.
pub(crate) fn covers(pattern: &str, other: &str) -> bool {
    stands_for(&parse(pattern), &parse(other))
}

fn stands_for(pattern: &[Part], text: &[Part]) -> bool {
    let (mut at, mut here) = (0, 0);
    // The backtracking point: the position of the last `%` in the pattern, and the position in the text up to
    // which that `%` has matched.
    let mut last = None;
    while here < text.len() {
        match pattern.get(at) {
            Some(Part::Any) => {
                last = Some((at, here));
                at += 1;
            }
            Some(part) if part.is(&text[here]) => {
                at += 1;
                here += 1;
            }
            _ => match last {
                None => return false,
                Some((any, taken)) => {
                    last = Some((any, taken + 1));
                    at = any + 1;
                    here = taken + 1;
                }
            },
        }
    }
    pattern[at..].iter().all(|part| matches!(part, Part::Any))
}

/// Returns the number of characters before the first wildcard, which measures how specific the pattern is.
/// Returns `None` if there is no wildcard.
pub(crate) fn literal_chars(pattern: &str) -> Option<usize> {
    parse(pattern)
        .iter()
        .position(|part| !matches!(part, Part::Literal(_)))
}

enum Part {
    Literal(char),
    One,
    Any,
}

impl Part {
    fn is(&self, other: &Part) -> bool {
        match (self, other) {
            (Part::Literal(own), Part::Literal(c)) => own == c,
            (Part::One, Part::Literal(_) | Part::One) => true,
            _ => false,
        }
    }
}

fn parse(pattern: &str) -> Vec<Part> {
    let mut chars = pattern.chars();
    let mut parts = Vec::with_capacity(pattern.len());
    while let Some(c) = chars.next() {
        parts.push(match c {
            '%' => Part::Any,
            '_' => Part::One,
            '\\' => Part::Literal(chars.next().unwrap_or('\\')),
            c => Part::Literal(c),
        });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_follow_sql_like_semantics() {
        for (pattern, text, expected) in [
            ("shop", "shop", true),
            ("sh%", "shop", true),
            ("sh%", "sh", true),
            ("%sh", "shop", false),
            ("%o_", "shop", true),
            ("s%h%p", "shop", true),
            ("s%h%q", "shop", false),
            ("a_b", "axb", true),
            (r"a\_b", "axb", false),
            (r"a\_b", "a_b", true),
            ("", "", true),
            ("%", "", true),
            ("_", "", false),
            ("ü_", "üx", true),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
        let long = "%a".repeat(1000);
        assert!(!matches(&long, &"a".repeat(999)));
        assert_eq!(literal_chars("sh%"), Some(2));
        assert_eq!(literal_chars(r"s\_h"), None);
    }
}
