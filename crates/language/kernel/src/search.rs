//! Substring search, in time linear in the lengths of the text and the needle.

use ilmenite_types::Collation;
use memchr::memmem;

/// Returns the offset of the first occurrence of `needle` in `text` at or after byte `from`.
pub fn find(text: &[u8], needle: &[u8], from: usize) -> Option<usize> {
    Some(from + memmem::find(text.get(from..)?, needle)?)
}

/// Returns the offsets of all non-overlapping occurrences of `needle` in `text`. The needle must not be
/// empty.
pub fn places<'a>(text: &'a [u8], needle: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    memmem::find_iter(text, needle)
}

/// Works like `places`, but searches backwards from the end of `text`.
pub fn places_from_end<'a>(text: &'a [u8], needle: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    memmem::rfind_iter(text, needle)
}

/// Works like `find`, but compares characters under `collation` and counts positions in characters. As in
/// MySQL, a match must have the same byte length as the needle, so é matches É but not e.
pub fn find_chars(text: &str, needle: &str, from: usize, collation: Collation) -> Option<usize> {
    let classes: Vec<u64> = needle.chars().map(|c| collation.char_class(c)).collect();
    if classes.is_empty() {
        return Some(from);
    }
    let has_own_bytes = !collation.charset().is_kept();
    let mut starts = text.char_indices().map(|(start, _)| start).enumerate();
    let borders = borders(&classes);
    let mut matched = 0;
    for (at, (start, c)) in text.char_indices().enumerate().skip(from) {
        let class = collation.char_class(c);
        while matched > 0 && classes[matched] != class {
            matched = borders[matched - 1];
        }
        matched += usize::from(classes[matched] == class);
        if matched == classes.len() {
            let first = at + 1 - matched;
            let begin = starts.find(|(index, _)| *index == first)?.1;
            if has_own_bytes || start + c.len_utf8() - begin == needle.len() {
                return Some(first);
            }
            matched = borders[matched - 1];
        }
    }
    None
}

/// Computes the Knuth-Morris-Pratt failure function: for each prefix of the needle, the length of its longest
/// proper prefix that is also a suffix.
fn borders(needle: &[u64]) -> Vec<usize> {
    let mut borders = vec![0; needle.len()];
    let mut matched = 0;
    for at in 1..needle.len() {
        while matched > 0 && needle[matched] != needle[at] {
            matched = borders[matched - 1];
        }
        matched += usize::from(needle[matched] == needle[at]);
        borders[at] = matched;
    }
    borders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_chars_agrees_with_naive_search() {
        let collation = Collation::UTF8MB4_GENERAL_CI;
        for text in ["", "a", "aabaab", "AabAabaé", "abcABCabd", "aaaaaaab", "éEèx"] {
            let chars: Vec<char> = text.chars().collect();
            for needle in [
                "", "a", "AB", "aaba", "abd", "aab", "eex", "aaaab", "b", "ÉE", "èx",
            ] {
                let wanted: Vec<char> = needle.chars().collect();
                for from in 0..=chars.len() {
                    let fits = |at: &usize| {
                        let part = chars.get(*at..at + wanted.len());
                        part.is_some_and(|part| {
                            let bytes = |chars: &[char]| chars.iter().map(|c| c.len_utf8()).sum::<usize>();
                            let mut pairs = part.iter().zip(&wanted);
                            pairs.all(|(l, r)| collation.chars_equal(*l, *r)) && bytes(part) == needle.len()
                        })
                    };
                    let tried = (from..=chars.len()).find(fits);
                    let found = find_chars(text, needle, from, collation);
                    assert_eq!(found, tried, "{needle} in {text} from {from}");
                }
            }
        }
    }
}
