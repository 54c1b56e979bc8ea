//! Joins two sorted streams that read from spill files.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::Result;

/// An iterator that reads from spill files. It must not be used after it has returned an error.
pub type FallibleIter<'a, T> = Box<dyn Iterator<Item = Result<T>> + Send + 'a>;

/// A key with its items in the left and the right input of a join. At least one of them exists.
type JoinedItem<L, R> = (Bytes, Option<L>, Option<R>);

/// Returns the full outer join of two inputs with ascending, unique keys.
pub fn join_sorted<'a, L: Send + 'a, R: Send + 'a>(
    left: FallibleIter<'a, (Bytes, L)>,
    right: FallibleIter<'a, (Bytes, R)>,
) -> FallibleIter<'a, JoinedItem<L, R>> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    let mut read = move || -> Result<Option<JoinedItem<L, R>>> {
        let order = match (left.peek(), right.peek()) {
            (Some(Ok((left, _))), Some(Ok((right, _)))) => left.cmp(right),
            // Advancing both inputs reports an error of either, and drains the one that has not ended.
            _ => Ordering::Equal,
        };
        let from_left = left.next_if(|_| order.is_le()).transpose()?;
        let from_right = right.next_if(|_| order.is_ge()).transpose()?;
        Ok(match (from_left, from_right) {
            (Some((key, left)), right) => Some((key, Some(left), right.map(|(_, right)| right))),
            (None, Some((key, right))) => Some((key, None, Some(right))),
            (None, None) => None,
        })
    };
    Box::new(std::iter::from_fn(move || read().transpose()))
}
