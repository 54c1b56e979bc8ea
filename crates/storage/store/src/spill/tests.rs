//! Tests the spill files of transactions against a list of writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::run_set::MERGE_WIDTH;
use super::{RunSet, SpillDir, Write};
use crate::{Check, Error, KeyRange};

const KEYS: u32 = 600;

fn directory(quota_bytes: Option<u64>) -> Arc<SpillDir> {
    SpillDir::new(std::env::temp_dir(), quota_bytes, None)
}

/// Returns a key. Some keys are longer than a block, so that the runs have several levels of index blocks.
fn key(number: u32) -> Bytes {
    let padding = if number.is_multiple_of(50) { 9000 } else { 100 };
    format!("{number:04}{}", "k".repeat(padding)).into()
}

fn put(value: impl Into<Bytes>, epoch: u64) -> Write {
    Write {
        value: Some(value.into()),
        check: Check::None,
        epoch,
    }
}

fn random_write(rng: &mut StdRng, epoch: u64) -> Write {
    Write {
        value: [None, Some(Bytes::new()), Some(epoch.to_string().into())][rng.random_range(0..3)].clone(),
        check: [Check::Unchanged, Check::MustNotExist][rng.random_range(0..2)],
        epoch,
    }
}

fn compare(runs: &RunSet, history: &[(u32, Write)], rng: &mut StdRng) {
    let mut model: BTreeMap<u32, Write> = BTreeMap::new();
    for (number, write) in history {
        let write = match model.get(number) {
            Some(earlier) => write.clone().after(earlier),
            None => write.clone(),
        };
        model.insert(*number, write);
    }
    let (from, len) = (rng.random_range(0..KEYS), rng.random_range(0..KEYS));
    for number in from..from + 20 {
        let expected = model.get(&number).map(|write| write.value.clone());
        assert_eq!(runs.get(&key(number)).unwrap(), expected, "key {number}");
    }
    let expected = model
        .range(from..from + len)
        .map(|(n, write)| (key(*n), write.clone()));
    let mut expected: Vec<_> = expected.collect();
    for reverse in [false, true] {
        let scan = runs.scan(&KeyRange::new(key(from), key(from + len)), reverse);
        let found: Vec<_> = scan.unwrap().map(Result::unwrap).collect();
        assert!(found == expected, "{len} keys from {from}, reverse: {reverse}");
        expected.reverse();
    }
}

#[tokio::test]
async fn runs_match_a_model_across_merges_and_rollbacks() {
    let (dir, mut rng) = (directory(None), StdRng::seed_from_u64(ilmenite_testkit::seed()));
    let (mut runs, mut history) = (RunSet::default(), Vec::new());
    let (mut savepoints, mut epoch) = (Vec::new(), 0);
    for _ in 0..ilmenite_testkit::rounds(150, 1000) {
        let mut versions = Vec::new();
        for _ in 0..3 {
            epoch += 1;
            if rng.random_ratio(1, 4) {
                savepoints.push(epoch);
            }
            for number in (rng.random_range(0..KEYS)..KEYS).step_by(rng.random_range(3..40)) {
                let write = random_write(&mut rng, epoch);
                versions.push((key(number), write.clone()));
                history.push((number, write));
            }
        }
        let oldest_savepoint = savepoints.first().copied().unwrap_or(u64::MAX);
        runs = runs.with(&dir, versions, oldest_savepoint).await.unwrap();
        assert!(runs.runs() < 3 * MERGE_WIDTH);
        match rng.random_range(0..12) {
            0 => savepoints.clear(),
            1 | 2 if !savepoints.is_empty() => {
                savepoints.truncate(rng.random_range(1..=savepoints.len()));
                let undone_from = savepoints[savepoints.len() - 1];
                runs.roll_back(undone_from);
                history.retain(|(_, write)| write.epoch < undone_from);
            }
            _ => {}
        }
        compare(&runs, &history, &mut rng);
    }
    runs.roll_back(0);
    assert!(runs.is_empty());
    assert_eq!(dir.used_bytes(), 0);
}

#[tokio::test]
async fn every_key_of_a_run_with_several_index_levels_is_found() {
    let versions = (0..KEYS).map(|number| (key(number), put(vec![0; 3000], 0)));
    let (dir, empty) = (directory(None), RunSet::default());
    let runs = empty.with(&dir, versions.collect(), u64::MAX).await.unwrap();
    for number in 0..KEYS {
        assert!(runs.get(&key(number)).unwrap().is_some(), "key {number}");
    }
}

#[tokio::test]
async fn merge_discards_versions_that_no_savepoint_needs() {
    let (dir, mut runs) = (directory(None), RunSet::default());
    for epoch in 0..MERGE_WIDTH as u64 {
        let versions = vec![(key(1), put(vec![0; 100_000], epoch))];
        runs = runs.with(&dir, versions, u64::MAX).await.unwrap();
    }
    assert_eq!((runs.runs(), dir.used_bytes() / 100_000), (1, 1));
}

#[tokio::test]
async fn failed_or_cancelled_spill_changes_nothing() {
    let dir = directory(Some(6 << 20));
    let first = vec![(key(1), put("old", 0))];
    let runs = RunSet::default().with(&dir, first, u64::MAX).await.unwrap();
    let megabytes = |count| Vec::from_iter((0..count).map(|n| (key(n), put(vec![0; 1 << 20], 1))));
    let refused = runs.with(&dir, megabytes(7), u64::MAX).await;
    assert!(matches!(refused, Err(Error::SpillQuotaExceeded { .. })));
    assert!(runs.with(&dir, megabytes(5), u64::MAX).now_or_never().is_none());
    assert_eq!(runs.get(&key(1)).unwrap(), Some(Some("old".into())));
    assert_eq!((runs.get(&key(2)).unwrap(), dir.used_bytes()), (None, 0));
}
