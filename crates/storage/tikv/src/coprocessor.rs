//! Sends coprocessor requests, one region at a time, and returns the replies in key order.
//!
//! [`TikvCoprocessorStream`] hands each region's ranges to a [`Cursor`], which fetches them page by page. A
//! bounded number of cursors run concurrently, and each holds at most one reply.

mod cursor;
mod ranges;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ilmenite_base::background;
use ilmenite_boxed_async::boxed_async;
use ilmenite_store::{CoprocessorReply, CoprocessorRequest, CoprocessorStream, Error, Result};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;
use cursor::{Cursor, SharedRequest};
use ranges::ScanRanges;

enum Slot {
    Idle(Box<Cursor>),
    Running(AbortOnDropHandle<Result<(Box<Cursor>, CoprocessorReply)>>),
}

impl Slot {
    fn started(self) -> Slot {
        match self {
            Slot::Idle(cursor) => Slot::Running(AbortOnDropHandle::new(tokio::spawn(cursor.fetch()))),
            running => running,
        }
    }
}

pub(crate) struct TikvCoprocessorStream {
    shared: Arc<SharedRequest>,
    /// The ranges that no cursor has taken yet.
    unassigned: ScanRanges,
    /// The cursors, in scan order. Only the first one can be idle.
    slots: VecDeque<Slot>,
    /// The page size for new cursors, which is the latest that any cursor has chosen.
    page_rows: u64,
    failure: Option<Error>,
}

impl TikvCoprocessorStream {
    /// `is_supported` is cleared if a store turns out to have no coprocessor.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        is_supported: Arc<AtomicBool>,
        mut request: CoprocessorRequest,
    ) -> Result<Self> {
        if let Some(paging) = &mut request.paging {
            paging.bytes = crate::scan::answer_bytes(paging.bytes, request.bypass_cache);
        }
        Ok(TikvCoprocessorStream {
            unassigned: ScanRanges::new(std::mem::take(&mut request.ranges), request.reverse)?,
            slots: VecDeque::new(),
            page_rows: request.paging.map_or(0, |paging| paging.first_rows.max(1)),
            failure: None,
            shared: Arc::new(SharedRequest {
                cluster,
                is_supported,
                request,
            }),
        })
    }

    async fn next_reply(&mut self) -> Result<Option<CoprocessorReply>> {
        let request = &self.shared.request;
        // A throttled index build does not prefetch, because reading is most of its work.
        let prefetch = match request.bypass_cache && background::is_throttled() {
            true => 0,
            false => request.prefetch,
        };
        if let Some(first) = self.slots.pop_front() {
            self.slots.push_front(first.started());
        }
        while self.slots.len() < prefetch.max(1) && !self.unassigned.is_empty() {
            let cluster = &self.shared.cluster;
            let mut backoff = cluster.backoff("coprocessor request");
            let (_, parts) = cursor::first_region(cluster, &self.unassigned, &mut backoff).await?;
            let ranges = self.unassigned.take_through(&parts);
            let cursor = Cursor::new(self.shared.clone(), ranges, self.page_rows);
            self.slots.push_back(Slot::Idle(Box::new(cursor)).started());
        }
        let Some(Slot::Running(task)) = self.slots.front_mut() else {
            return Ok(None);
        };
        let fetched = task.await;
        self.slots.pop_front();
        let (cursor, reply) =
            fetched.map_err(|e| Error::Bug(format!("a coprocessor task ended unexpectedly: {e}")))??;
        self.page_rows = cursor.page_rows;
        if !cursor.is_done() {
            let slot = Slot::Idle(cursor);
            self.slots
                .push_front(if prefetch > 0 { slot.started() } else { slot });
        }
        Ok(Some(reply))
    }
}

#[boxed_async]
impl CoprocessorStream for TikvCoprocessorStream {
    async fn next(&mut self) -> Result<Option<CoprocessorReply>> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        let reply = self.next_reply().await;
        if let Err(error) = &reply {
            self.slots.clear();
            self.failure = Some(error.clone());
        }
        reply
    }
}
