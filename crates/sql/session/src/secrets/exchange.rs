//! Passes the key of a secret from one SQL node to another.
//!
//! Requests between nodes travel through the store, and so remain in its files. The key therefore
//! travels in an `Envelope`.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{NodeInfo, NodeRole};
use ilmenite_error::{Error, Result};
use serde::{Deserialize, Serialize};

use super::KeyFiles;
use super::cipher::Key;
use super::envelope::{Envelope, Recipient};
use crate::{NodeRequest, NodeServices};

#[derive(Debug, Serialize, Deserialize)]
pub struct KeyRequest {
    name: String,
    public_key: Vec<u8>,
}

impl KeyRequest {
    /// Returns the encrypted key, or `None` if this node cannot provide it.
    pub(crate) fn answer(&self, keys: &KeyFiles) -> Option<Envelope> {
        Envelope::seal(&self.public_key, &keys.read(&self.name).ok()??)
    }
}

/// Asks the other SQL nodes for a key. Returns `None` if all of them lack it, and a transient error if a node
/// that may have it does not respond.
pub(super) fn fetch<'a>(services: &'a NodeServices, name: &'a str) -> BoxFuture<'a, Result<Option<Key>>> {
    Box::pin(async move {
        if services.store.exclusive() {
            return Ok(None);
        }
        let mut nodes = services.catalog.live_nodes().await?;
        nodes.retain(|node| node.role == NodeRole::Sql && node.id != services.catalog.node_id());
        let mut requests: FuturesUnordered<_> = nodes
            .into_iter()
            .map(|node| request(services, node, name))
            .collect();
        let mut outcome = Ok(None);
        while let Some(response) = requests.next().await {
            match response {
                Ok(None) => {}
                Ok(key) => return Ok(key),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    })
}

async fn request(services: &NodeServices, node: NodeInfo, name: &str) -> Result<Option<Key>> {
    let recipient = Recipient::new().ok_or_else(|| Error::bug("cannot generate a key pair"))?;
    let request = NodeRequest::SecretKey(KeyRequest {
        name: name.to_owned(),
        public_key: recipient.public_key.clone(),
    });
    let responses = services.ask(std::slice::from_ref(&node), &request).await?;
    let response = responses.get(&node.id).ok_or_else(|| {
        let message = format!(
            "node {} did not respond to a request for a password's key",
            node.address
        );
        Error::other(ErrorClass::Transient, message)
    })?;
    Ok(recipient.open(response).and_then(|key| key.try_into().ok()))
}
