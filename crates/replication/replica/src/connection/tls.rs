//! Secures the replication connection, and verifies the source's certificate as far as the options require.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_error::Result;
use ilmenite_tls::{PemFiles, client_config};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::packets::Socket;
use crate::errors::{TLS_FAILED, transient};
use crate::options::{SourceOptions, TlsMode, TlsOptions};

/// Runs the TLS handshake. The files are read for each connection, so that renewed ones take effect.
pub(super) async fn secure(
    socket: Box<dyn Socket>,
    options: &SourceOptions,
    timeout: Duration,
) -> Result<Box<dyn Socket>> {
    let advice = match options.tls.mode {
        TlsMode::Preferred => "; to connect without encryption, set SOURCE_SSL = 0",
        _ => "",
    };
    let failed = |reason: String| {
        transient(
            TLS_FAILED,
            format!("cannot use TLS with the source: {reason}{advice}"),
        )
    };
    let connector = TlsConnector::from(Arc::new(configuration(&options.tls).map_err(failed)?));
    let name = ServerName::try_from(options.host.clone()).map_err(|e| failed(e.to_string()))?;
    match tokio::time::timeout(timeout, connector.connect(name, socket)).await {
        Ok(Ok(secured)) => Ok(Box::new(secured)),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed("the handshake timed out".into())),
    }
}

fn configuration(tls: &TlsOptions) -> Result<ClientConfig, String> {
    let verifies = tls.mode >= TlsMode::VerifyCa;
    let files = PemFiles {
        certificate: (!tls.cert.is_empty()).then(|| (PathBuf::from(&tls.cert), PathBuf::from(&tls.key))),
        ca: (verifies && !tls.ca.is_empty()).then(|| PathBuf::from(&tls.ca)),
    };
    let authorities = files.authorities()?;
    if verifies && authorities.is_none() {
        return Err("verifying the certificate requires SOURCE_SSL_CA".into());
    }
    let trusted = authorities.clone().unwrap_or_else(RootCertStore::empty);
    let mut config = client_config(trusted, files.identity()?)?;
    if tls.mode != TlsMode::VerifyIdentity {
        let verifier = AnyHostVerifier {
            authorities,
            algorithms: config.crypto_provider().signature_verification_algorithms,
        };
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}

/// Accepts a certificate for any host name, because the certificates that MySQL generates name no host.
#[derive(Debug)]
struct AnyHostVerifier {
    /// The CAs of which one must have signed the certificate. `None` accepts every certificate.
    authorities: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyHostVerifier {
    /// Runs `verify` if the certificate is verified too. Otherwise the signature would prove nothing, and would
    /// exclude the certificates that rustls cannot parse, such as those of X.509 version 1.
    fn verify_signature(
        &self,
        verify: impl FnOnce(&WebPkiSupportedAlgorithms) -> Result<HandshakeSignatureValid, rustls::Error>,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.authorities {
            Some(_) => verify(&self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }
}

impl ServerCertVerifier for AnyHostVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(authorities) = &self.authorities {
            let (certificate, all) = (ParsedCertificate::try_from(certificate)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&certificate, authorities, intermediates, now, all)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_signature(|algorithms| verify_tls12_signature(message, certificate, signed, algorithms))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_signature(|algorithms| verify_tls13_signature(message, certificate, signed, algorithms))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
