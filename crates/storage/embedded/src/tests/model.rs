//! A property test that compares the store with an in-memory model of MVCC versions.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use ilmenite_store::StagedWrites;

/// Returns one of 12 keys in three partitions and the default keyspace. Some keys contain zero bytes, to
/// exercise escaping.
fn key(i: u8) -> Vec<u8> {
    match i % 12 {
        i @ 0..=3 => vec![b'p', b'A', i % 2 * 0xff, i],
        i @ 4..=6 => vec![b'p', b'B', 0, i],
        i @ 7..=8 => vec![b'p', b'C', i],
        9 => vec![b'k'],
        10 => vec![b'k', 0],
        _ => vec![b'q', 0xff, 0],
    }
}

/// Returns a value for a key. In the first partition, most values are large and similar, and become deltas.
fn value(key: u8, v: u8) -> Vec<u8> {
    let padding = if key < 4 && v >= 32 {
        crate::delta::MIN_VALUE_BYTES
    } else {
        0
    };
    [vec![v; 3], vec![7; padding]].concat()
}

/// A read of a random key range at the timestamp of an earlier operation.
#[derive(Debug, Clone)]
struct Read {
    from: u8,
    to: u8,
    behind: bool,
    back: usize,
    batch: u8,
    limit: u8,
}

#[derive(Debug, Clone)]
enum Op {
    /// A commit of key-value pairs. A `None` value deletes the key.
    Commit(Vec<(u8, Option<u8>)>),
    /// An ingest into one partition at the timestamp of an earlier operation.
    Ingest {
        partition: u8,
        keys: Vec<u8>,
        back: usize,
    },
    /// A large transaction that stores its writes in several sets (pieces) before it ends, with reads by
    /// other transactions after each piece. The last piece is undone if `undone` is set. The transaction
    /// commits if `commits` is set, and otherwise rolls back.
    Large {
        pieces: Vec<Vec<(u8, Option<u8>)>>,
        undone: bool,
        commits: bool,
    },
    Gc {
        back: usize,
    },
    DropPartition(u8),
    DropBetween(u8, u8),
    Read(Read),
    Reopen,
}

fn op() -> impl Strategy<Value = Op> {
    let pairs = prop::collection::vec((0u8..12, prop::option::weighted(0.7, any::<u8>())), 1..5);
    prop_oneof![
        6 => pairs.clone().prop_map(Op::Commit),
        3 => (prop::collection::vec(pairs, 1..4), any::<bool>(), prop::bool::weighted(0.7))
            .prop_map(|(pieces, undone, commits)| Op::Large { pieces, undone, commits }),
        2 => (0u8..3, prop::collection::vec(0u8..12, 1..5), 0usize..6)
            .prop_map(|(partition, keys, back)| Op::Ingest { partition, keys, back }),
        2 => (0usize..6).prop_map(|back| Op::Gc { back }),
        1 => (0u8..3).prop_map(Op::DropPartition),
        1 => (0u8..12, 0u8..12).prop_map(|(a, b)| Op::DropBetween(a, b)),
        6 => (0u8..13, 0u8..13, any::<bool>(), 0usize..6, any::<u8>(), 1u8..20)
            .prop_map(|(from, to, behind, back, batch, limit)| Op::Read(Read { from, to, behind, back, batch, limit })),
        1 => Just(Op::Reopen),
    ]
}

#[derive(Default)]
struct Model {
    versions: BTreeMap<Vec<u8>, BTreeMap<Timestamp, Option<Vec<u8>>>>,
    /// The timestamps at which reads are tested, oldest first.
    times: Vec<Timestamp>,
    /// The start and commit timestamps of each committed large transaction.
    large: Vec<(Timestamp, Timestamp)>,
    safe_point: Timestamp,
}

impl Model {
    fn at(&self, key: &[u8], ts: Timestamp) -> Option<&Vec<u8>> {
        let (_, value) = self.versions.get(key)?.range(..=ts).next_back()?;
        value.as_ref()
    }

