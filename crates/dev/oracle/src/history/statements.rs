//! Generates statements for the table `t` from its current definition. Many of the statements are meant to
//! fail.
//!
//! The column `id` is never dropped or renamed. It always receives an explicit value, because the servers
//! leave different gaps in generated IDs.

use super::table_definition::{Column, ParsedTableDefinition};
use crate::rng::OracleRng;

/// A group of column types between which most values can be converted, with sample values.
struct ConvertibleTypes {
    types: &'static [&'static str],
    values: &'static [&'static str],
}

const NUMBERS: ConvertibleTypes = ConvertibleTypes {
    types: &[
        "int",
        "tinyint",
        "bigint",
        "int unsigned",
        "decimal(6,2)",
        "decimal(9,0)",
        "double",
    ],
    values: &[
        "1", "2", "3", "0", "4", "5", "6", "100", "2.25", "1.23456", "-1", "300",
    ],
};
const TEXTS: ConvertibleTypes = ConvertibleTypes {
    types: &[
        "varchar(20)",
        "varchar(4)",
        "char(6)",
        "varchar(20) COLLATE utf8mb4_bin",
        "text",
        "varbinary(8)",
    ],
    values: &[
        "'a'",
        "'b'",
        "'c'",
        "'A'",
        "'1'",
        "'2'",
        "'abc'",
        "'abcd'",
        "''",
        "'abcdef'",
        "'2020-01-02'",
        "'007'",
    ],
};
const MEMBERS: ConvertibleTypes = ConvertibleTypes {
    types: &[
        "enum('a','b','c')",
        "set('a','b','c')",
        "enum('c','b','a','d')",
        "set('c','a','b','d')",
        "enum('a','c')",
    ],
    values: &["'c'", "'a'", "'b'", "'a,b'"],
};
/// A member's text can be taken as the position of another member.
const NUMERIC_MEMBERS: ConvertibleTypes = ConvertibleTypes {
    types: &[
        "enum('0','1','2')",
        "enum('2','1')",
        "set('1','4','2')",
        "enum('0','1','2','3')",
        "set('2','1')",
    ],
    values: &["'2'", "'1'", "'0'", "2", "'3'", "'1,2'"],
};
const TIMES: ConvertibleTypes = ConvertibleTypes {
    types: &["date", "datetime", "datetime(2)", "timestamp"],
    values: &[
        "'2020-01-02'",
        "'2021-06-30 12:30:00'",
        "'1999-12-31 23:59:58.75'",
        "'2050-01-01'",
    ],
};
const YEARS: ConvertibleTypes = ConvertibleTypes {
    types: &["year"],
    values: &["2020", "1999", "2155"],
};
const FAMILIES: [&ConvertibleTypes; 9] = [
    &NUMBERS,
    &TEXTS,
    &MEMBERS,
    &NUMBERS,
    &TEXTS,
    &TIMES,
    &NUMBERS,
    &YEARS,
    &NUMERIC_MEMBERS,
];
/// Each character set has a collation, because the servers have different defaults.
const CHARACTER_SETS: [&str; 3] = [
    "latin1 COLLATE latin1_swedish_ci",
    "utf8mb4 COLLATE utf8mb4_0900_ai_ci",
    "utf8mb4 COLLATE utf8mb4_bin",
];

const MAX_ID: usize = 12;
const MAX_COLUMNS: usize = 7;

pub(crate) const PARENT: [&str; 2] = [
    "CREATE TABLE parent (id int PRIMARY KEY)",
    "INSERT INTO parent VALUES (0), (1), (2), (3), (4), (5), (6)",
];

/// Returns the part of an ENUM or SET definition that precedes the closing parenthesis.
fn member_list(column: &Column) -> Option<&str> {
    let (list, _) = column.definition.split_once(')')?;
    (list.starts_with("enum(") || list.starts_with("set(")).then_some(list)
}

fn family_of(column: &Column) -> &'static ConvertibleTypes {
    if member_list(column).is_some_and(|list| list.contains(|c: char| c.is_ascii_digit())) {
        return &NUMERIC_MEMBERS;
    }
    let name = |definition: &'static str| definition.split([' ', '(']).next().unwrap_or_default();
    let has = |family: &&ConvertibleTypes| {
        family
            .types
            .iter()
            .any(|ty| column.definition.starts_with(name(ty)))
    };
    FAMILIES.into_iter().find(has).unwrap_or(&TEXTS)
}

