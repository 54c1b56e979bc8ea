//! The common interface of requests that are sent to a single region.

use std::future::Future;

use futures::future::Either;
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_proto::{coprocessor, errorpb, kvrpcpb};
use prost::Message;
use tonic::{Request, Response, Status};

use crate::command_stream::{Command, Reply};
use crate::transport::Channel;

/// The default request source, used for requests from SQL statements.
pub(crate) const OF_STATEMENTS: &str = "ilmenite";
/// The request source of index builds. Stores use the part after the last `_` to decide which requests to
/// throttle as background work. `ddl` is TiDB's task type for index builds, so a resource group's
/// `BACKGROUND = (TASK_TYPES = 'ddl')` setting also applies to Ilmenite's builds.
pub(crate) const OF_BUILDS: &str = "internal_ilmenite_ddl";

/// The limits of a request on the shared stream, where a large request or reply would delay the others.
const MAX_COMMAND_BYTES: usize = 64 << 10;
const MAX_COMMAND_VALUES: usize = 16;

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

    /// Converts the request into a command for the shared stream, or returns it if it needs a call of its own.
    fn into_command(self) -> Either<Command, Self> {
        Either::Right(self)
    }

    fn response_of(_reply: Reply) -> Option<Self::Response> {
        None
    }
}

/// Implements `RegionRequest`. A request that can be a command names its variant, and a function that counts the
/// values in its reply.
macro_rules! region_requests {
    ($package:ident, $class:expr; $($request:ident $response:ident $method:ident $name:literal $([$command:ident $values:expr])?)+) => { $(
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

            $(fn into_command(self) -> Either<Command, Self> {
                match $values(&self) <= MAX_COMMAND_VALUES && self.encoded_len() <= MAX_COMMAND_BYTES {
                    true => Either::Left(Command::$command(self)),
                    false => Either::Right(self),
                }
            }

            fn response_of(reply: Reply) -> Option<Self::Response> {
                match reply {
                    Reply::$command(response) => Some(response),
                    _ => None,
                }
            })?
        }
    )+ };
}

region_requests! {
    coprocessor, |_| RequestClass::Other;
    Request Response coprocessor "Coprocessor"
}

region_requests! {
    kvrpcpb, |_| RequestClass::Other;
    GetRequest GetResponse kv_get "KvGet" [Get |_| 1]
    BatchGetRequest BatchGetResponse kv_batch_get "KvBatchGet" [BatchGet |request: &Self| request.keys.len()]
    ScanRequest ScanResponse kv_scan "KvScan"
    ScanLockRequest ScanLockResponse kv_scan_lock "KvScanLock"
    DeleteRangeRequest DeleteRangeResponse kv_delete_range "KvDeleteRange"
    SplitRegionRequest SplitRegionResponse split_region "SplitRegion"
    MvccGetByKeyRequest MvccGetByKeyResponse mvcc_get_by_key "MvccGetByKey"
}

region_requests! {
    kvrpcpb, |_| RequestClass::Finishing;
    PrewriteRequest PrewriteResponse kv_prewrite "KvPrewrite" [Prewrite |_| 0]
    CommitRequest CommitResponse kv_commit "KvCommit" [Commit |_| 0]
    BatchRollbackRequest BatchRollbackResponse kv_batch_rollback "KvBatchRollback" [BatchRollback |_| 0]
    PessimisticRollbackRequest PessimisticRollbackResponse kv_pessimistic_rollback "KVPessimisticRollback" [PessimisticRollback |_| 0]
    TxnHeartBeatRequest TxnHeartBeatResponse kv_txn_heart_beat "KvTxnHeartBeat" [TxnHeartBeat |_| 0]
    CheckTxnStatusRequest CheckTxnStatusResponse kv_check_txn_status "KvCheckTxnStatus" [CheckTxnStatus |_| 0]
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
    PessimisticLockRequest PessimisticLockResponse kv_pessimistic_lock "KvPessimisticLock" [PessimisticLock |request: &Self| request.mutations.len()]
}
