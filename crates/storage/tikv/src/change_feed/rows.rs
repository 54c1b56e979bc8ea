//! Turns the rows of TiKV's change feed into committed changes.
//!
//! A two-phase commit arrives as a PREWRITE row with the values, and later a COMMIT row with the timestamp.
//! The prewrites are only a cache: a COMMIT without its prewrite becomes a change whose values are read from
//! the store. That bounds the memory for transactions of any size, and covers the prewrites that the initial
//! scan sends after their COMMIT.

use std::collections::HashMap;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_proto::cdcpb::event::row::OpType;
use ilmenite_proto::cdcpb::event::{LogType, Row};
use ilmenite_store::{ChangeSorter, Error, Result, Timestamp};

/// The approximate memory overhead of a cached prewrite.
const OVERHEAD_BYTES: usize = 160;

/// The old and the new value of a key.
type Values = (Option<Bytes>, Option<Bytes>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct CommittedChange {
    commit_ts: Timestamp,
    key: Bytes,
    /// The values, or `None` if they must be read.
    values: Option<Values>,
}

impl CommittedChange {
    pub(super) fn add_to(&self, sorter: &mut ChangeSorter) {
        match &self.values {
            Some((old, new)) => sorter.add(self.commit_ts, &self.key, old.as_deref(), new.as_deref()),
            None => sorter.add_key(self.commit_ts, &self.key),
        }
    }
}

/// Returns the values of a PREWRITE or COMMITTED row, or `None` if they are ambiguous.
///
/// The protocol sends a missing old value as an empty one. Reading it for every insert would take a round
/// trip per commit, so it is read only if the answer decides whether the key has changed at all.
fn values_of(row: &Row) -> Option<Values> {
    let old = (!row.old_value.is_empty()).then(|| row.old_value.clone());
    match row.op_type() {
        OpType::Put if old.is_some() || !row.value.is_empty() => Some((old, Some(row.value.clone()))),
        OpType::Delete if old.is_some() => Some((old, None)),
        _ => None,
    }
}

fn bytes_of(key: &Bytes, (old, new): &Values) -> usize {
    key.len() + old.iter().chain(new).map(Bytes::len).sum::<usize>() + OVERHEAD_BYTES
}

/// The cached prewrites of one registration, by start timestamp and key.
#[derive(Default)]
pub(super) struct Prewrites {
    values: HashMap<(u64, Bytes), Values, RandomState>,
    bytes: usize,
}

impl Prewrites {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn take(&mut self, row: &Row) -> Option<Values> {
        let values = self.values.remove(&(row.start_ts, row.key.clone()))?;
        self.bytes -= bytes_of(&row.key, &values);
        if self.values.is_empty() {
            self.values.shrink_to(64);
        }
        Some(values)
    }

    /// Processes a row, and returns the change that it commits. A prewrite is cached only if `has_room`.
    pub(super) fn apply(&mut self, row: Row, has_room: bool) -> Result<Option<CommittedChange>> {
        let values = match LogType::try_from(row.r#type) {
            Ok(LogType::Prewrite) => {
                self.take(&row);
                if has_room && let Some((old, new)) = values_of(&row) {
                    // Copy the bytes, because a slice would keep the whole message in memory.
                    let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
                    let values = (old.map(copy), new.map(copy));
                    self.bytes += bytes_of(&row.key, &values);
                    self.values.insert((row.start_ts, copy(row.key)), values);
                }
                return Ok(None);
            }
            Ok(LogType::Rollback) => {
                self.take(&row);
                return Ok(None);
            }
            Ok(LogType::Unknown | LogType::Initialized) => return Ok(None),
            // Only an ingested version has no separate start timestamp.
            Ok(LogType::Committed) if row.start_ts == row.commit_ts => return Ok(None),
            Ok(LogType::Committed) => values_of(&row),
            Ok(LogType::Commit) => self.take(&row),
            Err(_) => {
                return Err(Error::Invalid(format!(
                    "a store's change feed sent a row of the unknown type {}",
                    row.r#type
                )));
            }
        };
        Ok(Some(CommittedChange {
            commit_ts: Timestamp(row.commit_ts),
            key: row.key,
            values,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: LogType, start_ts: u64, commit_ts: u64, value: &'static str) -> Row {
        Row {
            start_ts,
            commit_ts,
            r#type: kind.into(),
            op_type: OpType::Put.into(),
            key: "k".into(),
            value: value.into(),
            old_value: Bytes::new(),
        }
    }

    #[test]
    fn commits_take_their_values_from_matching_prewrites_or_leave_them_to_be_read() {
        let mut prewrites = Prewrites::default();
        let mut apply = |row, has_room| {
            let change = prewrites.apply(row, has_room).unwrap()?;
            Some((change.commit_ts.0, change.values))
        };
        let inserted = |value: &'static str| Some((None, Some(Bytes::from(value))));
        for (start_ts, value, has_room) in [
            (1, "first", true),
            (1, "again", true),
            (2, "b", true),
            (3, "c", false),
        ] {
            assert_eq!(apply(row(LogType::Prewrite, start_ts, 0, value), has_room), None);
        }
        assert_eq!(apply(row(LogType::Rollback, 2, 0, ""), true), None);
        assert_eq!(
            apply(row(LogType::Commit, 1, 5, ""), true),
            Some((5, inserted("again")))
        );
        assert_eq!(apply(row(LogType::Commit, 3, 6, ""), true), Some((6, None)));
        assert_eq!(
            apply(row(LogType::Committed, 6, 7, "d"), true),
            Some((7, inserted("d")))
        );
        assert_eq!(apply(row(LogType::Committed, 7, 8, ""), true), Some((8, None)));
        assert_eq!(apply(row(LogType::Committed, 9, 9, "ingested"), true), None);
        assert_eq!(apply(Row::default(), true), None);
        assert_eq!(prewrites.bytes(), 0);
    }
}
