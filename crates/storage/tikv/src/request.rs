//! The common interface of requests that are sent to a single region.

use std::future::Future;

use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_proto::{coprocessor, errorpb, kvrpcpb};
use tonic::{Request, Response, Status};

use crate::transport::Channel;

/// The default request source, used for requests from SQL statements.
pub(crate) const OF_STATEMENTS: &str = "ilmenite";
/// The request source of index builds. Stores use the part after the last `_` to decide which requests to
/// throttle as background work. `ddl` is TiDB's task type for index builds, so a resource group's
/// `BACKGROUND = (TASK_TYPES = 'ddl')` setting also applies to Ilmenite's builds.
pub(crate) const OF_BUILDS: &str = "internal_ilmenite_ddl";

/// The kinds of request that must not be able to hold up each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestClass {
    /// A lock request that may wait in the store for another transaction.
    Waiting,
    /// A request that commits, rolls back or keeps alive a transaction, for which others may be waiting.
    Finishing,
    /// A request to ingest SST files, which can stall the store's other writes.
    Ingest,
    Other,
}

/// A unary TiKV call that is sent to the leader of one region.
pub(crate) trait RegionRequest: Clone + Send + Sync + 'static {
    type Response: Send;
    const NAME: &'static str;

    fn class(&self) -> RequestClass;
    fn set_context(&mut self, context: kvrpcpb::Context);
    fn take_context(&mut self) -> kvrpcpb::Context;
    fn take_region_error(response: &mut Self::Response) -> Option<Box<errorpb::Error>>;
    fn call(
        client: TikvClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

macro_rules! region_requests {
    ($package:ident, $class:expr; $($request:ident $response:ident $method:ident $name:literal)+) => { $(
        impl RegionRequest for $package::$request {
            type Response = $package::$response;
            const NAME: &'static str = $name;

            fn class(&self) -> RequestClass {
                $class(self)
            }

            fn set_context(&mut self, context: kvrpcpb::Context) {
                self.context = Some(context);
            }

            fn take_context(&mut self) -> kvrpcpb::Context {
                self.context.take().unwrap_or_default()
            }

            fn take_region_error(response: &mut Self::Response) -> Option<Box<errorpb::Error>> {
                response.region_error.take()
            }

            async fn call(
                mut client: TikvClient<Channel>,
                request: Request<Self>,
            ) -> Result<Response<Self::Response>, Status> {
                client.$method(request).await
            }
        }
    )+ };
}

region_requests! {
    coprocessor, |_| RequestClass::Other;
    Request Response coprocessor "Coprocessor"
}

region_requests! {
    kvrpcpb, |_| RequestClass::Other;
    GetRequest GetResponse kv_get "KvGet"
    BatchGetRequest BatchGetResponse kv_batch_get "KvBatchGet"
    ScanRequest ScanResponse kv_scan "KvScan"
    ScanLockRequest ScanLockResponse kv_scan_lock "KvScanLock"
    SplitRegionRequest SplitRegionResponse split_region "SplitRegion"
    MvccGetByKeyRequest MvccGetByKeyResponse mvcc_get_by_key "MvccGetByKey"
}

region_requests! {
    kvrpcpb, |_| RequestClass::Finishing;
    PrewriteRequest PrewriteResponse kv_prewrite "KvPrewrite"
    CommitRequest CommitResponse kv_commit "KvCommit"
    BatchRollbackRequest BatchRollbackResponse kv_batch_rollback "KvBatchRollback"
    PessimisticRollbackRequest PessimisticRollbackResponse kv_pessimistic_rollback "KVPessimisticRollback"
    TxnHeartBeatRequest TxnHeartBeatResponse kv_txn_heart_beat "KvTxnHeartBeat"
    CheckTxnStatusRequest CheckTxnStatusResponse kv_check_txn_status "KvCheckTxnStatus"
    CheckSecondaryLocksRequest CheckSecondaryLocksResponse kv_check_secondary_locks "KvCheckSecondaryLocks"
    ResolveLockRequest ResolveLockResponse kv_resolve_lock "KvResolveLock"
}

fn class_of_lock(request: &kvrpcpb::PessimisticLockRequest) -> RequestClass {
    match request.wait_timeout {
        ..0 => RequestClass::Other,
        _ => RequestClass::Waiting,
    }
}

region_requests! {
    kvrpcpb, class_of_lock;
    PessimisticLockRequest PessimisticLockResponse kv_pessimistic_lock "KvPessimisticLock"
}
