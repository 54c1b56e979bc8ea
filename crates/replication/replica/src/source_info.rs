//! Asks the source what kind of server it is.

use std::str::FromStr;

use futures::future::BoxFuture;
use ilmenite_error::Result;
use serde::{Deserialize, Serialize};

use crate::errors::{FATAL, permanent};
use crate::system_zone;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flavor {
    Mysql,
    Mariadb,
    Ilmenite,
}

/// The properties of the source that its events do not carry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceInfo {
    pub flavor: Flavor,
    pub version: (u16, u16, u16),
    pub server_id: u32,
    /// The server's UUID. MariaDB has none.
    pub uuid: String,
    /// Whether every transaction has a GTID, which is always the case in MariaDB.
    pub gtid_mode: bool,
    /// The collation of a utf8mb4 column whose definition names none.
    pub utf8mb4_collation: String,
    pub server_collation: String,
    pub lower_case_table_names: u8,
    /// The source's `SYSTEM` time zone, as a value of `time_zone`.
    pub time_zone: String,
    /// The engine of a table whose definition names none.
    #[serde(default)]
    pub default_engine: Option<String>,
}

/// A connection that runs queries. The replication connection and ordinary connections implement it.
pub(crate) trait Queries: Send {
    /// Returns the first row of the result as text, with an empty string for NULL. Returns no values if there
    /// is no row.
    fn first_row<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>>>;
}

/// Returns the `N` values of the only row of a query's result.
pub(crate) async fn values<const N: usize>(conn: &mut dyn Queries, sql: &str) -> Result<[String; N]> {
    let row = conn.first_row(sql).await?;
    row.try_into().map_err(|_| {
        permanent(
            FATAL,
            format!("the source returned an unexpected result for {sql}"),
        )
    })
}

pub(crate) fn parsed<T: FromStr>(text: &str, what: &str) -> Result<T> {
    text.parse()
        .map_err(|_| permanent(FATAL, format!("the source returned '{text}' as its {what}")))
}

impl SourceInfo {
    pub(crate) async fn read(conn: &mut dyn Queries) -> Result<SourceInfo> {
        let query = "SELECT VERSION(), @@GLOBAL.server_id, COLLATION(CONVERT('' USING utf8mb4)), \
                     @@GLOBAL.collation_server, @@GLOBAL.lower_case_table_names, \
                     @@GLOBAL.default_storage_engine";
        let [
            version,
            server_id,
            utf8mb4_collation,
            server_collation,
            lower_case,
            default_engine,
        ] = values(conn, query).await?;
        let flavor = if version.contains("MariaDB") {
            Flavor::Mariadb
        } else if version.contains("Ilmenite") {
            Flavor::Ilmenite
        } else {
            Flavor::Mysql
        };
        let [uuid, gtid_mode] = match flavor {
            Flavor::Mariadb => [String::new(), "ON".into()],
            _ => values(conn, "SELECT @@GLOBAL.server_uuid, @@GLOBAL.gtid_mode").await?,
        };
        let mut numbers = version.split(|c: char| !c.is_ascii_digit());
        let mut number = || parsed::<u16>(numbers.next().unwrap_or_default(), "version");
        let time_zone = match flavor {
            // Ilmenite logs each statement with a UTC offset.
            Flavor::Ilmenite => "+00:00".to_owned(),
            _ => system_zone::read(conn).await?,
        };
        Ok(SourceInfo {
            flavor,
            version: (number()?, number()?, number()?),
            server_id: parsed(&server_id, "server_id")?,
            uuid,
            gtid_mode: gtid_mode == "ON",
            utf8mb4_collation,
            server_collation,
            lower_case_table_names: parsed(&lower_case, "lower_case_table_names")?,
            time_zone,
            default_engine: Some(default_engine),
        })
    }

    /// Returns the name that distinguishes this server from others: its UUID, or else its server id.
    pub fn identity(&self) -> String {
        match self.uuid.is_empty() {
            true => self.server_id.to_string(),
            false => self.uuid.clone(),
        }
    }
}
