//! Ilmenite's own service through which SQL nodes administer the store.

use std::sync::Arc;

use ilmenite_proto::ilmenitepb::store_admin_server::StoreAdmin;
use ilmenite_proto::ilmenitepb::{GroupRequest, GroupResponse, SwitchoverRequest, SwitchoverResponse};
use ilmenite_store::{Error, Store};
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::pd::status;

pub(crate) struct AdminService(pub Arc<Cluster>);

fn json(value: &impl serde::Serialize) -> Result<String, Status> {
    serde_json::to_string(value).map_err(|e| Status::internal(e.to_string()))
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
        let switchover = self
            .0
            .store
            .begin_switchover()
            .await
            .map_err(|error| match error {
                Error::Invalid(reason) => Status::failed_precondition(reason),
                error => status(error),
            })?;
        Ok(Response::new(SwitchoverResponse {
            successor: json(&switchover.successor)?,
            epoch: self.0.store.shipping().map_or(0, |shipping| shipping.epoch),
        }))
    }
}
