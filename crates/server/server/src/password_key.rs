//! The RSA key pair with which clients encrypt passwords on connections without TLS.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_error::{Error, Result};
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use rsa::pkcs8::{EncodePublicKey, LineEnding};
use rsa::rand_core::CryptoRng;
use rsa::{Oaep, PrivateKey};
use sha1::Sha1;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

const RSA_BITS: usize = 2048;

/// The server's RSA key. It is generated on first use, because generation takes a noticeable fraction of a
/// second.
#[derive(Default)]
pub(crate) struct PasswordKey {
    key: OnceCell<Arc<PrivateKey>>,
}

impl PasswordKey {
    async fn get(&self) -> Result<&Arc<PrivateKey>> {
        let generate = || async {
            let generated = spawn_blocking(|| PrivateKey::new(&mut UnwrapErr(SysRng), RSA_BITS)).await;
            generated.map_err(unusable)?.map(Arc::new).map_err(unusable)
        };
        self.key.get_or_try_init(generate).await
    }

    pub(crate) async fn public_pem(&self) -> Result<String> {
        let public = self.get().await?.to_public_key();
        public.to_public_key_pem(LineEnding::LF).map_err(unusable)
    }

    /// Decrypts a password. Returns `None` if `encrypted` was not encrypted with this key.
    pub(crate) async fn decrypt(&self, encrypted: Bytes) -> Result<Option<Vec<u8>>> {
        let key = self.get().await?.clone();
        let decrypted = spawn_blocking(move || decrypt_blinded(&key, &mut UnwrapErr(SysRng), &encrypted));
        decrypted.await.map_err(unusable)
    }
}

/// Decrypts with RSA-OAEP and SHA-1, the padding that `caching_sha2_password` clients use. An unauthenticated
/// client chooses the ciphertext, so it is blinded with a random factor. The exponentiation's running time
/// would otherwise reveal information about the private key.
fn decrypt_blinded(key: &PrivateKey, rng: &mut impl CryptoRng, encrypted: &[u8]) -> Option<Vec<u8>> {
    key.decrypt_blinded(rng, Oaep::<Sha1>::new(), encrypted).ok()
}

fn unusable(error: impl std::fmt::Display) -> Error {
    tracing::error!(%error, "cannot use the RSA key for password encryption");
    Error::bug("cannot use the RSA key for password encryption; connect with TLS instead")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use rsa::rand_core::{TryCryptoRng, TryRng, utils};

    use super::*;

    /// A random number generator that counts the bytes that it supplies.
    struct CountingRng(usize);

    impl TryCryptoRng for CountingRng {}

    impl TryRng for CountingRng {
        type Error = Infallible;

        fn try_next_u32(&mut self) -> Result<u32, Infallible> {
            utils::next_word_via_fill(self)
        }

        fn try_next_u64(&mut self) -> Result<u64, Infallible> {
            utils::next_word_via_fill(self)
        }

        fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
            self.0 += bytes.len();
            UnwrapErr(SysRng).try_fill_bytes(bytes)
        }
    }

    #[test]
    fn decryption_draws_a_blinding_factor_as_long_as_the_key() {
        let key = PrivateKey::new(&mut UnwrapErr(SysRng), 1024).unwrap();
        let public = key.to_public_key();
        let encrypted = public
            .encrypt(&mut UnwrapErr(SysRng), Oaep::<Sha1>::new(), b"secret")
            .unwrap();
        let mut rng = CountingRng(0);
        assert_eq!(decrypt_blinded(&key, &mut rng, &encrypted).unwrap(), b"secret");
        assert!(rng.0 >= 1024 / 8, "{}", rng.0);
        assert_eq!(decrypt_blinded(&key, &mut rng, &[7; 128]), None);
    }
}
