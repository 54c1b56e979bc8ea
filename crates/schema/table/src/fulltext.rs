//! Connects the definition of a FULLTEXT index with the tokenizer and the index encoder.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, FulltextParser, IndexInfo, StopwordList, TableInfo};
use ilmenite_codec::RowDecoder;
use ilmenite_codec::fulltext::{Posting, WordSplitter};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_fulltext::{Stopwords, TextParser, Tokenizer};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions, StoreRef};
use ilmenite_types::{Collation, Datum};

use crate::encoding::{handle_layout, row_column};
use crate::error::{Error, Result};

/// Returns the tokenizer that a FULLTEXT index's definition specifies.
pub fn fulltext_tokenizer(table: &TableInfo, index: &IndexInfo) -> Result<Tokenizer> {
    let damaged = |problem: &str| {
        let (index, table) = (&index.name, &table.name);
        Error::Damaged(format!("FULLTEXT index {index} of table {table} {problem}"))
    };
    let settings = index.kind.fulltext();
    let settings = settings.ok_or_else(|| damaged("has no tokenizer settings"))?;
    // All columns of the index have the same collation.
    let column = index.columns.first();
    let column = column.and_then(|part| table.columns.get(part.offset));
    let column = column.ok_or_else(|| damaged("has no column"))?;
    let parser = match settings.parser {
        FulltextParser::Words { min_chars, max_chars } => TextParser::Words {
            min_chars: min_chars.into(),
            max_chars: max_chars.into(),
        },
        FulltextParser::Ngram { chars } => TextParser::Ngram { chars: chars.into() },
    };
    let stopwords = match &settings.stopwords {
        None => Stopwords::Default,
        Some(list) => Stopwords::List {
            words: &list.words,
            collation: Collation::by_name(&list.collation)
                .ok_or_else(|| damaged("has stopwords in an unknown collation"))?,
        },
    };
    Ok(Tokenizer::new(parser, stopwords, column.field_type.collation))
}

/// Reads the current words of a stopword table from `column`, which must be a stored string column. Returns
/// `None` if they add up to more than `max_bytes`.
pub async fn read_stopwords(
    store: &StoreRef,
    table: &TableInfo,
    column: &ColumnInfo,
    max_bytes: usize,
) -> Result<Option<StopwordList>> {
    let decoder = RowDecoder::new(&[row_column(column)?], &handle_layout(table)?)?;
    let ts = store.timestamp().await?;
    let (mut words, mut bytes) = (Vec::new(), 0);
    let (mut batch, mut values) = (KvBatch::new(), Vec::new());
    for (start, end) in table.physical_ids().map(record_range) {
        let mut scan = store.scan(KeyRange::new(start, end), ts, ScanOptions::default())?;
        while scan.next_batch(&mut batch).await? {
            for (key, row) in batch.iter() {
                values.clear();
                let handle = decode_record_handle(key)?;
                decoder.decode(&Bytes::copy_from_slice(row), handle, None, &mut values)?;
                // An empty word or NULL counts as one byte, so that the limit also bounds the scan.
                bytes += match &values[..] {
                    [Datum::Bytes(word)] if !word.is_empty() => {
                        words.push(String::from_utf8_lossy(word).into_owned());
                        word.len()
                    }
                    _ => 1,
                };
            }
            if bytes > max_bytes {
                return Ok(None);
            }
        }
    }
    words.sort_unstable();
    words.dedup();
    let collation = column.field_type.collation.name().to_owned();
    Ok(Some(StopwordList { words, collation }))
}

/// The source of the words that an index encoder turns into entries.
#[derive(Debug)]
pub(crate) struct IndexedWords(pub(crate) Tokenizer);

impl WordSplitter for IndexedWords {
    fn split(&self, text: &[u8], scratch: &mut Vec<u8>, each: &mut dyn FnMut(&[u8])) {
        for token in self.0.tokens(text) {
            if self.0.is_indexed(&token, scratch) {
                self.0.key(token.text, scratch);
                each(scratch);
            }
        }
    }
}

/// Formats an entry for a consistency report. The word appears as its key, because a collation's sort key
/// cannot be converted back to text.
pub(crate) fn posting_text(posting: &Posting<'_>) -> Result<String> {
    let mut word = Vec::new();
    posting.word_key(&mut word)?;
    let word: String = word.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("word key {word}, frequency {}", posting.frequency))
}
