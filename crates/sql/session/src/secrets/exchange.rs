//! Passes the key of a secret from one SQL node to another.
//!
//! Requests between nodes travel through the store, and so remain in its files. The key is therefore
//! encrypted after an X25519 agreement between two private keys that exist only in memory, for one request.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{NodeInfo, NodeRole};
use ilmenite_error::{Error, Result};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};

use super::KeyFiles;
use super::cipher::{self, Key};
use crate::{NodeRequest, NodeServices};

#[derive(Debug, Serialize, Deserialize)]
pub struct KeyRequest {
    name: String,
    public_key: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct KeyResponse {
    public_key: Vec<u8>,
    ciphertext: String,
}

fn key_pair() -> Option<(EphemeralPrivateKey, Vec<u8>)> {
    let private_key = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).ok()?;
    let public_key = private_key.compute_public_key().ok()?.as_ref().to_vec();
    Some((private_key, public_key))
}

fn transport_key(own: EphemeralPrivateKey, peer: &[u8]) -> Option<Key> {
    let hash = agree_ephemeral(own, &UnparsedPublicKey::new(&X25519, peer), |shared| {
        digest(&SHA256, shared)
    });
    hash.ok()?.as_ref().try_into().ok()
}

impl KeyRequest {
    /// Returns the encrypted key, or `None` if this node cannot provide it.
    pub(crate) fn answer(&self, keys: &KeyFiles) -> Option<KeyResponse> {
        let (key, (private_key, public_key)) = (keys.read(&self.name).ok()??, key_pair()?);
        let ciphertext = cipher::encrypt(&transport_key(private_key, &self.public_key)?, &key)?;
        Some(KeyResponse {
            public_key,
            ciphertext,
        })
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
    let (private_key, public_key) = key_pair().ok_or_else(|| Error::bug("cannot generate a key pair"))?;
    let request = NodeRequest::SecretKey(KeyRequest {
        name: name.to_owned(),
        public_key,
    });
    let responses = services.ask(std::slice::from_ref(&node), &request).await?;
    let response = responses.get(&node.id).ok_or_else(|| {
        let message = format!(
            "node {} did not respond to a request for a password's key",
            node.address
        );
        Error::other(ErrorClass::Transient, message)
    })?;
    Ok(serde_json::from_str(response)
        .ok()
        .and_then(|response: KeyResponse| {
            let key = cipher::decrypt(
                &transport_key(private_key, &response.public_key)?,
                &response.ciphertext,
            )?;
            key.try_into().ok()
        }))
}
