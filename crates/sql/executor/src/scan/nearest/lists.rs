//! Reads the lists of a VECTOR index, and queues their entries by a lower bound on the distance.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use bytes::Bytes;
use ilmenite_catalog::IndexInfo;
use ilmenite_codec::key::record_key_beside;
use ilmenite_codec::terms::decode_handle;
use ilmenite_error::{Error, Result};
use ilmenite_store::{KeyRange, KvBatch, ScanOptions};
use ilmenite_table::{append_list, term_number};
use ilmenite_vector::{ListId, Model, NULL_LIST, Query, UNCODED_LIST};

use crate::runtime::{MemoryGuard, Runtime};
use crate::scan::TableAccess;

/// The size of the queue from which an exact scan is the better choice.
const MAX_BYTES: usize = 64 << 20;
/// The number of entries up to which the rows of a tenant are searched exactly.
const FEW_ENTRIES: usize = 1024;
const FIRST_LISTS: usize = 3;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The bound's bits, after `flip`.
    bound: i64,
    /// The position of the entry's key prefix.
    prefix: u32,
    /// The rank of the entry's list.
    list: u32,
    /// The start and end of the encoded handle in `CandidateQueue::handles`.
    handle: [u32; 2],
}

/// Converts between the bits of a float and an integer of the same order.
fn flip(bits: i64) -> i64 {
    bits ^ (bits >> 63 & i64::MAX)
}

pub(super) struct CandidateQueue<'a> {
    access: &'a TableAccess<'a>,
    index: &'a IndexInfo,
    model: &'a Model,
    query: Query<'a>,
    prefixes: Vec<Vec<u8>>,
    /// The only lists that have entries, if those are known.
    occupied: Option<BTreeSet<ListId>>,
    lists_read: usize,
    heap: BinaryHeap<Reverse<Candidate>>,
    handles: Vec<u8>,
    batch: KvBatch,
    /// `None` after an overflow.
    memory: Option<MemoryGuard>,
}

impl<'a> CandidateQueue<'a> {
    pub(super) fn new(
        access: &'a TableAccess<'a>,
        index: &'a IndexInfo,
        model: &'a Model,
        query: Query<'a>,
        prefixes: Vec<Vec<u8>>,
        rt: &Runtime<'_>,
    ) -> Self {
        CandidateQueue {
            access,
            index,
            model,
            query,
            prefixes,
            occupied: None,
            lists_read: 0,
            heap: BinaryHeap::new(),
            handles: Vec::new(),
            batch: KvBatch::new(),
            memory: Some(MemoryGuard::new(rt)),
        }
    }

    /// Queues the entries that have no code.
    pub(super) async fn start(&mut self, with_nulls: bool, rt: &Runtime<'_>) -> Result<()> {
        if self.index.columns.len() > 1 {
            self.occupied = self.occupied_lists(rt).await?;
        }
        if self.occupied.is_some() {
            self.query.make_certain();
        }
        if with_nulls {
            self.read(NULL_LIST, f64::INFINITY, rt).await?;
        }
        self.read(UNCODED_LIST, f64::INFINITY, rt).await
    }

    /// Returns the lists of a small tenant, which are all read, or `None` for a larger tenant.
    async fn occupied_lists(&mut self, rt: &Runtime<'_>) -> Result<Option<BTreeSet<ListId>>> {
        let (mut lists, mut scratch, mut limit) = (
            BTreeSet::new(),
            Vec::new(),
            self.model.lists().max(FEW_ENTRIES) + 1,
        );
        for prefix in &self.prefixes {
            let mut scan = self.access.read_range(
                KeyRange::prefix(prefix),
                ScanOptions {
                    limit,
                    key_only: true,
                    ..ScanOptions::default()
                },
                rt,
            )?;
            while scan.next_batch(&mut self.batch).await? {
                limit = limit.saturating_sub(self.batch.len());
                if limit == 0 {
                    return Ok(None);
                }
                for (key, _) in self.batch.iter() {
                    lists.insert(term_number(key, self.index.columns.len() - 1, &mut scratch)?.0 as ListId);
                }
            }
        }
        Ok(Some(lists))
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.memory.is_none()
    }

