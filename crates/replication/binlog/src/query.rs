//! Reads and writes statement events, and the session settings that they carry.

use bytes::Bytes;

use crate::cursor::{Cursor, name, put_short_text, put_uint};
use crate::error::{Error, Result};
use crate::header::EventType;
use crate::inflate::inflate;

// The codes of the status variables.
const FLAGS2: u8 = 0;
const SQL_MODE: u8 = 1;
const AUTO_INCREMENT: u8 = 3;
const CHARSETS: u8 = 4;
const TIME_ZONE: u8 = 5;
const CATALOG: u8 = 6;
const LC_TIME_NAMES: u8 = 7;
const DATABASE_COLLATION: u8 = 8;
const TABLES_FOR_UPDATE: u8 = 9;
const SOURCE_DATA_WRITTEN: u8 = 10;
const INVOKER: u8 = 11;
const UPDATED_DATABASES: u8 = 12;
const MICROSECONDS: u8 = 13;
const EXPLICIT_DEFAULTS: u8 = 16;
const DDL_XID: u8 = 17;
const UTF8MB4_COLLATION: u8 = 18;
const REQUIRE_PRIMARY_KEY: u8 = 19;
const TABLE_ENCRYPTION: u8 = 20;
const MARIA_MICROSECONDS: u8 = 128;
const MARIA_XID: u8 = 129;

/// The largest number of updated databases that an event lists, and the count that stands for more.
const MAX_DATABASES: usize = 16;
const TOO_MANY_DATABASES: u8 = 254;
/// The bit of `flags2` in which MariaDB logs `explicit_defaults_for_timestamp`.
const MARIA_EXPLICIT_DEFAULTS: u32 = 1 << 24;

/// A statement: DDL, transaction control, or DML in a statement-based log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    pub thread_id: u32,
    pub exec_seconds: u32,
    /// The error with which the statement ended on the source, or 0.
    pub error_code: u16,
    /// The default database, or an empty string.
    pub database: String,
    pub status: QueryStatus,
    /// The statement, in the character set of the client's collation.
    pub text: Bytes,
}

/// The collation ids of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueryCharsets {
    pub client: u16,
    pub connection: u16,
    pub server: u16,
}

/// The session settings under which a statement ran. The source omits those that the statement did not use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryStatus {
    pub flags2: Option<u32>,
    pub sql_mode: Option<u64>,
    /// The increment and the offset.
    pub auto_increment: Option<(u16, u16)>,
    pub charsets: Option<QueryCharsets>,
    pub time_zone: Option<String>,
    pub lc_time_names: Option<u16>,
    pub database_collation: Option<u16>,
    /// The user and host that CURRENT_USER stands for.
    pub invoker: Option<(String, String)>,
    /// The fractional part of the header's timestamp.
    pub microseconds: Option<u32>,
    pub explicit_defaults_for_timestamp: Option<bool>,
    pub ddl_xid: Option<u64>,
    pub default_utf8mb4_collation: Option<u16>,
    pub require_primary_key: Option<bool>,
    pub updated_databases: Vec<String>,
}

impl Query {
    pub(crate) fn parse(event_type: EventType, body: &Bytes, is_mariadb: bool) -> Result<Query> {
        let mut input = Cursor(body);
        let (thread_id, exec_seconds) = (input.u32()?, input.u32()?);
        let (database_len, error_code, status_len) = (input.u8()?, input.u16()?, input.u16()?);
        if event_type == EventType::EXECUTE_LOAD_QUERY {
            // These fields locate the file name in the statement.
            input.take(13)?;
        }
        let mut status = QueryStatus::parse(Cursor(input.take(status_len.into())?))?;
        if is_mariadb {
            status.explicit_defaults_for_timestamp =
                status.flags2.map(|flags| flags & MARIA_EXPLICIT_DEFAULTS != 0);
        }
        let database = name(input.take(database_len.into())?)?;
        if input.u8()? != 0 {
            return Err(Error::corrupt("the database name is not terminated"));
        }
        let text = match event_type {
            EventType::MARIA_COMPRESSED_QUERY => inflate(input.0)?,
            _ => body.slice_ref(input.0),
        };
        Ok(Query {
            thread_id,
            exec_seconds,
            error_code,
            database,
            status,
            text,
        })
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let database = &self.database[..self.database.floor_char_boundary(255)];
        put_uint(out, self.thread_id.into(), 4);
        put_uint(out, self.exec_seconds.into(), 4);
        out.push(database.len() as u8);
        put_uint(out, self.error_code.into(), 2);
        put_uint(out, 0, 2);
        let start = out.len();
        self.status.write(out);
        let status_len = (out.len() - start) as u16;
        out[start - 2..start].copy_from_slice(&status_len.to_le_bytes());
        out.extend_from_slice(database.as_bytes());
        out.push(0);
        out.extend_from_slice(&self.text);
    }
}

impl QueryStatus {
    /// The bit of `flags2` that is set if `foreign_key_checks` is off.
    pub const NO_FOREIGN_KEY_CHECKS: u32 = 1 << 26;

    /// Returns the settings of a MySQL 8 session that uses `utf8mb4` and UTC.
    pub fn utf8mb4(sql_mode: u64) -> QueryStatus {
        QueryStatus {
            time_zone: Some("+00:00".into()),
            explicit_defaults_for_timestamp: Some(true),
            ..QueryStatus::minimal(sql_mode)
        }
    }

