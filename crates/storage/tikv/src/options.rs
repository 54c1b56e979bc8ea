//! The engine's options, and the parser for `tikv://` cluster URLs.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_store::{Error, Result};
use ilmenite_tls::PemFiles;

use crate::transport::InProcessTransport;

#[derive(Debug, Clone)]
pub struct TikvOptions {
    /// The CA certificate and client identity for TLS connections to PD and the stores.
    pub tls: Option<PemFiles>,
    /// Replaces the network in a simulation.
    pub transport: Option<Arc<dyn InProcessTransport>>,
    /// The TiKV resource group that index builds are charged to. An empty name means `default`.
    pub build_resource_group: String,
    /// The time for which `connect` keeps trying to reach PD.
    pub connect_timeout: Duration,
    /// The timeout of a single call that reads or writes a few rows.
    pub call_timeout: Duration,
    /// The time for which an operation retries before it fails with `Unavailable`. It must outlast a Raft
    /// election, which takes up to 20 seconds with TiKV's defaults.
    pub retry_time: Duration,
    /// The time for which a lock stays valid after its node's last heartbeat.
    pub lock_ttl: Duration,
    /// The interval between transaction heartbeats.
    pub heartbeat_interval: Duration,
    /// The maximum number of concurrent reads, and of concurrent commits, to one store. Further requests wait in the
    /// client.
    pub requests_per_store: usize,
    /// Whether small requests share a stream to each store. A test disables it to delay or fail them individually.
    pub batches_requests: bool,
    /// The number of connections to each store.
    pub channels_per_store: usize,
    /// The maximum number of concurrent region requests per operation.
    pub concurrency: usize,
    /// The maximum total size of the keys and values in one commit.
    pub max_transaction_bytes: usize,
    /// The memory limit for the locks of one transaction. `max_lock_bytes` limits the locks of all
    /// transactions on this node.
    pub max_transaction_lock_bytes: usize,
    pub max_lock_bytes: usize,
    /// The maximum age of a transaction. An older transaction is aborted: its locks expire, and it no longer
    /// blocks garbage collection.
    pub max_transaction_age: Duration,
    /// Whether this node takes part in advancing the GC safe point, and in placing the cluster's own keys. Disable it
    /// if the cluster belongs to another program.
    pub gc: bool,
    /// The time for which old versions stay readable. It is also the time between two garbage collection
    /// rounds.
    pub gc_life_time: Duration,
    /// The interval at which this node renews its service safe point and checks whether a garbage collection
    /// round is due.
    pub gc_interval: Duration,
    /// The number of bytes that an ingest buffers before sending them. An ingest holds at most twice this
    /// amount in memory.
    pub ingest_job_bytes: usize,
    /// The time that an ingest waits for an unresponsive store before it falls back to writing through the
    /// Raft log.
    pub store_timeout: Duration,
    /// The number of bytes that an ingest writes to one region before splitting it.
    pub ingest_region_bytes: usize,
}

impl Default for TikvOptions {
    fn default() -> Self {
        TikvOptions {
            tls: None,
            transport: None,
            build_resource_group: String::new(),
            connect_timeout: Duration::from_secs(10),
            call_timeout: Duration::from_secs(10),
            retry_time: Duration::from_secs(25),
            lock_ttl: Duration::from_secs(8),
            heartbeat_interval: Duration::from_millis(2500),
            requests_per_store: 256,
            batches_requests: true,
            channels_per_store: 2,
            concurrency: 16,
            max_transaction_bytes: 128 << 20,
            max_transaction_lock_bytes: 256 << 20,
            max_lock_bytes: 1 << 30,
            max_transaction_age: Duration::from_secs(3600),
            gc: true,
            gc_life_time: Duration::from_secs(600),
            gc_interval: Duration::from_secs(30),
            store_timeout: Duration::from_secs(10),
            ingest_job_bytes: 32 << 20,
            ingest_region_bytes: 96 << 20,
        }
    }
}

const SCHEME: &str = "tikv://";

/// Parses `tikv://HOST:PORT[,HOST:PORT…]` into a list of PD addresses.
pub fn parse_url(url: &str) -> Result<Vec<String>> {
    let bad = |why: String| Error::Invalid(format!("store URL {url:?}: {why}"));
    let Some(rest) = url.strip_prefix(SCHEME) else {
        return Err(bad(format!("it must begin with {SCHEME}")));
    };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let mut endpoints = Vec::new();
    for part in rest.split(',') {
        let part = part.trim();
        let Some((host, port)) = part.rsplit_once(':') else {
            return Err(bad(format!("{part:?} has no port; expected HOST:PORT")));
        };
        if host.is_empty() || host.contains(['/', '@', '?', '#', ' ']) {
            return Err(bad(format!(
                "{part:?} has no usable host name; expected HOST:PORT"
            )));
        }
        if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
            return Err(bad(format!(
                "the IPv6 address in {part:?} must be enclosed in brackets"
            )));
        }
        match port.parse::<u16>() {
            Ok(port) if port > 0 => {}
            _ => return Err(bad(format!("{port:?} is not a valid port"))),
        }
        if !endpoints.iter().any(|e| e == part) {
            endpoints.push(part.to_owned());
        }
    }
    Ok(endpoints)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_parsed_into_unique_endpoints() {
        assert_eq!(
            parse_url("tikv://a:1,b:2379,a:1").unwrap(),
            vec!["a:1".to_owned(), "b:2379".to_owned()]
        );
        assert_eq!(parse_url("tikv://[::1]:9/").unwrap(), vec!["[::1]:9".to_owned()]);
    }

    #[test]
    fn invalid_urls_give_specific_errors() {
        for (url, part) in [
            ("pd://a:1", "begin with tikv://"),
            ("tikv://", "no port"),
            ("tikv://a", "no port"),
            ("tikv://a:1,,b:2", "no port"),
            ("tikv://:1", "no usable host"),
            ("tikv://u@h:1", "no usable host"),
            ("tikv://a:x", "is not a valid port"),
            ("tikv://a:0", "is not a valid port"),
            ("tikv://a:70000", "is not a valid port"),
            ("tikv://::1:9", "brackets"),
        ] {
            let error = parse_url(url).unwrap_err().to_string();
            assert!(error.contains(part) && error.contains(url), "{url}: {error}");
        }
    }
}
