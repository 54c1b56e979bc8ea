//! Represents statements as trees of SQL text.
//!
//! The generator marks which parts can be omitted or replaced, and the reducer relies only on these marks. A
//! tree can be rendered in several ways: with different access paths, or with parameters instead of literals.

use std::fmt::Write;
use std::ops::Range;

use crate::parameters::{marker, typed_value};

/// The syntactic category of a node. The reducer may replace a node with a descendant of the same category.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An expression or predicate.
    Value,
    Query,
    From,
    /// A node that test case minimization never replaces with a descendant.
    Fixed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Tree {
    Text(String),
    /// A literal that may be sent as a parameter.
    Literal(String),
    /// A literal that is always sent as a typed parameter. The reducer may turn it into SQL text.
    Parameter(String),
    Node {
        kind: Kind,
        parts: Vec<Tree>,
    },
    /// A list from which the reducer may remove items, down to `least` items.
    List {
        items: Vec<Tree>,
        between: &'static str,
        least: usize,
    },
    /// A subtree that the reducer may replace with the text `instead`, which is usually empty.
    Optional {
        tree: Box<Tree>,
        instead: &'static str,
    },
    /// A fragment that belongs to one table column, in CREATE TABLE or in a row of an INSERT. The reducer
    /// removes all fragments of a column together.
    Column {
        of: (usize, usize),
        tree: Box<Tree>,
    },
    /// The position of an index hint after a table name, with the indexes that the hint may name.
    Keys(Vec<String>),
    /// The position of a modifier such as `STRAIGHT_JOIN` after SELECT.
    Order,
}

/// The way in which a tree is rendered as SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    /// Disables indexes on all tables.
    NoIndex,
    /// Forces each table to use its n-th index, modulo its number of indexes.
    Index(usize),
    /// Joins the tables in the order in which they are written.
    Straight,
    /// Disables indexes and also prevents optimizer rewrites. Predicates are evaluated unchanged for each
    /// row, and subqueries are evaluated in full.
    Opaque,
}

impl Tree {
    pub(crate) fn text(text: impl Into<String>) -> Tree {
        Tree::Text(text.into())
    }

    /// Builds a node from a template in which each `{}` is replaced by the next part.
    pub(crate) fn form(kind: Kind, form: &str, parts: Vec<Tree>) -> Tree {
        let mut parts = parts.into_iter();
        let mut all = Vec::new();
        for (at, text) in form.split("{}").enumerate() {
            if at > 0 {
                all.extend(parts.next());
            }
            if !text.is_empty() {
                all.push(Tree::text(text));
            }
        }
        Tree::Node { kind, parts: all }
    }

    pub(crate) fn value(form: &str, parts: Vec<Tree>) -> Tree {
        Tree::form(Kind::Value, form, parts)
    }

    /// Builds an expression node that has no subexpressions.
    pub(crate) fn leaf(tree: Tree) -> Tree {
        Tree::Node {
            kind: Kind::Value,
            parts: vec![tree],
        }
    }

    pub(crate) fn fixed(form: &str, parts: Vec<Tree>) -> Tree {
        Tree::form(Kind::Fixed, form, parts)
    }

    pub(crate) fn list(items: Vec<Tree>, between: &'static str, least: usize) -> Tree {
        Tree::List {
            items,
            between,
            least,
        }
    }

    pub(crate) fn optional(tree: Tree) -> Tree {
        tree.or("")
    }

    /// Marks this tree as replaceable by the simpler text `instead`.
    pub(crate) fn or(self, instead: &'static str) -> Tree {
        let tree = Box::new(self);
        Tree::Optional { tree, instead }
    }

    /// Returns an empty tree.
    pub(crate) fn none() -> Tree {
        Tree::text("")
    }

    pub(crate) fn sql(&self, style: Style) -> String {
        let mut text = String::new();
        self.write(style, &mut text, &mut None);
        text
    }

    /// Renders the SQL with `?` in place of literals, and also returns the literals.
    pub(crate) fn with_parameters(&self) -> (String, Vec<String>) {
        let (mut text, mut parameters) = (String::new(), Some(Vec::new()));
        self.write(Style::Plain, &mut text, &mut parameters);
        (text, parameters.unwrap_or_default())
    }

