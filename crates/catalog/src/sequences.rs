//! Values of sequences: numbers that nobody else gets, as the sequence makes values of them. Nodes take several at once.

use crate::auto_id::Counter;
use crate::error::{Error, Result};
use crate::{Catalog, MetaReader, SequenceInfo, TableId};

/// Times a request starts anew because the sequence was altered.
const MAX_ATTEMPTS: u32 = 16;

impl Catalog {
    fn sequence(&self, id: TableId) -> Result<SequenceInfo> {
        let view = self.view();
        let sequence = view.table_by_id(id).and_then(|table| table.sequence.as_deref());
        sequence
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("sequence {id}")))
    }

    /// The next value; `None`: it has run out. Errors: `NotFound`, the store's.
    pub async fn next_value(&self, id: TableId) -> Result<Option<i64>> {
        for _ in 0..MAX_ATTEMPTS {
            let sequence = self.sequence(id)?;
            let numbers = self.auto_id(id, Counter::Sequence(sequence.counter));
            match numbers.alloc(1, 1, 1).await {
                Ok(number) => return Ok(Some(sequence.value(number))),
                Err(Error::Exhausted) => return Ok(None),
                // Altered meanwhile: it has another counter.
                Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::NotFound(format!("sequence {id}")))
    }

    /// How many values all nodes together have taken, given out or not.
    pub async fn values_taken(&self, sequence: &SequenceInfo) -> Result<u64> {
        let ts = self.store().timestamp().await?;
        let reader = MetaReader::at(self.store(), ts);
        reader.sequence_taken(sequence.counter).await
    }

    /// Values that follow are behind this one; `false`: they are so already, and nothing changes. What other nodes have taken they go
    /// on to give.
    pub async fn set_value(&self, id: TableId, value: i64) -> Result<bool> {
        for _ in 0..MAX_ATTEMPTS {
            let sequence = self.sequence(id)?;
            let counter = Counter::Sequence(sequence.counter);
            let last = self.next_of(id, counter).await? - 1;
            let Some(number) = sequence.number_at(value, last) else {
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
