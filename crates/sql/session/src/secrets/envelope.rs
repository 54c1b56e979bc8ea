//! Encrypts one message for another process, after an X25519 agreement between two private keys that exist only in
//! memory.

use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};

use super::cipher::{self, Key};

#[derive(Serialize, Deserialize)]
pub(crate) struct Envelope {
    public_key: Vec<u8>,
    ciphertext: String,
}

/// A key pair that opens one envelope.
pub(super) struct Recipient {
    private_key: EphemeralPrivateKey,
    pub public_key: Vec<u8>,
}

impl Recipient {
    pub(super) fn new() -> Option<Recipient> {
        let private_key = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).ok()?;
        let public_key = private_key.compute_public_key().ok()?.as_ref().to_vec();
        Some(Recipient {
            private_key,
            public_key,
        })
    }

    fn agree(self, peer: &[u8]) -> Option<Key> {
        let hash = agree_ephemeral(
            self.private_key,
            &UnparsedPublicKey::new(&X25519, peer),
            |shared| digest(&SHA256, shared),
        );
        hash.ok()?.as_ref().try_into().ok()
    }

    /// Returns `None` if the envelope is damaged, or is for another recipient.
    pub(super) fn open(self, envelope: &str) -> Option<Vec<u8>> {
        let envelope: Envelope = serde_json::from_str(envelope).ok()?;
        cipher::decrypt(&self.agree(&envelope.public_key)?, &envelope.ciphertext)
    }
}

impl Envelope {
    pub(super) fn seal(recipient: &[u8], message: &[u8]) -> Option<Envelope> {
        let sender = Recipient::new()?;
        Some(Envelope {
            public_key: sender.public_key.clone(),
            ciphertext: cipher::encrypt(&sender.agree(recipient)?, message)?,
        })
    }
}
