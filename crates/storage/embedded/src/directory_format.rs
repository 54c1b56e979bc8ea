//! Checks and upgrades the format version of a data directory.
//!
//! | Format | Addition | Why an older program must refuse it |
//! |---|---|---|
//! | 2 | Staged writes (`staged`) | It would treat uncommitted versions as committed. |
//! | 3 | The shared keyspace, and compaction by the store | It would miss tables, and never compact. |
//! | 4 | Deltas (`delta`) | It would report them as corrupt values. |
//! | 6 and later | The number is the cluster version. | It lacks the features of that version. |
//!
//! Opening a directory upgrades it to the oldest cluster version. The upgrade first syncs the new format row, and
//! then changes fjall's compaction settings atomically. If a crash separates the two steps, the next startup repeats
//! both. Only `raise` goes further, and it reaches the replicas through the log.

use std::path::Path;

use fjall::Keyspace;

use crate::commit::write::{PlainWrite, WriteRequest};
use crate::core::Core;
use crate::error::map_error;
use crate::{commit, meta};
use ilmenite_store::Result;
use ilmenite_store::cluster_version::{self, OLDEST};
use ilmenite_store::format::Format;

/// Returns the value of the format row of a new or upgraded directory.
pub(crate) fn initial_row() -> Vec<u8> {
    Format::of_this_program(OLDEST.number).encode().to_vec()
}

/// Returns the version in a format row, or `NewerFormat` if this program cannot read such a directory.
pub(crate) fn version_in(path: &Path, row: &[u8]) -> Result<u32> {
    let format = Format::decode(&path.display().to_string(), row)?;
    format.check("the data directory", cluster_version::newest())?;
    Ok(format.version)
}

/// Applies `version_in` to the directory's format row. Returns 0 if there is none.
pub(crate) fn version(path: &Path, meta: &Keyspace) -> Result<u32> {
    let row = meta.get(meta::FORMAT).map_err(|e| map_error(path, e))?;
    row.map_or(Ok(0), |row| version_in(path, &row))
}

/// Returns whether opening the directory must upgrade it, or `NewerFormat` if this program cannot read it.
///
/// It must run before any format-dependent data is read. It writes nothing, because the directory may still
/// turn out to be corrupt.
pub(crate) fn is_outdated(path: &Path, meta: &Keyspace) -> Result<bool> {
    Ok(version(path, meta)? < OLDEST.number)
}

/// Implements `Store::raise_cluster_version`.
pub(crate) async fn raise(core: &Core, to: u32) -> Result<()> {
    let row = Format::of_this_program(to).encode();
    if version_in(&core.path, &row)? <= version(&core.path, &core.keyspaces.meta)? {
        return Ok(());
    }
    let write = PlainWrite {
        keyspace: core.keyspaces.meta.clone(),
        key: meta::FORMAT.to_vec(),
        value: Some(row.to_vec()),
    };
    commit::submit(core, WriteRequest::of_rows(vec![write], true, Box::new(|_| ()))).await?;
    Ok(())
}

/// Returns whether a replica must ignore this format row of its primary, because the row would lower the format of
/// the replica's own directory. Returns `NewerFormat` if this program cannot follow the primary any further.
pub(crate) fn is_downgrade(core: &Core, row: &[u8]) -> Result<bool> {
    let format = Format::decode("the archived log", row)?;
    format.check("the archived log", cluster_version::newest())?;
    Ok(format.version < version(&core.path, &core.keyspaces.meta)?)
}
