//! Translates the fields of a form or an API request into SQL statements that act on the database.

use std::collections::HashMap;

use ilmenite_auth::quote::quoted;
use ilmenite_frontend::SCHEMA_CHANGE_VERBS;

use crate::result_set::ResultSet;
use crate::sql_client::QueryBatch;

const WRONG_VERB: &str = "The statement is not a schema change. It must begin with ALTER, CREATE, DROP, RENAME, \
    TRUNCATE, RECOVER or FLASHBACK. Use a MySQL client for other statements.";

/// The statements to run, or a message that describes an invalid field.
pub(crate) type ValidatedBatch = Result<QueryBatch, &'static str>;

/// The fields of a form or an API request.
pub(crate) struct Fields(pub HashMap<String, String>);

impl Fields {
    /// Returns the trimmed value, or an empty string if the field is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }

    fn given(&self, name: &str) -> Option<&str> {
        Some(self.get(name)).filter(|value| !value.is_empty())
    }

    /// Builds `name = 'value', …` from the fields that are not empty. Each pair is a field name and its SQL
    /// name.
    fn assignments(&self, names: [(&str, &str); 2]) -> Option<String> {
        let given = names
            .into_iter()
            .filter_map(|(field, name)| Some(format!("{name} = {}", quoted(self.given(field)?))));
        given.reduce(|list, next| list + ", " + &next)
    }
}

pub(crate) fn control_job(job: i64, fields: &Fields) -> ValidatedBatch {
    Ok(QueryBatch::of([match fields.get("act") {
        act @ ("pause" | "resume" | "cancel" | "force" | "complete" | "undo") => {
            format!("ADMIN {} DDL JOBS {job}", act.to_uppercase())
        }
        "speed" => {
            let changes = fields.assignments([("threads", "THREAD"), ("write_speed", "MAX_WRITE_SPEED")]);
            let changes = changes.ok_or("Specify the number of threads, the write speed, or both.")?;
            format!("ADMIN ALTER DDL JOBS {job} {changes}")
        }
        _ => return Err("'act' must be pause, resume, cancel, force, complete, undo or speed."),
    }]))
}

/// Returns the reason why an ADMIN statement was rejected. These statements report it in a result row and not
/// as an error.
pub(crate) fn refusal(result: &ResultSet) -> Option<&str> {
    result
        .first()?
        .get("RESULT")
        .filter(|result| !["successful", "queued"].contains(result))
}

pub(crate) fn kill(fields: &Fields) -> ValidatedBatch {
    let connection: u64 = fields
        .get("connection")
        .parse()
        .map_err(|_| "'connection' must be a connection id.")?;
    Ok(QueryBatch::of([match fields.get("act") {
        "statement" => format!("KILL QUERY {connection}"),
        "connection" => format!("KILL {connection}"),
        _ => return Err("'act' must be statement or connection."),
    }]))
}

pub(crate) fn change(fields: &Fields) -> ValidatedBatch {
    let statement = fields.get("statement");
    let verb = statement
        .split(|c: char| !c.is_ascii_alphabetic())
        .next()
        .unwrap_or_default();
    if !SCHEMA_CHANGE_VERBS
        .iter()
        .any(|known| known.eq_ignore_ascii_case(verb))
    {
        return Err(WRONG_VERB);
    }
    Ok(QueryBatch {
        database: fields.given("database").map(str::to_owned),
        settings: fields.assignments([
            ("window", "ilmenite_ddl_window"),
            ("postpone", "ilmenite_ddl_postpone_publish"),
        ]),
        ..QueryBatch::of([statement.to_owned()])
    })
}

/// Builds the EXPLAIN statement for a schema change.
pub(crate) fn explain(fields: &Fields) -> ValidatedBatch {
    let mut batch = change(fields)?;
    batch.statements[0].insert_str(0, "EXPLAIN FORMAT = JSON ");
    Ok(batch)
}

/// Builds the statement that recommends indexes for a query.
pub(crate) fn recommend(fields: &Fields) -> QueryBatch {
    QueryBatch {
        database: fields.given("database").map(str::to_owned),
        ..QueryBatch::of([format!(
            "RECOMMEND INDEX RUN FOR {}",
            quoted(fields.get("statement"))
        )])
    }
}
