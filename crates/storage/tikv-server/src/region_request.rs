//! The handling that all calls of the TiKV service share: fault injection, the region check, and region error
//! responses.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::background;
use ilmenite_codec::key::decode_table_id;
use ilmenite_proto::coprocessor::{Request as CoprocessorRequest, Response as CoprocessorResponse};
use ilmenite_proto::errorpb;
use ilmenite_proto::kvrpcpb::*;
use tonic::Status;

use crate::cluster::Cluster;
use crate::convert::RegionResult;
use crate::faults::{self, FaultEffect, FaultTarget};
use crate::regions::RegionInfo;

#[derive(Clone)]
pub(crate) struct TikvService(pub Arc<Cluster>);

/// A request addressed to a region.
pub(crate) trait Command {
    /// The name of the request's gRPC method.
    const METHOD: &'static str;
    type Answer: Send;

    fn context(&self) -> Option<&Context>;
    fn refused(error: Box<errorpb::Error>) -> Self::Answer;

    /// Returns one key that the request reads, locks or writes. Returns `None` for follow-up requests, such
    /// as rollbacks and heartbeats.
    fn key(&self) -> Option<&Bytes> {
        None
    }

    /// Returns whether the request comes from a SQL statement, that is, whether it is a foreground request
    /// for a table key. Background work is throttled in favour of such requests. Requests for leases, jobs
    /// and tasks, which are stored outside tables, must not count: an index build causes hundreds of them per
    /// second and would throttle itself.
    fn is_of_statement(&self) -> bool {
        !background::is_background_thread() && self.key().is_some_and(|key| decode_table_id(key).is_some())
    }
}

macro_rules! commands {
    ($($method:literal: $request:ident => $answer:ident $(, |$of:ident| $key:expr)?;)+) => {
        $(impl Command for $request {
            const METHOD: &'static str = $method;
            type Answer = $answer;

            fn context(&self) -> Option<&Context> {
                self.context.as_ref()
            }

            fn refused(error: Box<errorpb::Error>) -> $answer {
                $answer {
                    region_error: Some(error),
                    ..Default::default()
                }
            }

            $(fn key(&self) -> Option<&Bytes> {
                let $of = self;
                $key
            })?
        })+
    };
}

commands! {
    "KvGet": GetRequest => GetResponse, |r| Some(&r.key);
    "KvBatchGet": BatchGetRequest => BatchGetResponse, |r| r.keys.last();
    "KvScan": ScanRequest => ScanResponse, |r| Some(&r.start_key);
    "Coprocessor": CoprocessorRequest => CoprocessorResponse, |r| r.ranges.first().map(|k| &k.start);
    "KvPrewrite": PrewriteRequest => PrewriteResponse, |r| r.mutations.last().map(|m| &m.key);
    "KvFlush": FlushRequest => FlushResponse, |r| r.mutations.last().map(|m| &m.key);
    "KvBufferBatchGet": BufferBatchGetRequest => BufferBatchGetResponse;
    "KvCommit": CommitRequest => CommitResponse, |r| r.keys.last();
    "KvBatchRollback": BatchRollbackRequest => BatchRollbackResponse;
    "KvPessimisticLock": PessimisticLockRequest => PessimisticLockResponse, |r| r.mutations.last().map(|m| &m.key);
    "KVPessimisticRollback": PessimisticRollbackRequest => PessimisticRollbackResponse;
    "KvTxnHeartBeat": TxnHeartBeatRequest => TxnHeartBeatResponse;
    "KvCheckTxnStatus": CheckTxnStatusRequest => CheckTxnStatusResponse;
    "KvCheckSecondaryLocks": CheckSecondaryLocksRequest => CheckSecondaryLocksResponse;
    "KvScanLock": ScanLockRequest => ScanLockResponse;
    "KvResolveLock": ResolveLockRequest => ResolveLockResponse;
    "KvCleanup": CleanupRequest => CleanupResponse;
    "KvGC": GcRequest => GcResponse;
    "KvDeleteRange": DeleteRangeRequest => DeleteRangeResponse;
    "SplitRegion": SplitRegionRequest => SplitRegionResponse;
    "MvccGetByKey": MvccGetByKeyRequest => MvccGetByKeyResponse;
}

pub(crate) fn target(method: &'static str, context: Option<&Context>) -> FaultTarget {
    FaultTarget {
        method,
        region_id: context.map_or(0, |c| c.region_id),
        store_id: context.and_then(|c| c.peer).map_or(0, |p| p.store_id),
        of_pd: false,
    }
}

/// Runs `work`, applying any injected fault that matches `target`. `refuse` wraps a region error in a
/// response.
pub(crate) async fn with_faults<T>(
    cluster: &Cluster,
    target: FaultTarget,
    refuse: impl FnOnce(Box<errorpb::Error>) -> T,
    work: impl Future<Output = T>,
) -> Result<T, Status> {
    if let Some(violation) = cluster.failed_assertion.get() {
        return Err(Status::unavailable(format!(
            "the store has stopped, because a real TiKV would panic on {violation}"
        )));
    }
    let struck = || Status::unavailable(format!("injected fault: {} failed", target.method));
    match cluster.faults.strike(target) {
        None => Ok(work.await),
        Some(FaultEffect::Delay(delay)) => {
            tokio::time::sleep(delay).await;
            Ok(work.await)
        }
        Some(FaultEffect::Unavailable) => Err(struck()),
        Some(FaultEffect::LostReply) => {
            work.await;
            Err(struck())
        }
        Some(FaultEffect::Refuse(kind, backoff_ms)) => {
            use ilmenite_proto::ilmenitepb::FaultKind;
            let error = match kind {
                FaultKind::EpochNotMatch => cluster.regions.epoch_error(target.region_id),
                kind => faults::region_error(kind, target.region_id, backoff_ms),
            };
            Ok(refuse(Box::new(error)))
        }
    }
}

impl TikvService {
    /// Serves one call: applies injected faults, checks the region, and then runs `work`.
    pub(crate) async fn serve<C, F, W>(&self, command: C, work: F) -> Result<C::Answer, Status>
    where
        C: Command,
        F: FnOnce(TikvService, Arc<RegionInfo>, C) -> W,
        W: Future<Output = RegionResult<C::Answer>>,
    {
        if command.is_of_statement() {
            background::note_statement();
        }
        let target = target(C::METHOD, command.context());
        let checked = async {
            let region = match self.0.regions.check(command.context(), false) {
                Ok(region) => region,
                Err(e) => return C::refused(e),
            };
            let answer = work(self.clone(), region, command).await;
            answer.unwrap_or_else(C::refused)
        };
        with_faults(&self.0, target, C::refused, checked).await
    }
}

#[cfg(test)]
#[test]
fn only_foreground_table_requests_throttle_index_builds() {
    let scan = |start: &[u8]| ScanRequest {
        start_key: Bytes::copy_from_slice(start),
        ..Default::default()
    };
    let of_rows = scan(&ilmenite_codec::key::record_prefix(7));
    assert!(of_rows.is_of_statement());
    assert!(!scan(b"i/ddl/rates").is_of_statement());
    let in_background = std::thread::spawn(move || {
        background::enter();
        of_rows.is_of_statement()
    });
    assert!(!in_background.join().unwrap());
}
