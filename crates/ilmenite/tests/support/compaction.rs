//! Forces garbage collection and compaction on a real TiKV cluster.

use std::time::Duration;

use ilmenite_proto::pdpb::{self, pd_client::PdClient};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;

/// The time to wait for TiKV to learn a new GC safe point, which it reads from PD every ten seconds.
const SAFE_POINT_DELAY: Duration = Duration::from_secs(12);

/// The request message of TiKV's compaction RPC in the `debugpb.Debug` service.
#[derive(Clone, PartialEq, prost::Message)]
struct DebugCompactRequest {
    /// The database to compact; 1 is the key-value database.
    #[prost(int32, tag = "1")]
    db: i32,
    #[prost(string, tag = "2")]
    column_family: String,
    #[prost(uint32, tag = "5")]
    threads: u32,
    /// The bottommost-level mode; 1 forces compaction of that level too.
    #[prost(int32, tag = "6")]
    bottommost: i32,
}

/// Moves the safe point to `ts` and compacts every store, which removes the versions that are invisible at
/// `ts`.
pub(crate) async fn collect_garbage(pd_address: &str, ts: u64) {
    let mut pd = PdClient::connect(format!("http://{pd_address}"))
        .await
        .expect("PD");
    let members = pd.get_members(pdpb::GetMembersRequest::default()).await;
    let cluster_id = members
        .expect("members")
        .into_inner()
        .header
        .expect("a header")
        .cluster_id;
    let header = Some(pdpb::RequestHeader {
        cluster_id,
        ..Default::default()
    });
    let request = pdpb::UpdateGcSafePointRequest {
        header: header.clone(),
        safe_point: ts,
    };
    pd.update_gc_safe_point(request)
        .await
        .expect("the safe point moves");
    tokio::time::sleep(SAFE_POINT_DELAY).await;
    let request = pdpb::GetAllStoresRequest {
        header,
        ..Default::default()
    };
    for store in pd
        .get_all_stores(request)
        .await
        .expect("stores")
        .into_inner()
        .stores
    {
        let endpoint = Channel::from_shared(format!("http://{}", store.address)).expect("an address");
        let mut client = tonic::client::Grpc::new(endpoint.connect().await.expect("a store"));
        client.ready().await.expect("a connection");
        let request = tonic::Request::new(DebugCompactRequest {
            db: 1,
            column_family: "write".into(),
            threads: 1,
            bottommost: 1,
        });
        let path = PathAndQuery::from_static("/debugpb.Debug/Compact");
        let codec = tonic_prost::ProstCodec::<DebugCompactRequest, ()>::default();
        client.unary(request, path, codec).await.expect("a compaction");
    }
}
