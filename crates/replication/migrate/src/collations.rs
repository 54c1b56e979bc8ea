//! Preserves the source's collations. SHOW CREATE omits a collation that is the default of its character set,
//! but Ilmenite's defaults differ from MySQL's.

use std::collections::HashMap;

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, source_tokens};
use ilmenite_replica::mariadb_literal_collation;
use ilmenite_types::Collation;
use mysql_async::{Conn, Row};

use crate::context::LocalSession;
use crate::source_server::{cell, query, value};
use crate::sql_text::{literal, name};

/// The source's default collation of each character set, where the target supports that collation.
pub(crate) struct DefaultCollations(HashMap<String, String>);

/// Returns the name by which MySQL 8 knows a collation of `utf8`.
pub(crate) fn current_name(collation: &str) -> String {
    match collation.strip_prefix("utf8_") {
        Some(rest) => format!("utf8mb3_{rest}"),
        None => collation.to_owned(),
    }
}

impl DefaultCollations {
    /// Reads the source's defaults, and applies them to the session `target`.
    pub(crate) async fn adopt(source: &mut Conn, target: &mut dyn LocalSession) -> Result<DefaultCollations> {
        let shown = target.query("SHOW COLLATION").await?;
        let supported: Vec<String> = (0..shown.rows.len())
            .map(|row| shown.text(row, "Collation"))
            .collect();
        let charsets = query(source, "SHOW CHARACTER SET").await?;
        let default = |row: &Row| {
            (
                cell(row, "Charset"),
                current_name(&cell(row, "Default collation")),
            )
        };
        let defaults = charsets.iter().map(default);
        let defaults =
            defaults.filter(|(charset, collation)| charset != "binary" && supported.contains(collation));
        let defaults = DefaultCollations(defaults.collect());
        defaults.apply(target).await?;
        Ok(defaults)
    }

    /// Makes the strings in the session's new definitions compare as they do on the source.
    pub(crate) async fn apply(&self, session: &mut dyn LocalSession) -> Result<()> {
        let collation = self.of("utf8mb4").unwrap_or("utf8mb4_general_ci");
        session
            .context()
            .vars
            .set_by_name("default_collation_for_utf8mb4", collation);
        session
            .query(&format!("SET NAMES utf8mb4 COLLATE {collation}"))
            .await
            .map(drop)
    }

    pub(crate) fn of(&self, charset: &str) -> Option<&str> {
        self.0.get(charset).map(String::as_str)
    }

    /// Adds a COLLATE clause to each character set clause of `definition` that lacks one.
    pub(crate) fn spell_out(&self, definition: &str) -> String {
        let (mut explicit, mut rest, mut quote) = (String::new(), definition, None);
        while let Some(letter) = rest.chars().next() {
            let clause = [" CHARSET=", " CHARACTER SET "]
                .iter()
                .find_map(|words| rest.strip_prefix(words));
            let mut length = letter.len_utf8();
            let mut collation = None;
            match (quote, letter, clause) {
                (None, _, Some(clause)) => {
                    let after = clause.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric());
                    length = rest.len() - after.len();
                    let default = self.0.get(&clause[..clause.len() - after.len()]);
                    collation = default.filter(|_| !after.starts_with(" COLLATE"));
                }
                (None, '\'' | '"' | '`', _) => quote = Some(letter),
                (Some('\''), '\\', _) => length += rest[1..].chars().next().map_or(0, char::len_utf8),
                (Some(open), ..) if open == letter => quote = None,
                _ => {}
            }
            explicit += &rest[..length];
            explicit.extend(collation.map(|collation| format!(" COLLATE {collation}")));
            rest = &rest[length..];
        }
        explicit
    }
}

/// Returns the collation that a MariaDB table's expressions need, if it depends on the table. The definition's
/// collations must be spelled out.
pub(crate) fn of_mariadb_literals(definition: &str) -> Option<Collation> {
    let tokens = source_tokens(definition.as_bytes(), LexMode::default());
    let clause = tokens.iter().rposition(|token| token.is("COLLATE"))?;
    let default = tokens[clause + 1..].iter().find(|token| !token.is("="))?;
    mariadb_literal_collation(&tokens, &default.text)
}

/// Returns the query for a database's default collation.
pub(crate) fn select_for_database(database: &str) -> String {
    format!(
        "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
        literal(database)
    )
}

pub(crate) async fn of_database(source: &mut Conn, database: &str) -> Result<String> {
    Ok(current_name(
        &value(source, &select_for_database(database)).await?,
    ))
}

/// Sets a database's default collation on this server, and returns the former one.
pub(crate) async fn set_for_database(
    session: &mut dyn LocalSession,
    database: &str,
    collation: &str,
) -> Result<String> {
    let former = session
        .query(&select_for_database(database))
        .await?
        .text(0, "DEFAULT_COLLATION_NAME");
    if current_name(&former) != collation {
        session
            .query(&format!(
                "ALTER DATABASE {} COLLATE {}",
                name(database),
                literal(collation)
            ))
            .await?;
    }
    Ok(former)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_strings_in_expressions_take_a_mariadb_tables_collation() {
        let of =
            |column: &str| of_mariadb_literals(&format!("CREATE TABLE t (c {column}) COLLATE=latin1_bin"));
        assert_eq!(of("int AS (if(n,'a','b') = 'A')"), Some(Collation::UTF8MB4_BIN));
        assert_eq!(of("int AS (_utf8mb4'a' = _utf8mb4'A') COMMENT 'x'"), None);
    }

    #[test]
    fn omitted_collations_are_added_outside_of_quotes() {
        let defaults = [("latin1", "latin1_swedish_ci"), ("utf8", "utf8mb3_general_ci")];
        let defaults = DefaultCollations(defaults.map(|(a, b)| (a.to_owned(), b.to_owned())).into());
        let definition = |column: &str, table: &str| {
            format!(
                "CREATE TABLE `a CHARSET=latin1` (`é` text CHARACTER SET utf8{column} COMMENT 'it\\'s CHARSET=latin1', \
                 b text CHARACTER SET latin1 COLLATE latin1_bin, c text CHARACTER SET gbk) DEFAULT CHARSET=latin1{table}"
            )
        };
        let expected = definition(" COLLATE utf8mb3_general_ci", " COLLATE latin1_swedish_ci");
        assert_eq!(defaults.spell_out(&definition("", "")), expected);
    }
}
