//! Generates random expressions. Most operands have the expected type, but some deliberately have an
//! arbitrary type.

use super::functions::{AGGREGATES, CONDITIONS, FUNCTIONS, Function, NOT_MARIADBS, TypeCodeLetter, WINDOWS};
use super::query::is_strict;
use super::types::{CLASSES, SqlTypeClass, literal};
use super::{Dialect, SqlGenerator, VisibleExpression};
use crate::tree::Tree;

fn fits(letter: TypeCodeLetter, class: SqlTypeClass) -> bool {
    match letter {
        'i' => matches!(class, SqlTypeClass::Int | SqlTypeClass::Year | SqlTypeClass::Bit),
        'n' => matches!(
            class,
            SqlTypeClass::Int | SqlTypeClass::Decimal | SqlTypeClass::Double | SqlTypeClass::Year
        ),
        't' => matches!(
            class,
            SqlTypeClass::Text | SqlTypeClass::Enum | SqlTypeClass::Set | SqlTypeClass::Binary
        ),
        'd' => matches!(class, SqlTypeClass::Date | SqlTypeClass::Datetime),
        'h' => matches!(class, SqlTypeClass::Time | SqlTypeClass::Datetime),
        'j' => class == SqlTypeClass::Json,
        'e' => matches!(class, SqlTypeClass::Enum | SqlTypeClass::Set),
        _ => true,
    }
}

/// Returns the class of SQL types that a function template's one-letter result type code stands for.
fn class_of(letter: TypeCodeLetter) -> SqlTypeClass {
    match letter {
        'i' | 's' | 'b' => SqlTypeClass::Int,
        'n' => SqlTypeClass::Decimal,
        'd' => SqlTypeClass::Datetime,
        'h' => SqlTypeClass::Time,
        'j' => SqlTypeClass::Json,
        _ => SqlTypeClass::Text,
    }
}

/// Returns the name under which `--without` disables a function template.
fn name(form: &str) -> &str {
    let end = form.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    match &form[..end.unwrap_or(form.len())] {
        "" => form.trim_matches(|c| "({}) ".contains(c)),
        name => name,
    }
}

impl SqlGenerator {
    pub(super) fn function(&mut self, of: &[Function], result: TypeCodeLetter) -> Option<Function> {
        let is_on = |form: &str| self.is_on(name(form));
        let fitting = of
            .iter()
            .filter(|(form, _, gives)| is_on(form) && (result == 'a' || *gives == result || *gives == 'a'));
        let fitting: Vec<Function> = fitting.copied().collect();
        (!fitting.is_empty()).then(|| *self.chance.pick(&fitting))
    }

    /// Picks a column or expression in scope that has the type given by the one-letter code `letter`, usually
    /// from the innermost query.
    pub(super) fn seen(&mut self, letter: TypeCodeLetter, may_be_loose: bool) -> Option<VisibleExpression> {
        let last = self.scopes.len().checked_sub(1)?;
        let level = match self.chance.percent(80) {
            true => last,
            false => self.chance.below(last + 1),
        };
        let fitting = self.scopes[level]
            .iter()
            .filter(|seen| fits(letter, seen.class) && (may_be_loose || !seen.is_loose));
        let fitting: Vec<VisibleExpression> = fitting.cloned().collect();
        (!fitting.is_empty()).then(|| self.chance.pick(&fitting).clone())
    }

    /// Picks a column of the given type class from the innermost query.
    pub(super) fn seen_of(&mut self, class: SqlTypeClass) -> Option<Tree> {
        let fitting = self.scopes.last()?.iter().filter(|seen| seen.class == class);
        let fitting: Vec<Tree> = fitting.map(|seen| seen.tree.clone()).collect();
        (!fitting.is_empty()).then(|| self.chance.pick(&fitting).clone())
    }

    pub(super) fn atom(&mut self, letter: TypeCodeLetter, may_be_loose: bool) -> Tree {
        if letter == 's' {
            let number = *self.chance.pick(&["0", "1", "2", "3", "5", "-1", "16", "10"]);
            return Tree::leaf(Tree::text(number));
        }
        if self.chance.percent(75)
            && let Some(seen) = self.seen(letter, may_be_loose)
        {
            return seen.tree;
        }
        self.constant(letter)
    }

