//! Discovers the PD leader and sends calls to it, with retries.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use ilmenite_base::RetryPolicy;
use ilmenite_proto::pdpb::pd_client::PdClient;
use ilmenite_proto::pdpb::{self, ErrorType, GetMembersRequest, RequestHeader};
use ilmenite_store::{Error, Result};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::message::{PdRequest, PdResponse};
use crate::backoff::{Backoff, BackoffReason};
use crate::channel::{Dialer, MAX_MESSAGE_BYTES, bare, text};
use crate::metrics::METRICS;
use crate::options::TikvOptions;
use crate::transport::Channel;

/// The timeout of one call to a PD member. A healthy member responds within milliseconds.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum interval between two leader discoveries.
const REDISCOVER_INTERVAL: Duration = Duration::from_millis(100);
/// The delay between attempts to make the initial connection to PD.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Leader {
    pub url: String,
    pub channel: Channel,
}

struct State {
    leader: Leader,
    /// The HOST:PORT addresses of all members ever reported, plus the addresses in the cluster URL.
    known: BTreeSet<String>,
}

/// The PD connection state, shared by callers and the timestamp task.
pub(super) struct PdCore {
    cluster_id: u64,
    dialer: Dialer,
    pub options: Arc<TikvOptions>,
    state: Mutex<State>,
    /// Serializes leader discovery and holds the time of the last discovery.
    search: tokio::sync::Mutex<Option<Instant>>,
}

/// The cluster ID, leader and member list reported by a PD member.
struct PdMemberInfo {
    cluster_id: u64,
    leader: Leader,
    /// The addresses of all members.
    known: Vec<String>,
}

async fn ask_member(
    dialer: &Dialer,
    address: &str,
    within: Duration,
) -> std::result::Result<PdMemberInfo, String> {
    let channel = dialer.connect_lazy(address).map_err(|e| e.to_string())?;
    let mut client = PdClient::new(channel.clone());
    let asked = client.get_members(GetMembersRequest::default());
    let answer = match tokio::time::timeout(within, asked).await {
        Err(_) => return Err(format!("no response within {} ms", within.as_millis())),
        Ok(Err(status)) => return Err(text(&status)),
        Ok(Ok(answer)) => answer.into_inner(),
    };
    let header = answer.header.unwrap_or_default();
    if let Some(error) = header.error.filter(|e| e.r#type() != ErrorType::Ok) {
        return Err(error.message);
    }
    let urls = |m: &pdpb::Member| m.client_urls.clone();
    let known = answer.members.iter().flat_map(urls);
    let Some(leader) = answer.leader else {
        return Err("this PD member reports no leader".into());
    };
    // If PD has a single member, that member is the leader. Keep using the address that reached it, because
    // its advertised address may be unreachable behind a NAT.
    let is_itself = answer.members.len() <= 1 || leader.client_urls.iter().any(|u| bare(u) == bare(address));
    let (url, channel) = match leader.client_urls.first() {
        _ if is_itself => (address, channel),
        None => return Err("the PD leader has no client URL".into()),
        Some(url) => (&url[..], dialer.connect_lazy(url).map_err(|e| e.to_string())?),
    };
    Ok(PdMemberInfo {
        cluster_id: header.cluster_id,
        leader: Leader {
            url: bare(url).to_owned(),
            channel,
        },
        known: known.map(|url| bare(&url).to_owned()).collect(),
    })
}

/// Queries all addresses concurrently and returns the first response that names a leader. If `cluster` is
/// set, responses with a different cluster ID are rejected. On failure, the error lists the problem with each
/// address.
async fn ask(
    dialer: &Dialer,
    addresses: &[String],
    cluster: Option<u64>,
    within: Duration,
) -> std::result::Result<PdMemberInfo, String> {
    let mut asked: FuturesUnordered<_> = addresses
        .iter()
        .map(|address| async move { (address, ask_member(dialer, address, within).await) })
        .collect();
    let mut problems = Vec::new();
    while let Some((address, told)) = asked.next().await {
        match told {
            Ok(told) if cluster.is_none_or(|id| id == told.cluster_id) => return Ok(told),
            Ok(told) => problems.push(format!(
                "{address}: this PD member belongs to a different cluster (ID {})",
                told.cluster_id
            )),
            Err(problem) => problems.push(format!("{address}: {problem}")),
        }
    }
    problems.sort();
    Err(problems.join("; "))
}

