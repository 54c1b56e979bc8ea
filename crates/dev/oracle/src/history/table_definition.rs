//! Parses SHOW CREATE TABLE output into a normalized form that can be compared between servers.

use std::sync::LazyLock;

use regex::Regex;

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub name: String,
    /// The column definition without the column name.
    pub definition: String,
}

impl Column {
    pub(crate) fn is_generated(&self) -> bool {
        self.definition.contains("GENERATED")
    }

    pub(crate) fn is_nullable(&self) -> bool {
        !self.definition.contains("NOT NULL")
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ParsedTableDefinition {
    pub columns: Vec<Column>,
    pub indexes: Vec<String>,
    /// The names of all indexed columns.
    indexed: Vec<String>,
    /// The names of the CHECK and foreign key constraints.
    pub constraints: Vec<String>,
    pub has_primary_key: bool,
    pub is_partitioned: bool,
    pub has_foreign_key: bool,
    /// The normalized definition: the columns in order, then the sorted keys and constraints, then the
    /// partitioning.
    pub comparable: Vec<String>,
}

/// Text that the servers print differently for the same definition: feature comments, default character sets,
/// and the quotes, parentheses and spaces of expressions.
static NOISE: LazyLock<Regex> = LazyLock::new(|| {
    let noise =
        r"/\*t!.*?\*/|character set utf8mb4|collate utf8mb4_0900_ai_ci|_utf8mb4|engine = innodb|[`() ,]";
    Regex::new(noise).unwrap_or_else(|error| unreachable!("{error}"))
});

impl ParsedTableDefinition {
    pub(crate) fn parse(create_table: &str) -> ParsedTableDefinition {
        let mut shape = ParsedTableDefinition::default();
        let plain = |line: &str| NOISE.replace_all(&line.to_lowercase(), "").into_owned();
        let (body, options) = create_table.split_once("\n)").unwrap_or((create_table, ""));
        let mut keys = Vec::new();
        for line in body.lines().skip(1).map(|line| line.trim().trim_end_matches(',')) {
            let mut parts = line.splitn(3, '`').map(str::to_owned);
            let [kind, name, rest] = std::array::from_fn(|_| parts.next().unwrap_or_default());
            match kind.trim() {
                "" => {
                    shape.comparable.push(plain(line));
                    let definition = rest.trim().to_owned();
                    shape.columns.push(Column { name, definition });
                    continue;
                }
                "KEY" | "UNIQUE KEY" => {
                    shape.indexes.push(name);
                    shape
                        .indexed
                        .extend(rest.split('`').skip(1).step_by(2).map(str::to_owned));
                }
                "CONSTRAINT" => shape.constraints.push(name),
                _ => shape.has_primary_key = true,
            }
            shape.has_foreign_key |= rest.contains("FOREIGN KEY");
            keys.push(plain(line));
        }
        keys.sort();
        shape.indexes.sort();
        shape.constraints.sort();
        shape.comparable.extend(keys);
        if let Some((_, partitioning)) = options.split_once("PARTITION BY") {
            shape.is_partitioned = true;
            shape.comparable.push(plain(&partitioning.replace('\n', " ")));
        }
        shape
    }

    /// Returns whether the table has an index that was created implicitly for a foreign key. Such an index
    /// has the foreign key's name, and remains after the foreign key is dropped.
    pub(crate) fn has_implicit_index(&self) -> bool {
        self.indexes.iter().any(|name| name.starts_with('f'))
    }

    pub(crate) fn is_indexed(&self, column: &Column) -> bool {
        self.indexed.contains(&column.name)
    }

    /// Returns the non-generated columns, which an INSERT can assign.
    pub(crate) fn stored_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.is_generated())
    }
}

#[cfg(test)]
#[test]
fn normalization_keeps_only_semantic_differences() {
    let shape = |lines: &str| {
        ParsedTableDefinition::parse(&format!(
            "CREATE TABLE `t` (\n  `a` int,\n{lines}\n) ENGINE=InnoDB"
        ))
        .comparable
    };
    let ours = shape("  KEY `i` (`a`),\n  PRIMARY KEY (`a`) /*T![clustered_index] NONCLUSTERED */");
    assert_eq!(ours, shape("  PRIMARY KEY (`a`),\n  KEY `i` (`a`)"));
    assert_ne!(ours, shape("  PRIMARY KEY (`a`),\n  UNIQUE KEY `i` (`a`)"));
    assert_ne!(ours, shape("  PRIMARY KEY (`a`),\n  KEY `i` (`a`(3))"));
}
