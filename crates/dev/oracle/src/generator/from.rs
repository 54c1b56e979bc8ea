//! Generates FROM clauses: tables, derived tables, and nested joins of every type.

use super::{Dialect, SqlGenerator, VisibleExpression};
use crate::tree::{Kind, Tree};

/// One side of a join.
pub(super) struct Source {
    tree: Tree,
    seen: Vec<VisibleExpression>,
    /// The column names, if this source is a single table or derived table. The list is empty for a join.
    names: Vec<String>,
}

impl SqlGenerator {
    /// Generates a FROM clause and returns it with the columns that it brings into scope.
    pub(super) fn from(&mut self, depth: usize) -> (Tree, Vec<VisibleExpression>) {
        let joins = *self.chance.pick(&[0, 0, 0, 1, 1, 1, 2, 2, 3]);
        let first = self.joined(joins.min(depth + 1), depth);
        if !self.may("comma join", 8) {
            return (first.tree, first.seen);
        }
        let second = self.joined(0, depth);
        let tree = Tree::form(Kind::From, "{}, {}", vec![first.tree, second.tree]);
        (tree, [first.seen, second.seen].concat())
    }

    fn joined(&mut self, joins: usize, depth: usize) -> Source {
        if joins == 0 {
            return self.source(depth);
        }
        let on_left = self.chance.below(joins);
        let left = self.joined(on_left, depth);
        let is_nested = joins - 1 > on_left;
        if !is_nested && depth > 0 && self.dialect != Dialect::MariaDb && self.may("LATERAL", 6) {
            return self.lateral(left, depth - 1);
        }
        let right = self.joined(joins - 1 - on_left, depth);
        let right_form = if is_nested { "({})" } else { "{}" };
        let common: Vec<String> = left
            .names
            .iter()
            .filter(|name| right.names.contains(name))
            .cloned()
            .collect();
        let seen = [left.seen, right.seen].concat();
        let sides = vec![left.tree, right.tree];
        let outer = *self
            .chance
            .pick(&["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN"]);
        let (form, condition) = if !common.is_empty() && self.may("NATURAL", 4) {
            (format!("{{}} NATURAL {outer} {right_form}"), None)
        } else if !common.is_empty() && self.may("USING", 7) {
            let name = self.chance.pick(&common);
            (format!("{{}} {outer} {right_form} USING ({name})"), None)
        } else if self.may("CROSS JOIN", 5) {
            (format!("{{}} CROSS JOIN {right_form}"), None)
        } else {
            self.scopes.push(seen.clone());
            let condition = self.join_condition();
            self.scopes.pop();
            (format!("{{}} {outer} {right_form} ON {{}}"), Some(condition))
        };
        let parts = sides.into_iter().chain(condition).collect();
        Source {
            tree: Tree::form(Kind::From, &form, parts),
            seen,
            names: Vec::new(),
        }
    }

    /// Joins `left` with a LATERAL derived table that may refer to the columns of `left`.
    fn lateral(&mut self, left: Source, depth: usize) -> Source {
        self.scopes.push(left.seen.clone());
        let made = self.query(depth, None);
        self.scopes.pop();
        let alias = self.alias("l");
        let parts = vec![Tree::optional(Tree::text("LATERAL ")), made.tree];
        let right = Tree::fixed(&format!("{{}}({{}}) AS {alias}"), parts);
        let right = Source::of(right, &alias, made.outputs);
        let word = *self.chance.pick(&["JOIN", "LEFT JOIN"]);
        let form = format!("{{}} {word} {{}} ON {{}}");
        let seen = [left.seen, right.seen].concat();
        self.scopes.push(seen.clone());
        let condition = self.condition(1);
        self.scopes.pop();
        Source {
            tree: Tree::form(Kind::From, &form, vec![left.tree, right.tree, condition]),
            seen,
            names: Vec::new(),
        }
    }

    fn join_condition(&mut self) -> Tree {
        let scope = self.scopes.last().cloned().unwrap_or_default();
        if scope.len() < 2 || self.chance.percent(20) {
            return self.condition(1);
        }
        // Pick one column from each half of the scope, which usually gives one column from each side of the
        // join.
        let half = scope.len() / 2;
        let left = scope[self.chance.below(half)].clone();
        let same: Vec<&VisibleExpression> = scope[half..]
            .iter()
            .filter(|seen| seen.class == left.class)
            .collect();
        let right = match same.is_empty() || self.may("mixed types", 15) {
            true => scope[half + self.chance.below(scope.len() - half)].clone(),
            false => (*self.chance.pick(&same)).clone(),
        };
        let equal = Tree::value("({} = {})", vec![left.tree, right.tree]);
        match self.chance.percent(30) {
            true => Tree::value("({} AND {})", vec![equal, self.condition(1)]),
            false => equal,
        }
    }

    fn source(&mut self, depth: usize) -> Source {
        if !self.named.is_empty() && self.chance.percent(40) {
            let (name, outputs) = self.chance.pick(&self.named).clone();
            let alias = self.alias("w");
            let tree = Tree::text(format!("{name} AS {alias}"));
            return Source::of(tree, &alias, outputs);
        }
        if !self.views.is_empty() && self.chance.percent(15) {
            let (name, outputs) = self.chance.pick(&self.views).clone();
            let alias = self.alias("v");
            return Source::of(Tree::text(format!("{name} AS {alias}")), &alias, outputs);
        }
        if depth > 0 && self.may("derived table", 12) {
            // A derived table cannot refer to columns of enclosing queries.
            let around = std::mem::take(&mut self.scopes);
            let made = self.query(depth - 1, None);
            self.scopes = around;
            let alias = self.alias("d");
            let tree = Tree::fixed(&format!("({{}}) AS {alias}"), vec![made.tree]);
            return Source::of(tree, &alias, made.outputs);
        }
        let table = self.any_table();
        let alias = self.alias("a");
        let name = Tree::text(format!("{} AS {alias}", table.name));
        let tree = Tree::fixed("{}{}", vec![name, Tree::Keys(table.keys.clone())]);
        let outputs = table.columns.iter().map(|column| super::Output {
            name: column.name.clone(),
            class: column.ty.class,
            is_loose: false,
        });
        let mut source = Source::of(tree, &alias, outputs.collect());
        source.seen.extend(table.computed_as(&alias));
        source
    }
}

impl Source {
    fn of(tree: Tree, alias: &str, outputs: Vec<super::Output>) -> Source {
        let seen = outputs.iter().map(|output| VisibleExpression {
            tree: Tree::leaf(Tree::text(format!("{alias}.{}", output.name))),
            class: output.class,
            is_loose: output.is_loose,
        });
        Source {
            tree: Tree::Node {
                kind: Kind::From,
                parts: vec![tree],
            },
            seen: seen.collect(),
            names: outputs.iter().map(|output| output.name.clone()).collect(),
        }
    }
}
