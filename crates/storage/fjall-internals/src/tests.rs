//! Tests that fail when fjall changes its on-disk format, or when its internals are used outside this module.
//!
//! In each format test, the real library writes the files. The expected bytes follow from the encoders in the
//! library sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::path::Path;

use fjall::config::CompressionPolicy;
use fjall::{AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use lsm_tree::table::DataBlock;
use lsm_tree::{InternalValue, Table, ValueType};
use xxhash_rust::xxh3::xxh3_64;

use super::journal::BatchMark;
use super::sst::{ReadBounds, SstIter, SstVersionTracker};
use super::{hidden_api, journal, keyspace_list, layout, merges};
use ilmenite_storage_testing::fjall_control::{compact_below, flush_active, journal_path, open_with_workers};

fn create(db: &Database, name: &str) -> Keyspace {
    db.keyspace(name, KeyspaceCreateOptions::default).unwrap()
}

fn file_names(folder: &Path) -> BTreeSet<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string().unwrap();
    fs::read_dir(folder).unwrap().map(name).collect()
}

fn section(archive: &Path, name: &str) -> Vec<u8> {
    let reader = sfa::Reader::new(archive).unwrap();
    let section = reader.toc().section(name.as_bytes()).expect(name);
    let mut bytes = Vec::new();
    section
        .buf_reader(archive)
        .unwrap()
        .read_to_end(&mut bytes)
        .unwrap();
    bytes
}

#[test]
fn new_directory_has_the_assumed_files_and_format_marker() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path();
    let db = open_with_workers(store, 0);
    let keyspace = create(&db, "a");
    let expected = [layout::VERSION_MARKER, layout::LOCK, layout::KEYSPACES, "0.jnl"];
    assert_eq!(file_names(store), BTreeSet::from(expected.map(String::from)));
    assert_eq!(fs::read(store.join(layout::VERSION_MARKER)).unwrap(), b"FJL\x03");

    let journal = journal_path(store, 0);
    assert_eq!(journal.metadata().unwrap().len(), layout::JOURNAL_BYTES);
    assert_eq!(journal::list(store).unwrap(), [journal]);
    assert_eq!(expected.map(layout::is_journal), [false, false, false, true]);

    let trees = store.join(layout::KEYSPACES);
    let id = keyspace.id().to_string();
    assert_eq!(file_names(&trees), BTreeSet::from(["0".to_owned(), id.clone()]));
    for tree in [layout::keyspace_list(store), trees.join(id)] {
        assert!(tree.join(layout::CURRENT).is_file(), "{tree:?}");
        assert!(tree.join(layout::SSTS).is_dir(), "{tree:?}");
    }
}

/// Encodes an uncompressed journal item. The value type is 0 for a value and 1 for a tombstone.
fn journal_item(value_type: u8, keyspace: &Keyspace, key: &[u8], value: &[u8]) -> Vec<u8> {
    let value_len = (value.len() as u32).to_le_bytes();
    let mut item = vec![2, value_type, 0];
    item.extend(keyspace.id().to_le_bytes());
    item.extend((key.len() as u16).to_le_bytes());
    // The first length is the original one, and the second is the length after compression.
    item.extend([value_len, value_len].concat());
    item.extend([key, value].concat());
    item
}

#[test]
fn journal_reader_returns_the_batches_that_fjall_wrote() {
    const LARGE_BYTES: usize = 64 << 10;
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_workers(dir.path(), 0);
    let (a, b) = (create(&db, "a"), create(&db, "b"));
    let (mark, seqno) = (BatchMark { number: 7, synced: 5 }, db.seqno());
    let mut batch = db.batch();
    batch.insert(&a, BatchMark::KEY, mark.encode());
    batch.remove(&b, "removed");
    batch.commit().unwrap();
    b.insert("compressed", vec![7u8; LARGE_BYTES]).unwrap();
    a.clear().unwrap();
    db.persist(PersistMode::SyncAll).unwrap();
    let mut bytes = vec![0; 2 * LARGE_BYTES];
    let mut file = fs::File::open(journal_path(dir.path(), 0)).unwrap();
    file.read_exact(&mut bytes).unwrap();

    let mut items = journal_item(0, &a, BatchMark::KEY, &mark.encode());
    items.extend(journal_item(1, &b, b"removed", b""));
    let mut first = vec![1, 2, 0, 0, 0];
    first.extend(seqno.to_le_bytes());
    first.extend(&items);
    first.push(3);
    first.extend(xxh3_64(&items).to_le_bytes());
    first.extend(b"FJL\x03");
    assert_eq!(bytes[..first.len()], first);

    let (mut end, mut marks, mut keyspaces) = (0, Vec::new(), Vec::new());
    while let Some(batch) = journal::parse_with(&bytes[end..], |item| keyspaces.push(item.keyspace)) {
        end += batch.len;
        marks.push(batch.mark);
    }
    assert_eq!(marks, [Some(mark), None, None]);
    assert_eq!(keyspaces, [a.id(), b.id(), b.id()]);
    assert!(end < LARGE_BYTES, "the large value must be compressed");
    assert!(bytes[end..].iter().all(|&byte| byte == 0));
}

