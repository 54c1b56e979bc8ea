//! Opens SQL connections to the source of a migration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ilmenite_base::RetryPolicy;
use ilmenite_error::Result;
pub(crate) use ilmenite_replica::source_error;
use ilmenite_replica::{
    Password, Position, SourceConnector, SourceOptions, TlsMode, TlsOptions, source_position,
};
use mysql_async::prelude::{ColumnIndex, Queryable};
use mysql_async::{Conn, Opts, OptsBuilder, Row};
use serde::{Deserialize, Serialize};

use crate::job::{MigrationJob, interrupted, refused};

/// The retries while the source is unreachable, for example because it restarts.
pub(crate) const SOURCE_OUTAGE: RetryPolicy = RetryPolicy {
    max_attempts: u32::MAX,
    max_elapsed: Duration::from_secs(15 * 60),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(3),
};
pub(crate) const URL_LOST: &str = "no running node has the key of the source's password, as happens on a \
    standby; give the URL again by repeating the ilmenite migrate command that started the migration";
/// The host name that is expected in a certificate whose names do not matter. The client library ignores a
/// wrong name only if the error's text contains `NotValidForName`, and rustls only quotes the expected name
/// there. It reports that error after it has verified the certificate chain.
const ANY_HOST: &str = "NotValidForName.invalid";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time after which TCP starts to probe whether the source is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The session settings. They override the source's defaults where those would change a query's result.
///
/// Lock waits are short, because a schema change can wait for one of the job's connections while it blocks
/// another. The source does not detect that deadlock, and the application queues behind it.
const SETTINGS: [&str; 2] = [
    "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', \
     autocommit = 1, sql_select_limit = 18446744073709551615, sql_quote_show_create = 1, \
     net_write_timeout = 86400, wait_timeout = 604800, lock_wait_timeout = 5",
    "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Flavor {
    MySql,
    MariaDb,
    TiDb,
    Ilmenite,
}

#[derive(Clone)]
pub(crate) struct SourceServer {
    /// `None` if the stored URL cannot be decrypted.
    connector: Option<SourceConnector>,
    /// The source as `host:port`, or the path of its Unix socket.
    pub address: String,
    /// The path of the PEM file that verifies the source's certificate, or empty.
    ca: String,
    pub flavor: Flavor,
    pub version: (u16, u16, u16),
}

impl SourceServer {
    /// Returns the job's source. Without a `url`, connections fail, but the job can still be cancelled.
    pub(crate) fn of_job(job: &MigrationJob, url: Option<&str>) -> Result<SourceServer> {
        match url {
            Some(url) => SourceServer::new(url, job.relay, job.flavor, job.version),
            None => Ok(SourceServer {
                connector: None,
                address: job.source.clone(),
                ca: String::new(),
                flavor: job.flavor,
                version: job.version,
            }),
        }
    }

    fn connector(&self) -> Result<&SourceConnector> {
        self.connector.as_ref().ok_or_else(|| refused(URL_LOST))
    }

    pub(crate) fn new(
        url: &str,
        relay: Option<SocketAddr>,
        flavor: Flavor,
        version: (u16, u16, u16),
    ) -> Result<SourceServer> {
        let (url, ca) = without_ca(url);
        // The parser's own message is omitted, because it can quote a part of the password.
        let opts = Opts::from_url(&url).map_err(|_| {
            refused(
                "the source's URL is invalid; its form is mysql://USER:PASSWORD@HOST:PORT, with special \
                 characters percent-encoded, and optionally ?ssl_ca=PATH",
            )
        })?;
        let keepalive = opts.tcp_keepalive().or(Some(KEEPALIVE));
        let mut tls = opts.ssl_opts().cloned();
        let address = match opts.socket() {
            Some(path) => path.to_owned(),
            None => format!("{}:{}", opts.ip_or_hostname(), opts.tcp_port()),
        };
        if !ca.is_empty() && relay.is_some() {
            return Err(refused("a relayed connection does not support ssl_ca"));
        } else if !ca.is_empty() {
            // The client library reads `verify_identity` only together with `require_ssl`.
            let accepts_any_host = url.split(['?', '&']).any(|pair| pair == "verify_identity=false");
            let trusting = tls
                .unwrap_or_default()
                .with_danger_skip_domain_validation(accepts_any_host)
                .with_root_certs(vec![PathBuf::from(&ca).into()]);
            tls = Some(trusting.with_disable_built_in_roots(true));
        }
        let host = opts.ip_or_hostname().to_owned();
        let mut opts = OptsBuilder::from_opts(opts).prefer_socket(Some(false));
        if let Some(relay) = relay {
            // The certificate must name the source, and not the relay.
            tls = tls.map(|tls| tls.with_danger_tls_hostname_override(Some(host)));
            opts = opts.ip_or_hostname(relay.ip().to_string()).tcp_port(relay.port());
            opts = opts.socket(None::<String>);
        }
        let tls = tls.map(
            |tls| match tls.skip_domain_validation() && !tls.accept_invalid_certs() {
                true => tls.with_danger_tls_hostname_override(Some(ANY_HOST)),
                false => tls,
            },
        );
        Ok(SourceServer {
            connector: Some(SourceConnector::new(
                opts.tcp_keepalive(keepalive).ssl_opts(tls).into(),
                &url,
            )),
            address,
            ca,
            flavor,
            version,
        })
    }

