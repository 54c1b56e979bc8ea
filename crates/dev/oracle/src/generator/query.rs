//! Generates random queries with GROUP BY, HAVING, DISTINCT, ORDER BY, LIMIT, set operations, CTEs and
//! subqueries.

use super::types::{SqlTypeClass, literal};
use super::{Dialect, SqlGenerator, VisibleExpression};
use crate::tree::{Kind, Tree};

/// An output column of a query.
#[derive(Debug, Clone)]
pub(crate) struct Output {
    pub(super) name: String,
    pub(super) class: SqlTypeClass,
    pub(super) is_loose: bool,
}

/// A generated query, with the properties that determine how its result is compared.
#[derive(Debug, Clone)]
pub(crate) struct GeneratedQuery {
    pub(crate) tree: Tree,
    pub(super) outputs: Vec<Output>,
    /// Whether the row order is fully determined.
    pub(crate) is_ordered: bool,
}

impl GeneratedQuery {
    /// Wraps a top-level query whose row order is unspecified.
    pub(super) fn of(tree: Tree, is_loose: bool) -> GeneratedQuery {
        let output = Output {
            name: "x0".into(),
            class: SqlTypeClass::Text,
            is_loose,
        };
        GeneratedQuery {
            tree,
            outputs: vec![output],
            is_ordered: false,
        }
    }

    pub(crate) fn is_loose(&self) -> bool {
        self.outputs.iter().any(|output| output.is_loose)
    }
}

/// Returns whether distinct values of this type class never tie in the sort order.
pub(super) fn is_strict(class: SqlTypeClass) -> bool {
    !matches!(
        class,
        SqlTypeClass::Text | SqlTypeClass::Json | SqlTypeClass::Double
    )
}

impl SqlGenerator {
    /// Generates a top-level query.
    pub(crate) fn statement(&mut self) -> GeneratedQuery {
        self.begin();
        if self.may("idiom", 10) {
            return self.idiom();
        }
        if self.may("frame", 6) {
            return self.framed();
        }
        let depth = *self.chance.pick(&[0, 1, 1, 2, 2, 3]);
        let mut names = Vec::new();
        // Keep the table with hundreds of rows out of CTEs, because a CTE may be read several times, which
        // would take too long.
        self.reads_large = self.has_large;
        let is_recursive = self.may("WITH RECURSIVE", 4);
        if is_recursive {
            names.push(self.recursive());
        }
        if self.may("WITH", 8) {
            for _ in 0..self.chance.between(1, 2) {
                let made = self.query(1, None);
                let name = self.alias("n");
                names.push(Tree::fixed(&format!("{name} AS ({{}})"), vec![made.tree]));
                self.named.push((name, made.outputs));
            }
        }
        self.reads_large = false;
        let made = self.query(depth, None);
        if names.is_empty() {
            return made;
        }
        let word = if is_recursive { "WITH RECURSIVE" } else { "WITH" };
        let with = Tree::fixed(&format!("{word} {{}} "), vec![Tree::list(names, ", ", 1)]);
        let tree = Tree::form(Kind::Query, "{}{}", vec![Tree::optional(with), made.tree]);
        GeneratedQuery { tree, ..made }
    }

    /// Generates a CREATE VIEW statement and makes the view available to later queries.
    pub(crate) fn view(&mut self) -> Tree {
        self.begin();
        self.reads_large = self.has_large;
        let made = self.query(1, None);
        let name = self.alias("v");
        self.views.push((name.clone(), made.outputs));
        Tree::fixed(&format!("CREATE VIEW {name} AS {{}}"), vec![made.tree])
    }

