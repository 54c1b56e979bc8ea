//! Reads the properties of views, routines, triggers and events.
//!
//! An event's status is not a property, because only one of the servers may run it.

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, source_tokens};
use ilmenite_source::{logged_view_query, utc_offset};
use ilmenite_types::Collation;

use super::equivalence::lex_mode;
use super::properties::{Notation, Properties};
use super::tokens::{Tokens, after, group, has, in_utf8mb3, normal, normal_type, original, split, until};
use crate::collations::current_name;
use crate::job::{ObjectName, is_about_object, refused};
use crate::object::{EVENT, MigrationObject, TRIGGER};
use crate::source_server::Flavor;
use crate::sql_text::literal;
use crate::verify::sides::{Side, Sides, text};

/// The names in `sql_mode` that only stand for other modes, or that have no effect in a program. MariaDB adds
/// TIME_ROUND_FRACTIONAL to the programs in a MySQL log, because MySQL rounds by default.
const NEUTRAL_MODES: [&str; 4] = [
    "ANSI",
    "TRADITIONAL",
    "NO_AUTO_CREATE_USER",
    "TIME_ROUND_FRACTIONAL",
];

/// Columns of `information_schema`, each with the name of its property.
type Attributes = &'static [(&'static str, &'static str)];
const ROUTINE_ATTRIBUTES: Attributes = &[
    ("SECURITY_TYPE", "SQL SECURITY"),
    ("IS_DETERMINISTIC", "DETERMINISTIC"),
    // MySQL's replicas accept a function only with certain characteristics, so the log may change this one.
    (
        "IF(ROUTINE_TYPE = 'FUNCTION', '', SQL_DATA_ACCESS)",
        "the data access",
    ),
    ("ROUTINE_COMMENT", "the comment"),
    ("COLLATION_NAME", "the collation of the result"),
];
const TRIGGER_ATTRIBUTES: Attributes = &[
    ("LOWER(EVENT_OBJECT_TABLE)", "the table"),
    ("ACTION_TIMING", "the timing"),
    ("EVENT_MANIPULATION", "the event"),
    ("ACTION_ORDER", "the position in the firing order"),
];
const EVENT_ATTRIBUTES: Attributes = &[("EVENT_COMMENT", "the comment")];
const COMMON_ATTRIBUTES: Attributes = &[
    ("DEFINER", "the definer"),
    ("COLLATION_CONNECTION", "collation_connection"),
    ("DATABASE_COLLATION", "the database collation"),
];

/// Returns the first four columns of SHOW CREATE.
async fn show_create(
    sides: &mut Sides<'_>,
    side: Side,
    kind: &str,
    object: &ObjectName,
) -> Result<[String; 4]> {
    let row = sides
        .rows(side, &format!("SHOW CREATE {kind} {}", object.quoted()))
        .await?
        .pop()
        .unwrap_or_default();
    let cells = row
        .first_chunk::<4>()
        .filter(|cells| cells.iter().all(Option::is_some));
    let cells = cells.ok_or_else(|| refused("the account may not read the definition"))?;
    Ok(cells.each_ref().map(text))
}

pub(super) async fn describe_view(
    sides: &mut Sides<'_>,
    side: Side,
    view: &ObjectName,
) -> Result<Properties> {
    let [_, mut sql, _, collation] = show_create(sides, side, "VIEW", view).await?;
    let catalog = sides.job.services.catalog.view();
    let info = catalog
        .table(&view.database, &view.name)
        .filter(|_| side == Side::Local);
    let info = info.and_then(|info| info.view.as_deref());
    let sql_mode = info.map_or(0, |info| info.sql_mode);
    // The source's table names may be case-sensitive.
    if let Some(info) = info
        && sides.job.source.flavor != Flavor::Ilmenite
    {
        sql = sql.replacen(&info.select, &logged_view_query(info, &catalog), 1);
    }
    let tokens = source_tokens(sql.as_bytes(), lex_mode(sql_mode));
    let (header, mut query) = split(&tokens, "AS");
    let mut properties = Properties::default();
    if let [select @ .., with, level, check, _] = query
        && with.is("WITH")
        && check.is("CHECK")
    {
        properties.add("the CHECK OPTION", level.text.to_uppercase());
        query = select;
    }
    properties.add("the query", original(&sql, query)).notation =
        Notation::Query(sql_mode, Collation::by_name(&collation));
    properties.add(
        "the definer",
        original(&sql, until(after(after(header, "DEFINER"), "="), &["SQL"])).replace('`', ""),
    );
    properties.add(
        "SQL SECURITY",
        original(&sql, until(after(header, "SECURITY"), &["VIEW"])),
    );
    // A server replaces MERGE with UNDEFINED where it cannot merge the query.
    properties.add(
        "the algorithm",
        if has(header, "TEMPTABLE") { "TEMPTABLE" } else { "" },
    );
    properties.add("collation_connection", current_name(&collation));
    match sides
        .rows(side, &format!("SHOW COLUMNS FROM {}", view.quoted()))
        .await
    {
        Ok(columns) => {
            let names: Vec<String> = columns
                .iter()
                .map(|column| in_utf8mb3(&text(&column[0])))
                .collect();
            properties
                .add("the list of columns", format!("({})", names.join(", ")))
                .is_optional = true;
        }
        // A view whose table or definer is missing has no columns to show.
        Err(error) if is_about_object(&error) => {}
        Err(error) => return Err(error),
    }
    Ok(properties)
}

