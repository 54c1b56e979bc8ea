//! Finds the kind and the object of a statement from its first tokens.
//!
//! This needs no complete parse, so a statement about an object that is not followed never stops the replica,
//! regardless of its syntax.

use ilmenite_parser::{SourceToken, SourceTokenKind};

/// The types of object that can follow CREATE, ALTER or DROP and their modifiers.
const OBJECTS: &[&str] = &[
    "TABLE",
    "TABLES",
    "INDEX",
    "DATABASE",
    "SCHEMA",
    "VIEW",
    "SEQUENCE",
    "TRIGGER",
    "PROCEDURE",
    "FUNCTION",
    "EVENT",
    "PACKAGE",
    "USER",
    "ROLE",
    "TEMPORARY",
    "TABLESPACE",
    "LOGFILE",
    "SERVER",
    "INSTANCE",
    "RESOURCE",
    "REFERENCE",
    "LIBRARY",
];
/// The statements that change neither definitions nor rows.
const HARMLESS: &[&str] = &[
    "ANALYZE",
    "OPTIMIZE",
    "REPAIR",
    "FLUSH",
    "INSTALL",
    "UNINSTALL",
    "RELEASE",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum StatementKind {
    /// The statement changes no definition and no row of a permanent table.
    Harmless,
    /// The statement changes a database, table, index, view or sequence. The database and table are given
    /// unless the statement can name several.
    Schema(Option<(String, Option<String>)>),
    /// The statement creates, alters or drops a routine, trigger or event.
    Program(SourceObject),
    /// The statement concerns an object of a type that this server lacks, or does not replicate.
    Unsupported(SourceObject),
    /// Any other statement, with its first word.
    Unknown(String),
}

/// The stored program, account or similar object that a statement concerns.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceObject {
    /// The statement's first word in upper case.
    pub verb: String,
    pub kind: &'static str,
    pub database: String,
    /// The table of a new trigger, or an empty string.
    pub table: String,
    pub name: String,
    /// Whether the statement has IF EXISTS or IF NOT EXISTS before the name.
    pub is_conditional: bool,
}

/// Classifies a statement whose default database is `database`.
pub(super) fn classify(tokens: &[SourceToken], database: &str) -> StatementKind {
    let Some(first) = tokens.first() else {
        return StatementKind::Harmless;
    };
    let verb = first.text.to_ascii_uppercase();
    let is = |at: usize, word: &str| tokens.get(at).is_some_and(|token| token.is(word));
    let after = |word: &str| {
        tokens
            .iter()
            .position(|token| token.is(word))
            .map_or(tokens.len(), |at| at + 1)
    };
    let table_at = |at: usize| {
        let (database, table) = name_at(tokens, at, database);
        StatementKind::Schema(Some((database, Some(table))))
    };
    match verb.as_str() {
        "CREATE" | "ALTER" | "DROP" => {}
        "RENAME" if is(1, "USER") => return account(verb, tokens, 2),
        "RENAME" => return StatementKind::Schema(None),
        "TRUNCATE" => return table_at(1 + usize::from(is(1, "TABLE"))),
        "GRANT" => return account(verb, tokens, after("TO")),
        "REVOKE" => return account(verb, tokens, after("FROM")),
        "SET" if is(1, "PASSWORD") || is(1, "DEFAULT") => {
            return account(verb, tokens, after("FOR").min(after("TO")));
        }
        verb if HARMLESS.contains(&verb) => return StatementKind::Harmless,
        _ => return StatementKind::Unknown(verb),
    }
    // The user name of a definer can be any word.
    let object = (1..tokens.len())
        .filter(|at| !is(at - 1, "="))
        .find_map(|at| Some((at + 1, *OBJECTS.iter().find(|object| is(at, object))?)));
    let Some((next, object)) = object else {
        return StatementKind::Unknown(verb);
    };
    match object {
        "TABLE" | "TABLES" | "VIEW" | "SEQUENCE" if verb == "DROP" => StatementKind::Schema(None),
        "TABLE" | "VIEW" | "SEQUENCE" => table_at(next),
        "INDEX" => table_at(after("ON")),
        "DATABASE" | "SCHEMA" => {
            let sets_charset = ["CHARACTER", "CHARSET", "CHAR", "COLLATE"]
                .iter()
                .any(|word| tokens.iter().any(|token| token.is(word)));
            let is_unnamed = ["CHARACTER", "CHARSET", "CHAR", "COLLATE", "DEFAULT", "ENCRYPTION"]
                .iter()
                .any(|word| is(next, word));
            match verb.as_str() {
                "ALTER" if !sets_charset => StatementKind::Harmless,
                "ALTER" if is_unnamed => StatementKind::Schema(Some((database.to_owned(), None))),
                _ => StatementKind::Schema(Some((name_at(tokens, next, database).1, None))),
            }
        }
        "USER" | "ROLE" => account(verb, tokens, next),
        "TRIGGER" | "PROCEDURE" | "FUNCTION" | "EVENT" | "PACKAGE" | "LIBRARY" => {
            let (mut database, name) = name_at(
                tokens,
                next + usize::from(object == "PACKAGE" && is(next, "BODY")),
                database,
            );
            let mut table = String::new();
            if object == "TRIGGER" && verb == "CREATE" {
                (database, table) = name_at(tokens, after("ON"), &database);
            }
            let found = SourceObject {
                verb,
                kind: object,
                database,
                table,
                name,
                is_conditional: is(next, "IF"),
            };
            match object {
                "PACKAGE" | "LIBRARY" => StatementKind::Unsupported(found),
                _ => StatementKind::Program(found),
            }
        }
        _ => StatementKind::Harmless,
    }
}

