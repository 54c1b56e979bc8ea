//! A read-only store in memory, whose coprocessor is the crate's `Evaluator`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_coprocessor::Evaluator;
use ilmenite_store::{
    ChangeFeed, ChangeFeedRequest, CommitRequest, Coprocessor, CoprocessorReply, CoprocessorRequest,
    CoprocessorStream, GcHold, Ingest, KeyRange, KvBatch, LockRequest, LockedKeys, Region, Result, Scan,
    ScanOptions, Store, StoreRef, Timestamp,
};

/// The sizes are small, so that every result has several parts.
const REGION_PAIRS: usize = 16;
const PAGE_ROWS: u64 = 5;
const BATCH_PAIRS: usize = 7;

pub(crate) type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;
type Pair = (Vec<u8>, Vec<u8>);

/// The parts of a request that the store evaluates. The node scans the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pushdown {
    Full,
    Alternating,
    Off,
}

/// Returns a store of each kind.
pub(crate) fn stores(pairs: &Pairs) -> [(Pushdown, StoreRef); 3] {
    [Pushdown::Full, Pushdown::Alternating, Pushdown::Off].map(|pushdown| {
        let pairs = pairs.clone();
        (pushdown, Arc::new(FixedStore { pairs, pushdown }) as StoreRef)
    })
}

struct FixedStore {
    pairs: Pairs,
    pushdown: Pushdown,
}

impl FixedStore {
    fn read(&self, range: &KeyRange, reverse: bool) -> IntoIter<Pair> {
        let within = self.pairs.iter().filter(|(key, _)| range.contains(key));
        let mut pairs = Vec::from_iter(within.map(|(key, value)| (key.clone(), value.clone())));
        if reverse {
            pairs.reverse();
        }
        pairs.into_iter()
    }
}

impl Coprocessor for FixedStore {
    fn send(&self, mut request: CoprocessorRequest) -> Result<Box<dyn CoprocessorStream>> {
        let page_rows = request.paging.map_or(0, |_| PAGE_ROWS);
        if request.reverse {
            request.ranges.reverse();
        }
        let mut replies = Vec::new();
        for range in &request.ranges {
            let mut pairs = self.read(range, request.reverse).peekable();
            while pairs.peek().is_some() {
                let mut evaluator = Evaluator::new(request.kind, request.data.clone(), page_rows).unwrap();
                assert_eq!(evaluator.is_reverse(), request.reverse);
                let mut ranges = Vec::new();
                for (key, mut value) in pairs.by_ref().take(REGION_PAIRS) {
                    if evaluator.is_key_only() {
                        value.clear();
                    }
                    evaluator.push(&key, &value);
                    ranges.push(KeyRange::point(key));
                    if evaluator.is_page_full() {
                        break;
                    }
                }
                let is_evaluated = self.pushdown == Pushdown::Full || replies.len() % 2 == 1;
                let data = is_evaluated.then(|| evaluator.finish());
                replies.push(CoprocessorReply { ranges, data });
            }
        }
        Ok(Box::new(ReplyStream(replies.into_iter())))
    }
}

struct ReplyStream(IntoIter<CoprocessorReply>);

#[boxed_async]
impl CoprocessorStream for ReplyStream {
    async fn next(&mut self) -> Result<Option<CoprocessorReply>> {
        Ok(self.0.next())
    }
}

struct PairScan(IntoIter<Pair>);

#[boxed_async]
impl Scan for PairScan {
    async fn next_batch(&mut self, batch: &mut KvBatch) -> Result<bool> {
        batch.clear();
        for (key, value) in self.0.by_ref().take(BATCH_PAIRS) {
            batch.push(&key, &value);
        }
        Ok(!batch.is_empty())
    }
}

#[boxed_async]
impl Store for FixedStore {
    fn scan(&self, range: KeyRange, _: Timestamp, options: ScanOptions) -> Result<Box<dyn Scan>> {
        Ok(Box::new(PairScan(self.read(&range, options.reverse))))
    }

    fn coprocessor(&self) -> Option<&dyn Coprocessor> {
        (self.pushdown != Pushdown::Off).then_some(self)
    }

    // Requests use none of the other methods.
    async fn timestamp(&self) -> Result<Timestamp> {
        unreachable!()
    }
    async fn begin_timestamp(&self) -> Result<Timestamp> {
        unreachable!()
    }
    async fn get(&self, _: &[u8], _: Timestamp) -> Result<Option<Bytes>> {
        unreachable!()
    }
    async fn batch_get(&self, _: &[Bytes], _: Timestamp) -> Result<Vec<Option<Bytes>>> {
        unreachable!()
    }
    async fn versions(&self, _: &[u8], _: Timestamp) -> Result<Vec<(Timestamp, Option<Bytes>)>> {
        unreachable!()
    }
    async fn changes(&self, _: ChangeFeedRequest) -> Result<Box<dyn ChangeFeed>> {
        unreachable!()
    }
    async fn lock(&self, _: LockRequest) -> Result<LockedKeys> {
        unreachable!()
    }
    async fn unlock(&self, _: Timestamp, _: Option<&[Bytes]>) -> Result<()> {
        unreachable!()
    }
    async fn commit(&self, _: CommitRequest) -> Result<Timestamp> {
        unreachable!()
    }
    async fn regions(&self, _: &KeyRange) -> Result<Vec<Region>> {
        unreachable!()
    }
    async fn ingest(&self, _: KeyRange, _: Timestamp) -> Result<Box<dyn Ingest>> {
        unreachable!()
    }
    async fn delete_range(&self, _: KeyRange) -> Result<()> {
        unreachable!()
    }
    async fn set_gc_hold(&self, _: GcHold) -> Result<()> {
        unreachable!()
    }
    async fn release_gc_hold(&self, _: &str) -> Result<()> {
        unreachable!()
    }
    async fn gc_holds(&self) -> Result<Vec<GcHold>> {
        unreachable!()
    }
    async fn gc_safe_point(&self) -> Result<Timestamp> {
        unreachable!()
    }
}
