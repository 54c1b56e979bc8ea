use ilmenite_store::{EntryDigest, key_successor};
use proptest::prelude::*;

use super::*;
use crate::cascade::merge_groups;

/// Builds the metadata of a run from `min` to `max`, with evenly spaced histogram buckets of `weight` bytes
/// each.
pub(super) fn run(name: usize, min: u16, max: u16, buckets: u16, weight: u64) -> RunMeta {
    let key = |number: u32| Bytes::copy_from_slice(&(number as u16).to_be_bytes());
    let span = u32::from(max - min);
    let count = u32::from(buckets.clamp(1, 64)).min(span + 1);
    let histogram: Vec<Bucket> = (0..count)
        .map(|i| Bucket {
            start: key(u32::from(min) + span * i / count),
            entries: weight / 10 + 1,
            bytes: weight,
        })
        .collect();
    RunMeta {
        path: format!("1/1/1/{name:06}.run"),
        min_key: key(min.into()),
        max_key: key(max.into()),
        digest: EntryDigest {
            entries: histogram.iter().map(|bucket| bucket.entries).sum(),
            bytes: histogram.iter().map(|bucket| bucket.bytes).sum(),
            sum: name as u128,
        },
        parts: 0,
        part_bytes: 0,
        stored_bytes: 100 << 20,
        footer_bytes: 100 << 10,
        blocks: 1000,
        max_block_bytes: 130 << 10,
        histogram,
    }
}

fn runs() -> impl Strategy<Value = Vec<RunMeta>> {
    let one = (0..1000u16, 0..600u16, 1..70u16, 0..5000u64);
    prop::collection::vec(one, 0..40).prop_map(|all| {
        all.into_iter()
            .enumerate()
            .map(|(i, (min, span, buckets, weight))| run(i, min, min + span, buckets, weight))
            .collect()
    })
}

/// Computes the maximum overlap by brute force.
fn overlap_reference(runs: &[RunMeta]) -> usize {
    let covering = |key: &Bytes| {
        runs.iter()
            .filter(|run| run.min_key <= *key && *key <= run.max_key)
            .count()
    };
    runs.iter().map(|run| covering(&run.min_key)).max().unwrap_or(0)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ilmenite_testkit::by_tier(64, 300)))]

    #[test]
    fn overlap_matches_the_brute_force_maximum(runs in runs()) {
        prop_assert_eq!(overlap(&runs), overlap_reference(&runs));
    }

    /// The planned ranges are deterministic, non-empty and contiguous, and cover every key exactly once.
    #[test]
    fn ranges_cover_everything_once(
        runs in runs(),
        target in 1..100_000u64,
        boundaries in prop::collection::btree_set(0..1700u16, 0..12),
    ) {
        let boundaries: Vec<Bytes> = boundaries.iter().map(|b| Bytes::copy_from_slice(&b.to_be_bytes())).collect();
        let mut survey = survey_of(&runs);
        let ranges = survey.split(target, &boundaries);
        prop_assert_eq!(&ranges, &survey_of(&runs).split(target, &boundaries));
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
            prop_assert!(runs.is_empty());
            return Ok(());
        };
        prop_assert_eq!(Some(&first.start), runs.iter().map(|run| &run.min_key).min());
        let max = runs.iter().map(|run| &run.max_key).max().unwrap();
        prop_assert_eq!(&last.end, &key_successor(max));
        prop_assert!(ranges.iter().all(|range| range.start < range.end));
        prop_assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].start));
        prop_assert_eq!(ranges.iter().map(|r| r.bytes).sum::<u64>(), runs.iter().map(RunMeta::raw_bytes).sum::<u64>());
        prop_assert_eq!(survey.layout().overlap, overlap(&runs) as u64);
        // The inputs of a range include every run that intersects it.
        for range in &ranges {
            let inputs = survey.inputs_in(&range.range()).map_or(0..0, |found| found.inputs);
            for (number, run) in (0..).zip(&runs) {
                prop_assert!(inputs.contains(&number) || !run.intersects(&range.start, &range.end));
            }
        }
    }

    #[test]
    fn merge_groups_contain_every_run_once_and_respect_the_fan_in(runs in runs(), fan_in in 2..20usize) {
        let groups = merge_groups(runs.clone(), fan_in);
        let mut grouped: Vec<&str> = groups.iter().flatten().map(|run| run.path.as_str()).collect();
        grouped.sort_unstable();
        let mut all: Vec<&str> = runs.iter().map(|run| run.path.as_str()).collect();
        all.sort_unstable();
        prop_assert_eq!(grouped, all);
        prop_assert!(groups.len() <= overlap(&runs).div_ceil(fan_in));
        prop_assert!(groups.iter().all(|group| overlap(group) <= fan_in));
    }
}

