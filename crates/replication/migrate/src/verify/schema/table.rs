//! Reads the properties of a table: its columns, indexes, constraints and partitions.
//!
//! Storage options and the AUTO_INCREMENT counter are not properties.

use ilmenite_error::Result;
use ilmenite_parser::{SourceToken, SourceTokenKind};

use super::properties::{Notation, Properties};
use super::tokens::{
    Tokens, after, group, has, in_utf8mb3, list, normal, normal_type, original, split, tokenize, until,
    without_parentheses,
};
use crate::collations::current_name;
use crate::job::{ObjectName, refused};
use crate::source_server::{Flavor, SourceServer};
use crate::sql_text::{hex_literal, literal};
use crate::table_text;
use crate::verify::sides::{Side, Sides, text};

/// The words that end a column's type, or one of its attributes.
const ATTRIBUTES: [&str; 16] = [
    "CHARACTER",
    "COLLATE",
    "GENERATED",
    "NOT",
    "NULL",
    "SRID",
    "DEFAULT",
    "ON",
    "AUTO_INCREMENT",
    "INVISIBLE",
    "COMMENT",
    "CHECK",
    "STORAGE",
    "COLUMN_FORMAT",
    "ENGINE_ATTRIBUTE",
    "SECONDARY_ENGINE_ATTRIBUTE",
];

pub(super) async fn describe(sides: &mut Sides<'_>, side: Side, table: &ObjectName) -> Result<Properties> {
    let (job, mut properties) = (sides.job, Properties::default());
    let columns = sides
        .rows(side, &format!("SHOW FULL COLUMNS FROM {}", table.quoted()))
        .await?;
    let names: Vec<String> = columns.iter().map(|column| text(&column[0])).collect();
    properties.add("the list of columns", format!("({})", names.join(", ")));
    for (name, column) in names.iter().zip(&columns) {
        let collation = Some(current_name(&text(&column[2]))).filter(|name| name != "binary");
        properties
            .add(
                format!("the collation of column {name}"),
                collation.unwrap_or_default(),
            )
            .is_optional = true;
        let nullability = if text(&column[3]) == "YES" {
            "nullable"
        } else {
            "NOT NULL"
        };
        properties
            .add(format!("the column {name}"), nullability)
            .is_optional = true;
    }
    // TiDB prints the rest in its own notation, and cannot rewrite expressions for a comparison.
    if job.source.flavor == Flavor::TiDb {
        return Ok(properties);
    }
    let sql = match side {
        Side::Source => table_text::read(sides.source, table).await?,
        Side::Local => sides
            .local
            .query(&format!("SHOW CREATE TABLE {}", table.quoted()))
            .await?
            .text(0, "Create Table"),
    };
    let tokens = tokenize(&sql);
    let (elements, options) = group(&tokens);
    if options.is_empty() {
        return Err(refused("the result of SHOW CREATE TABLE is incomplete"));
    }
    let view = job.services.catalog.view();
    let info = view
        .table(&table.database, &table.name)
        .filter(|_| side == Side::Local);
    let mut reader = ElementReader {
        sql: &sql,
        server: &job.source,
        properties: &mut properties,
        geometries: Vec::new(),
    };
    for element in list(elements) {
        match element {
            [column, rest @ ..] if column.kind == SourceTokenKind::QuotedIdentifier => {
                reader.column(&column.text, rest)
            }
            [_, name, kind, rest @ ..] if kind.is("CHECK") => reader.check(&name.text, rest),
            [_, name, kind, _, rest @ ..] if kind.is("FOREIGN") => reader.foreign_key(&name.text, rest),
            _ => reader.index(element, |name| {
                info.and_then(|info| info.index(name))
                    .is_some_and(|index| index.local)
            }),
        }
    }
    properties.add("the comment", comment(options));
    let of_table = format!(
        "WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        literal(&table.database),
        literal(&table.name)
    );
    for row in sides
        .rows(
            side,
            &format!("SELECT TABLE_COLLATION FROM information_schema.TABLES {of_table}"),
        )
        .await?
    {
        properties.add("the default collation", current_name(&text(&row[0])));
    }
    if has(options, "PARTITION") {
        let text = original(&sql, group(after(options, "PARTITION")).0);
        properties.add("the partitioning expression", text).notation = Notation::Expression;
        describe_partitions(sides, side, &of_table, &mut properties).await?;
    }
    Ok(properties)
}

