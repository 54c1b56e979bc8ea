//! Tests that compare the direct SST iterator with fjall's own iterator.

use std::ops::Bound;

use fjall::config::{BlockSizePolicy, CompressionPolicy, PartitioningPolicy, RestartIntervalPolicy};
use fjall::{Database, KeyspaceCreateOptions, Readable, UserKey, UserValue};
use lsm_tree::CompressionType;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// A small limit, so that some test memtables exceed it.
const MAX_MEMTABLE_ENTRIES: usize = 4;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

fn key(i: u32) -> Vec<u8> {
    // Some keys are too long for fjall to store inline.
    format!("{i:0width$}", width = if i.is_multiple_of(3) { 4 } else { 30 }).into_bytes()
}

fn in_engine(keyspace: &Keyspace, snapshot: &Snapshot, from: &[u8]) -> Pairs {
    let behind = (Bound::Included(from), Bound::<&[u8]>::Unbounded);
    let pair = |guard: fjall::Guard| guard.into_inner().map(|(k, v)| (k.to_vec(), v.to_vec()));
    let pairs = snapshot.range::<&[u8], _>(keyspace, behind).map(pair);
    pairs.collect::<fjall::Result<_>>().unwrap()
}

/// A keyspace together with a snapshot of it.
struct Tables<'t> {
    db: &'t Database,
    keyspace: &'t Keyspace,
    seen: &'t SstVersionTracker,
    snapshot: Snapshot,
}

impl<'t> Tables<'t> {
    fn now(db: &'t Database, keyspace: &'t Keyspace, seen: &'t SstVersionTracker) -> Self {
        let snapshot = db.snapshot();
        Tables {
            db,
            keyspace,
            seen,
            snapshot,
        }
    }

    /// Takes a snapshot once fjall has no pending flushes or compactions.
    fn at_rest(db: &'t Database, keyspace: &'t Keyspace, seen: &'t SstVersionTracker) -> Self {
        let tries = (0..1000).map(|_| {
            let tables = Tables::now(db, keyspace, seen);
            std::thread::sleep(std::time::Duration::from_millis(50));
            tables
        });
        let rests = |tables: &Tables<'_>| {
            db.active_compactions() == 0 && tables.open(ReadBounds::onward(b"~")).is_some()
        };
        tries.into_iter().find(rests).unwrap()
    }

    fn open(&self, reach: ReadBounds<'_>) -> Option<SstIter> {
        SstIter::open(self.db, self.keyspace, self.seen, &self.snapshot, reach).unwrap()
    }
}

fn rest_of(mut iter: SstIter) -> Pairs {
    let mut pairs = Vec::new();
    while iter.advance().unwrap() {
        let (key, value) = iter.entry().unwrap();
        pairs.push((key.to_vec(), value.to_vec()));
    }
    assert!(!iter.advance().unwrap());
    pairs
}

/// Seeks forward to random keys and checks the entries found against fjall's iterator.
fn look_up(tables: &Tables<'_>, random: &mut StdRng) {
    let all = in_engine(tables.keyspace, &tables.snapshot, &[]);
    let mut places: Vec<_> = (0..10).map(|_| key(random.random_range(0..70))).collect();
    places.sort();
    let Some(mut iter) = tables.open(ReadBounds::onward(&[])) else {
        return;
    };
    let mut last = Vec::new();
    for place in places {
        iter.seek(&place).unwrap();
        let from = place.max(last.clone());
        let found = all.iter().filter(|(key, _)| *key >= from);
        for (key, value) in found.take(random.random_range(0..5)) {
            assert!(iter.advance().unwrap());
            assert_eq!(iter.entry(), Some((&key[..], &value[..])));
            last.clone_from(key);
        }
    }
}

/// Checks the reverse iterator against fjall's iterator. Returns whether it could be opened.
fn read_backwards(tables: &Tables<'_>, from: &[u8], end: Option<&[u8]>) -> bool {
    let opened = ReverseSstIter::open(
        tables.db,
        tables.keyspace,
        tables.seen,
        &tables.snapshot,
        (from, end),
    );
    let Some(mut iter) = opened.unwrap() else {
        return false;
    };
    let found = std::iter::from_fn(|| iter.previous().unwrap());
    let mut expected = in_engine(tables.keyspace, &tables.snapshot, from);
    expected.retain(|(key, _)| end.is_none_or(|end| **key < *end));
    expected.reverse();
    assert_eq!(
        Pairs::from_iter(found.map(|(key, value)| (key.to_vec(), value.to_vec()))),
        expected
    );
    true
}

