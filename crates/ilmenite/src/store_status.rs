//! Describes a standby, or the leader `ilmenite store`, on its status port.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_embedded::EmbeddedStore;
use ilmenite_server::StatusSource;
use ilmenite_ship::StandbyMonitor;
use ilmenite_store::Store;
use ilmenite_store::format::PROGRAM;
use serde_json::{Value, json};

pub(crate) struct OfStandby(pub StandbyMonitor);

impl StatusSource for OfStandby {
    fn status(&self) -> Value {
        let status = self.0.status();
        json!({
            "version": PROGRAM,
            "role": "standby",
            "state": status.state,
            "lag_ms": status.lag_ms,
            "last_error": status.last_error,
        })
    }

    /// A load balancer must not send clients to a standby.
    fn is_ready(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

pub(crate) struct OfStore(pub Arc<EmbeddedStore>);

impl StatusSource for OfStore {
    fn status(&self) -> Value {
        json!({
            "version": PROGRAM,
            "role": "store",
            "standbys": self.0.shipping().map(|shipping| shipping.standbys),
        })
    }

    fn is_ready(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.0.is_disk_working() && self.0.timestamp().await.is_ok() })
    }
}
