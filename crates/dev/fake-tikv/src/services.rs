//! The transactional and debug gRPC services of a fake store, backed by the shared cluster state.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_codec::memcomparable::decode_bytes;
use ilmenite_proto::debugpb::debug_server::{Debug, DebugServer};
use ilmenite_proto::debugpb::*;
use ilmenite_proto::import_sstpb::import_sst_server::ImportSstServer;
use ilmenite_proto::kvrpcpb::{self as pb, KeyError};
use ilmenite_proto::tikvpb::tikv_server::{Tikv, TikvServer};
use ilmenite_proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use ilmenite_proto::{coprocessor, errorpb};
use tokio::time::Instant;
use tokio_stream::Stream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::{FakeClusterState, FakeFault, FakeRegion, SharedClusterState, mvcc};

pub(crate) type Answer<T> = Result<Response<T>, Status>;
pub(crate) type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Returns the services of the store `id`.
pub fn store_routes(world: SharedClusterState, id: u64) -> Routes {
    let store = Store { world, id };
    Routes::new(TikvServer::new(store.clone()).max_decoding_message_size(64 << 20))
        .add_service(DebugServer::new(store.clone()))
        .add_service(ImportSstServer::new(store).max_decoding_message_size(64 << 20))
        .prepare()
}

/// Records a panic in the named method. The client would otherwise see only a failed call, and retry it.
pub(crate) struct PanicRecorder<'s>(pub &'s Store, pub &'static str);

impl Drop for PanicRecorder<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.world.lock().panicked.get_or_insert(self.1);
        }
    }
}

#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) world: SharedClusterState,
    pub(crate) id: u64,
}

pub(crate) fn raw(encoded: &[u8]) -> Bytes {
    let mut out = Vec::new();
    if !encoded.is_empty() && decode_bytes(encoded, &mut out).is_err() {
        return Bytes::from_static(&[0xff; 64]);
    }
    out.into()
}

impl Store {
    /// Handles a request by applying any injected fault, checking the region, and then running `work`.
    pub(crate) async fn on<R: Default>(
        &self,
        method: &'static str,
        ctx: Option<pb::Context>,
        refused: impl FnOnce(Box<errorpb::Error>) -> R,
        work: impl FnOnce(&mut FakeClusterState, &FakeRegion, &pb::Context) -> R,
    ) -> Answer<R> {
        let trouble = self.world.lock().trouble(method);
        match trouble {
            Some(FakeFault::Refuse(e)) => return Ok(Response::new(refused(e))),
            Some(FakeFault::Fail) => return Err(Status::unavailable("planned: failed")),
            Some(FakeFault::Delay(d)) => tokio::time::sleep(d).await,
            Some(FakeFault::Hold(ref release)) => release.cancelled().await,
            _ => {}
        }
        let answer = {
            let _recorder = PanicRecorder(self, method);
            let mut world = self.world.lock();
            let ctx = ctx.unwrap_or_default();
            world.note_source(method, &ctx);
            if matches!(method, "KvCheckTxnStatus" | "KvScanLock") {
                assert_eq!(
                    ctx.request_origin(),
                    pb::RequestOrigin::TiDb,
                    "TiKV would ask PD to confirm the timestamp"
                );
            }
            match world.check(self.id, &ctx) {
                Ok(region) => work(&mut world, &region, &ctx),
                Err(e) => return Ok(Response::new(refused(e))),
            }
        };
        match trouble {
            Some(FakeFault::RefuseAfterExecution(e)) => Ok(Response::new(refused(e))),
            Some(FakeFault::LoseReply) => Err(Status::unavailable("planned: reply lost")),
            _ => Ok(Response::new(answer)),
        }
    }
}

macro_rules! refused {
    ($response:ident) => {
        |e| pb::$response {
            region_error: Some(e),
            ..Default::default()
        }
    };
}

pub(crate) fn no<T>() -> Answer<T> {
    Err(Status::unimplemented("not in the fake"))
}

fn boxed(e: KeyError) -> Option<Box<KeyError>> {
    Some(Box::new(e))
}

#[tonic::async_trait]
impl Tikv for Store {
    async fn kv_get(&self, r: Request<pb::GetRequest>) -> Answer<pb::GetResponse> {
        let r = r.into_inner();
        self.on("KvGet", r.context, refused!(GetResponse), |w, _, ctx| {
            let mut answer = pb::GetResponse::default();
            match w.mvcc.get(ctx, &r.key, r.version) {
                Ok(Some(value)) => answer.value = value,
                Ok(None) => answer.not_found = true,
                Err(e) => answer.error = boxed(e),
            }
            answer
        })
        .await
    }