/// Returns keyspace options that vary with the seed: block size, prefix compression, block compression, and
/// one- or two-level indexes.
fn options(seed: u64) -> KeyspaceCreateOptions {
    let compression = [CompressionType::None, CompressionType::Lz4][seed as usize % 2];
    KeyspaceCreateOptions::default()
        .data_block_compression_policy(CompressionPolicy::all(compression))
        .data_block_size_policy(BlockSizePolicy::all([1, 200, 4096][seed as usize % 3]))
        .data_block_restart_interval_policy(RestartIntervalPolicy::all([1, 3, 16][seed as usize / 3 % 3]))
        .index_block_partitioning_policy(PartitioningPolicy::all(seed as usize / 2 % 2 == 1))
}

/// Runs random writes, removals, ingests, flushes and compactions, and periodically compares both iterators
/// on several snapshots. It checks both new iterators and iterators opened before those operations. Returns
/// the number of comparisons.
fn run(seed: u64) -> usize {
    const KEYS: u32 = 60;
    let mut random = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("k", || options(seed)).unwrap();
    let seen = SstVersionTracker::default();
    let (mut snapshots, mut begun) = (Vec::new(), Vec::new());
    let mut read = 0;
    for step in 0..120u32 {
        match random.random_range(0..20) {
            0..=8 => keyspace
                .insert(key(random.random_range(0..KEYS)), step.to_be_bytes())
                .unwrap(),
            9..=12 => keyspace.remove(key(random.random_range(0..KEYS))).unwrap(),
            13 => {
                let mut keys: Vec<_> = (0..random.random_range(1..KEYS)).map(key).collect();
                keys.sort();
                let mut ingestion = keyspace.start_ingestion().unwrap();
                for key in keys {
                    ingestion
                        .write(UserKey::from(key), UserValue::from(step.to_be_bytes()))
                        .unwrap();
                }
                ingestion.finish().unwrap();
            }
            14 => keyspace.major_compact().unwrap(),
            15 | 16 => keyspace.rotate_memtable_and_wait().unwrap(),
            _ => {
                snapshots.push(Tables::now(&db, &keyspace, &seen));
                if snapshots.len() > 4 {
                    snapshots.remove(random.random_range(0..4));
                }
                for (iter, expected) in begun.drain(..) {
                    assert_eq!(rest_of(iter), expected, "seed {seed}, step {step}");
                }
                let from = key(random.random_range(0..KEYS));
                for tables in &snapshots {
                    let open = || tables.open(ReadBounds::onward(&from));
                    if let (Some(now), Some(later)) = (open(), open()) {
                        let expected = in_engine(&keyspace, &tables.snapshot, &from);
                        assert_eq!(rest_of(now), expected, "seed {seed}, step {step}");
                        begun.push((later, expected));
                        read += 1;
                        look_up(tables, &mut random);
                        let end = random.random_bool(0.8).then(|| key(random.random_range(0..70)));
                        read_backwards(tables, &from, end.as_deref());
                    }
                }
            }
        }
    }
    read
}

#[test]
fn direct_sst_iterator_matches_the_fjall_iterator() {
    // Nine seeds cover every value of each option.
    let seeds = ilmenite_testkit::by_tier(9, 20);
    let read: usize = (0..seeds).map(run).sum();
    assert!(read as u64 > 10 * seeds, "{read} read");
}

