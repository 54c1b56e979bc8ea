//! Defines the keys of the task framework's rows. All numbers are big-endian, and values are JSON unless
//! stated otherwise.
//!
//! | Key after `i/task/` | Value |
//! |---|---|
//! | `id` | The last allocated task id (8 bytes) |
//! | `key/<key>` | The id of the task with that key (8 bytes) |
//! | `t/<id>` | The `Task`, without its parameters |
//! | `m/<id>` | The task's parameters |
//! | `p/<id>` | The cursor for the next page of the plan |
//! | `g/<id>` | The gate, which exists while subtasks may be claimed |
//! | `s/<id><step u16><ordinal u32>` | The `Subtask`, without its output |
//! | `o/<id><step u16><ordinal u32>` | The subtask's output |
//! | `q/<id><queue u8><sequence u64>` | A `QueueEntry` |
//! | `n/<id><node id>` | The node's `Ledger` |
//! | `x/<id>` | The first remaining key of a deleted task (raw bytes) |

use std::ops::Range;

use bytes::Bytes;
use ilmenite_store::KeyRange;

use crate::TaskId;
use crate::error::{Error, Result};
use crate::schedule::Queue;

pub(crate) const LAST_ID: &[u8] = b"i/task/id";
const KEY: &[u8] = b"i/task/key/";
pub(crate) const TASK: &[u8] = b"i/task/t/";
pub(crate) const META: &[u8] = b"i/task/m/";
pub(crate) const CURSOR: &[u8] = b"i/task/p/";
pub(crate) const GATE: &[u8] = b"i/task/g/";
pub(crate) const SUBTASK: &[u8] = b"i/task/s/";
pub(crate) const OUTPUT: &[u8] = b"i/task/o/";
pub(crate) const QUEUE: &[u8] = b"i/task/q/";
pub(crate) const LEDGER: &[u8] = b"i/task/n/";
pub(crate) const PURGE: &[u8] = b"i/task/x/";

pub(crate) fn by_key(key: &str) -> Bytes {
    [KEY, key.as_bytes()].concat().into()
}

pub(crate) fn task_key(prefix: &[u8], id: TaskId) -> Bytes {
    [prefix, &id.to_be_bytes()].concat().into()
}

/// Returns the range of the task's rows under `prefix`.
pub(crate) fn task_range(prefix: &[u8], id: TaskId) -> KeyRange {
    KeyRange::prefix(&task_key(prefix, id))
}

pub(crate) fn subtask_key(prefix: &[u8], id: TaskId, (step, ordinal): (usize, u32)) -> Bytes {
    let (step, ordinal) = ((step as u16).to_be_bytes(), ordinal.to_be_bytes());
    [prefix, &id.to_be_bytes(), &step, &ordinal].concat().into()
}

pub(crate) fn subtask_range(prefix: &[u8], id: TaskId, step: usize, ordinals: &Range<u32>) -> KeyRange {
    let key = |ordinal| subtask_key(prefix, id, (step, ordinal));
    KeyRange::new(key(ordinals.start), key(ordinals.end))
}

pub(crate) fn queue_entry(id: TaskId, queue: Queue, sequence: u64) -> Bytes {
    [QUEUE, &id.to_be_bytes(), &[queue as u8], &sequence.to_be_bytes()]
        .concat()
        .into()
}

pub(crate) fn ledger(id: TaskId, node: &str) -> Bytes {
    [LEDGER, &id.to_be_bytes(), node.as_bytes()].concat().into()
}

/// Decodes the task id or sequence number in the last 8 bytes of a key or value.
pub(crate) fn last_number(raw: &[u8]) -> Result<u64> {
    let bytes = raw.last_chunk().copied();
    let bytes = bytes.ok_or_else(|| Error::Damaged(format!("invalid number in {}", raw.escape_ascii())))?;
    Ok(u64::from_be_bytes(bytes))
}
