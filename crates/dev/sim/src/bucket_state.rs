//! The state of the simulated object store, which is one bucket shared by all nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_objstore::{BackendError, BackendResult, StorageErrorKind};

/// The path prefix of objects in a node's local scratch directory. The only `BucketFault` that affects these
/// objects is a full disk.
pub const SCRATCH: &str = "scratch:";

/// A temporary fault that affects the whole object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BucketFault {
    #[default]
    None,
    /// All requests fail with status 503.
    Down,
    /// Writes are denied.
    ReadOnly,
    /// Deletes are denied.
    NoDelete,
    /// The bucket does not exist. It reappears with its contents when the fault ends.
    BucketGone,
    /// Writes fail because the storage is full.
    Full,
    /// New objects are missing from listings.
    ListingLag,
}

#[derive(Debug, Default)]
pub struct BucketState {
    pub objects: BTreeMap<String, Object>,
    pub trouble: BucketFault,
    /// The number of requests received so far.
    pub requests: u64,
}

#[derive(Debug)]
pub struct Object {
    pub data: Bytes,
    /// Whether the object was written during a listing lag. It is missing from listings until the lag ends.
    pub hidden: bool,
}

impl BucketState {
    pub fn set_fault(&mut self, trouble: BucketFault) {
        self.trouble = trouble;
        if trouble != BucketFault::ListingLag {
            for object in self.objects.values_mut() {
                object.hidden = false;
            }
        }
    }

    pub fn put(&mut self, path: &str, data: Bytes) {
        let hidden = self.trouble == BucketFault::ListingLag && !path.starts_with(SCRATCH);
        self.objects.insert(path.to_owned(), Object { data, hidden });
    }

    pub fn get(&self, path: &str) -> BackendResult<&Bytes> {
        let missing = || BackendError::new(StorageErrorKind::NotFound, format!("404 NoSuchKey: {path}"));
        Ok(&self.objects.get(path).ok_or_else(missing)?.data)
    }
}
