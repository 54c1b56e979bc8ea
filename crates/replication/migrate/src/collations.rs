//! Preserves the source's collations. SHOW CREATE omits a collation that is the default of its character set,
//! but Ilmenite's defaults differ from MySQL's.

use std::collections::HashMap;

use ilmenite_error::Result;
use mysql_async::{Conn, Row};

use crate::context::{LocalRows, LocalSession};
use crate::job::refused;
use crate::source_server::{cell, query};

/// The source's default collation of each character set, where the target supports that collation.
pub(crate) struct DefaultCollations(HashMap<String, String>);

/// Returns the name by which MySQL 8 knows a collation of `utf8`.
fn current_name(collation: &str) -> String {
    match collation.strip_prefix("utf8_") {
        Some(rest) => format!("utf8mb3_{rest}"),
        None => collation.to_owned(),
    }
}

impl DefaultCollations {
    pub(crate) async fn read(source: &mut Conn, target: &mut dyn LocalSession) -> Result<DefaultCollations> {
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
        Ok(DefaultCollations(defaults.collect()))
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

/// Fails unless each column has the same collation on both sides. The rows are those of SHOW FULL COLUMNS.
pub(crate) fn compare(source: &[Row], target: &LocalRows) -> Result<()> {
    let of_text = |name: String| Some(current_name(&name)).filter(|name| !["", "binary"].contains(&&**name));
    let difference = |(at, theirs): (usize, &Row)| {
        let expected = of_text(cell(theirs, "Collation"))?;
        let found = of_text(target.text(at, "Collation"))?;
        let column = cell(theirs, "Field");
        (expected != found).then(|| format!("column {column} has {found} instead of {expected}"))
    };
    let differences: Vec<String> = source.iter().enumerate().filter_map(difference).collect();
    match differences.is_empty() {
        true => Ok(()),
        false => Err(refused(format!(
            "the rows were copied, but strings compare differently because of an unsupported collation: {}",
            differences.join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
