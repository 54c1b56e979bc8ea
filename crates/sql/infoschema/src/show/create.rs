//! Implements the SHOW CREATE statements, which generate the SQL that recreates an object in MySQL's format.

use std::fmt::Write;

use ilmenite_auth::quote::{authorization, quoted};
use ilmenite_catalog::{
    AutoRandom, CheckInfo, ColumnInfo, DefaultKind, SequenceInfo, TableInfo, ViewCheck, ViewInfo,
};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{PRE_SPLIT_REGIONS, SHOWN_TABLE_OPTIONS, TableName};
use ilmenite_parser::{split_time_zone, with_time_zone};
use ilmenite_plan::{Privilege, virtual_schema};
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_types::{Charset, Collation, Datum, FieldFlags, TypeCode, identifier};
use jiff::tz::TimeZone;

use super::columns;
use super::partition::partition_clause;
use crate::columns::{default_text, has_charset};
use crate::keys::{Key, checks, foreign_keys, keys};
use crate::objects::{TableLike, find_table};
use crate::tables::auto_increment;
use crate::types::type_text;

pub(super) async fn table(ctx: &SessionContext, name: &TableName) -> Result<RowSet> {
    let found = find_table(ctx, name)?;
    if let TableLike::Stored(_, info) = &found
        && !ctx.temp_tables.has(info.id)
        && !ctx.privileges.grants.sees_all_of(found.schema(), found.name())
    {
        let user = &ctx.privileges;
        return Err(Error::table_access_denied(
            "SHOW",
            &user.user,
            &user.host,
            found.name(),
        ));
    }
    let (info, next) = match &found {
        TableLike::View(schema, table) => return view(ctx, &schema.name.original, table),
        TableLike::Stored(_, info) => {
            if let Some(of) = info.sequence.as_deref() {
                // MySQL dump tools know nothing about sequences and save this text verbatim, so it must also
                // restore the sequence's position.
                let taken = ctx.engine.catalog.values_taken(of).await?;
                return Ok(sequence_row(
                    found.name(),
                    create_text(info, found.schema(), taken),
                ));
            }
            let shown = found.info(ctx)?;
            let hides_key = shown.generated_key().is_none() && info.generated_key().is_some();
            (shown, auto_increment(ctx, info).await?.filter(|_| !hides_key))
        }
        TableLike::Virtual(_) => (found.info(ctx)?, None),
    };
    let mut rows = RowSet::new(columns(&[
        ("Table", "varchar(64) not null"),
        ("Create Table", "longtext not null"),
    ]));
    let implied = |charset: &Charset| ctx.vars.collation_of(charset);
    let info = super::expression_zones::with_explicit_zones(ctx, &info);
    let mut text = table_text(&info, found.schema(), next, &ctx.vars.time_zone, &implied);
    if ctx.temp_tables.has(info.id) {
        text.insert_str("CREATE ".len(), "TEMPORARY ");
    }
    rows.rows.push(vec![Datum::text(found.name()), Datum::text(text)]);
    Ok(rows)
}

/// Executes SHOW CREATE VIEW, and SHOW CREATE TABLE for a view.
pub(super) fn view(ctx: &SessionContext, database: &str, table: &TableInfo) -> Result<RowSet> {
    ctx.check(Privilege::ShowView, database, &table.name.original)?;
    let table = ctx.with_portable_query(database, table)?;
    let Some(view) = &table.view else {
        return Err(Error::wrong_object(format!("{database}.{}", table.name), "VIEW"));
    };
    let mut rows = RowSet::new(columns(&[
        ("View", "varchar(64) not null"),
        ("Create View", "varchar(1024) not null"),
        ("character_set_client", "varchar(64) not null"),
        ("collation_connection", "varchar(64) not null"),
    ]));
    let text = create_view_text(&table.name.original, view);
    // A dump declares this character set for the text, which is in UTF-8.
    let is_converted = Charset::by_name(&table.charset).is_some_and(|charset| !charset.is_kept());
    let client_charset = if is_converted && !text.is_ascii() {
        "utf8mb4"
    } else {
        &table.charset
    };
    rows.rows.push(vec![
        Datum::text(&table.name.original),
        Datum::text(text),
        Datum::text(client_charset),
        Datum::text(&table.collate),
    ]);
    Ok(rows)
}

