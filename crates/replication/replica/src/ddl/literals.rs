//! Finds the collation in which MariaDB compares the strings of generated columns and CHECK constraints. A string
//! without an introducer has the table's current default collation there.

use ilmenite_catalog::TableInfo;
use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use ilmenite_types::Collation;

/// Returns the collation for the expressions that a statement defines in a table with the collation `default`, or
/// `None` if they have no string without an introducer.
pub fn mariadb_literal_collation(statement: &[SourceToken], default: &str) -> Option<Collation> {
    let mut depth = 0;
    for pair in statement.windows(2) {
        if pair[1].is("(") && (depth > 0 || pair[0].is("AS") || pair[0].is("CHECK")) {
            depth += 1;
        } else if depth > 0 && pair[1].is(")") {
            depth -= 1;
        } else if depth > 0 && is_text(&pair[1]) && !pair[0].text.starts_with('_') {
            return in_utf8mb4(default);
        }
    }
    None
}

/// Returns whether the new collation `default` may make MariaDB evaluate the table's expressions differently.
pub fn changes_mariadb_literals(table: &TableInfo, default: &str) -> bool {
    let generated = table.columns.iter().map(|column| &column.generated.expression);
    let mut expressions = generated.chain(table.checks.list.iter().map(|check| &check.condition));
    in_utf8mb4(default) != in_utf8mb4(&table.collate)
        && expressions.any(|text| {
            source_tokens(text.as_bytes(), LexMode::default())
                .iter()
                .any(is_text)
        })
}

/// Returns whether the token is a string other than a JSON path.
fn is_text(token: &SourceToken) -> bool {
    token.kind == SourceTokenKind::String && !token.text.starts_with('$')
}

/// Returns the nearest collation of utf8mb4, which is the character set of every table's expressions here.
fn in_utf8mb4(collation: &str) -> Option<Collation> {
    let rules = collation.split_once('_').map_or("bin", |(_, rules)| rules);
    let rules = match collation.starts_with("utf") {
        true => rules,
        false if rules.ends_with("_ci") => "general_ci",
        false => "bin",
    };
    Collation::by_name(&format!("utf8mb4_{rules}"))
}
