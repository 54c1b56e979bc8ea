//! One version of a transaction's write to a key, in memory or in a spill file.

use bytes::Bytes;

use crate::{Check, Mutation};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    /// The new value. `None` deletes the key.
    pub value: Option<Bytes>,
    pub check: Check,
    /// The number of savepoints and spills before this write. The retained versions of a key have different
    /// epochs, because only the last write within an epoch can be restored.
    pub epoch: u64,
}

impl Write {
    /// Returns this write as the successor of an `earlier` write to the same key. The first write determines
    /// the conflict check, and the only upgrade allowed is from `Check::None` to `Check::Unchanged`.
    #[inline]
    pub(crate) fn after(self, earlier: &Write) -> Write {
        Write {
            check: match (earlier.check, self.check) {
                (Check::None, Check::Unchanged) => Check::Unchanged,
                (first, _) => first,
            },
            ..self
        }
    }

    pub(crate) fn into_mutation(self, key: Bytes) -> Mutation {
        Mutation {
            key,
            value: self.value,
            check: self.check,
        }
    }
}