    async fn kv_batch_get(&self, r: Request<pb::BatchGetRequest>) -> Answer<pb::BatchGetResponse> {
        let r = r.into_inner();
        self.on(
            "KvBatchGet",
            r.context,
            refused!(BatchGetResponse),
            |w, region, ctx| {
                let mut answer = pb::BatchGetResponse::default();
                for key in r.keys {
                    assert!(region.contains(&key), "a key of another region");
                    match w.mvcc.get(ctx, &key, r.version) {
                        Ok(Some(value)) => answer.pairs.push(pb::KvPair {
                            key,
                            value,
                            error: None,
                        }),
                        Ok(None) => {}
                        Err(e) => answer.pairs.push(pb::KvPair {
                            error: boxed(e),
                            ..Default::default()
                        }),
                    }
                }
                answer
            },
        )
        .await
    }

    async fn kv_scan(&self, r: Request<pb::ScanRequest>) -> Answer<pb::ScanResponse> {
        let r = r.into_inner();
        self.on("KvScan", r.context, refused!(ScanResponse), |w, region, ctx| {
            let (low, high) = if r.reverse {
                (&r.end_key, &r.start_key)
            } else {
                (&r.start_key, &r.end_key)
            };
            let within = |k: &Bytes| region.contains(k) && k >= low && (high.is_empty() || k < high);
            let mut keys: Vec<Bytes> = w.mvcc.keys.keys().filter(|k| within(k)).cloned().collect();
            if r.reverse {
                keys.reverse();
            }
            let mut answer = pb::ScanResponse::default();
            for key in keys {
                if answer.pairs.len() >= r.limit as usize {
                    break;
                }
                match w.mvcc.get(ctx, &key, r.version) {
                    Ok(Some(value)) => answer.pairs.push(pb::KvPair {
                        key,
                        value: if r.key_only { Bytes::new() } else { value },
                        error: None,
                    }),
                    Ok(None) => {}
                    Err(e) => answer.pairs.push(pb::KvPair {
                        error: boxed(e),
                        ..Default::default()
                    }),
                }
            }
            answer
        })
        .await
    }

    async fn kv_prewrite(&self, r: Request<pb::PrewriteRequest>) -> Answer<pb::PrewriteResponse> {
        let r = r.into_inner();
        let ctx = r.context.clone();
        self.on("KvPrewrite", ctx, refused!(PrewriteResponse), |w, region, _| {
            assert!(
                r.mutations.iter().all(|m| region.contains(&m.key)),
                "a key of another region"
            );
            let answer = w.mvcc.prewrite(r);
            w.engine_failure().map_or(answer, |e| pb::PrewriteResponse {
                errors: vec![e],
                ..Default::default()
            })
        })
        .await
    }

    async fn kv_commit(&self, r: Request<pb::CommitRequest>) -> Answer<pb::CommitResponse> {
        let r = r.into_inner();
        self.on("KvCommit", r.context, refused!(CommitResponse), |w, region, _| {
            assert!(
                r.keys.iter().all(|k| region.contains(k)),
                "a key of another region"
            );
            let done = w.mvcc.commit(r.start_version, &r.keys, r.commit_version);
            pb::CommitResponse {
                error: w.engine_failure().or(done.err()).and_then(boxed),
                commit_version: r.commit_version,
                region_error: None,
            }
        })
        .await
    }

    async fn kv_batch_rollback(
        &self,
        r: Request<pb::BatchRollbackRequest>,
    ) -> Answer<pb::BatchRollbackResponse> {
        let r = r.into_inner();
        self.on(
            "KvBatchRollback",
            r.context,
            refused!(BatchRollbackResponse),
            |w, _, _| pb::BatchRollbackResponse {
                error: w.mvcc.rollback(r.start_version, &r.keys).err().and_then(boxed),
                region_error: None,
            },
        )
        .await
    }

