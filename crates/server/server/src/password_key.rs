//! The RSA key pair with which clients encrypt passwords on connections without TLS.

use std::sync::Arc;

use bytes::Bytes;
use rsa::pkcs8::{EncodePublicKey, LineEnding};
use rsa::{Oaep, RsaPrivateKey};
use sha1::Sha1;
use tokio::sync::OnceCell;

const RSA_BITS: usize = 2048;

/// The server's RSA key. It is generated on first use, because generation takes a noticeable fraction of a
/// second.
#[derive(Default)]
pub(crate) struct PasswordKey {
    key: OnceCell<Option<RsaPrivateKey>>,
}

impl PasswordKey {
    async fn get(&self) -> Option<&RsaPrivateKey> {
        self.key
            .get_or_init(|| async {
                let made =
                    tokio::task::spawn_blocking(|| RsaPrivateKey::new(&mut rsa::rand_core::OsRng, RSA_BITS));
                made.await
                    .ok()?
                    .inspect_err(|e| tracing::error!(error = %e, "cannot generate the RSA key for password encryption"))
                    .ok()
            })
            .await
            .as_ref()
    }

    pub(crate) async fn public_pem(this: &Arc<Self>) -> Option<String> {
        this.get()
            .await?
            .to_public_key()
            .to_public_key_pem(LineEnding::LF)
            .ok()
    }

    /// Decrypts a password with RSA-OAEP and SHA-1, the padding that `caching_sha2_password` clients use.
    pub(crate) async fn decrypt(this: &Arc<Self>, encrypted: Bytes) -> Option<Vec<u8>> {
        let key = this.get().await?.clone();
        let decrypted = tokio::task::spawn_blocking(move || key.decrypt(Oaep::new::<Sha1>(), &encrypted));
        decrypted.await.ok()?.ok()
    }
}
