//! The options for connecting to the source.

use serde::{Deserialize, Serialize};

use crate::password::Password;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceOptions {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: Password,
    pub tls: TlsOptions,
    /// Whether the source's RSA key may be requested, to send the password over a connection without TLS.
    pub get_public_key: bool,
    /// Whether the log is requested by GTID instead of by file and offset.
    pub auto_position: bool,
    /// The longest delay between two attempts to connect.
    pub connect_retry_seconds: u64,
    /// The number of such delays after which the receiver stops. Zero means no limit.
    pub retry_count: u64,
    /// The interval at which an idle source sends heartbeats. Zero turns them off.
    pub heartbeat_millis: u64,
}

impl Default for SourceOptions {
    fn default() -> Self {
        SourceOptions {
            host: String::new(),
            port: 3306,
            user: String::new(),
            password: Password::default(),
            tls: TlsOptions::default(),
            get_public_key: true,
            auto_position: false,
            connect_retry_seconds: 60,
            retry_count: 86_400,
            heartbeat_millis: 30_000,
        }
    }
}

/// The TLS settings. The paths name PEM files on the server's host, and are empty if not given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsOptions {
    pub mode: TlsMode,
    pub ca: String,
    pub cert: String,
    pub key: String,
}

/// The values of the `--ssl-mode` option of MySQL's clients, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsMode {
    Disabled,
    /// Uses TLS if the source offers it, and does not verify the certificate.
    #[default]
    Preferred,
    /// Requires TLS, and does not verify the certificate.
    Required,
    /// Requires a certificate that the CA has signed.
    VerifyCa,
    /// Also requires that the certificate names the host.
    VerifyIdentity,
}