/// Returns whether the expression is a single NEXTVAL call.
fn is_next_value(text: &str) -> bool {
    let name = text
        .strip_prefix("nextval(")
        .and_then(|text| text.strip_suffix(')'));
    name.is_some_and(|name| !name.contains(['(', ')']))
}

pub(super) fn sequence(ctx: &SessionContext, name: &TableName) -> Result<RowSet> {
    let found = find_table(ctx, name)?;
    let stored = match &found {
        TableLike::Stored(_, info) => info.sequence.as_deref(),
        _ => None,
    };
    let Some(of) = stored else {
        let name = format!("{}.{}", found.schema(), found.name());
        return Err(Error::wrong_object(name, "SEQUENCE"));
    };
    Ok(sequence_row(found.name(), create_sequence_text(found.name(), of)))
}

fn sequence_row(name: &str, text: String) -> RowSet {
    let mut rows = RowSet::new(columns(&[
        ("Sequence", "varchar(64) not null"),
        ("Create Sequence", "longtext not null"),
    ]));
    rows.rows.push(vec![Datum::text(name), Datum::text(text)]);
    rows
}

pub(super) fn database(ctx: &SessionContext, name: &str, if_not_exists: bool) -> Result<RowSet> {
    let name = super::database_of(ctx, Some(name))?;
    let view = ctx.engine.catalog.view();
    let (charset, collate) = match view.schema(&name) {
        Some(schema) => (schema.charset.as_str(), schema.collate.as_str()),
        None if virtual_schema(&name).is_some() => ("utf8mb4", "utf8mb4_bin"),
        None => return Err(Error::unknown_database(name)),
    };
    let mut rows = RowSet::new(columns(&[
        ("Database", "varchar(64) not null"),
        ("Create Database", "varchar(1024) not null"),
    ]));
    let text = create_database_text(&name, charset, collate, if_not_exists);
    rows.rows.push(vec![Datum::text(&name), Datum::text(text)]);
    Ok(rows)
}

/// Returns the SQL that recreates a table, view or sequence of `schema` in a session whose time zone is UTC.
/// The sequence or AUTO_INCREMENT counter resumes after the `taken` values that are already used.
pub fn create_text(table: &TableInfo, schema: &str, taken: u64) -> String {
    let name = &table.name.original;
    match (&table.view, &table.sequence) {
        (Some(view), _) => create_view_text(name, view),
        (_, Some(of)) if taken == 0 && of.first == of.start => create_sequence_text(name, of),
        (_, Some(of)) => {
            let (create, name) = (create_sequence_text(name, of), identifier(name));
            let last = of.value(taken.clamp(1, of.count().max(1)));
            let restart = format!("{create};\nALTER SEQUENCE {name} RESTART WITH {last}");
            match taken {
                0 => restart,
                _ => format!("{restart};\nDO NEXTVAL({name})"),
            }
        }
        _ => {
            let counts = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT);
            let next = table
                .public_columns()
                .any(counts)
                .then(|| taken.saturating_add(1));
            create_table_text(table, schema, next, &TimeZone::UTC)
        }
    }
}

fn create_view_text(name: &str, view: &ViewInfo) -> String {
    let names = view.columns.iter().map(|name| identifier(&name.original));
    let mut text = format!(
        "CREATE ALGORITHM={} DEFINER={} SQL SECURITY {} VIEW {} ({}) AS {}",
        view.algorithm.as_str(),
        authorization(&view.definer.user, &view.definer.host),
        view.security.as_str(),
        identifier(name),
        names.collect::<Vec<_>>().join(","),
        view.select,
    );
    if view.check != ViewCheck::None {
        let _ = write!(text, " WITH {} CHECK OPTION", view.check.as_str());
    }
    text
}

