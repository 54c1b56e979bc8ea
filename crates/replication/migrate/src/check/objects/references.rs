//! Finds the functions, tables and collations that a view or stored program uses and this server lacks. A program
//! can be created without them, and fails only when it runs.

use std::collections::BTreeSet;

use ilmenite_error::{Result, code};
use ilmenite_parser::{LexMode, TableName, source_tokens};
use ilmenite_replica::has_program;
use ilmenite_types::Collation;

use crate::context::{JobContext, LocalSession};
use crate::findings::Findings;
use crate::job::{ObjectName, Severity, is_about_object};
use crate::object::MigrationObject;

/// The errors for a missing function, table or database.
const MISSING: [u16; 5] = [
    code::does_not_exist,
    code::no_database_selected,
    code::no_such_table,
    code::unknown_database,
    UNKNOWN_SYSTEM_TABLE,
];
const UNKNOWN_SYSTEM_TABLE: u16 = 1109;
/// The keywords that look like calls, but need particular arguments.
const CALL_KEYWORDS: [&str; 1] = ["GROUPING"];

/// Checks the CREATE statement of a program or view. `listed` has the source's objects in the migrated databases.
pub(super) async fn check(
    job: &JobContext,
    session: &mut dyn LocalSession,
    listed: &[MigrationObject],
    object: &ObjectName,
    (statement, mode): (String, LexMode),
    findings: &mut Findings,
) -> Result<()> {
    let used = ilmenite_program::references_of(&statement, mode)?;
    let qualified =
        |name: &TableName| ObjectName::new(name.database.as_ref().unwrap_or(&object.database), &name.name);
    let is_outside = |name: &ObjectName| {
        !job.request
            .databases
            .iter()
            .any(|database| database.eq_ignore_ascii_case(&name.database))
    };
    let mut missing = BTreeSet::new();
    for table in used
        .tables
        .iter()
        .chain(&used.written_tables)
        .map(qualified)
        .filter(is_outside)
        .collect::<BTreeSet<_>>()
    {
        if is_missing(session, &format!("EXPLAIN SELECT 1 FROM {}", table.quoted())).await? {
            missing.insert(format!("the table {table}"));
        }
    }
    let view = job.services.catalog.view();
    for (kind, names) in [("function", &used.functions), ("procedure", &used.procedures)] {
        let absent = names
            .iter()
            .map(qualified)
            .filter(|name| is_outside(name) && !has_program(&view, kind, &name.database, &name.name));
        missing.extend(absent.map(|name| format!("the {kind} {name}")));
    }
    for function in &used.functions {
        let (name, key) = (&function.name, qualified(function).key());
        let is_stored =
            function.database.is_some() || listed.iter().any(|it| it.is_routine() && it.name.key() == key);
        let is_word = name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let is_known = ilmenite_expr::function_names()
            .map(|(_, known)| known)
            .chain(CALL_KEYWORDS)
            .any(|known| known.eq_ignore_ascii_case(name));
        if !is_stored
            && !is_known
            && is_word
            && is_missing(session, &format!("EXPLAIN SELECT {name}(NULL)")).await?
        {
            missing.insert(format!("the function {name}"));
        }
    }
    for tokens in source_tokens(statement.as_bytes(), mode).windows(2) {
        if tokens[0].is("COLLATE")
            && tokens[1].text.contains('_')
            && Collation::by_name(&tokens[1].text).is_none()
        {
            missing.insert(format!("the collation {}", tokens[1].text));
        }
    }
    if !missing.is_empty() {
        let message = format!(
            "it would fail here, because this server lacks {}; change or drop it on the source, or also migrate \
             the databases that it uses",
            Vec::from_iter(missing).join(", ")
        );
        findings.add(Severity::Obstacle, object, message);
    }
    if used.system_variables.iter().any(|name| name == "lc_time_names") {
        findings.add(
            Severity::Warning,
            object,
            "it fails here if it sets lc_time_names to another value than en_US",
        );
    }
    Ok(())
}

async fn is_missing(session: &mut dyn LocalSession, probe: &str) -> Result<bool> {
    match session.query(probe).await {
        Err(error) if is_about_object(&error) => Ok(MISSING.contains(&error.code)),
        outcome => outcome.map(|_| false),
    }
}
