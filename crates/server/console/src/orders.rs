//! What is done to the database: buttons and the API have the same fields, and come to the same statements.

use std::collections::HashMap;

use ilmenite_auth::quote::quoted;
use ilmenite_frontend::SCHEMA_CHANGE_VERBS;

use crate::answer::Answer;
use crate::client::Question;

const WRONG_VERB: &str = "This is no schema change: those begin with ALTER, CREATE, DROP, RENAME, TRUNCATE, RECOVER or FLASHBACK. For other statements use a client.";

/// What to ask, or what is wrong with the fields.
pub(crate) type Asked = Result<Question, &'static str>;

/// Of a form, or of a request to the API.
pub(crate) struct Fields(pub HashMap<String, String>);

impl Fields {
    /// Without space around it; empty where there is none.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }

    fn given(&self, name: &str) -> Option<&str> {
        Some(self.get(name)).filter(|value| !value.is_empty())
    }

    /// `name = 'value', …` of those fields that are given; each pair is a field and its name in SQL.
    fn assignments(&self, names: [(&str, &str); 2]) -> Option<String> {
        let given = names
            .into_iter()
            .filter_map(|(field, name)| Some(format!("{name} = {}", quoted(self.given(field)?))));
        given.reduce(|list, next| list + ", " + &next)
    }
}

pub(crate) fn steer(job: i64, fields: &Fields) -> Asked {
    Ok(Question::of([match fields.get("act") {
        act @ ("pause" | "resume" | "cancel" | "complete" | "undo") => {
            format!("ADMIN {} DDL JOBS {job}", act.to_uppercase())
        }
        "speed" => {
            let changes = fields.assignments([("threads", "THREAD"), ("write_speed", "MAX_WRITE_SPEED")]);
            let changes = changes.ok_or("Neither threads nor a speed is given.")?;
            format!("ADMIN ALTER DDL JOBS {job} {changes}")
        }
        _ => return Err("The act is none of pause, resume, cancel, complete, undo and speed."),
    }]))
}

/// Why it was not done: ADMIN says so in a row, and not by an error.
pub(crate) fn refusal(answer: &Answer) -> Option<&str> {
    answer
        .first()?
        .get("RESULT")
        .filter(|result| *result != "successful")
}

pub(crate) fn kill(fields: &Fields) -> Asked {
    let connection: u64 = fields
        .get("connection")
        .parse()
        .map_err(|_| "The connection is no number.")?;
    Ok(Question::of([match fields.get("act") {
        "statement" => format!("KILL QUERY {connection}"),
        "connection" => format!("KILL {connection}"),
        _ => return Err("The act is neither statement nor connection."),
    }]))
}

pub(crate) fn change(fields: &Fields) -> Asked {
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
    Ok(Question {
        database: fields.given("database").map(str::to_owned),
        settings: fields.assignments([
            ("window", "ilmenite_ddl_window"),
            ("postpone", "ilmenite_ddl_postpone_publish"),
        ]),
        ..Question::of([statement.to_owned()])
    })
}

/// What the change would do.
pub(crate) fn explain(fields: &Fields) -> Asked {
    let mut question = change(fields)?;
    question.statements[0].insert_str(0, "EXPLAIN FORMAT = JSON ");
    Ok(question)
}

/// Which indexes would help a query.
pub(crate) fn recommend(fields: &Fields) -> Question {
    Question {
        database: fields.given("database").map(str::to_owned),
        ..Question::of([format!(
            "RECOMMEND INDEX RUN FOR {}",
            quoted(fields.get("statement"))
        )])
    }
}
