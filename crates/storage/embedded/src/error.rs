//! Converts fjall errors into store errors.

use std::path::Path;

use ilmenite_fjall_internals::{hidden_api, map_io, sst_files};
use ilmenite_store::Error;

pub(crate) fn closed() -> Error {
    Error::Unavailable("the store is closed".into())
}

pub(crate) fn map_error(path: &Path, error: fjall::Error) -> Error {
    let damaged = |detail: String| Error::Damaged {
        path: path.display().to_string(),
        detail,
    };
    match error {
        fjall::Error::Io(e) => map_io(path, &e),
        fjall::Error::Storage(e) => match hidden_api::io_cause(&e) {
            Some(cause) => map_io(path, cause),
            None => damaged(sst_files::describe(&e)),
        },
        fjall::Error::JournalRecovery(e) => damaged(format!("the journal cannot be replayed: {e:?}")),
        fjall::Error::InvalidVersion(v) => damaged(format!("unknown format version {v:?}")),
        e @ (fjall::Error::Decompress(_)
        | fjall::Error::InvalidTrailer
        | fjall::Error::InvalidTag(_)
        | fjall::Error::Unrecoverable) => damaged(format!("{e:?}")),
        fjall::Error::Poisoned => closed_for_writes(path),
        fjall::Error::Locked => Error::Locked {
            path: path.display().to_string(),
        },
        fjall::Error::KeyspaceDeleted => Error::Bug("write to a dropped keyspace".into()),
        e => Error::Io(format!("{}: {e:?}", path.display())),
    }
}

/// Returns the error for a write that is rejected because an earlier write failed. See `write_failure`.
pub(crate) fn closed_for_writes(path: &Path) -> Error {
    Error::Unavailable(format!(
        "{}: the store is read-only because an earlier write failed; it is reopened automatically when the \
         disk accepts writes again",
        path.display()
    ))
}
