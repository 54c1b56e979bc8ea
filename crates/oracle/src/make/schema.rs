//! Random tables: columns of all types, keys of every kind, and rows with many edges and many NULLs.

use super::types::Type;
use super::{Dialect, Maker};
use crate::tree::Tree;

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) ty: Type,
    pub(crate) may_be_null: bool,
    /// Part of a unique key.
    pub(crate) is_key: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) number: usize,
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
    /// What a hint may name.
    pub(crate) keys: Vec<String>,
    /// Columns that tell rows apart.
    pub(crate) primary: Vec<usize>,
}

/// By a table's own number.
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

/// Of all columns, as an INSERT lists them.
pub(super) fn names(table: &Table) -> Tree {
    let names = table.columns.iter().enumerate();
    let names = names.map(|(at, column)| of_column(table.number, at, Tree::text(&column.name)));
    Tree::list(names.collect(), ", ", 1)
}

impl Maker {
    /// A table, and the statement that makes it.
    pub(crate) fn table(&mut self, number: usize) -> (Table, Tree) {
        let count = self.chance.between(2, 6);
        let types = (0..count).map(|_| Type::any(&mut self.chance, &self.classes));
        let types = types.collect();
        self.table_of(number, types)
    }

    pub(super) fn table_of(&mut self, number: usize, types: Vec<Type>) -> (Table, Tree) {
        let mut columns: Vec<Column> = types
            .into_iter()
            .enumerate()
            .map(|(at, ty)| Column {
                name: format!("c{at}"),
                ty,
                may_be_null: self.chance.percent(80),
                is_key: false,
            })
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
        // A unique key must have the column by which a table is cut.
        let is_cut = keys.first().is_some_and(|key| key == "PRIMARY")
            && columns.last().is_some_and(|column| column.name == "id")
            && columns.iter().filter(|column| column.is_key).count() == 1
            && self.may("PARTITION BY", 15);
        let cut = match is_cut {
            true => Tree::optional(Tree::text(*self.chance.pick(PARTITIONS))),
            false => Tree::none(),
        };
        let definitions = columns.iter().enumerate().map(|(at, column)| {
            let null = match column.may_be_null {
                // TIMESTAMP would get a default otherwise.
                true => " NULL",
                false => " NOT NULL",
            };
            let tree = Tree::text(format!("{} {}{null}", column.name, column.ty.sql));
            of_column(number, at, tree)
        });
        let all = definitions.chain(items).collect();
        let create = Tree::fixed(
            &format!("CREATE TABLE {name} ({{}}){{}}"),
            vec![Tree::list(all, ", ", 1), cut],
        );
        let table = Table {
            number,
            name,
            columns,
            keys,
            primary,
        };
        (table, create)
    }

    fn is_large(&self, table: usize) -> bool {
        self.has_large && table == 0
    }

    /// Mostly a number of its own, sometimes one or two of the other columns.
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
                ty: Type::any(&mut self.chance, &[super::types::Class::Int]),
                may_be_null: false,
                is_key: true,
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

    /// Columns with what a key says of them.
    fn key_parts(&mut self, columns: &[Column], unique: bool) -> Option<Vec<(usize, String)>> {
        let mut parts: Vec<(usize, String)> = Vec::new();
        for _ in 0..self.chance.between(1, 3) {
            let at = self.chance.below(columns.len());
            let column = &columns[at];
            let is_json = column.ty.class == super::types::Class::Json;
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

    /// A change of a table's keys, or of its statistics, which later changes of its rows make wrong.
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

    /// Rows for a new table. IGNORE: some would be twice in a unique key.
    pub(crate) fn fill(&mut self, table: &Table) -> Tree {
        let count = *self.chance.pick(match self.has_large {
            true if table.number == 0 => &[150, 600][..],
            true => &[2, 4],
            false => &[1, 4, 9, 16, 16],
        });
        let rows = (0..count).map(|_| self.row(table)).collect();
        let names = names(table);
        let form = format!("INSERT IGNORE INTO {} ({{}}) VALUES {{}}", table.name);
        Tree::fixed(&form, vec![names, Tree::list(rows, ", ", 1)])
    }

    pub(crate) fn row(&mut self, table: &Table) -> Tree {
        let cells = table.columns.iter().enumerate().map(|(at, column)| {
            let value = match column.may_be_null && self.chance.percent(15) {
                true => "NULL".to_owned(),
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
