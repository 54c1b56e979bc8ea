//! Passes the values of a row to the extractor of an index of terms.

use ilmenite_types::Result;

use super::IndexEncoder;
use crate::row::RowCells;
use crate::terms::TermExtractor;
use crate::{HandleRef, IndexLayout, RowView};

/// The state of an index whose entries are terms.
#[derive(Debug)]
pub(super) struct Terms {
    pub extractor: Box<dyn TermExtractor>,
    leading_columns: usize,
    /// The part of the current row's keys that precedes the term.
    pub key_prefix: Vec<u8>,
}

impl IndexEncoder {
    /// Creates an encoder that derives terms from the columns after the `leading_columns`, which must be
    /// ascending. Only [`entries`](Self::entries) returns the entries of such an index.
    pub fn for_terms(
        layout: &IndexLayout,
        leading_columns: usize,
        extractor: Box<dyn TermExtractor>,
    ) -> Result<IndexEncoder> {
        Ok(IndexEncoder {
            terms: Some(Box::new(Terms {
                extractor,
                leading_columns,
                key_prefix: Vec::new(),
            })),
            ..IndexEncoder::new(layout)?
        })
    }

    /// Returns whether the entries are terms, and two versions of a row have the same values in the columns.
    pub fn has_same_terms(&self, a: &[u8], b: &[u8]) -> Result<bool> {
        if self.terms.is_none() {
            return Ok(false);
        }
        let (a, b) = (RowView::new(a)?, RowView::new(b)?);
        for column in &self.columns {
            if a.find(column.id)? != b.find(column.id)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn extract_terms<'a>(&mut self, row: &impl RowCells<'a>, handle: HandleRef<'a>) -> Result<()> {
        if let Some(terms) = &mut self.terms {
            let (leading, sources) = self.columns.split_at(terms.leading_columns);
            self.prefix[..].clone_into(&mut terms.key_prefix);
            for column in leading {
                column.append_part(row, handle, 0, &mut self.buffers, &mut terms.key_prefix)?;
            }
            for (at, column) in sources.iter().enumerate() {
                terms.extractor.read(
                    column.text(row, handle, &mut self.buffers.cell)?,
                    at,
                    sources.len(),
                );
            }
        }
        Ok(())
    }
}
