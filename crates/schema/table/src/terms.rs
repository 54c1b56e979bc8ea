//! Chooses how each kind of index derives its entries from a row. `IndexCodec` hides the choice from DML, builds,
//! verification and imports.

use std::sync::Arc;

use ilmenite_catalog::{IndexInfo, IndexKind, TableInfo};
use ilmenite_codec::fulltext::Posting;
use ilmenite_codec::index::WordCounter;
use ilmenite_codec::key::INDEX_PREFIX_LEN;
use ilmenite_codec::memcomparable::skip_one;
use ilmenite_codec::terms::{PLAIN_VALUE, TermExtractor, append_term};
use ilmenite_codec::{HandleLayout, IndexEncoder, IndexLayout, decode_bytes};
use ilmenite_spatial::cells::{self, Cell};
use ilmenite_vector::{Encoder, ListId, Model};

use crate::error::{Error, Result};
use crate::fulltext::{IndexedWords, fulltext_tokenizer, posting_text};

#[derive(Clone)]
pub(crate) enum TermKind {
    Words(Arc<IndexedWords>),
    Cells { has_entries: bool },
    List(Option<Arc<Model>>),
}

impl TermKind {
    /// Returns `None` if the index's keys are the values of its columns.
    pub(crate) fn for_index(table: &TableInfo, index: &IndexInfo) -> Result<Option<TermKind>> {
        Ok(Some(match &index.kind {
            IndexKind::Ordinary | IndexKind::MultiValued => return Ok(None),
            IndexKind::Fulltext(_) => {
                TermKind::Words(Arc::new(IndexedWords(fulltext_tokenizer(table, index)?)))
            }
            &IndexKind::Spatial { has_cells } => TermKind::Cells {
                has_entries: has_cells,
            },
            IndexKind::Vector(settings) => {
                let damaged = || {
                    Error::Damaged(format!(
                        "cannot read the model of index {} of table {}; rebuild the index",
                        index.name, table.name
                    ))
                };
                TermKind::List(
                    settings
                        .model
                        .as_ref()
                        .map(|model| model.get().cloned().ok_or_else(damaged))
                        .transpose()?,
                )
            }
        }))
    }

    pub(crate) fn leading_columns(&self, layout: &IndexLayout) -> usize {
        match self {
            TermKind::Words(_) => 0,
            _ => layout.columns.len().saturating_sub(1),
        }
    }

    pub(crate) fn encoder(&self, layout: &IndexLayout) -> Result<IndexEncoder> {
        let extractor: Box<dyn TermExtractor> = match self.clone() {
            TermKind::Words(splitter) => Box::new(WordCounter::new(splitter)),
            TermKind::Cells { has_entries } => Box::new(CellExtractor {
                has_entries,
                cells: Vec::new(),
            }),
            TermKind::List(model) => Box::new(ListExtractor {
                encoder: Encoder::new(model),
                list: 0,
                code: Vec::new(),
            }),
        };
        Ok(IndexEncoder::for_terms(
            layout,
            self.leading_columns(layout),
            extractor,
        )?)
    }

    /// Formats an entry for a consistency report.
    pub(crate) fn describe(&self, layout: &IndexLayout, key: &[u8], value: &[u8]) -> Result<String> {
        let number =
            || term_number(key, self.leading_columns(layout), &mut Vec::new()).map(|(number, _)| number);
        match self {
            TermKind::Words(_) => posting_text(&Posting::decode(
                key,
                value,
                matches!(layout.handle, HandleLayout::Int { .. }),
            )?),
            TermKind::Cells { .. } => Ok(format!("cell {:x}", number()?)),
            TermKind::List(_) => Ok(format!(
                "list {}, code {:02x?}",
                number()?,
                &value[..value.len().min(8)]
            )),
        }
    }
}

/// Returns the cell or list in an entry's key, and the rest of the key.
pub fn term_number<'k>(
    key: &'k [u8],
    leading_columns: usize,
    scratch: &mut Vec<u8>,
) -> Result<(u128, &'k [u8])> {
    let mut rest = key.get(INDEX_PREFIX_LEN..).unwrap_or_default();
    for _ in 0..leading_columns {
        rest = &rest[skip_one(rest)?..];
    }
    let (term, rest) = rest.split_at(skip_one(rest)?);
    scratch.clear();
    decode_bytes(&term[1..], scratch)?;
    Ok((
        scratch
            .iter()
            .fold(0, |number, byte| number << 8 | u128::from(*byte)),
        rest,
    ))
}

pub fn append_cell(cell: Cell, key: &mut Vec<u8>) {
    // A cell has 120 bits.
    append_term(&cell.to_be_bytes()[1..], key);
}

pub fn append_list(list: ListId, key: &mut Vec<u8>) {
    append_term(&list.to_be_bytes(), key);
}

#[derive(Debug)]
struct CellExtractor {
    has_entries: bool,
    cells: Vec<Cell>,
}

impl TermExtractor for CellExtractor {
    fn read(&mut self, geometry: &[u8], _: usize, _: usize) {
        if self.has_entries {
            cells::covering(geometry, &mut self.cells);
        }
    }

    fn write(&self, at: usize, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        let Some(cell) = self.cells.get(at) else {
            return false;
        };
        append_cell(*cell, key);
        value.extend_from_slice(PLAIN_VALUE);
        true
    }
}

#[derive(Debug)]
struct ListExtractor {
    encoder: Encoder,
    list: ListId,
    code: Vec<u8>,
}

impl TermExtractor for ListExtractor {
    fn read(&mut self, vector: &[u8], _: usize, _: usize) {
        self.list = self.encoder.encode(vector, &mut self.code);
    }

    fn write(&self, at: usize, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        if at == 0 {
            append_list(self.list, key);
            value.extend_from_slice(if self.code.is_empty() {
                PLAIN_VALUE
            } else {
                &self.code
            });
        }
        at == 0
    }
}
