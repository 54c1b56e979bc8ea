//! Tests the choice of merge passes, and the number of requests that results from it.

use super::*;
use crate::cascade::merge_groups;

const MIB: u64 = 1 << 20;

/// With a budget of a tenth of the data, a merge that gives every run two buffers makes requests of a quarter
/// of an object or less.
#[tokio::test(flavor = "multi_thread")]
async fn budget_of_a_tenth_needs_few_requests_per_object() {
    const BUDGET: usize = 24 << 20;
    let (_dir, storage) = directory();
    let options = options(BUDGET, DuplicatePolicy::Allow, false);
    let mut sorter = RunSorter::new(&storage, options, &token()).unwrap();
    let (mut rng, value) = (rng(1), [7; 4000]);
    for _ in 0..10 * BUDGET / value.len() {
        sorter.add(&rng.random::<[u8; 8]>(), &value).await.unwrap();
    }
    let sorted = sorter.finish().await.unwrap();
    let SortedRun::Stored(mut runs) = sorted.run else {
        panic!("nothing is stored")
    };
    // Each object has to be written once and read once.
    let necessary = 2 * objects_of(&runs) as u64;
    let resources = resources(BUDGET, BUDGET, sorted.pushed.bytes / 2 + 1);
    for pass in 0.. {
        let schedule = resources.schedule(&storage, survey_of(&runs).layout());
        if schedule.passes == 0 {
            break;
        }
        for (at, group) in merge_groups(std::mem::take(&mut runs), schedule.fan_in as usize)
            .iter()
            .enumerate()
        {
            runs.extend(
                merge_runs(&storage, group, &format!("{pass}/{at}"), BUDGET)
                    .await
                    .unwrap(),
            );
        }
    }
    let (options, mut read) = (
        merge_options(BUDGET, DuplicatePolicy::Allow),
        EntryDigest::default(),
    );
    for range in survey_of(&runs).split(resources.size.preferred_bytes, &[]) {
        let mut merge = Merge::new(&storage, &runs, range.range(), &options, &token()).unwrap();
        let mut batch = KvBatch::new();
        while merge.next_batch(&mut batch).await.unwrap() {
            assert!(merge.memory_bytes() <= BUDGET);
        }
        read.merge(&merge.emitted());
    }
    assert_eq!(read, sorted.pushed);
    let stats = storage.stats();
    assert!(
        4 * stats.requests() <= 9 * necessary,
        "{stats:?}, {necessary} are necessary"
    );
}

#[test]
fn merge_pass_is_chosen_when_it_saves_enough_requests() {
    let (dir, storage) = directory();
    let budget = 64 << 20;
    let resources = resources(budget, budget, 320 * MIB);
    let schedule =
        |storage, runs| resources.schedule(storage, RunLayout::from_sequences(runs, 1280 * MIB, 20));
    assert_eq!(schedule(&storage, 10).passes, 0);
    // 100 runs fit in memory, but only with requests of a few hundred KiB.
    let many = RunLayout::from_sequences(100, 1280 * MIB, 20);
    assert!(many.shape.fan_in(budget) >= 100);
    let merged = schedule(&storage, 100);
    assert_eq!((merged.passes, merged.fan_in), (1, 10));
    assert!(
        2 * (merged.gets + merged.puts) < many.gets(5 * MIB, budget, 100, 4),
        "{merged:?}"
    );
    // Requests to a local disk are cheap.
    let scratch = ObjectStorage::local(&dir.path().join("scratch")).unwrap();
    assert_eq!(schedule(&scratch, 100).passes, 0);
}

#[test]
fn any_number_of_runs_has_a_schedule_within_any_budget() {
    let (_dir, storage) = directory();
    for budget in [0, 4 << 20, 64 << 20, 1 << 30] {
        for runs in [2, 3, 1000, 400_000] {
            let resources = resources(budget, budget, 8 << 30);
            let mut layout = RunLayout::from_sequences(runs, runs * 512 * MIB, 20);
            // Following the schedule pass by pass ends with runs that can be read together.
            let mut passes = 0;
            while let MergeSchedule {
                passes: 1.., fan_in, ..
            } = resources.schedule(&storage, layout)
            {
                layout = RunLayout::from_sequences(layout.overlap.div_ceil(fan_in), layout.bytes, 20);
                passes += 1;
            }
            assert!(
                layout.overlap <= layout.shape.fan_in(budget) as u64,
                "{runs} runs in {budget}"
            );
            assert!(budget < 1 << 30 || passes <= 2, "{passes} passes for {runs} runs");
        }
    }
}
