//! Generates statements that call stored functions in each of their clauses.
//!
//! In a template, `$t` is the statement's table, `$o` is another table, `$f` is a function, `$k` is a key and
//! `$n` is a small number. The view `$t_view` has the columns `id`, `a` and `fa`, which is a function of `a`.

use super::generator::{Generator, Scope, TABLES};

/// Queries with one column, whose calls must equal MySQL's in number and order.
const QUERIES: [&str; 16] = [
    "SELECT b FROM $t WHERE $f(b) > $n ORDER BY id",
    "SELECT $f(b) FROM $t WHERE $f(id) > $n ORDER BY id LIMIT $n",
    "SELECT b FROM $t WHERE id >= $k AND $f(b) > $n ORDER BY id LIMIT 1",
    "SELECT b FROM $t WHERE b > $n OR $f(a) > $n ORDER BY id",
    "SELECT IF(b > $n, $f(a), $f(id)) FROM $t ORDER BY id LIMIT $n",
    "SELECT COALESCE(b, $f(id)) FROM $t ORDER BY id",
    "SELECT NULLIF($f(b), $n) FROM $t ORDER BY id",
    "SELECT EXISTS (SELECT DISTINCT $f(b) FROM $t ORDER BY $f(a))",
    "SELECT SUM($f(b)) FROM $t",
    "SELECT $f(COUNT(*)) FROM $t",
    "SELECT (SELECT $f($t.b)) FROM $t ORDER BY id LIMIT $n",
    "SELECT fa FROM (SELECT id, $f(a) fa FROM $t) q WHERE id = $n",
    "WITH q AS (SELECT id, $f(a) fa FROM $t) SELECT fa FROM q WHERE id = $n",
    "SELECT fa FROM $t_view WHERE id = $n",
    "SELECT fa FROM $o o LEFT JOIN $t_view q ON q.id = o.id WHERE o.id = $n",
    "SELECT $f($n) UNION ALL SELECT $f(b) FROM $t WHERE id = $n",
];

/// DML whose calls must equal MySQL's in number and order, and must see the same rows.
const WRITES: [&str; 11] = [
    "UPDATE $t SET b = $n WHERE $f(b) > $n",
    "UPDATE $t SET b = $f(b) WHERE $f(id) > $n ORDER BY id LIMIT $n",
    "UPDATE $t SET a = $f(a), b = $f(a) WHERE id >= $k",
    "UPDATE $t SET b = (SELECT $f($t.b)) WHERE id >= $k",
    "UPDATE $t_view SET a = $f(a) WHERE id = $n",
    "DELETE FROM $t WHERE $f(b) > $n",
    "DELETE FROM $t WHERE id >= $k AND $f(b) > $n ORDER BY id LIMIT $n",
    "INSERT INTO $t SET id = $k, a = $f($n), s = b + 5",
    "INSERT INTO $t (id, a, b) SELECT id + 6, $f(a), b FROM $o WHERE $f(b) > $n ORDER BY id",
    "INSERT INTO $t (id, b) SELECT id + 6, (SELECT $f(b)) FROM $o ORDER BY id",
    "REPLACE INTO $t (id, b) SELECT id + $n, $f(b) FROM $o ORDER BY id LIMIT $n",
];

