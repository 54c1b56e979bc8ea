//! Builds TLS server and client configurations from PEM files. `ReloadableTls` reloads a configuration when
//! its files are replaced, or when `reload_all` is called.

mod reload;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

pub use reload::{ReloadableTls, reload_all};

/// The paths of the PEM files for one TLS endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PemFiles {
    /// The certificate chain presented to the peer, and its private key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The CA certificates against which the peer's certificate is verified.
    pub ca: Option<PathBuf>,
}

/// A certificate chain and its private key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// A server's policy on client certificates.
pub enum ClientCertPolicy {
    ShowNothing,
    /// A client certificate is verified if presented, but is not required.
    MayShow(RootCertStore),
    MustShow(RootCertStore),
}

fn failed(path: &Path, error: impl Display) -> String {
    format!("{}: {error}", path.display())
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(found) if found.is_empty() => Err(failed(path, "the file contains no certificate")),
        read => read.map_err(|e| failed(path, e)),
    }
}

/// Returns the cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but object_store and mysql_async use it too"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Makes `provider` the default of the process, which HTTP clients need even for plain HTTP.
pub fn install_provider() {
    // This fails only if a provider is installed already.
    drop(Arc::unwrap_or_clone(provider()).install_default());
}

impl PemFiles {
    pub fn identity(&self) -> Result<Option<Identity>, String> {
        let Some((certificate, key)) = &self.certificate else {
            return Ok(None);
        };
        let private = PrivateKeyDer::from_pem_file(key).map_err(|e| failed(key, e))?;
        Ok(Some((certificates(certificate)?, private)))
    }

    pub fn authorities(&self) -> Result<Option<RootCertStore>, String> {
        let Some(path) = &self.ca else {
            return Ok(None);
        };
        let mut roots = RootCertStore::empty();
        for certificate in certificates(path)? {
            roots.add(certificate).map_err(|e| failed(path, e))?;
        }
        Ok(Some(roots))
    }

    fn all(&self) -> impl Iterator<Item = &Path> {
        let shown = self.certificate.iter().flat_map(|(chain, key)| [chain, key]);
        shown.chain(&self.ca).map(PathBuf::as_path)
    }
}

pub fn server_config((chain, key): Identity, clients: ClientCertPolicy) -> Result<ServerConfig, String> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?;
    let verifier = |roots| WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let verifier = match clients {
        ClientCertPolicy::ShowNothing => None,
        ClientCertPolicy::MayShow(roots) => Some(verifier(roots).allow_unauthenticated().build()),
        ClientCertPolicy::MustShow(roots) => Some(verifier(roots).build()),
    };
    let builder = match verifier {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier.map_err(|e| e.to_string())?),
    };
    builder.with_single_cert(chain, key).map_err(|e| e.to_string())
}

/// Builds a client configuration that trusts `trusted`. `shown` is the client certificate for servers that
/// request one.
pub fn client_config(trusted: RootCertStore, shown: Option<Identity>) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .with_root_certificates(trusted);
    match shown {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => builder
            .with_client_auth_cert(chain, key)
            .map_err(|e| e.to_string()),
    }
}
