//! Encodes an array as a single cell (the encoded value of one column), for multi-valued indexes.
//!
//! Each element is a 4-byte little-endian length followed by the element's encoded value. Array cells are
//! never stored in a row. They exist only in memory, as input to the index encoder.

use ilmenite_types::{Error, Result};

const LENGTH_BYTES: usize = 4;

/// Appends an encoded element to an array cell.
pub fn push_element(cell: &[u8], array: &mut Vec<u8>) -> Result<()> {
    let length = u32::try_from(cell.len()).map_err(|_| Error::TooLong {
        len: cell.len(),
        max: u32::MAX as usize,
    })?;
    array.extend_from_slice(&length.to_le_bytes());
    array.extend_from_slice(cell);
    Ok(())
}

/// Iterates over the encoded elements of an array cell, in order.
pub fn elements(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let element = element(array, at)?;
        at += LENGTH_BYTES + element.len();
        Some(element)
    })
}

/// Returns the element whose length prefix starts at byte offset `at`, or `None` at the end of the array.
pub(crate) fn element(array: &[u8], at: usize) -> Option<&[u8]> {
    let (length, rest) = array.get(at..)?.split_first_chunk::<LENGTH_BYTES>()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

/// Returns the byte offset of the next element, given the current element and its offset `at`.
pub(crate) fn next(element: &[u8], at: usize) -> usize {
    at + LENGTH_BYTES + element.len()
}