pub(super) async fn describe_program(
    sides: &mut Sides<'_>,
    side: Side,
    program: &MigrationObject,
) -> Result<Properties> {
    let (kind, mut properties) = (program.kind.as_str(), Properties::default());
    let [_, sql_mode, third, fourth] = show_create(sides, side, kind, &program.name).await?;
    let mut modes: Vec<&str> = sql_mode
        .split(',')
        .filter(|mode| !NEUTRAL_MODES.contains(mode))
        .collect();
    modes.sort_unstable();
    properties.add("sql_mode", literal(&modes.join(",")));
    let mode = LexMode {
        ansi_quotes: modes.contains(&"ANSI_QUOTES"),
        no_backslash_escapes: modes.contains(&"NO_BACKSLASH_ESCAPES"),
        ..LexMode::default()
    };
    let sql = if kind == EVENT { &fourth } else { &third };
    let tokens = source_tokens(sql.as_bytes(), mode);
    let (catalog, attributes, body) = match kind {
        EVENT => {
            properties.add(
                "the schedule",
                normal(until(after(&tokens, "SCHEDULE"), &["PRESERVE"])) + " preserve",
            );
            // The copy replaces SYSTEM with the zone of the source's machine.
            let zone = third.trim_start_matches("SYSTEM");
            properties
                .add("the time zone", utc_offset(zone).as_deref().unwrap_or(zone))
                .is_optional = true;
            ("EVENT", EVENT_ATTRIBUTES, after(after(&tokens, "SCHEDULE"), "DO"))
        }
        TRIGGER => match after(after(&tokens, "EACH"), "ROW") {
            [order, _, body @ ..] if order.is("FOLLOWS") || order.is("PRECEDES") => {
                ("TRIGGER", TRIGGER_ATTRIBUTES, body)
            }
            body => ("TRIGGER", TRIGGER_ATTRIBUTES, body),
        },
        _ => (
            "ROUTINE",
            ROUTINE_ATTRIBUTES,
            describe_signature(sql, &tokens, &mut properties),
        ),
    };
    properties.add("the body", normal(body).trim_end_matches([' ', ';']));
    let (columns, names): (Vec<&str>, Vec<&str>) =
        attributes.iter().chain(COMMON_ATTRIBUTES).copied().unzip();
    let mut select = format!(
        "SELECT {} FROM information_schema.{catalog}S WHERE {catalog}_SCHEMA = {} AND {catalog}_NAME = {}",
        columns.join(", "),
        literal(&program.name.database),
        literal(&program.name.name)
    );
    if program.is_routine() {
        select += &format!(" AND ROUTINE_TYPE = '{}'", kind.to_uppercase());
    }
    let row = sides.rows(side, &select).await?.pop().unwrap_or_default();
    for (name, value) in names.into_iter().zip(&row) {
        properties.add(name, current_name(&in_utf8mb3(&text(value))));
    }
    Ok(properties)
}

/// Adds a routine's parameters and result type, and returns its body. SHOW CREATE indents each characteristic, and
/// starts the body at the beginning of a line.
fn describe_signature<'a>(sql: &str, tokens: Tokens<'a>, properties: &mut Properties) -> Tokens<'a> {
    let (parameters, rest) = group(tokens);
    let start = split(tokens, ")").0.len();
    let start = tokens.get(start).map_or(0, |closing| closing.range.end);
    let mut line_ends = sql[start..]
        .match_indices('\n')
        .map(|(at, _)| start + at + 1)
        .peekable();
    let before = |end: Option<usize>| rest.partition_point(|token| token.range.start < end.unwrap_or(start));
    let result = after(&rest[..before(line_ends.peek().copied())], "RETURNS");
    properties.add("the list of parameters", format!("({})", normal(parameters)));
    properties.add(
        "the result type",
        normal_type(until(result, &["CHARSET", "COLLATE"])),
    );
    &rest[before(line_ends.find(|end| !sql[*end..].starts_with("    ")))..]
}
