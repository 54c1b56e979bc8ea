//! Tells `ilmenite_ddl_webhook_url` what becomes of schema changes: a POST of JSON for each event, in their order, from the owner.
//!
//! Events wait in the store, and no job waits for them. An answer that gets lost has one sent twice, with the same `id`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ilmenite_base::metrics::{IntCounterVec, counters};
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_ddl::{Delays, JobEvent};
use ilmenite_error::{Error, Result};
use ilmenite_session::{Engine, WebhookTarget};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use ring::hmac;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::status::job_json;

const POLL: Duration = Duration::from_secs(1);
/// For one attempt, from the name's look-up to the answer's head.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: RetryPolicy = RetryPolicy {
    max_attempts: 8,
    max_elapsed: Duration::from_secs(120),
    base_delay: Duration::from_millis(500),
    max_delay: Duration::from_secs(30),
};
/// Older events are given up untried: so few wait for a target that is gone.
const STALE_MS: u64 = 3_600_000;

static EVENTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "ilmenite_webhook_events_total",
        "Events of schema changes that were delivered, or dropped.",
        &["outcome"],
    )
});

/// Until the server stops.
pub(crate) async fn run(engine: Arc<Engine>, stop: CancellationToken) {
    // Side by side: a target that hangs does not keep delays from being noticed.
    stop.run_until_cancelled(futures::future::join(
        look_for_delays(&engine),
        deliver_all(&engine),
    ))
    .await;
}

/// `None`: there is none, or it is another node's to tell.
fn target(engine: &Engine) -> Option<WebhookTarget> {
    engine.catalog.owner_term().and_then(|_| engine.webhook())
}

async fn look_for_delays(engine: &Engine) {
    let mut delays = Delays::default();
    loop {
        tokio::time::sleep(POLL).await;
        if target(engine).is_some()
            && let Err(error) = engine.ddl.announce_delays(&mut delays).await
        {
            tracing::warn!(%error, "whether schema changes are delayed could not be read; tried again");
        }
    }
}

async fn deliver_all(engine: &Engine) {
    loop {
        match deliver_oldest(engine).await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "events for the webhook could not be read; tried again"),
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Whether there were any.
async fn deliver_oldest(engine: &Engine) -> Result<bool> {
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
                break Err(Error::other(ErrorClass::Permanent, "it has waited for an hour"));
            }
            match post(&to, &body).await {
                Err(error) if error.class() == ErrorClass::Transient && attempts.again().await => {}
                sent => break sent,
            }
        };
        if let Err(error) = &sent {
            tracing::warn!(job = event.job_id, event = ?event.kind, error = error.message, "the webhook was not told");
        }
        engine.ddl.remove_event(event).await?;
        EVENTS
            .with_label_values(&[sent.map_or("dropped", |()| "delivered")])
            .inc();
    }
    Ok(!events.is_empty())
}

async fn message(engine: &Engine, event: &JobEvent) -> Result<String> {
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

/// Of the answer only its status is read.
async fn post(to: &WebhookTarget, body: &str) -> Result<()> {
    // Made when it is first needed: it reads the system's certificates.
    static CLIENT: LazyLock<reqwest::Result<reqwest::Client>> = LazyLock::new(|| {
        // An error says that there is a provider already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        // A redirect or a proxy would lead to addresses that nobody has looked at.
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
    Err(Error::other(class, format!("it answered {status}")))
}

/// The innermost error: those around it say only that a request failed.
fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// Looks at the addresses that are then connected to, whatever the name led to when it was set.
struct PermittedAddresses;

impl Resolve for PermittedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let permitted: Vec<_> = found
                .filter(|address| WebhookTarget::may_be(address.ip()))
                .collect();
            if permitted.is_empty() {
                return Err(format!("{} has no address that may be called", name.as_str()).into());
            }
            Ok(Box::new(permitted.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
#[tokio::test]
async fn what_a_name_resolves_to_is_looked_at() {
    let resolve = |name: &str| PermittedAddresses.resolve(name.parse().unwrap());
    assert!(resolve("localhost").await.is_ok());
    assert!(resolve("169.254.169.254").await.is_err());
}