pub(super) fn create_sequence_text(name: &str, of: &SequenceInfo) -> String {
    let cache = match of.cache {
        true => format!("cache {}", of.cache_size),
        false => "nocache".to_owned(),
    };
    let mut text = format!(
        "CREATE SEQUENCE {} start with {} minvalue {} maxvalue {} increment by {} {cache} {} ENGINE=InnoDB",
        identifier(name),
        of.start,
        of.min,
        of.max,
        of.increment,
        if of.cycle { "cycle" } else { "nocycle" },
    );
    if !of.comment.is_empty() {
        let _ = write!(text, " COMMENT={}", quoted(&of.comment));
    }
    text
}

pub fn create_database_text(name: &str, charset: &str, collate: &str, if_not_exists: bool) -> String {
    let condition = if if_not_exists {
        "/*!32312 IF NOT EXISTS*/ "
    } else {
        ""
    };
    format!(
        "CREATE DATABASE {condition}{} /*!40100 DEFAULT CHARACTER SET {charset} COLLATE {collate} */",
        identifier(name)
    )
}

/// Returns the CREATE TABLE statement with MySQL's exact wording and order, because tools parse it with
/// regular expressions. TiDB-specific syntax is wrapped in `/*T! … */` comments.
///
/// `schema` is the table's database, and `next` is the next AUTO_INCREMENT value.
pub fn create_table_text(table: &TableInfo, schema: &str, next: Option<u64>, zone: &TimeZone) -> String {
    table_text(table, schema, next, zone, &Charset::default_collation)
}

/// `implied` returns the collation that the reader of the statement gives to a character set.
fn table_text(
    table: &TableInfo,
    schema: &str,
    next: Option<u64>,
    zone: &TimeZone,
    implied: &dyn Fn(&Charset) -> Collation,
) -> String {
    let mut lines: Vec<String> = table
        .public_columns()
        .map(|column| numbered_column_line(column, Some(&table.collate), zone, table.auto_random))
        .collect();
    lines.extend(keys(table).iter().map(key_line));
    lines.extend(foreign_keys(table).map(|key| key.clause(schema)));
    let mut checks: Vec<&CheckInfo> = checks(table).collect();
    checks.sort_by_key(|check| &check.name.lower);
    lines.extend(checks.into_iter().map(check_line));
    let mut text = format!(
        "CREATE TABLE {} (\n  {}\n) ENGINE=InnoDB",
        identifier(&table.name.original),
        lines.join(",\n  ")
    );
    // Writing to a string cannot fail.
    if let Some(next) = next.filter(|next| *next > 1) {
        let _ = match table.auto_random.is_set() {
            true => write!(text, " /*T![auto_rand_base] AUTO_RANDOM_BASE={next} */"),
            false => write!(text, " AUTO_INCREMENT={next}"),
        };
    }
    let _ = write!(text, " DEFAULT CHARSET={}", table.charset);
    let collation = Collation::stored(&table.charset, &table.collate);
    let charset = collation.charset();
    // MySQL always prints the collation of utf8mb4, whose default differs between its versions.
    if !is_mysqls_default(collation) || charset.name == "utf8mb4" || implied(charset) != collation {
        let _ = write!(text, " COLLATE={}", table.collate);
    }
    if table.auto_id_cache > 0 {
        let size = table.auto_id_cache;
        let _ = write!(text, " /*T![auto_id_cache] AUTO_ID_CACHE={size} */");
    }
    if table.row_id_layout().is_some() {
        let _ = write!(text, " /*T! SHARD_ROW_ID_BITS={} */", table.shard_row_id_bits);
    }
    if let Some((name, bits)) = table.options.iter().find(|(name, _)| name == PRE_SPLIT_REGIONS)
        && (table.row_id_layout().is_some() || table.auto_random.is_set())
    {
        let _ = write!(text, " /*T! {name}={bits} */");
    }
    for (name, value) in shown_options(table) {
        let _ = match name {
            "COMPRESSION" => write!(text, " {name}={}", quoted(value)),
            "ROW_FORMAT" => write!(text, " {name}={}", value.to_uppercase()),
            _ => write!(text, " {name}={value}"),
        };
    }
    if !table.comment.is_empty() {
        let _ = write!(text, " COMMENT={}", quoted(&table.comment));
    }
    if let Some(expiry) = &table.expiry {
        let _ = write!(
            text,
            " /*T![ttl] TTL={} + INTERVAL {} {} */ /*T![ttl] TTL_ENABLE='{}' */ /*T![ttl] TTL_JOB_INTERVAL={} */",
            identifier(&expiry.column.original),
            expiry.lifetime.value_text(),
            expiry.lifetime.unit.as_str(),
            if expiry.is_enabled { "ON" } else { "OFF" },
            quoted(&expiry.job_interval)
        );
    }
    if let Some(partition) = &table.partition {
        text.push_str(&partition_clause(partition));
    }
    if table.ends_with_transaction {
        text.insert_str("CREATE ".len(), "GLOBAL TEMPORARY ");
        text.push_str(" ON COMMIT DELETE ROWS");
    }
    text
}