    /// Returns the settings that MySQL 8 logs with every statement.
    pub(crate) fn minimal(sql_mode: u64) -> QueryStatus {
        const UTF8MB4_0900_AI_CI: u16 = 255;
        // MySQL 5.7 and MariaDB stop replicating at any event, even a BEGIN, with a 0900 collation.
        const UTF8MB4_GENERAL_CI: u16 = 45;
        QueryStatus {
            flags2: Some(0),
            sql_mode: Some(sql_mode),
            charsets: Some(QueryCharsets {
                client: UTF8MB4_GENERAL_CI,
                connection: UTF8MB4_GENERAL_CI,
                server: UTF8MB4_GENERAL_CI,
            }),
            default_utf8mb4_collation: Some(UTF8MB4_0900_AI_CI),
            ..QueryStatus::default()
        }
    }

    pub fn foreign_key_checks(&self) -> bool {
        self.flags2.unwrap_or(0) & Self::NO_FOREIGN_KEY_CHECKS == 0
    }

    fn parse(mut input: Cursor<'_>) -> Result<QueryStatus> {
        let mut status = QueryStatus::default();
        while !input.is_empty() {
            match input.u8()? {
                FLAGS2 => status.flags2 = Some(input.u32()?),
                SQL_MODE => status.sql_mode = Some(input.u64()?),
                AUTO_INCREMENT => status.auto_increment = Some((input.u16()?, input.u16()?)),
                CHARSETS => {
                    let (client, connection, server) = (input.u16()?, input.u16()?, input.u16()?);
                    status.charsets = Some(QueryCharsets {
                        client,
                        connection,
                        server,
                    });
                }
                TIME_ZONE => status.time_zone = Some(name(input.prefixed(1)?)?),
                CATALOG => _ = input.prefixed(1)?,
                LC_TIME_NAMES => status.lc_time_names = Some(input.u16()?),
                DATABASE_COLLATION => status.database_collation = Some(input.u16()?),
                TABLES_FOR_UPDATE => _ = input.u64()?,
                SOURCE_DATA_WRITTEN => _ = input.u32()?,
                INVOKER => status.invoker = Some((name(input.prefixed(1)?)?, name(input.prefixed(1)?)?)),
                UPDATED_DATABASES => {
                    let count = input.u8()?;
                    for _ in 0..if count == TOO_MANY_DATABASES { 0 } else { count } {
                        let len = input.0.iter().take_while(|byte| **byte != 0).count();
                        status.updated_databases.push(name(&input.take(len + 1)?[..len])?);
                    }
                }
                MICROSECONDS | MARIA_MICROSECONDS => status.microseconds = Some(input.uint(3)? as u32),
                EXPLICIT_DEFAULTS => status.explicit_defaults_for_timestamp = Some(input.u8()? != 0),
                DDL_XID | MARIA_XID => status.ddl_xid = Some(input.u64()?),
                UTF8MB4_COLLATION => status.default_utf8mb4_collation = Some(input.u16()?),
                REQUIRE_PRIMARY_KEY => status.require_primary_key = Some(input.u8()? != 0),
                TABLE_ENCRYPTION => _ = input.u8()?,
                // Variables have no length field. Servers write new ones last, so that readers can stop here.
                _ => break,
            }
        }
        Ok(status)
    }

    /// Appends the variables in MySQL's order.
    fn write(&self, out: &mut Vec<u8>) {
        fn number(out: &mut Vec<u8>, code: u8, value: Option<impl Into<u64>>, len: usize) {
            if let Some(value) = value {
                out.push(code);
                put_uint(out, value.into(), len);
            }
        }
        let words = |words: &[u16]| words.iter().rfold(0, |all, word| all << 16 | u64::from(*word));
        number(out, FLAGS2, self.flags2, 4);
        number(out, SQL_MODE, self.sql_mode, 8);
        out.push(CATALOG);
        put_short_text(out, "std");
        number(
            out,
            AUTO_INCREMENT,
            self.auto_increment.map(|(step, offset)| words(&[step, offset])),
            4,
        );
        number(
            out,
            CHARSETS,
            self.charsets
                .map(|ids| words(&[ids.client, ids.connection, ids.server])),
            6,
        );
        if let Some(zone) = &self.time_zone {
            out.push(TIME_ZONE);
            put_short_text(out, zone);
        }
        number(out, LC_TIME_NAMES, self.lc_time_names, 2);
        number(out, DATABASE_COLLATION, self.database_collation, 2);
        if let Some((user, host)) = &self.invoker {
            out.push(INVOKER);
            put_short_text(out, user);
            put_short_text(out, host);
        }
        match self.updated_databases.len() {
            0 => {}
            count @ 1..=MAX_DATABASES => {
                out.extend([UPDATED_DATABASES, count as u8]);
                for database in &self.updated_databases {
                    out.extend_from_slice(database.as_bytes());
                    out.push(0);
                }
            }
            _ => out.extend([UPDATED_DATABASES, TOO_MANY_DATABASES]),
        }
        number(out, MICROSECONDS, self.microseconds, 3);
        number(out, EXPLICIT_DEFAULTS, self.explicit_defaults_for_timestamp, 1);
        number(out, DDL_XID, self.ddl_xid, 8);
        number(out, UTF8MB4_COLLATION, self.default_utf8mb4_collation, 2);
        number(out, REQUIRE_PRIMARY_KEY, self.require_primary_key, 1);
    }
}
