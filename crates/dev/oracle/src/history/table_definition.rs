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

    pub(crate) fn is_virtual(&self) -> bool {
        self.definition.contains("VIRTUAL")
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
    /// The normalized definition: the columns in order, then the sorted keys, constraints and default
    /// collation, then the partitioning.
    pub comparable: Vec<String>,
}

/// Text that the servers print differently for the same definition: feature comments, character sets and
/// collations, and the quotes, parentheses and spaces of expressions.
static NOISE: LazyLock<Regex> = LazyLock::new(|| {
    let noise = r"/\*t!.*?\*/|character set \w+|collate \w+|_utf8mb4|_latin1|engine = innodb|[`() ,]";
    Regex::new(noise).unwrap_or_else(|error| unreachable!("{error}"))
});

/// Returns the collation that a column definition or the table options specify, also through a character set.
fn declared_collation(text: &str) -> Option<&str> {
    let word_after = |keyword| {
        text.split_once(keyword)?
            .1
            .get(1..)?
            .split([' ', ',', '\n'])
            .next()
    };
    match word_after("COLLATE")
        .or(word_after("CHARACTER SET"))
        .or(word_after("CHARSET"))?
    {
        "latin1" => Some("latin1_swedish_ci"),
        name => Some(name),
    }
}

impl ParsedTableDefinition {
    pub(crate) fn parse(create_table: &str) -> ParsedTableDefinition {
        let mut shape = ParsedTableDefinition::default();
        let plain = |line: &str| NOISE.replace_all(&line.to_lowercase(), "").into_owned();
        let (body, options) = create_table.split_once("\n)").unwrap_or((create_table, ""));
        let default_collation = declared_collation(options).unwrap_or_default();
        let mut keys = vec![default_collation.to_owned()];
        for line in body.lines().skip(1).map(|line| line.trim().trim_end_matches(',')) {
            let mut parts = line.splitn(3, '`').map(str::to_owned);
            let [kind, name, rest] = std::array::from_fn(|_| parts.next().unwrap_or_default());
            match kind.trim() {
                "" => {
                    let definition = rest.trim().to_owned();
                    let type_name = definition.split([' ', '(']).next().unwrap_or_default();
                    let has_collation = ["char", "text", "enum", "set"]
                        .iter()
                        .any(|end| type_name.ends_with(end));
                    let inherited = if has_collation { default_collation } else { "" };
                    shape
                        .comparable
                        .push(plain(line) + declared_collation(&definition).unwrap_or(inherited));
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

#[cfg(test)]
#[test]
fn normalization_compares_the_effective_collation() {
    let column = |attributes: &str, options: &str| {
        let create = format!("CREATE TABLE `t` (\n  `a` char(3) {attributes} NOT NULL\n) DEFAULT {options}");
        ParsedTableDefinition::parse(&create).comparable.remove(0)
    };
    let (latin1, binary) = ("CHARSET=latin1", "CHARSET=utf8mb4 COLLATE=utf8mb4_bin");
    assert_eq!(
        column("", binary),
        column("CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", latin1)
    );
    assert_eq!(column("", latin1), column("COLLATE latin1_swedish_ci", binary));
    assert_ne!(column("", latin1), column("", binary));
}