/// Returns the table options that are stored but have no effect, in MySQL's order.
fn shown_options(table: &TableInfo) -> impl Iterator<Item = (&'static str, &str)> {
    SHOWN_TABLE_OPTIONS.iter().filter_map(|name| {
        let given = table.options.iter().find(|(given, _)| given == name);
        given.map(|(_, value)| (*name, value.as_str()))
    })
}

/// Returns whether this is MySQL's default collation for its character set.
fn is_mysqls_default(collation: Collation) -> bool {
    collation.charset().mysqls_collation() == Some(collation)
}

/// Returns a column's definition. Its character set and collation are omitted if `table_collation` implies
/// them. A TIMESTAMP default is shown in `zone`.
pub fn column_line(column: &ColumnInfo, table_collation: Option<&str>, zone: &TimeZone) -> String {
    numbered_column_line(column, table_collation, zone, AutoRandom::default())
}

/// Works like `column_line`, but prints the table's AUTO_RANDOM attribute, if any, instead of AUTO_INCREMENT.
fn numbered_column_line(
    column: &ColumnInfo,
    table_collation: Option<&str>,
    zone: &TimeZone,
    random: AutoRandom,
) -> String {
    let ty = &*column.published_type();
    let mut line = format!("{} {}", identifier(&column.name.original), type_text(ty));
    if matches!(ty.tp, TypeCode::Enum | TypeCode::Set) || has_charset(ty) {
        let as_table = Some(ty.collation.name()) == table_collation;
        if !as_table {
            let _ = write!(line, " CHARACTER SET {}", ty.charset().name);
        }
        if !is_mysqls_default(ty.collation) || !as_table {
            let _ = write!(line, " COLLATE {}", ty.collation);
        }
    }
    if column.is_generated() {
        let kind = if column.generated.stored {
            "STORED"
        } else {
            "VIRTUAL"
        };
        let _ = write!(
            line,
            " GENERATED ALWAYS AS ({}) {kind}",
            column.generated.expression
        );
    }
    if ty.is_not_null() {
        line.push_str(" NOT NULL");
    } else if ty.tp == TypeCode::Timestamp {
        line.push_str(" NULL");
    }
    if let Some(srid) = ty.srid {
        let _ = write!(line, " /*!80003 SRID {srid} */");
    }
    let auto_increment = ty.flags.has(FieldFlags::AUTO_INCREMENT);
    let dropped = ty.flags.has(FieldFlags::NO_DEFAULT_VALUE);
    let is_now = column.default_kind() == DefaultKind::CurrentTimestamp;
    match default_text(column, zone) {
        Some(text) if is_now || (column.default_is_expr && is_next_value(&text)) => {
            let _ = write!(line, " DEFAULT {text}");
        }
        Some(text) if column.default_is_expr => {
            let _ = write!(line, " DEFAULT ({text})");
        }
        // Bit and hexadecimal literals are printed without quotes.
        Some(text) if ty.tp == TypeCode::Bit || is_hexadecimal(column, &text) => {
            let _ = write!(line, " DEFAULT {text}");
        }
        Some(text) => {
            let _ = write!(line, " DEFAULT {}", quoted(&text));
        }
        None if column.is_generated() => {}
        None if !ty.is_not_null()
            && (!ty.is_blob() || ty.subtype.is_some())
            && !dropped
            && !auto_increment =>
        {
            line.push_str(" DEFAULT NULL");
        }
        None => {}
    }
    if ty.flags.has(FieldFlags::ON_UPDATE_NOW) {
        line.push_str(" ON UPDATE CURRENT_TIMESTAMP");
        if ty.decimal > 0 {
            let _ = write!(line, "({})", ty.decimal);
        }
    }
    if auto_increment {
        let _ = match (random.shard_bits, random.range_bits) {
            (0, _) => write!(line, " AUTO_INCREMENT"),
            (bits, 64) => write!(line, " /*T![auto_rand] AUTO_RANDOM({bits}) */"),
            (bits, range) => write!(line, " /*T![auto_rand] AUTO_RANDOM({bits}, {range}) */"),
        };
    }
    if column.invisible {
        line.push_str(" /*!80023 INVISIBLE */");
    }
    if !column.comment.is_empty() {
        let _ = write!(line, " COMMENT {}", quoted(&column.comment));
    }
    line
}