    fn rows(&self, range: &KeyRange, ts: Timestamp) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.versions
            .keys()
            .filter(|key| range.contains(key))
            .filter_map(|key| Some((key.clone(), self.at(key, ts)?.clone())))
            .collect()
    }

    fn time(&self, back: usize) -> Timestamp {
        self.times[self.times.len() - 1 - back.min(self.times.len() - 1)]
    }
}

/// Returns options with which partitions start in both kinds of keyspace, and are promoted after some writes.
fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        sync: false,
        gc_life_time: Duration::ZERO,
        gc_interval: Duration::from_secs(3600),
        ..sharing_options(1, 1 << 10)
    }
}

async fn step(dir: &tempfile::TempDir, store: &mut Option<EmbeddedStore>, model: &mut Model, op: &Op) {
    let s = store.as_ref().unwrap();
    match op {
        Op::Commit(pairs) => commit(s, model, pairs).await,
        Op::Ingest {
            partition,
            keys,
            back,
        } => ingest_keys(s, model, *partition, keys, *back).await,
        Op::Large {
            pieces,
            undone,
            commits,
        } => write_large(s, model, pieces, *undone, *commits).await,
        Op::Gc { back } => {
            let ts = model.time(*back).max(model.safe_point);
            let hold = GcHold {
                id: "model".into(),
                ts,
            };
            s.set_gc_hold(hold).await.unwrap();
            // The safe point has millisecond granularity. Let the clock pass the GC hold's timestamp, so that
            // the hold and not the clock limits the safe point.
            tokio::time::sleep(Duration::from_millis(2)).await;
            s.run_gc().unwrap();
            model.safe_point = s.gc_safe_point().await.unwrap();
            let during = model
                .large
                .iter()
                .any(|(began, commit_ts)| (*began..*commit_ts).contains(&ts));
            assert!(model.safe_point == ts || (during && model.safe_point < ts));
        }
        Op::DropPartition(partition) => {
            let range = KeyRange::prefix(&[b'p', b"ABC"[*partition as usize]]);
            s.delete_range(range.clone()).await.unwrap();
            model.versions.retain(|k, _| !range.contains(k));
        }
        Op::DropBetween(from, to) => {
            let range = KeyRange::new(key(*from), key(*to));
            s.delete_range(range.clone()).await.unwrap();
            model
                .versions
                .retain(|k, _| !range.contains(k) || range.is_empty());
        }
        Op::Read(read) => read_all(s, model, read).await,
        Op::Reopen => {
            store.take();
            *store = Some(EmbeddedStore::open(dir.path().join("db"), options()).unwrap());
        }
    }
}

async fn commit(s: &EmbeddedStore, model: &mut Model, pairs: &[(u8, Option<u8>)]) {
    let unique: BTreeMap<_, _> = pairs
        .iter()
        .map(|(k, v)| (key(*k), v.map(|v| value(*k, v))))
        .collect();
    let start_ts = s.begin_timestamp().await.unwrap();
    let mutations = unique.iter().map(|(k, v)| Mutation {
        key: b(k),
        value: v.as_ref().map(b),
        check: Check::Unchanged,
    });
    let commit_ts = s
        .commit(CommitRequest {
            start_ts,
            mutations: mutations.collect(),
            ..CommitRequest::default()
        })
        .await
        .unwrap();
    for (k, v) in unique {
        model.versions.entry(k).or_default().insert(commit_ts, v);
    }
    model.times.push(commit_ts);
}

type Writes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

