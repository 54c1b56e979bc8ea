//! Separates values from the buffers that they were decoded from.

use std::convert::Infallible;

use bytes::Bytes;
use ilmenite_types::Datum;

/// Copies strings and JSON documents into their own allocations, so that they do not keep a large shared buffer
/// alive.
pub fn detach(values: &mut [Datum]) {
    for value in values {
        if matches!(value, Datum::Bytes(_) | Datum::Json(_)) {
            *value = detached(value);
        }
    }
}

/// Returns a copy of `value` that shares no buffer with it.
pub(crate) fn detached(value: &Datum) -> Datum {
    match value {
        Datum::Bytes(bytes) => Datum::Bytes(Bytes::copy_from_slice(bytes)),
        Datum::Json(json) => {
            let Ok(copy) = json
                .clone()
                .try_keep(|bytes| Ok::<_, Infallible>(Bytes::copy_from_slice(&bytes)));
            Datum::Json(copy)
        }
        other => other.clone(),
    }
}