/// The test writes enough data blocks to need several second-level index blocks.
#[test]
fn two_level_indexes_are_read_correctly() {
    for seed in [0, 1, 2, 3] {
        let dir = tempfile::tempdir().unwrap();
        // Without workers, the compaction that an ingest queues cannot start late and change the SST set.
        let db = Database::builder(dir.path())
            .worker_threads_unchecked(0)
            .open()
            .unwrap();
        let options = || options(seed).data_block_size_policy(BlockSizePolicy::all(64));
        let keyspace = db.keyspace("k", options).unwrap();
        let keys: std::collections::BTreeSet<_> = (0..2_000).map(key).collect();
        let mut ingestion = keyspace.start_ingestion().unwrap();
        for key in &keys {
            ingestion
                .write(UserKey::from(&key[..]), UserValue::from(&b"value"[..]))
                .unwrap();
        }
        ingestion.finish().unwrap();
        let in_two_levels = |table: &Table| table.regions.index.is_some();
        let seen = SstVersionTracker::default();
        let tables = Tables::at_rest(&db, &keyspace, &seen);
        let two_levels = keyspace.tree.current_version().iter_tables().all(in_two_levels);
        assert_eq!(two_levels, seed >= 2, "seed {seed}");
        let middle = keys.iter().step_by(97).cloned();
        for from in [vec![], b"~".to_vec(), keys.last().unwrap().clone()]
            .into_iter()
            .chain(middle)
        {
            for from in [from.clone(), [&from[..], b"!"].concat()] {
                let found = rest_of(tables.open(ReadBounds::onward(&from)).unwrap());
                assert_eq!(found, in_engine(&keyspace, &tables.snapshot, &from));
                assert!(read_backwards(
                    &tables,
                    &[],
                    Some(&from[..]).filter(|end| !end.is_empty())
                ));
            }
        }
        for step in [1, 2, 7, 300] {
            let mut iter = tables.open(ReadBounds::onward(&[])).unwrap();
            for key in keys.iter().step_by(step) {
                iter.seek(key).unwrap();
                assert!(iter.advance().unwrap());
                assert_eq!(iter.entry().unwrap().0, key);
            }
        }
    }
}

/// Restart offsets are four bytes wide in blocks larger than 64 KiB.
#[test]
fn blocks_larger_than_64_kib_are_read_correctly() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let options = || options(3).data_block_size_policy(BlockSizePolicy::all(1 << 20));
    let keyspace = db.keyspace("k", options).unwrap();
    (0..70).for_each(|i| keyspace.insert(key(i), vec![i as u8; 20_000]).unwrap());
    keyspace.rotate_memtable_and_wait().unwrap();
    let (seen, random) = (SstVersionTracker::default(), &mut StdRng::seed_from_u64(0));
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    (0..10).for_each(|_| look_up(&tables, random));
}

#[test]
fn iterator_stops_at_tombstones_after_the_end_bound() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("k", KeyspaceCreateOptions::default).unwrap();
    let entry = |key: u8| [key; 1 + entry_key::SUFFIX_LEN];
    keyspace.insert(entry(2), "first").unwrap();
    [1, 3, 4]
        .into_iter()
        .for_each(|key| keyspace.remove(entry(key)).unwrap());
    keyspace.insert(entry(5), "last").unwrap();
    keyspace.rotate_memtable_and_wait().unwrap();
    keyspace.insert(entry(6), "later").unwrap();
    let seen = SstVersionTracker::default();
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    let count = |end| {
        rest_of(
            tables
                .open(ReadBounds {
                    end,
                    ..ReadBounds::onward(&[])
                })
                .unwrap(),
        )
        .len()
    };
    assert_eq!([count(Some(&[1])), count(Some(&[4])), count(None)], [0, 1, 3]);
}

#[test]
fn corrupt_block_returns_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("k", KeyspaceCreateOptions::default).unwrap();
    (0..100).for_each(|i| keyspace.insert(key(i), "value").unwrap());
    keyspace.rotate_memtable_and_wait().unwrap();
    let seen = SstVersionTracker::default();
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    let path = keyspace
        .tree
        .current_version()
        .iter_tables()
        .next()
        .unwrap()
        .path
        .clone();
    let file = std::fs::OpenOptions::new().write(true).open(&*path).unwrap();
    std::os::unix::fs::FileExt::write_at(&file, b"?", 100).unwrap();
    let found = SstIter::open(&db, &keyspace, &seen, &tables.snapshot, ReadBounds::onward(&[]));
    assert!(found.is_err());
}

#[test]
fn a_long_memtable_is_flushed() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("k", KeyspaceCreateOptions::default).unwrap();
    let keys = MAX_MEMTABLE_ENTRIES as u32 + 1;
    for i in 0..keys {
        keyspace.insert(key(i), "v").unwrap();
    }
    let seen = SstVersionTracker::default();
    let before = Tables::now(&db, &keyspace, &seen)
        .open(ReadBounds::onward(&[]))
        .unwrap();
    seal_long_memtables(std::iter::once(&keyspace), MAX_MEMTABLE_ENTRIES);
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    assert_eq!(keyspace.tree.table_count(), 1);
    for i in 0..2 * keys {
        keyspace.insert(key(i), "later").unwrap();
    }
    let expected = in_engine(&keyspace, &tables.snapshot, b"");
    assert_eq!(expected.len(), keys as usize);
    assert_eq!(rest_of(before), expected);
    assert_eq!(rest_of(tables.open(ReadBounds::onward(&[])).unwrap()), expected);
}