    fn write(&self, style: Style, text: &mut String, parameters: &mut Option<Vec<String>>) {
        match self {
            Tree::Text(own) => text.push_str(own),
            Tree::Parameter(literal) => text.push_str(&marker(literal)),
            Tree::Literal(literal) => match parameters {
                Some(parameters) => {
                    text.push('?');
                    parameters.push(literal.clone());
                }
                None => text.push_str(literal),
            },
            Tree::Node { kind, parts } => {
                let (open, close) = match style {
                    Style::Opaque => hiding(*kind, text),
                    _ => ("", ""),
                };
                text.push_str(open);
                parts.iter().for_each(|part| part.write(style, text, parameters));
                text.push_str(close);
            }
            Tree::List { items, between, .. } => {
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        text.push_str(between);
                    }
                    item.write(style, text, parameters);
                }
            }
            Tree::Optional { tree, .. } | Tree::Column { tree, .. } => tree.write(style, text, parameters),
            Tree::Keys(keys) => match style {
                // Writing to a String cannot fail.
                Style::Index(nth) if !keys.is_empty() => {
                    let _ = write!(text, " FORCE INDEX ({})", keys[nth % keys.len()]);
                }
                Style::NoIndex | Style::Opaque if !keys.is_empty() => text.push_str(" USE INDEX ()"),
                _ => {}
            },
            Tree::Order if style == Style::Straight => text.push_str("STRAIGHT_JOIN "),
            // Force sort-based grouping with `SQL_BIG_RESULT`, because grouping through an internal temporary
            // table changes the types of the values stored in it.
            Tree::Order if style == Style::Opaque => text.push_str("SQL_BIG_RESULT "),
            Tree::Order => {}
        }
    }

    /// Collects the distinct (table, column) numbers that occur in this tree.
    pub(crate) fn columns(&self, found: &mut Vec<(usize, usize)>) {
        if let Tree::Column { of, .. } = self
            && !found.contains(of)
        {
            found.push(*of);
        }
        self.children().iter().for_each(|child| child.columns(found));
    }

    pub(crate) fn without_column(&self, column: (usize, usize)) -> Tree {
        match self {
            Tree::List {
                items,
                between,
                least,
            } => {
                let kept = items
                    .iter()
                    .filter(|item| !matches!(item, Tree::Column { of, .. } if *of == column));
                Tree::list(
                    kept.map(|item| item.without_column(column)).collect(),
                    between,
                    *least,
                )
            }
            Tree::Node { kind, parts } => Tree::Node {
                kind: *kind,
                parts: parts.iter().map(|part| part.without_column(column)).collect(),
            },
            Tree::Optional { tree, instead } => tree.without_column(column).or(instead),
            other => other.clone(),
        }
    }

    /// Returns this tree with every constant operand as a parameter, if the client can send its type.
    pub(crate) fn with_typed_parameters(&self) -> Tree {
        match self.children() {
            [Tree::Text(text) | Tree::Literal(text)] if self.is_value() && typed_value(text).is_some() => {
                Tree::leaf(Tree::Parameter(text.clone()))
            }
            _ => self.map_children(&Tree::with_typed_parameters),
        }
    }

    /// Replaces each node that has no children.
    pub(crate) fn map_leaves(&self, replace: &dyn Fn(&Tree) -> Tree) -> Tree {
        match self.children() {
            [] => replace(self),
            _ => self.map_children(&|child| child.map_leaves(replace)),
        }
    }

    fn map_children(&self, replace: &dyn Fn(&Tree) -> Tree) -> Tree {
        let mut tree = self.clone();
        match &mut tree {
            Tree::Node { parts, .. } | Tree::List { items: parts, .. } => {
                parts.iter_mut().for_each(|part| *part = replace(part));
            }
            Tree::Optional { tree: own, .. } | Tree::Column { tree: own, .. } => **own = replace(own),
            _ => {}
        }
        tree
    }

    pub(crate) fn is_value(&self) -> bool {
        matches!(
            self,
            Tree::Node {
                kind: Kind::Value,
                ..
            }
        )
    }

    /// Returns whether this is a column or a literal, whose evaluation cannot fail.
    pub(crate) fn is_leaf(&self) -> bool {
        self.children().len() == 1 && !self.sql(Style::Plain).trim_start_matches('(').contains('(')
    }

    pub(crate) fn children(&self) -> &[Tree] {
        match self {
            Tree::Node { parts, .. } => parts,
            Tree::List { items, .. } => items,
            Tree::Optional { tree, .. } | Tree::Column { tree, .. } => std::slice::from_ref(tree),
            Tree::Text(_) | Tree::Literal(_) | Tree::Parameter(_) | Tree::Keys(_) | Tree::Order => &[],
        }
    }

    fn with_child(&self, at: usize, child: Tree) -> Tree {
        let mut tree = self.clone();
        match &mut tree {
            Tree::Node { parts, .. } => parts[at] = child,
            Tree::List { items, .. } => items[at] = child,
            Tree::Optional { tree: own, .. } | Tree::Column { tree: own, .. } => **own = child,
            Tree::Text(_) | Tree::Literal(_) | Tree::Parameter(_) | Tree::Keys(_) | Tree::Order => {}
        }
        tree
    }

    /// Returns the `nth` of the trees that result from one simplification of this tree, such as removing list
    /// items. Simplifications of a node come before those of its descendants, so larger ones tend to come
    /// first.
    pub(crate) fn smaller(&self, nth: usize) -> Option<Tree> {
        self.cut(&mut { nth })
    }

    fn cut(&self, left: &mut usize) -> Option<Tree> {
        // Build only the `nth` shortened list instead of all of them, because lists can be long.
        if let Tree::List {
            items,
            between,
            least,
        } = self
        {
            let runs = runs_that_may_go(items, *least);
            if let Some(run) = runs.get(*left) {
                return Some(Tree::list(
                    [&items[..run.start], &items[run.end..]].concat(),
                    between,
                    *least,
                ));
            }
            *left -= runs.len();
        }
        let own = self.cuts();
        if *left < own.len() {
            return own.into_iter().nth(*left);
        }
        *left -= own.len();
        let mut children = self.children().iter().enumerate();
        children.find_map(|(at, child)| child.cut(left).map(|child| self.with_child(at, child)))
    }

    fn cuts(&self) -> Vec<Tree> {
        match self {
            Tree::Parameter(literal) => vec![Tree::text(literal)],
            Tree::Optional { instead, .. } => vec![Tree::text(*instead)],
            Tree::Node { kind, .. } if *kind != Kind::Fixed => {
                let mut found = Vec::new();
                if *kind == Kind::Value {
                    let length = self.sql(Style::Plain).len();
                    let simple = ["1", "NULL"].into_iter().filter(|text| text.len() < length);
                    found.extend(simple.map(|text| Tree::value(text, Vec::new())));
                }
                self.children()
                    .iter()
                    .for_each(|child| child.nearest(*kind, &mut found));
                found
            }
            _ => Vec::new(),
        }
    }

    /// Returns the number of table references.
    pub(crate) fn tables(&self) -> usize {
        usize::from(matches!(self, Tree::Keys(_))) + self.children().iter().map(Tree::tables).sum::<usize>()
    }

    /// Returns whether this FROM clause is a single derived table without a join.
    pub(crate) fn is_derived_table(&self) -> bool {
        matches!(self.children(), [one] if one.children().first() == Some(&Tree::text("(")))
    }

    /// Returns the outermost queries in this tree.
    pub(crate) fn queries(&self) -> Vec<Tree> {
        let mut found = Vec::new();
        self.nearest(Kind::Query, &mut found);
        found
    }

    /// Collects the outermost nodes of the given kind.
    fn nearest(&self, wanted: Kind, found: &mut Vec<Tree>) {
        match self {
            Tree::Node { kind, .. } if *kind == wanted => found.push(self.clone()),
            // Do not extract expressions from a subquery, because they are valid only in its scope.
            Tree::Node {
                kind: Kind::Query, ..
            } if wanted == Kind::Value => {}
            _ => self
                .children()
                .iter()
                .for_each(|child| child.nearest(wanted, found)),
        }
    }
}

