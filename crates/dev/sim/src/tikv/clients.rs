//! The workload on the simulated TiKV cluster: writers, a reader, and ingests with overlapping attempts.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ilmenite_store::{
    Check, CommitOptions, Error, KeyRange, KvBatch, Result, StoreRef, Timestamp, Transaction, TxnMode,
};
use tokio_util::sync::CancellationToken;

use super::history::{History, Read, Write, WriteOutcome, value_of};
use super::network::Network;
use super::{below, sleep_up_to};

pub(super) const KEYS: u64 = 24;
const WRITERS: usize = 3;
const ATTEMPTS: usize = 2;
const PAUSE: Duration = Duration::from_secs(2);

pub(super) fn key(number: u64) -> Bytes {
    format!("k{number:02}").into()
}

fn all_keys() -> Vec<Bytes> {
    (0..KEYS).map(key).collect()
}

pub(super) struct Clients {
    network: Arc<Network>,
    history: RefCell<History>,
}

impl Clients {
    pub(super) fn new(network: Arc<Network>) -> Self {
        Clients {
            network,
            history: RefCell::default(),
        }
    }

    /// Runs all clients until the simulation stops its writers.
    pub(super) async fn run(&self) {
        let writers = (0..WRITERS).map(|_| self.repeat(async |store| self.write(store).await));
        tokio::join!(
            join_all(writers),
            self.repeat(async |store| self.read(store).await),
            self.build()
        );
    }

    /// Returns the differences between the clients' results and the stored versions.
    pub(super) async fn check(&self) -> Result<Vec<String>> {
        let store = self.network.connect(CancellationToken::new()).await?;
        let mut versions = Vec::new();
        for key in all_keys() {
            versions.push(store.versions(&key, Timestamp::ZERO).await?);
        }
        Ok(self.history.borrow().violations(&versions))
    }

    fn is_stopped(&self) -> bool {
        self.network.sim.writers_stop.is_cancelled()
    }

    async fn repeat(&self, step: impl AsyncFn(&StoreRef) -> Result<()>) {
        self.until_done(async |store| {
            while !self.is_stopped() {
                step(store).await?;
                sleep_up_to(PAUSE).await;
            }
            Ok(())
        })
        .await
    }

    /// Retries `work` until it succeeds, on a new client after each kill.
    async fn until_done<T>(&self, work: impl AsyncFn(&StoreRef) -> Result<T>) -> T {
        let sim = &self.network.sim;
        loop {
            let killed = CancellationToken::new();
            let client = async {
                let store = self.network.connect(killed.clone()).await.ok()?;
                loop {
                    match work(&store).await {
                        Ok(done) => return Some(done),
                        Err(e) if matches!(e, Error::Bug(_)) || e.to_string().contains("Error(") => {
                            sim.violation(format!("a client received an internal error: {e}"))
                        }
                        Err(e) => sim.world.log.note(|| e.to_string()),
                    }
                    sleep_up_to(PAUSE).await;
                }
            };
            if let Some(Some(done)) = killed.run_until_cancelled(client).await {
                return done;
            }
            sleep_up_to(PAUSE * 5).await;
        }
    }

    async fn write(&self, store: &StoreRef) -> Result<()> {
        let keys: BTreeSet<u64> = (0..=below(3)).map(|_| below(KEYS)).collect();
        let mode = [TxnMode::Optimistic, TxnMode::Pessimistic][below(2) as usize];
        let mut txn = Transaction::begin(store, mode).await?;
        let start_ts = txn.start_ts();
        let mut unchecked = BTreeSet::new();
        for &number in &keys {
            let is_locked = mode == TxnMode::Pessimistic && below(3) > 0;
            if is_locked {
                txn.lock(vec![key(number)], Timestamp::MAX, PAUSE).await?;
            }
            let check = [Check::Unchanged, Check::None][below(2) as usize];
            unchecked.extend((!is_locked && check == Check::None).then_some(number));
            txn.put(key(number), value_of(start_ts), check)?;
        }
        let record = |outcome| {
            let (keys, unchecked) = (keys.clone(), unchecked.clone());
            self.history.borrow_mut().writes.insert(
                start_ts,
                Write {
                    keys,
                    unchecked,
                    outcome,
                },
            );
        };
        record(WriteOutcome::Unknown);
        let result = txn.commit(CommitOptions::default()).await;
        match result {
            Ok(commit_ts) => record(WriteOutcome::Committed(commit_ts)),
            Err(Error::Undetermined(_)) => {}
            Err(_) => record(WriteOutcome::Failed),
        }
        self.network
            .sim
            .commits
            .fetch_add(result.is_ok().into(), Ordering::Relaxed);
        result.map(drop)
    }

    async fn read(&self, store: &StoreRef) -> Result<()> {
        let ts = store.timestamp().await?;
        let ingested = self.history.borrow().ingests.clone();
        let values = store.batch_get(&all_keys(), ts).await?;
        self.history
            .borrow_mut()
            .reads
            .push(Read { ts, ingested, values });
        Ok(())
    }

    /// Rewrites all keys repeatedly, as a column change does: reads a snapshot, and ingests at its timestamp.
    async fn build(&self) {
        while !self.is_stopped() {
            let ts = self
                .until_done(async |store| {
                    let ts = store.ingest_timestamp().await?;
                    store.batch_get(&all_keys(), ts).await.map(|_| ts)
                })
                .await;
            join_all((0..ATTEMPTS).map(|_| self.until_done(async move |store| self.ingest(store, ts).await)))
                .await;
            self.network.sim.jobs.submitted.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn ingest(&self, store: &StoreRef, ts: Timestamp) -> Result<()> {
        sleep_up_to(PAUSE).await;
        let mut batch = KvBatch::new();
        all_keys().iter().for_each(|key| batch.push(key, &value_of(ts)));
        let mut ingest = store.ingest(KeyRange::prefix(b"k"), ts).await?;
        ingest.write(&batch).await?;
        ingest.finish().await?;
        self.history.borrow_mut().ingests.insert(ts);
        Ok(())
    }
}
