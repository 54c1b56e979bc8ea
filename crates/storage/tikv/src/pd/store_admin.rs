//! Administers an `ilmenite store`, which is its own PD leader.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_proto::ilmenitepb::store_admin_client::StoreAdminClient;
use ilmenite_proto::ilmenitepb::{GroupRequest, RaiseVersionRequest, SwitchoverRequest, VersionsRequest};
use ilmenite_store::cluster_version::{StandbyReports, StoreVersions};
use ilmenite_store::{Error, Result, StandbyStatus, StoreGroup, Switchover};
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

use super::Pd;
use super::core::{CALL_TIMEOUT, PdCore};
use crate::backoff::{Backoff, BackoffReason};
use crate::channel::text;
use crate::transport::Channel;

/// The time limit for each half of a switchover. It exceeds the store's own limits.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for requests about the cluster version, which can wait for the log archive.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn parse<T: serde::de::DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|e| Error::Io(format!("cannot decode the store's response: {e}")))
}

/// Sends an idempotent request to the leader, and retries it. Returns `None` if the store is a real TiKV.
async fn call<T, F>(
    core: &Arc<PdCore>,
    name: &'static str,
    limit: Duration,
    request: impl Fn(StoreAdminClient<Channel>) -> F,
) -> Result<Option<T>>
where
    F: Future<Output = std::result::Result<Response<T>, Status>>,
{
    let mut backoff = Backoff::new(name, core.options.retry_time);
    loop {
        let leader = core.leader();
        let problem = match timeout(limit, request(StoreAdminClient::new(leader.channel))).await {
            Ok(Ok(response)) => return Ok(Some(response.into_inner())),
            Ok(Err(status)) if status.code() == Code::Unimplemented => return Ok(None),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                return Err(Error::Invalid(status.message().into()));
            }
            Ok(Err(status)) => text(&status),
            Err(_) => format!("no response within {} ms", limit.as_millis()),
        };
        let error = Error::Unavailable(format!("the store at {}: {problem}", leader.url));
        backoff.wait(BackoffReason::Network, "pd", error).await?;
        core.rediscover().await;
    }
}

async fn group(core: &Arc<PdCore>) -> Result<Option<StoreGroup>> {
    let response = call(core, "Group", CALL_TIMEOUT, |mut client| async move {
        client.group(GroupRequest {}).await
    });
    response
        .await?
        .map_or(Ok(None), |response| parse(&response.group))
}

/// Waits until the leader of `epoch` has been replaced, and fails unless `successor` has replaced it.
async fn completion(core: Arc<PdCore>, epoch: u64, successor: StandbyStatus) -> Result<()> {
    let next_leader = async {
        loop {
            match group(&core).await {
                Ok(Some(group)) if group.epoch > epoch => break group.leader_id,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let name = &successor.name;
    match timeout(SWITCHOVER_TIMEOUT, next_leader).await {
        Ok(leader_id) if leader_id == successor.id => Ok(()),
        Ok(_) => Err(Error::Invalid(format!(
            "the switchover failed, and another store than {name} is the leader; see the old leader's log"
        ))),
        Err(_) => Err(Error::Invalid(format!(
            "this node cannot reach a leader after the switchover; check that its --store lists {name}"
        ))),
    }
}

impl Pd {
    pub(crate) async fn group(&self) -> Result<Option<StoreGroup>> {
        group(&self.core).await
    }

    pub(crate) async fn cluster_versions(&self, reports: StandbyReports) -> Result<Option<StoreVersions>> {
        let latest_reports = reports == StandbyReports::Latest;
        let response = call(&self.core, "Versions", VERSION_TIMEOUT, |mut client| async move {
            client.versions(VersionsRequest { latest_reports }).await
        });
        response
            .await?
            .map_or(Ok(None), |response| parse(&response.versions))
    }

    pub(crate) async fn raise_cluster_version(&self, version: u32) -> Result<()> {
        let response = call(
            &self.core,
            "RaiseVersion",
            VERSION_TIMEOUT,
            |mut client| async move { client.raise_version(RaiseVersionRequest { version }).await },
        );
        response.await.map(drop)
    }

    pub(crate) async fn begin_switchover(&self) -> Result<Switchover> {
        // This also finds the leader. The request itself is never repeated, because that could switch back.
        self.group().await?.ok_or_else(Switchover::unavailable)?;
        let mut client = StoreAdminClient::new(self.core.leader().channel);
        let unknown =
            |problem: &str| Error::Invalid(format!("the outcome of the switchover is unknown: {problem}"));
        let response = match timeout(SWITCHOVER_TIMEOUT, client.switchover(SwitchoverRequest {})).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                return Err(Error::Invalid(status.message().into()));
            }
            Ok(Err(status)) => return Err(unknown(&text(&status))),
            Err(_) => return Err(unknown("the store does not respond")),
        };
        let successor: StandbyStatus = parse(&response.successor)?;
        Ok(Switchover {
            completion: Box::pin(completion(self.core.clone(), response.epoch, successor.clone())),
            successor,
        })
    }
}
