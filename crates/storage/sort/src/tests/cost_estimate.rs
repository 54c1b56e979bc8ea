//! Compares the estimated cost of a sort with the actual cost.

use super::*;
use crate::buffer::{SortBuffer, entry_capacity};
use crate::cascade::merge_groups;
use crate::cost_estimate::SortWorkload;

const RANGES: u64 = 2;

async fn compare(entries: u64, sorters: u64, sorter_bytes: usize, reader_bytes: usize) {
    let (_dir, storage) = directory();
    let mut rng = rng(entries);
    let mut runs = Vec::new();
    for sorter in 0..sorters {
        let own = (0..entries / sorters).map(|_| {
            let mut key = vec![0; 24];
            rng.fill(&mut key[..]);
            (key, vec![b'0'; 8])
        });
        let prefix = format!("{sorter}");
        runs.extend(stored_runs(&storage, &prefix, sorter_bytes, own.collect()).await);
    }
    let bytes: u64 = runs.iter().map(RunMeta::raw_bytes).sum();
    let stored: u64 = runs.iter().map(|run| run.stored_bytes).sum();
    let unsorted = SortWorkload {
        entries,
        bytes,
        sorters,
        sorter_bytes,
        in_memory_allowed: false,
        merging: resources(sorter_bytes, reader_bytes, bytes / RANGES + 1),
        stored_share: stored as f64 / bytes as f64,
    };
    let expected = unsorted.estimate_cost(&storage);
    let mut objects = objects_of(&runs) as u64;
    for pass in 0..expected.passes {
        let schedule = unsorted.merging.schedule(&storage, survey_of(&runs).layout());
        let mut merged = Vec::new();
        for (at, group) in merge_groups(runs, schedule.fan_in as usize).iter().enumerate() {
            let prefix = format!("merged/{pass}/{at}");
            merged.extend(merge_runs(&storage, group, &prefix, sorter_bytes).await.unwrap());
        }
        objects += objects_of(&merged) as u64;
        runs = merged;
    }
    let options = MergeOptions {
        budget_bytes: reader_bytes,
        batch_bytes: 64 << 10,
        duplicates: DuplicatePolicy::Allow,
    };
    let middle = Bytes::from_static(&[128]);
    let halves = [(Bytes::new(), middle.clone()), (middle, Bytes::new())];
    for (start, end) in halves {
        let range = KeyRange { start, end };
        let mut merge = Merge::new(&storage, &runs, range, &options, &token()).unwrap();
        let mut batch = KvBatch::new();
        while merge.next_batch(&mut batch).await.unwrap() {}
    }
    let taken = storage.stats().requests();
    let near = |expected: u64, taken: u64| expected.abs_diff(taken) * 5 <= taken;
    let case = format!("{entries} entries, {sorters} sorters of {sorter_bytes}");
    assert!(
        near(expected.objects, objects),
        "{case}: {expected:?}, {objects} objects"
    );
    assert!(
        near(expected.requests, taken),
        "{case}: {expected:?}, {taken} requests"
    );
}

#[tokio::test]
async fn object_and_request_estimates_are_within_20_percent() {
    // The cases are: a single-object run, multi-object runs, many small runs, and more runs than can be read
    // concurrently.
    compare(20_000, 1, 64 << 20, 64 << 20).await;
    compare(400_000, 2, 64 << 20, 64 << 20).await;
    compare(400_000, 4, 6 << 20, 64 << 20).await;
    compare(400_000, 80, 32 << 20, 32 << 20).await;
}

#[test]
fn buffer_capacity_estimate_is_exact() {
    for limit in [300_000, 1 << 20, 6_000_000] {
        for bytes in [19, 28, 146, 5000] {
            let (mut buffer, key) = (SortBuffer::new(limit), vec![7; bytes]);
            while buffer.push(&key, b"").unwrap() {}
            assert_eq!(
                entry_capacity(limit, bytes),
                buffer.len(),
                "of {bytes} in {limit}"
            );
        }
    }
}

#[test]
fn in_memory_sort_is_estimated_to_use_no_storage() {
    let (_dir, storage) = directory();
    let unsorted = SortWorkload {
        entries: 1000,
        bytes: 20_000,
        sorters: 1,
        sorter_bytes: 64 << 20,
        in_memory_allowed: true,
        merging: resources(64 << 20, 64 << 20, 64 << 20),
        stored_share: 1.0,
    };
    assert_eq!(unsorted.estimate_cost(&storage), Default::default());
    let several = SortWorkload {
        sorters: 2,
        ..unsorted
    };
    assert_eq!(several.estimate_cost(&storage).objects, 2);
    let nothing = SortWorkload {
        entries: 0,
        bytes: 0,
        ..several
    };
    assert_eq!(nothing.estimate_cost(&storage), Default::default());
}

/// Guards against I/O amplification: sorting 2.5 times the memory budget and reading it in planned ranges
/// writes each object once and reads each byte about once.
#[tokio::test(flavor = "multi_thread")]
async fn objects_are_put_once_and_read_once_without_a_merge() {
    const BUDGET: usize = 96 << 20;
    let (_dir, storage) = directory();
    let options = options(BUDGET, DuplicatePolicy::Allow, false);
    let mut sorter = RunSorter::new(&storage, options, &token()).unwrap();
    let (mut rng, value) = (rng(1), [7; 4000]);
    for _ in 0..5 * BUDGET / 2 / value.len() {
        sorter.add(&rng.random::<[u8; 8]>(), &value).await.unwrap();
    }
    let SortedRun::Stored(runs) = sorter.finish().await.unwrap().run else {
        panic!("nothing is stored")
    };
    let bytes: u64 = runs.iter().map(RunMeta::raw_bytes).sum();
    let (options, mut read) = (merge_options(BUDGET, DuplicatePolicy::Allow), 0);
    let mut survey = survey_of(&runs);
    let schedule = resources(BUDGET, BUDGET, bytes / 2 + 1).schedule(&storage, survey.layout());
    assert_eq!(schedule.passes, 0);
    for range in survey.split(bytes / 2 + 1, &[]) {
        let mut merge = Merge::new(&storage, &runs, range.range(), &options, &token()).unwrap();
        let mut batch = KvBatch::new();
        while merge.next_batch(&mut batch).await.unwrap() {}
        read += merge.emitted().bytes;
    }
    let (stats, objects) = (storage.stats(), objects_of(&runs) as u64);
    assert_eq!((read, stats.put), (bytes, objects));
    assert!(stats.bytes_in < bytes + bytes / 50, "{stats:?}");
    let least = bytes / (8 << 20) + objects;
    assert!(
        stats.requests() * 10 <= least * 13,
        "{stats:?}, {objects} objects"
    );
}
