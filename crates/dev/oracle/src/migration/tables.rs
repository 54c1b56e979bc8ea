//! Generates tables, and the DML and schema changes for them.

use super::columns::{Column, any_collation, collate};
use crate::generator::Dialect;
use crate::rng::OracleRng;

const IDS: &str = "0|1|2|3|4|5|6|7|8|9|10|11|12|13|14|15|16|17|-1|1000";
/// The number of columns that every table starts with: `id`, `code` and `n`.
const FIXED_COLUMNS: usize = 3;

#[derive(Clone)]
pub(super) struct Table {
    pub name: String,
    /// The columns that are not generated.
    pub columns: Vec<Column>,
    /// The column that a foreign key can reference.
    key: Option<Column>,
}

impl Table {
    /// Returns a table and the part of its CREATE TABLE that follows the name. A server may refuse it.
    pub(super) fn random(
        rng: &mut OracleRng,
        source: Dialect,
        name: String,
        parents: &[Table],
    ) -> (Table, String) {
        let mut columns = vec![
            Column::new("id", "INT", "NOT NULL", IDS),
            Column::string(rng, source, "code", "VARCHAR(8)"),
            Column::new("n", "INT", "NULL", "0|1|2"),
        ];
        columns.extend((0..rng.between(1, 4)).map(|at| Column::random(rng, source, &format!("c{at}"))));
        let (constraint, key) = match rng.below(12) {
            0..=2 => (None, None),
            3 => (Some("UNIQUE KEY by_id (id)"), Some(0)),
            4 | 5 => (Some("PRIMARY KEY (code)"), Some(1)),
            6 => (
                Some(*rng.pick(&["PRIMARY KEY (code(2), id DESC)", "PRIMARY KEY (c0, id)"])),
                None,
            ),
            7 | 8 => {
                columns[0] = Column::new("id", "INT", "AUTO_INCREMENT", &format!("NULL|NULL|NULL|{IDS}"));
                (Some("PRIMARY KEY (id)"), Some(0))
            }
            _ => (Some("PRIMARY KEY (id)"), Some(0)),
        };
        let key = key.map(|at: usize| columns[at].clone());
        let mut clauses = Vec::new();
        if rng.percent(35) {
            clauses.push(rng.pick(&columns[2..]).generated(rng));
        }
        clauses.extend(constraint.map(String::from));
        if rng.percent(40) {
            clauses.push(index(rng, &columns, "k0"));
        }
        if rng.percent(10) {
            clauses.push("CHECK (IF(n < 0, 'No', 'Yes') = 'yes' OR n < 2)".into());
        }
        if let Some(parent) = parents.get(rng.below(parents.len() * 2))
            && let Some(key) = &parent.key
        {
            let actions = ["CASCADE", "CASCADE", "SET NULL", "RESTRICT"];
            columns.push(key.reference());
            clauses.push(format!(
                "FOREIGN KEY (parent) REFERENCES shop.{} ({}) ON DELETE {} ON UPDATE {}",
                parent.name,
                key.name,
                rng.pick(&actions),
                rng.pick(&actions)
            ));
        }
        let options = match rng.below(20) {
            0..=2 => "ENGINE = MyISAM".into(),
            3 => format!("ENGINE = {}", rng.pick(&["MEMORY", "Aria"])),
            4 => "PARTITION BY HASH (id) PARTITIONS 2".into(),
            5..=8 => collate(any_collation(rng, source)),
            _ => String::new(),
        };
        let parts: Vec<String> = columns.iter().map(Column::definition).chain(clauses).collect();
        (
            Table { name, columns, key },
            format!("({}) {options}", parts.join(", ")),
        )
    }

    /// Returns the column list and the VALUES clause of an INSERT.
    pub(super) fn values(&self, rng: &mut OracleRng, rows: usize) -> String {
        let names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).collect();
        let row = |_| Vec::from_iter(self.columns.iter().map(|column| column.value(rng))).join(", ");
        let rows: Vec<String> = (0..rows).map(row).collect();
        format!("({}) VALUES ({})", names.join(", "), rows.join("), ("))
    }

    pub(super) fn write(&self, rng: &mut OracleRng) -> String {
        let (name, column) = (&self.name, rng.pick(&self.columns));
        let assignment = format!("{} = {}", column.name, column.value(rng));
        let filter = format!("WHERE id % 5 = {}", rng.below(5));
        match rng.below(12) {
            0..=3 => format!("INSERT IGNORE INTO {name} {}", self.values(rng, 2)),
            4 => format!("REPLACE INTO {name} {}", self.values(rng, 1)),
            5 => format!(
                "INSERT INTO {name} {} ON DUPLICATE KEY UPDATE {assignment}",
                self.values(rng, 1)
            ),
            // This statement makes the replica find every row by its before image.
            6 | 7 => format!("UPDATE IGNORE {name} SET n = (n + 1) % 3"),
            8..=10 => format!("UPDATE IGNORE {name} SET {assignment} {filter}"),
            _ => format!("DELETE FROM {name} {filter} LIMIT 2"),
        }
    }

    /// Returns a schema change, and applies it to this description. `serial` makes new names unique.
    pub(super) fn alter(&mut self, rng: &mut OracleRng, source: Dialect, serial: usize) -> String {
        let (name, last) = (self.name.clone(), self.columns.len() - 1);
        let change = match rng.below(13) {
            0 | 1 => format!("ADD {}", index(rng, &self.columns, &format!("k{serial}"))),
            2 => "DROP INDEX k0".into(),
            3 if last >= FIXED_COLUMNS => format!("DROP COLUMN {}", self.columns.remove(last).name),
            4 => format!(
                "MODIFY n {}",
                rng.pick(&["BIGINT", "DOUBLE(8,2)", "DECIMAL(6,1) FIRST"])
            ),
            5 => "CONVERT TO CHARACTER SET utf8mb4".into(),
            6 => format!("ENGINE = {}", rng.pick(&["InnoDB", "MyISAM"])),
            7 => "ADD COLUMN row_id BIGINT AUTO_INCREMENT PRIMARY KEY".into(),
            8 => format!("ADD COLUMN {}", rng.pick(&self.columns).generated(rng)),
            9 => {
                self.name = format!("t{serial}");
                format!("RENAME TO {}", self.name)
            }
            _ => {
                let column = Column::random(rng, source, &format!("a{serial}"));
                let change = format!(
                    "ADD COLUMN {}{}",
                    column.definition(),
                    rng.pick(&["", " AFTER id"])
                );
                self.columns.push(column);
                change
            }
        };
        format!("ALTER TABLE {name} {change}")
    }
}

fn index(rng: &mut OracleRng, columns: &[Column], name: &str) -> String {
    let column = rng.pick(&columns[1..]);
    let is_long = column.sql_type.contains("TEXT") || column.sql_type.contains("BLOB");
    let prefix = if is_long { "(3)" } else { "" };
    format!(
        "{} {name} ({}{prefix})",
        rng.pick(&["KEY", "KEY", "UNIQUE KEY"]),
        column.name
    )
}