    fn constant(&mut self, letter: TypeCodeLetter) -> Tree {
        if self.chance.percent(6) {
            return Tree::leaf(Tree::text("NULL"));
        }
        let variables = self.variables.iter().filter(|(_, class)| fits(letter, *class));
        let variables: Vec<String> = variables.map(|(name, _)| name.clone()).collect();
        if !variables.is_empty() && self.may("user variable", 5) {
            return Tree::leaf(Tree::text(self.chance.pick(&variables).clone()));
        }
        let fitting: Vec<SqlTypeClass> = CLASSES
            .iter()
            .copied()
            .filter(|class| {
                fits(letter, *class) && (self.dialect != Dialect::MariaDb || *class != SqlTypeClass::Json)
            })
            .collect();
        let class = *self.chance.pick(&fitting);
        literal(&mut self.chance, class)
    }

    /// Generates an expression of the type given by the one-letter code `letter`, or occasionally an
    /// expression of any type.
    pub(super) fn value(&mut self, letter: TypeCodeLetter, depth: usize) -> Tree {
        if letter == 'e' {
            return self.atom(letter, false);
        }
        let letter = match letter != 's' && letter != 'b' && self.may("mixed types", 12) {
            true => {
                self.mixes += 1;
                'a'
            }
            false => letter,
        };
        if letter == 'b' {
            return self.condition(depth);
        }
        if depth == 0 || letter == 's' || self.chance.percent(35) {
            return self.atom(letter, false);
        }
        if self.may_nest && self.may("scalar subquery", 4) {
            return self.scalar_subquery(letter, depth - 1);
        }
        let not_mariadbs = self.dialect != Dialect::MariaDb && self.chance.percent(20);
        match self.function(if not_mariadbs { NOT_MARIADBS } else { FUNCTIONS }, letter) {
            Some(function) => {
                // COALESCE and similar functions take the type of their arguments, which may differ from the
                // requested type.
                self.mixes += usize::from(function.2 == 'a');
                self.call(function, depth)
            }
            None => self.atom(letter, false),
        }
    }

    fn call(&mut self, (form, arguments, _): Function, depth: usize) -> Tree {
        let arguments = arguments
            .chars()
            .map(|letter| self.value(letter, depth.saturating_sub(1)))
            .collect();
        Tree::value(form, arguments)
    }

    /// Generates an aggregate call and returns it with its type class.
    pub(super) fn aggregate(&mut self, depth: usize) -> (Tree, SqlTypeClass) {
        let function = self.function(AGGREGATES, 'a').unwrap_or(AGGREGATES[0]);
        let call = self.of_own_rows(|maker| maker.call(function, depth));
        (call, class_of(function.2))
    }

    /// Generates a window function over the current query's rows. Returns `None` if no column is suitable for
    /// ORDER BY.
    pub(super) fn windowed(&mut self) -> Option<(Tree, SqlTypeClass)> {
        let function = self.function(WINDOWS, 'a')?;
        let (form, arguments, result) = function;
        let rows = self.scopes.last()?;
        let sorting = rows.iter().filter(|seen| is_strict(seen.class) && !seen.is_loose);
        let sorting: Vec<VisibleExpression> = sorting.cloned().collect();
        if sorting.is_empty() {
            return None;
        }
        let order = self.chance.pick(&sorting).clone();
        let arguments = arguments.chars().map(|letter| match letter {
            'o' => order.tree.clone(),
            // Use a column, because a number in a window's PARTITION BY would be read as a position.
            'a' => self
                .of_own_rows(|maker| maker.seen('a', false))
                .map_or(order.tree.clone(), |seen| seen.tree),
            _ => self.of_own_rows(|maker| maker.atom(letter, false)),
        });
        let tree = Tree::value(form, arguments.collect());
        let class = if result == 'a' {
            order.class
        } else {
            class_of(result)
        };
        Some((tree, class))
    }

    /// Runs `make` with only the innermost query's columns in scope, to generate an aggregate's arguments. An
    /// aggregate over only outer columns would belong to the outer query, and would behave differently in
    /// that query's WHERE clause and select list.
    pub(super) fn of_own_rows<T>(&mut self, make: impl FnOnce(&mut SqlGenerator) -> T) -> T {
        let own = self.scopes.split_off(self.scopes.len().saturating_sub(1));
        let around = std::mem::replace(&mut self.scopes, own);
        let made = make(self);
        let own = std::mem::replace(&mut self.scopes, around);
        self.scopes.extend(own);
        made
    }

