//! Builds and takes apart SQL text.

pub(crate) use ilmenite_auth::quote::quoted as literal;
use ilmenite_store::EntryDigest;
pub(crate) use ilmenite_types::identifier as name;

pub(crate) fn hex_literal(bytes: &[u8]) -> String {
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
    format!("X'{}'", digits.concat())
}

pub(crate) fn hash(text: &str) -> u64 {
    let mut digest = EntryDigest::default();
    digest.add(text.as_bytes(), &[]);
    digest.sum as u64
}

/// Splits `text` at each `separator` that is outside of quotes and parentheses. With a line break as the
/// separator, parentheses do not count, so that the result has one element for each column and index of a
/// SHOW CREATE TABLE.
pub(crate) fn split_unquoted(text: &str, separator: char) -> Vec<&str> {
    let (mut parts, mut start, mut quote, mut depth) = (Vec::new(), 0, None, 0_i32);
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match (quote, letter) {
            (Some('\''), '\\') => drop(letters.next()),
            (Some(open), _) if open == letter => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"' | '`') => quote = Some(letter),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            (None, _) if letter == separator && (depth == 0 || separator == '\n') => {
                parts.push(&text[start..at]);
                start = at + letter.len_utf8();
            }
            (None, _) => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_in_quotes_and_parentheses_do_not_split() {
        let parts = split_unquoted("SELECT (a, b), `x,``y`, 'it\\',s'", ',');
        assert_eq!(parts, ["SELECT (a, b)", " `x,``y`", " 'it\\',s'"]);
        assert_eq!(
            split_unquoted("t (\n`a\nb` int\n)", '\n'),
            ["t (", "`a\nb` int", ")"]
        );
    }
}
