//! Tests for the whole crate, and their shared helpers. The tests that run whole sorts, with injected faults
//! and on S3, are in `ilmenite_sort`.

mod mock;
mod responses;
mod s3_parameters;
mod servers;
mod stalls;
mod storage;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use crate::*;

fn token() -> CancellationToken {
    CancellationToken::new()
}
