//! Tests the in-memory shuffle sort.

use super::*;

/// Partitions the entries by sampled split points, sorts each range separately, and concatenates the results.
fn shuffled(entries: &[Entry], policy: DuplicatePolicy) -> (Vec<Entry>, Duplicates) {
    let mut sample: Vec<&[u8]> = entries.iter().step_by(7).map(|(key, _)| &key[..]).collect();
    sample.sort_unstable();
    let points = split_points(&sample, 5);
    assert!(points.len() < 5 && points.is_sorted_by(|a, b| a < b));
    let mut ranges: Vec<Vec<ShuffleBatch>> = (0..=points.len())
        .map(|_| vec![ShuffleBatch::default()])
        .collect();
    for (key, value) in entries {
        let parcels = &mut ranges[points.partition_point(|point| point[..] <= key[..])];
        if !parcels.last().unwrap().has_capacity_for(key, value, 4096) {
            parcels.push(ShuffleBatch::default());
        }
        parcels.last_mut().unwrap().push(key, value);
    }
    let (mut all, mut found, mut batch) = (Vec::new(), Duplicates::default(), KvBatch::new());
    for parcels in ranges {
        let sent = |parcel: ShuffleBatch| ShuffleBatch::from_bytes(parcel.into_bytes()).unwrap();
        let mut parcels: Vec<ShuffleBatch> = parcels.into_iter().map(sent).collect();
        let memory_bytes: usize = parcels.iter_mut().map(ShuffleBatch::shrink).sum();
        let (mut sorted, duplicates) = sort_shuffle_batches(parcels, policy);
        assert!(sorted.memory_bytes() <= memory_bytes);
        while sorted.next_batch(&mut batch, 10_000) {
            all.extend(batch.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
        }
        found.merge(duplicates);
    }
    (all, found)
}

#[test]
fn concatenated_ranges_contain_all_entries_in_order() {
    // The first 16 seeds cover every combination of size and key distribution.
    for seed in 0..ilmenite_testkit::by_tier(16, 40) {
        let (mut rng, count) = (rng(seed), [0, 1, 100, 20_000][seed as usize / 4 % 4]);
        let mut entries = match seed % 4 {
            0 => wild_entries(&mut rng, count),
            kind => index_entries(&mut rng, count, [1, 3000, u64::MAX][kind as usize - 1]),
        };
        let (all, _) = shuffled(&entries, DuplicatePolicy::Allow);
        let (different, found) = shuffled(&entries, DETECT);
        entries.sort();
        assert!(all == entries, "seed {seed}");
        let left_out = found.count() + found.collapsed.entries;
        entries.dedup_by(|a, b| a.0 == b.0);
        assert!(
            different == entries && left_out as usize == count - entries.len(),
            "seed {seed}"
        );
    }
}

#[test]
fn truncated_shuffle_batch_is_rejected() {
    let mut parcel = ShuffleBatch::default();
    parcel.push(b"key", b"value");
    parcel.push(b"", b"");
    let bytes = parcel.into_bytes();
    let entries =
        |end: usize| ShuffleBatch::from_bytes(bytes[..end].to_vec()).map(|parcel| (end, parcel.entries()));
    assert_eq!(
        (0..=bytes.len()).filter_map(entries).collect::<Vec<_>>(),
        [(0, 0), (16, 1), (24, 2)]
    );
}

/// The sort skips a group's common prefix. It must stay correct when the first or last key of the group ends
/// or differs at any offset within that prefix.
#[test]
fn keys_with_a_long_common_prefix_and_one_outlier_are_sorted() {
    let value = |first: u8| [[first; 8], [0; 8], [7; 8], [0; 8], [7; 8]].concat();
    for at in 0..40 {
        for (end, place) in [(&[][..], 0), (&[], 200), (&[1], 0), (&[9], 200)] {
            let key = |row: u8| [value(row % 2), vec![row.wrapping_mul(37)]].concat();
            let mut keys: Vec<Vec<u8>> = (0..200).map(key).collect();
            keys.insert(place, [&value(1)[..at], end].concat());
            let mut parcel = ShuffleBatch::default();
            keys.iter().for_each(|key| parcel.push(key, b""));
            let (sorted, _) = sort_shuffle_batches(vec![parcel], DuplicatePolicy::Allow);
            keys.sort();
            assert!(sorted.iter().map(|(key, _)| key).eq(&keys), "{end:?} at {at}");
        }
    }
}