async fn write_large(
    s: &EmbeddedStore,
    model: &mut Model,
    pieces: &[Vec<(u8, Option<u8>)>],
    undone: bool,
    commits: bool,
) {
    let start_ts = s.begin_timestamp().await.unwrap();
    let mut stage = s.stage(start_ts).unwrap();
    // For each `StagedWrites::write` call, the writes that were stored and the mutations that stay in memory
    // until the commit.
    let mut written: Vec<(Writes, Vec<Mutation>)> = Vec::new();
    for pairs in pieces {
        let mut unique: Writes = pairs
            .iter()
            .map(|(k, v)| (key(*k), v.map(|v| value(*k, v))))
            .collect();
        let mutations = unique.iter().map(|(k, v)| Mutation {
            key: b(k),
            value: v.as_ref().map(b),
            check: Check::Unchanged,
        });
        let kept = stage.write(mutations.collect()).await.unwrap();
        unique.retain(|key, _| kept.iter().all(|mutation| *mutation.key != **key));
        written.push((unique, kept));
        model.times.push(s.timestamp().await.unwrap());
        read_during(s, model).await;
        check_own(&*stage, model, start_ts, &written).await;
    }
    if undone {
        stage.undo_to(written.len() - 1);
        written.pop();
        check_own(&*stage, model, start_ts, &written).await;
    }
    if !commits {
        s.unlock(start_ts, None).await.unwrap();
        return;
    }
    let (staged, kept): (Vec<_>, Vec<_>) = written.into_iter().unzip();
    let kept: BTreeMap<_, _> = kept.into_iter().flatten().map(|m| (m.key.to_vec(), m)).collect();
    let values = kept
        .iter()
        .map(|(key, m)| (key.clone(), m.value.as_ref().map(|v| v.to_vec())));
    let all: Vec<_> = staged.into_iter().flatten().chain(values).collect();
    let request = CommitRequest {
        start_ts,
        mutations: kept.into_values().collect(),
        ..CommitRequest::default()
    };
    let commit_ts = s.commit(request).await.unwrap();
    for (k, v) in all {
        model.versions.entry(k).or_default().insert(commit_ts, v);
    }
    model.times.push(commit_ts);
    model.large.push((start_ts, commit_ts));
}

/// Checks that other readers see none of an active transaction's staged writes.
async fn read_during(s: &EmbeddedStore, model: &Model) {
    for back in [0, 2] {
        let read = Read {
            from: 0,
            to: 12,
            behind: false,
            back,
            batch: 9,
            limit: 19,
        };
        read_all(s, model, &read).await;
    }
}

/// Checks that the transaction sees its start snapshot together with its own staged writes, although those
/// have later timestamps.
async fn check_own(
    stage: &dyn StagedWrites,
    model: &Model,
    start_ts: Timestamp,
    written: &[(Writes, Vec<Mutation>)],
) {
    let keys: Vec<Bytes> = (0..12).map(|i| b(key(i))).collect();
    let own = stage.batch_get(&keys, start_ts).await.unwrap();
    for (key, own) in keys.iter().zip(own) {
        let staged = written.iter().rev().find_map(|(writes, _)| writes.get(&key[..]));
        let expected = match staged {
            Some(value) => value.as_ref(),
            None => model.at(key, start_ts),
        };
        assert_eq!(own.as_deref(), expected.map(Vec::as_slice), "{key:?}");
    }
}

async fn ingest_keys(s: &EmbeddedStore, model: &mut Model, partition: u8, keys: &[u8], back: usize) {
    let prefix = [b'p', b"ABC"[partition as usize]];
    let unique: BTreeMap<_, _> = keys
        .iter()
        .map(|k| key(*k))
        .filter(|k| k.starts_with(&prefix))
        .map(|k| (k, b"ingested".to_vec()))
        .collect();
    let ts = model.time(back);
    if model
        .large
        .iter()
        .any(|(began, commit_ts)| (*began..*commit_ts).contains(&ts))
    {
        // Skip an ingest whose timestamp is between a large transaction's start and commit. This cannot
        // happen in production; see `Store::has_staged_writes_at`.
        return;
    }
    if ts < model.safe_point {
        assert!(s.ingest(KeyRange::prefix(&prefix), ts).await.is_err());
        return;
    }
    // Skip keys that already have a version at this timestamp. In production, an index ingest has its own
    // timestamp, which never equals a commit timestamp.
    let fresh = |k: &Vec<u8>| model.versions.get(k).is_none_or(|v| !v.contains_key(&ts));
    let mut batch = KvBatch::new();
    for (k, v) in unique.iter().filter(|(k, _)| fresh(k)) {
        batch.push(k, v);
    }
    let mut ingest = s.ingest(KeyRange::prefix(&prefix), ts).await.unwrap();
    ingest.write(&batch).await.unwrap();
    ingest.finish().await.unwrap();
    for (k, v) in batch.iter() {
        model
            .versions
            .entry(k.to_vec())
            .or_default()
            .insert(ts, Some(v.to_vec()));
    }
}