#[test]
fn data_block_has_the_assumed_encoding() {
    let items = [
        InternalValue::from_components("abc", "v", 5, ValueType::Value),
        InternalValue::from_components("abd", "", 300, ValueType::Tombstone),
        InternalValue::from_components("b", "", 1, ValueType::WeakTombstone),
    ];
    let block = DataBlock::encode_into_vec(&items, 2, 0.0).unwrap();
    let expected: [&[u8]; 6] = [
        // A restart point: type, sequence number, key and value.
        &[0, 5, 3, b'a', b'b', b'c', 1, b'v'],
        // A sequence number of two bytes, and a key that shares two bytes with the restart point's.
        &[1, 0xac, 0x02, 2, 1, b'd'],
        &[2, 1, 1, b'b'],
        &[0xff],
        // The offsets of the restart points.
        &[0, 0, 14, 0],
        // The start of the trailer: the interval, width, count and offset of the restart points.
        &[2, 2, 2, 0, 0, 0, 19, 0, 0, 0],
    ];
    let expected = expected.concat();
    assert_eq!(block[..expected.len()], expected);
    assert_eq!(block.len(), expected.len() + 21);
}

#[test]
fn sst_reader_returns_the_entries_that_fjall_wrote() {
    for compression in [CompressionType::None, CompressionType::Lz4] {
        let dir = tempfile::tempdir().unwrap();
        let db = open_with_workers(dir.path(), 0);
        let policy = CompressionPolicy::all(compression);
        let options = || KeyspaceCreateOptions::default().data_block_compression_policy(policy);
        let keyspace = db.keyspace("a", options).unwrap();
        let key = |i: usize| format!("key{i:03}").into_bytes();
        let mut expected = BTreeMap::new();
        for i in 0..200 {
            // The lengths need varints of one, two and three bytes.
            let value = vec![i as u8; [0, 1, 127, 128, 16_384][i % 5]];
            keyspace.insert(key(i), &value[..]).unwrap();
            expected.insert(key(i), value);
        }
        flush_active(&keyspace);
        keyspace.remove(key(1)).unwrap();
        keyspace.remove_weak(key(2)).unwrap();
        keyspace.insert(key(3), "newer").unwrap();
        flush_active(&keyspace);
        expected.remove(&key(1));
        expected.remove(&key(2));
        expected.insert(key(3), b"newer".to_vec());

        for table in keyspace.tree.current_version().iter_tables() {
            assert_eq!(table.metadata.data_block_compression, compression);
            let file = layout::sst(keyspace.path(), table.id());
            assert_eq!(section(&file, "table_version"), [3]);
        }
        let mut ssts = BTreeSet::new();
        hidden_api::for_each_sst(&keyspace, |sst| {
            ssts.insert((sst.first_key.to_vec(), sst.last_key.to_vec(), sst.entries));
        });
        assert_eq!(
            ssts,
            BTreeSet::from([(key(0), key(199), 200), (key(1), key(3), 3)])
        );

        let (tracker, snapshot) = (SstVersionTracker::default(), db.snapshot());
        let iter = SstIter::open(&db, &keyspace, &tracker, &snapshot, ReadBounds::onward(&[]));
        let mut iter = iter.unwrap().expect("nothing changes the SSTs");
        for (key, value) in &expected {
            assert!(iter.advance().unwrap());
            assert_eq!(iter.entry(), Some((&key[..], &value[..])));
        }
        assert!(!iter.advance().unwrap());
    }
}

#[test]
fn manifest_reader_returns_the_ssts_of_all_levels() {
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_workers(dir.path(), 0);
    let keyspace = create(&db, "a");
    // Leave one SST in the last level, and two overlapping SSTs in level 0.
    for round in 0..3 {
        let id = hidden_api::next_sst_id(&keyspace);
        keyspace.insert("key", "value").unwrap();
        flush_active(&keyspace);
        assert!(layout::sst(keyspace.path(), id).is_file());
        if round == 0 {
            compact_below(&keyspace, 0);
        }
    }
    let version = keyspace.tree.current_version();
    let ids: BTreeSet<u64> = version.iter_tables().map(Table::id).collect();
    assert_eq!((ids.len(), hidden_api::level0_runs(&keyspace)), (3, 2));

    let (number, manifest) = keyspace_list::current_manifest(keyspace.path()).unwrap();
    assert_eq!(number, version.id());
    assert_eq!(section(&manifest, "format_version"), [3]);
    assert_eq!(keyspace_list::tables_of(&manifest).unwrap(), ids);

    assert_eq!(layout::find_damaged(dir.path()), None);
    for file in [manifest, layout::sst(keyspace.path(), *ids.first().unwrap())] {
        let bytes = fs::read(&file).unwrap();
        fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        let damaged = layout::find_damaged(dir.path()).expect("a file is truncated");
        assert_eq!(Path::new(&damaged).file_name(), file.file_name());
        fs::write(&file, bytes).unwrap();
    }
}