/// Statements whose calls can depend on MySQL's plan. The comments are the variants that select other plans.
const TRIALS: [&str; 26] = [
    "SELECT /*a: SQL_BUFFER_RESULT*/ id FROM $t /*b: USE INDEX ()*/ ORDER BY $f(b), id LIMIT $n",
    "SELECT /*a: SQL_BUFFER_RESULT*/ $f(a) FROM $t ORDER BY b, id LIMIT $n",
    "SELECT /*a: SQL_BIG_RESULT*/ $f(b) fb, COUNT(*) FROM $t GROUP BY fb ORDER BY 1, 2",
    "SELECT /*a: SQL_BIG_RESULT*/ b, MAX($f(a)) FROM $t GROUP BY b ORDER BY b",
    "SELECT /*a: SQL_BIG_RESULT*/ b FROM $t GROUP BY b HAVING $f(COUNT(*)) > 1 ORDER BY b",
    "SELECT /*a: SQL_BIG_RESULT*/ DISTINCT $f(b) FROM $t ORDER BY 1",
    "SELECT /*a: SQL_BUFFER_RESULT*/ SUM($f(b)) OVER (ORDER BY id) FROM $t ORDER BY id",
    "SELECT /*a: SQL_BUFFER_RESULT*/ RANK() OVER (ORDER BY $f(b)) FROM $t ORDER BY id",
    "SELECT b FROM $t /*a: USE INDEX ()*/ WHERE id = $f($n) ORDER BY id",
    "SELECT $joins t.b, o.b FROM $t t JOIN $o o /*c: USE INDEX ()*/ ON o.id = $f(t.b) ORDER BY 1, 2",
    "SELECT t.b, o.b FROM $t t LEFT JOIN $o o /*a: USE INDEX ()*/ ON o.id = t.b AND $f(o.b) > $n ORDER BY 1, 2",
    "SELECT b FROM $t WHERE b IN (SELECT $subqueries $f(b) FROM $o) ORDER BY id",
    "SELECT b FROM $t t WHERE EXISTS (SELECT $subqueries 1 FROM $o o /*c: USE INDEX ()*/ \
     WHERE o.id = t.b AND $f(o.b) > $n) ORDER BY id",
    "SELECT /*a:+ NO_MERGE(q)*/ fb FROM (SELECT id, $f(b) fb FROM $t) q WHERE fb > $n ORDER BY id",
    "WITH q AS (SELECT id, $f(b) fb FROM $t) SELECT /*a:+ NO_MERGE(q)*/ fb, fb + 1 FROM q ORDER BY id",
    "WITH RECURSIVE q (n, fn) AS (SELECT 1, $f(1) UNION ALL SELECT n + 1, $f(n) FROM q WHERE n < 3) SELECT * FROM q",
    "SELECT /*a:+ NO_MERGE(q)*/ fa FROM $t_view q WHERE fa > $n ORDER BY id",
    "SELECT b FROM $t WHERE b IN (SELECT $subqueries id FROM $o WHERE $f(b) > $n) ORDER BY id",
    "SELECT /*a:+ JOIN_FIXED_ORDER()*/ fb FROM $t t, LATERAL (SELECT $f(b) fb FROM $o o WHERE o.id = t.b) q \
     ORDER BY t.id LIMIT $n",
    "UPDATE $t SET b = $n ORDER BY $f(b), id LIMIT $n",
    "DELETE FROM $t ORDER BY $f(b), id LIMIT $n",
    "UPDATE $joins $t t JOIN $o o ON o.id = t.id SET t.b = $f(o.b) WHERE $f(t.b) > $n",
    "DELETE $joins t FROM $t t JOIN $o o ON o.id = t.id WHERE $f(t.b) > $n",
    "UPDATE /*c:+ JOIN_SUFFIX($t)*/ $t SET b = $f(b) WHERE id IN (SELECT $subqueries b FROM $o)",
    "INSERT INTO $t (id, b) SELECT id + 13, $f(b) FROM $t ORDER BY id",
    "INSERT INTO $t (id, b) SELECT /*a:+ NO_MERGE(q)*/ * FROM (SELECT id, $f(b) fb FROM $o) q ORDER BY id \
     ON DUPLICATE KEY UPDATE b = $f(fb)",
];

/// The functions that every script has. One records its call, and the other also returns a new number each time.
pub(super) const RECORDING_FUNCTIONS: [&str; 2] = [
    "CREATE FUNCTION traced(x BIGINT) RETURNS BIGINT BEGIN \
     SET @trace = RIGHT(CONCAT_WS(' ', @trace, IFNULL(x, '-')), 500); RETURN x; END",
    "CREATE FUNCTION numbered(x BIGINT) RETURNS BIGINT BEGIN \
     INSERT INTO log (entry) VALUES (x); RETURN (SELECT COUNT(*) % 7 FROM log); END",
];

impl Generator {
    /// Returns the definitions of a function that reads `table`, and of a view on it that calls a function.
    pub(super) fn reader_and_view(&mut self, table: usize) -> [String; 2] {
        let result = self
            .rng
            .pick(&["COUNT(*)", "SUM(b >= x)", "MAX(b) + 1", "SUM(b) % 7"]);
        let function = self.rng.pick(&["traced", "numbered"]);
        [
            format!(
                "CREATE FUNCTION read_t{table}(x BIGINT) RETURNS BIGINT READS SQL DATA \
                 RETURN (SELECT {result} FROM t{table})"
            ),
            format!("CREATE VIEW t{table}_view AS SELECT id, a, {function}(a) fa FROM t{table}"),
        ]
    }

    pub(super) fn query_with_calls(&mut self, scope: &Scope, table: usize) -> String {
        self.fill(&QUERIES, scope, table)
    }

    pub(super) fn write_with_calls(&mut self, scope: &Scope, table: usize) -> String {
        self.fill(&WRITES, scope, table)
    }

    pub(super) fn trial(&mut self) -> String {
        let table = self.rng.below(TABLES);
        self.fill(&TRIALS, &Scope::default(), table)
    }

    fn fill(&mut self, templates: &[&str], scope: &Scope, table: usize) -> String {
        let template = (self.rng.pick(templates))
            .replace("$joins", "/*a:+ JOIN_ORDER(t, o)*/ /*b:+ JOIN_ORDER(o, t)*/")
            .replace(
                "$subqueries",
                "/*a:+ SUBQUERY(INTOEXISTS)*/ /*b:+ SUBQUERY(MATERIALIZATION)*/",
            );
        let other = (table + self.rng.between(1, TABLES - 1)) % TABLES;
        let scope = scope
            .using(if template.contains("$o") { other } else { table })
            .using(table);
        let mut pieces = template.split('$');
        let mut sql = String::from_iter(pieces.next());
        for piece in pieces {
            sql += &match &piece[..1] {
                "t" => format!("t{table}"),
                "o" => format!("t{other}"),
                "f" => self.function(&scope),
                "k" => self.key(&scope),
                _ => self.rng.between(1, 4).to_string(),
            };
            sql += &piece[1..];
        }
        sql
    }
}
