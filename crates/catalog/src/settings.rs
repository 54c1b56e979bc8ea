//! Small named values of the whole cluster: global variables (`i/var/<name>`) and users (`i/user/<name>@<host>`).
//! What a value means is its user's business.

use bytes::Bytes;
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{Check, KeyRange, ScanOptions, StoreRef, Timestamp, run_txn};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::wake::Topic;
use crate::{Catalog, keys};

/// A family of named values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Settings {
    Variables,
    Users,
    /// Hints for statements, under `i/binding/`.
    Bindings,
}

impl Settings {
    pub const ALL: [Settings; 3] = [Settings::Variables, Settings::Users, Settings::Bindings];

    /// All values of the family as they were then, by name.
    pub async fn read_at(self, store: &StoreRef, ts: Timestamp) -> Result<Vec<(String, Bytes)>> {
        let range = KeyRange::prefix(self.prefix());
        let rows = pairs_at(store, range, ts, ScanOptions::default()).await?;
        rows.into_iter()
            .map(|(key, value)| {
                let name = key.get(self.prefix().len()..).unwrap_or_default();
                let name = String::from_utf8(name.to_vec())
                    .map_err(|_| Error::Damaged(format!("key {}", key.escape_ascii())))?;
                Ok((name, value))
            })
            .collect()
    }

    fn prefix(self) -> &'static [u8] {
        match self {
            Settings::Variables => b"i/var/",
            Settings::Users => b"i/user/",
            Settings::Bindings => b"i/binding/",
        }
    }

    fn key(self, name: &str) -> Bytes {
        [self.prefix(), name.as_bytes()].concat().into()
    }
}

/// A moment between two changes of settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SettingsMark(Option<Bytes>);

impl SettingsMark {
    /// Greater with each change.
    pub fn version(&self) -> u64 {
        let text = self.0.as_deref().and_then(|text| std::str::from_utf8(text).ok());
        text.and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

impl Catalog {
    /// Taken before settings are read, it tells whether anything of them has changed since.
    pub async fn settings_mark(&self) -> Result<SettingsMark> {
        let ts = self.store().timestamp().await?;
        Ok(SettingsMark(self.store().get(keys::SETTINGS, ts).await?))
    }

    /// All values of a family, by name.
    pub async fn settings(&self, of: Settings) -> Result<Vec<(String, Bytes)>> {
        let ts = self.store().timestamp().await?;
        of.read_at(self.store(), ts).await
    }

    pub async fn setting(&self, of: Settings, name: &str) -> Result<Option<Bytes>> {
        let ts = self.store().timestamp().await?;
        Ok(self.store().get(&of.key(name), ts).await?)
    }

    /// Sets (`Some`) or removes (`None`) values, all or none. Tells everyone on this node at once, and on others with
    /// their next look.
    pub async fn put_settings(&self, of: Settings, values: Vec<(String, Option<Bytes>)>) -> Result<()> {
        self.put_settings_since(None, of, values).await.map(|_| ())
    }

    /// The same, unless settings were changed since the mark: whether it was done. For values that follow from what was read.
    pub async fn put_settings_since(
        &self,
        mark: Option<&SettingsMark>,
        of: Settings,
        values: Vec<(String, Option<Bytes>)>,
    ) -> Result<bool> {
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
                // Unique, whoever writes it: that is all the others look at. Of two at once the later begins anew, and sees it.
                txn.put(keys::SETTINGS, txn.start_ts().to_string(), Check::Unchanged)?;
                Ok::<_, Error>(true)
            })
        })
        .await?;
        if done {
            self.wake_others(Topic::Schema);
        }
        self.look_at_settings().await?;
        Ok(done)
    }
}