/// Splits the range into single keys and the gaps between them, and checks `read_ranges` against the model.
async fn read_pieces(s: &EmbeddedStore, model: &Model, range: &KeyRange, ts: Timestamp, batch_bytes: usize) {
    let behind = |i: u8| [key(i), vec![0]].concat();
    let mut cuts: Vec<Vec<u8>> = (0..12).flat_map(|i| [key(i), behind(i)]).collect();
    cuts.retain(|cut| range.contains(cut));
    cuts.push(range.start.to_vec());
    cuts.sort();
    cuts.dedup();
    let mut ends = cuts
        .iter()
        .skip(1)
        .map(|cut| Bytes::from(cut.clone()))
        .collect::<Vec<_>>();
    ends.push(range.end.clone());
    let pieces = cuts
        .iter()
        .zip(ends)
        .map(|(start, end)| KeyRange::new(start.clone(), end));
    let mut pieces: VecDeque<KeyRange> = pieces.filter(|piece| !piece.is_empty()).collect();
    let expected = if range.is_empty() {
        Vec::new()
    } else {
        model.rows(range, ts)
    };
    let (mut rows, mut batch) = (Vec::new(), KvBatch::new());
    while !pieces.is_empty() {
        s.read_ranges(&mut pieces, ts, &mut batch, batch_bytes.max(1), false)
            .await
            .unwrap();
        rows.extend(batch.iter().map(|(k, v)| (k.to_vec(), v.to_vec())));
    }
    assert_eq!(rows, expected, "{range:?} at {ts}, in pieces");
}

/// Checks forward scans with and without the range cache, reverse scans, batched range reads and point reads
/// against the model.
async fn read_all(s: &EmbeddedStore, model: &Model, read: &Read) {
    // The default start bound `j` excludes the row that stores the GC hold.
    let bound = |i: u8, none: &[u8]| {
        let mut bound = if i == 12 { none.to_vec() } else { key(i) };
        if read.behind && i < 12 {
            bound.push(0);
        }
        bound
    };
    let range = KeyRange::new(bound(read.from, b"j"), bound(read.to, b""));
    let ts = model.time(read.back).max(model.safe_point);
    let mut expected = if range.is_empty() {
        Vec::new()
    } else {
        model.rows(&range, ts)
    };
    for (reverse, bypass_cache) in [(false, true), (false, false), (true, false)] {
        let options = ScanOptions {
            reverse,
            limit: read.limit as usize,
            batch_bytes: read.batch as usize,
            key_only: false,
            bypass_cache,
            ..ScanOptions::default()
        };
        let mut scan = s.scan(range.clone(), ts, options).unwrap();
        let mut rows = Vec::new();
        let mut batch = KvBatch::new();
        while scan.next_batch(&mut batch).await.unwrap() {
            rows.extend(batch.iter().map(|(k, v)| (k.to_vec(), v.to_vec())));
        }
        if reverse {
            expected.reverse();
        }
        let limited = &expected[..expected.len().min(read.limit as usize)];
        assert_eq!(rows, limited, "{range:?} at {ts}, reverse {reverse}");
    }
    read_pieces(s, model, &range, ts, read.batch as usize).await;
    for i in 0..12 {
        let got = s.get(&key(i), ts).await.unwrap();
        assert_eq!(
            got.as_deref(),
            model.at(&key(i), ts).map(Vec::as_slice),
            "key {i} at {ts}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: rounds(10, 40) as u32,
        max_shrink_iters: 200,
        ..ProptestConfig::default()
    })]

    #[test]
    fn store_matches_the_model(ops in prop::collection::vec(op(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let mut store = Some(EmbeddedStore::open(dir.path().join("db"), options()).unwrap());
            let first = store.as_ref().unwrap().timestamp().await.unwrap();
            let mut model = Model { times: vec![first], ..Model::default() };
            for op in &ops {
                step(&dir, &mut store, &mut model, op).await;
            }
        });
    }
}
