use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_codec::fulltext::{Posting, WordSplitter, append_handle, prefix_range, word_range};
use ilmenite_codec::{HandleLayout, HandleRef, IndexEncoder};
use ilmenite_types::{Datum, TypeCode};
use proptest::prelude::*;

use crate::index::{PREFIX, index_column, layout, row};
use crate::values::*;

#[derive(Debug)]
struct SplitAtSpaces;

impl WordSplitter for SplitAtSpaces {
    fn split(&self, text: &[u8], _: &mut Vec<u8>, each: &mut dyn FnMut(&[u8])) {
        let words = text.split(|byte| *byte == b' ');
        words.filter(|word| !word.is_empty()).for_each(each);
    }
}

/// Returns the entries of the row with handle 9, in an index on two text columns.
fn entries(first: &str, second: Option<&str>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let text = string(TypeCode::Blob, "utf8mb4_bin");
    let columns = vec![index_column(3, text.clone()), index_column(4, text.clone())];
    let layout = layout(false, columns, HandleLayout::HIDDEN);
    let words = ilmenite_codec::index::WordCounter::new(Arc::new(SplitAtSpaces));
    let mut encoder = IndexEncoder::for_terms(&layout, 0, Box::new(words)).unwrap();
    let mut cells = vec![(3, text.clone(), Datum::text(first))];
    cells.extend(second.map(|second| (4, text, Datum::text(second))));
    let stored = row(&cells);
    let mut of_row = encoder.entries(&stored, HandleRef::Int(9)).unwrap();
    let (mut key, mut value, mut found) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(distinct) = of_row.next(&mut key, &mut value).unwrap() {
        assert!(!distinct);
        found.push((key.clone(), value.clone()));
    }
    found
}

#[test]
fn a_row_has_an_entry_with_the_frequency_of_each_word() {
    let found = entries("to be", Some(&"to ".repeat(199)));
    let shown = found
        .iter()
        .map(|(key, value)| (hex::encode(key), hex::encode(value)));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            (
                format!("{PREFIX}016265000000000000f9038000000000000009"),
                "01".into()
            ),
            (
                format!("{PREFIX}01746f000000000000f9038000000000000009"),
                "c801".into()
            ),
        ]
    );
    assert!(entries(" ", None).is_empty());
}

#[test]
fn the_words_of_a_large_row_are_counted_across_merges() {
    let words = Vec::from_iter((0..60_000u64).map(|n| format!("longword{}", n * n % 19_997)));
    let mut expected = BTreeMap::new();
    for word in &words {
        *expected.entry(word.as_bytes().to_vec()).or_insert(0) += 1;
    }
    let decoded = |(key, value): (Vec<u8>, Vec<u8>)| {
        let (posting, mut word) = (Posting::decode(&key, &value, true).unwrap(), Vec::new());
        posting.word_key(&mut word).unwrap();
        (word, posting.frequency)
    };
    let found = entries(&words.join(" "), None).into_iter().map(decoded);
    assert!(found.eq(expected));
}

#[test]
fn a_damaged_entry_is_an_error() {
    let (key, value) = entries("word", None).remove(0);
    for len in 0..key.len() {
        assert!(Posting::decode(&key[..len], &value, true).is_err());
    }
    for value in [&[][..], &[0], &[1, 1], &[0x80], &[0xff, 0xff, 0xff, 0xff, 0x7f]] {
        assert!(Posting::decode(&key, value, true).is_err());
    }
}

fn word() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(vec![0u8, 1, 0xfe, 0xff]), 0..11)
}

proptest! {
    #[test]
    fn ranges_hold_exactly_the_entries_of_their_words(a in word(), b in word(), len in 0..11usize) {
        let mut key = word_range(1, 2, &a).0;
        append_handle(HandleRef::Int(i64::MAX), &mut key);
        let holds = |(start, end): (Vec<u8>, Vec<u8>)| start <= key && key < end;
        for other in [&b[..], &a[..len.min(a.len())]] {
            prop_assert_eq!(holds(word_range(1, 2, other)), a == other);
            prop_assert_eq!(holds(prefix_range(1, 2, other)), a.starts_with(other));
        }
    }
}
