//! Encrypts short messages with AES-256-GCM. The nonce is fixed, so a key may encrypt only one message.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

pub(super) type Key = [u8; 32];

fn prepare(key: &Key) -> Option<(LessSafeKey, Nonce)> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    Some((key, Nonce::assume_unique_for_key([0; NONCE_LEN])))
}

/// Returns the ciphertext in hexadecimal.
pub(super) fn encrypt(key: &Key, message: &[u8]) -> Option<String> {
    let ((key, nonce), mut bytes) = (prepare(key)?, message.to_vec());
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
        .ok()?;
    Some(hex::encode(bytes))
}

/// Returns `None` if the key is wrong or the ciphertext is damaged.
pub(super) fn decrypt(key: &Key, ciphertext: &str) -> Option<Vec<u8>> {
    let ((key, nonce), mut bytes) = (prepare(key)?, hex::decode(ciphertext).ok()?);
    Some(key.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?.to_vec())
}
