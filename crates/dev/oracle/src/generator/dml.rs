//! Generates random INSERT, UPDATE and DELETE statements. Their effects never depend on the order in which
//! rows are processed, because ORDER BY is added wherever the order matters.

use super::schema::names;
use super::types::{CLASSES, SqlTypeClass, literal};
use super::{SqlGenerator, Table, VisibleExpression};
use crate::tree::{Kind, Tree};

impl SqlGenerator {
    pub(crate) fn change(&mut self) -> Tree {
        self.begin();
        let table = self.any_table();
        match self.chance.below(100) {
            0..40 => self.insert(&table),
            40..65 => self.update(&table),
            65..75 if self.may("multi-table UPDATE", 100) => self.update_joined(&table),
            75..90 => self.delete(&table),
            _ if self.may("multi-table DELETE", 100) => self.delete_joined(&table),
            _ => self.delete(&table),
        }
    }

    /// Generates a table name and a predicate, for the check that DELETE removes exactly the rows that SELECT
    /// returns.
    pub(crate) fn deletion(&mut self) -> Vec<Tree> {
        self.begin();
        let table = self.any_table();
        self.see(&table);
        let condition = self.condition(2);
        self.scopes.pop();
        vec![Tree::text(table.name), condition]
    }

    /// Pushes a scope with the table's columns, qualified by the table name.
    pub(super) fn see(&mut self, table: &Table) {
        let seen = table.columns.iter().map(|column| VisibleExpression {
            tree: Tree::leaf(Tree::text(format!("{}.{}", table.name, column.name))),
            class: column.ty.class,
            is_loose: false,
        });
        self.scopes
            .push(seen.chain(table.computed_as(&table.name)).collect());
    }

    fn insert(&mut self, table: &Table) -> Tree {
        let (word, may_update) = match self.chance.below(10) {
            0..5 => ("INSERT", true),
            5..8 => ("INSERT IGNORE", true),
            _ => ("REPLACE", false),
        };
        let names = names(table);
        let source = if !self.has_large && self.may("INSERT SELECT", 20) {
            let query = self.query(1, Some(table.columns.len()));
            let order = (1..=table.columns.len()).map(|at| format!("{at}"));
            let order = order.collect::<Vec<_>>().join(", ");
            // ORDER BY makes the result deterministic when two rows have the same key. LIMIT keeps the tables
            // small, because joins over tables filled from joins would take too long.
            Tree::fixed(
                &format!("SELECT * FROM ({{}}) AS s ORDER BY {order} LIMIT 12"),
                vec![query.tree],
            )
        } else {
            let rows = (0..self.chance.between(1, 3)).map(|_| self.row(table)).collect();
            Tree::fixed("VALUES {}", vec![Tree::list(rows, ", ", 1)])
        };
        let update = match may_update && self.may("ON DUPLICATE KEY UPDATE", 35) {
            true => self.on_duplicate(table),
            false => Tree::none(),
        };
        Tree::fixed(
            &format!("{word} INTO {} ({{}}) {{}}{{}}", table.name),
            vec![names, source, update],
        )
    }

    fn on_duplicate(&mut self, table: &Table) -> Tree {
        let column = self.chance.pick(&table.columns).clone();
        let form = format!("{} = {{}}", column.name);
        let value = match self.chance.below(3) {
            0 => Tree::leaf(Tree::text(column.ty.value(&mut self.chance))),
            1 => Tree::leaf(Tree::text(format!("VALUES({})", column.name))),
            _ => {
                self.see(table);
                let value = self.value('a', 1);
                self.scopes.pop();
                value
            }
        };
        let set = Tree::fixed(&form, vec![value]);
        Tree::optional(Tree::fixed(" ON DUPLICATE KEY UPDATE {}", vec![set]))
    }

    /// Generates the assignments of a SET clause. The values are mostly literals, because few updates of key
    /// columns would succeed otherwise.
    fn assignments(&mut self, table: &Table, from_row: bool) -> Tree {
        let mut items = Vec::new();
        let first = self.chance.below(table.columns.len());
        for at in 0..self.chance.between(1, 2).min(table.columns.len()) {
            let column = &table.columns[(first + at) % table.columns.len()];
            let value = match from_row && self.chance.percent(50) {
                true => self.value('a', 1),
                false => Tree::leaf(Tree::text(column.ty.value(&mut self.chance))),
            };
            items.push(Tree::fixed(
                &format!("{}.{} = {{}}", table.name, column.name),
                vec![value],
            ));
        }
        Tree::list(items, ", ", 1)
    }