    /// Generates a recursive CTE that follows rows within one table, to a depth of at most three.
    fn recursive(&mut self) -> Tree {
        let table = self.any_table();
        let column = self.chance.pick(&table.columns).clone();
        let (name, next) = (self.alias("n"), self.alias("a"));
        let (table, read) = (&table.name, &column.name);
        let seen = |tree: String, class: SqlTypeClass| VisibleExpression {
            tree: Tree::leaf(Tree::text(tree)),
            class,
            is_loose: false,
        };
        let class = column.ty.class;
        self.scopes.push(vec![
            seen(format!("{name}.x0"), class),
            seen(format!("{next}.{read}"), class),
        ]);
        let may_nest = std::mem::replace(&mut self.may_nest, false);
        let condition = self.condition(1);
        self.may_nest = may_nest;
        self.scopes.pop();
        let output = |name: &str, class: SqlTypeClass| Output {
            name: name.to_owned(),
            class,
            is_loose: matches!(class, SqlTypeClass::Text | SqlTypeClass::Json),
        };
        self.named.push((
            name.clone(),
            vec![output("x0", class), output("x1", SqlTypeClass::Int)],
        ));
        let form = format!(
            "{name} AS (SELECT {read} AS x0, 1 AS x1 FROM {table} UNION SELECT {next}.{read}, {name}.x1 + 1 \
             FROM {name} JOIN {table} AS {next} ON {{}} WHERE {name}.x1 < 3)"
        );
        Tree::fixed(&form, vec![condition])
    }

    /// Generates a select list, a FROM clause and a predicate, for the oracles that assemble their own
    /// queries.
    pub(crate) fn parts(&mut self) -> Vec<Tree> {
        self.begin();
        let (from, seen) = self.from(1);
        self.scopes.push(seen);
        let values = (0..2).map(|_| self.any_value(0).0).collect();
        let condition = self.condition(3);
        self.scopes.pop();
        vec![Tree::list(values, ", ", 1), from, condition]
    }

    /// Generates a query block or a set operation. The query has `width` columns, or a random number if
    /// `width` is `None`.
    pub(super) fn query(&mut self, depth: usize, width: Option<usize>) -> GeneratedQuery {
        if depth == 0 || !self.may("UNION", 8) {
            return self.block(depth, width);
        }
        let width = width.unwrap_or_else(|| self.chance.between(1, 3));
        let mut made = self.block(depth - 1, Some(width));
        for _ in 0..self.chance.between(1, 2) {
            let other = self.block(depth - 1, Some(width));
            let word = match self.chance.below(10) {
                0..4 => "UNION ALL",
                4..8 => "UNION",
                8 => "INTERSECT",
                _ => "EXCEPT",
            };
            for (own, other) in made.outputs.iter_mut().zip(&other.outputs) {
                if own.class != other.class {
                    own.class = SqlTypeClass::Text;
                }
                own.is_loose |= other.is_loose || own.class == SqlTypeClass::Text;
            }
            let form = format!("({{}}) {word} ({{}})");
            made.tree = Tree::form(Kind::Query, &form, vec![made.tree, other.tree]);
        }
        made.is_ordered = false;
        made
    }

    fn block(&mut self, depth: usize, width: Option<usize>) -> GeneratedQuery {
        let (from, seen) = self.from(depth);
        self.scopes.push(seen);
        let condition = match self.chance.percent(65) {
            true => {
                let condition = self.condition(depth.min(2) + 1);
                Tree::optional(Tree::fixed(" WHERE {}", vec![condition]))
            }
            false => Tree::none(),
        };
        let width = width.unwrap_or_else(|| self.chance.between(1, 4));
        let grouped = self.may("GROUP BY", 25);
        let (values, group) = match grouped {
            true => self.grouped(width, depth),
            false => {
                let values = (0..width).map(|_| {
                    let windowed = match self.may("window function", 8) {
                        true => self.windowed(),
                        false => None,
                    };
                    let (tree, class) = windowed.unwrap_or_else(|| self.any_value(depth.min(2)));
                    (tree, class, false)
                });
                (values.collect(), Tree::none())
            }
        };
        self.scopes.pop();
        let distinct = self.may("DISTINCT", 10);
        let outputs: Vec<Output> = values
            .iter()
            .enumerate()
            .map(|(at, (_, class, is_loose))| Output {
                name: format!("x{at}"),
                class: *class,
                is_loose: *is_loose || distinct && matches!(class, SqlTypeClass::Text | SqlTypeClass::Json),
            })
            .collect();
        let items = values.into_iter().zip(&outputs);
        let items =
            items.map(|((tree, ..), output)| Tree::fixed(&format!("{{}} AS {}", output.name), vec![tree]));
        let items = Tree::list(items.collect(), ", ", 1);
        let (order, is_ordered) = self.order(&outputs);
        let word = match distinct {
            true => Tree::optional(Tree::text("DISTINCT ")),
            false => Tree::none(),
        };
        let parts = vec![Tree::Order, word, items, from, condition, group, order];
        GeneratedQuery {
            tree: Tree::form(Kind::Query, "SELECT {}{}{} FROM {}{}{}{}", parts),
            outputs,
            is_ordered,
        }
    }

