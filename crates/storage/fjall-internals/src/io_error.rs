//! Converts I/O errors into store errors.

use std::io::ErrorKind;
use std::path::Path;

use ilmenite_store::Error;

pub fn map_io(path: &Path, error: &std::io::Error) -> Error {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Error::DiskFull(format!("{}: {error}", path.display()))
        }
        ErrorKind::UnexpectedEof | ErrorKind::InvalidData => Error::Damaged {
            path: path.display().to_string(),
            detail: error.to_string(),
        },
        _ => Error::Io(format!("{}: {error}", path.display())),
    }
}
