//! TLS support: the server's certificate, which can be reloaded at runtime, and the TLS properties of
//! connected clients.

use std::sync::Arc;

use ilmenite_auth::{ClientCertificate, TlsClient};
use ilmenite_tls::{ClientCertPolicy, PemFiles, ReloadableTls, server_config};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ProtocolVersion, ServerConnection};
use tokio_rustls::TlsAcceptor;

use crate::certificate;

/// The reloadable TLS acceptor for new connections. If no certificate is configured, it uses a self-signed
/// certificate generated at startup.
pub(crate) type Acceptors = ReloadableTls<TlsAcceptor>;

pub(crate) fn acceptor(files: &PemFiles) -> Result<TlsAcceptor, String> {
    let identity = match files.identity()? {
        Some(identity) => identity,
        None => {
            let made = rcgen::generate_simple_self_signed(vec!["localhost".into(), "127.0.0.1".into()])
                .map_err(|e| e.to_string())?;
            let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).map_err(|e| e.to_string())?;
            (vec![made.cert.der().clone()], key)
        }
    };
    // Client certificates are optional in the TLS handshake, because each account's REQUIRE clause decides
    // whether one is needed.
    let clients = files
        .authorities()?
        .map_or(ClientCertPolicy::ShowNothing, ClientCertPolicy::MayShow);
    Ok(TlsAcceptor::from(Arc::new(server_config(identity, clients)?)))
}

/// Returns the TLS version, cipher and client certificate of a connection.
pub(crate) fn client(connection: &ServerConnection) -> TlsClient {
    let version = match connection.protocol_version() {
        Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
        _ => "TLSv1.3",
    };
    let suite = connection.negotiated_cipher_suite();
    let shown = connection.peer_certificates().and_then(|chain| chain.first());
    TlsClient {
        version,
        cipher: suite.map_or(String::new(), |suite| {
            openssl_name(&format!("{:?}", suite.suite()))
        }),
        certificate: shown
            .and_then(|certificate| certificate::names(certificate))
            .map(|(subject, issuer)| ClientCertificate { subject, issuer }),
    }
}

/// Converts a rustls cipher suite name to the OpenSSL name that MySQL uses. OpenSSL has the standard names
/// for TLS 1.3 suites and its own names for older suites.
fn openssl_name(suite: &str) -> String {
    if let Some(rest) = suite.strip_prefix("TLS13_") {
        return format!("TLS_{rest}");
    }
    let name = suite.trim_start_matches("TLS_").replace("_WITH_", "_");
    let name = name.replace("AES_", "AES").replace("POLY1305_SHA256", "POLY1305");
    name.replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cipher_suites_use_openssl_names() {
        for (suite, name) in [
            ("TLS13_AES_256_GCM_SHA384", "TLS_AES_256_GCM_SHA384"),
            (
                "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
                "ECDHE-RSA-AES256-GCM-SHA384",
            ),
            (
                "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
                "ECDHE-ECDSA-CHACHA20-POLY1305",
            ),
        ] {
            assert_eq!(openssl_name(suite), name);
        }
    }
}
