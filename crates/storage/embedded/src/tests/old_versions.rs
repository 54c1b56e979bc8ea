//! Tests that old versions cost little time and space, and that the shortcuts never change a result.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::maintenance::collect_garbage;
use crate::scan::STEPS;
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_storage_testing::fjall_control;

type Rows = BTreeMap<String, String>;
type Writes = BTreeMap<String, Option<String>>;

const KEYS: usize = 48;
const CHILD: &str = "ILMENITE_TEST_OLD_VERSIONS";

fn key(row: usize) -> String {
    format!("pA{row:05}")
}

/// Returns options for a dedicated keyspace, for a slot, or for a slot that is soon promoted.
fn options(layout: u64) -> EmbeddedOptions {
    let (dedicated, slot_bytes) = [(9, 0), (0, u64::MAX), (0, 64 << 10)][layout as usize % 3];
    EmbeddedOptions {
        sync: false,
        gc_life_time: Duration::ZERO,
        gc_interval: Duration::from_secs(3600),
        ..sharing_options(dedicated, slot_bytes)
    }
}

async fn commit(s: &EmbeddedStore, writes: impl IntoIterator<Item = (String, Option<String>)>) -> Timestamp {
    let checked = |(key, value): (String, Option<String>)| mutation(&key, value.as_deref(), Check::Unchanged);
    let request = CommitRequest {
        mutations: writes.into_iter().map(checked).collect(),
        start_ts: s.begin_timestamp().await.unwrap(),
        ..CommitRequest::default()
    };
    s.commit(request).await.unwrap()
}

async fn scan(s: &EmbeddedStore, ts: Timestamp, reverse: bool) -> Rows {
    let options = ScanOptions {
        reverse,
        ..ScanOptions::default()
    };
    scan_all(s, KeyRange::prefix(b"pA"), ts, options)
        .await
        .into_iter()
        .collect()
}

/// Returns the writes of a workload's transaction number `step`. Each one also stores its number.
fn transaction(seed: u64, step: u64) -> Writes {
    static LARGE: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| noise(5000));
    let mut rng = StdRng::seed_from_u64(seed << 32 | step);
    let first = rng.random_range(0..KEYS);
    let mut writes: Writes = match rng.random_range(0..4) {
        0 => (first..KEYS)
            .take(rng.random_range(1..20))
            .map(|row| (key(row), None))
            .collect(),
        1 => (first..KEYS)
            .step_by(2)
            .take(3)
            .map(|row| (key(row), Some(step.to_string())))
            .collect(),
        _ => [(key(first / 16 * 16 + 1), Some(format!("{step}{}{step}", *LARGE)))].into(),
    };
    writes.insert(key(KEYS), Some(step.to_string()));
    writes
}

/// The expected rows after each transaction of a workload.
struct Model {
    seed: u64,
    states: Vec<Rows>,
}

impl Model {
    fn after(&mut self, step: u64) -> &Rows {
        while self.states.len() as u64 <= step {
            let mut rows = self.states.last().cloned().unwrap_or_default();
            for (key, value) in transaction(self.seed, self.states.len() as u64) {
                match value {
                    Some(value) => rows.insert(key, value),
                    None => rows.remove(&key),
                };
            }
            self.states.push(rows);
        }
        &self.states[step as usize]
    }

    /// Compares random reads at `ts` with the state after `step`.
    async fn check(
        &mut self,
        s: &EmbeddedStore,
        (step, ts): (u64, Timestamp),
        rng: &mut StdRng,
    ) -> Result<(), Error> {
        let context = format!("seed {}, step {step}", self.seed);
        let rows = self.after(step);
        let mut bound = |rows| key(rng.random_range(rows)) + ["", "\0"][rng.random_range(0..2)];
        let (start, end) = (bound(0..KEYS / 2), bound(KEYS / 2..KEYS + 2));
        for reverse in [rng.random(), rng.random()] {
            let options = ScanOptions {
                reverse,
                batch_bytes: rng.random_range(1..50),
                ..ScanOptions::default()
            };
            let mut scan = s.scan(KeyRange::new(start.clone(), end.clone()), ts, options)?;
            let (mut found, mut batch) = (Vec::new(), KvBatch::new());
            while scan.next_batch(&mut batch).await? {
                found.extend(batch.iter().map(|(key, value)| (b(key), b(value))));
                let later = std::time::Instant::now() + Duration::from_secs(rng.random_range(0..9));
                s.core.scans.renew_idle(later);
            }
            if reverse {
                found.reverse();
            }
            let expected = rows
                .range(start.clone()..end.clone())
                .map(|(key, value)| (b(key), b(value)));
            assert!(expected.eq(found), "{context}, reverse {reverse}");
        }
        let mut ranges = (0..=KEYS)
            .step_by(7)
            .map(|row| KeyRange::new(key(row), key(row + 7)))
            .collect();
        let mut batch = KvBatch::new();
        s.read_ranges(&mut ranges, ts, &mut batch, usize::MAX, false)
            .await?;
        assert!(
            batch
                .iter()
                .eq(rows.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()))),
            "{context}"
        );
        let keys = [1, 17, rng.random_range(0..KEYS)].map(key);
        for (key, value) in keys.iter().zip(s.batch_get(&keys.each_ref().map(b), ts).await?) {
            assert!(
                value == rows.get(key).map(b) && value == s.get(key.as_bytes(), ts).await?,
                "{context}"
            );
        }
        Ok(())
    }

    /// Works like `check`, but requires an error below the safe point, and allows one only there.
    async fn check_or_too_old(&mut self, s: &EmbeddedStore, at: (u64, Timestamp), rng: &mut StdRng) {
        let was_readable = at.1 >= s.core.gc.safe_point();
        match self.check(s, at, rng).await {
            Err(Error::SnapshotTooOld { .. }) => assert!(at.1 < s.core.gc.safe_point()),
            outcome => assert!(outcome.is_ok() && was_readable, "{outcome:?}"),
        }
    }
}