    /// Generates an expression of any type and returns it with its type class.
    pub(super) fn any_value(&mut self, depth: usize) -> (Tree, SqlTypeClass) {
        if (depth == 0 || self.chance.percent(60))
            && let Some(seen) = self.seen('a', false)
        {
            return (seen.tree, seen.class);
        }
        let letter = *self.chance.pick(&['i', 'n', 't', 'd', 'h']);
        let mixes = self.mixes;
        let value = self.value(letter, depth);
        // If the expression mixes types, classify it as a string, so that it is not relied on for a
        // deterministic order. It may really be JSON or a string, for which distinct values can tie in the
        // sort order.
        let letter = if self.mixes == mixes { letter } else { 't' };
        (value, class_of(letter))
    }

    pub(super) fn condition(&mut self, depth: usize) -> Tree {
        let draw = self.chance.below(100);
        match draw {
            0..8 if depth > 0 && self.may_nest && self.may("subquery", 100) => {
                self.subquery_condition(depth - 1)
            }
            0..35 if depth > 0 => match self.function(CONDITIONS, 'b') {
                Some(function) => self.call(function, depth),
                None => self.comparison(depth),
            },
            _ => self.comparison(depth),
        }
    }

    /// Generates a comparison. Both sides usually have the same type, and the most common form compares a
    /// column with a literal.
    fn comparison(&mut self, depth: usize) -> Tree {
        let depth = if self.chance.percent(60) {
            0
        } else {
            depth.saturating_sub(1)
        };
        let (left, letter, class) = match self.seen('a', true) {
            Some(seen) if depth == 0 || self.chance.percent(50) => {
                (seen.tree, letter_of(seen.class), Some(seen.class))
            }
            _ => {
                let letter = *self.chance.pick(&['i', 'n', 't', 'd', 'h']);
                (self.value(letter, depth), letter, None)
            }
        };
        let (letter, class) = match self.may("mixed types", 20) {
            true => ('a', None),
            false => (letter, class),
        };
        let same = left.clone();
        let other = |maker: &mut SqlGenerator| {
            let value = match depth {
                0 if maker.chance.percent(50) => match class {
                    Some(class) => literal(&mut maker.chance, class),
                    None => maker.constant(letter),
                },
                0 => maker.atom(letter, true),
                _ => maker.value(letter, depth),
            };
            // Usually avoid comparing a column with itself, because that tests little.
            match value == same && maker.chance.percent(90) {
                true => maker.constant(letter),
                false => value,
            }
        };
        let draw = self.chance.below(100);
        match draw {
            0..10 if self.may("BETWEEN", 100) => {
                let word = *self.chance.pick(&["BETWEEN", "NOT BETWEEN"]);
                Tree::value(
                    &format!("({{}} {word} {{}} AND {{}})"),
                    vec![left, other(self), other(self)],
                )
            }
            0..25 if self.may("IN", 100) => {
                let word = *self.chance.pick(&["IN", "IN", "NOT IN"]);
                let items = (0..self.chance.between(1, 4)).map(|_| other(self)).collect();
                Tree::value(
                    &format!("({{}} {word} ({{}}))"),
                    vec![left, Tree::list(items, ", ", 1)],
                )
            }
            25..29 if self.may("row comparison", 100) => {
                let operator = *self.chance.pick(&["=", "<", "<=>", "<>", ">="]);
                let form = format!("(({{}}, {{}}) {operator} ({{}}, {{}}))");
                let (a, b) = (self.atom('a', true), self.atom('a', true));
                Tree::value(&form, vec![left, a, other(self), b])
            }
            _ => {
                let operator = *self
                    .chance
                    .pick(&["=", "=", "=", "<", ">", "<=", ">=", "<>", "<=>"]);
                Tree::value(&format!("({{}} {operator} {{}})"), vec![left, other(self)])
            }
        }
    }
}

fn letter_of(class: SqlTypeClass) -> TypeCodeLetter {
    let letters = ['i', 'n', 't', 'd', 'h', 'j'];
    letters
        .into_iter()
        .find(|letter| fits(*letter, class))
        .unwrap_or('a')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Style;

    #[test]
    fn case_over_mixed_types_is_not_treated_as_totally_ordered() {
        let without = ["scalar subquery".to_owned(), "subquery".to_owned()];
        let mut choices = 0;
        for seed in 0..1000 {
            let (tree, class) = SqlGenerator::new(seed, Dialect::Ilmenite, &without).any_value(1);
            let sql = tree.sql(Style::Plain);
            if sql.starts_with("CASE WHEN ") && sql.contains(" ELSE ") {
                choices += 1;
                assert!(!is_strict(class), "{sql}");
            }
        }
        assert!(choices > 0);
    }
}
