//! Generates the statements that both clients and programs run. A statement on several rows has an ORDER BY,
//! so that the order of its triggers and function calls is defined.

use super::generator::{Generator, Scope, TABLES};
use super::variants::with_error_probe;

impl Scope {
    /// Returns the scope of expressions in a statement that uses `table`.
    pub(super) fn using(&self, table: usize) -> Scope {
        Scope {
            level: self.level.max(table + 1),
            table: Some(table),
            ..self.clone()
        }
    }

    /// Returns the scope of expressions that are evaluated for a row of `table`.
    fn in_row_of(&self, table: usize) -> Scope {
        let mut scope = self.using(table);
        scope
            .integers
            .extend(["id", "a", "b"].map(|column| format!("t{table}.{column}")));
        scope.strings.push(format!("t{table}.s"));
        scope
    }
}

impl Generator {
    pub(super) fn dml(&mut self, scope: &Scope) -> String {
        let table = match self.rng.percent(2) {
            true => self.rng.below(TABLES),
            false if scope.level >= TABLES => return self.log(scope),
            false => self.rng.between(scope.level, TABLES - 1),
        };
        let ignore = if self.rng.percent(15) { " IGNORE" } else { "" };
        let other = (table + self.rng.between(1, TABLES - 1)) % TABLES;
        let join = format!("t{table} JOIN t{other} o ON o.id = t{table}.id");
        let sql = match self.rng.below(25) {
            0..5 => format!("INSERT{ignore} INTO t{table} {}", self.rows(scope, table)),
            5..7 => format!("REPLACE INTO t{table} {}", self.rows(scope, table)),
            7..10 => {
                let rows = self.values(scope, table);
                let assignments = self.assignments(scope, table);
                format!("INSERT{ignore} INTO t{table} {rows} ON DUPLICATE KEY UPDATE {assignments}")
            }
            10..15 => {
                let (assignments, filter) = (self.assignments(scope, table), self.filter(scope));
                format!("UPDATE{ignore} t{table} SET {assignments} {filter}")
            }
            15..18 => format!("DELETE FROM t{table} {}", self.filter(scope)),
            18 => format!(
                "UPDATE {join} SET t{table}.b = o.a WHERE t{table}.id = {}",
                self.key(scope)
            ),
            19..24 => self.write_with_calls(scope, table),
            _ => format!(
                "DELETE t{table} FROM {join} WHERE t{table}.id = {}",
                self.key(scope)
            ),
        };
        match !scope.is_top_level && sql.contains("IGNORE") {
            true => with_error_probe(&sql),
            false => sql,
        }
    }

    /// Returns a query with one integer column. The cast is needed because `1 + NULL` is a DOUBLE in MySQL.
    pub(super) fn query(&mut self, scope: &Scope) -> String {
        if self.rng.percent(40) {
            return format!("SELECT CAST({} AS SIGNED)", self.value(scope));
        }
        let table = self.rng.below(TABLES);
        if self.rng.percent(50) {
            return self.query_with_calls(scope, table);
        }
        let value = self.value(&scope.in_row_of(table));
        format!(
            "SELECT CAST({value} AS SIGNED) FROM t{table} {}",
            self.filter(scope)
        )
    }

    pub(super) fn call(&mut self, scope: &Scope) -> String {
        let callable = (self.procedures.iter()).filter(|procedure| {
            procedure.level >= scope.level && (scope.is_top_level || !procedure.is_top_level)
        });
        let names: Vec<_> = callable.map(|procedure| procedure.name.clone()).collect();
        if names.is_empty() || scope.variables.is_empty() {
            return self.log(scope);
        }
        let argument = self.value(scope);
        let (output, both) = (self.rng.pick(&scope.variables), self.rng.pick(&scope.variables));
        format!("CALL {}({argument}, {output}, {both})", self.rng.pick(&names))
    }

    /// Returns a statement that records the scope's values in a table, where a rollback undoes it.
    pub(super) fn log(&mut self, scope: &Scope) -> String {
        format!("INSERT INTO log (entry) VALUES ({})", self.entry(scope))
    }

    /// Returns a statement that records the scope's values in a user variable, where a rollback keeps it.
    pub(super) fn trace(&mut self, scope: &Scope) -> String {
        format!(
            "SET @trace = RIGHT(CONCAT_WS(' ', @trace, {}), 500)",
            self.entry(scope)
        )
    }

    fn entry(&mut self, scope: &Scope) -> String {
        let values = scope.integers.iter().chain(&scope.strings);
        let values: String = values.map(|value| format!(", IFNULL({value}, '-')")).collect();
        format!("CONCAT_WS(',', '{}'{values}, '')", self.name("e"))
    }

    /// Returns a primary key value that often exists.
    pub(super) fn key(&mut self, scope: &Scope) -> String {
        match self.rng.percent(50) {
            true => self.rng.between(1, 12).to_string(),
            false => format!("IFNULL({}, 1) % 13", self.integer(scope, 1)),
        }
    }

    fn filter(&mut self, scope: &Scope) -> String {
        let (operator, key) = (*self.rng.pick(&["=", "=", "=", ">=", "<"]), self.key(scope));
        format!(
            "WHERE id {operator} {key} ORDER BY id LIMIT {}",
            self.rng.between(1, 4)
        )
    }

    fn rows(&mut self, scope: &Scope, table: usize) -> String {
        if self.rng.percent(80) {
            return self.values(scope, table);
        }
        let (source, shift) = (self.rng.below(TABLES), self.rng.below(8));
        let filter = self.filter(scope);
        format!("(id, a, b, s) SELECT id + {shift}, a + {shift}, b, s FROM t{source} {filter}")
    }

    fn values(&mut self, scope: &Scope, table: usize) -> String {
        let (scope, omits_b) = (scope.using(table), self.rng.percent(20));
        let mut rows = Vec::new();
        for _ in 0..*self.rng.pick(&[1, 1, 2, 3]) {
            let mut row = vec![self.key(&scope), self.value(&scope), self.string(&scope)];
            row.extend((!omits_b).then(|| self.integer(&scope, 1)));
            rows.push(format!("({})", row.join(", ")));
        }
        format!(
            "(id, a, s{}) VALUES {}",
            if omits_b { "" } else { ", b" },
            rows.join(", ")
        )
    }

    fn assignments(&mut self, scope: &Scope, table: usize) -> String {
        let scope = scope.in_row_of(table);
        match self.rng.below(10) {
            0 => "id = id + 6".into(),
            1 => format!("s = {}", self.string(&scope)),
            2 => "a = a".into(),
            3..5 => format!("a = {}, b = {}", self.value(&scope), self.integer(&scope, 1)),
            _ => format!("{} = {}", *self.rng.pick(&["a", "b"]), self.value(&scope)),
        }
    }
}
