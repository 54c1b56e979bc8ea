//! Generates generated columns and expression indexes. Queries refer to both.

use super::schema::Column;
use super::types::Class;
use super::{Dialect, Maker};
use crate::tree::Tree;

/// A generated column or indexed expression that queries may refer to. `$` in `form` stands for the table
/// name or alias.
#[derive(Debug, Clone)]
pub(crate) struct Computed {
    pub(super) form: String,
    pub(super) class: Class,
}

/// The expression templates, as (input type class, expression, SQL type of the generated column, result type
/// class).
const FORMS: &[(Class, &str, &str, Class)] = &[
    (Class::Int, "$ % 3", "INT", Class::Int),
    (Class::Int, "$ DIV 2", "DECIMAL(20,0)", Class::Decimal),
    (Class::Int, "IF($ > 1, $, NULL)", "DECIMAL(20,0)", Class::Decimal),
    (Class::Decimal, "ROUND($)", "INT", Class::Int),
    (Class::Decimal, "$ * 2", "DECIMAL(10,3)", Class::Decimal),
    (Class::Double, "$ IS NULL", "TINYINT", Class::Int),
    (
        Class::Text,
        "LOWER(LEFT($, 4))",
        "VARCHAR(20) COLLATE utf8mb4_bin",
        Class::Text,
    ),
    (
        Class::Text,
        "LEFT($, 1)",
        "CHAR(1) COLLATE utf8mb4_general_ci",
        Class::Text,
    ),
    (Class::Text, "CHAR_LENGTH($)", "INT", Class::Int),
    (Class::Binary, "LENGTH($)", "INT", Class::Int),
    (Class::Date, "YEAR($)", "SMALLINT", Class::Int),
    (Class::Date, "LAST_DAY($)", "DATE", Class::Date),
    (Class::Datetime, "DATE($)", "DATE", Class::Date),
    (Class::Time, "HOUR($)", "INT", Class::Int),
    (Class::Enum, "$ + 0", "INT", Class::Int),
    (Class::Json, "JSON_LENGTH($)", "INT", Class::Int),
    (
        Class::Json,
        "CAST(JSON_TYPE($) AS CHAR(20))",
        "VARCHAR(20) COLLATE utf8mb4_bin",
        Class::Text,
    ),
];

impl Maker {
    /// Generates a generated column or an expression index over the column `of`, with its CREATE TABLE
    /// clause. Appends the name of its index to `keys`.
    pub(super) fn computed(
        &mut self,
        of: &Column,
        nth: usize,
        keys: &mut Vec<String>,
    ) -> Option<(Computed, Tree)> {
        // Skip TIMESTAMP columns, because Ilmenite evaluates these expressions in UTC and MySQL in the
        // writing session's time zone.
        let fitting = FORMS
            .iter()
            .filter(|form| form.0 == of.ty.class && !of.ty.sql.contains("TIMESTAMP"));
        let fitting: Vec<_> = fitting.collect();
        let (_, form, ty, class) = **fitting.get(self.chance.below(fitting.len()))?;
        let (expression, key) = (form.replace('$', &of.name), format!("e{nth}"));
        keys.push(key.clone());
        let (form, tree) = match self.dialect != Dialect::MariaDb && self.chance.percent(40) {
            true => (
                format!("({})", form.replace('$', &format!("$.{}", of.name))),
                Tree::text(format!("KEY {key} (({expression}))")),
            ),
            false => {
                let kind = self.chance.pick(&["VIRTUAL", "STORED"]);
                let column = format!("g{nth} {ty} AS ({expression}) {kind}{{}}");
                let key = Tree::optional(Tree::text(format!(", KEY {key} (g{nth})")));
                (format!("$.g{nth}"), Tree::fixed(&column, vec![key]))
            }
        };
        Some((Computed { form, class }, tree))
    }
}
