//! Entries of an index over all partitions, for a copy of the table whose partitions have other ids.

use super::decode::corrupt;
use super::{COMMON_HANDLE_FLAG, MAX_PLAIN_LEN, PARTITION_FLAG, VERSION_FLAG, invert};
use crate::key::INDEX_PREFIX_LEN;
use crate::memcomparable::{i64_bytes, read_i64, skip_one};
use ilmenite_types::Result;

/// Has an entry say that its row is in the partition that `new_id` gives for the one it names: in its value, and, where the index has
/// it there, too, in its key. `descending`: of each column of the index. `false`: `new_id` gives none, and nothing is changed.
pub fn renumber_partition(
    descending: &[bool],
    key: &mut [u8],
    value: &mut [u8],
    new_id: impl Fn(i64) -> Option<i64>,
) -> Result<bool> {
    let at = in_value(value).ok_or_else(|| corrupt("without its partition"))?;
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
    let old = read_i64(bytes).ok_or_else(|| corrupt("a partition id cut short"))?;
    let Some(new) = new_id(old) else {
        return Ok(false);
    };
    bytes[..8].copy_from_slice(&i64_bytes(new));
    Ok(true)
}

/// Where an entry's value has the partition's id.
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
