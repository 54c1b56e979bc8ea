//! Tests that scans skip the old rows of a rewritten table, and only if no reader needs them.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::entries::EntryIter;
use crate::scan::EmbeddedScan;
use crate::staged::View;
use ilmenite_fjall_internals::sst::{ReadBounds, VersionReader};
use ilmenite_storage_testing::fjall_control;

const ROWS: usize = 400;

type Rows = BTreeMap<String, String>;

fn key(row: usize) -> String {
    format!("pA{row:04}")
}

/// Returns a value of which eight fill a block.
fn value(round: usize) -> String {
    format!("{round:1000}")
}

async fn hold_gc(s: &EmbeddedStore, ts: Timestamp) {
    let id = "test".into();
    s.set_gc_hold(GcHold { id, ts }).await.unwrap();
}

async fn open_store(dir: &tempfile::TempDir) -> EmbeddedStore {
    let options = EmbeddedOptions {
        sync: false,
        gc_life_time: Duration::ZERO,
        ..production_options()
    };
    let s = open_with(dir, options);
    hold_gc(&s, s.timestamp().await.unwrap()).await;
    s
}

async fn rewrite(s: &EmbeddedStore, ts: Timestamp, keys: &[String], round: usize) {
    let value = value(round);
    let rows = Vec::from_iter(keys.iter().map(|key| (&key[..], &value[..])));
    ingest(s, KeyRange::prefix(b"pA"), ts, &rows).await;
}

fn read(s: &EmbeddedStore, view: View, ts: Timestamp, range: &KeyRange) -> Rows {
    let options = ScanOptions {
        batch_bytes: 20_000,
        bypass_cache: true,
        ..ScanOptions::default()
    };
    let mut scan = EmbeddedScan::new(s.core.keyspaces.clone(), view, range, ts, options);
    let (mut rows, mut batch) = (Rows::new(), KvBatch::new());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    while scan.read_batch(&mut batch).unwrap() {
        rows.extend(batch.iter().map(|(key, value)| (text(key), text(value))));
    }
    rows
}

fn read_all(s: &EmbeddedStore, ts: Timestamp) -> Rows {
    read(s, s.core.keyspaces.view(), ts, &KeyRange::prefix(b"pA"))
}

/// Returns the number of entries that a reader passes.
fn entries(s: &EmbeddedStore, ts: Timestamp, may_skip: bool) -> usize {
    let keyspaces = &s.core.keyspaces;
    let bounds = ReadBounds {
        reader: Some(VersionReader { ts, may_skip }),
        ..ReadBounds::onward(&[])
    };
    let mut iter = EntryIter::open(
        keyspaces,
        &keyspaces.view(),
        &keyspaces.lookup(b"pA").unwrap(),
        bounds,
    )
    .unwrap();
    std::iter::from_fn(|| iter.advance().unwrap().then_some(())).count()
}

/// Creates the table, and returns its keys and the timestamp of its rows.
async fn load(s: &EmbeddedStore) -> (Vec<String>, Timestamp) {
    let (keys, ts) = (Vec::from_iter((0..ROWS).map(key)), s.timestamp().await.unwrap());
    rewrite(s, ts, &keys, 0).await;
    (keys, ts)
}

fn rows_of(keys: &[String], round: usize) -> Rows {
    keys.iter().map(|key| (key.clone(), value(round))).collect()
}

#[tokio::test]
async fn one_scan_lets_later_scans_skip_the_old_rows() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_store(&dir).await;
    let (keys, old) = load(&s).await;
    let new = s.timestamp().await.unwrap();
    rewrite(&s, new, &keys, 1).await;
    assert_eq!(entries(&s, new, true), 2 * ROWS);
    wait_until("a scan skips the old rows", || {
        assert_eq!(read_all(&s, new), rows_of(&keys, 1));
        entries(&s, new, true) == ROWS
    });
    assert_eq!([entries(&s, new, false), entries(&s, old, true)], [2 * ROWS; 2]);
    assert_eq!(read_all(&s, old), rows_of(&keys, 0));
}

