//! The connection options that all client subcommands share. Their names follow the `mysql` client.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use mysql_async::{ClientIdentity, Conn, DriverError, Error, OptsBuilder, SslOpts};

/// The server's address and the credentials to log in with.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClientArgs {
    /// Host name or IP address of the server; also -h HOST
    #[arg(long, env = "ILMENITE_HOST", default_value = "127.0.0.1")]
    #[arg(help_heading = "Connection")]
    host: String,

    /// The server's port for MySQL clients
    #[arg(short = 'P', long, env = "ILMENITE_PORT", default_value_t = 4000)]
    #[arg(help_heading = "Connection")]
    port: u16,

    /// Connect through this Unix socket instead of --host and --port
    #[arg(short = 'S', long, value_name = "PATH", help_heading = "Connection")]
    socket: Option<String>,

    /// User name to log in with
    #[arg(short = 'u', long, env = "ILMENITE_USER", default_value = "root")]
    #[arg(help_heading = "Connection")]
    user: String,

    /// Password. Prefer the environment variable, because other users of this machine can read the command
    /// line [default: none]
    #[arg(long, env = "ILMENITE_PASSWORD", hide_env_values = true)]
    #[arg(help_heading = "Connection")]
    password: Option<String>,

    /// Whether to use TLS and to verify the server's certificate [default: verify_identity with --ssl-ca,
    /// otherwise preferred]
    #[arg(
        long,
        env = "ILMENITE_SSL_MODE",
        value_enum,
        ignore_case = true,
        value_name = "MODE"
    )]
    #[arg(help_heading = "Connection")]
    ssl_mode: Option<SslMode>,

    /// PEM file with the CA certificates that verify the server's certificate [default: the public CAs]
    #[arg(
        long,
        env = "ILMENITE_SSL_CA",
        value_name = "FILE",
        help_heading = "Connection"
    )]
    ssl_ca: Option<PathBuf>,

    /// PEM file with a client certificate, for accounts whose REQUIRE clause demands one [default: none]
    #[arg(long, env = "ILMENITE_SSL_CERT", value_name = "FILE", requires = "ssl_key")]
    #[arg(help_heading = "Connection")]
    ssl_cert: Option<PathBuf>,

    /// PEM file with the private key for --ssl-cert
    #[arg(long, env = "ILMENITE_SSL_KEY", value_name = "FILE", requires = "ssl_cert")]
    #[arg(help_heading = "Connection")]
    ssl_key: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
enum SslMode {
    /// Do not use TLS
    Disabled,
    /// Use TLS if the server supports it, without verifying its certificate
    Preferred,
    /// Use TLS, and verify the certificate only if --ssl-ca is given
    Required,
    /// Use TLS, and verify the certificate and its host name. MySQL's verify_ca is an alias
    // The client library cannot verify the issuer alone, so `verify_ca` gets the stricter check.
    #[value(alias = "verify-identity", alias = "verify_ca", alias = "verify-ca")]
    VerifyIdentity,
}

impl ClientArgs {
    pub(super) async fn connect(&self, database: Option<&str>) -> Result<Conn, String> {
        let opts = OptsBuilder::default()
            .ip_or_hostname(self.host.clone())
            .tcp_port(self.port)
            .socket(self.socket.clone())
            .user(Some(self.user.clone()))
            .pass(self.password.clone())
            .db_name(database)
            .prefer_socket(Some(false));
        let connected = match Conn::new(opts.clone().ssl_opts(self.ssl_opts()?)).await {
            Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if !self.requires_tls() => {
                Conn::new(opts).await
            }
            connected => connected,
        };
        connected.map_err(super::text).map_err(|e| match &self.socket {
            Some(path) => format!("cannot connect to {path}: {e}"),
            None => format!("cannot connect to {}:{}: {e}", self.host, self.port),
        })
    }

    fn requires_tls(&self) -> bool {
        let has_files = self.ssl_ca.is_some() || self.ssl_cert.is_some();
        has_files || matches!(self.ssl_mode, Some(SslMode::Required | SslMode::VerifyIdentity))
    }

    /// Returns the TLS settings, or `None` for an unencrypted connection.
    fn ssl_opts(&self) -> Result<Option<SslOpts>, String> {
        if self.socket.is_some() || self.ssl_mode == Some(SslMode::Disabled) {
            return match self.requires_tls() {
                true => Err("TLS options cannot be combined with --socket or --ssl-mode disabled".into()),
                false => Ok(None),
            };
        }
        // Read the files here, because the client library's errors do not name them.
        let read = |path: &PathBuf| std::fs::read(path).map_err(|e| format!("{}: {e}", path.display()));
        let verifies = self.ssl_ca.is_some() || self.ssl_mode == Some(SslMode::VerifyIdentity);
        let mut opts = SslOpts::default().with_danger_accept_invalid_certs(!verifies);
        if let Some(ca) = &self.ssl_ca {
            opts = opts
                .with_root_certs(vec![read(ca)?.into()])
                .with_disable_built_in_roots(true);
        }
        if let (Some(certificate), Some(key)) = (&self.ssl_cert, &self.ssl_key) {
            let identity = ClientIdentity::new(read(certificate)?.into(), read(key)?.into());
            opts = opts.with_client_identity(Some(identity));
        }
        Ok(Some(opts))
    }
}
