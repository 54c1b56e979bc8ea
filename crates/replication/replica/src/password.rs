//! The password for the source, which is encrypted in the stored channel.

use std::fmt;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use ilmenite_session::secrets::{self, SealedSecret, SecretKind};
use ilmenite_store::StoreRef;
use serde::{Deserialize, Serialize};

use crate::errors::{FATAL, permanent};
use crate::state::State;

pub(crate) const PASSWORDS: SecretKind = SecretKind {
    name: "replica",
    stored,
};

fn stored(store: &StoreRef) -> BoxFuture<'_, Result<Vec<String>>> {
    Box::pin(async move { Ok(vec![State::read(store).await?.config.options.password.0]) })
}

/// A password, either in clear or sealed. It has no `Display`, and `Debug` masks it, so that it cannot reach a
/// log by accident.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    pub fn new(password: String) -> Password {
        Password(password)
    }

    pub(crate) fn is_in_clear(&self) -> bool {
        !self.0.is_empty() && !secrets::is_sealed(&self.0)
    }

    /// Encrypts the password if it is in clear. The result must be retained until the password is committed.
    pub(crate) fn seal(&mut self, services: &NodeServices) -> Result<Option<SealedSecret>> {
        if !self.is_in_clear() {
            return Ok(None);
        }
        let sealed = PASSWORDS.seal(services, &self.0)?;
        self.0.clone_from(&sealed.text);
        Ok(Some(sealed))
    }

    /// Returns the password in clear, or fails if its key is lost.
    pub async fn reveal(&self, services: &NodeServices) -> Result<String> {
        if self.0.is_empty() {
            return Ok(String::new());
        }
        let lost = "no running node has the key of the source's password, as happens on a standby or after a \
                    restore; give the password again with CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD and \
                    START REPLICA, or for a migration, by running ilmenite migrate with its URL again";
        secrets::reveal(services, &self.0)
            .await?
            .ok_or_else(|| permanent(FATAL, lost))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
