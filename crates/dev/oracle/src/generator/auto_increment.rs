//! Generates a table with an AUTO_INCREMENT column, and writes to that table. Gaps in the sequence are
//! unspecified, so the IDs are not compared. Only their order and the row that `LAST_INSERT_ID()` identifies
//! are compared.

use super::{GeneratedQuery, SqlGenerator};
use crate::tree::Tree;

/// The statement templates. `$k` and `$l` are values of the key column `k` that may already exist, and `$n`
/// and `$m` are unused values. `$far` is an offset that is larger than any gap in the AUTO_INCREMENT
/// sequence.
const CHANGES: &[&str] = &[
    "INSERT INTO counted (k) VALUES ($n)",
    "INSERT INTO counted (id, k) VALUES (NULL, $n), (0, $m)",
    "INSERT INTO counted (id, k) VALUES (DEFAULT, $n), (NULL, $m)",
    "INSERT INTO counted SET k = $n, v = LAST_INSERT_ID() > 0",
    "INSERT IGNORE INTO counted (k) VALUES ($k), ($l)",
    "INSERT IGNORE INTO counted (k) SELECT $k UNION SELECT $l UNION SELECT $n ORDER BY 1",
    "INSERT INTO counted (k) VALUES ($k), ($l) ON DUPLICATE KEY UPDATE v = v + 1",
    "INSERT INTO counted (k) VALUES ($k) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)",
    "INSERT INTO counted (k) VALUES ($k) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id), v = v + 1",
    "INSERT INTO counted (id, k) SELECT COALESCE(MAX(id), 0) + $far, $n FROM counted",
    "REPLACE INTO counted (k) VALUES ($k), ($l)",
    "UPDATE counted, (SELECT MAX(id) AS most FROM counted) AS m SET id = most + $far WHERE k = $k",
    "UPDATE counted SET v = LAST_INSERT_ID(id) > 0 WHERE k = $k",
    "DELETE FROM counted WHERE k = $k",
    "DELETE FROM counted ORDER BY id DESC LIMIT 1",
];

/// The number of keys that statements reuse, so that conflicts occur.
const KEYS: usize = 8;

impl SqlGenerator {
    pub(crate) fn counted_table(&mut self) -> Tree {
        let ty = *self
            .chance
            .pick(&["INT", "INT UNSIGNED", "BIGINT", "BIGINT UNSIGNED"]);
        let keys = *self.chance.pick(&[
            "PRIMARY KEY (id), UNIQUE KEY (k)",
            "PRIMARY KEY (k), UNIQUE KEY (id)",
            "PRIMARY KEY (k), KEY (id, v)",
        ]);
        Tree::text(format!(
            "CREATE TABLE counted (id {ty} NOT NULL AUTO_INCREMENT, k INT NOT NULL, v INT NOT NULL DEFAULT 0, {keys})"
        ))
    }

    pub(crate) fn counted_change(&mut self) -> Tree {
        self.aliases += 2;
        let new = KEYS + self.aliases;
        let numbers = [
            ("$k", self.chance.below(KEYS)),
            ("$l", self.chance.below(KEYS)),
            ("$n", new),
            ("$m", new + 1),
            // `$far` is added to the largest ID to form an explicit ID. It differs for each statement, so
            // that different sums of these offsets do not produce the same ID.
            ("$far", new * new * 100),
        ];
        let form = self.chance.pick(CHANGES).to_string();
        Tree::text(numbers.iter().fold(form, |form, (name, number)| {
            form.replace(name, &number.to_string())
        }))
    }
}

impl GeneratedQuery {
    pub(crate) fn counted_rows() -> GeneratedQuery {
        GeneratedQuery {
            tree: Tree::text("SELECT k, id = LAST_INSERT_ID() FROM counted ORDER BY id"),
            outputs: Vec::new(),
            is_ordered: true,
        }
    }
}