async fn describe_partitions(
    sides: &mut Sides<'_>,
    side: Side,
    of_table: &str,
    properties: &mut Properties,
) -> Result<()> {
    let sql = format!(
        "SELECT PARTITION_NAME, PARTITION_METHOD, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS {of_table} \
         ORDER BY PARTITION_ORDINAL_POSITION"
    );
    for row in sides.rows(side, &sql).await? {
        // A table that was copied before cluster version 8 lacks LINEAR.
        let method = text(&row[1]).replace("LINEAR ", "");
        let mut values: Vec<String> = list(&tokenize(&text(&row[2])))
            .into_iter()
            .map(|value| constant(value).unwrap_or_else(|| normal(value)))
            .collect();
        if method.starts_with("LIST") {
            values.sort();
        }
        properties.add(
            format!("the partition {}", text(&row[0])),
            format!("{method} ({})", values.join(", ")),
        );
    }
    Ok(())
}

fn comment(tokens: Tokens<'_>) -> String {
    let comment = after(tokens, "COMMENT")
        .iter()
        .find(|token| token.kind == SourceTokenKind::String);
    comment.map_or(String::new(), |comment| literal(&in_utf8mb3(&comment.text)))
}

/// Returns a string, a number or a hexadecimal literal in one notation, because servers choose different ones.
fn constant(tokens: Tokens<'_>) -> Option<String> {
    let printed = normal(tokens);
    let printed = printed.trim_start_matches("_binary ");
    if let Some(digits) = printed
        .strip_prefix("0x")
        .or_else(|| printed.strip_prefix("x'")?.strip_suffix('\''))
    {
        let bytes = (0..digits.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
        let bytes: Vec<u8> = bytes.collect::<Option<_>>()?;
        return Some(str::from_utf8(&bytes).map_or_else(|_| hex_literal(&bytes), literal));
    }
    let (last, number) = (tokens.last()?, printed.replace("- ", "-"));
    match last.kind {
        SourceTokenKind::String if printed == literal(&last.text) => Some(printed.to_owned()),
        SourceTokenKind::Other if number.parse::<f64>().is_ok() => Some(literal(&number)),
        _ => None,
    }
}

/// A reader of the elements in a CREATE TABLE statement.
struct ElementReader<'a> {
    sql: &'a str,
    /// The source. The clauses that its version parses and ignores are left out on both sides.
    server: &'a SourceServer,
    properties: &'a mut Properties,
    /// The names of the geometry columns that have been read.
    geometries: Vec<String>,
}

