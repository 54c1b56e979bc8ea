//! Generates generated columns and expression indexes. Queries refer to both.

use super::schema::Column;
use super::types::SqlTypeClass;
use super::{Dialect, SqlGenerator};
use crate::tree::Tree;

/// A generated column or indexed expression that queries may refer to. `$` in `form` stands for the table
/// name or alias.
#[derive(Debug, Clone)]
pub(crate) struct ComputedExpression {
    pub(super) form: String,
    pub(super) class: SqlTypeClass,
}

/// The expression templates, as (input type class, expression, SQL type of the generated column, result type
/// class).
const FORMS: &[(SqlTypeClass, &str, &str, SqlTypeClass)] = &[
    (SqlTypeClass::Int, "$ % 3", "INT", SqlTypeClass::Int),
    (
        SqlTypeClass::Int,
        "$ DIV 2",
        "DECIMAL(20,0)",
        SqlTypeClass::Decimal,
    ),
    (
        SqlTypeClass::Int,
        "IF($ > 1, $, NULL)",
        "DECIMAL(20,0)",
        SqlTypeClass::Decimal,
    ),
    (SqlTypeClass::Decimal, "ROUND($)", "INT", SqlTypeClass::Int),
    (
        SqlTypeClass::Decimal,
        "$ * 2",
        "DECIMAL(10,3)",
        SqlTypeClass::Decimal,
    ),
    (SqlTypeClass::Double, "$ IS NULL", "TINYINT", SqlTypeClass::Int),
    (
        SqlTypeClass::Text,
        "LOWER(LEFT($, 4))",
        "VARCHAR(20) COLLATE utf8mb4_bin",
        SqlTypeClass::Text,
    ),
    (
        SqlTypeClass::Text,
        "LEFT($, 1)",
        "CHAR(1) COLLATE utf8mb4_general_ci",
        SqlTypeClass::Text,
    ),
    (SqlTypeClass::Text, "CHAR_LENGTH($)", "INT", SqlTypeClass::Int),
    (SqlTypeClass::Binary, "LENGTH($)", "INT", SqlTypeClass::Int),
    (SqlTypeClass::Date, "YEAR($)", "SMALLINT", SqlTypeClass::Int),
    (SqlTypeClass::Date, "LAST_DAY($)", "DATE", SqlTypeClass::Date),
    (SqlTypeClass::Datetime, "DATE($)", "DATE", SqlTypeClass::Date),
    (SqlTypeClass::Time, "HOUR($)", "INT", SqlTypeClass::Int),
    (SqlTypeClass::Enum, "$ + 0", "INT", SqlTypeClass::Int),
    (SqlTypeClass::Json, "JSON_LENGTH($)", "INT", SqlTypeClass::Int),
    (
        SqlTypeClass::Json,
        "CAST(JSON_TYPE($) AS CHAR(20))",
        "VARCHAR(20) COLLATE utf8mb4_bin",
        SqlTypeClass::Text,
    ),
];

impl SqlGenerator {
    /// Generates a generated column or an expression index over the column `of`, with its CREATE TABLE
    /// clause. Appends the name of its index to `keys`.
    pub(super) fn computed(
        &mut self,
        of: &Column,
        nth: usize,
        keys: &mut Vec<String>,
    ) -> Option<(ComputedExpression, Tree)> {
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
        Some((ComputedExpression { form, class }, tree))
    }
}
