//! Statements as trees of text. The generator says where something may be left out or stand for something else; the reducer
//! cuts statements down by that alone, and the same tree is written in several ways: with other access paths, or with
//! parameters in place of literals.

use std::fmt::Write;
use std::ops::Range;

/// What may stand in whose place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An expression, also a condition.
    Value,
    Query,
    From,
    /// Nothing stands in its place but itself.
    Fixed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Tree {
    Text(String),
    /// A literal that may be sent as a parameter.
    Literal(String),
    Node {
        kind: Kind,
        parts: Vec<Tree>,
    },
    /// Items that may go, down to `least`.
    List {
        items: Vec<Tree>,
        between: &'static str,
        least: usize,
    },
    /// May give way to a text, which is mostly empty.
    Optional {
        tree: Box<Tree>,
        instead: &'static str,
    },
    /// What belongs to a column of a table: in CREATE TABLE, and in each row of an INSERT. It goes everywhere or nowhere.
    Column {
        of: (usize, usize),
        tree: Box<Tree>,
    },
    /// Behind a table's name: the keys that a hint may name.
    Keys(Vec<String>),
    /// Behind SELECT.
    Order,
}

/// How to write a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    /// No table is read by an index.
    NoIndex,
    /// Each table is read by its key of that number, counted around.
    Index(usize),
    /// Tables are joined in the order in which they stand.
    Straight,
    /// As `NoIndex`, and a planner has nothing to rewrite: a condition is computed for each row as it stands, a subquery as a whole.
    Opaque,
}

impl Tree {
    pub(crate) fn text(text: impl Into<String>) -> Tree {
        Tree::Text(text.into())
    }

    /// A text with `{}` where the parts stand.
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

    /// A value without parts.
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

    /// This, or something simpler.
    pub(crate) fn or(self, instead: &'static str) -> Tree {
        let tree = Box::new(self);
        Tree::Optional { tree, instead }
    }

    /// Nothing.
    pub(crate) fn none() -> Tree {
        Tree::text("")
    }

    pub(crate) fn sql(&self, style: Style) -> String {
        let mut text = String::new();
        self.write(style, &mut text, &mut None);
        text
    }

    /// With `?` for literals, and these.
    pub(crate) fn with_parameters(&self) -> (String, Vec<String>) {
        let (mut text, mut parameters) = (String::new(), Some(Vec::new()));
        self.write(Style::Plain, &mut text, &mut parameters);
        (text, parameters.unwrap_or_default())
    }

    fn write(&self, style: Style, text: &mut String, parameters: &mut Option<Vec<String>>) {
        match self {
            Tree::Text(own) => text.push_str(own),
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
            // Groups by sorting: a temporary table changes the types of what it holds.
            Tree::Order if style == Style::Opaque => text.push_str("SQL_BIG_RESULT "),
            Tree::Order => {}
        }
    }

    /// How many columns' numbers there are below.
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

    fn children(&self) -> &[Tree] {
        match self {
            Tree::Node { parts, .. } => parts,
            Tree::List { items, .. } => items,
            Tree::Optional { tree, .. } | Tree::Column { tree, .. } => std::slice::from_ref(tree),
            Tree::Text(_) | Tree::Literal(_) | Tree::Keys(_) | Tree::Order => &[],
        }
    }

    fn with_child(&self, at: usize, child: Tree) -> Tree {
        let mut tree = self.clone();
        match &mut tree {
            Tree::Node { parts, .. } => parts[at] = child,
            Tree::List { items, .. } => items[at] = child,
            Tree::Optional { tree: own, .. } | Tree::Column { tree: own, .. } => **own = child,
            Tree::Text(_) | Tree::Literal(_) | Tree::Keys(_) | Tree::Order => {}
        }
        tree
    }

    /// One after the other, the trees that are one cut smaller; the largest cuts first, as far as they stand one above the other.
    pub(crate) fn smaller(&self, nth: usize) -> Option<Tree> {
        self.cut(&mut { nth })
    }

    fn cut(&self, left: &mut usize) -> Option<Tree> {
        // Lists are long: only the one is made that is asked for.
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

    /// How often it names a table.
    pub(crate) fn tables(&self) -> usize {
        usize::from(matches!(self, Tree::Keys(_))) + self.children().iter().map(Tree::tables).sum::<usize>()
    }

    /// Of what stands in FROM: whether it is one query with its name, and no join.
    pub(crate) fn is_derived_table(&self) -> bool {
        matches!(self.children(), [one] if one.children().first() == Some(&Tree::text("(")))
    }

    /// The queries in it that stand in no other.
    pub(crate) fn queries(&self) -> Vec<Tree> {
        let mut found = Vec::new();
        self.nearest(Kind::Query, &mut found);
        found
    }

    /// The nodes of that kind that have none of it above them.
    fn nearest(&self, wanted: Kind, found: &mut Vec<Tree>) {
        match self {
            Tree::Node { kind, .. } if *kind == wanted => found.push(self.clone()),
            // What a query within an expression says has a meaning there only.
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

/// What stands around a node behind that text, so that it means the same and no planner looks into it.
fn hiding(kind: Kind, before: &str) -> (&'static str, &'static str) {
    let follows = |words: &[&str]| words.iter().any(|word| before.ends_with(word));
    match kind {
        // By itself in IF a document is as true as its number; in AND as it is in WHERE.
        Kind::Value if follows(&[" WHERE ", " ON ", " HAVING "]) => ("IF((", ") AND TRUE, 1, 0)"),
        Kind::Query if follows(&[" IN (", " ANY (", " ALL (", "EXISTS ("]) && !follows(&["UNION ALL ("]) => {
            ("SELECT * FROM (", ") AS whole")
        }
        _ => ("", ""),
    }
}

/// Halves first, single items last.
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
    fn cuts_leave_out_what_may_go_and_put_parts_in_place_of_the_whole() {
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
    fn whole_conditions_and_subqueries_are_hidden_from_a_planner() {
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
    fn a_column_goes_from_all_rows() {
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
