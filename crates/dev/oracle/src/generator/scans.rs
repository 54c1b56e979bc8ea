//! Generates single-table queries of the shapes that can be pushed down to a coprocessor.
//!
//! Unlike the other generated queries, these may leave the order of rows and the choice among tied rows
//! unspecified, because push-down must not change either.

use super::types::literal;
use super::{SqlGenerator, VisibleExpression};
use crate::tree::{Kind, Tree};

const AGGREGATES: &[&str] = &[
    "COUNT(*)",
    "COUNT({})",
    "SUM({})",
    "AVG({})",
    "(AVG({}) * 1000)",
    "MIN({})",
    "MAX({})",
];

impl SqlGenerator {
    pub(crate) fn scan_query(&mut self) -> Tree {
        self.begin();
        self.may_nest = false;
        let table = self.any_table();
        let seen = table.columns.iter().map(|column| VisibleExpression {
            tree: Tree::leaf(Tree::text(column.name.clone())),
            class: column.ty.class,
            is_loose: false,
        });
        let columns = Vec::from_iter(seen);
        self.scopes.push(columns.clone());
        let conjuncts = Vec::from_iter((0..self.chance.below(3)).map(|_| self.scan_predicate(&columns, 2)));
        self.scopes.pop();
        let condition = match conjuncts.is_empty() {
            true => Tree::none(),
            false => Tree::optional(Tree::fixed(" WHERE {}", vec![Tree::list(conjuncts, " AND ", 1)])),
        };
        let limit = *self
            .chance
            .pick(&[" LIMIT 1", " LIMIT 3", " LIMIT 2, 5", " LIMIT 40"]);
        let (items, tail) = match self.chance.below(10) {
            0..2 => (self.some_columns(&columns, &["{}"]), Tree::none()),
            2 => (self.some_columns(&columns, &["{}"]), Tree::text(limit)),
            3..5 => {
                let keys = self.some_columns(&columns, &["{}", "{} DESC"]);
                let tail = Tree::fixed(&format!(" ORDER BY {{}}{limit}"), vec![keys]);
                (self.some_columns(&columns, &["{}"]), tail)
            }
            5..7 => (self.some_columns(&columns, AGGREGATES), Tree::none()),
            _ => {
                let keys = self.some_columns(&columns, &["{}"]);
                let first = self.chance.pick(&columns).tree.clone();
                let items = vec![self.some_columns(&columns, AGGREGATES), first];
                (
                    Tree::list(items, ", ", 1),
                    Tree::fixed(" GROUP BY {}", vec![keys]),
                )
            }
        };
        let from = Tree::fixed("{}{}", vec![Tree::text(table.name), Tree::Keys(table.keys)]);
        Tree::form(
            Kind::Query,
            "SELECT {} FROM {}{}{}",
            vec![items, from, condition, tail],
        )
    }

    /// Generates a list of one to three columns, each inserted into one of the templates `forms`.
    fn some_columns(&mut self, columns: &[VisibleExpression], forms: &[&str]) -> Tree {
        let items = (0..self.chance.between(1, 3)).map(|_| {
            let column = self.chance.pick(columns).tree.clone();
            Tree::fixed(self.chance.pick::<&str>(forms), vec![column])
        });
        Tree::list(items.collect(), ", ", 1)
    }

    /// Generates a predicate that mostly consists of operators that can be pushed down.
    fn scan_predicate(&mut self, columns: &[VisibleExpression], depth: usize) -> Tree {
        let VisibleExpression { tree, class, .. } = self.chance.pick(columns).clone();
        match self.chance.below(20) {
            0..4 if depth > 0 => {
                let word = *self.chance.pick(&["AND", "OR", "OR", "XOR"]);
                let sides = (0..2).map(|_| self.scan_predicate(columns, depth - 1));
                Tree::value(&format!("({{}} {word} {{}})"), sides.collect())
            }
            4..6 if depth > 0 => {
                let form = *self
                    .chance
                    .pick(&["(NOT {})", "({} IS NOT TRUE)", "({} IS FALSE)"]);
                Tree::value(form, vec![self.scan_predicate(columns, depth - 1)])
            }
            6 => Tree::value(
                self.chance.pick::<&str>(&["({} IS NULL)", "({} IS NOT NULL)"]),
                vec![tree],
            ),
            7 => {
                let pattern = *self.chance.pick(&["a%", "%a", "_", "%b%", "A_%", "a", "% "]);
                Tree::value(&format!("({{}} LIKE '{pattern}')"), vec![tree])
            }
            8 => {
                let operator = *self.chance.pick(&["+", "-", "*", "%"]);
                let numbers = [literal(&mut self.chance, class), literal(&mut self.chance, class)];
                let parts = [tree].into_iter().chain(numbers).collect();
                Tree::value(&format!("({{}} {operator} {{}} >= {{}})"), parts)
            }
            9 => self.condition(2),
            _ => self.condition(0),
        }
    }
}
