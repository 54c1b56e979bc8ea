//! Rewrites the partition ids in global index entries, for a copy of a table whose partitions have different
//! ids.

use super::decode::corrupt;
use super::{COMMON_HANDLE_FLAG, MAX_PLAIN_LEN, PARTITION_FLAG, VERSION_FLAG, invert};
use crate::key::INDEX_PREFIX_LEN;
use crate::memcomparable::{i64_bytes, read_i64, skip_one};
use ilmenite_types::Result;

/// Replaces the partition id in a global index entry with the id that `new_id` maps it to. Updates the value,
/// and also the key if the key contains the id.
///
/// `descending` gives the sort direction of each index column. Returns `false` and leaves the entry unchanged
/// if `new_id` returns `None`.
pub fn renumber_partition(
    descending: &[bool],
    key: &mut [u8],
    value: &mut [u8],
    new_id: impl Fn(i64) -> Option<i64>,
) -> Result<bool> {
    let at = in_value(value).ok_or_else(|| corrupt("the global index entry has no partition id"))?;
    if !renumber(&mut value[at..], &new_id)? {
        return Ok(false);
    }
    let mut rest = key.get_mut(INDEX_PREFIX_LEN..).unwrap_or_default();
    for inverted in descending {
        if *inverted {
            invert(rest);
        }
        let len = skip_one(rest)?;
        if *inverted {
            invert(rest);
        }
        rest = &mut rest[len..];
    }
    match rest {
        [PARTITION_FLAG, id @ ..] => renumber(id, &new_id),
        _ => Ok(true),
    }
}

fn renumber(bytes: &mut [u8], new_id: &impl Fn(i64) -> Option<i64>) -> Result<bool> {
    let old = read_i64(bytes).ok_or_else(|| corrupt("truncated partition id"))?;
    let Some(new) = new_id(old) else {
        return Ok(false);
    };
    bytes[..8].copy_from_slice(&i64_bytes(new));
    Ok(true)
}

/// Returns the byte offset of the partition id in an index entry's value.
fn in_value(value: &[u8]) -> Option<usize> {
    if value.len() <= MAX_PLAIN_LEN {
        return None;
    }
    let mut at = 1;
    if value[at] == VERSION_FLAG {
        at += 2;
    }
    if *value.get(at)? == COMMON_HANDLE_FLAG {
        let len = u16::from_be_bytes([*value.get(at + 1)?, *value.get(at + 2)?]);
        at += 3 + usize::from(len);
    }
    (*value.get(at)? == PARTITION_FLAG).then_some(at + 1)
}