async fn last_step(s: &EmbeddedStore, ts: Timestamp) -> Option<u64> {
    let value = s.get(key(KEYS).as_bytes(), ts).await.unwrap()?;
    String::from_utf8_lossy(&value).parse().ok()
}

/// Continues the workload while other threads read, collect garbage and flush. Any failure ends the process.
async fn run_until_killed(path: &str, seed: u64) {
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::abort();
    }));
    let options = EmbeddedOptions {
        gc_life_time: Duration::from_millis(seed % 2 * 20),
        memtable_bytes: 64 << 10,
        ..options(seed)
    };
    let s = Arc::new(EmbeddedStore::open(path, options).unwrap());
    let first = last_step(&s, Timestamp::MAX).await.map_or(0, |step| step + 1);
    let (collector, reader) = (s.clone(), s.clone());
    std::thread::spawn(move || {
        loop {
            collector.run_gc().unwrap();
            std::thread::sleep(Duration::from_millis(7));
        }
    });
    let start = move || {
        (
            Model {
                seed,
                states: Vec::new(),
            },
            StdRng::seed_from_u64(seed + first),
        )
    };
    tokio::spawn(async move {
        let (mut model, mut rng) = start();
        loop {
            let ts = reader.begin_timestamp().await.unwrap();
            if let Some(step) = last_step(&reader, ts).await {
                model.check(&reader, (step, ts), &mut rng).await.unwrap();
            }
            reader.unlock(ts, None).await.unwrap();
        }
    });
    let ((mut model, mut rng), mut history) = (start(), Vec::new());
    for step in first..first + 10_000 {
        let ts = commit(&s, transaction(seed, step)).await;
        println!("ack {step} {ts}");
        history.push((step, ts));
        let earlier = history[rng.random_range(history.len().saturating_sub(12)..history.len())];
        model.check_or_too_old(&s, earlier, &mut rng).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_match_the_model_during_collection_and_after_crashes() {
    // This test starts itself again as its child process.
    if let Ok(arguments) = std::env::var(CHILD) {
        let (seed, path) = arguments.split_once(' ').unwrap();
        return run_until_killed(path, seed.parse().unwrap()).await;
    }
    for seed in 0..rounds(3, 30) {
        let dir = tempfile::tempdir().unwrap();
        let (mut model, mut rng) = (
            Model {
                seed,
                states: Vec::new(),
            },
            StdRng::seed_from_u64(seed),
        );
        for _ in 0..3 {
            let mut child = Command::new(std::env::current_exe().unwrap())
                .args(["reads_match_the_model_during_collection", "--nocapture"])
                .env(CHILD, format!("{seed} {}", dir.path().join("db").display()))
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let mut acknowledged = BufReader::new(child.stdout.take().unwrap())
                .lines()
                .filter_map(|line| {
                    let (step, ts) = line.as_ref().ok()?.split_once("ack ")?.1.split_once(' ')?;
                    Some((step.parse::<u64>().ok()?, Timestamp(ts.parse().ok()?)))
                });
            let wanted = rng.random_range(50..200);
            let mut history: Vec<_> = acknowledged.by_ref().take(wanted).collect();
            child.kill().unwrap();
            child.wait().unwrap();
            assert_eq!(history.len(), wanted, "the child failed with seed {seed}");
            history.extend(acknowledged);
            let s = open_with(&dir, options(seed));
            let now = s.timestamp().await.unwrap();
            let step = last_step(&s, now).await.unwrap();
            assert!(step >= history.last().unwrap().0);
            model.check(&s, (step, now), &mut rng).await.unwrap();
            for at in history {
                model.check_or_too_old(&s, at, &mut rng).await;
            }
        }
    }
}

#[tokio::test]
async fn scans_skip_deleted_keys_and_old_versions_in_both_directions() {
    for (layout, reverse) in [(0, false), (0, true), (1, false), (1, true)] {
        let dir = tempfile::tempdir().unwrap();
        let s = open_with(
            &dir,
            EmbeddedOptions {
                read_thresholds: ReadThresholds::default(),
                ..options(layout)
            },
        );
        let full = commit(&s, (0..3000).map(|row| (key(row), Some("v".into())))).await;
        let mut now = commit(&s, (1..2999).map(|row| (key(row), None))).await;
        for version in 0..500 {
            now = commit(&s, [(key(1500), Some(version.to_string()))]).await;
        }
        // The first scans find the spans, unless the background thread has already done so.
        for attempt in 0.. {
            STEPS.set(0);
            assert!(scan(&s, now, reverse).await.values().eq(["v", "499", "v"]));
            if STEPS.get() < 150 {
                break;
            }
            assert!(attempt < 500, "{} entries were read", STEPS.get());
        }
        assert_eq!(scan(&s, full, reverse).await.len(), 3000);
    }
}

#[tokio::test]
async fn counter_next_to_a_large_value_stores_that_value_once() {
    let dir = tempfile::tempdir().unwrap();
    let (s, large) = (open_with(&dir, options(0)), noise(100_000));
    for count in 0..100 {
        commit(&s, [(key(0), Some(format!("{count}{large}{count}")))]).await;
    }
    assert!(s.core.keyspaces.lookup(b"pA").unwrap().known_size().bytes < 150_000);
    gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 98, "the newest version and its base remain");
    assert_eq!(
        get_now(&s, &key(0)).await.unwrap(),
        Some(b(format!("99{large}99")))
    );
    commit(&s, [(key(0), None)]).await;
    gc::settle().await;
    assert_eq!(s.run_gc().unwrap(), 3);
}

