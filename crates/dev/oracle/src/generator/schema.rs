//! Generates random tables with all column types and key kinds, and rows with many boundary values and NULLs.

use super::generated_columns::ComputedExpression;
use super::types::{SqlTypeClass, Type};
use super::{Dialect, SqlGenerator, VisibleExpression};
use crate::tree::Tree;

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: Type,
    pub(crate) may_be_null: bool,
    /// Whether the column is part of a unique key.
    pub(crate) is_key: bool,
    default: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) number: usize,
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
    computed: Vec<ComputedExpression>,
    /// The index names that an index hint may use.
    pub(crate) keys: Vec<String>,
    /// The positions of the columns that uniquely identify a row.
    pub(crate) primary: Vec<usize>,
}

impl Column {
    fn definition(&self) -> Tree {
        // Write NULL explicitly, because a TIMESTAMP column would otherwise get an implicit default.
        let null = if self.may_be_null { "NULL" } else { "NOT NULL" };
        // Allow test case minimization to replace the column type with INT. A type that remains is then
        // relevant to the difference.
        let ty = Tree::text(&self.ty.sql).or("INT");
        let default = self.default.iter().map(|value| format!(" DEFAULT {value}"));
        let default = Tree::optional(Tree::text(default.collect::<String>()));
        Tree::fixed(&format!("{} {{}} {null}{{}}", self.name), vec![ty, default])
    }
}

impl Table {
    /// Returns the table's generated columns and indexed expressions, qualified with `alias`.
    pub(super) fn computed_as(&self, alias: &str) -> impl Iterator<Item = VisibleExpression> {
        self.computed.iter().map(move |computed| VisibleExpression {
            tree: Tree::leaf(Tree::text(computed.form.replace('$', alias))),
            class: computed.class,
            is_loose: false,
        })
    }
}

/// The PARTITION BY clauses, all on the `id` column.
const PARTITIONS: &[&str] = &[
    " PARTITION BY HASH (id) PARTITIONS 3",
    " PARTITION BY KEY (id) PARTITIONS 2",
    " PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (2), PARTITION p1 VALUES LESS THAN (100), \
     PARTITION p2 VALUES LESS THAN MAXVALUE)",
];

fn of_column(table: usize, column: usize, tree: Tree) -> Tree {
    Tree::Column {
        of: (table, column),
        tree: Box::new(tree),
    }
}

/// Returns the list of all column names, for an INSERT.
pub(super) fn names(table: &Table) -> Tree {
    let names = table.columns.iter().enumerate();
    let names = names.map(|(at, column)| of_column(table.number, at, Tree::text(&column.name)));
    Tree::list(names.collect(), ", ", 1)
}

impl SqlGenerator {
    /// Generates a table and its CREATE TABLE statement.
    pub(crate) fn table(&mut self, number: usize) -> (Table, Tree) {
        let count = self.chance.between(2, 6);
        let types = (0..count).map(|_| Type::any(&mut self.chance, &self.classes, self.dialect));
        let types = types.collect();
        self.table_of(number, types)
    }

    pub(super) fn table_of(&mut self, number: usize, types: Vec<Type>) -> (Table, Tree) {
        let columns = types.into_iter().enumerate();
        let mut columns: Vec<Column> = columns
            .map(|(at, ty)| self.column(format!("c{at}"), ty))
            .collect();
        let name = format!("t{number}");
        let mut keys = Vec::new();
        let mut items = Vec::new();
        let primary = self.primary(number, &mut columns, &mut items);
        if !primary.is_empty() {
            keys.push("PRIMARY".to_owned());
        }
        for nth in 0..self.chance.below(4) {
            let unique = self.chance.percent(25) && !self.is_large(number);
            let key = format!("k{nth}");
            let Some(parts) = self.key_parts(&columns, unique) else {
                continue;
            };
            if unique {
                parts
                    .iter()
                    .for_each(|(column, _)| columns[*column].is_key = true);
            }
            let parts = parts.into_iter().map(|(_, text)| Tree::text(text)).collect();
            let kind = if unique { "UNIQUE KEY" } else { "KEY" };
            let tree = Tree::fixed(&format!("{kind} {key} ({{}})"), vec![Tree::list(parts, ", ", 1)]);
            items.push(tree);
            keys.push(key);
        }
        let mut computed = Vec::new();
        for nth in 0..2 * usize::from(self.may("computed", 25)) {
            let of = self.chance.pick(&columns).clone();
            if let Some((made, tree)) = self.computed(&of, nth, &mut keys) {
                computed.push(made);
                items.push(tree);
            }
        }
        // Partition only if `id` is the only key column, because every unique key must include the
        // partitioning column.
        let is_cut = keys.first().is_some_and(|key| key == "PRIMARY")
            && columns.last().is_some_and(|column| column.name == "id")
            && columns.iter().filter(|column| column.is_key).count() == 1
            && self.may("PARTITION BY", 15);
        let cut = match is_cut {
            true => Tree::optional(Tree::text(*self.chance.pick(PARTITIONS))),
            false => Tree::none(),
        };
        let definitions = columns.iter().enumerate();
        let definitions = definitions.map(|(at, column)| of_column(number, at, column.definition()));
        let all = definitions.chain(items).collect();
        let create = Tree::fixed(
            &format!("CREATE TABLE {name} ({{}}){{}}"),
            vec![Tree::list(all, ", ", 1), cut],
        );
        let table = Table {
            number,
            name,
            columns,
            computed,
            keys,
            primary,
        };
        (table, create)
    }

