//! Allocates sequence values. Nodes reserve batches of unique ordinals, and the sequence's definition maps
//! each ordinal to a value.

use crate::auto_id::Counter;
use crate::error::{Error, Result};
use crate::{Catalog, MetaReader, SequenceInfo, TableId};

/// The maximum number of attempts for one request. An attempt is repeated if the sequence was altered
/// concurrently.
const MAX_ATTEMPTS: u32 = 16;

impl Catalog {
    fn sequence(&self, id: TableId) -> Result<SequenceInfo> {
        let view = self.view();
        let sequence = view.table_by_id(id).and_then(|table| table.sequence.as_deref());
        sequence
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("sequence {id}")))
    }

    /// Returns the sequence's next value, or `None` if the sequence is exhausted. Fails with `NotFound` or a
    /// store error.
    pub async fn next_value(&self, id: TableId) -> Result<Option<i64>> {
        for _ in 0..MAX_ATTEMPTS {
            let sequence = self.sequence(id)?;
            let numbers = self.auto_id(id, Counter::Sequence(sequence.counter));
            match numbers.alloc(1, 1, 1).await {
                Ok(number) => return Ok(Some(sequence.value(number))),
                Err(Error::Exhausted) => return Ok(None),
                // The sequence was altered concurrently and has a new counter, so retry.
                Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::NotFound(format!("sequence {id}")))
    }

    /// Returns the number of values that all nodes have reserved, including cached values that are still
    /// unused.
    pub async fn values_taken(&self, sequence: &SequenceInfo) -> Result<u64> {
        let ts = self.store().timestamp().await?;
        let reader = MetaReader::at(self.store(), ts);
        reader.sequence_taken(sequence.counter).await
    }

    /// Advances the sequence so that later values come after `value`, as SETVAL does. Returns `false` and
    /// changes nothing if the sequence is already past `value`. Other nodes keep using the batches that they
    /// have cached.
    /// Unless the value `is_used`, it becomes the next one.
    pub async fn set_value(&self, id: TableId, value: i64, is_used: bool) -> Result<bool> {
        for _ in 0..MAX_ATTEMPTS {
            let sequence = self.sequence(id)?;
            let counter = Counter::Sequence(sequence.counter);
            let last = self.next_of(id, counter).await? - 1;
            let used = if is_used {
                value
            } else {
                value.saturating_sub(sequence.increment.signum())
            };
            let Some(number) = sequence.number_at(used, last) else {
                return Ok(false);
            };
            match self.auto_id(id, counter).rebase(number).await {
                Ok(()) => return Ok(true),
                Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::NotFound(format!("sequence {id}")))
    }
}