#[tokio::test]
async fn garbage_and_reclaimable_space_survive_restarts() {
    for layout in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let files = |s: &EmbeddedStore| s.core.keyspaces.lookup(b"pA").unwrap().inner.clone();
        let (s, large) = (open_with(&dir, options(layout)), noise(100_000));
        commit(&s, (0..100).map(|row| (key(row), Some(large.clone())))).await;
        commit(&s, (1..100).map(|row| (key(row), None))).await;
        fjall_control::flush_and_wait(&files(&s));
        drop(s);
        let s = open_with(&dir, options(layout));
        s.core
            .keyspaces
            .compactions
            .delay_reclaim(&files(&s), Duration::from_secs(3600));
        gc::settle().await;
        assert_eq!(collect_garbage(&s.core, false).unwrap(), 198);
        drop(s);
        let s = open_with(&dir, options(layout));
        wait_until("the space is free", || files(&s).disk_space() < 200_000);
    }
}

#[tokio::test]
async fn retention_callback_and_recent_reads_limit_the_safe_point() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_with(&dir, options(0));
    let old = commit(&s, [(key(0), Some("old".into()))]).await;
    commit(&s, [(key(0), Some("new".into()))]).await;
    gc::settle().await;
    // Stop the periodic rounds, which a short retention would start.
    s.close().await.unwrap();
    let is_readable_after = |retention, rounds| {
        s.set_gc_retention(Arc::new(move || retention));
        for _ in 0..rounds {
            collect_garbage(&s.core, true).unwrap();
        }
        s.core.gc.check_readable(old).is_ok()
    };
    assert!(is_readable_after(Duration::from_secs(3600), 2));
    assert!(
        is_readable_after(Duration::ZERO, 1),
        "it was read since the previous round"
    );
    assert!(!is_readable_after(Duration::ZERO, 2));
}

#[tokio::test]
async fn idle_scan_does_not_pin_flushed_memtables() {
    let dir = tempfile::tempdir().unwrap();
    let s = open_with(&dir, options(0));
    let ts = commit(&s, (0..9).map(|row| (key(row), Some("v".into())))).await;
    let options = ScanOptions {
        reverse: true,
        batch_bytes: 1,
        ..ScanOptions::default()
    };
    let (mut scan, mut batch) = (
        s.scan(KeyRange::prefix(b"pA"), ts, options).unwrap(),
        KvBatch::new(),
    );
    scan.next_batch(&mut batch).await.unwrap();
    let keyspace = s.core.keyspaces.lookup(b"pA").unwrap();
    let is_freed = fjall_control::watch_memtable(&keyspace.inner);
    fjall_control::flush_and_wait(&keyspace.inner);
    commit(&s, [(key(7), None)]).await;
    wait_until("the memtable is freed", is_freed);
    scan.next_batch(&mut batch).await.unwrap();
    assert_eq!(batch.key(0), key(7).as_bytes());
}
