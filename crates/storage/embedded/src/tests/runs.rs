//! Tests of transactions that write sorted blocks, which are their own locks and are staged in the background.

use std::collections::BTreeMap;

use ilmenite_store::{CommitOptions, KeyChange, Transaction, TxnMode, WriteBlock, WriteKind};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

type Rows = BTreeMap<Bytes, Bytes>;
type Writes = BTreeMap<Bytes, Option<Bytes>>;

/// The prefixes of the keys, which are as long as a table's.
const TABLES: [&[u8]; 2] = [b"pA_table_id", b"pB_table_id"];

fn key(partition: char, number: u32) -> Bytes {
    format!("p{partition}_table_id{number:06}").into()
}

fn block_of(writes: &Writes, kind_of: impl Fn(&Bytes) -> WriteKind) -> WriteBlock {
    let writes = writes.iter().map(|(key, value)| match value {
        Some(value) => (&key[..], kind_of(key), &value[..]),
        None => (&key[..], WriteKind::Delete, &[][..]),
    });
    WriteBlock::sorted(2, &Vec::from_iter(writes)).unwrap()
}

async fn begin(store: &StoreRef) -> Transaction {
    Transaction::begin(store, TxnMode::Pessimistic).await.unwrap()
}

async fn is_free(store: &StoreRef, key: &Bytes) -> bool {
    let mut other = begin(store).await;
    let is_free = other
        .lock(vec![key.clone()], Timestamp::MAX, Duration::ZERO)
        .await
        .is_ok();
    other.rollback().await.unwrap();
    is_free
}

async fn rows_of(txn: &Transaction) -> Rows {
    let (mut rows, mut batch) = (Rows::new(), KvBatch::new());
    for partition in TABLES {
        let mut scan = txn
            .scan(KeyRange::prefix(partition), ScanOptions::default())
            .unwrap();
        while scan.next_batch(&mut batch).await.unwrap() {
            rows.extend(
                batch
                    .iter()
                    .map(|(key, value)| (key.to_vec().into(), value.to_vec().into())),
            );
        }
    }
    rows
}

/// Returns ascending writes to `pA`, or scattered ones to `pB`.
fn random_writes(rng: &mut StdRng, next: &mut u32) -> Writes {
    let (ascends, count) = (rng.random_bool(0.5), rng.random_range(1..60));
    let write = |_| {
        *next += 1;
        let key = if ascends {
            key('A', *next)
        } else {
            key('B', rng.random_range(0..900))
        };
        (
            key,
            rng.random_bool(0.8)
                .then(|| vec![*next as u8; rng.random_range(0..40_000)].into()),
        )
    };
    (0..count).map(write).collect()
}

