//! Passes all keys from a server with an embedded store to the standby that replaces it in a switchover.

use std::collections::BTreeMap;
use std::path::Path;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use parking_lot::Mutex;

use super::KeyFiles;
use super::cipher::Key;
use super::envelope::{Envelope, Recipient};

pub struct KeyHandover {
    files: KeyFiles,
    recipient: Mutex<Option<Recipient>>,
}

impl KeyHandover {
    /// `durable_dir` is that of the node's `NodeServicesConfig`.
    pub fn new(durable_dir: &Path) -> KeyHandover {
        KeyHandover {
            files: KeyFiles::new(durable_dir),
            recipient: Mutex::default(),
        }
    }

    /// Returns the public key for the next `import`.
    pub fn public_key(&self) -> Option<Vec<u8>> {
        let mut recipient = self.recipient.lock();
        *recipient = recipient.take().or_else(Recipient::new);
        Some(recipient.as_ref()?.public_key.clone())
    }

    /// Returns all keys, encrypted for `public_key`, or `None` if there are no keys.
    pub fn export(&self, public_key: &[u8]) -> Result<Option<String>> {
        let mut keys = BTreeMap::new();
        for name in self.files.list("")? {
            keys.extend(self.files.read(&name)?.map(|key| (name, key)));
        }
        let seal =
            || serde_json::to_string(&Envelope::seal(public_key, &serde_json::to_vec(&keys).ok()?)?).ok();
        match keys.is_empty() {
            true => Ok(None),
            false => seal()
                .map(Some)
                .ok_or_else(|| Error::bug("cannot encrypt the keys for the standby")),
        }
    }

    pub fn import(&self, exported: &str) -> Result<()> {
        let recipient = self.recipient.lock().take();
        let opened = recipient.and_then(|recipient| recipient.open(exported));
        let keys: Option<BTreeMap<String, Key>> = opened.and_then(|keys| serde_json::from_slice(&keys).ok());
        let keys = keys.ok_or_else(|| {
            Error::other(
                ErrorClass::Permanent,
                "the keys were encrypted for an earlier run of this standby",
            )
        })?;
        keys.iter()
            .try_for_each(|(name, key)| self.files.write(name, key))
    }

    pub fn destroy(&self) -> Result<()> {
        self.files
            .list("")?
            .iter()
            .try_for_each(|name| self.files.destroy(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_running_standby_can_import_the_keys() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [leader, standby] = [0, 1].map(|at| KeyHandover::new(dirs[at].path()));
        assert_eq!(leader.export(&standby.public_key().unwrap()).unwrap(), None);
        leader.files.write("source-1", &[7; 32]).unwrap();
        let exported = leader.export(&standby.public_key().unwrap()).unwrap().unwrap();
        assert!(!exported.contains(&"07".repeat(32)));

        let restarted = KeyHandover::new(dirs[1].path());
        restarted.public_key().unwrap();
        assert!(restarted.import(&exported).is_err());
        standby.import(&exported).unwrap();
        leader.destroy().unwrap();
        assert_eq!(standby.files.read("source-1").unwrap(), Some([7; 32]));
        assert_eq!(leader.files.read("source-1").unwrap(), None);
    }
}