/// Returns a prefix and suffix that hide a node from the optimizer without changing its meaning. `before` is
/// the SQL that precedes the node.
fn hiding(kind: Kind, before: &str) -> (&'static str, &'static str) {
    let follows = |words: &[&str]| words.iter().any(|word| before.ends_with(word));
    match kind {
        // Add `AND TRUE` to the wrapped predicate, so that a JSON value has the same truth value as it has in
        // WHERE. As the direct argument of IF, the JSON value would be converted to a number.
        Kind::Value if follows(&[" WHERE ", " ON ", " HAVING "]) => ("IF((", ") AND TRUE, 1, 0)"),
        Kind::Query if follows(&[" IN (", " ANY (", " ALL (", "EXISTS ("]) && !follows(&["UNION ALL ("]) => {
            ("SELECT * FROM (", ") AS whole")
        }
        _ => ("", ""),
    }
}

/// Returns the ranges of list items that may be removed, from halves down to single items.
fn runs_that_may_go(items: &[Tree], least: usize) -> Vec<Range<usize>> {
    let sizes = std::iter::successors(Some(items.len().div_ceil(2)), |size| Some(size / 2))
        .take_while(|size| *size > 0);
    let runs = sizes.flat_map(|size| {
        (0..items.len())
            .step_by(size)
            .map(move |from| from..(from + size).min(items.len()))
    });
    let is_column = |item: &Tree| matches!(item, Tree::Column { .. });
    runs.filter(|run| items.len() - run.len() >= least && !items[run.clone()].iter().any(is_column))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reductions_drop_optional_parts_and_hoist_subexpressions() {
        let sum = Tree::value(
            "{} + {}",
            vec![Tree::value("a", vec![]), Tree::value("b", vec![])],
        );
        let condition = Tree::optional(Tree::fixed(" WHERE {}", vec![sum]));
        let query = Tree::form(Kind::Query, "SELECT x{}", vec![condition]);
        let smaller = (0..).map_while(|nth| query.smaller(nth));
        let texts: Vec<String> = smaller.map(|tree| tree.sql(Style::Plain)).collect();
        for text in [
            "SELECT x",
            "SELECT x WHERE 1",
            "SELECT x WHERE a",
            "SELECT x WHERE b",
        ] {
            assert!(texts.contains(&text.to_owned()), "{text} is not in {texts:?}");
        }
    }

    #[test]
    fn opaque_style_hides_predicates_and_subqueries_from_the_optimizer() {
        let equal = |a| {
            Tree::value(
                "({} = {})",
                vec![Tree::value(a, vec![]), Tree::value("1", vec![])],
            )
        };
        let keys = Tree::Keys(vec!["k".into()]);
        let query = Tree::form(Kind::Query, "SELECT 1", vec![]);
        let parts = vec![
            equal("a"),
            keys,
            Tree::value("{} IN ({})", vec![equal("b"), query]),
        ];
        assert_eq!(
            Tree::form(Kind::Query, "SELECT {} FROM t{} WHERE {}", parts).sql(Style::Opaque),
            "SELECT (a = 1) FROM t USE INDEX () WHERE IF(((b = 1) IN (SELECT * FROM (SELECT 1) AS whole)) AND TRUE, 1, 0)"
        );
    }

    #[test]
    fn removing_a_column_removes_it_from_all_rows() {
        let cell = |column: usize, text: &str| Tree::Column {
            of: (0, column),
            tree: Box::new(Tree::text(text)),
        };
        let rows = Tree::list(
            vec![
                Tree::list(vec![cell(0, "a"), cell(1, "b")], ",", 1),
                Tree::list(vec![cell(0, "c"), cell(1, "d")], ",", 1),
            ],
            ";",
            1,
        );
        assert_eq!(rows.without_column((0, 0)).sql(Style::Plain), "b;d");
    }
}
