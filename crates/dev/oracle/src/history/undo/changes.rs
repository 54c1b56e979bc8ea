//! Generates the first tables of a history, and its schema changes.

use super::clauses::Alter;
use super::rows::Change;
use super::schema::{
    Column, Id, Key, KeyKind, PRIMARY, Partitioning, ROW_KEY, Schema, Table, range_partitions, validate,
};
use super::value::{COLLATIONS, Domain, INT};
use crate::rng::OracleRng;

pub(super) const TABLE_NAMES: [&str; 4] = ["t", "u", "v", "w"];

pub(super) struct Generator {
    pub rng: OracleRng,
    pub last_row_key: usize,
    /// The action of all foreign keys. With mixed actions, the result of a DELETE depends on their order.
    pub cascades: bool,
    last_id: Id,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator {
            rng: OracleRng::new(seed),
            last_row_key: 0,
            cascades: seed.is_multiple_of(2),
            last_id: PRIMARY,
        }
    }

    /// Returns a new identity. The following number is reserved for the implicit index of a foreign key.
    pub(super) fn id(&mut self) -> Id {
        self.last_id += 2;
        self.last_id
    }

    pub(super) fn choose<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        let at = self.rng.below(items.len());
        items.into_iter().nth(at)
    }

    fn table(&mut self, name: &str) -> Table {
        let id = self.id();
        let serial = |id, name| Column {
            not_null: true,
            ..Column::new(id, name, Domain::Serial, INT)
        };
        let mut columns = vec![
            serial(ROW_KEY, "k"),
            serial(id, "id"),
            Column::new(self.id(), "r", Domain::Reference, INT),
        ];
        for (name, domain) in [("a", Domain::Number), ("b", Domain::Word), ("c", Domain::Moment)] {
            columns.push(Column::new(
                self.id(),
                name,
                domain,
                domain.data_type(&mut self.rng),
            ));
        }
        let parts = self
            .rng
            .pick(&[
                vec![],
                vec![id],
                vec![id],
                vec![ROW_KEY],
                vec![id, ROW_KEY],
                vec![columns[3].id, ROW_KEY],
            ])
            .clone();
        columns[1].auto_increment = parts.first() == Some(&id) && self.rng.percent(40);
        columns[3].not_null = parts.contains(&columns[3].id);
        let primary = (!parts.is_empty()).then(|| Key {
            id: PRIMARY,
            name: "PRIMARY".into(),
            kind: KeyKind::Primary,
            columns: parts,
            is_active: true,
            is_global: false,
        });
        Table {
            name: name.into(),
            columns,
            keys: primary.into_iter().collect(),
            collation: COLLATIONS[0],
            comment: None,
            counter_change: 0,
            restored_before: Default::default(),
            partitioning: Partitioning::None,
        }
    }

    /// Returns a parent and a child table, to which some random changes have been applied.
    pub(super) fn schema(&mut self) -> Schema {
        let mut schema = vec![self.table("t"), self.table("u")];
        for _ in 0..self.rng.below(12) {
            let after = self.change(&schema).1.after;
            // A clustered primary key cannot be global.
            if validate(&after).is_ok()
                && !after
                    .iter()
                    .any(|table| table.key(PRIMARY).is_some_and(|key| key.is_global))
            {
                schema = after;
            }
        }
        // CREATE TABLE declares all indexes explicitly.
        for key in schema
            .iter_mut()
            .flat_map(|table| &mut table.keys)
            .filter(|key| key.kind == KeyKind::Implicit)
        {
            key.kind = KeyKind::Plain;
        }
        schema
    }

    /// Returns a statement and its intended effect. A few statements produce an invalid definition.
    pub(super) fn change(&mut self, schema: &Schema) -> (String, Change) {
        loop {
            let at = usize::from(self.rng.percent(80));
            let mut change = Change {
                id: self.id(),
                before: schema.clone(),
                after: schema.clone(),
                table: Some(at),
                moved: Vec::new(),
                emptied: None,
                undoes: None,
                kinds: Vec::new(),
            };
            let sql = match self.rng.below(100) {
                0..5 => self.rename(&mut change),
                share if share < 10 || (share < 30 && schema[at].is_partitioned()) => {
                    self.partition(&mut change, at)
                }
                _ => Alter::generate(self, &mut change, at),
            };
            change.after[at].drop_replaced_indexes(&schema[at]);
            change.after[at].complete(&schema[at]);
            if change.computes_foreign_key() {
                continue;
            }
            let has_effect = change.after != change.before || change.emptied.is_some();
            if let Some(sql) =
                sql.filter(|_| has_effect && (validate(&change.after).is_ok() || self.rng.percent(15)))
            {
                return (sql, change);
            }
        }
    }

    /// Returns a change to one column's type, and the down migration that converts the column back.
    pub(super) fn up_and_down_migration(&mut self, schema: &Schema) -> Option<[(String, Change); 2]> {
        const ATTEMPTS: usize = 100;
        (0..ATTEMPTS).find_map(|_| {
            let (sql, up) = self.change(schema);
            let (Some(at), ["MODIFY type" | "MODIFY members"], []) = (up.table, &up.kinds[..], &up.moved[..])
            else {
                return None;
            };
            let table = &schema[at];
            let (old, new) = table
                .columns
                .iter()
                .zip(&up.after[at].columns)
                .find(|(old, new)| old != new)?;
            let down_sql = format!(
                "ALTER TABLE {} CHANGE {} {}",
                table.name,
                new.name,
                table.column_sql(old)
            );
            let down = Change {
                id: self.id(),
                before: up.after.clone(),
                after: schema.clone(),
                ..up.clone()
            };
            Some([(sql, up), (down_sql, down)])
        })
    }

    fn rename(&mut self, change: &mut Change) -> Option<String> {
        let mut renames = Vec::new();
        let first = self.rng.below(2);
        for nth in 0..self.rng.between(1, 3) {
            let name = self.choose(
                TABLE_NAMES
                    .into_iter()
                    .filter(|name| change.after.iter().all(|table| table.name != *name)),
            )?;
            let old = std::mem::replace(&mut change.after[(first + nth) % 2].name, name.into());
            renames.push(format!("{old} TO {name}"));
        }
        change.table = None;
        change.kinds.push(if renames.len() > 1 {
            "RENAME TABLE, several"
        } else {
            "RENAME TABLE"
        });
        Some(format!("RENAME TABLE {}", renames.join(", ")))
    }

    fn partition(&mut self, change: &mut Change, at: usize) -> Option<String> {
        let table = &mut change.after[at];
        let chosen = self.choose(table.partitioning.partitions());
        let (kind, arguments) = match (&mut table.partitioning, self.rng.below(8)) {
            (Partitioning::None, _) | (_, 0) => {
                table.partitioning = match self.rng.percent(35) {
                    true => Partitioning::Hash(self.rng.between(2, 3)),
                    false => Partitioning::Range(vec![
                        self.rng.between(3, 9),
                        20,
                        *self.rng.pick_early(&[500, 40]),
                    ]),
                };
                let mut globals = Vec::new();
                for key in table
                    .keys
                    .iter_mut()
                    .filter(|key| key.kind == KeyKind::Unique && !key.columns.contains(&ROW_KEY))
                {
                    key.is_global = true;
                    globals.push(format!("{} GLOBAL", key.name));
                }
                let mut arguments = table.partitioning.sql().replace("PARTITION BY ", "");
                if !globals.is_empty() {
                    arguments += &format!(" UPDATE INDEXES ({})", globals.join(", "));
                }
                ("PARTITION BY", arguments)
            }
            (partitioning, 1) => {
                *partitioning = Partitioning::None;
                ("REMOVE PARTITIONING", String::new())
            }
            (_, 2) => {
                change.emptied = chosen;
                ("TRUNCATE PARTITION", format!("p{}", chosen?))
            }
            (Partitioning::Hash(count @ 3..), _) => {
                *count -= 1;
                ("COALESCE PARTITION", "1".into())
            }
            (Partitioning::Hash(count), _) => {
                *count += 1;
                ("ADD PARTITION", "PARTITIONS 1".into())
            }
            (Partitioning::Range(bounds), 3 | 4) if bounds.len() > 1 => {
                bounds.retain(|bound| Some(*bound) != chosen);
                change.emptied = chosen;
                ("DROP PARTITION", format!("p{}", chosen?))
            }
            (Partitioning::Range(bounds), 5 | 6) => {
                let split = Some(self.rng.between(2, 40)).filter(|split| !bounds.contains(split))?;
                let position = bounds.iter().position(|bound| *bound > split)?;
                let upper = bounds[position];
                bounds.insert(position, split);
                (
                    "REORGANIZE PARTITION",
                    format!("p{upper} INTO {}", range_partitions(&[split, upper])),
                )
            }
            (Partitioning::Range(bounds), _) => {
                let bound = bounds.last()? + 100;
                bounds.push(bound);
                ("ADD PARTITION", range_partitions(&[bound]))
            }
        };
        change.kinds.push(kind);
        Some(format!("ALTER TABLE {} {kind} {arguments}", table.name))
    }
}
