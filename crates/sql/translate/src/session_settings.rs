//! The session settings on which the translation of a DDL statement depends. A job stores them, so that it can
//! translate its statement again when it starts.

use ilmenite_catalog::SchemaView;
use ilmenite_error::{Error, Result};
use ilmenite_expr::SqlMode;
use ilmenite_parser::{Ddl, LexMode, Statement, parse_single};
use ilmenite_session::SessionContext;
use ilmenite_session::temporary_tables::TemporaryTables;
use ilmenite_types::{Charset, Collation, DateFlags, is_utc, portable_zone_name, time_zone};
use ilmenite_vars::Scope;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::TranslateContext;

#[derive(Serialize, Deserialize)]
pub struct SessionSettings {
    database: Option<String>,
    sql_mode: u64,
    /// The client's character set, if its statements have been converted to UTF-8.
    client_charset: Option<String>,
    server_collation: String,
    utf8mb4_collation: String,
    connection_collation: String,
    /// The statement's start time, in microseconds since the Unix epoch.
    now_micros: i64,
    clustered_index: String,
    require_primary_key: bool,
    generate_primary_key: bool,
    #[serde(default)]
    expression_zone: Option<String>,
    #[serde(default)]
    is_replicating: bool,
}

/// Returns the zone of new table expressions, or `None` if both the session and the server use UTC.
fn expression_zone(ctx: &SessionContext) -> Result<Option<String>> {
    let name = ctx.variable("time_zone", Scope::Global)?;
    let server = time_zone(&name).ok_or_else(|| Error::unknown_time_zone(&name))?;
    // A dump switches to UTC only to load its TIMESTAMP values. The application uses the server's zone.
    let zone = match ctx.vars.sql_mode.loads_dump() && !ctx.is_replicating && !ctx.is_migrating {
        true => &server,
        false => &ctx.vars.time_zone,
    };
    Ok((!is_utc(zone) || !is_utc(&server)).then(|| portable_zone_name(zone)))
}

/// Returns which zero and invalid dates `sql_mode` allows in column defaults.
fn date_flags(mode: SqlMode) -> DateFlags {
    DateFlags {
        zero_date: !(mode.is_strict() && mode.has(SqlMode::NO_ZERO_DATE)),
        zero_in_date: !(mode.is_strict() && mode.has(SqlMode::NO_ZERO_IN_DATE)),
        invalid_dates: mode.has(SqlMode::ALLOW_INVALID_DATES),
    }
}

impl SessionSettings {
    pub fn new(ctx: &SessionContext) -> Result<Self> {
        // On the source, a cast in an index had its character set's default collation.
        let connection_collation = match ctx.is_replicating {
            true => ctx.vars.utf8mb4_collation,
            false => ctx.vars.collation_connection,
        };
        Ok(SessionSettings {
            database: ctx.database.clone(),
            sql_mode: ctx.vars.sql_mode.0,
            client_charset: ctx.lex_mode().charset.map(|charset| charset.name.to_owned()),
            server_collation: ctx.variable("collation_server", Scope::Session)?.to_string(),
            utf8mb4_collation: ctx.vars.utf8mb4_collation.name().to_owned(),
            connection_collation: connection_collation.name().to_owned(),
            now_micros: ctx.now().as_microsecond(),
            clustered_index: ctx
                .variable("tidb_enable_clustered_index", Scope::Session)?
                .to_string(),
            require_primary_key: ctx.vars.sql_require_primary_key,
            generate_primary_key: &*ctx.variable("sql_generate_invisible_primary_key", Scope::Any)? == "ON",
            expression_zone: expression_zone(ctx)?,
            is_replicating: ctx.is_replicating,
        })
    }

    pub fn context<'a>(
        &'a self,
        view: &'a SchemaView,
        temp_tables: &'a TemporaryTables,
        time_zone: &'a TimeZone,
    ) -> Result<TranslateContext<'a>> {
        let collation = |name: &str| Collation::by_name(name).ok_or_else(|| Error::unknown_collation(name));
        let mode = SqlMode(self.sql_mode);
        Ok(TranslateContext {
            database: self.database.as_deref(),
            view,
            temp_tables,
            server_collation: collation(&self.server_collation)?,
            utf8mb4_collation: collation(&self.utf8mb4_collation)?,
            connection_collation: collation(&self.connection_collation)?,
            dates: date_flags(mode),
            now: jiff::Timestamp::from_microsecond(self.now_micros).map_err(|e| Error::bug(e.to_string()))?,
            time_zone,
            expression_zone: self.expression_zone.as_deref(),
            is_replicating: self.is_replicating,
            clustered_index: &self.clustered_index,
            require_primary_key: self.require_primary_key,
            generate_primary_key: self.generate_primary_key,
            engine_substitution: !mode.has(SqlMode::NO_ENGINE_SUBSTITUTION),
            is_strict: mode.is_strict(),
            numbers_zeros: !mode.has(SqlMode::NO_AUTO_VALUE_ON_ZERO),
        })
    }

    /// Parses the text of a DDL statement as the session did.
    pub fn parse(&self, text: &str) -> Result<Ddl> {
        let mode = LexMode {
            charset: self.client_charset.as_deref().and_then(Charset::by_name),
            ..LexMode::of_sql_mode(self.sql_mode)
        };
        // A statement's text ends with its last token, which may be inside an executable comment.
        let parsed = parse_single(text.as_bytes(), mode)
            .or_else(|_| parse_single(format!("{text} */").as_bytes(), mode))?;
        match parsed.statement {
            Statement::Ddl(ddl) => Ok(*ddl),
            _ => Err(Error::bug("the text of a DDL job is not a DDL statement")),
        }
    }
}