    /// Generates the select list and the GROUP BY and HAVING clauses of a grouped query. Each selected
    /// expression has a single value per group.
    fn grouped(&mut self, width: usize, depth: usize) -> (Vec<(Tree, SqlTypeClass, bool)>, Tree) {
        let keys: Vec<(Tree, SqlTypeClass)> = (0..self.chance.below(3))
            .filter_map(|_| self.seen('a', true))
            .map(|seen| (seen.tree, seen.class))
            .collect();
        // Skip ROLLUP on MariaDB, which has no GROUPING function and orders the super-aggregate rows
        // differently.
        let has_levels = !keys.is_empty() && self.dialect != Dialect::MariaDb && self.may("ROLLUP", 12);
        let mut seen: Vec<VisibleExpression> = keys
            .iter()
            .map(|(tree, class)| VisibleExpression {
                tree: tree.clone(),
                class: *class,
                is_loose: matches!(class, SqlTypeClass::Text | SqlTypeClass::Json),
            })
            .collect();
        if has_levels {
            let key = self.chance.pick(&keys).0.clone();
            seen.push(VisibleExpression {
                tree: Tree::value("GROUPING({})", vec![key]),
                class: SqlTypeClass::Int,
                is_loose: false,
            });
        }
        for _ in 0..self.chance.between(1, 3) {
            let (tree, class) = self.aggregate(depth.min(1));
            seen.push(VisibleExpression {
                tree,
                class,
                is_loose: false,
            });
        }
        // Restrict the scope to the group keys and aggregates.
        let rows = self.scopes.pop().unwrap_or_default();
        self.scopes.push(seen.clone());
        let may_nest = std::mem::replace(&mut self.may_nest, false);
        let values = (0..width).map(|at| match seen.get(at) {
            Some(seen) if self.chance.percent(80) => (seen.tree.clone(), seen.class, seen.is_loose),
            _ => {
                let (tree, class) = self.any_value(1);
                (tree, class, false)
            }
        });
        let values = values.collect();
        let having = match self.may("HAVING", 30) {
            true => Tree::optional(Tree::fixed(" HAVING {}", vec![self.condition(1)])),
            false => Tree::none(),
        };
        self.may_nest = may_nest;
        self.scopes.pop();
        self.scopes.push(rows);
        let keys: Vec<Tree> = keys.into_iter().map(|(tree, _)| tree).collect();
        let group = match keys.is_empty() {
            true => Tree::none(),
            false => {
                let levels = match has_levels {
                    true => Tree::optional(Tree::text(" WITH ROLLUP")),
                    false => Tree::none(),
                };
                let keys = Tree::list(keys, ", ", 1);
                Tree::optional(Tree::fixed(" GROUP BY {}{}", vec![keys, levels]))
            }
        };
        (values, Tree::fixed("{}{}", vec![group, having]))
    }

