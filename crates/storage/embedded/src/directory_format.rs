//! Checks and upgrades the format version of a data directory.
//!
//! | Format | Addition | Why an older program must refuse it |
//! |---|---|---|
//! | 2 | Staged writes (`staged`) | It would treat uncommitted versions as committed. |
//! | 3 | The shared keyspace, and compaction by the store | It would miss tables, and never compact. |
//! | 4 | Deltas (`delta`) | It would report them as corrupt values. |
//!
//! Opening a directory upgrades it. The upgrade first syncs the new format row, and then changes fjall's
//! compaction settings atomically. If a crash separates the two steps, the next startup repeats both.

use std::path::Path;

use fjall::Keyspace;

use crate::error::map_error;
use crate::meta;
use ilmenite_store::Result;
use ilmenite_store::format::Format;

const CURRENT: u32 = 4;

/// Returns the value of the format row that this program writes.
pub(crate) fn current_row() -> Vec<u8> {
    Format::of_this_program(CURRENT).encode().to_vec()
}

/// Returns whether the format row is missing or has an older format. Returns `NewerFormat` if this program
/// cannot read the directory.
///
/// It must run before any format-dependent data is read. It writes nothing, because the directory may still
/// turn out to be corrupt.
pub(crate) fn is_outdated(path: &Path, meta: &Keyspace) -> Result<bool> {
    let Some(row) = meta.get(meta::FORMAT).map_err(|e| map_error(path, e))? else {
        return Ok(true);
    };
    is_outdated_row(path, &row)
}

/// Does the same as `is_outdated` for the value of the format row.
pub(crate) fn is_outdated_row(path: &Path, row: &[u8]) -> Result<bool> {
    let format = Format::decode(&path.display().to_string(), row)?;
    format.check("the data directory", CURRENT)?;
    Ok(format.version < CURRENT)
}

/// Returns whether a replica must ignore this metadata row of its primary, because the row would lower the
/// format of the replica's own directory.
pub(crate) fn is_downgrade(key: &[u8], value: &[u8]) -> bool {
    key == meta::FORMAT && Format::decode("", value).is_ok_and(|format| format.version < CURRENT)
}
