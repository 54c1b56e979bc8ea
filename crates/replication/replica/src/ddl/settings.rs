//! Recovers the session settings under which the source ran a statement. A setting that the event lacks gets
//! the source's default, never this server's.

use std::sync::Arc;

use ilmenite_binlog::sql_mode_names;
use ilmenite_error::{Error, Result};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{LexMode, SourceDialect};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::{Collation, time_zone};
use jiff::tz::TimeZone;

use super::cannot_follow;
use crate::Flavor;
use crate::statement::Statement;

/// The modes that are passed on to the session. The others have no effect on a schema change, or would only
/// reject statements that the source has accepted.
const APPLIED_MODES: &[&str] = &[
    "REAL_AS_FLOAT",
    "PIPES_AS_CONCAT",
    "ANSI_QUOTES",
    "NO_UNSIGNED_SUBTRACTION",
    "NO_AUTO_VALUE_ON_ZERO",
    "NO_BACKSLASH_ESCAPES",
    "STRICT_TRANS_TABLES",
    "STRICT_ALL_TABLES",
    "ALLOW_INVALID_DATES",
];

/// The modes of other versions whose behaviour this server always has.
const IMPLIED_MODES: &[&str] = &["NO_AUTO_CREATE_USER", "TIME_ROUND_FRACTIONAL"];

pub(super) struct SourceSettings {
    pub flavor: Flavor,
    pub version: (u16, u16, u16),
    /// The default database, or an empty string.
    pub database: String,
    pub lower_case_table_names: u8,
    pub explicit_defaults_for_timestamp: bool,
    /// The id of a collation of the client's character set.
    pub client_collation: Option<u16>,
    /// The name of the default collation of new databases. It may be unknown here.
    pub server_collation: String,
    modes: Vec<&'static str>,
    pub connection_collation: Option<Collation>,
    utf8mb4_collation: String,
    time_zone: String,
    pub is_system_zone: bool,
    /// The statement's time in the form of the variable `timestamp`.
    timestamp: String,
    /// The increment and the offset.
    pub auto_increment: (u16, u16),
}

impl SourceSettings {
    pub(super) fn of(statement: &Statement<'_>) -> SourceSettings {
        let (source, status) = (statement.source, &statement.query.status);
        let is_mariadb = source.flavor == Flavor::Mariadb;
        let named = |id: Option<u16>, default: &str| match id.map(nearest_id).and_then(Collation::by_id) {
            Some(collation) => collation.name().to_owned(),
            None => default.to_owned(),
        };
        let zone = status
            .time_zone
            .as_ref()
            .filter(|zone| !zone.eq_ignore_ascii_case("SYSTEM"));
        let has_explicit_defaults = source.version >= if is_mariadb { (10, 10, 0) } else { (8, 0, 2) };
        SourceSettings {
            flavor: source.flavor,
            version: source.version,
            database: statement.query.database.clone(),
            lower_case_table_names: source.lower_case_table_names,
            explicit_defaults_for_timestamp: status
                .explicit_defaults_for_timestamp
                .unwrap_or(has_explicit_defaults),
            client_collation: status.charsets.map(|ids| nearest_id(ids.client)),
            server_collation: named(status.charsets.map(|ids| ids.server), &source.server_collation),
            modes: sql_mode_names(status.sql_mode.unwrap_or(0), is_mariadb),
            connection_collation: status
                .charsets
                .and_then(|ids| Collation::by_id(nearest_id(ids.connection))),
            utf8mb4_collation: named(status.default_utf8mb4_collation, &source.utf8mb4_collation),
            time_zone: zone.unwrap_or(&source.time_zone).clone(),
            is_system_zone: zone.is_none(),
            timestamp: format!("{}.{:06}", statement.timestamp, status.microseconds.unwrap_or(0)),
            auto_increment: status.auto_increment.unwrap_or((1, 1)),
        }
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.flavor == Flavor::Mariadb
    }

    pub(super) fn zone(&self) -> Option<TimeZone> {
        time_zone(&self.time_zone)
    }

    pub(super) fn has_mode(&self, name: &str) -> bool {
        self.modes.contains(&name)
    }

    /// Returns whether the source cuts off the fractional seconds that do not fit, instead of rounding them.
    pub(super) fn truncates_fractions(&self) -> bool {
        self.has_mode("TIME_TRUNCATE_FRACTIONAL")
            || (self.is_mariadb() && !self.has_mode("TIME_ROUND_FRACTIONAL"))
    }

    pub(super) fn is_strict(&self) -> bool {
        self.has_mode("STRICT_TRANS_TABLES") || self.has_mode("STRICT_ALL_TABLES")
    }

