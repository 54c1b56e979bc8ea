//! Reads a pipelined transaction's own flushed writes.

use std::collections::HashMap;

use ahash::RandomState;
use bytes::Bytes;
use ilmenite_proto::kvrpcpb::{BufferBatchGetRequest, BufferBatchGetResponse};
use ilmenite_store::{Result, Timestamp};

use crate::cluster::Cluster;
use crate::key_error::to_error;

/// The maximum total size of the keys in one request.
const BATCH_BYTES: usize = 128 << 10;

impl Cluster {
    /// Returns the values that the transaction has flushed for `keys`. A deleted key has an empty value.
    pub(super) async fn flushed(
        &self,
        start_ts: Timestamp,
        keys: Vec<Bytes>,
    ) -> Result<HashMap<Bytes, Bytes, RandomState>> {
        let mut found = HashMap::default();
        let mut backoff = self.backoff("reading flushed writes");
        let make = |keys: &[Bytes]| BufferBatchGetRequest {
            keys: keys.to_vec(),
            version: start_ts.0,
            ..BufferBatchGetRequest::default()
        };
        let take = |_, answer: BufferBatchGetResponse| {
            found.extend(answer.pairs.into_iter().map(|pair| (pair.key, pair.value)));
            std::future::ready(match answer.error {
                Some(e) => Err(to_error(*e, start_ts)),
                None => Ok(Vec::new()),
            })
        };
        self.by_keys(keys, BATCH_BYTES, &mut backoff, make, take).await?;
        Ok(found)
    }
}