    /// Reads further lists if the results so far need them (see `Query::needs_list`), and returns whether it has.
    /// Only the entries whose bounds do not exceed `horizon` are queued.
    pub(super) async fn read_lists(
        &mut self,
        last_hit: usize,
        limit: f64,
        horizon: f64,
        rt: &Runtime<'_>,
    ) -> Result<bool> {
        let before = self.lists_read;
        // Reading several lists first saves fetching rows that the next ones would displace.
        let end = self.model.lists().min((2 * before).max(FIRST_LISTS));
        while self.lists_read < end
            && !self.has_overflowed()
            && (self.occupied.is_some() || self.query.needs_list(self.lists_read, last_hit, limit))
        {
            let list = self.query.enter_list(self.lists_read);
            self.read(list, horizon, rt).await?;
            self.lists_read += 1;
        }
        Ok(self.lists_read > before)
    }

    async fn read(&mut self, list: ListId, limit: f64, rt: &Runtime<'_>) -> Result<()> {
        if self
            .occupied
            .as_ref()
            .is_some_and(|occupied| !occupied.contains(&list))
        {
            return Ok(());
        }
        let malformed = || {
            Error::data_inconsistent(
                &self.access.scan.table.name,
                &self.index.name,
                "an entry has a malformed code",
            )
        };
        for (prefix, start) in (0..).zip(&self.prefixes) {
            let mut start = start.clone();
            append_list(list, &mut start);
            let mut scan = self
                .access
                .read_range(KeyRange::prefix(&start), ScanOptions::default(), rt)?;
            while self.memory.is_some() && scan.next_batch(&mut self.batch).await? {
                let before = self.bytes();
                for (key, code) in self.batch.iter() {
                    let bound = match list {
                        NULL_LIST | UNCODED_LIST => f64::NEG_INFINITY,
                        _ => self.query.lower_bound(code).ok_or_else(malformed)?,
                    };
                    if bound <= limit {
                        let first = self.handles.len() as u32;
                        self.handles.extend_from_slice(&key[start.len()..]);
                        self.heap.push(Reverse(Candidate {
                            bound: flip(bound.to_bits() as i64),
                            prefix,
                            list: self.lists_read as u32,
                            handle: [first, self.handles.len() as u32],
                        }));
                    }
                }
                let bytes = self.bytes();
                self.memory
                    .take_if(|memory| bytes > MAX_BYTES || memory.grow((bytes - before) as u64).is_err());

                rt.env.statement.count_rows_read(self.batch.len());
                rt.env.statement.turn().await?;
            }
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.heap.capacity() * size_of::<Candidate>() + self.handles.capacity()
    }

    /// Removes up to `count` of the first candidates while it `accepts` their bounds, and returns their rows' keys
    /// and the ranks of their lists.
    pub(super) fn take(
        &mut self,
        count: usize,
        accepts: impl Fn(f64) -> bool,
    ) -> Result<(Vec<Bytes>, Vec<usize>)> {
        let (table, mut keys, mut lists) = (&self.access.scan.table, Vec::new(), Vec::new());
        let int_handle = !table.is_common_handle && !table.has_common_row_ids();
        while let Some(Reverse(first)) = self.heap.peek()
            && keys.len() < count
            && accepts(f64::from_bits(flip(first.bound) as u64))
        {
            let handle = decode_handle(
                &self.handles[first.handle[0] as usize..first.handle[1] as usize],
                int_handle,
            )?;
            keys.push(record_key_beside(&self.prefixes[first.prefix as usize], handle).into());
            lists.push(first.list as usize);
            self.heap.pop();
        }
        Ok((keys, lists))
    }
}
