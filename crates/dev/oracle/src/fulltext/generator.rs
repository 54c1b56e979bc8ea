//! Generates the table, the changes and the searching statements of one seed.

use super::search_strings::Vocabulary;
use crate::rng::OracleRng;

const COLLATIONS: &[&str] = &[
    "utf8mb4_0900_ai_ci",
    "utf8mb4_bin",
    "utf8mb4_general_ci",
    "utf8mb4_unicode_ci",
    "utf8mb4_unicode_520_ci",
    "utf8mb4_0900_as_ci",
    "utf8mb4_0900_as_cs",
    "utf8mb4_0900_bin",
    "utf8mb3_general_ci",
    "latin1_swedish_ci",
    "latin1_bin",
    "ascii_general_ci",
];
const KEYS: &[&str] = &[
    "id INT PRIMARY KEY",
    "id BIGINT UNSIGNED PRIMARY KEY",
    "id DECIMAL(6) PRIMARY KEY",
    "id INT NOT NULL UNIQUE",
    "id INT",
];
const COLUMNS: &[&str] = &["a", "b", "c"];

/// The statements that are compared, with a flag for whether the order of the rows counts. `{m}` and `{n}`
/// stand for two searches. An ordered statement returns only the relevance, because the order of ties is
/// unspecified.
const STATEMENTS: &[(&str, bool)] = &[
    ("SELECT id, {m} FROM t WHERE {m}", false),
    ("SELECT id, {m} FROM t", false),
    ("SELECT {m} FROM t WHERE {m}", true),
    ("SELECT id, a, n FROM t WHERE {m} AND n < 2", false),
    ("SELECT {m} FROM t WHERE {m} ORDER BY {m} DESC LIMIT 3", true),
    ("SELECT {n} FROM t WHERE {m} ORDER BY {n} DESC LIMIT 4", true),
    ("SELECT {m} AS s FROM t ORDER BY s DESC LIMIT 9", true),
    ("SELECT {m} AS s FROM t ORDER BY s DESC, id LIMIT 2, 3", true),
    ("SELECT id FROM t WHERE {m} > 0.21", false),
    ("SELECT id FROM t WHERE {m} >= 0", false),
    ("SELECT id FROM t WHERE NOT {m}", false),
    ("SELECT id FROM t WHERE {m} OR {n}", false),
    ("SELECT id FROM t WHERE {m} AND {n}", false),
    ("SELECT id FROM t WHERE {m} OR id = 3", false),
    ("SELECT id, {m} FROM t WHERE id = 2", false),
    ("SELECT id, {m} FROM t WHERE n = 1", false),
    ("SELECT id, {m} AS s FROM t HAVING s > 0", false),
    ("SELECT COUNT(*) FROM t WHERE {m}", false),
    ("SELECT n, MAX({m}) FROM t GROUP BY n", false),
    ("SELECT k, {m} FROM u JOIN t ON id = k WHERE {m}", false),
    ("SELECT k, id FROM u LEFT JOIN t ON id = k AND {m}", false),
    ("SELECT k FROM u WHERE k IN (SELECT id FROM t WHERE {m})", false),
    (
        "SELECT k FROM u WHERE NOT EXISTS (SELECT 1 FROM t WHERE id = k AND {m})",
        false,
    ),
    (
        "SELECT id, {m} FROM (SELECT * FROM t WHERE n > 0) AS d WHERE {m}",
        false,
    ),
];

/// The properties of the searched table, `t`.
pub(super) struct Table {
    pub collation: &'static str,
    pub is_ngram: bool,
    pub vocabulary: Vocabulary,
    key: &'static str,
    /// The column list of each FULLTEXT index.
    indexes: Vec<String>,
}

pub(super) struct Search {
    pub sql: String,
    /// The same statement with `?` for its only search string, if the server under test should prepare it.
    pub prepared: Option<String>,
    pub is_ordered: bool,
    pub strings: Vec<String>,
}