impl ElementReader<'_> {
    fn column(&mut self, name: &str, tokens: Tokens<'_>) {
        let of = |property: &str| format!("the {property} of column {name}");
        let attribute = |word: &str| until(after(tokens, word), &ATTRIBUTES);
        let flags = ["VIRTUAL", "STORED", "AUTO_INCREMENT", "INVISIBLE"].into_iter();
        let flags: Vec<&str> = flags.filter(|flag| has(tokens, flag)).collect();
        let spatial_words = ["geom", "point", "linestring", "polygon"];
        if tokens
            .first()
            .is_some_and(|kind| spatial_words.iter().any(|word| kind.text.contains(word)))
        {
            self.geometries.push(name.to_owned());
        }
        let properties = &mut *self.properties;
        // The list of columns already reports a missing one.
        properties
            .add(of("type"), normal_type(until(tokens, &ATTRIBUTES)))
            .is_optional = true;
        properties.add(of("attribute"), flags.join(" "));
        properties.add(of("SRID"), normal(attribute("SRID")));
        properties.add(of("comment"), comment(tokens));
        properties.add(
            of("ON UPDATE clause"),
            normal(attribute("UPDATE")).replace("()", ""),
        );
        properties
            .add(
                of("expression"),
                expression(self.sql, group(after(tokens, "AS")).0),
            )
            .notation = Notation::Expression;
        let default = without_parentheses(attribute("DEFAULT"));
        match constant(default) {
            Some(mut value) => {
                // MySQL shows only six digits of a FLOAT.
                match value.trim_matches('\'').parse::<f64>() {
                    Ok(number) if has(tokens, "float") && !has(tokens, "(") => {
                        value = format!("{:.5e}", number as f32)
                    }
                    Ok(number) if has(tokens, "float") => value = (number as f32).to_string(),
                    Ok(number) if has(tokens, "double") => value = number.to_string(),
                    _ => {}
                }
                properties.add(of("default"), value);
            }
            None => {
                properties
                    .add(of("default"), original(self.sql, default))
                    .notation = Notation::Expression
            }
        }
        self.check(name, after(tokens, "CHECK"));
    }

    fn check(&mut self, name: &str, tokens: Tokens<'_>) {
        let (condition, rest) = group(tokens);
        let kind = if has(rest, "NOT") {
            "unenforced CHECK constraint"
        } else {
            "CHECK constraint"
        };
        let check = self
            .properties
            .add(format!("the {kind} {name}"), expression(self.sql, condition));
        (check.notation, check.constraint) = (Notation::Expression, Some(kind));
        check.is_optional = match self.server.flavor {
            Flavor::MySql => self.server.version < (8, 0, 16),
            // MariaDB adds this constraint to a JSON column, but does not log it.
            Flavor::MariaDb => normal(condition) == format!("json_valid({})", name.to_lowercase()),
            _ => false,
        };
    }

    fn foreign_key(&mut self, name: &str, tokens: Tokens<'_>) {
        let mut value = normal(tokens);
        for event in ["delete", "update"] {
            for default in ["restrict", "no action"] {
                value = value.replace(&format!(" on {event} {default}"), "");
            }
        }
        self.properties
            .add(format!("the foreign key {name}"), value)
            .constraint = Some("foreign key");
    }

    /// Reads an index. The source does not have one that `is_local`.
    fn index(&mut self, tokens: Tokens<'_>, is_local: impl Fn(&str) -> bool) {
        let (kind, rest) = split(tokens, "KEY");
        let name = rest
            .first()
            .filter(|name| name.is_name())
            .map_or("PRIMARY", |name| &name.text);
        let (parts, options) = group(rest);
        let is_mariadb = self.server.flavor == Flavor::MariaDb;
        // MariaDB's ordinary key on a geometry column is not migrated.
        let is_geometry = |part: &SourceToken| self.geometries.contains(&part.text);
        let is_optional = is_local(name) || (is_mariadb && kind.is_empty() && parts.iter().any(is_geometry));
        // MariaDB's unique hash key has prefixes only here, so they are a property of their own.
        let has_own_prefixes = is_mariadb && has(kind, "UNIQUE");
        if has_own_prefixes && !has(options, "HASH") {
            let prefixes = Vec::from_iter(list(parts).into_iter().map(|part| normal(until(part, &["DESC"]))));
            let property = self.properties.add(
                format!("the prefixed columns of the index {name}"),
                prefixes.join(", "),
            );
            property.is_optional = true;
        }
        let has_directions = self.server.version >= if is_mariadb { (10, 8, 0) } else { (8, 0, 0) };
        let mut printed = Vec::new();
        for (number, part) in (1..).zip(list(parts)) {
            let direction = if has_directions && has(part, "DESC") {
                " desc"
            } else {
                ""
            };
            if part.first().is_some_and(|first| first.is("(")) {
                let property = self.properties.add(
                    format!("part {number} of the index {name}"),
                    expression(self.sql, group(part).0),
                );
                (property.notation, property.is_optional) = (Notation::Expression, true);
                printed.push(format!("(...){direction}"));
            } else if has_own_prefixes {
                printed.push(normal(&part[..part.len().min(1)]) + direction);
            } else {
                printed.push(normal(until(part, &["DESC"])) + direction);
            }
        }
        let mut value = format!("{} key ({})", normal(kind), printed.join(", "));
        if let Some(parser) = after(options, "PARSER").first() {
            value += &format!(" with parser {}", parser.text);
        }
        if has(options, "INVISIBLE") || has(options, "IGNORED") {
            value += " invisible";
        }
        // The binary log turns a partial index into a complete one that is not unique.
        if has(options, "WHERE") && self.server.flavor != Flavor::Ilmenite {
            value = value.trim_start_matches("unique").to_owned();
        }
        self.properties
            .add(format!("the index {name}"), value.trim_start())
            .is_optional = is_optional;
    }
}

/// Returns the text of an expression without its time zone, which only this server records. A different zone shows in
/// the rows.
fn expression<'a>(sql: &'a str, tokens: Tokens<'_>) -> &'a str {
    match tokens {
        [rest @ .., using, time, zone, _] if using.is("USING") && time.is("TIME") && zone.is("ZONE") => {
            original(sql, rest)
        }
        _ => original(sql, tokens),
    }
}