/// Returns the position after IF EXISTS or IF NOT EXISTS, if one of them is at `at`.
fn after_condition(tokens: &[SourceToken], at: usize) -> usize {
    let is_condition = |token: &&SourceToken| token.is("IF") || token.is("NOT") || token.is("EXISTS");
    at + tokens.iter().skip(at).take_while(is_condition).count()
}

/// Reads `[IF [NOT] EXISTS] [database.]name`.
fn name_at(tokens: &[SourceToken], at: usize, database: &str) -> (String, String) {
    match tokens.get(after_condition(tokens, at)..).unwrap_or_default() {
        [database, dot, name, ..] if dot.is(".") => (database.text.clone(), name.text.clone()),
        [name, ..] => (database.to_owned(), name.text.clone()),
        [] => (database.to_owned(), String::new()),
    }
}

/// Describes a statement about the account that is named at `at`. Nothing after the name is read, because it
/// may be a password.
fn account(verb: String, tokens: &[SourceToken], at: usize) -> StatementKind {
    let name = match tokens.get(after_condition(tokens, at)..).unwrap_or_default() {
        [user, host, ..] if host.kind == SourceTokenKind::Word && host.text.starts_with('@') => {
            format!("{}{}", user.text, host.text)
        }
        [user, ..] => format!("{}@%", user.text),
        [] => String::new(),
    };
    StatementKind::Unsupported(SourceObject {
        verb,
        kind: "ACCOUNT",
        database: String::new(),
        table: String::new(),
        name,
        is_conditional: false,
    })
}

#[cfg(test)]
#[test]
fn objects_are_found_without_parsing_the_statement() {
    let kind = |text: &str| {
        classify(
            &ilmenite_parser::source_tokens(text.as_bytes(), Default::default()),
            "d",
        )
    };
    let table =
        |database: &str, table: &str| StatementKind::Schema(Some((database.into(), Some(table.into()))));
    assert_eq!(
        kind("CREATE TABLE IF NOT EXISTS o.`t` (g GEOMETRY $$"),
        table("o", "t")
    );
    assert_eq!(kind("create unique index `on` on t (a)"), table("d", "t"));
    assert_eq!(
        kind("CREATE DEFINER=user@h SQL SECURITY DEFINER VIEW v AS SELECT 1"),
        table("d", "v")
    );
    assert_eq!(
        kind("DROP /*!40005 TEMPORARY */ TABLE t"),
        StatementKind::Harmless
    );
    assert_eq!(kind("ALTER DATABASE d READ ONLY = 1"), StatementKind::Harmless);
    assert_eq!(kind("/* heartbeat */"), StatementKind::Harmless);
    assert_eq!(
        kind("update t set a = 1"),
        StatementKind::Unknown("UPDATE".into())
    );
}