impl PdCore {
    /// Connects to PD within `options.connect_timeout`. On failure, the error lists the problem with each
    /// endpoint.
    pub(super) async fn connect(
        endpoints: Vec<String>,
        dialer: Dialer,
        options: Arc<TikvOptions>,
    ) -> Result<Arc<Self>> {
        let mut attempts = RetryPolicy {
            max_attempts: u32::MAX,
            max_elapsed: options.connect_timeout,
            base_delay: CONNECT_PAUSE,
            max_delay: CONNECT_PAUSE,
        }
        .begin();
        loop {
            let left = options.connect_timeout.saturating_sub(attempts.elapsed());
            let within = left.clamp(Duration::from_millis(100), CALL_TIMEOUT);
            let problems = match ask(&dialer, &endpoints, None, within).await {
                Ok(told) => {
                    return Ok(Arc::new(PdCore {
                        cluster_id: told.cluster_id,
                        dialer,
                        options,
                        state: Mutex::new(State {
                            leader: told.leader,
                            known: endpoints.into_iter().chain(told.known).collect(),
                        }),
                        search: tokio::sync::Mutex::default(),
                    }));
                }
                Err(problems) => problems,
            };
            if !attempts.wait_for_retry().await {
                return Err(Error::Unavailable(format!(
                    "no PD can be reached within {} ms: {problems}",
                    options.connect_timeout.as_millis(),
                )));
            }
        }
    }

    pub(super) fn leader(&self) -> Leader {
        self.state.lock().leader.clone()
    }

    pub(super) fn header(&self) -> RequestHeader {
        RequestHeader {
            cluster_id: self.cluster_id,
            caller_component: "ilmenite".into(),
            ..RequestHeader::default()
        }
    }

    /// Rediscovers the PD leader. Callers that arrive during a discovery share its result.
    ///
    /// The discovery has its own task, because a caller may stop polling one request while it awaits another.
    /// If the first one held the `search` lock, both would wait indefinitely.
    pub(super) async fn rediscover(self: &Arc<Self>) {
        let core = self.clone();
        if let Err(e) = tokio::spawn(async move { core.discover().await }).await {
            tracing::debug!(error = %e, "the discovery of the PD leader ended unexpectedly");
        }
    }

    async fn discover(&self) {
        let came = Instant::now();
        let mut last = self.search.lock().await;
        if last.is_some_and(|at| at > came || at.elapsed() < REDISCOVER_INTERVAL) {
            return;
        }
        let known: Vec<String> = self.state.lock().known.iter().cloned().collect();
        match ask(&self.dialer, &known, Some(self.cluster_id), CALL_TIMEOUT).await {
            Ok(told) => {
                let mut state = self.state.lock();
                if state.leader.url != told.leader.url {
                    tracing::info!(
                        from = state.leader.url,
                        to = told.leader.url,
                        "the PD leader changed"
                    );
                }
                state.leader = told.leader;
                state.known.extend(told.known);
            }
            Err(problems) => tracing::debug!(problems, "no PD member reported a leader"),
        }
        *last = Some(Instant::now());
    }

    /// Sends a call to the PD leader, retrying after transient errors within the retry budget.
    pub(super) async fn call<Q, R, F, Fut>(
        self: &Arc<Self>,
        name: &'static str,
        mut request: Q,
        call: F,
    ) -> Result<R>
    where
        Q: PdRequest,
        R: PdResponse,
        F: Fn(PdClient<Channel>, Request<Q>) -> Fut,
        Fut: Future<Output = std::result::Result<Response<R>, Status>>,
    {
        request.set_header(self.header());
        let mut backoff = Backoff::new(name, self.options.retry_time);
        loop {
            let leader = self.leader();
            let client = PdClient::new(leader.channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES);
            let began = Instant::now();
            let timeout = self.options.call_timeout.min(CALL_TIMEOUT);
            let answer = tokio::time::timeout(timeout, call(client, Request::new(request.clone()))).await;
            let failed = |outcome: &str| METRICS.requests.with_label_values(&[name, outcome]).inc();
            let problem = match answer {
                Err(_) => format!("no response within {} ms", timeout.as_millis()),
                Ok(Err(status)) if is_final(status.code()) => {
                    failed("failed");
                    return Err(Error::Io(format!(
                        "{name}: PD at {}: {}",
                        leader.url,
                        text(&status)
                    )));
                }
                Ok(Err(status)) => text(&status),
                Ok(Ok(answer)) => {
                    let answer = answer.into_inner();
                    match answer.header().and_then(|h| h.error.as_ref()) {
                        Some(e) if e.r#type() != ErrorType::Ok => e.message.clone(),
                        _ => {
                            failed("ok");
                            METRICS
                                .request_seconds
                                .with_label_values(&[name])
                                .observe(began.elapsed().as_secs_f64());
                            return Ok(answer);
                        }
                    }
                }
            };
            failed("failed");
            let error = Error::Unavailable(format!("PD at {}: {problem}", leader.url));
            backoff.wait(BackoffReason::Network, "pd", error).await?;
            self.rediscover().await;
        }
    }
}

fn is_final(code: Code) -> bool {
    matches!(
        code,
        Code::Unimplemented | Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated
    )
}