    fn column(&mut self, name: String, ty: Type) -> Column {
        // TIMESTAMP columns get no default, because the value could fall into a daylight saving gap.
        let may_have_default = !ty.is_long && ty.class != SqlTypeClass::Json && !ty.sql.contains("TIMESTAMP");
        Column {
            name,
            default: (may_have_default && self.chance.percent(25)).then(|| ty.value(&mut self.chance)),
            ty,
            may_be_null: self.chance.percent(80),
            is_key: false,
        }
    }

    /// Generates an ALTER that adds a column to a populated table, or changes a column to another type of the
    /// same class.
    pub(crate) fn column_change(&mut self) -> Tree {
        let number = self.chance.below(self.tables.len());
        let other = self.chance.below(self.tables[number].columns.len());
        let (table, old) = (
            self.tables[number].name.clone(),
            self.tables[number].columns[other].clone(),
        );
        // Change column types only under a strict `sql_mode`, because Ilmenite, unlike MySQL, converts values
        // strictly in every mode. Even if the ALTER fails, later statements can use values of the new type
        // for the column.
        if self.is_strict && !old.is_key && self.chance.percent(50) {
            let ty = Type::any(&mut self.chance, &[old.ty.class], self.dialect);
            let column = Column {
                ty,
                default: None,
                ..old
            };
            let tree = Tree::fixed(
                &format!("ALTER TABLE {table} MODIFY {{}}"),
                vec![column.definition()],
            );
            self.tables[number].columns[other] = column;
            return tree;
        }
        let (name, ty) = (
            self.alias("c1"),
            Type::any(&mut self.chance, &self.classes, self.dialect),
        );
        let mut column = self.column(name, ty);
        // Make a date column without a default nullable, because strict mode does not allow filling existing
        // rows with zero dates.
        column.may_be_null |= column.default.is_none()
            && matches!(column.ty.class, SqlTypeClass::Date | SqlTypeClass::Datetime);
        let place = self
            .chance
            .pick(&["".into(), " FIRST".into(), format!(" AFTER {}", old.name)])
            .clone();
        let parts = vec![column.definition(), Tree::optional(Tree::text(place))];
        self.tables[number].columns.push(column);
        Tree::fixed(&format!("ALTER TABLE {table} ADD COLUMN {{}}{{}}"), parts)
    }

    fn is_large(&self, table: usize) -> bool {
        self.has_large && table == 0
    }

    /// Generates the primary key, which is usually a dedicated `id` column and sometimes a few of the other
    /// columns. Returns the positions of the columns that uniquely identify a row.
    fn primary(&mut self, number: usize, columns: &mut Vec<Column>, items: &mut Vec<Tree>) -> Vec<usize> {
        if self.chance.percent(10) {
            return Vec::new();
        }
        let own = self.chance.percent(50) || self.is_large(number);
        let parts = match own {
            true => None,
            false => self.key_parts(columns, true),
        };
        let clustered = match self.dialect {
            Dialect::MySql | Dialect::MariaDb => "",
            Dialect::Ilmenite => *self.chance.pick(&["", "", " CLUSTERED", " NONCLUSTERED"]),
        };
        let Some(parts) = parts else {
            let at = columns.len();
            columns.push(Column {
                name: "id".into(),
                ty: Type::any(&mut self.chance, &[SqlTypeClass::Int], self.dialect),
                may_be_null: false,
                is_key: true,
                default: None,
            });
            items.push(of_column(
                number,
                at,
                Tree::text(format!("PRIMARY KEY (id){clustered}")),
            ));
            return vec![at];
        };
        for (column, _) in &parts {
            (columns[*column].may_be_null, columns[*column].is_key) = (false, true);
        }
        let is_whole = parts.iter().all(|(_, text)| !text.contains('('));
        let texts: Vec<&str> = parts.iter().map(|(_, text)| &text[..]).collect();
        items.push(Tree::optional(Tree::text(format!(
            "PRIMARY KEY ({}){clustered}",
            texts.join(", ")
        ))));
        match is_whole {
            true => parts.iter().map(|(column, _)| *column).collect(),
            false => Vec::new(),
        }
    }