#[test]
fn empty_input_plans_nothing() {
    let (_dir, storage) = directory();
    assert_eq!(survey_of(&[]).split(1, &[]), vec![]);
    assert_eq!(overlap(&[]), 0);
    assert_eq!(
        resources(0, 0, 1)
            .schedule(&storage, survey_of(&[]).layout())
            .passes,
        0
    );
    assert!(merge_groups(Vec::new(), 2).is_empty());
}

#[test]
fn fan_in_grows_with_the_budget() {
    let shape = RunShape::for_file(TARGET_RUN_BYTES, 20);
    assert_eq!(shape.fan_in(0), 1);
    let (small, large) = (shape.fan_in(64 << 20), shape.fan_in(1 << 30));
    assert!(
        small >= 64 && (15..=17).contains(&(large / small)),
        "{small} {large}"
    );
    assert!(shape.min_read_bytes(small) <= 64 << 20 && shape.min_read_bytes(small + 1) > 64 << 20);
}

#[test]
fn ranges_split_at_region_boundaries_when_possible() {
    let runs: Vec<RunMeta> = (0..4).map(|i| run(i, 0, 6399, 64, 100)).collect();
    let boundary = |number: u16| Bytes::copy_from_slice(&number.to_be_bytes());
    let regions = vec![boundary(100), boundary(1500), boundary(3333)];
    let ranges = survey_of(&runs).split(6400, &regions);
    let ends: Vec<&Bytes> = ranges.iter().map(|range| &range.end).collect();
    assert_eq!(ends[..2], [&regions[1], &regions[2]]);
    // After the last region boundary, ranges are split by size only.
    assert!(ranges.len() == 4 && ranges[3].bytes == 6400, "{ranges:?}");
}

/// Builds the summary of an input whose keys are spread evenly from `from` to `to`.
fn uniform(seed: u64, from: u64, to: u64) -> RunSummary {
    let key = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
    let positions = sample_positions(SUMMARY_KEYS, seed);
    RunSummary {
        runs: 3,
        bytes: 1 << 30,
        overlap: 3,
        min_key: key(from),
        max_key: key(to),
        keys: positions
            .map(|at| key(from + (at * (to - from) as f64) as u64))
            .collect(),
        ..RunSummary::default()
    }
}

/// A survey retains far fewer keys than it is given, and each input has far fewer than there are ranges.
#[test]
fn survey_of_many_inputs_gives_ranges_of_similar_size() {
    const INPUTS: u32 = 3000;
    const KEYS: u64 = 1 << 40;
    let mut survey = RunSurvey::new(KeyRange::default(), INPUTS as usize);
    (0..INPUTS).for_each(|number| survey.add(number, &uniform(number.into(), 0, KEYS)));
    assert_eq!(survey.layout().overlap, 3 * u64::from(INPUTS));
    let ranges = survey.split(15 << 30, &[]);
    assert_eq!(ranges.len(), 200);
    let number = |key: &Bytes| u64::from_be_bytes(*key.first_chunk().unwrap()) as f64;
    for range in &ranges {
        let share = (number(&range.end) - number(&range.start)) * 200.0 / KEYS as f64;
        assert!((0.85..1.15).contains(&share), "{share}");
    }
}

#[test]
fn inputs_in_key_order_have_a_low_overlap_and_few_inputs_per_range() {
    const INPUTS: u32 = 3000;
    let mut survey = RunSurvey::new(KeyRange::default(), INPUTS as usize);
    for number in 0..INPUTS {
        // Neighbours share their last and first key.
        let from = u64::from(number) << 20;
        survey.add(number, &uniform(number.into(), from, from + (1 << 20)));
    }
    assert!(survey.layout().overlap <= 12);
    for range in survey.split(10 << 30, &[]) {
        let found = survey.inputs_in(&range.range()).unwrap();
        assert!(found.inputs.len() <= 30, "{found:?}");
    }
}

/// Runs that share a boundary key overlap, but adjacent runs do not, so sorted input needs no merge.
#[test]
fn runs_sharing_a_key_overlap_but_adjacent_runs_do_not() {
    assert_eq!(overlap(&[run(0, 0, 10, 2, 1), run(1, 10, 20, 2, 1)]), 2);
    assert_eq!(overlap(&[run(0, 0, 10, 2, 1), run(1, 11, 20, 2, 1)]), 1);
}
