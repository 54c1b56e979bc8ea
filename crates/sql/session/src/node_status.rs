//! Describes a node on its status port.

use serde_json::json;

use crate::node_services::NodeServices;
use crate::version::SERVER_VERSION;

impl NodeServices {
    /// Returns the body of the status port's `/status` response.
    pub async fn status_json(&self) -> serde_json::Value {
        let node = self.catalog.node_info();
        let (owner, problem) = match self.catalog.owner().await {
            Ok(owner) => (owner.map(|o| o.node_id), None),
            Err(e) => (None, Some(e.to_string())),
        };
        json!({
            "version": SERVER_VERSION,
            "connections": self.registry.count(),
            "uptime_seconds": self.uptime().as_secs(),
            "node_id": node.id,
            "role": node.role.as_str(),
            "address": node.address,
            "service_scope": node.service_scope,
            "is_live": self.catalog.is_live(),
            "schema_version": self.catalog.view().version(),
            "owner_id": owner,
            "is_owner": self.catalog.owner_term().is_some(),
            "problem": problem,
            "standbys": self.store.shipping().map(|shipping| shipping.standbys),
        })
    }
}