/// Writes a batch as a block or key by key, and applies it to `rows`.
async fn write_batch(txn: &mut Transaction, writes: Writes, rows: &mut Rows, as_block: bool) {
    if as_block {
        let inserts = Arc::new(block_of(&writes, |_| WriteKind::Insert));
        let locked = txn.try_lock_blocks(vec![inserts.clone()]).unwrap();
        let are_new = !inserts.inserted_keys().any(|key| rows.contains_key(key));
        assert_eq!(txn.are_inserts_new(&inserts).unwrap(), are_new);
        txn.release_blocks(locked);
        let kind_of = |key: &Bytes| {
            if rows.contains_key(key) {
                WriteKind::Update
            } else {
                WriteKind::Insert
            }
        };
        let locked = txn
            .try_lock_blocks(vec![block_of(&writes, kind_of).into()])
            .unwrap();
        if txn.wants_old_values() {
            let old = writes.keys().map(|key| (key.clone(), rows.get(key).cloned()));
            txn.note_old_values(block_of(&old.collect(), |_| WriteKind::Update));
        }
        txn.write_blocks(locked).unwrap();
    }
    for (key, value) in writes {
        if !as_block {
            let locked = txn.lock(vec![key.clone()], Timestamp::MAX, Duration::ZERO).await;
            assert_eq!(locked.unwrap()[0].as_ref(), rows.get(&key));
            match &value {
                Some(value) => txn.put(key.clone(), value.clone(), Check::None).unwrap(),
                None => txn.delete(key.clone(), Check::None).unwrap(),
            }
        }
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
    txn.stage_large().await.unwrap();
}

async fn assert_changes(txn: &mut Transaction, before: &Rows, after: &Rows) {
    let (ts, mut applied) = (txn.store().timestamp().await.unwrap(), before.clone());
    for mut rest in TABLES.map(KeyRange::prefix) {
        while let Some(changes) = txn.next_changes(&mut rest, ts).await.unwrap() {
            for KeyChange { key, old, new } in changes {
                assert!(applied.remove(&key) == old, "the old value of {key:?}");
                applied.extend(new.map(|new| (key, new)));
            }
        }
    }
    assert!(applied == *after);
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_of_blocks_and_single_writes_match_a_map() {
    let (dir, mut rng) = (
        tempfile::tempdir().unwrap(),
        StdRng::seed_from_u64(ilmenite_testkit::seed()),
    );
    let (store, mut committed, mut staged): (StoreRef, _, _) = (open(&dir), Rows::new(), 0);
    for round in 0..by_tier(8, 60) {
        let (mut txn, mut rows, mut next) =
            (begin(&store).await, committed.clone(), rng.random_range(0..500));
        let mut locked = Vec::new();
        txn.keep_old_values();
        for _ in 0..rng.random_range(1..5) {
            txn.begin_statement(false);
            let (savepoint, before, earlier) = (txn.savepoint(), rows.clone(), locked.len());
            for _ in 0..rng.random_range(1..if round % 2 == 0 { 30 } else { 3 }) {
                let writes = random_writes(&mut rng, &mut next);
                locked.extend(writes.keys().next().cloned());
                write_batch(&mut txn, writes, &mut rows, rng.random_bool(0.8)).await;
            }
            if rng.random_bool(0.3) {
                txn.rollback_to(savepoint);
                rows = before;
                locked.truncate(earlier);
            }
            assert!(rows_of(&txn).await == rows, "round {round}");
        }
        for key in &locked {
            assert!(!is_free(&store, key).await, "{key:?} in round {round}");
        }
        assert!(rows_of(&begin(&store).await).await == committed, "round {round}");
        assert_changes(&mut txn, &committed, &rows).await;
        staged += u32::from(txn.has_pieces());
        match rng.random_bool(0.8) {
            true => committed = txn.commit(CommitOptions::default()).await.map(|_| rows).unwrap(),
            false => txn.rollback().await.unwrap(),
        }
        assert!(rows_of(&begin(&store).await).await == committed, "round {round}");
        for key in &locked {
            assert!(is_free(&store, key).await, "{key:?} after round {round}");
        }
    }
    assert!(staged > 0);
}

#[tokio::test]
async fn block_conflicts_only_on_its_keys_and_wakes_their_waiters() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let store: StoreRef = s.clone();
    let blocks = |numbers: [u32; 2]| {
        let writes = numbers.map(|number| (key('A', number), Some(b("new"))));
        vec![Arc::new(block_of(&writes.into(), |_| WriteKind::Insert))]
    };
    let (mut first, mut second) = (begin(&store).await, begin(&store).await);
    second
        .lock(vec![key('A', 7)], Timestamp::MAX, Duration::ZERO)
        .await
        .unwrap();
    assert!(first.try_lock_blocks(blocks([1, 7])).is_none());
    assert!(is_free(&store, &key('A', 1)).await);
    let locked = first.try_lock_blocks(blocks([1, 9])).unwrap();
    first.write_blocks(locked).unwrap();
    assert!(second.try_lock_blocks(blocks([2, 9])).is_none());
    let between = second.try_lock_blocks(blocks([2, 8])).unwrap();
    second.write_blocks(between).unwrap();

    let wait = Duration::from_secs(60);
    let waiting = tokio::spawn(async move { second.lock(vec![key('A', 9)], Timestamp::MAX, wait).await });
    while s.core.transactions.locks.waits().is_empty() && !waiting.is_finished() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    first.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), [Some(b("new"))]);
}
