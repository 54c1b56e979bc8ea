//! Opens the ordinary SQL connections of a migration, and asks the source questions over them.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, IoError, Opts, OptsBuilder, Row, SslOpts, Value};

use crate::errors::{CONNECTION_LOST, FATAL, TLS_FAILED, permanent, transient};
use crate::position::Position;
use crate::source_info::{Queries, SourceInfo, parsed, values};

/// The server errors after which a retry may succeed: too many connections, shutdown, network errors, lock
/// conflicts and killed statements.
const TRANSIENT_CODES: &[u16] = &[
    1040, 1053, 1158, 1159, 1160, 1161, 1203, 1205, 1213, 1317, 1927, 9007,
];

/// Converts an error of a connection to the source. An error that the source sent keeps its code.
pub fn source_error(error: mysql_async::Error) -> Error {
    use mysql_async::Error as E;
    match error {
        E::Server(sent) => {
            let error = transient(sent.code, format!("the source answered: {}", sent.message));
            match TRANSIENT_CODES.contains(&sent.code) {
                true => error,
                false => error.with_class(ErrorClass::User),
            }
        }
        E::Io(IoError::Io(_)) | E::Driver(DriverError::ConnectionClosed) => transient(
            CONNECTION_LOST,
            format!("the connection to the source failed: {error}"),
        ),
        other => permanent(FATAL, format!("cannot use the source: {other}")),
    }
}

/// Opens connections to a source. Unless its URL has TLS options, they use TLS if the source offers it and do not
/// verify the certificate, as the `mysql` client does.
#[derive(Clone)]
pub struct SourceConnector {
    pub opts: Opts,
    /// Whether the URL turns TLS off.
    pub forbids_tls: bool,
    /// Whether the source is known to offer no TLS. Finding that out costs a connection, and a source blocks a host
    /// after many that do not log in.
    lacks_tls: Arc<AtomicBool>,
}

impl SourceConnector {
    /// Creates a connector with the `opts` that were derived from `url`.
    pub fn new(opts: Opts, url: &str) -> SourceConnector {
        SourceConnector {
            opts,
            forbids_tls: url.split(['?', '&']).any(|pair| pair == "require_ssl=false"),
            lacks_tls: Arc::default(),
        }
    }

    pub async fn connect(&self) -> Result<Conn> {
        use mysql_async::Error as E;
        let is_decided = self.forbids_tls || self.opts.ssl_opts().is_some() || self.opts.socket().is_some();
        if !is_decided && !self.lacks_tls.load(Ordering::Relaxed) {
            // An IPv6 address is no valid server name with its brackets.
            let host = self.opts.ip_or_hostname().trim_matches(['[', ']']).to_owned();
            let tls = SslOpts::default()
                .with_danger_accept_invalid_certs(true)
                .with_danger_tls_hostname_override(Some(host));
            let tls_failed = |error: &dyn std::fmt::Display| {
                let advice = "to connect without encryption, add ?require_ssl=false to its URL";
                permanent(
                    TLS_FAILED,
                    format!("cannot use TLS with the source ({error}); {advice}"),
                )
            };
            match Conn::new(OptsBuilder::from_opts(self.opts.clone()).ssl_opts(tls)).await {
                Err(E::Driver(DriverError::NoClientSslFlagFromServer)) => {
                    self.lacks_tls.store(true, Ordering::Relaxed)
                }
                Err(E::Io(IoError::Tls(error))) => return Err(tls_failed(&error)),
                Err(E::Io(IoError::Io(error))) if error.kind() == ErrorKind::InvalidData => {
                    return Err(tls_failed(&error));
                }
                connected => return connected.map_err(source_error),
            }
        }
        Conn::new(self.opts.clone()).await.map_err(source_error)
    }
}

impl Queries for Conn {
    fn first_row<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let row: Option<Row> = self.query_first(sql).await.map_err(source_error)?;
            let text = |value: Value| match value {
                Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                _ => String::new(),
            };
            Ok(row
                .map(Row::unwrap)
                .unwrap_or_default()
                .into_iter()
                .map(text)
                .collect())
        })
    }
}

pub async fn source_info(conn: &mut Conn) -> Result<SourceInfo> {
    SourceInfo::read(conn).await
}

/// Returns the end of the source's log. It has GTIDs only if every transaction of the source gets one.
pub async fn source_position(conn: &mut Conn) -> Result<Position> {
    let [version] = values(conn, "SELECT VERSION()").await?;
    let is_mariadb = version.contains("MariaDB");
    let statement = match !is_mariadb && conn.server_version() >= (8, 2, 0) {
        true => "SHOW BINARY LOG STATUS",
        false => "SHOW MASTER STATUS",
    };
    let row = conn.first_row(statement).await?;
    let [file, offset, rest @ ..] = &row[..] else {
        return Err(permanent(
            FATAL,
            "the source has no binary log; start it with --log-bin",
        ));
    };
    let [setting] = match is_mariadb {
        true => values(conn, "SELECT @@GLOBAL.gtid_binlog_pos").await?,
        false => values(conn, "SELECT @@GLOBAL.gtid_mode").await?,
    };
    let gtids = match rest {
        _ if is_mariadb => setting.as_str(),
        [_, _, executed] if setting == "ON" => executed.as_str(),
        _ => "",
    };
    Ok(Position {
        file: file.clone(),
        offset: parsed(offset, "log position")?,
        ..Position::parse_gtids(gtids)?
    })
}
