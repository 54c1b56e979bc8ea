//! Selects the test tier, and gives the tests of every crate the same Cargo features.
//!
//! Every crate has this one as a dev-dependency. Its manifest explains the features.
//!
//! The *fast tier* is the default, and repeats each scenario as few times as still exercises it. The *long
//! tier* runs full rounds and checks time limits. `scripts/test-long` selects it.

use std::{
    env::{self, VarError},
    path::PathBuf,
    sync::LazyLock,
    time::Duration,
};

/// The environment variable that selects the tier. Its values are `fast` and `long`.
const TIER_VARIABLE: &str = "ILMENITE_TEST_TIER";

/// Returns `fast` in the fast tier, and `long` in the long tier.
///
/// # Panics
///
/// Panics on an unknown tier, so that a misspelling cannot silently select the fast tier.
pub fn by_tier<T>(fast: T, long: T) -> T {
    match env::var(TIER_VARIABLE).as_deref() {
        Err(VarError::NotPresent) | Ok("fast") => fast,
        Ok("long") => long,
        other => panic!("{TIER_VARIABLE} must be 'fast' or 'long', but is {other:?}"),
    }
}

/// Returns the number of rounds of a repeated scenario. `ILMENITE_ROUNDS` overrides the number of both tiers.
///
/// # Panics
///
/// Panics if `ILMENITE_ROUNDS` is not a number.
pub fn rounds(fast: u64, long: u64) -> u64 {
    match env::var("ILMENITE_ROUNDS") {
        Err(VarError::NotPresent) => by_tier(fast, long),
        text => text
            .ok()
            .and_then(|text| text.parse().ok())
            .expect("ILMENITE_ROUNDS must be a number"),
    }
}

/// Returns the random seed of a test, and prints it so that a failure can be reproduced.
///
/// The seed is `ILMENITE_TEST_SEED` if that is set, as in a search. Otherwise it is fixed, so that the result depends
/// only on the code.
///
/// # Panics
///
/// Panics if `ILMENITE_TEST_SEED` is not a number.
pub fn seed() -> u64 {
    let seed = match env::var("ILMENITE_TEST_SEED") {
        Err(VarError::NotPresent) => 1,
        text => text
            .ok()
            .and_then(|text| text.parse().ok())
            .expect("ILMENITE_TEST_SEED must be a number"),
    };
    println!("ILMENITE_TEST_SEED={seed}");
    seed
}

/// Returns the directory for the temporary data of tests. The fast tier uses memory if a large enough tmpfs is
/// available, because creating a store, a table or an index syncs files even when commits are not synced.
pub fn data_root() -> PathBuf {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        const MEMORY: &str = "/dev/shm";
        let is_large = rustix::fs::statvfs(MEMORY).is_ok_and(|fs| fs.f_bavail * fs.f_frsize >= 4 << 30);
        match by_tier(is_large, false) {
            true => MEMORY.into(),
            false => env::temp_dir(),
        }
    });
    ROOT.clone()
}

/// Creates a temporary directory in [`data_root`].
///
/// # Panics
///
/// Panics if the directory cannot be created.
pub fn data_directory() -> tempfile::TempDir {
    tempfile::tempdir_in(data_root()).expect("a temporary directory")
}

/// Asserts in the long tier that `operation` took less than `limit`.
///
/// The fast tier does not check the limit, because it must pass on a busy machine.
///
/// # Panics
///
/// Panics in the long tier if `elapsed` has reached `limit`.
#[track_caller]
pub fn assert_time_limit(elapsed: Duration, limit: Duration, operation: &str) {
    if by_tier(false, true) {
        assert!(
            elapsed < limit,
            "{operation} took {elapsed:?}, but the limit is {limit:?}"
        );
    }
}
