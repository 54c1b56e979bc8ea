//! Generates query patterns that applications use but random trees rarely produce: ambiguous names,
//! aggregates over outer columns, operators without parentheses, and IDs passed as strings.

use super::schema::Column;
use super::types::SqlTypeClass;
use super::{GeneratedQuery, SqlGenerator};
use crate::rng::OracleRng;
use crate::tree::{Kind, Tree};

/// The query templates. `$t` is a table, `$a` and `$b` are its columns, `$v` is a value of `$a` as a string,
/// and `{}` is a predicate on its rows.
const IDIOMS: &[&str] = &[
    "SELECT $a FROM $t WHERE $a IN (SELECT $a FROM $t WHERE {} ORDER BY NULL)",
    "SELECT (SELECT COUNT($t.$a)) FROM $t WHERE {}",
    "SELECT COUNT(*) AS $a FROM $t WHERE {} GROUP BY $t.$a HAVING $a IS NULL",
    "SELECT $b IS NULL AS $a FROM $t WHERE {} ORDER BY $a IS NULL, 1 LIMIT 3",
    "SELECT /*+ SET_VAR(sql_select_limit = 1) */ 1 FROM $t WHERE {} LIMIT 3",
    "SELECT HEX($a) LIKE BINARY '3%' OR {} FROM $t",
    "SELECT $a FROM $t WHERE $a = $v OR {}",
    "SELECT $a FROM $t WHERE $a IN (1, $v) OR {}",
    "SELECT $a FROM $t WHERE {} UNION SELECT $a FROM $t",
    "SELECT $a FROM $t WHERE $a = (SELECT MAX($a) FROM $t WHERE {})",
];

/// The SQL fragments that can appear between two operands.
const OPERATORS: &[&str] = &[
    "+",
    "-",
    "*",
    "DIV",
    "%",
    "MOD",
    "^",
    "&",
    "|",
    "<<",
    ">>",
    "=",
    "<",
    "<=>",
    "<>",
    "AND",
    "OR",
    "XOR",
    "AND NOT",
    "+ -",
    "* !",
    "& ~",
    "IS NULL OR",
    "IS NOT NULL =",
    "IN (0, 2) =",
    "NOT IN (1) AND",
    "LIKE 1 =",
    "BETWEEN 1 AND 2 AND",
    "+ @v0 *",
];

/// Picks a column that satisfies `fits`, or any column if none does.
fn one_of<'c>(chance: &mut OracleRng, columns: &'c [Column], fits: impl Fn(&Column) -> bool) -> &'c Column {
    let fitting: Vec<&Column> = columns.iter().filter(|column| fits(column)).collect();
    match fitting.get(chance.below(fitting.len())).copied() {
        Some(column) => column,
        None => chance.pick(columns),
    }
}

impl SqlGenerator {
    /// Generates a chain of operators without parentheses, to test precedence. Other generated expressions
    /// are always parenthesized.
    fn chain(&mut self) -> Tree {
        let links = (0..self.chance.between(2, 4)).map(|_| {
            let operand = self.chance.below(4);
            Tree::text(format!("{operand} {} ", self.chance.pick(OPERATORS)))
        });
        let links = Tree::list(links.collect(), "", 1);
        Tree::form(Kind::Query, "SELECT {}2", vec![links])
    }

    pub(super) fn idiom(&mut self) -> GeneratedQuery {
        let tree = match self.may("operator chain", 30) {
            true => self.chain(),
            false => self.form_over_columns(),
        };
        GeneratedQuery::of(tree, true)
    }

    /// Generates a query that aggregates the table with hundreds of rows, grouped by a column of a small
    /// table. With statistics available, the planner pushes the aggregation below the join.
    pub(crate) fn report(&mut self) -> GeneratedQuery {
        let (many, few) = (&self.tables[0], &self.tables[self.tables.len() - 1]);
        let is_number =
            |column: &Column| matches!(column.ty.class, SqlTypeClass::Int | SqlTypeClass::Decimal);
        let is_date =
            |column: &Column| matches!(column.ty.class, SqlTypeClass::Date | SqlTypeClass::Datetime);
        let key = one_of(&mut self.chance, &many.columns, |column| {
            !column.is_key && (is_number(column) || is_date(column))
        });
        let other = one_of(&mut self.chance, &few.columns, |column| {
            column.ty.class == key.ty.class
        });
        let (a, b) = (&key.name, &other.name);
        let on = match key.ty.class == other.ty.class {
            true => format!("a.{a} {} b.{b}", self.chance.pick(&["=", "=", "<=>", "<"])),
            false => format!("a.{a} IS NULL OR b.{b} IS NULL"),
        };
        let summed = one_of(&mut self.chance, &many.columns, is_number);
        let names: &[&str] = match is_number(summed) {
            true => &["COUNT", "SUM", "AVG", "MIN", "MAX"],
            false => &["COUNT"],
        };
        let calls = names
            .iter()
            .map(|name| Tree::text(format!("{name}(a.{})", summed.name)));
        let form = format!(
            "SELECT COUNT(*), {{}} FROM {} AS a {} {} AS b ON {on} GROUP BY b.{}",
            many.name,
            self.chance.pick(&["LEFT JOIN", "LEFT JOIN", "STRAIGHT_JOIN"]),
            few.name,
            self.chance.pick(&few.columns).name,
        );
        let calls = Tree::list(calls.collect(), ", ", 1);
        GeneratedQuery::of(Tree::form(Kind::Query, &form, vec![calls]), true)
    }

    fn form_over_columns(&mut self) -> Tree {
        let table = self.any_table();
        let (a, b) = (self.chance.pick(&table.columns), self.chance.pick(&table.columns));
        let value = a.ty.any_value(&mut self.chance);
        let value = if value.ends_with('\'') {
            value
        } else {
            format!("'{value}'")
        };
        let idiom = self.chance.pick(IDIOMS).replace("FROM $t", "FROM $t{}");
        let form = idiom
            .replace("$t", &table.name)
            .replace("$a", &a.name)
            .replace("$b", &b.name)
            .replace("$v", &value.replace("{}", "{ }"));
        self.see(&table);
        let condition = self.condition(0);
        self.scopes.pop();
        let parts = idiom
            .match_indices("{}")
            .map(|(at, _)| match idiom[..at].ends_with("$t") {
                true => Tree::Keys(table.keys.clone()),
                false => condition.clone(),
            });
        Tree::form(Kind::Query, &form, parts.collect())
    }
}
