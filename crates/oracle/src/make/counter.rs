//! A table with AUTO_INCREMENT. Which numbers are left out is not given, so no number is compared: only
//! their order, and which row `LAST_INSERT_ID()` means.

use super::{Made, Maker};
use crate::tree::Tree;

/// `$k` and `$l` are keys that rows may have, `$n` and `$m` keys that none has had, `$far` is more than any gap.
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

/// Keys below this come again and again.
const KEYS: usize = 8;

impl Maker {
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
            // Another each time, so that no sum of them is that of others.
            ("$far", new * new * 100),
        ];
        let form = self.chance.pick(CHANGES).to_string();
        Tree::text(numbers.iter().fold(form, |form, (name, number)| {
            form.replace(name, &number.to_string())
        }))
    }
}

impl Made {
    pub(crate) fn counted_rows() -> Made {
        Made {
            tree: Tree::text("SELECT k, id = LAST_INSERT_ID() FROM counted ORDER BY id"),
            outputs: Vec::new(),
            is_ordered: true,
        }
    }
}
