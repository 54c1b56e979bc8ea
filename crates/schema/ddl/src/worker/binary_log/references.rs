//! Finds the accounts, collations, functions and tables that a definition names and the old server lacks.

use ilmenite_catalog::{
    DatabaseProgram, Definer, ForeignKey, ProgramContext, ReverseStream, RoutineKind, SchemaView, TableInfo,
    ViewSecurity,
};
use ilmenite_parser::{LexMode, SourceToken, own_function_in, source_tokens};

use super::table_limits::column_ids;

/// The number of the old server's accounts that a message suggests as definers.
const SUGGESTED_ACCOUNTS: usize = 3;

/// The context in which the definitions of one migrated database are checked.
pub(super) struct References<'a> {
    pub stream: &'a ReverseStream,
    pub view: &'a SchemaView,
    pub database: &'a str,
}

pub(super) fn has_function(view: &SchemaView, database: &str, name: &str) -> bool {
    view.routine(database, RoutineKind::Function, name).is_some()
}

impl References<'_> {
    /// Returns the problems of a view, or of a table and its triggers.
    pub(super) fn table_problems(&self, table: &TableInfo) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some(view) = &table.view {
            problems.extend(
                self.definer(&view.definer)
                    .filter(|_| view.security == ViewSecurity::Definer),
            );
            let tables = view.known_columns.keys().filter_map(|name| name.split_once('.'));
            problems.extend(tables.filter_map(|(database, name)| self.object(database, name)));
            problems.extend(self.code(&view.select));
            problems.extend(self.connection_collation(&table.collate));
            return problems;
        }
        problems.extend(self.collation(&table.collate));
        for column in &table.columns {
            problems.extend(self.collation(column.field_type.collation.name()));
            let default = column.default.as_ref().filter(|_| column.default_is_expr);
            problems.extend(self.text(default.unwrap_or(&column.generated.expression), &|_| false));
        }
        problems.extend(
            table
                .checks
                .list
                .iter()
                .flat_map(|check| self.text(&check.condition, &|_| false)),
        );
        problems.extend(table.foreign_keys.own.iter().filter_map(|key| self.parent(key)));
        for trigger in &table.triggers {
            problems.extend(self.program(&trigger.context, &trigger.body, true));
        }
        problems
    }

    pub(super) fn program_problems(&self, program: &DatabaseProgram) -> Vec<String> {
        let uses_definer = program
            .as_routine()
            .is_none_or(|routine| routine.security == ViewSecurity::Definer);
        let body = program
            .as_routine()
            .map(|routine| &routine.body)
            .or(program.as_event().map(|event| &event.body));
        self.program(program.context(), body.map_or("", String::as_str), uses_definer)
    }

    fn program(&self, context: &ProgramContext, body: &str, uses_definer: bool) -> Vec<String> {
        let mut problems = self.code(body);
        problems.extend(self.definer(&context.definer).filter(|_| uses_definer));
        problems.extend(self.connection_collation(&context.connection_collation));
        if self
            .stream
            .features
            .as_ref()
            .is_some_and(|features| features.has_case_sensitive_names)
        {
            problems.extend(
                tokens(body)
                    .windows(2)
                    .filter_map(|pair| self.misspelled_table(pair)),
            );
        }
        problems
    }

    fn parent(&self, key: &ForeignKey) -> Option<String> {
        let (database, name) = (&key.ref_schema.original, &key.ref_table.original);
        if !self.stream.covers(database) {
            return Some(not_replicated_problem(database, name));
        }
        let parent = self.view.table(database, name)?;
        if !self.stream.is_transactional(parent.id) {
            return Some(format!(
                "the parent table {name} is not an InnoDB table on the old server"
            ));
        }
        let (mut shared, columns) = (TableInfo::clone(parent), column_ids(parent, &key.ref_columns));
        shared.indexes.retain(|index| !index.local);
        (parent.path_by(&columns).is_some() && shared.path_by(&columns).is_none()).then(|| {
            format!("the old server lacks a local index of {name}; add the index again under another name")
        })
    }

    fn definer(&self, Definer { user, host, .. }: &Definer) -> Option<String> {
        let accounts = &self.stream.accounts;
        if accounts.contains(&(user.clone(), host.to_lowercase())) {
            return None;
        }
        let ordinary = accounts
            .iter()
            .filter(|(user, _)| !user.starts_with("mysql.") && user != "mariadb.sys");
        let known: Vec<String> = ordinary
            .take(SUGGESTED_ACCOUNTS)
            .map(|(user, host)| format!("{user}@{host}"))
            .collect();
        Some(format!(
            "the old server lacks the definer {user}@{host}; specify a DEFINER that both servers have (accounts \
             there include: {})",
            known.join(", ")
        ))
    }

    pub(super) fn collation(&self, name: &str) -> Option<String> {
        let missing = self
            .stream
            .features
            .as_ref()?
            .missing_collations
            .get(&name.to_lowercase())?;
        Some(format!("the old server lacks the collation {missing}"))
    }

    fn connection_collation(&self, name: &str) -> Option<String> {
        Some(self.collation(name)? + "; set collation_connection to another one")
    }

    /// Reports an existing table or routine in a database that the old server does not replicate.
    fn object(&self, database: &str, name: &str) -> Option<String> {
        let exists = self.view.table(database, name).is_some()
            || self
                .view
                .programs(database)
                .any(|program| program.name().lower == name.to_lowercase());
        (exists && !self.stream.covers(database)).then(|| not_replicated_problem(database, name))
    }

    fn function(&self, name: &str) -> Option<String> {
        let missing = self
            .stream
            .features
            .as_ref()?
            .missing_functions
            .get(&name.to_uppercase())?;
        Some(format!("the old server lacks the function {missing}"))
    }

    /// Checks a view or a program, in which a stored function replaces a built-in function that MySQL lacks.
    fn code(&self, sql: &str) -> Vec<String> {
        self.text(sql, &|name| has_function(self.view, self.database, name))
    }

    fn text(&self, sql: &str, is_stored: &dyn Fn(&str) -> bool) -> Vec<String> {
        let own = own_function_in(sql, is_stored)
            .map(|name| format!("the old server cannot repeat the function {name}"));
        let tokens = tokens(sql);
        let named = (0..tokens.len()).filter_map(|at| match &tokens[at..] {
            [database, dot, name, ..] if database.is_name() && dot.is(".") => {
                self.object(&database.text, &name.text)
            }
            [word, name, ..] if word.is("COLLATE") => self.collation(&name.text),
            _ if at > 0 && [".", "INTO", "CALL"].iter().any(|word| tokens[at - 1].is(word)) => None,
            [name, open, ..] if name.is_name() && open.is("(") && !is_stored(&name.text) => {
                self.function(&name.text)
            }
            _ => None,
        });
        own.into_iter().chain(named).collect()
    }

    /// Reports a table's name in the wrong letter case, which the old server notices only when the program runs.
    fn misspelled_table(&self, pair: &[SourceToken]) -> Option<String> {
        let names_table = [
            "FROM", "IGNORE", "INSERT", "INTO", "JOIN", "REPLACE", "TABLE", "TRUNCATE", "UPDATE",
        ]
        .iter()
        .any(|word| pair[0].is(word))
            && pair[1].is_name();
        let (written, table) = (&pair[1].text, self.view.table(self.database, &pair[1].text)?);
        (names_table && table.name.original != *written).then(|| {
            format!(
                "the old server's table names are case-sensitive; write {} instead of {written}",
                table.name
            )
        })
    }
}

fn tokens(sql: &str) -> Vec<SourceToken> {
    source_tokens(sql.as_bytes(), LexMode::default())
}

fn not_replicated_problem(database: &str, name: &str) -> String {
    format!("the old server does not replicate {database}.{name}; keep that object in a migrated database")
}
