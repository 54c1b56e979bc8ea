//! Ilmenite's own service through which SQL nodes administer the store.

use std::sync::Arc;

use ilmenite_proto::ilmenitepb::store_admin_server::StoreAdmin;
use ilmenite_proto::ilmenitepb::{
    GroupRequest, GroupResponse, RaiseVersionRequest, RaiseVersionResponse, SwitchoverRequest,
    SwitchoverResponse, VersionsRequest, VersionsResponse,
};
use ilmenite_store::cluster_version::StandbyReports;
use ilmenite_store::{Error, Store};
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::pd::status;

pub(crate) struct AdminService(pub Arc<Cluster>);

fn json(value: &impl serde::Serialize) -> Result<String, Status> {
    serde_json::to_string(value).map_err(|e| Status::internal(e.to_string()))
}

/// Converts an error to a status, which is FAILED_PRECONDITION if the client must not repeat the request.
fn refusal(error: Error) -> Status {
    match error {
        Error::Invalid(reason) => Status::failed_precondition(reason),
        Error::NewerFormat { .. } => Status::failed_precondition(error.to_string()),
        error => status(error),
    }
}

#[tonic::async_trait]
impl StoreAdmin for AdminService {
    async fn group(&self, _: Request<GroupRequest>) -> Result<Response<GroupResponse>, Status> {
        // This fails in a leader that has been replaced, so that the client looks for the new one.
        self.0.store.timestamp().await.map_err(status)?;
        let group = json(&self.0.store.group().await.map_err(status)?)?;
        Ok(Response::new(GroupResponse { group }))
    }

    async fn switchover(
        &self,
        _: Request<SwitchoverRequest>,
    ) -> Result<Response<SwitchoverResponse>, Status> {
        let switchover = self.0.store.begin_switchover().await.map_err(refusal)?;
        Ok(Response::new(SwitchoverResponse {
            successor: json(&switchover.successor)?,
            epoch: self.0.store.shipping().map_or(0, |shipping| shipping.epoch),
        }))
    }

    async fn versions(
        &self,
        request: Request<VersionsRequest>,
    ) -> Result<Response<VersionsResponse>, Status> {
        self.0.store.timestamp().await.map_err(status)?;
        let reports = match request.get_ref().latest_reports {
            true => StandbyReports::Latest,
            false => StandbyReports::Cached,
        };
        let versions = json(&self.0.store.cluster_versions(reports).await.map_err(refusal)?)?;
        Ok(Response::new(VersionsResponse { versions }))
    }

    async fn raise_version(
        &self,
        request: Request<RaiseVersionRequest>,
    ) -> Result<Response<RaiseVersionResponse>, Status> {
        let raised = self
            .0
            .store
            .raise_cluster_version(request.get_ref().version)
            .await;
        raised
            .map(|()| Response::new(RaiseVersionResponse {}))
            .map_err(refusal)
    }
}
