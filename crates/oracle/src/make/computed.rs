//! What a table computes of its columns: generated columns, and expressions that keys are over. Queries name both.

use super::schema::Column;
use super::types::Class;
use super::{Dialect, Maker};
use crate::tree::Tree;

/// What queries may name beside a table's columns; `$` stands for the table.
#[derive(Debug, Clone)]
pub(crate) struct Computed {
    pub(super) form: String,
    pub(super) class: Class,
}

/// (of what, the expression, the type of a column for it, its class)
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
    /// One of a column, with what CREATE TABLE says of it behind the columns; the name of its key is added to `keys`.
    pub(super) fn computed(
        &mut self,
        of: &Column,
        nth: usize,
        keys: &mut Vec<String>,
    ) -> Option<(Computed, Tree)> {
        // What a table computes of a TIMESTAMP goes by UTC here, and by the zone of whoever writes in MySQL.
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
