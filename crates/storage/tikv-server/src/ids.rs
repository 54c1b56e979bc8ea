//! Allocates cluster IDs that stay unique across restarts.

use std::sync::Arc;

use ilmenite_embedded::EmbeddedStore;
use ilmenite_store::{Error, Result};
use parking_lot::Mutex;

const ROW: &[u8] = b"last_id";
/// The number of extra IDs reserved each time the persisted upper bound is raised.
const STEP: u64 = 1000;

pub(crate) struct ClusterIdAllocator {
    store: Arc<EmbeddedStore>,
    /// The last allocated ID and the persisted upper bound.
    state: Mutex<(u64, u64)>,
}

impl ClusterIdAllocator {
    pub(crate) fn open(store: Arc<EmbeddedStore>) -> Result<Self> {
        let last = match store.server_rows(ROW)?.first() {
            None => 0,
            Some((_, row)) => {
                let bytes: [u8; 8] = row[..].try_into().map_err(|_| Error::Damaged {
                    path: "last_id".into(),
                    detail: format!("expected 8 bytes, found {}", row.len()),
                })?;
                u64::from_be_bytes(bytes)
            }
        };
        Ok(ClusterIdAllocator {
            store,
            state: Mutex::new((last, last)),
        })
    }

    /// Allocates `count` consecutive IDs and returns the last.
    pub(crate) fn next(&self, count: u64) -> Result<u64> {
        let mut state = self.state.lock();
        let last = state.0.checked_add(count).ok_or(Error::TooLarge {
            what: "request for ids",
            size: usize::MAX,
            limit: usize::MAX - 1,
        })?;
        if last > state.1 {
            let bound = last.saturating_add(STEP);
            let row = (ROW.to_vec(), Some(bound.to_be_bytes().to_vec()));
            self.store.put_server_rows(&[row])?;
            state.1 = bound;
        }
        state.0 = last;
        Ok(last)
    }
}
