//! Generates function calls and comparisons over columns of all types, to cover combinations that random
//! queries rarely produce.

use super::functions::{COMPARISONS, CONDITIONS, FUNCTIONS, NOT_MARIADBS};
use super::types::{CLASSES, SqlTypeClass, Type, literal};
use super::{Dialect, GeneratedQuery, SqlGenerator, Table};
use crate::tree::{Kind, Tree};

impl SqlGenerator {
    /// Generates a table with one column of each type class.
    pub(crate) fn wide_table(&mut self) -> (Table, Tree) {
        let classes: Vec<SqlTypeClass> = CLASSES
            .iter()
            .copied()
            .filter(|class| self.dialect != Dialect::MariaDb || *class != SqlTypeClass::Json)
            .collect();
        let types = classes
            .iter()
            .map(|class| Type::any(&mut self.chance, &[*class], self.dialect));
        let types = types.collect();
        self.table_of(0, types)
    }

    /// Generates a query that self-joins the table with one column of each type class, and evaluates one
    /// function on its columns for each pair of rows.
    pub(crate) fn call_of_columns(&mut self) -> GeneratedQuery {
        self.begin();
        let table = self.tables[0].clone();
        let functions = match self.chance.below(10) {
            0..5 => FUNCTIONS,
            5 if self.dialect != Dialect::MariaDb => NOT_MARIADBS,
            6..9 => COMPARISONS,
            _ => CONDITIONS,
        };
        let (form, arguments, _) = self.function(functions, 'a').unwrap_or(COMPARISONS[0]);
        let aliases = [self.alias("a"), self.alias("a")];
        let arguments = arguments.chars().map(|letter| {
            if letter == 's' {
                return self.atom('s', false);
            }
            let column = self.chance.pick(&table.columns).clone();
            match self.chance.percent(15) {
                true => literal(&mut self.chance, column.ty.class),
                false => Tree::leaf(Tree::text(format!(
                    "{}.{}",
                    self.chance.pick(&aliases),
                    column.name
                ))),
            }
        });
        let call = Tree::value(form, arguments.collect());
        let [one, other] = aliases;
        let from = format!(
            "SELECT {{}} AS x0 FROM {name} AS {one}, {name} AS {other}",
            name = table.name
        );
        GeneratedQuery::of(Tree::form(Kind::Query, &from, vec![call]), false)
    }
}
