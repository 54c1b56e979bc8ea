//! Delivers schema change events to `ilmenite_ddl_webhook_url`. The DDL owner sends one JSON POST for each
//! event, in order.
//!
//! Events are queued in the store, so no job waits for delivery. Delivery is at least once: if a response is
//! lost, the event is sent again with the same `id`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ilmenite_base::metrics::{IntCounterVec, counters};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{OwnerTerm, PeriodicService, ServiceResult};
use ilmenite_ddl::{DelayTracker, JobEvent};
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_vars::WebhookTarget;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use ring::hmac;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::job_json::job_json;

const POLL: Duration = Duration::from_secs(1);
/// The time limit for one attempt, from the DNS lookup to the response headers.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 8,
    max_elapsed: Duration::from_secs(120),
    base_delay: Duration::from_millis(500),
    max_delay: Duration::from_secs(30),
};
/// The age in milliseconds after which a queued webhook event is dropped without a delivery attempt. This
/// bounds the queue when the webhook is unreachable.
const STALE_MS: u64 = 3_600_000;

static EVENTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "ilmenite_webhook_events_total",
        "Number of schema change events delivered to the webhook or dropped, by outcome.",
        &["outcome"],
    )
});

/// Delivers events and detects delayed jobs until the server stops. They are separate services, so that a hanging
/// webhook does not prevent delayed jobs from being detected.
pub(crate) fn start(engine: &Arc<NodeServices>, stop: &CancellationToken) {
    let detector = DelayDetector(engine.clone(), DelayTracker::default());
    engine.catalog.spawn_periodic("webhook delays", stop, detector);
    engine
        .catalog
        .spawn_periodic("webhook", stop, EventSender(engine.clone()));
}

/// Returns the webhook target, or `None` if no webhook is configured or this node is not the DDL owner.
fn target(engine: &NodeServices) -> Option<WebhookTarget> {
    engine.catalog.owner_term().and_then(|_| engine.webhook())
}

struct DelayDetector(Arc<NodeServices>, DelayTracker);

#[boxed_async]
impl PeriodicService for DelayDetector {
    fn pause(&self) -> Duration {
        POLL
    }

    async fn run(&mut self, _: &OwnerTerm) -> ServiceResult {
        if self.0.webhook().is_some() {
            self.0.ddl.announce_delays(&mut self.1).await?;
        }
        Ok(())
    }
}

struct EventSender(Arc<NodeServices>);

#[boxed_async]
impl PeriodicService for EventSender {
    fn pause(&self) -> Duration {
        POLL
    }

    async fn run(&mut self, _: &OwnerTerm) -> ServiceResult {
        while deliver_oldest(&self.0).await? {}
        Ok(())
    }
}

/// Delivers the oldest queued events and returns whether there were any.
async fn deliver_oldest(engine: &NodeServices) -> Result<bool> {
    let Some(to) = target(engine) else {
        return Ok(false);
    };
    let events = engine.ddl.events().await?;
    for event in &events {
        let body = message(engine, event).await?;
        let mut attempts = RETRY.begin();
        let sent = loop {
            if target(engine).as_ref() != Some(&to) {
                return Ok(true);
            }
            if event.at.millis() + STALE_MS < engine.store.timestamp().await?.millis() {
                break Err(Error::other(
                    ErrorClass::Permanent,
                    "the event is more than an hour old",
                ));
            }
            match post(&to, &body).await {
                Err(error) if error.class() == ErrorClass::Transient && attempts.wait_for_retry().await => {}
                sent => break sent,
            }
        };
        if let Err(error) = &sent {
            tracing::warn!(job = event.job_id, event = ?event.kind, error = error.message, "dropped a webhook event that could not be delivered");
        }
        engine.ddl.remove_event(event).await?;
        EVENTS
            .with_label_values(&[sent.map_or("dropped", |()| "delivered")])
            .inc();
    }
    Ok(!events.is_empty())
}

async fn message(engine: &NodeServices, event: &JobEvent) -> Result<String> {
    let job = engine.ddl.job(event.job_id).await?;
    let message = json!({
        "id": event.at.0.to_string(),
        "event": event.kind,
        "time_ms": event.at.millis(),
        "reason": event.reason,
        "job": job.as_ref().map(job_json),
    });
    Ok(message.to_string())
}

/// Posts one event. Only the status code of the response is read.
async fn post(to: &WebhookTarget, body: &str) -> Result<()> {
    // The client is created lazily, because creating it loads the system's certificates.
    static CLIENT: LazyLock<reqwest::Result<reqwest::Client>> = LazyLock::new(|| {
        ilmenite_tls::install_provider();
        // Redirects and proxies are disabled, because they would bypass the check that the webhook's IP
        // address is permitted.
        let direct = reqwest::Client::builder().redirect(Policy::none()).no_proxy();
        direct
            .dns_resolver(Arc::new(PermittedAddresses))
            .timeout(TIMEOUT)
            .build()
    });
    let client = CLIENT
        .as_ref()
        .map_err(|e| Error::other(ErrorClass::Permanent, cause(e)))?;
    let mut request = client
        .post(to.url.clone())
        .header("content-type", "application/json");
    if let Some(key) = &to.signing_key {
        let signature = hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
            body.as_bytes(),
        );
        request = request.header(
            "x-ilmenite-signature",
            format!("sha256={}", hex::encode(signature)),
        );
    }
    let answer = request.body(body.to_owned()).send().await;
    let status = answer
        .map_err(|e| Error::other(ErrorClass::Transient, cause(&e.without_url())))?
        .status();
    let class = match status.as_u16() {
        200..300 => return Ok(()),
        408 | 429 | 500.. => ErrorClass::Transient,
        _ => ErrorClass::Permanent,
    };
    Err(Error::other(
        class,
        format!("the webhook returned HTTP status {status}"),
    ))
}

/// Returns the message of the root cause. The outer errors only report that a request failed.
fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// A DNS resolver that filters out forbidden addresses at connect time, because a host name may resolve
/// differently than it did when the URL was set.
struct PermittedAddresses;

impl Resolve for PermittedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let permitted: Vec<_> = found
                .filter(|address| WebhookTarget::may_be(address.ip()))
                .collect();
            if permitted.is_empty() {
                return Err(format!(
                    "host {} does not resolve to an address that webhooks are allowed to use",
                    name.as_str()
                )
                .into());
            }
            Ok(Box::new(permitted.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
#[tokio::test]
async fn resolver_rejects_forbidden_addresses() {
    let resolve = |name: &str| PermittedAddresses.resolve(name.parse().unwrap());
    assert!(resolve("localhost").await.is_ok());
    assert!(resolve("169.254.169.254").await.is_err());
}