#[test]
fn last_pass_leaves_the_block_cache_alone() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path()).open().unwrap();
    let keyspace = db.keyspace("rows", KeyspaceCreateOptions::default).unwrap();
    (0..100).for_each(|i| keyspace.insert(key(i), [0; 1000]).unwrap());
    keyspace.rotate_memtable_and_wait().unwrap();
    let seen = SstVersionTracker::default();
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    let is_cached = [true, false].map(|is_last_pass| {
        let bounds = ReadBounds {
            is_long: true,
            is_last_pass,
            ..ReadBounds::onward(&[])
        };
        assert_eq!(rest_of(tables.open(bounds).unwrap()).len(), 100);
        keyspace.tree.tree_config().cache.size() > 50_000
    });
    assert_eq!(is_cached, [false, true]);
}

fn version(row: u32, ts: u64) -> Vec<u8> {
    [
        &row.to_be_bytes()[..],
        &entry_key::suffix(ilmenite_store::Timestamp(ts)),
    ]
    .concat()
}

/// Reads some versions of ascending rows, and returns whether the reader could be opened.
fn check_points(tables: &Tables<'_>, newest: u64, random: &mut StdRng) -> bool {
    let all = in_engine(tables.keyspace, &tables.snapshot, &[]);
    let (db, keyspace, reach) = (tables.db, tables.keyspace, ReadBounds::onward(&[]));
    let Some(mut reader) = PointReader::open(db, keyspace, tables.seen, &tables.snapshot, reach) else {
        return false;
    };
    for row in (0..90).step_by(random.random_range(1..4)) {
        let from = version(row, random.random_range(newest / 2..=newest));
        reader.seek(&from);
        let mut expected = all
            .iter()
            .filter(|(key, _)| *key >= from && key[..4] == from[..4]);
        for _ in 0..random.random_range(1..4) {
            let next = expected.next().map(|(key, value)| (&key[..], &value[..]));
            assert_eq!(
                (reader.advance().unwrap(), reader.entry()),
                (next.is_some(), next)
            );
        }
    }
    true
}

#[test]
fn point_reader_finds_the_versions_that_fjall_finds() {
    for seed in 0..ilmenite_testkit::by_tier(4, 20) {
        let (random, dir) = (&mut StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let db = Database::builder(dir.path()).open().unwrap();
        let (keyspace, seen) = (
            db.keyspace("k", || options(seed)).unwrap(),
            SstVersionTracker::default(),
        );
        let mut reads = 0;
        for now in 1..24 {
            for _ in 0..random.random_range(1..50) {
                // Old versions are written and removed late too, as by ingests and by garbage collection.
                let entry = version(random.random_range(0..80), random.random_range(now * 3 / 4..=now));
                match random.random_bool(0.7) {
                    true => keyspace.insert(entry, [now as u8; 40]).unwrap(),
                    false => keyspace.remove(entry).unwrap(),
                }
            }
            if random.random_bool(0.7) {
                keyspace.rotate_memtable_and_wait().unwrap();
            }
            for _ in 0..4 {
                reads += u32::from(check_points(&Tables::now(&db, &keyspace, &seen), now, random));
            }
        }
        assert!(reads > 20, "{reads} reads");
    }
}

#[test]
fn point_reads_stop_searching_the_ssts_that_they_do_not_need() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::builder(dir.path())
        .worker_threads_unchecked(0)
        .open()
        .unwrap();
    let (keyspace, seen) = (
        db.keyspace("k", || options(2)).unwrap(),
        SstVersionTracker::default(),
    );
    for (ts, step) in [(1, 1), (2, 1), (3, 199)] {
        let mut ingestion = keyspace.start_ingestion().unwrap();
        for row in (0..200).step_by(step) {
            ingestion.write(version(row, ts), [ts as u8]).unwrap();
        }
        ingestion.finish().unwrap();
    }
    let tables = Tables::at_rest(&db, &keyspace, &seen);
    let searches = |row| {
        let from = version(row, 9);
        let reader = PointReader::open(&db, &keyspace, &seen, &tables.snapshot, ReadBounds::onward(&from));
        let mut reader = reader.unwrap();
        assert!(reader.advance().unwrap());
        assert_eq!(reader.entry().unwrap().1, [2]);
        reader.searched_runs()
    };
    let searches = Vec::from_iter((1..199).map(searches));
    assert_eq!(searches[0], 3);
    assert!(searches[100..].iter().sum::<usize>() < 110, "{searches:?}");
}