    /// Optionally generates ORDER BY and LIMIT. Sorts by all output columns so that LIMIT returns the same
    /// rows on every server. Also returns whether the order is total.
    fn order(&mut self, outputs: &[Output]) -> (Tree, bool) {
        if !self.may("ORDER BY", 35) {
            return (Tree::none(), false);
        }
        let is_total = outputs
            .iter()
            .all(|output| is_strict(output.class) && !output.is_loose);
        let items = outputs.iter().enumerate().map(|(at, output)| {
            let word = *self.chance.pick(&["", "", " DESC"]);
            // Refer to the column by name or by position.
            match self.chance.percent(40) {
                true => Tree::text(format!("{}{word}", output.name)),
                false => Tree::text(format!("{}{word}", at + 1)),
            }
        });
        let items = Tree::list(items.collect(), ", ", outputs.len());
        let limit = match is_total && self.may_limit && self.may("LIMIT", 50) {
            true => {
                let offset = *self.chance.pick(&["", "", "1, ", "3, "]);
                let count = *self.chance.pick(&[0, 1, 2, 5, 10]);
                Tree::text(format!(" LIMIT {offset}{count}"))
            }
            false => Tree::none(),
        };
        let tree = Tree::fixed(" ORDER BY {}{}", vec![items, Tree::optional(limit)]);
        (Tree::optional(tree), is_total)
    }

    /// Generates a scalar subquery, which uses an aggregate to return exactly one value.
    pub(super) fn scalar_subquery(&mut self, letter: char, depth: usize) -> Tree {
        let (from, seen) = self.from(depth.min(1));
        self.scopes.push(seen);
        let condition = self.condition(1);
        let form = match letter {
            'i' => "COUNT({})",
            'n' => *self.chance.pick(&["SUM({})", "MAX({})", "AVG({})"]),
            'd' | 'h' => "MIN({})",
            _ => "MAX(HEX({}))",
        };
        let value = self.of_own_rows(|maker| maker.value(letter, 0));
        let value = Tree::value(form, vec![value]);
        self.scopes.pop();
        let condition = Tree::optional(Tree::fixed(" WHERE {}", vec![condition]));
        let query = Tree::form(Kind::Query, "SELECT {} FROM {}{}", vec![value, from, condition]);
        Tree::value("({})", vec![query])
    }

    pub(super) fn subquery_condition(&mut self, depth: usize) -> Tree {
        let draw = self.chance.below(10);
        let width = if draw == 9 { 2 } else { 1 };
        // MySQL does not allow LIMIT in IN, ANY and ALL subqueries.
        let may_limit = std::mem::replace(&mut self.may_limit, draw < 3);
        let query = self.query(depth.min(1), Some(width));
        self.may_limit = may_limit;
        match draw {
            0..3 => {
                let word = *self.chance.pick(&["EXISTS", "EXISTS", "NOT EXISTS"]);
                Tree::value(&format!("({word} ({{}}))"), vec![query.tree])
            }
            3..7 => {
                let word = *self.chance.pick(&["IN", "IN", "NOT IN"]);
                let fitting = self
                    .seen_of(query.outputs[0].class)
                    .filter(|_| self.chance.percent(70));
                let value = fitting.unwrap_or_else(|| self.value('a', 0));
                Tree::value(&format!("({{}} {word} ({{}}))"), vec![value, query.tree])
            }
            7..9 => {
                let operator = *self.chance.pick(&["=", "<", ">=", "<>"]);
                let word = *self.chance.pick(&["ANY", "ALL"]);
                // Compare the subquery with a value of the same type. MySQL rewrites an ANY or ALL subquery
                // to MIN or MAX, which changes the result if the types differ.
                let class = query.outputs[0].class;
                let value = self
                    .seen_of(class)
                    .unwrap_or_else(|| literal(&mut self.chance, class));
                Tree::value(
                    &format!("({{}} {operator} {word} ({{}}))"),
                    vec![value, query.tree],
                )
            }
            _ => {
                let pair = vec![self.value('a', 0), self.value('a', 0), query.tree];
                Tree::value("(({}, {}) IN ({}))", pair)
            }
        }
    }
}
