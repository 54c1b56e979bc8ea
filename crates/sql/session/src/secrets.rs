//! Encrypts secrets before they are stored, so that they can be erased.
//!
//! A deleted row remains in the store's journal, its table files and its log archive. Therefore:
//!
//! 1. [`SecretKind::seal`] encrypts each secret with a new key. The caller stores only the ciphertext, and the
//!    key is a file on this node (`key_files`).
//! 2. [`SecretKind::maintain_keys`] copies the key to the other SQL nodes (`exchange`), so that any of them
//!    can [`reveal`] the secret after a failover. A switchover passes the keys to the standby (`handover`).
//! 3. Once no row refers to a key, each node destroys its file, which makes all copies of the ciphertext
//!    useless. A ciphertext that has left the store must never be stored again.

mod cipher;
mod envelope;
mod exchange;
mod handover;
mod key_files;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::rng;
use ilmenite_error::{Error, Result};
use ilmenite_store::StoreRef;

use crate::NodeServices;
use cipher::Key;
pub use exchange::KeyRequest;
pub use handover::KeyHandover;
pub(crate) use key_files::KeyFiles;

/// The start of a sealed secret, which continues with `KEY_NAME:CIPHERTEXT`. Neither a URL nor a MySQL
/// password starts with a zero byte.
const SEALED: &str = "\0sealed:";
/// The interval at which a node that has or needs keys compares them with the store.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// The secrets of one component.
#[derive(Clone, Copy)]
pub struct SecretKind {
    /// The prefix of the keys' file names, in lowercase letters.
    pub name: &'static str,
    /// Reads all stored secrets of this kind.
    pub stored: fn(&StoreRef) -> BoxFuture<'_, Result<Vec<String>>>,
}

/// A secret that is about to be stored. Its key is retained while this value exists, so drop it only after
/// the commit.
pub struct SealedSecret {
    pub text: String,
    _pin: Arc<str>,
}

/// Splits a sealed secret into its key's name and its ciphertext.
fn parts(stored: &str) -> Option<(&str, &str)> {
    stored.strip_prefix(SEALED)?.split_once(':')
}

pub fn is_sealed(stored: &str) -> bool {
    parts(stored).is_some()
}

/// Decrypts a stored secret. Returns `None` if no running node has its key.
pub async fn reveal(services: &NodeServices, stored: &str) -> Result<Option<String>> {
    let (name, ciphertext) = parts(stored).ok_or_else(|| Error::bug("a stored secret is not encrypted"))?;
    let key = match services.keys.read(name)? {
        Some(key) => Some(key),
        None => exchange::fetch(services, name).await?,
    };
    Ok(key.and_then(|key| String::from_utf8(cipher::decrypt(&key, ciphertext)?).ok()))
}

impl SecretKind {
    /// Encrypts `secret` with a new key, which is durable on this node when the function returns.
    pub fn seal(self, services: &NodeServices, secret: &str) -> Result<SealedSecret> {
        let (name, key): (_, Key) = (format!("{}-{}", self.name, rng::hex_id()), rng::bytes());
        let ciphertext = cipher::encrypt(&key, secret.as_bytes());
        let ciphertext = ciphertext.ok_or_else(|| Error::bug("cannot encrypt a secret"))?;
        let _pin = services.keys.pin(&name);
        services.keys.write(&name, &key)?;
        Ok(SealedSecret {
            text: format!("{SEALED}{name}:{ciphertext}"),
            _pin,
        })
    }

    /// Starts a task that fetches the keys that this node lacks, and destroys the unused ones.
    pub fn maintain_keys(self, services: &Arc<NodeServices>) {
        let (node, mut settings) = (Arc::downgrade(services), services.catalog.settings_changed());
        tokio::spawn(services.stopped().run_until_cancelled_owned(async move {
            while let Some(services) = node.upgrade() {
                settings.mark_unchanged();
                let polls = self.synchronize(&services).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, kind = self.name, "cannot update the keys of stored secrets; will retry");
                    true
                });
                drop(services);
                // Storing a secret changes the settings version, but deleting one need not.
                tokio::select! {
                    _ = settings.changed() => {}
                    () = tokio::time::sleep(MAINTENANCE_INTERVAL), if polls => {}
                }
            }
        }));
    }

    /// Makes this node's key files match the store. Returns whether it has or needs any key.
    async fn synchronize(self, services: &NodeServices) -> Result<bool> {
        // The files are listed before the store is read. A key that is not pinned by then has either been
        // committed, or never will be.
        let mut unused = services.keys.list(self.name)?;
        let has_keys = !unused.is_empty();
        unused.retain(|name| !services.keys.is_pinned(name));
        let stored = (self.stored)(&services.store).await?;
        let used: Vec<&str> = stored
            .iter()
            .filter_map(|secret| Some(parts(secret)?.0))
            .collect();
        unused.retain(|name| !used.contains(&name.as_str()));
        unused.iter().try_for_each(|name| services.keys.destroy(name))?;
        for name in &used {
            if services.keys.read(name)?.is_none()
                && let Some(key) = exchange::fetch(services, name).await?
            {
                services.keys.write(name, &key)?;
            }
        }
        Ok(has_keys || !used.is_empty())
    }
}
