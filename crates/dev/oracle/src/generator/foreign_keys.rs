//! Generates three tables linked by foreign keys with every referential action, and writes to those tables.
//! The keys have few distinct values, so references often match.

use super::SqlGenerator;
use crate::tree::Tree;

const ACTIONS: &[&str] = &["CASCADE", "CASCADE", "SET NULL", "RESTRICT", "NO ACTION"];
pub(crate) const TIED_TABLES: usize = 3;
const VALUES: usize = 6;

impl SqlGenerator {
    /// Generates a table whose columns `a`, `b` and `u` may reference `id` or `u` of an earlier table.
    pub(crate) fn tied_table(&mut self, number: usize) -> Tree {
        let referring: &[&str] = if number == 0 { &[] } else { &["a", "b", "u"] };
        let mut keys = Vec::new();
        for column in referring {
            if *column != "a" && self.chance.percent(60) {
                continue;
            }
            let (table, key) = (self.chance.below(number), self.chance.pick(&["id", "id", "u"]));
            let (deleted, updated) = (self.chance.pick(ACTIONS), self.chance.pick(ACTIONS));
            keys.push(Tree::text(format!(
                ", FOREIGN KEY ({column}) REFERENCES f{table} ({key}) ON DELETE {deleted} ON UPDATE {updated}"
            )));
        }
        let form = format!("CREATE TABLE f{number} (id INT PRIMARY KEY, u INT UNIQUE, a INT, b INT{{}})");
        Tree::fixed(&form, vec![Tree::list(keys, "", 0)])
    }

    pub(crate) fn tied_change(&mut self) -> Tree {
        let table = format!("f{}", self.chance.below(TIED_TABLES));
        let column = *self.chance.pick(&["id", "id", "u", "a", "b"]);
        let ignore = *self.chance.pick(&["", "", " IGNORE"]);
        let rows = format!(
            "WHERE {} {} {} ORDER BY id{}",
            self.chance.pick(&["id", "u", "a"]),
            self.chance.pick(&["=", "=", ">", "<"]),
            self.chance.below(VALUES),
            self.chance.pick(&["", " DESC", " LIMIT 1"]),
        );
        let value = match self.chance.percent(50) {
            true => format!("{column} + {}", self.chance.between(1, 2)),
            false => self.tied_value(column),
        };
        let form = match self.chance.below(10) {
            0..4 => format!("INSERT IGNORE INTO {table} VALUES {{}}"),
            4 => format!("REPLACE INTO {table} VALUES {{}}"),
            5 => {
                format!("INSERT{ignore} INTO {table} VALUES {{}} ON DUPLICATE KEY UPDATE {column} = {value}")
            }
            6..9 => return Tree::text(format!("UPDATE{ignore} {table} SET {column} = {value} {rows}")),
            _ => return Tree::text(format!("DELETE{ignore} FROM {table} {rows}")),
        };
        let rows = (0..self.chance.between(1, 4)).map(|_| {
            let values = ["id", "u", "a", "b"].map(|column| self.tied_value(column));
            Tree::text(format!("({})", values.join(", ")))
        });
        Tree::fixed(&form, vec![Tree::list(rows.collect(), ", ", 1)])
    }

    fn tied_value(&mut self, column: &str) -> String {
        match column != "id" && self.chance.percent(30) {
            true => "NULL".to_owned(),
            false => self.chance.below(VALUES).to_string(),
        }
    }
}