    async fn kv_pessimistic_lock(
        &self,
        r: Request<pb::PessimisticLockRequest>,
    ) -> Answer<pb::PessimisticLockResponse> {
        let r = r.into_inner();
        let until = Instant::now() + Duration::from_millis(r.wait_timeout.max(0) as u64);
        let mut waited_for = None;
        loop {
            let mut wait = false;
            let answer = self
                .on(
                    "KvPessimisticLock",
                    r.context.clone(),
                    refused!(PessimisticLockResponse),
                    |w, _, _| {
                        w.mvcc.waits.remove(&r.start_version);
                        let mut answer = pb::PessimisticLockResponse::default();
                        let woken = waited_for.as_ref().and_then(|lock| w.mvcc.wake_up(&r, lock));
                        let locked = match woken {
                            Some(error) => Err(error),
                            None => w.mvcc.pessimistic_lock(&r),
                        };
                        match locked {
                            Ok(values) => {
                                for value in values {
                                    answer.not_founds.push(value.is_none());
                                    answer.values.push(value.unwrap_or_default());
                                }
                            }
                            Err(e) => {
                                let met = e.locked.clone();
                                let refused = match met {
                                    Some(lock) if Instant::now() < until => {
                                        wait = true;
                                        w.mvcc.wait_for(r.start_version, waited_for.insert(lock)).err()
                                    }
                                    _ => None,
                                };
                                wait &= refused.is_none();
                                answer.errors.push(refused.unwrap_or(e));
                            }
                        }
                        answer
                    },
                )
                .await;
            if !wait {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    }

    async fn kv_pessimistic_rollback(
        &self,
        r: Request<pb::PessimisticRollbackRequest>,
    ) -> Answer<pb::PessimisticRollbackResponse> {
        let r = r.into_inner();
        self.on(
            "KVPessimisticRollback",
            r.context,
            refused!(PessimisticRollbackResponse),
            |w, _, _| {
                w.mvcc
                    .pessimistic_rollback(r.start_version, r.for_update_ts, &r.keys);
                Default::default()
            },
        )
        .await
    }

    async fn kv_txn_heart_beat(
        &self,
        r: Request<pb::TxnHeartBeatRequest>,
    ) -> Answer<pb::TxnHeartBeatResponse> {
        let r = r.into_inner();
        self.on(
            "KvTxnHeartBeat",
            r.context,
            refused!(TxnHeartBeatResponse),
            |w, _, _| {
                let mut answer = pb::TxnHeartBeatResponse::default();
                let lock = w.mvcc.keys.get_mut(&r.primary_lock).and_then(|k| k.lock.as_mut());
                match lock.filter(|l| l.start_ts == r.start_version) {
                    Some(lock) => {
                        lock.ttl_ms = lock.ttl_ms.max(r.advise_lock_ttl);
                        answer.lock_ttl = lock.ttl_ms;
                    }
                    None => {
                        answer.error = boxed(KeyError {
                            txn_not_found: Some(pb::TxnNotFound {
                                start_ts: r.start_version,
                                primary_key: r.primary_lock,
                            }),
                            ..Default::default()
                        });
                    }
                }
                answer
            },
        )
        .await
    }

    async fn get_lock_wait_info(
        &self,
        _: Request<pb::GetLockWaitInfoRequest>,
    ) -> Answer<pb::GetLockWaitInfoResponse> {
        no()
    }

    async fn kv_check_txn_status(
        &self,
        r: Request<pb::CheckTxnStatusRequest>,
    ) -> Answer<pb::CheckTxnStatusResponse> {
        let r = r.into_inner();
        let ctx = r.context.clone();
        self.on(
            "KvCheckTxnStatus",
            ctx,
            refused!(CheckTxnStatusResponse),
            |w, _, _| w.mvcc.check_txn_status(&r),
        )
        .await
    }

    async fn kv_check_secondary_locks(
        &self,
        _: Request<pb::CheckSecondaryLocksRequest>,
    ) -> Answer<pb::CheckSecondaryLocksResponse> {
        no()
    }

    async fn kv_scan_lock(&self, r: Request<pb::ScanLockRequest>) -> Answer<pb::ScanLockResponse> {
        let r = r.into_inner();
        self.on(
            "KvScanLock",
            r.context,
            refused!(ScanLockResponse),
            |w, region, _| {
                let mut answer = pb::ScanLockResponse::default();
                for (key, state) in &w.mvcc.keys {
                    let Some(lock) = state.lock.as_ref().filter(|l| l.start_ts <= r.max_version) else {
                        continue;
                    };
                    let is_in_range = key >= &r.start_key && (r.end_key.is_empty() || key < &r.end_key);
                    if region.contains(key) && is_in_range && answer.locks.len() < r.limit as usize {
                        answer.locks.push(mvcc::info(key, lock));
                    }
                }
                answer
            },
        )
        .await
    }

    async fn kv_resolve_lock(&self, r: Request<pb::ResolveLockRequest>) -> Answer<pb::ResolveLockResponse> {
        let r = r.into_inner();
        self.on(
            "KvResolveLock",
            r.context,
            refused!(ResolveLockResponse),
            |w, region, _| {
                let done = w
                    .mvcc
                    .resolve(r.start_version, r.commit_version, |k| region.contains(k), &r.keys);
                pb::ResolveLockResponse {
                    error: done.err().and_then(boxed),
                    region_error: None,
                }
            },
        )
        .await
    }

    async fn kv_flush(&self, _: Request<pb::FlushRequest>) -> Answer<pb::FlushResponse> {
        no()
    }

    async fn kv_buffer_batch_get(
        &self,
        _: Request<pb::BufferBatchGetRequest>,
    ) -> Answer<pb::BufferBatchGetResponse> {
        no()
    }

    async fn kv_cleanup(&self, _: Request<pb::CleanupRequest>) -> Answer<pb::CleanupResponse> {
        no()
    }

    async fn coprocessor(&self, _: Request<coprocessor::Request>) -> Answer<coprocessor::Response> {
        no()
    }

    async fn kv_gc(&self, _: Request<pb::GcRequest>) -> Answer<pb::GcResponse> {
        no()
    }

    async fn kv_delete_range(&self, r: Request<pb::DeleteRangeRequest>) -> Answer<pb::DeleteRangeResponse> {
        let r = r.into_inner();
        self.on(
            "KvDeleteRange",
            r.context,
            refused!(DeleteRangeResponse),
            |w, region, _| {
                let ends_inside = region.end.is_empty() || r.end_key <= region.end;
                assert!(region.contains(&r.start_key) && ends_inside, "TiKV refuses this");
                w.mvcc.keys.retain(|k, _| k < &r.start_key || k >= &r.end_key);
                pb::DeleteRangeResponse::default()
            },
        )
        .await
    }

    async fn unsafe_destroy_range(
        &self,
        r: Request<pb::UnsafeDestroyRangeRequest>,
    ) -> Answer<pb::UnsafeDestroyRangeResponse> {
        let r = r.into_inner();
        let _recorder = PanicRecorder(self, "UnsafeDestroyRange");
        let mut world = self.world.lock();
        if let Some(FakeFault::Fail) = world.trouble("UnsafeDestroyRange") {
            return Err(Status::unavailable("planned: failed"));
        }
        assert!(
            !r.start_key.is_empty() && !r.end_key.is_empty(),
            "TiKV panics here"
        );
        if !world.has_lagging_replica {
            world.mvcc.keys.retain(|k, _| k < &r.start_key || k >= &r.end_key);
        }
        Ok(Response::new(Default::default()))
    }

    async fn split_region(&self, r: Request<pb::SplitRegionRequest>) -> Answer<pb::SplitRegionResponse> {
        let r = r.into_inner();
        self.on(
            "SplitRegion",
            r.context,
            refused!(SplitRegionResponse),
            |w, _, _| {
                for key in &r.split_keys {
                    w.split(key);
                }
                pb::SplitRegionResponse {
                    regions: w.regions.iter().map(|r| w.meta(r)).collect(),
                    ..Default::default()
                }
            },
        )
        .await
    }

    async fn mvcc_get_by_key(&self, r: Request<pb::MvccGetByKeyRequest>) -> Answer<pb::MvccGetByKeyResponse> {
        let r = r.into_inner();
        self.on(
            "MvccGetByKey",
            r.context,
            refused!(MvccGetByKeyResponse),
            |w, _, _| pb::MvccGetByKeyResponse {
                info: Some(w.mvcc.mvcc_info(&r.key)),
                ..Default::default()
            },
        )
        .await
    }

    type BatchCommandsStream = BoxStream<BatchCommandsResponse>;
    async fn batch_commands(
        &self,
        _: Request<Streaming<BatchCommandsRequest>>,
    ) -> Answer<Self::BatchCommandsStream> {
        no()
    }
}

#[tonic::async_trait]
impl Debug for Store {
    async fn region_size(&self, r: Request<RegionSizeRequest>) -> Answer<RegionSizeResponse> {
        let world = self.world.lock();
        let id = r.into_inner().region_id;
        let Some(region) = world.regions.iter().find(|r| r.id == id) else {
            return Err(Status::not_found("no such region"));
        };
        let keys = world.mvcc.keys.iter().filter(|(k, _)| region.contains(k));
        let size = keys.map(|(k, s)| s.writes.iter().map(|w| k.len() + w.value.len()).sum::<usize>() as u64);
        Ok(Response::new(RegionSizeResponse {
            entries: vec![region_size_response::Entry {
                cf: "write".into(),
                size: size.sum(),
            }],
        }))
    }

    async fn get_region_properties(
        &self,
        _: Request<GetRegionPropertiesRequest>,
    ) -> Answer<GetRegionPropertiesResponse> {
        no()
    }
}