    pub(super) fn lex_mode(&self) -> LexMode {
        LexMode {
            ansi_quotes: self.has_mode("ANSI_QUOTES"),
            no_backslash_escapes: self.has_mode("NO_BACKSLASH_ESCAPES"),
            pipes_as_concat: self.has_mode("PIPES_AS_CONCAT"),
            real_as_float: self.has_mode("REAL_AS_FLOAT"),
            high_not_precedence: self.has_mode("HIGH_NOT_PRECEDENCE"),
            charset: self
                .client_collation
                .and_then(Collation::by_id)
                .map(|collation| collation.charset())
                .filter(|charset| !charset.is_kept()),
            source: Some(match self.flavor {
                Flavor::Ilmenite => SourceDialect::Ilmenite,
                _ if self.is_mariadb() => SourceDialect::Mariadb,
                _ if self.version.0 >= 9 => SourceDialect::Mysql9,
                _ => SourceDialect::Mysql,
            }),
        }
    }

    /// Returns the value of `sql_mode` for the session, with the modes in `extra`.
    pub(super) fn sql_mode(&self, extra: &[&'static str]) -> String {
        let mut modes: Vec<&str> = APPLIED_MODES
            .iter()
            .copied()
            .filter(|mode| self.has_mode(mode))
            .collect();
        modes.extend(self.truncates_fractions().then_some("TIME_TRUNCATE_FRACTIONAL"));
        modes.extend(extra);
        modes.join(",")
    }

    /// Creates an internal session with the source's settings, in which `text` is the current statement.
    pub(super) fn session(&self, engine: &Arc<NodeServices>, text: &str) -> Result<SessionContext> {
        if self.is_mariadb() && self.has_mode("ORACLE") {
            return Err(cannot_follow(
                "The statement ran with sql_mode = ORACLE, which changes the meaning of types",
            ));
        }
        time_zone(&self.time_zone).ok_or_else(|| Error::unknown_time_zone(&self.time_zone))?;
        let utf8mb4 = nearest_collation(&self.utf8mb4_collation)?;
        // The server's collation matters only to CREATE DATABASE, which `adapt` gives an explicit collation.
        let server = nearest_collation(&self.server_collation).unwrap_or(utf8mb4);
        let mut ctx = SessionContext::internal(engine);
        for (name, value) in [
            ("sql_mode", self.sql_mode(&[]).as_str()),
            ("time_zone", &self.time_zone),
            ("timestamp", &self.timestamp),
            ("collation_server", server.name()),
            (
                "collation_connection",
                self.connection_collation.unwrap_or(utf8mb4).name(),
            ),
            ("default_collation_for_utf8mb4", utf8mb4.name()),
            ("auto_increment_increment", &self.auto_increment.0.to_string()),
            ("auto_increment_offset", &self.auto_increment.1.to_string()),
            ("autocommit", "ON"),
            // A copy must read the rows in their stored order, because it may number them.
            ("tidb_enable_vectorized_expression", "OFF"),
            // The source has made these checks, and a foreign key's parent may not be followed.
            ("foreign_key_checks", "OFF"),
            ("sql_require_primary_key", "OFF"),
            ("sql_safe_updates", "OFF"),
            // The source logs a generated key as an ordinary column.
            ("sql_generate_invisible_primary_key", "OFF"),
        ] {
            ctx.vars.set_by_name(name, value);
        }
        ctx.database = Some(self.database.clone()).filter(|name| !name.is_empty());
        ctx.is_replicating = true;
        ctx.renew_statement(text.into());
        Ok(ctx)
    }

    /// Creates a session for a statement that defines a stored program. The program keeps the session's
    /// settings, so the session has all of the source's modes. Fails if this server lacks one of them.
    pub(super) fn program_session(&self, engine: &Arc<NodeServices>, text: &str) -> Result<SessionContext> {
        let mut modes = self.modes.clone();
        // MariaDB's ANSI does not include ONLY_FULL_GROUP_BY. The source also logs the parts of that mode.
        modes.retain(|mode| !(IMPLIED_MODES.contains(mode) || (*mode == "ANSI" && self.is_mariadb())));
        let sql_mode = SqlMode::parse(&modes.join(","))?;
        let mut ctx = self.session(engine, text)?;
        ctx.vars.set_by_name("sql_mode", &sql_mode.to_string());
        if let Some(client) = self.client_collation.and_then(Collation::by_id) {
            ctx.vars
                .set_by_name("character_set_client", client.charset().name);
        }
        Ok(ctx)
    }
}

/// Replaces the ids of the Chinese collations as `nearest_collation` replaces their names.
fn nearest_id(id: u16) -> u16 {
    match id {
        248 | 250 => 249,
        _ => id,
    }
}

/// Returns whether the collation may stand for one of the source's that sorts in a quite different order.
pub(super) fn is_substitute(collation: Collation) -> bool {
    // Earlier releases also replaced `gbk_chinese_ci`.
    matches!(collation.name(), "gbk_bin" | "gb18030_bin")
}

/// Returns the collation with this name, or the nearest one for a Chinese collation.
pub(super) fn nearest_collation(name: &str) -> Result<Collation> {
    let lower = name.to_ascii_lowercase();
    let nearest = match lower.as_str() {
        "gb18030_chinese_ci" | "gb18030_unicode_520_ci" => "gb18030_bin",
        _ => &lower,
    };
    Collation::by_name(nearest).ok_or_else(|| Error::unknown_collation(name))
}
