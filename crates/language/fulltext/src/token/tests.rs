//! The expected tokens were observed in MySQL 8.4.

use super::*;

const NGRAM: TextParser = TextParser::Ngram { chars: 2 };

fn collation(name: &str) -> Collation {
    Collation::by_name(name).unwrap()
}

fn words(name: &str) -> Tokenizer {
    Tokenizer::with_defaults(collation(name))
}

fn joined<'a>(tokens: impl Iterator<Item = Token<'a>>) -> String {
    let texts = tokens.map(|token| std::str::from_utf8(token.text).unwrap());
    texts.collect::<Vec<_>>().join(" ")
}

fn indexed(tokenizer: &Tokenizer, text: &str) -> String {
    let tokens = tokenizer.tokens(text.as_bytes());
    joined(tokens.filter(|token| tokenizer.is_indexed(token, &mut Vec::new())))
}

fn key(tokenizer: &Tokenizer, word: &str) -> Vec<u8> {
    let mut key = vec![7];
    tokenizer.key(word.as_bytes(), &mut key);
    key
}

#[test]
fn words_are_runs_of_letters_digits_and_underscores() {
    let tokenizer = words("utf8mb4_0900_ai_ci");
    let text = "don't e-mail 3.1415 foo_bar 日本 日本語，cafe\u{301} one😀two x\u{20000}yz";
    let expected = "don mail 1415 foo_bar 日本語 cafe\u{301} one two";
    assert_eq!(indexed(&tokenizer, text), expected);
    let longest = "é".repeat(84);
    assert_eq!(indexed(&tokenizer, &format!("{longest} {longest}é")), longest);
}

#[test]
fn unindexed_tokens_are_returned_with_their_positions() {
    let tokenizer = words("utf8mb4_bin");
    let tokens = tokenizer.tokens(b" a \xc3\xa9t\xc3\xa9\xffthe\xe2\x82");
    let positions = tokens.map(|token| (token.offset, token.text.len(), token.chars));
    assert_eq!(Vec::from_iter(positions), [(1, 1, 1), (3, 5, 3), (9, 3, 3)]);
}

#[test]
fn single_byte_character_sets_have_their_own_word_characters() {
    assert_eq!(indexed(&words("utf8mb4_bin"), "abcµdef"), "abcµdef");
    assert_eq!(indexed(&words("latin1_bin"), "abcµdef"), "abc def");
    assert_eq!(indexed(&words("cp1250_bin"), "abc§def"), "abc§def");
}

/// Stored index entries depend on the classification, so this digest must never change.
#[test]
fn the_word_characters_are_frozen() {
    let tokenizer = words("utf8mb4_bin");
    let codes = ('\0'..=char::MAX).filter(|c| tokenizer.is_word_char(*c));
    let digest = codes.fold((0, 0), |(count, sum), c| (count + 1, sum + u64::from(c)));
    assert_eq!(digest, (48_109, 1_480_097_957));
}

#[test]
fn default_stopwords_ignore_case_and_in_latin1_also_accents() {
    let text = "The THE thé and WILL";
    assert_eq!(indexed(&words("utf8mb4_bin"), text), "thé and");
    assert_eq!(indexed(&words("utf8mb4_0900_ai_ci"), text), "thé and");
    assert_eq!(indexed(&words("latin1_bin"), text), "and");
}

#[test]
fn listed_stopwords_are_compared_in_their_own_collation() {
    let list = ["café".to_owned(), "Hello".to_owned()];
    let with = |list: &[String], of_list: &str, of_column: &str| {
        let stopwords = Stopwords::List {
            words: list,
            collation: collation(of_list),
        };
        let tokenizer = Tokenizer::new(words(of_column).parser(), stopwords, collation(of_column));
        indexed(&tokenizer, "the Hello hello café cafe")
    };
    assert_eq!(with(&list, "utf8mb4_0900_ai_ci", "utf8mb4_bin"), "the");
    assert_eq!(with(&list, "utf8mb4_bin", "utf8mb4_bin"), "the hello cafe");
    assert_eq!(
        with(&list, "utf8mb4_bin", "utf8mb4_general_ci"),
        "the Hello hello cafe"
    );
    assert_eq!(with(&[], "binary", "utf8mb4_bin"), "the Hello hello café cafe");
}

#[test]
fn only_binary_collations_distinguish_case() {
    for (name, same_case, same_accent) in [
        ("utf8mb4_0900_ai_ci", true, true),
        ("utf8mb4_0900_as_cs", true, false),
        ("latin1_general_cs", true, false),
        ("utf8mb4_bin", false, false),
    ] {
        let tokenizer = words(name);
        let is_same = |word| key(&tokenizer, word) == key(&tokenizer, "café");
        assert_eq!(
            (is_same("CAFÉ"), is_same("cafe")),
            (same_case, same_accent),
            "{name}"
        );
    }
}

#[test]
fn a_prefix_matches_in_every_collation() {
    for collation in Collation::all() {
        let tokenizer = Tokenizer::with_defaults(collation);
        let (word, prefix) = (key(&tokenizer, "prompt"), key(&tokenizer, "pro"));
        assert!(word.starts_with(tokenizer.scan_prefix(&prefix)), "{collation}");
        assert!(tokenizer.has_prefix(&word, &prefix), "{collation}");
        assert!(!tokenizer.has_prefix(&prefix, &word), "{collation}");
    }
    let accents = words("utf8mb4_0900_as_ci");
    let starts = |word, prefix| accents.has_prefix(&key(&accents, word), &key(&accents, prefix));
    assert!(starts("école", "ÉC") && !starts("école", "ec") && !starts("echo", "éc"));
}

#[test]
fn ngrams_end_at_single_byte_separators_and_contain_no_stopword() {
    let tokenizer = Tokenizer::new(NGRAM, Stopwords::Default, collation("utf8mb4_bin"));
    let text = "abc java xy,z x-y x_y Ix BE x 日本，語 xàz";
    assert_eq!(indexed(&tokenizer, text), "bc xy x_ _y 日本 本， ，語 xà àz");
    assert_eq!(
        joined(tokenizer.tokens("abc x 日本語".as_bytes())),
        "ab bc 日本 本語"
    );
    assert_eq!(joined(tokenizer.runs("abc,x 日，語".as_bytes())), "abc x 日，語");
    let latin1 = Tokenizer::new(NGRAM, Stopwords::Default, collation("latin1_swedish_ci"));
    assert_eq!(indexed(&latin1, "x«z xàz xyz"), "xy yz");
}