/// Returns the column, index or constraint that the clause changes.
fn changed_object(clause: &str) -> Option<&str> {
    if clause.contains("FOREIGN KEY") {
        return Some("the implicit index");
    }
    if clause.contains("CHARACTER SET") {
        return Some("the character set");
    }
    let verbs = [
        "MODIFY ",
        "DROP CONSTRAINT ",
        "DROP INDEX ",
        "DROP COLUMN ",
        "RENAME COLUMN ",
        "ALTER ",
    ];
    verbs
        .iter()
        .find_map(|verb| clause.strip_prefix(verb))?
        .split(' ')
        .next()
}

pub(crate) struct Generator {
    pub chance: OracleRng,
    /// The counter used to name new columns, indexes and constraints.
    names: usize,
    /// The column that the latest clause has added, renamed or modified, with its new definition.
    defined: Option<Column>,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Generator {
            chance: OracleRng::new(seed),
            names: 0,
            defined: None,
        }
    }

    fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    fn one_of(&mut self, names: &[String]) -> String {
        match names.is_empty() {
            true => "missing".into(),
            false => self.chance.pick(names).clone(),
        }
    }

    /// Picks a random column other than `id`.
    fn column(&mut self, shape: &ParsedTableDefinition) -> Column {
        let others: Vec<&Column> = shape
            .columns
            .iter()
            .filter(|column| column.name != "id")
            .collect();
        match others.is_empty() {
            true => Column {
                name: "missing".into(),
                definition: "int".into(),
            },
            false => (*self.chance.pick(&others)).clone(),
        }
    }

    fn definition(&mut self, family: &ConvertibleTypes) -> String {
        let ty = self.chance.pick(family.types);
        let default = self.chance.pick_early(family.values);
        match self.chance.below(8) {
            0 | 1 if *ty != "text" => format!("{ty} NOT NULL DEFAULT {default}"),
            2 | 3 if *ty != "text" => format!("{ty} DEFAULT {default}"),
            _ => format!("{ty} NULL"),
        }
    }

    fn any_definition(&mut self) -> String {
        let family = *self.chance.pick(&FAMILIES);
        self.definition(family)
    }

    pub(crate) fn create_table(&mut self) -> String {
        let mut parts = vec!["id int NOT NULL".to_owned()];
        for _ in 0..self.chance.between(2, 4) {
            parts.push(format!("{} {}", self.name("c"), self.any_definition()));
        }
        parts.push(
            (*self
                .chance
                .pick(&["PRIMARY KEY (id)", "PRIMARY KEY (id)", "UNIQUE KEY u (id)"]))
            .into(),
        );
        format!("CREATE TABLE t ({})", parts.join(", "))
    }

    fn value(&mut self, column: &Column) -> &'static str {
        match column.is_nullable() && self.chance.percent(15) {
            true => "NULL",
            false => self.chance.pick_early::<&str>(family_of(column).values),
        }
    }

    pub(super) fn insert(&mut self, shape: &ParsedTableDefinition) -> String {
        let (mut names, mut values) = (vec!["id"], vec![self.chance.between(1, MAX_ID).to_string()]);
        for column in shape.stored_columns().filter(|column| column.name != "id") {
            if self.chance.percent(85) {
                names.push(&column.name);
                values.push(self.value(column).into());
            }
        }
        let verb = self
            .chance
            .pick(&["INSERT", "INSERT", "INSERT", "INSERT IGNORE", "REPLACE"]);
        format!(
            "{verb} INTO t ({}) VALUES ({})",
            names.join(", "),
            values.join(", ")
        )
    }

    pub(super) fn delete(&mut self) -> String {
        format!("DELETE FROM t WHERE id = {}", self.chance.between(1, MAX_ID))
    }

    pub(crate) fn write(&mut self, shape: &ParsedTableDefinition) -> String {
        let column = self.column(shape);
        let rows = format!("id % 3 = {}", self.chance.below(3));
        match self.chance.below(10) {
            0 => self.delete(),
            1..=3 => format!(
                "UPDATE t SET {} = {} WHERE {rows}",
                column.name,
                self.value(&column)
            ),
            _ => self.insert(shape),
        }
    }

    /// Generates statements that lock rows or keys of `t` without changing them.
    pub(super) fn lock_only(&mut self, shape: &ParsedTableDefinition) -> Vec<String> {
        match self.chance.below(3) {
            0 => vec!["SELECT id FROM t FOR UPDATE".into()],
            1 => vec!["UPDATE t SET id = id".into()],
            _ => vec!["SAVEPOINT s".into(), self.write(shape), "ROLLBACK TO s".into()],
        }
    }

    pub(crate) fn alter(&mut self, shape: &ParsedTableDefinition) -> String {
        if self.chance.percent(8) {
            let partitioning = self.partitioning(shape);
            return match self.chance.percent(15) {
                true if partitioning.starts_with("PARTITION BY") => {
                    format!("ALTER TABLE t {} {partitioning}", self.primary_key(shape))
                }
                _ => format!("ALTER TABLE t {partitioning}"),
            };
        }
        let count = *self.chance.pick(&[1, 1, 1, 2, 2, 3]);
        let mut clauses: Vec<String> = Vec::new();
        for _ in 0..count {
            let column = self.column(shape);
            let clause = self.clause(shape, &column);
            // Avoid changing one object twice in a statement, because MySQL and Ilmenite differ in that case.
            let changed = changed_object(&clause);
            if clause.matches("RENAME COLUMN").count() > 1 {
                return format!("ALTER TABLE t {clause}");
            }
            if changed.is_none() || clauses.iter().all(|earlier| changed_object(earlier) != changed) {
                clauses.push(clause);
            }
        }
        format!("ALTER TABLE t {}", clauses.join(", "))
    }

    /// Generates statements to be queued together. Most of the later ones depend on a column or on the
    /// character set that the statement before them defines.
    pub(super) fn dependent_alters(&mut self, shape: &ParsedTableDefinition) -> Vec<String> {
        let alter = |clause: String| format!("ALTER TABLE t {clause}");
        // An instant change in front keeps the other jobs from starting, even if they are instant too.
        let mut statements =
            Vec::from_iter(self.chance.percent(60).then(|| alter("COMMENT 'queued'".into())));
        let column = self.column(shape);
        self.defined = None;
        statements.push(match self.chance.below(4) {
            0 => alter(self.character_set()),
            1 => alter(self.modify(&column)),
            _ => self.alter(shape),
        });
        for _ in 0..self.chance.between(1, 2) {
            let follows_character_set = statements.last().is_some_and(|sql| sql.contains("CHARACTER SET"));
            statements.push(match (self.defined.take(), self.chance.below(4)) {
                (_, 0 | 1) if follows_character_set && shape.columns.len() < MAX_COLUMNS => {
                    alter(format!("ADD {} {}", self.name("c"), self.definition(&TEXTS)))
                }
                (Some(column), 0 | 1) if !column.is_generated() => alter(self.set_default(&column)),
                (Some(column), 2) => alter(self.clause(shape, &column)),
                _ => self.alter(shape),
            });
        }
        // A job is recognized by its statement.
        statements.dedup();
        statements
    }

    fn character_set(&mut self) -> String {
        let verb = self.chance.pick(&["CONVERT TO ", "CONVERT TO ", ""]);
        format!("{verb}CHARACTER SET {}", self.chance.pick(&CHARACTER_SETS))
    }

    /// Generates a change to a column's definition, and the statement that restores the present definition.
    pub(super) fn up_and_down_migration(&mut self, shape: &ParsedTableDefinition) -> [String; 2] {
        let column = self.column(shape);
        [self.modified(&column), column.definition]
            .map(|definition| format!("ALTER TABLE t MODIFY {} {definition}", column.name))
    }

    /// Records a column's new definition, and returns it with the column's name.
    fn define(&mut self, name: String, definition: String) -> String {
        let sql = format!("{name} {definition}");
        self.defined = Some(Column { name, definition });
        sql
    }

    fn set_default(&mut self, column: &Column) -> String {
        format!("ALTER {} SET DEFAULT {}", column.name, self.value(column))
    }

    fn modify(&mut self, column: &Column) -> String {
        let definition = self.modified(column);
        format!("MODIFY {}", self.define(column.name.clone(), definition))
    }

    /// Changes the type of a virtual column or of a column that it reads, or else of `other`.
    fn modify_near_virtual(&mut self, shape: &ParsedTableDefinition, other: &Column) -> String {
        let is_near = |column: &&Column| {
            let quoted = format!("`{}`", column.name);
            let mut virtuals = shape.columns.iter().filter(|column| column.is_virtual());
            column.name != "id"
                && (column.is_virtual() || virtuals.any(|reader| reader.definition.contains(&quoted)))
        };
        let near: Vec<&Column> = shape.columns.iter().filter(is_near).collect();
        let column = near.get(self.chance.below(near.len())).unwrap_or(&other);
        self.modify(column)
    }

    fn partitioning(&mut self, shape: &ParsedTableDefinition) -> &'static str {
        match self.chance.below(3) {
            0 if shape.is_partitioned => "REMOVE PARTITIONING",
            1 => "PARTITION BY HASH (id) PARTITIONS 2",
            _ => {
                "PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (6), PARTITION p1 VALUES LESS THAN MAXVALUE)"
            }
        }
    }

    fn clause(&mut self, shape: &ParsedTableDefinition, column: &Column) -> String {
        let name = &column.name;
        let has_room = shape.columns.len() < MAX_COLUMNS;
        let is_number = family_of(column).types == NUMBERS.types;
        match self.chance.below(30) {
            0..=2 if has_room => {
                let place = self.chance.pick(&["", "", " FIRST", " AFTER id"]);
                let (name, definition) = (self.name("c"), self.any_definition());
                format!("ADD {}{place}", self.define(name, definition))
            }
            3 | 4 if has_room => format!("ADD {} {}", self.name("c"), self.generated(column)),
            5 => format!("DROP COLUMN {name}"),
            6..=9 => self.add_index(shape),
            10 if !shape.indexes.is_empty() => format!("DROP INDEX {}", self.one_of(&shape.indexes)),
            11 => self.primary_key(shape),
            12 if is_number => format!("ADD CONSTRAINT {} CHECK ({name} + 0 < 50)", self.name("k")),
            13 if !shape.constraints.is_empty() => {
                format!("DROP CONSTRAINT {}", self.one_of(&shape.constraints))
            }
            // Add no foreign key to a table that has an index created implicitly for an earlier foreign key.
            // MySQL renames that index after each new foreign key on its columns, and Ilmenite does not.
            14 | 15
                if is_number
                    && !shape.is_partitioned
                    && !column.is_generated()
                    && !shape.has_implicit_index() =>
            {
                let key = self.name("f");
                format!("ADD CONSTRAINT {key} FOREIGN KEY ({name}) REFERENCES parent (id)")
            }
            16 => self.rename(shape, column),
            17 => format!(
                "MODIFY id {} NOT NULL{}",
                self.chance.pick(&["int", "bigint", "int", "bigint unsigned"]),
                self.chance.pick(&["", " AUTO_INCREMENT"])
            ),
            18 if !column.is_generated() && !column.definition.starts_with("text") => {
                self.set_default(column)
            }
            19 => self.character_set(),
            20 | 21 if has_room => format!(
                "ADD {} {}, WITH VALIDATION",
                self.name("c"),
                self.fallible_virtual(column)
            ),
            22..=24 => self.modify_near_virtual(shape, column),
            _ => self.modify(column),
        }
    }

    /// Renames a column, sometimes to the name that another column gives up, and sometimes adds a CHECK on it.
    fn rename(&mut self, shape: &ParsedTableDefinition, column: &Column) -> String {
        let (mut to, other) = (self.name("c"), self.column(shape).name);
        let mut clauses = Vec::new();
        if other != column.name && self.chance.percent(15) {
            clauses.push(format!("RENAME COLUMN {other} TO {to}"));
            to = other;
        }
        clauses.push(format!("RENAME COLUMN {} TO {to}", column.name));
        if self.chance.percent(40) && family_of(column).types == NUMBERS.types {
            clauses.push(format!("ADD CONSTRAINT {} CHECK ({to} + 0 < 50)", self.name("k")));
        }
        self.define(to, column.definition.clone());
        clauses.join(", ")
    }

    fn generated(&mut self, from: &Column) -> String {
        let family = family_of(from);
        let (ty, expression) = match self.chance.below(3) {
            0 if family.types == NUMBERS.types => ("tinyint", format!("{} * 2", from.name)),
            // Avoid temporal expressions, because Ilmenite evaluates generated columns in UTC and MySQL in
            // the session's time zone.
            _ if family.types == TIMES.types => ("int", "id + 1".into()),
            _ => (*self.chance.pick(family.types), from.name.clone()),
        };
        format!(
            "{ty} AS ({expression}) {}",
            self.chance.pick(&["VIRTUAL", "STORED"])
        )
    }

    /// Returns a virtual column whose expression can fail, or exceed the column, after a type change.
    fn fallible_virtual(&mut self, from: &Column) -> String {
        let (family, name) = (family_of(from).types, &from.name);
        let (ty, expression) = match self.chance.below(4) {
            // The difference fails with error 1690 if the input becomes unsigned.
            0 | 1 if family == NUMBERS.types => ("int", format!("{name} - 5")),
            2 if family == NUMBERS.types => ("int", format!("{name} * 100")),
            _ if family == TIMES.types => ("int", "id - 5".into()),
            0 | 3 => ("varchar(4)", format!("concat({name}, id)")),
            _ => ("tinyint", format!("char_length({name}) * 40")),
        };
        format!("{ty} AS ({expression}) VIRTUAL")
    }

    fn modified(&mut self, column: &Column) -> String {
        let shorter_list = member_list(column).and_then(|list| list.rsplit_once(','));
        if let Some((kept, _)) = shorter_list.filter(|_| !column.is_generated() && self.chance.percent(30)) {
            return format!("{kept}) NULL");
        }
        match column.definition.split_once("GENERATED") {
            Some((_, expression)) => format!(
                "{} GENERATED{expression}",
                self.chance.pick(family_of(column).types)
            ),
            None if self.chance.percent(25) => self.any_definition(),
            None => self.definition(family_of(column)),
        }
    }

    fn key_part(&mut self, shape: &ParsedTableDefinition) -> String {
        let column = self.column(shape);
        let is_long = ["text", "varchar(20)"]
            .iter()
            .any(|ty| column.definition.starts_with(ty));
        match is_long && self.chance.percent(70) {
            true => format!("{}({})", column.name, self.chance.pick(&[2, 5])),
            false => column.name,
        }
    }

    fn add_index(&mut self, shape: &ParsedTableDefinition) -> String {
        let is_unique = self.chance.percent(35);
        let mut parts = vec![self.key_part(shape)];
        if self.chance.percent(30) || is_unique && shape.is_partitioned {
            parts.push("id".into());
        }
        let kind = if is_unique { "UNIQUE" } else { "INDEX" };
        format!("ADD {kind} {} ({})", self.name("i"), parts.join(", "))
    }

    fn primary_key(&mut self, shape: &ParsedTableDefinition) -> String {
        let key = match self.chance.percent(50) {
            true => "id".into(),
            false => format!("id, {}", self.key_part(shape)),
        };
        match shape.has_primary_key {
            true if self.chance.percent(40) => "DROP PRIMARY KEY".into(),
            true => format!("DROP PRIMARY KEY, ADD PRIMARY KEY ({key})"),
            false => format!("ADD PRIMARY KEY ({key})"),
        }
    }

    /// Generates a schema change that ADMIN UNDO DDL JOBS can revert.
    pub(super) fn undoable(&mut self, shape: &ParsedTableDefinition) -> String {
        let clause = match self.chance.below(4) {
            0 if !shape.indexes.is_empty() => format!("DROP INDEX {}", self.one_of(&shape.indexes)),
            1 if !shape.has_implicit_index() => {
                format!("ADD INDEX {} ({})", self.name("i"), self.key_part(shape))
            }
            _ => format!("DROP COLUMN {}", self.column(shape).name),
        };
        format!("ALTER TABLE t {clause}")
    }
}
