//! Generates the tables of random interleavings.
//!
//! Table `t (id, u, k, v)` has a random primary key on `id`, perhaps a unique index on `u`, and a random kind
//! of index on `k`. Table `c` has the same columns as integers, and its `k` may refer to `t.id`. Every key
//! value encodes small numbers, so that the lock model can compare it with a range of any type.

use crate::rng::OracleRng;

pub(super) const ID: usize = 0;
pub(super) const UNIQUE: usize = 1;
pub(super) const KEY: usize = 2;
pub(super) const COLUMNS: [&str; 3] = ["id", "u", "k"];
/// Key values have one digit, so that strings sort like numbers and statements often collide.
pub(super) const MAX_VALUE: usize = 8;
pub(super) const ALL_ROWS: &str =
    "SELECT id, u, CONCAT(k), v, 't' FROM t UNION ALL SELECT id, u, k, v, 'c' FROM c";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum PrimaryKeyKind {
    Integer,
    Composite,
    String,
    None,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum SecondaryIndexKind {
    Plain,
    Composite,
    Descending,
    Prefix,
    Functional,
    MultiValued,
    Fulltext,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LockedTable {
    pub name: &'static str,
    pub primary: PrimaryKeyKind,
    pub secondary: SecondaryIndexKind,
    pub has_unique: bool,
    pub is_partitioned: bool,
}

pub(super) const CHILD: LockedTable = LockedTable {
    name: "c",
    primary: PrimaryKeyKind::Integer,
    secondary: SecondaryIndexKind::Plain,
    has_unique: false,
    is_partitioned: false,
};

impl LockedTable {
    pub(super) fn random(rng: &mut OracleRng) -> Self {
        use {PrimaryKeyKind as P, SecondaryIndexKind as S};
        let primary = *rng.pick(&[
            P::Integer,
            P::Integer,
            P::Integer,
            P::Composite,
            P::String,
            P::None,
        ]);
        let secondary = match rng.percent(35) {
            true => S::Plain,
            false => *rng.pick(&[
                S::Composite,
                S::Descending,
                S::Prefix,
                S::Functional,
                S::MultiValued,
                S::Fulltext,
            ]),
        };
        let is_partitioned = secondary != S::Fulltext && rng.percent(20);
        LockedTable {
            name: "t",
            primary,
            secondary,
            has_unique: !is_partitioned && rng.percent(75),
            is_partitioned,
        }
    }

    pub(super) fn literal(&self, column: usize, value: usize) -> String {
        match (column, self.secondary) {
            (ID, _) if self.primary == PrimaryKeyKind::String => format!("'{value}'"),
            (KEY, SecondaryIndexKind::Prefix) => format!("'p{value}tail'"),
            (KEY, SecondaryIndexKind::MultiValued) => format!("'[{value}, {}]'", value + 1),
            (KEY, SecondaryIndexKind::Fulltext) => format!("'word{value}'"),
            _ => value.to_string(),
        }
    }

    pub(super) fn row(&self, keys: [usize; 3], v: usize) -> String {
        format!(
            "({}, {v})",
            [ID, UNIQUE, KEY]
                .map(|column| self.literal(column, keys[column]))
                .join(", ")
        )
    }

    pub(super) fn index_on(&self, column: usize) -> Option<&'static str> {
        match column {
            ID => (self.primary != PrimaryKeyKind::None).then_some("PRIMARY"),
            UNIQUE => self.has_unique.then_some("u"),
            _ => Some("k"),
        }
    }

    fn definition(&self, constraint: &str) -> String {
        let (id_type, primary) = match self.primary {
            PrimaryKeyKind::Integer => ("INT", ", PRIMARY KEY (id)"),
            PrimaryKeyKind::Composite => ("INT", ", g INT DEFAULT 0, PRIMARY KEY (g, id)"),
            PrimaryKeyKind::String => ("VARCHAR(8)", ", PRIMARY KEY (id)"),
            PrimaryKeyKind::None => ("INT", ""),
        };
        let (key_type, index) = match self.secondary {
            SecondaryIndexKind::Plain => ("INT", "KEY k (k)"),
            SecondaryIndexKind::Composite => ("INT", "KEY k (k, v)"),
            SecondaryIndexKind::Descending => ("INT", "KEY k (k DESC)"),
            SecondaryIndexKind::Prefix => ("VARCHAR(8)", "KEY k (k(2))"),
            SecondaryIndexKind::Functional => ("INT", "KEY k ((ABS(k)))"),
            SecondaryIndexKind::MultiValued => ("JSON", "KEY k ((CAST(k->'$' AS UNSIGNED ARRAY)))"),
            SecondaryIndexKind::Fulltext => ("VARCHAR(8)", "FULLTEXT k (k)"),
        };
        let unique = if self.has_unique { ", UNIQUE u (u)" } else { "" };
        let columns = format!("id {id_type}, u INT, k {key_type}, v INT");
        format!(
            "CREATE TABLE {} ({columns}{primary}{unique}, {index}{constraint})",
            self.name
        )
    }

    /// Returns the statements that create this table, table `c` and perhaps a trigger.
    pub(super) fn definitions(&self, rng: &mut OracleRng) -> Vec<String> {
        let mut parent = self.definition("");
        if self.is_partitioned {
            parent += &match self.primary != PrimaryKeyKind::String && rng.percent(50) {
                true => " PARTITION BY HASH (id) PARTITIONS 2".to_owned(),
                false => format!(
                    " PARTITION BY RANGE COLUMNS (id) (PARTITION low VALUES LESS THAN ({}), \
                     PARTITION high VALUES LESS THAN (MAXVALUE))",
                    self.literal(ID, 5)
                ),
            };
        }
        let mut constraint = String::new();
        if self.primary == PrimaryKeyKind::Integer && !self.is_partitioned && rng.percent(60) {
            let action = rng.pick(&["CASCADE", "CASCADE", "SET NULL", "RESTRICT"]);
            constraint = format!(", FOREIGN KEY (k) REFERENCES t (id) ON DELETE {action} ON UPDATE {action}");
        }
        let mut definitions = vec![parent, CHILD.definition(&constraint)];
        if rng.percent(25) {
            let (event, row) = rng.pick(&[("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")]);
            definitions.push(format!(
                "CREATE TRIGGER counts AFTER {event} ON t FOR EACH ROW \
                 UPDATE c SET v = v + 1 WHERE id = {row}.u"
            ));
        }
        definitions
    }
}