#[test]
fn fjall_reads_its_keyspace_list_after_old_copies_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    db.delete_keyspace(create(&db, "dropped")).unwrap();
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        create(&db, name).insert("name", name).unwrap();
    }
    let list = layout::keyspace_list(dir.path());
    let ssts = || file_names(&list.join(layout::SSTS));
    let (number, manifest) = keyspace_list::current_manifest(&list).unwrap();
    let live = keyspace_list::tables_of(&manifest).unwrap();
    assert!(ssts().len() > live.len(), "fjall now deletes old copies itself");

    keyspace_list::sweep(dir.path());
    assert_eq!(ssts(), live.iter().map(u64::to_string).collect::<BTreeSet<_>>());
    let left = [
        layout::CURRENT.to_owned(),
        layout::SSTS.to_owned(),
        format!("v{number}"),
    ];
    assert_eq!(file_names(&list), BTreeSet::from(left));

    drop(db);
    keyspace_list::compact(dir.path()).unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    assert_eq!(db.list_keyspace_names().len(), names.len());
    for name in names {
        assert_eq!(*create(&db, name).get("name").unwrap().unwrap(), *name.as_bytes());
    }
}

#[test]
fn compactions_write_two_level_indexes_in_new_and_upgraded_keyspaces() {
    let dir = tempfile::tempdir().unwrap();
    create(&open_with_workers(dir.path(), 0), "upgraded");
    keyspace_list::upgrade_index_settings(dir.path()).unwrap();
    let db = open_with_workers(dir.path(), 0);
    for name in ["upgraded", "new"] {
        let keyspace = db.keyspace(name, merges::keyspace_options).unwrap();
        for _ in 0..4 {
            keyspace.insert("key", "value").unwrap();
            flush_active(&keyspace);
        }
        merges::step(&db, &keyspace, 64 << 20).unwrap();
        let version = keyspace.tree.current_version();
        let has_two_levels = version.iter_tables().map(|table| table.regions.index.is_some());
        assert_eq!(Vec::from_iter(has_two_levels), [true], "{name}");
    }
}

#[test]
fn small_flushes_do_not_rewrite_a_large_keyspace() {
    const MEMTABLE_BYTES: u64 = 64 << 10;
    let dir = tempfile::tempdir().unwrap();
    let db = open_with_workers(dir.path(), 0);
    let options = || merges::keyspace_options().data_block_compression_policy(CompressionPolicy::disabled());
    let keyspace = db.keyspace("rows", options).unwrap();
    let flush = |stride: usize, bytes: usize| {
        for key in (0..=100u8).step_by(stride) {
            keyspace.insert([key], vec![key; bytes]).unwrap();
        }
        flush_active(&keyspace);
        merges::step(&db, &keyspace, MEMTABLE_BYTES).unwrap();
    };
    let ssts = || BTreeSet::from_iter(keyspace.tree.current_version().iter_tables().map(Table::id));
    flush(1, 60_000);
    let loaded = ssts();
    for _ in 0..12 {
        flush(10, 1000);
    }
    assert!(ssts().is_superset(&loaded));
    assert!(keyspace.tree.l0_run_count() < 4);
    assert_eq!(keyspace.get([10]).unwrap().unwrap().len(), 1000);
}

#[test]
fn embedded_engine_names_no_internals() {
    /// The libraries below fjall, and the hidden items of fjall whose names are unambiguous.
    const INTERNALS: &[&str] = &[
        "lsm_tree",
        "sfa",
        "AbstractTree",
        "AnyTree",
        "LsmError",
        "cache_capacity",
        "journal_disk_space",
        "l0_table_count",
        "major_compact",
        "outstanding_flushes",
        "rotate_memtable",
        "rotate_memtable_and_wait",
        "sealed_memtable_count",
        "snapshot_tracker",
        "visible_seqno",
        "worker_threads_unchecked",
        "write_buffer_size",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../embedded");
    let (mut paths, mut checked, mut found) = (vec![root], 0, Vec::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(file_names(&path).iter().map(|name| path.join(name)));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            checked += 1;
            let source = fs::read_to_string(&path).unwrap();
            let words = source.split(|c: char| !c.is_alphanumeric() && c != '_');
            let internals = words.filter(|word| INTERNALS.contains(word));
            found.extend(internals.map(|word| format!("{}: {word}", path.display())));
        }
    }
    assert!(checked > 50, "only {checked} source files were found");
    assert!(found.is_empty(), "move these uses into this crate: {found:#?}");
}