/// Returns whether `text`, the formatted default of the column, is a hexadecimal literal for bytes that are
/// not valid UTF-8.
fn is_hexadecimal(column: &ColumnInfo, text: &str) -> bool {
    column.field_type.is_binary_string() && column.default.as_deref() != Some(text)
}

pub fn check_line(check: &CheckInfo) -> String {
    let enforced = if check.is_validated() {
        ""
    } else {
        " /*!80016 NOT ENFORCED */"
    };
    let name = identifier(&check.name.original);
    format!("CONSTRAINT {name} CHECK ({}){enforced}", check.condition)
}

pub fn key_line(key: &Key<'_>) -> String {
    let parts: Vec<String> = key
        .parts
        .iter()
        .map(|part| {
            let name = || identifier(&part.column.name.original);
            let what = match (part.expression(), part.prefix) {
                (Some(expression), _) => format!("({expression})"),
                (None, Some(n)) => format!("{}({n})", name()),
                (None, None) => name(),
            };
            what + if part.descending { " DESC" } else { "" }
        })
        .collect();
    let parts = parts.join(",");
    let mut line = match (key.primary, key.unique) {
        (true, _) => format!("PRIMARY KEY ({parts})"),
        (false, true) => format!("UNIQUE KEY {} ({parts})", identifier(key.name)),
        (false, false) if !key.kind.has_column_keys() => {
            format!("{} KEY {} ({parts})", key.kind.name(), identifier(key.name))
        }
        (false, false) => format!("KEY {} ({parts})", identifier(key.name)),
    };
    if let Some(vector) = key.kind.vector() {
        let _ = write!(line, " `DISTANCE`='{}'", vector.metric.name());
    }
    if key.using_btree {
        line.push_str(" USING BTREE");
    }
    if !key.comment.is_empty() {
        let _ = write!(line, " COMMENT {}", quoted(key.comment));
    }
    if !key.condition.is_empty() {
        // Clients strip TiDB's kind of comment, which would silently make this an index on all rows. Comments cannot
        // be nested.
        let (condition, zone) = split_time_zone(key.condition);
        line += &with_time_zone(&format!(" /*!999901 WHERE {condition} */"), zone);
    }
    if key.primary && !key.clustered {
        line.push_str(" /*T![clustered_index] NONCLUSTERED */");
    }
    if !key.visible {
        line.push_str(" /*!80000 INVISIBLE */");
    }
    if let Some(ilmenite_catalog::FulltextParser::Ngram { .. }) =
        key.kind.fulltext().map(|settings| settings.parser)
    {
        line.push_str(" /*!50100 WITH PARSER `ngram` */ ");
    }
    if key.global {
        line.push_str(" /*T![global_index] GLOBAL */");
    }
    line
}
