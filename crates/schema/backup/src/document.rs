//! Encodes and reads the JSON objects at a backup destination.
//!
//! An object is one line `ilmenite backup FORMAT CHECKSUM`, followed by JSON. The checksum is the hexadecimal
//! xxh3_64 of everything after that line.

use bytes::Bytes;
use ilmenite_objstore::{Error as StorageError, ObjectStorage, StorageErrorKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Result};

pub(crate) const BEGIN: &str = "ilmenite backup ";
/// The size limit of an object. It is large enough for the definitions and runs of any realistic number of
/// tables.
const MAX_BYTES: u64 = 1 << 30;

pub(crate) fn encode(value: &impl Serialize, format: u32) -> Result<Bytes> {
    let json = serde_json::to_vec(value)
        .map_err(|e| Error::Bug(format!("cannot encode the backup manifest: {e}")))?;
    let mut out = format!("{BEGIN}{format} {:016x}\n", xxh3_64(&json)).into_bytes();
    out.extend_from_slice(&json);
    Ok(out.into())
}

/// Decodes the object at `path`, whose format must not be newer than `known`.
pub(crate) fn decode<T: DeserializeOwned>(data: &[u8], path: &str, known: u32) -> Result<T> {
    let damaged = |what: &str| Error::Damaged(format!("'{path}': {what}"));
    let end = data.iter().position(|byte| *byte == b'\n');
    let (head, json) = data.split_at(end.ok_or_else(|| damaged("the header line is missing"))?);
    let json = &json[1..];
    let head = std::str::from_utf8(head)
        .ok()
        .and_then(|head| head.strip_prefix(BEGIN));
    let (format, checksum) = head
        .and_then(|head| head.split_once(' '))
        .ok_or_else(|| damaged("the file is not a backup manifest, or is encrypted"))?;
    let found: u32 = format.parse().map_err(|_| damaged("invalid format version"))?;
    if found == 0 {
        return Err(damaged("invalid format version"));
    }
    if found > known {
        return Err(Error::Newer { found, known });
    }
    if checksum != format!("{:016x}", xxh3_64(json)) {
        return Err(damaged("checksum mismatch"));
    }
    serde_json::from_slice(json).map_err(|e| damaged(&e.to_string()))
}

/// Reads and decodes an object. Returns `None` if it does not exist.
pub(crate) async fn read<T: DeserializeOwned>(
    storage: &ObjectStorage,
    path: &str,
    known: u32,
    cancel: &CancellationToken,
) -> Result<Option<T>> {
    match storage
        .get_tail(path, MAX_BYTES, |data, _| Ok(data), cancel)
        .await
    {
        Err(error) if is_missing(&error) => Ok(None),
        data => decode(&data?, path, known).map(Some),
    }
}

pub(crate) fn is_missing(error: &StorageError) -> bool {
    matches!(
        error,
        StorageError::Storage {
            kind: StorageErrorKind::NotFound,
            ..
        }
    )
}
