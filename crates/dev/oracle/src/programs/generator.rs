//! Generates a script: tables, routines, triggers, and then statements that use them.
//!
//! Every program has a *level*, which is the number of the first table that it may write. A statement on
//! table `n` only calls programs of a higher level, so that most statements avoid error 1442 (a program
//! writes a table that its caller is using).

use super::clauses::RECORDING_FUNCTIONS;
use crate::rng::OracleRng;

pub(super) const TABLES: usize = 4;

const INTEGER_TYPES: [&str; 4] = ["INT", "INT", "BIGINT", "TINYINT"];

/// One statement of a script.
#[derive(Clone)]
pub(super) struct Step {
    /// The text. Each simple statement of a program's body is on its own line, so that it can be removed.
    pub sql: String,
    /// Whether the statement runs as a prepared statement over the binary protocol.
    pub is_prepared: bool,
    /// Whether the statement is a *trial*, whose function calls can depend on MySQL's plan. A trial is rolled
    /// back, so that it can be repeated with other plans.
    pub is_trial: bool,
}

#[derive(Clone)]
pub(super) struct Routine {
    pub name: String,
    pub level: usize,
    /// Whether the routine sends result sets or runs dynamic SQL, which triggers and functions may not do.
    pub is_top_level: bool,
}

/// The names and statements that are valid at a point in a program, or at the top level.
#[derive(Clone, Default)]
pub(super) struct Scope {
    pub level: usize,
    /// The table of the enclosing statement or trigger.
    pub table: Option<usize>,
    /// The readable integer values: variables, columns and trigger fields.
    pub integers: Vec<String>,
    /// The readable string values.
    pub strings: Vec<String>,
    /// The integer variables that can be assigned.
    pub variables: Vec<String>,
    /// The fields of NEW that SET can assign.
    pub fields: Vec<String>,
    /// The labels of the enclosing blocks and loops.
    pub labels: Vec<String>,
    /// The labels of the enclosing loops.
    pub loops: Vec<String>,
    pub is_function: bool,
    pub is_top_level: bool,
    pub in_handler: bool,
}

