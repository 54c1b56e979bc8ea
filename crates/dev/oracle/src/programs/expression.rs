//! Generates expressions over the names in a scope. They use few operators, because other generators test the
//! built-in functions.

use super::generator::{Generator, Scope, TABLES};

impl Generator {
    /// Returns an integer expression without side effects, nested at most `depth` levels deep.
    pub(super) fn integer(&mut self, scope: &Scope, depth: usize) -> String {
        if depth == 0 || self.rng.percent(40) {
            return match self.rng.below(100) {
                0..60 if !scope.integers.is_empty() => self.rng.pick(&scope.integers).clone(),
                94..96 => "200".into(),
                96.. => "NULL".into(),
                _ => self.rng.below(9).to_string(),
            };
        }
        let (left, right) = (self.integer(scope, depth - 1), self.integer(scope, depth - 1));
        match self.rng.below(6) {
            0 => format!("IFNULL({left}, {right})"),
            1 => format!("IF({}, {left}, {right})", self.condition(scope)),
            2 => format!("(({left} + {right}) % 9)"),
            3 => format!("({left} - {right})"),
            _ => format!("({left} + {right})"),
        }
    }

    /// Returns an integer expression that may call a function or read a table. It must be used where the
    /// number of evaluations is defined.
    pub(super) fn value(&mut self, scope: &Scope) -> String {
        let operand = self.integer(scope, 2);
        match self.rng.below(100) {
            0..22 => format!("{}({operand})", self.function(scope)),
            22..25 => format!(
                "{}({}({operand})) + 1",
                self.function(scope),
                self.function(scope)
            ),
            _ => operand,
        }
    }

    /// Returns the name of a function that has side effects, or that reads the statement's own table.
    pub(super) fn function(&mut self, scope: &Scope) -> String {
        let callable = Vec::from_iter(
            self.functions
                .iter()
                .filter(|function| function.level >= scope.level),
        );
        match (self.rng.below(10), scope.table) {
            (0..3, Some(table)) => format!("read_t{table}"),
            (0..7, _) if !callable.is_empty() => self.rng.pick(&callable).name.clone(),
            _ => (*self.rng.pick(&["traced", "numbered"])).into(),
        }
    }

    /// Returns a value as [`Self::value`] does, or a subquery.
    pub(super) fn value_or_subquery(&mut self, scope: &Scope) -> String {
        if self.rng.percent(80) {
            return self.value(scope);
        }
        let (table, bound) = (self.rng.below(TABLES), self.integer(scope, 1));
        let result = self.rng.pick(&["COUNT(*)", "MAX(a)", "MIN(b)", "a"]);
        format!("(SELECT {result} FROM t{table} WHERE id >= {bound})")
    }

    pub(super) fn condition(&mut self, scope: &Scope) -> String {
        let (left, right) = (self.integer(scope, 0), self.integer(scope, 0));
        match self.rng.below(8) {
            0 => format!("{left} IS NULL"),
            1 => format!("{left} IN ({right}, 2, 3)"),
            2 => format!("NOT ({left} <=> {right})"),
            _ => format!("{left} {} {right}", self.rng.pick(&["<", "<=", "=", "<>", ">"])),
        }
    }

    pub(super) fn string(&mut self, scope: &Scope) -> String {
        let text = match self.rng.below(10) {
            0..6 if !scope.strings.is_empty() => self.rng.pick(&scope.strings).clone(),
            9 => "'far too long a string'".into(),
            _ => (*self.rng.pick(&["'a'", "'Bb'", "''", "'é'"])).into(),
        };
        match self.rng.percent(30) {
            true => format!("CONCAT({text}, {})", self.integer(scope, 0)),
            false => text,
        }
    }
}