    /// Generates the parts of an index, as (column position, SQL text) pairs.
    fn key_parts(&mut self, columns: &[Column], unique: bool) -> Option<Vec<(usize, String)>> {
        let mut parts: Vec<(usize, String)> = Vec::new();
        for _ in 0..self.chance.between(1, 3) {
            let at = self.chance.below(columns.len());
            let column = &columns[at];
            let is_json = column.ty.class == SqlTypeClass::Json;
            if is_json || parts.iter().any(|(other, _)| *other == at) {
                continue;
            }
            let mut text = column.name.clone();
            if column.ty.is_long || column.ty.chars > 0 && self.chance.percent(30) {
                text = format!("{text}({})", self.chance.between(1, column.ty.chars.min(3)));
            }
            if !unique && self.chance.percent(15) {
                text.push_str(" DESC");
            }
            parts.push((at, text));
        }
        (!parts.is_empty()).then_some(parts)
    }

    /// Generates a statement that changes a table's indexes or statistics. Later writes make the statistics
    /// stale.
    pub(crate) fn alteration(&mut self) -> Tree {
        let at = self.chance.below(self.tables.len());
        let table = self.tables[at].clone();
        if self.may("ANALYZE", 40) {
            let words = *self
                .chance
                .pick(&["ANALYZE TABLE", "ANALYZE TABLE", "ANALYZE TABLE", "DROP STATS"]);
            return Tree::text(format!("{words} {}", table.name));
        }
        let keys: Vec<&String> = table.keys.iter().filter(|key| *key != "PRIMARY").collect();
        if !keys.is_empty() && self.chance.percent(40) {
            let key = (*self.chance.pick(&keys)).clone();
            self.tables[at].keys.retain(|other| *other != key);
            return Tree::text(format!("ALTER TABLE {} DROP KEY {key}", table.name));
        }
        let Some(parts) = self.key_parts(&table.columns, false) else {
            return Tree::text(format!("ALTER TABLE {} FORCE", table.name));
        };
        let key = self.alias("k1");
        self.tables[at].keys.push(key.clone());
        let parts = parts.into_iter().map(|(_, text)| Tree::text(text)).collect();
        Tree::fixed(
            &format!("ALTER TABLE {} ADD KEY {key} ({{}})", table.name),
            vec![Tree::list(parts, ", ", 1)],
        )
    }

    /// Generates the INSERT that populates a new table. It uses IGNORE because some rows may violate a unique
    /// key.
    pub(crate) fn fill(&mut self, table: &Table) -> Tree {
        let count = *self.chance.pick(match self.has_large {
            true if table.number == 0 => &[150, 600][..],
            true => &[2, 4],
            false => &[1, 4, 9, 16, 16],
        });
        self.insert_of(table, count)
    }

    /// Generates statements that give a new table misleading statistics, by inserting rows, analyzing and
    /// deleting the rows. A table that will be small is analyzed with many rows, and a table that will be
    /// large with one row.
    pub(crate) fn wrong_statistics(&mut self, table: &Table) -> [Tree; 3] {
        let count = if self.is_large(table.number) { 1 } else { 300 };
        [
            self.insert_of(table, count),
            Tree::text(format!("ANALYZE TABLE {}", table.name)),
            Tree::text(format!("DELETE FROM {}", table.name)),
        ]
    }

    fn insert_of(&mut self, table: &Table, count: usize) -> Tree {
        let rows = (0..count).map(|_| self.row(table)).collect();
        let names = names(table);
        let form = format!("INSERT IGNORE INTO {} ({{}}) VALUES {{}}", table.name);
        Tree::fixed(&form, vec![names, Tree::list(rows, ", ", 1)])
    }

    pub(crate) fn row(&mut self, table: &Table) -> Tree {
        let cells = table.columns.iter().enumerate().map(|(at, column)| {
            let value = match column.may_be_null && self.chance.percent(15) {
                true => "NULL".to_owned(),
                false if column.default.is_some() && self.chance.percent(20) => "DEFAULT".to_owned(),
                false if column.is_key && self.is_large(table.number) => self.chance.below(2000).to_string(),
                false if column.is_key => column.ty.any_value(&mut self.chance),
                false => column.ty.value(&mut self.chance),
            };
            of_column(table.number, at, Tree::leaf(Tree::text(value)))
        });
        let cells = cells.collect();
        Tree::fixed("({})", vec![Tree::list(cells, ", ", 1)])
    }
}
