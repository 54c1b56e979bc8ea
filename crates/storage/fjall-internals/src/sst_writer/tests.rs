//! Compares the writer with fjall's own ingestion, and tests its ordering with other writes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use fjall::config::{BlockSizePolicy, FilterPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, Readable};
use lsm_tree::CompressionType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, DataBlock};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{BLOCK_BYTES, SstWriter};
use crate::merges;
use crate::sst_files::find_corrupt;
use ilmenite_storage_testing::fjall_control::{compact, open_with_workers};

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

fn create(db: &Database, name: &str) -> Keyspace {
    let options = KeyspaceCreateOptions::default()
        .filter_policy(FilterPolicy::disabled())
        .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES));
    db.keyspace(name, || options).unwrap()
}

/// Generates keys that share prefixes of all lengths, with sizes on both sides of each LEB128 boundary.
fn random_entries(rng: &mut StdRng) -> Entries {
    let count = [1, 16, 17, 2000][rng.random_range(0..4)];
    let shared = [0, 7, 8, 127, 128, 300][rng.random_range(0..6)];
    let entry = |_| {
        let mut key = vec![7; shared];
        key.extend((0..rng.random_range(1..20)).map(|_| [0, 1, 0xff][rng.random_range(0..3)]));
        let value_len = match rng.random_range(0..200) {
            0 => [16_383, 16_384, 70_000][rng.random_range(0..3)],
            _ => [0, 1, 9, 127, 128][rng.random_range(0..5)],
        };
        (key, vec![rng.random(); value_len])
    };
    (0..count).map(entry).collect()
}

fn write<'k>(keyspace: &'k Keyspace, sst_bytes: u64, entries: &Entries) -> SstWriter<'k> {
    let mut ssts = SstWriter {
        sst_bytes,
        ..SstWriter::new(keyspace)
    };
    for (nth, (key, value)) in entries.iter().enumerate() {
        match value.split_first().filter(|_| nth % 2 == 0) {
            Some((kind, rest)) => ssts.add(key, Some(*kind), rest).unwrap(),
            None => ssts.add(key, None, value).unwrap(),
        }
    }
    ssts
}

