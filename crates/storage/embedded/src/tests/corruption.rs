//! Tests that a corrupt SST affects only its own table or index, and of the upgrade that makes this so.

use std::path::{Path, PathBuf};

use super::*;
use crate::compaction::STALL_RUNS;
use crate::meta;
use ilmenite_fjall_internals::{hidden_api, keyspace_list, layout, sst_files};
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_storage_testing::fjall_control;
use ilmenite_store::Result;

async fn try_write(s: &EmbeddedStore, keys: &[&str]) -> Result<Timestamp> {
    let request = CommitRequest {
        start_ts: s.begin_timestamp().await?,
        mutations: keys
            .iter()
            .map(|key| mutation(key, Some("v"), Check::None))
            .collect(),
        ..CommitRequest::default()
    };
    s.commit(request).await
}

fn tree_of(s: &EmbeddedStore, prefix: &str) -> fjall::Keyspace {
    s.core.keyspaces.lookup(prefix.as_bytes()).unwrap().inner.clone()
}

/// Writes the partitions `pA` and `pB` to SSTs, and flips a bit of the row `pA5`. Returns the corrupt file.
async fn corrupt_store(dir: &tempfile::TempDir, options: EmbeddedOptions) -> PathBuf {
    let (s, value) = (open_with(dir, options), noise(16 << 10));
    let marked = format!("the marked row{value}");
    for prefix in ["pA", "pB"] {
        for row in 1..9 {
            let value = if (prefix, row) == ("pA", 5) {
                &marked
            } else {
                &value
            };
            write(&s, &[(&format!("{prefix}{row}"), Some(value))]).await;
        }
    }
    let tree = tree_of(&s, "pA");
    fjall_control::flush_and_wait(&tree);
    assert_eq!(sst_files::find_corrupt(&tree, || false), [] as [PathBuf; 0]);
    let file = files_in(&tree.path().join(layout::SSTS)).pop().unwrap();
    drop((tree, s));
    let mut bytes = std::fs::read(&file).unwrap();
    let at = bytes.windows(14).position(|text| text == b"the marked row");
    bytes[at.unwrap()] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    file
}

fn open_named(dir: &tempfile::TempDir, options: EmbeddedOptions) -> EmbeddedStore {
    let s = open_with(dir, options);
    s.name_partitions_with(Box::new(|prefix| format!("table {}", prefix.escape_ascii())));
    s
}

fn names(error: &Error, file: &Path) -> bool {
    matches!(error, Error::Damaged { path, detail } if Path::new(path) == file && detail.contains("table pA"))
}

/// Writes overlapping SSTs to a partition until a failed compaction stalls its keyspace.
async fn write_until_stalled(s: &EmbeddedStore, prefix: &str) {
    let tree = tree_of(s, prefix);
    while hidden_api::level0_runs(&tree) < STALL_RUNS {
        try_write(s, &[&format!("{prefix}0"), &format!("{prefix}9")])
            .await
            .unwrap();
        fjall_control::flush_active(&tree);
    }
    wait_until("a compaction has failed", || {
        s.core.keyspaces.compactions.stall(&tree).is_some()
    });
}

#[tokio::test]
async fn corrupt_file_is_named_and_affects_only_its_table_until_that_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let file = corrupt_store(&dir, test_options()).await;
    let mut s = open_named(&dir, test_options());
    let error = get_now(&s, "pA5").await.unwrap_err();
    assert!(names(&error, &file), "{error}");
    for _restart in 0..2 {
        write_until_stalled(&s, "pA").await;
        let (keyspaces, tree) = (&s.core.keyspaces, tree_of(&s, "pA"));
        wait_until("the file is found", || {
            names(&keyspaces.check_writable(&tree, b"pA").unwrap_err(), &file)
        });
        assert!(names(&try_write(&s, &["pA0"]).await.unwrap_err(), &file));
        assert!(get_now(&s, "pA1").await.unwrap().is_some());
        try_write(&s, &["other", "pB0", "pC0"]).await.unwrap();
        s.run_gc().unwrap();
        drop(tree);
        drop(s);
        s = open_named(&dir, test_options());
    }
    s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
    try_write(&s, &["pA5"]).await.unwrap();
    assert_eq!(get_now(&s, "pA5").await.unwrap(), Some(b("v")));
    wait_until("the file is deleted", || !file.exists());
}

#[tokio::test]
async fn intact_tables_leave_a_corrupt_shared_keyspace_when_it_stalls() {
    let (dir, options) = (tempfile::tempdir().unwrap(), sharing_options(0, 1 << 20));
    let file = corrupt_store(&dir, options.clone()).await;
    let s = open_named(&dir, options);
    write_until_stalled(&s, "pB").await;
    try_write(&s, &["pB0", "pC0"]).await.unwrap();
    for key in ["pB0", "pB5", "pC0"] {
        assert!(get_now(&s, key).await.unwrap().is_some(), "{key}");
    }
    crate::damage::search::run(&s.core.keyspaces, &s.core.shutdown);
    let slot = s.core.keyspaces.lookup(b"pA").unwrap();
    wait_until("the file is found", || names(&slot.damaged("test"), &file));
    assert!(names(&try_write(&s, &["pA0"]).await.unwrap_err(), &file));
    s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
    try_write(&s, &["pA5"]).await.unwrap();
}

#[tokio::test]
async fn older_directory_is_upgraded_although_its_next_compaction_would_fail() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    corrupt_store(&dir, test_options()).await;
    write_until_stalled(&open_with(&dir, test_options()), "pA").await;
    // The last round is a crash between the two steps of the upgrade.
    for format in ["1", "2 0.1.0", "3 0.1.0", "4 0.2.0"] {
        let s = open_with(&dir, test_options());
        s.core.keyspaces.meta.insert(meta::FORMAT, format).unwrap();
        drop(s);
        fjall_control::enable_worker_merges(&path);
        assert!(keyspace_list::has_worker_merges(&path).unwrap());

        let s = open_with(&dir, test_options());
        write_until_stalled(&s, "pA").await;
        try_write(&s, &["pB0"]).await.unwrap();
        assert!(get_now(&s, "pB5").await.unwrap().is_some());
        let row = s.core.keyspaces.meta.get(meta::FORMAT).unwrap().unwrap();
        assert!(row.starts_with(b"6 "), "{row:?}");
        drop(s);
        assert!(!keyspace_list::has_worker_merges(&path).unwrap());
    }
}

#[tokio::test]
async fn store_that_cannot_open_an_sst_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = corrupt_store(&dir, test_options()).await;
    let mut bytes = std::fs::read(&file).unwrap();
    // This is the name of a property in the metadata block, which fjall reads at startup.
    let at = bytes.windows(13).position(|text| text == b"checksum_type");
    bytes[at.unwrap()] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let error = EmbeddedStore::open(dir.path().join("db"), test_options())
        .err()
        .unwrap();
    assert!(
        matches!(&error, Error::Damaged { path, .. } if Path::new(path) == file),
        "{error}"
    );
}

#[tokio::test]
async fn store_compacts_an_intact_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    for _ in 0..8 {
        try_write(&s, &["pA0", "pA9"]).await.unwrap();
        fjall_control::flush_active(&tree_of(&s, "pA"));
    }
    wait_until("level 0 is merged", || {
        hidden_api::level0_runs(&tree_of(&s, "pA")) < 4
    });
}