    /// Connects to the server at `url` to learn its flavor and version.
    pub(crate) async fn identify(url: &str, relay: Option<SocketAddr>) -> Result<SourceServer> {
        let unknown = SourceServer::new(url, relay, Flavor::MySql, (0, 0, 0))?;
        let mut conn = unknown.connect().await?;
        let text = value(&mut conn, "SELECT VERSION()").await?;
        let flavors = [
            ("MariaDB", Flavor::MariaDb),
            ("TiDB", Flavor::TiDb),
            ("Ilmenite", Flavor::Ilmenite),
        ];
        let flavor = flavors.iter().find(|(word, _)| text.contains(word));
        let mut numbers = text.split(|letter: char| !letter.is_ascii_digit());
        let mut number = || numbers.next().and_then(|digits| digits.parse().ok()).unwrap_or(0);
        Ok(SourceServer {
            flavor: flavor.map_or(Flavor::MySql, |(_, flavor)| *flavor),
            version: (number(), number(), number()),
            ..unknown
        })
    }

    pub(crate) fn is_mysql_since(&self, version: (u16, u16, u16)) -> bool {
        self.flavor == Flavor::MySql && self.version >= version
    }

    pub(crate) async fn connect(&self) -> Result<Conn> {
        let connecting = async {
            let mut conn = self.connector()?.connect().await?;
            for sql in SETTINGS {
                execute(&mut conn, sql).await?;
            }
            let settings = [
                (self.flavor == Flavor::MariaDb, "max_statement_time = 0"),
                (self.is_mysql_since((5, 7, 8)), "max_execution_time = 0"),
                (
                    self.is_mysql_since((8, 0, 3)),
                    "information_schema_stats_expiry = 0",
                ),
                (
                    self.is_mysql_since((8, 0, 30)),
                    "show_gipk_in_create_table_and_information_schema = ON",
                ),
            ];
            let settings = Vec::from_iter(
                settings
                    .into_iter()
                    .filter_map(|(exists, setting)| exists.then_some(setting)),
            );
            if !settings.is_empty() {
                execute(&mut conn, &format!("SET {}", settings.join(", "))).await?;
            }
            Ok(conn)
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        let connected: Result<Conn> = connected.unwrap_or_else(|_| Err(interrupted("timed out")));
        connected.map_err(|mut error| {
            error.message = format!("cannot connect to the source {}: {}", self.address, error.message);
            if error.message.contains("not valid for name") {
                error.message +=
                    "; to verify only the certificate's CA, add verify_identity=false to the URL";
            }
            error
        })
    }

    /// Returns the end of the source's binary log.
    pub(crate) async fn position(&self, conn: &mut Conn) -> Result<Position> {
        source_position(conn).await
    }

    /// Returns the options with which the replica connects to the same server.
    pub(crate) fn channel_options(&self, auto_position: bool) -> Result<SourceOptions> {
        let SourceConnector {
            opts, forbids_tls, ..
        } = self.connector()?;
        if opts.socket().is_some() {
            return Err(refused(
                "a source can be followed only over TCP; remove socket from its URL",
            ));
        }
        let mode = match opts.ssl_opts() {
            None if *forbids_tls => TlsMode::Disabled,
            None => TlsMode::Preferred,
            Some(tls) if tls.accept_invalid_certs() => TlsMode::Required,
            Some(_) if self.ca.is_empty() => {
                return Err(refused(
                    "to follow a source with a verified certificate, add ssl_ca=PATH to its URL, with the \
                     path of the CA's PEM file on the server",
                ));
            }
            Some(tls) if tls.skip_domain_validation() => TlsMode::VerifyCa,
            Some(_) => TlsMode::VerifyIdentity,
        };
        Ok(SourceOptions {
            host: opts.ip_or_hostname().to_owned(),
            port: opts.tcp_port(),
            user: opts.user().unwrap_or_default().to_owned(),
            password: Password::new(opts.pass().unwrap_or_default().to_owned()),
            tls: TlsOptions {
                mode,
                ca: self.ca.clone(),
                ..TlsOptions::default()
            },
            auto_position,
            connect_retry_seconds: 2,
            ..SourceOptions::default()
        })
    }
}

/// Returns whether the URL may contain a password.
pub(crate) fn has_password(url: &str) -> bool {
    !Opts::from_url(&without_ca(url).0).is_ok_and(|opts| opts.pass().is_none())
}

/// Separates the parameter `ssl_ca`, which the client library does not know, from the rest of a URL.
fn without_ca(url: &str) -> (String, String) {
    let Some((base, parameters)) = url.split_once('?') else {
        return (url.to_owned(), String::new());
    };
    let (ca, others): (Vec<&str>, Vec<&str>) = parameters
        .split('&')
        .partition(|pair| pair.starts_with("ssl_ca="));
    let ca = ca.last().map_or("", |pair| &pair["ssl_ca=".len()..]);
    (format!("{base}?{}", others.join("&")), ca.to_owned())
}

/// Returns a column's value as text, or an empty string if it is NULL or absent.
pub(crate) fn cell(row: &Row, column: impl ColumnIndex) -> String {
    let text = row.get_opt::<String, _>(column);
    text.and_then(|text| text.ok()).unwrap_or_default()
}

pub(crate) async fn execute(conn: &mut Conn, sql: &str) -> Result<()> {
    conn.query_drop(sql).await.map_err(source_error)
}

pub(crate) async fn query(conn: &mut Conn, sql: &str) -> Result<Vec<Row>> {
    conn.query(sql).await.map_err(source_error)
}

/// Returns the first value of a query's result as text, or an empty string if it has no rows.
pub(crate) async fn value(conn: &mut Conn, sql: &str) -> Result<String> {
    let rows = query(conn, sql).await?;
    Ok(rows.first().map(|row| cell(row, 0)).unwrap_or_default())
}