fn contents(keyspace: &Keyspace) -> Entries {
    let pairs = keyspace.iter().map(|guard| guard.into_inner().unwrap());
    pairs.map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

/// Returns the sections of the keyspace's only SST, and its properties except for the creation time.
fn parts_of_sst(keyspace: &Keyspace) -> Vec<(String, Vec<u8>)> {
    let version = keyspace.tree.current_version();
    assert_eq!(version.table_count(), 1);
    let path = &*version.iter_tables().next().unwrap().path;
    let (file, mut parts) = (fs::read(path).unwrap(), Vec::new());
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    for section in sfa::Reader::new(path).unwrap().toc().iter() {
        let mut bytes = &file[section.pos() as usize..][..section.len() as usize];
        if section.name() != b"meta" {
            parts.push((text(section.name()), bytes.to_vec()));
            continue;
        }
        let block = DataBlock::new(Block::from_reader(&mut bytes, CompressionType::None).unwrap());
        let entries = block.iter().map(|item| item.materialize(block.as_slice()));
        let kept = entries.filter(|entry| &*entry.key.user_key != b"created_at");
        parts.extend(kept.map(|entry| (text(&entry.key.user_key), entry.value.to_vec())));
    }
    parts
}

#[test]
fn sst_has_the_same_bytes_as_one_that_fjall_writes() {
    let dir = ilmenite_testkit::data_directory();
    let db = open_with_workers(dir.path(), 1);
    let mut rng = StdRng::seed_from_u64(ilmenite_testkit::seed());
    for round in 0..ilmenite_testkit::rounds(20, 200) {
        let entries = random_entries(&mut rng);
        let [ours, fjalls] = ["ours", "fjalls"].map(|name| create(&db, &format!("{name}{round}")));
        let ssts = write(&ours, u64::MAX, &entries);
        ssts.finish(&db).unwrap().attach().unwrap();
        let mut ingestion = fjalls.start_ingestion().unwrap();
        for (key, value) in &entries {
            ingestion.write(key, value).unwrap();
        }
        ingestion.finish().unwrap();

        let (actual, expected) = (parts_of_sst(&ours), parts_of_sst(&fjalls));
        assert_eq!(actual.len(), expected.len());
        for (actual, expected) in actual.iter().zip(&expected) {
            assert!(actual == expected, "{} differs in round {round}", expected.0);
        }
        assert!(find_corrupt(&ours, || false).is_empty());
    }
}

#[test]
fn several_ssts_become_visible_together_and_survive_a_restart() {
    let dir = ilmenite_testkit::data_directory();
    let entry = |n: u32| (n.to_be_bytes().to_vec(), vec![n as u8; 100]);
    let entries: Entries = (0..1000).map(entry).collect();
    {
        let db = open_with_workers(dir.path(), 1);
        let keyspace = create(&db, "a");
        SstWriter::new(&keyspace).finish(&db).unwrap().attach().unwrap();
        let ssts = write(&keyspace, 20_000, &entries).finish(&db).unwrap();
        // This write moves the snapshot past the sequence number of the SSTs.
        create(&db, "b").insert("k", "v").unwrap();
        let before = db.snapshot();
        assert!(contents(&keyspace).is_empty());
        ssts.attach().unwrap();
        assert_eq!(before.iter(&keyspace).count(), 0);
        assert!(keyspace.tree.table_count() > 3);
        assert!(contents(&keyspace) == entries);
    }
    let db = open_with_workers(dir.path(), 1);
    let keyspace = create(&db, "a");
    assert!(contents(&keyspace) == entries);
    compact(&keyspace);
    assert!(contents(&keyspace) == entries);
}

fn check_before_and_after_restart(dir: &Path, db: Database, expected: &Entries) {
    assert_eq!(&contents(&create(&db, "a")), expected);
    drop(db);
    assert_eq!(&contents(&create(&open_with_workers(dir, 1), "a")), expected);
}

#[test]
fn entries_replace_earlier_writes_and_are_replaced_by_later_ones() {
    let entries = |pairs: &[(&str, &str)]| -> Entries {
        let owned = |&(key, value): &(&str, &str)| (key.into(), value.into());
        pairs.iter().map(owned).collect()
    };
    let dir = ilmenite_testkit::data_directory();
    let db = open_with_workers(dir.path(), 1);
    let keyspace = create(&db, "a");
    let ssts = write(
        &keyspace,
        1,
        &entries(&[("a", "new"), ("b", "new"), ("c", "new")]),
    );
    keyspace.insert("a", "earlier").unwrap();
    keyspace.remove("b").unwrap();
    keyspace.insert("d", "earlier").unwrap();
    let ssts = ssts.finish(&db).unwrap();
    keyspace.insert("e", "between").unwrap();
    ssts.attach().unwrap();
    keyspace.insert("c", "later").unwrap();
    drop(keyspace);
    let expected = [
        ("a", "new"),
        ("b", "new"),
        ("c", "later"),
        ("d", "earlier"),
        ("e", "between"),
    ];
    check_before_and_after_restart(dir.path(), db, &entries(&expected));
}

/// Recovery skips the journal's writes up to the sequence number of the last ingest. Each round therefore
/// ends with an ingest, and no later flush can hide a write that the ingest left in a memtable.
#[test]
fn writes_that_race_with_an_ingest_survive_a_restart() {
    for _ in 0..ilmenite_testkit::rounds(10, 200) {
        let dir = ilmenite_testkit::data_directory();
        let db = open_with_workers(dir.path(), 1);
        let keyspace = create(&db, "a");
        let (written, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
        let mut expected = Entries::from([(b"ingested".to_vec(), Vec::new())]);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) && written.load(Ordering::Relaxed) < 20_000 {
                    let number = written.fetch_add(1, Ordering::Relaxed);
                    keyspace.insert(number.to_be_bytes(), "").unwrap();
                }
            });
            while written.load(Ordering::Relaxed) == 0 {
                std::thread::yield_now();
            }
            let attached = write(&keyspace, 1, &expected)
                .finish(&db)
                .and_then(|ssts| ssts.attach());
            is_done.store(true, Ordering::Relaxed);
            attached.unwrap();
        });
        expected.extend((0..written.into_inner()).map(|n| (n.to_be_bytes().to_vec(), Vec::new())));
        drop(keyspace);
        check_before_and_after_restart(dir.path(), db, &expected);
    }
}

#[test]
#[should_panic(expected = "must ascend")]
fn repeated_key_is_refused() {
    let dir = ilmenite_testkit::data_directory();
    let db = open_with_workers(dir.path(), 0);
    let keyspace = create(&db, "a");
    let mut ssts = SstWriter::new(&keyspace);
    ssts.add(b"k", None, b"").unwrap();
    ssts.add(b"k", None, b"").unwrap();
}

#[test]
fn overlapping_ingests_are_merged_only_when_they_form_many_runs() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("rows", merges::keyspace_options).unwrap();
    let entries = Entries::from_iter((0..50u8).map(|key| (vec![key], vec![0; 1000])));
    let runs_after_ingest = |_| {
        write(&keyspace, 1, &entries)
            .finish(&db)
            .unwrap()
            .attach()
            .unwrap();
        merges::step(&db, &keyspace, 64 << 20).unwrap();
        keyspace.tree.l0_run_count()
    };
    assert_eq!([(); 5].map(runs_after_ingest), [0, 1, 2, 3, 0]);
}
