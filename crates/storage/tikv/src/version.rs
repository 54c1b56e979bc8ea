//! Determines from the stores' versions whether ingests are safe and whether shared locks are available.

use ilmenite_proto::metapb::Store;
use ilmenite_store::{Error, Result};

use crate::store_connections::is_row_store;

/// The first safe TiKV version. Earlier releases can be left with inconsistent MVCC state when an ingest
/// races with foreground writes.
const FIRST_SAFE: [u64; 3] = [8, 5, 8];

/// Returns `Invalid` if an ingest could corrupt one of the stores.
pub(crate) fn check_ingests_are_safe(stores: &[Store]) -> Result<()> {
    match stores
        .iter()
        .find(|store| is_row_store(store) && is_too_old(&store.version))
    {
        Some(Store { address, version, .. }) => Err(Error::Invalid(format!(
            "index builds, table rewrites, imports and restores need TiKV 8.5.8 or later, because they can corrupt \
             data on older versions; upgrade the store {address}, which runs {version}"
        ))),
        None => Ok(()),
    }
}

/// Returns whether all stores have shared locks. The releases of `ilmenite store` that lack them also report
/// version 8.5.8, but no source revision.
pub(crate) fn has_shared_locks(stores: &[Store]) -> bool {
    let mut stores = stores.iter().filter(|store| is_row_store(store)).peekable();
    stores.peek().is_some() && stores.all(|store| !is_too_old(&store.version) && !store.git_hash.is_empty())
}

/// Returns whether `version` is older than `FIRST_SAFE`. A version that cannot be parsed counts as too old.
fn is_too_old(version: &str) -> bool {
    let parts = version.trim_start_matches('v').split(['.', '-', '+']);
    let numbers: Vec<u64> = parts.map_while(|part| part.parse().ok()).collect();
    numbers[..] < FIRST_SAFE[..]
}

#[cfg(test)]
#[test]
fn versions_are_compared_as_numbers() {
    for old in ["8.5.7", "v8.5.0", "7.5.10", "8.1.12-hotfix", "8.5", ""] {
        assert!(is_too_old(old), "{old}");
    }
    for safe in ["8.5.8", "v8.5.10", "8.10.0", "9.0.0-beta.1"] {
        assert!(!is_too_old(safe), "{safe}");
    }
}

#[cfg(test)]
#[test]
fn shared_locks_need_support_from_every_store() {
    let store = |version: &str, git_hash: &str| Store {
        version: version.into(),
        git_hash: git_hash.into(),
        ..Store::default()
    };
    assert!(has_shared_locks(&[store("8.5.8", "a1fdd6a")]));
    assert!(!has_shared_locks(&[
        store("8.5.8", "a1fdd6a"),
        store("8.5.5", "b54fd2b")
    ]));
    assert!(!has_shared_locks(&[store("8.5.8", "")]));
    assert!(!has_shared_locks(&[]));
}
