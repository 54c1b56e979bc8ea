//! Tests for the whole crate, and their shared helpers. The tests of retries and of S3 run whole sorts, so
//! they are in `ilmenite_sort`.

mod storage;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use crate::*;

fn token() -> CancellationToken {
    CancellationToken::new()
}
