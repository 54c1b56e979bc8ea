//! Adds the table and index of a conflict between transactions to errors 1205 and 1213.
//!
//! The store reports only a key, so the message first ends with the IDs in that key. The session, which has
//! the catalog, replaces them with names. The IDs travel in the message because a field for them would
//! enlarge every `Result`.

use ilmenite_codec::key::{RECORD_PREFIX_LEN, decode_table_id, partition_prefix_len};
use ilmenite_codec::memcomparable::read_i64;

use crate::{Error, code};

const TABLE_LABEL: &str = " (table ID ";
const INDEX_LABEL: &str = ", index ID ";

/// The index that contains a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyLocation {
    /// The ID of the table or partition.
    pub physical_id: i64,
    /// The ID of the secondary index, or `None` for the table's rows.
    pub index_id: Option<i64>,
}

impl KeyLocation {
    /// Returns the location of a key or of a range's start, or `None` if it is not in a table.
    pub fn of(key: &[u8]) -> Option<Self> {
        let prefix = &key[..partition_prefix_len(key)?];
        Some(KeyLocation {
            physical_id: decode_table_id(prefix)?,
            index_id: read_i64(&prefix[RECORD_PREFIX_LEN..]),
        })
    }
}

impl Error {
    /// Appends the location of `key`. MySQL's text remains the prefix, because drivers match it.
    pub(crate) fn at_key(mut self, key: &[u8]) -> Self {
        if let Some(location) = KeyLocation::of(key) {
            let index = location.index_id.map(|id| format!("{INDEX_LABEL}{id}"));
            self.message += &format!(
                "{TABLE_LABEL}{}{})",
                location.physical_id,
                index.unwrap_or_default()
            );
        }
        self
    }

    /// Replaces the IDs in a conflict's message with the text from `describe`. Other errors do not change.
    pub fn name_conflict(&mut self, describe: impl FnOnce(KeyLocation) -> Option<String>) {
        if let Some((text, location)) = self.split_location()
            && let Some(names) = describe(location)
        {
            self.message = format!("{text} ({names})");
        }
    }

    fn split_location(&self) -> Option<(&str, KeyLocation)> {
        if !matches!(self.code, code::deadlock | code::lock_wait_timeout) || self.is_signalled() {
            return None;
        }
        let (text, ids) = self.message.strip_suffix(')')?.split_once(TABLE_LABEL)?;
        let mut ids = ids.split(INDEX_LABEL).map(str::parse);
        let location = KeyLocation {
            physical_id: ids.next()?.ok()?,
            index_id: ids.next().transpose().ok()?,
        };
        Some((text, location))
    }

    /// Returns whether the error reports a cycle of row lock waits, rather than another cause of error 1213.
    pub fn is_row_lock_deadlock(&self) -> bool {
        let detail = self.message.strip_prefix(&Error::deadlock().message);
        detail.is_some_and(|detail| detail.starts_with(" ("))
    }
}

#[cfg(test)]
mod tests {
    use ilmenite_codec::key::{index_prefix, record_prefix};

    use super::*;

    #[test]
    fn conflicts_keep_mysqls_text_and_are_named_once() {
        for (key, ending) in [
            (index_prefix(7, 2).to_vec(), "COMMITTED (7 Some(2))"),
            (record_prefix(7).to_vec(), "COMMITTED (7 None)"),
            (b"metadata".to_vec(), "COMMITTED"),
        ] {
            let mut error = Error::from(ilmenite_store::Error::SerializationFailure { key });
            error.name_conflict(|at| Some(format!("{} {:?}", at.physical_id, at.index_id)));
            error.name_conflict(|_| Some("again".into()));
            assert!(error.message.starts_with(&Error::deadlock().message));
            assert!(error.message.ends_with(ending), "{error}");
            assert!(!error.is_row_lock_deadlock());
        }
        assert!(Error::deadlock().at_key(&record_prefix(7)).is_row_lock_deadlock());
    }
}
