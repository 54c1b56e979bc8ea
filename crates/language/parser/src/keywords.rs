//! Maps words to sqlparser's keywords with a hash table. sqlparser's own lookup searches a list for each
//! word, which takes about a third of the time to parse a short statement.

use std::collections::HashMap;
use std::sync::LazyLock;

use ahash::RandomState;
use sqlparser::keywords::{ALL_KEYWORDS, ALL_KEYWORDS_INDEX, Keyword};

/// An upper bound on the length of a keyword.
const MAX_BYTES: usize = 40;

static KEYWORDS: LazyLock<HashMap<&'static [u8], Keyword, RandomState>> = LazyLock::new(|| {
    let words = ALL_KEYWORDS.iter().map(|word| word.as_bytes());
    words.zip(ALL_KEYWORDS_INDEX.iter().copied()).collect()
});

/// Returns the keyword for `word`, ignoring case.
pub(crate) fn keyword_of(word: &str) -> Keyword {
    let mut upper = [0; MAX_BYTES];
    let Some(upper) = upper.get_mut(..word.len()) else {
        return Keyword::NoKeyword;
    };
    upper.copy_from_slice(word.as_bytes());
    upper.make_ascii_uppercase();
    KEYWORDS.get(&*upper).copied().unwrap_or(Keyword::NoKeyword)
}

#[cfg(test)]
mod tests {
    use sqlparser::tokenizer::Token;

    use super::*;

    #[test]
    fn keyword_lookup_matches_sqlparser() {
        let others = [
            "",
            "sbtest1",
            "selec",
            "selects",
            "größe",
            "a_word_that_is_longer_than_any_keyword_there_is",
        ];
        for word in ALL_KEYWORDS.iter().copied().chain(others) {
            assert!(!ALL_KEYWORDS.contains(&word) || word.len() <= MAX_BYTES, "{word}");
            for word in [word.to_owned(), word.to_lowercase()] {
                let Token::Word(expected) = Token::make_word(&word, None) else {
                    panic!("{word} is no word");
                };
                assert_eq!(keyword_of(&word), expected.keyword, "{word}");
            }
        }
    }
}