pub(super) struct Generator {
    pub table: Table,
    rng: OracleRng,
    last_id: usize,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        let mut rng = OracleRng::new(seed);
        let collation = *rng.pick_early(COLLATIONS);
        let mut indexes = vec![COLUMNS[..rng.between(1, 3)].join(", ")];
        if rng.percent(25) {
            indexes.push("c".to_owned());
        }
        let table = Table {
            collation,
            is_ngram: rng.percent(30),
            vocabulary: Vocabulary::new(&mut rng, collation),
            key: rng.pick::<&str>(KEYS),
            indexes,
        };
        Generator {
            table,
            rng,
            last_id: 0,
        }
    }

    fn create_table(&self, indexes: &str) -> String {
        let Table { key, collation, .. } = self.table;
        let columns = "n INT, a VARCHAR(900), b TEXT, c TEXT";
        format!("CREATE TABLE t ({key}, {columns}, KEY (n){indexes}) COLLATE {collation}")
    }

    /// Returns the definition of each FULLTEXT index.
    fn indexes(&self) -> impl Iterator<Item = String> {
        let parser = if self.table.is_ngram {
            " WITH PARSER ngram"
        } else {
            ""
        };
        let indexes = self.table.indexes.iter();
        indexes.map(move |columns| format!("FULLTEXT ({columns}){parser}"))
    }

    fn add_indexes(&self) -> impl Iterator<Item = String> {
        self.indexes().map(|index| format!("ALTER TABLE t ADD {index}"))
    }

    /// Returns the statements that create the tables. Some rows are inserted before the indexes exist.
    pub(super) fn setup(&mut self) -> Vec<String> {
        let mut statements = vec![
            "CREATE TABLE u (k INT PRIMARY KEY)".to_owned(),
            "INSERT INTO u VALUES (1), (2), (3), (5), (8), (13), (999)".to_owned(),
            self.create_table(""),
            self.insert(8),
        ];
        statements.extend(self.add_indexes());
        statements.push(self.insert(12));
        statements
    }

    /// Returns the statements that replace `t` with a copy that has new indexes and an exact row count.
    ///
    /// MySQL gets its indexes before its rows, because its ADD FULLTEXT has bugs that INSERT lacks. It
    /// lower-cases words in a `_bin` collation, indexes stopwords if the table already has such an index, and
    /// stores wrong positions after an empty column.
    pub(super) fn rebuild(&self, is_mysql: bool) -> Vec<String> {
        let indexes = self.indexes().filter(|_| is_mysql);
        let indexes: String = indexes.map(|index| format!(", {index}")).collect();
        let mut statements = vec![
            "RENAME TABLE t TO old".to_owned(),
            self.create_table(&indexes),
            "INSERT INTO t SELECT * FROM old".to_owned(),
            "DROP TABLE old".to_owned(),
        ];
        match is_mysql {
            // This OPTIMIZE only moves the words from InnoDB's cache into the index.
            true => statements.extend(
                [
                    "SET GLOBAL innodb_optimize_fulltext_only = ON",
                    "OPTIMIZE TABLE t",
                    "ANALYZE TABLE t",
                ]
                .map(str::to_owned),
            ),
            false => statements.extend(self.add_indexes()),
        }
        statements
    }

    /// Returns statements that change `t`. Only the first searches, while the reference's index is new.
    pub(super) fn changes(&mut self) -> Vec<String> {
        let word = literal(&self.table.vocabulary.word(&mut self.rng));
        let found = format!("MATCH ({}) AGAINST ({word})", self.table.indexes[0]);
        let mut statements = vec![match self.rng.below(3) {
            0 => format!("DELETE FROM t WHERE {found} AND n = 1"),
            1 => format!("UPDATE t SET b = {} WHERE {found} AND n > 1", self.value()),
            _ => format!("INSERT IGNORE INTO u SELECT id FROM t WHERE {found}"),
        }];
        for _ in 0..self.rng.between(1, 5) {
            let (id, column) = (self.rng.between(1, self.last_id), self.rng.pick(COLUMNS));
            statements.push(match self.rng.below(5) {
                0 => self.insert(4),
                1 => format!("DELETE FROM t WHERE id = {id}"),
                2 => {
                    self.last_id += 1;
                    format!("UPDATE t SET id = {} WHERE id = {id}", self.last_id)
                }
                _ => format!("UPDATE t SET {column} = {} WHERE id = {id}", self.value()),
            });
        }
        statements
    }

    fn insert(&mut self, max_rows: usize) -> String {
        let rows = (0..self.rng.between(1, max_rows)).map(|_| {
            self.last_id += 1;
            let (id, n) = (self.last_id, self.rng.below(4));
            format!(
                "({id}, {n}, {}, {}, {})",
                self.value(),
                self.value(),
                self.value()
            )
        });
        format!("INSERT INTO t VALUES {}", rows.collect::<Vec<_>>().join(", "))
    }

    fn value(&mut self) -> String {
        let words = self.rng.below(9);
        match self.rng.percent(15) {
            true => "NULL".to_owned(),
            false => literal(&self.table.vocabulary.text(&mut self.rng, words)),
        }
    }

    pub(super) fn search(&mut self) -> Search {
        let (template, is_ordered) = *self.rng.pick_early(STATEMENTS);
        let mut search = Search {
            sql: template.to_owned(),
            prepared: None,
            is_ordered,
            strings: Vec::new(),
        };
        for placeholder in ["{m}", "{n}"].into_iter().filter(|name| template.contains(name)) {
            let modifier = match self.rng.below(100) {
                0..65 => " IN BOOLEAN MODE",
                65..70 => " WITH QUERY EXPANSION",
                70..80 => " IN NATURAL LANGUAGE MODE",
                _ => "",
            };
            let text = self
                .table
                .vocabulary
                .search(&mut self.rng, modifier.contains("BOOLEAN"));
            let columns = match self.rng.percent(1) {
                true => "b, c",
                false => self.rng.pick(&self.table.indexes).as_str(),
            };
            let against = |text: &str| format!("MATCH ({columns}) AGAINST ({text}{modifier})");
            search.sql = search.sql.replace(placeholder, &against(&literal(&text)));
            if !template.contains("{n}") && self.rng.percent(30) {
                search.prepared = Some(template.replace(placeholder, &against("?")));
            }
            search.strings.push(text);
        }
        search
    }
}

fn literal(text: &str) -> String {
    format!(
        "'{}'",
        text.replace('\'', "''").replace('\n', "\\n").replace('\t', "\\t")
    )
}
