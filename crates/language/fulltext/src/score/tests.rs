//! Tests the limits and the estimates of a search. The SQL tests compare matches and relevance with MySQL's.

use std::collections::BTreeMap;

use ilmenite_error::code;
use ilmenite_types::Collation;

use super::*;
use crate::{SearchMode, Stopwords, TextParser, Tokenizer};

const TEXTS: [&str; 4] = ["quick brown fox", "quick quick dog", "lazy dog", "the quick one"];

fn words() -> Tokenizer {
    Tokenizer::with_defaults(Collation::UTF8MB4_GENERAL_CI)
}

fn ngrams() -> Tokenizer {
    let parser = TextParser::Ngram { chars: 2 };
    Tokenizer::new(parser, Stopwords::Default, Collation::UTF8MB4_GENERAL_CI)
}

/// Reads the postings and the phrase matches of `TEXTS` as the executor does.
fn input_of(query: &SearchQuery, tokenizer: &Tokenizer, documents: u64) -> SearchInput {
    let mut input = SearchInput {
        documents,
        ..SearchInput::default()
    };
    for term in query.terms() {
        let mut frequencies = BTreeMap::new();
        for (document, text) in (0..).zip(TEXTS) {
            for token in tokenizer.tokens(text.as_bytes()) {
                let mut key = Vec::new();
                let is_indexed = tokenizer.is_indexed(&token, &mut key);
                tokenizer.key(token.text, &mut key);
                if is_indexed && (key == term.key || term.is_prefix && tokenizer.has_prefix(&key, &term.key))
                {
                    *frequencies.entry((document, key)).or_insert(0) += 1;
                }
            }
        }
        let postings = frequencies.into_iter();
        let postings = postings.map(|((document, _), frequency)| Posting { document, frequency });
        input.postings.push(postings.collect());
    }
    for phrase in query.phrases() {
        let mut documents = phrase.candidates(&input.postings);
        let text = |document: DocumentId| std::iter::once(TEXTS[document as usize].as_bytes());
        documents.retain(|document| !phrase.needs_text() || phrase.occurs_in(text(*document), tokenizer));
        input.phrases.push(documents);
    }
    input
}

fn search(text: &str, tokenizer: &Tokenizer, documents: u64) -> Result<Vec<Hit>> {
    let query = SearchQuery::parse(text.as_bytes(), SearchMode::Boolean, tokenizer)?;
    let input = input_of(&query, tokenizer, documents);
    Ok(rank(&query, &input, &mut |_| Ok(()))?.hits)
}

#[test]
fn stale_row_count_keeps_relevance_positive_and_rare_words_first() {
    for documents in [0, 1, 2, 3, 4, 1_000_000] {
        let hits = search("quick fox", &words(), documents).unwrap();
        assert_eq!(Vec::from_iter(hits.iter().map(|hit| hit.document)), [0, 1, 3]);
        assert!(
            hits.iter().all(|hit| hit.relevance > 0.0),
            "{documents}: {hits:?}"
        );
        assert!(hits[0].relevance > hits[2].relevance, "{documents}: {hits:?}");
    }
}

#[test]
fn oversized_searches_are_refused() {
    let nested = |depth: usize| format!("{}dog{}", "(".repeat(depth), ")".repeat(depth));
    for tokenizer in [words(), ngrams()] {
        assert_eq!(search(&nested(32), &tokenizer, 4).unwrap().len(), 2);
        for (text, expected) in [
            (nested(33), code::search_nested_too_deeply),
            (nested(1_000_000), code::search_nested_too_deeply),
            (format!("\"{}\"", "dog ".repeat(129)), code::too_many_search_words),
            (
                format!("\"dog {}\"", "a ".repeat(2000)),
                code::too_many_search_words,
            ),
            ("dog ".repeat(100_001), code::too_many_search_words),
        ] {
            assert_eq!(search(&text, &tokenizer, 4).unwrap_err().code, expected);
        }
    }
}

#[test]
fn search_stops_when_the_reservation_fails() {
    let query = SearchQuery::parse(b"quick dog fox", SearchMode::Natural, &words()).unwrap();
    let mut calls = 0;
    let mut reserve = |bytes: u64| {
        calls += 1;
        assert!(bytes > 0);
        match calls {
            1 => Ok(()),
            _ => Err(Error::query_interrupted()),
        }
    };
    let error = rank(&query, &input_of(&query, &words(), 4), &mut reserve).unwrap_err();
    assert_eq!((error.code, calls), (code::query_interrupted, 2));
}

#[test]
fn every_short_sequence_of_symbols_is_a_search_or_a_syntax_error() {
    let parts = [
        "dog", "q", "é", " ", "+", "-", "<", "~", "*", "(", ")", "\"", "@2",
    ];
    let (words, ngrams) = (words(), ngrams());
    let length = ilmenite_testkit::by_tier(3, 5);
    for number in 0..parts.len().pow(length) {
        let part = |place: u32| parts[number / parts.len().pow(place) % parts.len()];
        let text: String = (0..length).map(part).collect();
        match search(&text, &words, 4) {
            Ok(hits) => assert!(hits.is_sorted_by(|a, b| a.document < b.document), "{text}"),
            Err(error) => assert_eq!(error.code, code::search_syntax, "{text}"),
        }
        assert!(search(&text, &ngrams, 4).is_ok(), "{text}");
    }
}
