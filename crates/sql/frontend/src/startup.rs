//! Node startup: opens the services that all sessions share.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_infoschema::SystemTables;
use ilmenite_session::{NodeServices, NodeServicesConfig};

/// Opens the services that all sessions of a node share, with the system tables of `ilmenite_infoschema`.
pub fn open(config: NodeServicesConfig) -> BoxFuture<'static, Result<Arc<NodeServices>>> {
    NodeServices::open(config, &SystemTables)
}