#[tokio::test]
async fn scan_that_began_before_a_rewrite_reads_the_old_rows() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_store(&dir).await;
    let keys = Vec::from_iter((0..ROWS).map(key));
    // The scan has not opened the second SST when the rewrite is found.
    let old = s.timestamp().await.unwrap();
    for half in keys.chunks(ROWS / 2) {
        rewrite(&s, old, half, 0).await;
    }
    let (ts, keyspaces) = (s.timestamp().await.unwrap(), &s.core.keyspaces);
    let bounds = ReadBounds {
        reader: Some(VersionReader { ts, may_skip: true }),
        ..ReadBounds::onward(&[])
    };
    let mut early = EntryIter::open(
        keyspaces,
        &keyspaces.view(),
        &keyspaces.lookup(b"pA").unwrap(),
        bounds,
    )
    .unwrap();
    rewrite(&s, ts, &keys, 1).await;
    wait_until("a scan skips the old rows", || {
        read_all(&s, ts).len() == ROWS && entries(&s, ts, true) == ROWS
    });
    assert_eq!(
        std::iter::from_fn(|| early.advance().unwrap().then_some(())).count(),
        ROWS
    );
}

#[tokio::test]
async fn uncommitted_writes_supersede_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_store(&dir).await;
    let (keys, _) = load(&s).await;
    let (txn, value) = (s.begin_timestamp().await.unwrap(), value(1));
    let rows = Vec::from_iter(keys.iter().map(|key| (&key[..], Some(&value[..]))));
    staged::stage(&s, txn, &rows).await.unwrap();
    for _ in 0..3 {
        let own = read(&s, s.core.keyspaces.view_of(txn), txn, &KeyRange::prefix(b"pA"));
        assert_eq!(own, rows_of(&keys, 1));
    }
    assert_eq!(read_all(&s, s.timestamp().await.unwrap()), rows_of(&keys, 0));
}

/// Runs random rewrites, commits and garbage collections, and compares scans at old and new timestamps with a
/// model. Returns the number of rounds in which a scan could skip entries.
async fn run_history(seed: u64) -> usize {
    let (dir, mut random) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
    let s = open_store(&dir).await;
    let (keys, ts) = load(&s).await;
    let (mut states, mut skipping) = (vec![(ts, rows_of(&keys, 0))], 0);
    let range = |random: &mut StdRng| {
        let start = random.random_range(0..ROWS / 2).saturating_sub(ROWS / 4);
        start..random.random_range(start + 1..2 * ROWS).min(ROWS)
    };
    for round in 1..25 {
        let mut rows = states[states.len() - 1].1.clone();
        match random.random_range(0..8) {
            0..=2 => {
                let mut live = keys[range(&mut random)].to_vec();
                live.retain(|key| rows.contains_key(key));
                rewrite(&s, s.timestamp().await.unwrap(), &live, round).await;
                rows.extend(rows_of(&live, round));
            }
            3..=5 => {
                let (step, new) = (
                    random.random_range(1..60),
                    random.random_bool(0.6).then(|| value(round)),
                );
                let changed = keys[range(&mut random)].iter().step_by(step);
                write(
                    &s,
                    &Vec::from_iter(changed.clone().map(|key| (&key[..], new.as_deref()))),
                )
                .await;
                for key in changed {
                    rows.remove(key);
                    rows.extend(new.clone().map(|new| (key.clone(), new)));
                }
            }
            6 => fjall_control::flush_and_wait(&s.core.keyspaces.lookup(b"pA").unwrap().inner),
            _ => {
                states.drain(..random.random_range(0..states.len()));
                hold_gc(&s, states[0].0).await;
                s.run_gc().unwrap();
            }
        }
        let now = s.timestamp().await.unwrap();
        states.push((now, rows));
        for _ in 0..4 {
            let (ts, rows) = &states[random.random_range(0..2 * states.len()).min(states.len() - 1)];
            let part = range(&mut random);
            let (start, end) = (key(part.start), key(part.end));
            let found = read(
                &s,
                s.core.keyspaces.view(),
                *ts,
                &KeyRange::new(start.clone(), end.clone()),
            );
            assert!(
                found.iter().eq(rows.range(start..end)),
                "seed {seed}, round {round}"
            );
        }
        skipping += usize::from(entries(&s, now, true) < entries(&s, now, false));
    }
    skipping
}

#[tokio::test]
async fn scans_of_rewritten_rows_match_a_model() {
    let (seeds, mut skipping) = (by_tier(6, 200), 0);
    for seed in 0..seeds {
        skipping += run_history(seed).await;
    }
    assert!(
        skipping as u64 > seeds,
        "scans skipped entries in only {skipping} rounds"
    );
}