pub(super) struct Generator {
    pub rng: OracleRng,
    pub functions: Vec<Routine>,
    pub procedures: Vec<Routine>,
    /// Whether each table's column `b` is NOT NULL.
    is_not_null: [bool; TABLES],
    names: usize,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator {
            rng: OracleRng::new(seed),
            functions: Vec::new(),
            procedures: Vec::new(),
            is_not_null: [false; TABLES],
            names: 0,
        }
    }

    pub(super) fn script(mut self) -> Vec<Step> {
        let mut setup = vec!["CREATE TABLE log (n INT AUTO_INCREMENT PRIMARY KEY, entry TEXT)".to_owned()];
        setup.extend(RECORDING_FUNCTIONS.map(String::from));
        for table in 0..TABLES {
            setup.push(self.create_table(table));
            let rows: Vec<_> = (1..6).map(|id| format!("({id}, {id}, {id}, 'r{id}')")).collect();
            setup.push(format!(
                "INSERT INTO t{table} (id, a, b, s) VALUES {}",
                rows.join(", ")
            ));
            setup.extend(self.reader_and_view(table));
        }
        for level in (0..=TABLES).rev() {
            if self.rng.percent(30) {
                setup.push(self.set_sql_mode());
            }
            if self.rng.percent(60) {
                setup.push(self.create_function(level));
            }
            if level == 0 || self.rng.percent(50) {
                setup.push(self.create_procedure(level));
            }
        }
        for _ in 0..self.rng.between(3, 9) {
            setup.push(self.create_trigger());
        }
        let step = |sql, is_prepared| Step {
            sql,
            is_prepared,
            is_trial: false,
        };
        let mut steps: Vec<_> = setup.into_iter().map(|sql| step(sql, false)).collect();
        for _ in 0..40 {
            let (sql, can_be_prepared) = self.top_level_statement();
            steps.push(step(sql, can_be_prepared && self.rng.percent(25)));
        }
        steps.extend((0..6).map(|_| Step {
            is_trial: true,
            ..step(self.trial(), false)
        }));
        steps
    }

    /// Returns a name that is new in the script.
    pub(super) fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    pub(super) fn integer_type(&mut self) -> &'static str {
        INTEGER_TYPES[self.rng.below(INTEGER_TYPES.len())]
    }

    fn create_table(&mut self, table: usize) -> String {
        self.is_not_null[table] = self.rng.percent(30);
        // MySQL can count the assignment of NULL to NULL as a change if the column's default is not 0.
        let (constraint, default) = match self.is_not_null[table] {
            true => (" NOT NULL", " DEFAULT 7"),
            false => ("", " DEFAULT 0"),
        };
        let mut optional = |share, text| if self.rng.percent(share) { text } else { "" };
        format!(
            "CREATE TABLE t{table} (id INT PRIMARY KEY, a INT{}, b INT{}{}, s VARCHAR(12){}{})",
            optional(25, " UNIQUE"),
            constraint,
            optional(50, default),
            optional(25, ", g BIGINT AS (a + b) STORED"),
            optional(20, ", CHECK (b <> 4 OR id = 4)"),
        )
    }

    fn set_sql_mode(&mut self) -> String {
        format!("SET sql_mode = {}", self.rng.pick(&["DEFAULT", "DEFAULT", "''"]))
    }

    fn create_function(&mut self, level: usize) -> String {
        let name = self.name("f");
        let scope = Scope {
            level,
            integers: vec!["x".into()],
            variables: vec!["x".into()],
            is_function: true,
            ..Scope::default()
        };
        let (parameter, result) = (self.integer_type(), self.integer_type());
        let (body, value) = (self.block(&scope, 1), self.integer(&scope, 2));
        let sql = format!(
            "CREATE FUNCTION {name}(x {parameter}) RETURNS {result} BEGIN\n{body}RETURN {value};\nEND"
        );
        self.functions.push(Routine {
            name,
            level,
            is_top_level: false,
        });
        sql
    }

    fn create_procedure(&mut self, level: usize) -> String {
        let name = self.name("p");
        let parameters = Vec::from(["x", "y", "z"].map(String::from));
        let is_top_level = level == 0 || self.rng.percent(25);
        let scope = Scope {
            level,
            integers: parameters.clone(),
            variables: parameters,
            is_top_level,
            ..Scope::default()
        };
        let (output, body) = (self.integer_type(), self.block(&scope, 2));
        self.procedures.push(Routine {
            name: name.clone(),
            level,
            is_top_level,
        });
        // After a first result set, the client expects more even if it cannot parse the end of the next one.
        let first = if is_top_level {
            "/*result: SELECT 1 LIMIT 0;*/"
        } else {
            ""
        };
        format!("CREATE PROCEDURE {name}(x INT, OUT y {output}, INOUT z INT) BEGIN{first}\n{body}END")
    }

    fn create_trigger(&mut self) -> String {
        let (name, table) = (self.name("tr"), self.rng.below(TABLES));
        let (event, rows) = *self.rng.pick(&[
            ("INSERT", &["NEW"][..]),
            ("UPDATE", &["OLD", "NEW"][..]),
            ("DELETE", &["OLD"][..]),
        ]);
        let timing = *self.rng.pick(&["BEFORE", "AFTER"]);
        let fields = |columns: &[&str]| -> Vec<String> {
            let of_row = |row| columns.iter().map(move |column| format!("{row}.{column}"));
            rows.iter().flat_map(of_row).collect()
        };
        let mut integers = fields(&["id", "a", "b"]);
        // MySQL plans an UPDATE differently if its trigger mentions the new key.
        if event == "UPDATE" && self.rng.percent(60) {
            integers.retain(|field| field != "NEW.id");
        }
        let scope = Scope {
            level: table + 1,
            table: Some(table),
            integers,
            strings: fields(&["s"]),
            fields: match (timing, event) {
                ("BEFORE", "INSERT" | "UPDATE") => vec!["NEW.a".into(), "NEW.b".into()],
                _ => Vec::new(),
            },
            ..Scope::default()
        };
        // This records the precondition of the bugs in `known_differences`.
        let probe = match self.is_not_null[table] && !scope.fields.is_empty() {
            true => format!("IF NEW.b IS NULL THEN SET @null_in = CONCAT(@null_in, ' t{table}'); END IF;\n"),
            false => String::new(),
        };
        format!(
            "CREATE TRIGGER {name} {timing} {event} ON t{table} FOR EACH ROW BEGIN\n{probe}{};\n{}{probe}END",
            self.trace(&scope),
            self.block(&scope, 1)
        )
    }

    /// Returns a client's statement, and whether it can be prepared.
    fn top_level_statement(&mut self) -> (String, bool) {
        let scope = Scope {
            variables: vec!["@x".into(), "@y".into()],
            is_top_level: true,
            ..Scope::default()
        };
        match self.rng.below(100) {
            0..8 => {
                let control = [
                    "BEGIN",
                    "BEGIN",
                    "COMMIT",
                    "ROLLBACK",
                    "SAVEPOINT s",
                    "ROLLBACK TO s",
                ];
                ((*self.rng.pick(&control)).into(), false)
            }
            8..10 => (self.set_sql_mode(), false),
            10..12 => (self.create_trigger(), false),
            12..35 => (self.call(&scope), true),
            35..45 => (self.query(&scope), true),
            _ => (self.dml(&scope), true),
        }
    }
}
