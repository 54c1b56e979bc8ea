//! Generates documents and search strings from a small vocabulary, so that searches often match.

use crate::rng::OracleRng;

const ENGLISH: &[&str] = &[
    "dog", "cat", "cats", "catalog", "fox", "bird", "fish", "fishes", "the", "of", "with", "and", "ab", "x",
    "i", "123", "1234", "7", "foo_bar", "foo", "_", "don't", "e-mail", "3.1415", "zwxy", "xyz",
];
const UPPER_CASE: &[&str] = &["Dog", "DOG", "CAT", "Fish", "The", "XYZ"];
const LATIN: &[&str] = &["café", "cafe", "über", "uber", "naïve", "señor", "été"];
const UNICODE: &[&str] = &[
    "собака",
    "собаки",
    "кот",
    "数据库",
    "数据",
    "库",
    "全文索引",
    "索引擎",
    "λόγος",
];
const SEPARATORS: &[&str] = &[
    " ", " ", " ", " ", " ", ", ", ". ", "-", "\n", "  ", "/", "(", "+",
];
/// The characters that are inserted at random positions of search strings.
const NOISE: &[char] = &[
    '+', '-', '<', '>', '~', '*', '(', ')', '"', '@', '%', ' ', '.', '\t', '\n', '\'', '3',
];

pub(super) struct Vocabulary {
    words: Vec<String>,
}

impl Vocabulary {
    /// Picks words that a column with this collation can store.
    pub(super) fn new(rng: &mut OracleRng, collation: &str) -> Vocabulary {
        let mut all = ENGLISH.to_vec();
        for (words, is_possible) in [
            (UPPER_CASE, true),
            (LATIN, !collation.starts_with("ascii")),
            (UNICODE, collation.starts_with("utf8")),
        ] {
            if is_possible && rng.percent(50) {
                all.extend(words);
            }
        }
        let mut words: Vec<String> = (0..rng.between(6, 20))
            .map(|_| (*rng.pick(&all)).to_owned())
            .collect();
        if rng.percent(10) {
            // The longest indexed word has 84 characters.
            words.push("w".repeat(rng.between(84, 85)));
        }
        Vocabulary { words }
    }

    pub(super) fn has_upper_case(&self) -> bool {
        self.words.iter().any(|word| word.chars().any(char::is_uppercase))
    }

    pub(super) fn word(&self, rng: &mut OracleRng) -> String {
        rng.pick_early(&self.words).clone()
    }

    pub(super) fn text(&self, rng: &mut OracleRng, words: usize) -> String {
        let mut text = String::new();
        for at in 0..words {
            if at > 0 {
                text += *rng.pick(SEPARATORS);
            }
            text += &self.word(rng);
        }
        text
    }

    /// Returns a search string. Some have syntax errors.
    pub(super) fn search(&self, rng: &mut OracleRng, is_boolean: bool) -> String {
        let operands = (0..rng.between(1, 4)).map(|_| match is_boolean || rng.percent(20) {
            true => self.operand(rng, 0),
            false => self.word(rng),
        });
        let mut text: Vec<char> = operands.collect::<Vec<_>>().join(" ").chars().collect();
        while rng.percent(20) {
            text.insert(rng.between(0, text.len()), *rng.pick(NOISE));
        }
        text.into_iter().collect()
    }

    fn operand(&self, rng: &mut OracleRng, depth: usize) -> String {
        let operator = *rng.pick(&["", "", "", "+", "+", "-", ">", "<", "~"]);
        let operand = match rng.below(100) {
            0..50 => self.word(rng),
            50..62 => {
                let prefix: String = self.word(rng).chars().take(rng.between(1, 4)).collect();
                prefix + "*"
            }
            62..67 => format!("{}.{}", self.word(rng), self.word(rng)),
            85.. if depth < 2 => {
                let operands = (0..rng.below(4)).map(|_| self.operand(rng, depth + 1));
                format!("({})", operands.collect::<Vec<_>>().join(" "))
            }
            _ => {
                let words = rng.below(4);
                let phrase = format!("\"{}\"", self.text(rng, words));
                match rng.percent(30) {
                    true => format!("{phrase} @{}", rng.below(7)),
                    false => phrase,
                }
            }
        };
        format!("{operator}{operand}")
    }
}