    fn order_by_key(&mut self, table: &Table) -> Tree {
        if table.primary.is_empty() {
            return Tree::none();
        }
        let names = table.primary.iter().map(|at| table.columns[*at].name.clone());
        let names: Vec<String> = names.collect();
        let limit = match self.may("LIMIT", 25) {
            true => format!(" LIMIT {}", self.chance.below(6)),
            false => String::new(),
        };
        Tree::text(format!(" ORDER BY {}{limit}", names.join(", ")))
    }

    fn condition_on(&mut self) -> Tree {
        let condition = match self.seen('a', false) {
            // Strict mode must refuse a write whose only predicate has an invalid constant. In a larger
            // condition, the order of evaluation would excuse a missing error.
            Some(column) if self.may("mixed types", 25) => {
                let class = match self.chance.percent(60) {
                    true => SqlTypeClass::Text,
                    false => *self.chance.pick(CLASSES),
                };
                let form = *self
                    .chance
                    .pick(&["({} = {})", "({} <> {})", "({} < {})", "({} >= {})"]);
                Tree::value(form, vec![column.tree, literal(&mut self.chance, class)])
            }
            _ => self.condition(2),
        };
        Tree::optional(Tree::fixed(" WHERE {}", vec![condition]))
    }

    fn update(&mut self, table: &Table) -> Tree {
        self.see(table);
        let set = self.assignments(table, true);
        let condition = self.condition_on();
        self.scopes.pop();
        let order = self.order_by_key(table);
        let word = match self.may("UPDATE IGNORE", 15) && !table.primary.is_empty() {
            true => "UPDATE IGNORE",
            false => "UPDATE",
        };
        let keys = Tree::Keys(table.keys.clone());
        let form = format!("{word} {}{{}} SET {{}}{{}}{{}}", table.name);
        Tree::fixed(&form, vec![keys, set, condition, order])
    }

    fn delete(&mut self, table: &Table) -> Tree {
        self.see(table);
        let condition = self.condition_on();
        self.scopes.pop();
        let order = self.order_by_key(table);
        Tree::fixed(
            &format!("DELETE FROM {}{{}}{{}}", table.name),
            vec![condition, order],
        )
    }

    /// Generates the FROM and WHERE clauses of a multi-table write. The write must affect each row of `table`
    /// in the same way, regardless of which joined row it matches.
    fn joined_with(&mut self, table: &Table) -> (Tree, Tree) {
        self.see(table);
        let own = self.scopes.pop().unwrap_or_default();
        let around = std::mem::take(&mut self.scopes);
        let (from, others) = self.from(1);
        self.scopes = around;
        self.scopes.push([own, others].concat());
        let on = self.condition(1);
        let word = *self.chance.pick(&["JOIN", "LEFT JOIN"]);
        // MySQL does not accept extra parentheses around a lone derived table.
        let joined = if from.is_derived_table() { "{}" } else { "({})" };
        let form = format!("{} {word} {joined} ON {{}}", table.name);
        let tree = Tree::form(Kind::Fixed, &form, vec![from, on]);
        (tree, self.condition_on())
    }

    fn update_joined(&mut self, table: &Table) -> Tree {
        let (from, condition) = self.joined_with(table);
        self.scopes.pop();
        let set = self.assignments(table, false);
        Tree::fixed("UPDATE {} SET {}{}", vec![from, set, condition])
    }

    fn delete_joined(&mut self, table: &Table) -> Tree {
        let (from, condition) = self.joined_with(table);
        self.scopes.pop();
        let form = match self.chance.percent(50) {
            true => format!("DELETE {} FROM {{}}{{}}", table.name),
            false => format!("DELETE FROM {} USING {{}}{{}}", table.name),
        };
        Tree::fixed(&form, vec![from, condition])
    }
}
