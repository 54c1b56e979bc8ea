//! Stores small, named, cluster-wide values, such as global variables (`i/var/<name>`) and accounts
//! (`i/user/<name>@<host>`). The values are opaque to this module.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, Transaction, run_txn};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::wake::Topic;
use crate::{Catalog, keys};

/// A namespace of cluster-wide settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Settings {
    Variables,
    Users,
    /// SQL bindings, which attach optimizer hints to statements. They are stored under `i/binding/`.
    Bindings,
}

impl Settings {
    pub const ALL: [Settings; 3] = [Settings::Variables, Settings::Users, Settings::Bindings];

    /// Returns all values in this namespace as of `ts`, ordered by name.
    pub fn read_at(self, store: &StoreRef, ts: Timestamp) -> BoxFuture<'_, Result<Vec<(String, Bytes)>>> {
        Box::pin(async move {
            let range = KeyRange::prefix(self.prefix());
            let rows = pairs_at(store, range, ts, ScanOptions::default()).await?;
            rows.into_iter()
                .map(|(key, value)| {
                    let name = key.get(self.prefix().len()..).unwrap_or_default();
                    let name = String::from_utf8(name.to_vec()).map_err(|_| {
                        Error::Damaged(format!("invalid settings key {}", key.escape_ascii()))
                    })?;
                    Ok((name, value))
                })
                .collect()
        })
    }

    fn prefix(self) -> &'static [u8] {
        match self {
            Settings::Variables => keys::VARIABLES,
            Settings::Users => b"i/user/",
            Settings::Bindings => b"i/binding/",
        }
    }

    fn key(self, name: &str) -> Bytes {
        [self.prefix(), name.as_bytes()].concat().into()
    }
}

/// A token that identifies one version of the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SettingsMark(Option<Bytes>);

impl SettingsMark {
    /// Returns a number that increases with every settings change.
    pub fn version(&self) -> u64 {
        let text = self.0.as_deref().and_then(|text| std::str::from_utf8(text).ok());
        text.and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

impl Catalog {
    /// Returns a token for the current version of the settings. Take the token before reading settings, in
    /// order to detect later changes.
    pub async fn settings_mark(&self) -> Result<SettingsMark> {
        let ts = self.store().timestamp().await?;
        Ok(SettingsMark(self.store().get(keys::SETTINGS, ts).await?))
    }

    /// Returns all values in a namespace, ordered by name.
    pub async fn settings(&self, of: Settings) -> Result<Vec<(String, Bytes)>> {
        let ts = self.store().timestamp().await?;
        of.read_at(self.store(), ts).await
    }

    pub async fn setting(&self, of: Settings, name: &str) -> Result<Option<Bytes>> {
        let ts = self.store().timestamp().await?;
        Ok(self.store().get(&of.key(name), ts).await?)
    }

    /// Atomically sets (`Some`) or removes (`None`) values. Subscribers on this node are notified
    /// immediately, and those on other nodes at their next check.
    pub async fn put_settings(&self, of: Settings, values: Vec<(String, Option<Bytes>)>) -> Result<()> {
        self.put_settings_since(None, of, values).await.map(|_| ())
    }

    /// Does the same as `put_settings`, but only if no setting has changed since `mark`. Returns whether the
    /// values were written. Use this for read-modify-write updates.
    pub fn put_settings_since<'a>(
        &'a self,
        mark: Option<&'a SettingsMark>,
        of: Settings,
        values: Vec<(String, Option<Bytes>)>,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let done = run_txn(self.store(), self.commit_options()?, |txn| {
                let (mark, values) = (mark.cloned(), values.clone());
                Box::pin(async move {
                    if let Some(SettingsMark(seen)) = mark
                        && txn.get(keys::SETTINGS).await? != seen
                    {
                        return Ok(false);
                    }
                    for (name, value) in values {
                        match value {
                            Some(value) => txn.put(of.key(&name), value, Check::None)?,
                            None => txn.delete(of.key(&name), Check::None)?,
                        }
                    }
                    Catalog::touch_settings(txn)?;
                    Ok::<_, Error>(true)
                })
            })
            .await?;
            match done {
                true => self.announce_settings().await?,
                false => self.poll_settings().await?,
            }
            Ok(done)
        })
    }

    /// Makes `txn` change the settings version, so that every node reloads its settings after the commit.
    /// A service that calls this when it changes its configuration needs no polling of its own.
    pub fn touch_settings(txn: &mut Transaction) -> Result<()> {
        // Use the transaction's start timestamp, which is unique across nodes, as the new settings version.
        // Other nodes poll only this key to detect changes. If two updates run concurrently, the later one
        // conflicts here, retries and sees the earlier one.
        Ok(txn.put(keys::SETTINGS, txn.start_ts().to_string(), Check::Unchanged)?)
    }

    /// Notifies the subscribers on all nodes of a committed settings change, without waiting for their polls.
    pub async fn announce_settings(&self) -> Result<()> {
        self.wake_others(Topic::Schema);
        self.poll_settings().await
    }
}
