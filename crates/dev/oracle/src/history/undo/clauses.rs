//! Generates the clauses of an ALTER TABLE, and applies each to the model's definition.

use super::changes::{Generator, TABLE_NAMES};
use super::rows::Change;
use super::schema::{Column, ColumnDefault, Expression, Id, Key, KeyKind, PRIMARY, ROW_KEY, Schema, Table};
use super::value::{COLLATIONS, DataType, Domain, INT, MEMBERS, StringKind, UNSIGNED};

/// The names are few, so that they are reused while an earlier holder can still return.
const COLUMN_NAMES: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
const INDEX_NAMES: [&str; 4] = ["i1", "i2", "i3", "i4"];

/// The kind of a clause and its text.
type Clause = (&'static str, String);

pub(super) struct Alter<'a> {
    generator: &'a mut Generator,
    before: &'a Schema,
    at: usize,
    table: Table,
    /// The columns and keys that a clause has named. Later clauses do not redefine them, so that the order in
    /// which the server applies the clauses does not matter.
    touched: Vec<Id>,
    moved: Vec<Id>,
    has_position: bool,
}

impl Alter<'_> {
    pub(super) fn generate(generator: &mut Generator, change: &mut Change, at: usize) -> Option<String> {
        let count = *generator.rng.pick(&[1, 1, 1, 1, 2, 2, 3, 4]);
        let mut choices: Vec<usize> = (0..count).map(|_| generator.rng.below(100)).collect();
        choices.sort_unstable();
        choices.dedup();
        let mut alter = Alter {
            generator,
            before: &change.before,
            at,
            table: change.before[at].clone(),
            touched: Vec::new(),
            moved: Vec::new(),
            has_position: false,
        };
        let mut clauses = Vec::new();
        for choice in choices {
            let (kind, sql) = match choice {
                0..11 => alter.drop_key(),
                11..22 => alter.drop_column(),
                22..42 => alter.modify_column(true),
                42..49 => alter.modify_column(false),
                49..56 => alter.alter_column(),
                56..65 => alter.add_column(),
                65..71 => alter.alter_key(),
                71..87 => alter.add_key(),
                87..95 => alter.add_foreign_key(),
                _ => alter.table_option(choice - 95, count == 1),
            }?;
            change.kinds.push(kind);
            clauses.push(sql);
        }
        change
            .kinds
            .extend((clauses.len() > 1).then_some("several clauses"));
        // The model's rows are always valid, and a new virtual expression is validated only on request.
        let has_new_expression = |column: &Column| {
            let old = change.before[at].column(column.id).and_then(|old| old.generated);
            matches!(column.generated, Some((_, "VIRTUAL"))) && column.generated != old
        };
        clauses.extend(
            alter
                .table
                .columns
                .iter()
                .any(has_new_expression)
                .then(|| "WITH VALIDATION".into()),
        );
        (change.after[at], change.moved) = (alter.table, alter.moved);
        Some(format!(
            "ALTER TABLE {} {}",
            change.before[at].name,
            clauses.join(", ")
        ))
    }

    fn percent(&mut self, share: usize) -> bool {
        self.generator.rng.percent(share)
    }

    fn untouched_column(&mut self) -> Option<usize> {
        let columns = &self.table.columns;
        let at = self.generator.choose(
            (0..columns.len())
                .filter(|at| columns[*at].id != ROW_KEY && !self.touched.contains(&columns[*at].id)),
        )?;
        self.touched.push(columns[at].id);
        Some(at)
    }

    fn untouched_key(&mut self) -> Option<usize> {
        let keys = &self.table.keys;
        let at = self
            .generator
            .choose((0..keys.len()).filter(|at| !self.touched.contains(&keys[*at].id)))?;
        self.touched.push(keys[at].id);
        Some(at)
    }

    fn column_name(&mut self) -> Option<String> {
        let free = COLUMN_NAMES
            .into_iter()
            .filter(|name| self.table.named(name).is_none());
        self.generator.choose(free).map(Into::into)
    }

    fn key_name(&mut self, prefix: &str) -> Option<String> {
        let names = INDEX_NAMES.map(|name| format!("{prefix}{name}"));
        self.generator.choose(
            names
                .into_iter()
                .filter(|name| self.table.keys.iter().all(|key| key.name != *name)),
        )
    }

    /// Returns an expression. Only reference columns are computed, so no expression reads a computed column.
    fn expression(&mut self) -> Option<Expression> {
        let column = self
            .generator
            .choose(
                self.table
                    .columns
                    .iter()
                    .filter(|column| column.domain != Domain::Reference),
            )?
            .id;
        self.touched.push(column);
        Some(Expression {
            column,
            addend: *self.generator.rng.pick(&[0, 1, 2, -2, -4]),
        })
    }

    fn literal_default(&mut self, column: &Column) -> Option<ColumnDefault> {
        column
            .generated
            .is_none()
            .then(|| ColumnDefault::Literal(self.generator.fitting_value(column, 1)))
    }

    /// Inserts the column at `at` or at a random position, and returns its definition with that position.
    fn place(&mut self, column: Column, mut at: usize) -> String {
        let mut sql = self.table.column_sql(&column);
        let target = self.generator.rng.below(self.table.columns.len());
        if !self.has_position && target != at && self.percent(20) {
            (self.has_position, at) = (true, target);
            self.moved
                .extend(self.before[self.at].column(column.id).map(|old| old.id));
            let predecessor = self.table.columns[..at].last();
            self.touched.extend(predecessor.map(|column| column.id));
            sql += &predecessor.map_or(" FIRST".into(), |column| format!(" AFTER {}", column.name));
        }
        self.table.columns.insert(at, column);
        sql
    }

    fn add_column(&mut self) -> Option<Clause> {
        let mut column = Column::new(self.generator.id(), &self.column_name()?, Domain::Reference, INT);
        let kind = match self.generator.rng.below(10) {
            0 => {
                column.generated = Some((self.expression()?, "VIRTUAL"));
                column.data_type = *self.generator.rng.pick(&[INT, UNSIGNED]);
                "ADD COLUMN, virtual"
            }
            1 | 2 => {
                column.generated = Some((self.expression()?, "STORED"));
                "ADD COLUMN, stored"
            }
            3 | 4 => {
                column.default = Some(ColumnDefault::Computed(self.expression()?));
                "ADD COLUMN, computed default"
            }
            5 | 6 if self.table.key(PRIMARY).is_none() => {
                (column.domain, column.auto_increment, column.not_null) = (Domain::Serial, true, true);
                "ADD COLUMN, AUTO_INCREMENT"
            }
            _ => {
                column.domain = *self.generator.rng.pick_early(&[
                    Domain::Number,
                    Domain::Word,
                    Domain::Moment,
                    Domain::Reference,
                ]);
                column.data_type = column.domain.data_type(&mut self.generator.rng);
                column.default = self.literal_default(&column).filter(|_| self.percent(60));
                column.not_null = self.percent(30);
                "ADD COLUMN"
            }
        };
        self.inherit_indexes(&column)?;
        let (id, needs_key) = (column.id, column.auto_increment);
        let mut sql = format!("ADD {}", self.place(column, self.table.columns.len()));
        if needs_key {
            sql = format!("{sql}, {}", self.push_key(KeyKind::Primary, vec![id])?);
        }
        Some((kind, sql))
    }

    /// Puts a new column into the indexes of a dropped column of the same name, as MySQL does. Returns `None`
    /// if an expression or a constraint used that name, which the model does not rebind.
    fn inherit_indexes(&mut self, column: &Column) -> Option<()> {
        let before = &self.before[self.at];
        let Some(old) = before
            .named(&column.name)
            .filter(|old| self.table.column(old.id).is_none())
        else {
            return Some(());
        };
        for key in before
            .keys
            .iter()
            .filter(|key| key.columns.contains(&old.id) && !self.touched.contains(&key.id))
        {
            if key.is_foreign() || column.auto_increment || column.generated.is_some() {
                return None;
            }
            let kept = key
                .columns
                .iter()
                .filter(|id| **id == old.id || self.table.column(**id).is_some());
            let columns = kept
                .map(|id| if *id == old.id { column.id } else { *id })
                .collect();
            self.table.keys.retain(|other| other.id != key.id);
            self.table.keys.push(Key {
                columns,
                ..key.clone()
            });
        }
        (!before.has_expression_on(old.id)).then_some(())
    }

    fn drop_column(&mut self) -> Option<Clause> {
        let at = self.untouched_column()?;
        let column = self.table.columns.remove(at);
        let mut kind = "DROP COLUMN";
        // A foreign key or an expression index keeps the column, which makes the definition invalid.
        for key in self.table.keys.iter_mut().filter(|key| {
            key.columns.contains(&column.id) && !key.is_foreign() && key.kind != KeyKind::OnExpression
        }) {
            kind = if key.id == PRIMARY {
                "DROP COLUMN of the primary key"
            } else {
                "DROP COLUMN of an index or CHECK"
            };
            key.columns.retain(|id| *id != column.id);
        }
        self.table.keys.retain(|key| !key.columns.is_empty());
        Some((kind, format!("DROP COLUMN {}", column.name)))
    }

    fn retype(&mut self, column: &mut Column) -> &'static str {
        let rng = &mut self.generator.rng;
        let kind = match (&mut column.data_type, rng.below(4)) {
            (DataType::String(_, collation), 0) => {
                *collation = *rng.pick(&COLLATIONS);
                "MODIFY collation"
            }
            (DataType::String(StringKind::Listed(_, members), _), 1 | 2) => {
                *members = *rng.pick(&MEMBERS);
                "MODIFY members"
            }
            (data_type, _) => {
                *data_type = column.domain.data_type(rng);
                "MODIFY type"
            }
        };
        if let Some(ColumnDefault::Literal(text)) = &column.default {
            column.default = column.data_type.store(text).map(ColumnDefault::Literal);
        }
        kind
    }

    fn modify_column(&mut self, retypes: bool) -> Option<Clause> {
        let at = self.untouched_column()?;
        let mut column = self.table.columns.remove(at);
        let old_name = column.name.clone();
        let is_primary = self
            .table
            .key(PRIMARY)
            .is_some_and(|key| key.columns.contains(&column.id));
        let kind = match (column.generated, column.domain) {
            (Some((_, "STORED")), _) if self.percent(25) => {
                column.generated = None;
                "MODIFY, no longer generated"
            }
            (Some((_, storage)), _) if self.percent(70) => {
                column.generated = Some((self.expression()?, storage));
                "MODIFY expression"
            }
            _ if retypes => self.retype(&mut column),
            (None, Domain::Reference) if self.percent(50) => {
                (column.generated, column.default) = (Some((self.expression()?, "STORED")), None);
                "MODIFY, now generated"
            }
            (_, Domain::Serial) => {
                (column.auto_increment, column.not_null) = (!column.auto_increment, true);
                "MODIFY AUTO_INCREMENT"
            }
            (None, _) if !is_primary && self.percent(80) => {
                column.not_null ^= true;
                if column.not_null {
                    "MODIFY NOT NULL"
                } else {
                    "MODIFY NULL"
                }
            }
            _ => {
                column.comment = Some(self.generator.rng.below(9));
                "MODIFY comment"
            }
        };
        self.touched.extend(column.input());
        if self.percent(15) && !self.table.has_expression_on(column.id) {
            column.name = self.column_name()?;
        }
        let verb = if column.name == old_name {
            "MODIFY".into()
        } else {
            format!("CHANGE {old_name}")
        };
        Some((kind, format!("{verb} {}", self.place(column, at))))
    }

    fn alter_column(&mut self) -> Option<Clause> {
        let at = self.untouched_column()?;
        let mut column = self.table.columns[at].clone();
        let name = column.name.clone();
        let clause = match self.generator.rng.below(5) {
            0 | 1 if !self.table.has_expression_on(column.id) => {
                column.name = self.column_name()?;
                (
                    "RENAME COLUMN",
                    format!("RENAME COLUMN {name} TO {}", column.name),
                )
            }
            2 => {
                column.invisible ^= true;
                (
                    "column visibility",
                    format!("ALTER {name} SET {}", visibility(!column.invisible)),
                )
            }
            _ if column.generated.is_some() || column.auto_increment => return None,
            _ if column.default.is_some() && self.percent(60) => {
                column.default = None;
                (
                    "DROP DEFAULT",
                    format!(
                        "ALTER {name} {}",
                        if column.not_null {
                            "DROP DEFAULT"
                        } else {
                            "SET DEFAULT NULL"
                        }
                    ),
                )
            }
            _ => {
                let value = self.generator.fitting_value(&column, 1);
                column.default = Some(ColumnDefault::Literal(value.clone()));
                ("SET DEFAULT", format!("ALTER {name} SET DEFAULT '{value}'"))
            }
        };
        self.table.columns[at] = column;
        Some(clause)
    }

    fn push_key(&mut self, kind: KeyKind, columns: Vec<Id>) -> Option<String> {
        let (id, name) = match kind {
            KeyKind::Primary => (PRIMARY, "PRIMARY".into()),
            KeyKind::Check(_) => (self.generator.id(), self.key_name(&format!("check{}", self.at))?),
            KeyKind::Foreign { .. } => (self.generator.id(), self.key_name("f")?),
            _ => (self.generator.id(), self.key_name("")?),
        };
        let is_active = !matches!(kind, KeyKind::Check(_) | KeyKind::Plain) || self.percent(80);
        let is_global = kind == KeyKind::Unique && self.table.is_partitioned() && !columns.contains(&ROW_KEY);
        let key = Key {
            id,
            name,
            kind,
            columns,
            is_active,
            is_global,
        };
        let sql = format!("ADD {}", self.table.key_sql(&key, self.before));
        self.touched.push(id);
        self.table.keys.push(key);
        Some(sql)
    }

    fn add_key(&mut self) -> Option<Clause> {
        let (label, kind, most) = match self.generator.rng.below(12) {
            0..3 if self.table.key(PRIMARY).is_none() => ("ADD PRIMARY KEY", KeyKind::Primary, 2),
            0..3 => ("ADD INDEX", KeyKind::Plain, 3),
            3..7 => ("ADD UNIQUE", KeyKind::Unique, 2),
            7 => ("ADD FULLTEXT", KeyKind::Fulltext, 1),
            8 => ("ADD INDEX on an expression", KeyKind::OnExpression, 1),
            _ => ("ADD CHECK", KeyKind::Check(self.generator.rng.between(2, 7)), 1),
        };
        let mut columns = Vec::new();
        for _ in 0..self.generator.rng.between(1, most) {
            let is_usable = |column: &&Column| {
                !columns.contains(&column.id)
                    && match kind {
                        KeyKind::Primary => !matches!(column.generated, Some((_, "VIRTUAL"))),
                        KeyKind::Fulltext => column.domain == Domain::Word,
                        _ => true,
                    }
            };
            columns.push(
                self.generator
                    .choose(self.table.columns.iter().filter(is_usable))?
                    .id,
            );
        }
        Some((label, self.push_key(kind, columns)?))
    }

    fn add_foreign_key(&mut self) -> Option<Clause> {
        let table = self.at.checked_sub(1)?;
        let parent = &self.before[table];
        let targets = parent
            .keys
            .iter()
            .filter(|key| key.is_unique() && key.columns.len() == 1)
            .filter_map(|key| parent.column(key.columns[0]));
        let column = self
            .generator
            .choose(targets.filter(|column| column.domain == Domain::Serial))?
            .id;
        let child = self
            .generator
            .choose(
                self.table
                    .columns
                    .iter()
                    .filter(|column| column.domain == Domain::Reference && column.generated.is_none()),
            )?
            .id;
        let kind = KeyKind::Foreign {
            table,
            column,
            cascades: self.generator.cascades,
        };
        Some(("ADD FOREIGN KEY", self.push_key(kind, vec![child])?))
    }

    fn drop_key(&mut self) -> Option<Clause> {
        let at = self.untouched_key()?;
        let key = self.table.keys.remove(at);
        let kind = match key.kind {
            KeyKind::Primary => return Some(("DROP PRIMARY KEY", "DROP PRIMARY KEY".into())),
            KeyKind::Check(_) => "DROP CHECK",
            KeyKind::Foreign { .. } => "DROP FOREIGN KEY",
            _ => "DROP INDEX",
        };
        Some((kind, format!("{kind} {}", key.name)))
    }

    fn alter_key(&mut self) -> Option<Clause> {
        let at = self.untouched_key()?;
        let new_name = self.key_name("").filter(|_| self.percent(50));
        let key = &mut self.table.keys[at];
        let name = key.name.clone();
        match (key.kind, new_name) {
            (KeyKind::Primary | KeyKind::Foreign { .. } | KeyKind::Implicit, _) | (KeyKind::Unique, None) => {
                None
            }
            (KeyKind::Check(_), _) => {
                key.is_active ^= true;
                Some((
                    "ALTER CHECK",
                    format!(
                        "ALTER CHECK {name} {}ENFORCED",
                        if key.is_active { "" } else { "NOT " }
                    ),
                ))
            }
            (_, Some(new_name)) => {
                key.name = new_name;
                Some(("RENAME INDEX", format!("RENAME INDEX {name} TO {}", key.name)))
            }
            (_, None) => {
                key.is_active ^= true;
                Some((
                    "index visibility",
                    format!("ALTER INDEX {name} {}", visibility(key.is_active)),
                ))
            }
        }
    }

    fn table_option(&mut self, choice: usize, is_alone: bool) -> Option<Clause> {
        let (table, rng) = (&mut self.table, &mut self.generator.rng);
        Some(match choice {
            0 => (
                "COMMENT",
                format!("COMMENT '{}'", table.comment.insert(rng.below(9))),
            ),
            1 => {
                table.name = (*rng.pick(&TABLE_NAMES)).into();
                ("RENAME TO", format!("RENAME TO {}", table.name))
            }
            2 if table.columns.iter().any(|column| column.auto_increment) => {
                let next = *rng.pick(&[1, 1000, 2000]);
                table.counter_change = self.generator.id();
                ("AUTO_INCREMENT = n", format!("AUTO_INCREMENT = {next}"))
            }
            3 => {
                table.collation = *rng.pick(&COLLATIONS);
                ("default collation", format!("COLLATE {}", table.collation))
            }
            _ if is_alone => {
                table.collation = *rng.pick(&COLLATIONS);
                for column in &mut table.columns {
                    if let DataType::String(_, collation) = &mut column.data_type {
                        *collation = table.collation;
                    }
                }
                let charset = table.collation.split('_').next()?;
                (
                    "CONVERT TO CHARACTER SET",
                    format!("CONVERT TO CHARACTER SET {charset} COLLATE {}", table.collation),
                )
            }
            _ => return None,
        })
    }
}

fn visibility(is_visible: bool) -> &'static str {
    if is_visible { "VISIBLE" } else { "INVISIBLE" }
}
