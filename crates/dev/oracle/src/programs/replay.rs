//! Runs a script on the server under test and on the reference server, finds their first difference, and
//! minimizes the script that shows it.

use std::fmt;

use super::generator::{Step, TABLES};
use crate::client::{Client, Outcome, ServerEndpoint};

/// The codes of errors that SIGNAL and RESIGNAL raise, whose messages the script chooses.
const SIGNAL_CODES: [u16; 2] = [1643, 1644];

pub(super) struct Difference {
    /// The statements up to and including the one that differs.
    script: Vec<Step>,
    /// The aspect that differs.
    subject: &'static str,
    ours: String,
    reference: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "DELIMITER //")?;
        for step in &self.script {
            writeln!(
                f,
                "{}//{}",
                step.sql,
                if step.is_prepared { " -- prepared" } else { "" }
            )?;
        }
        let Difference {
            subject,
            ours,
            reference,
            ..
        } = self;
        write!(
            f,
            "-- The {subject} differ.\n-- Ilmenite:  {ours}\n-- Reference: {reference}"
        )
    }
}

pub(super) struct Replayer {
    /// The connections to the server under test and to the reference server.
    clients: [Client; 2],
    pub statements: usize,
    /// The number of statements that failed in the same way on both servers.
    pub errors: usize,
}

/// Returns the part of an outcome that must be equal on both servers.
fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Rows(rows) => {
            let row = |row: &Vec<Option<String>>| {
                let values: Vec<_> = row
                    .iter()
                    .map(|value| value.as_deref().unwrap_or("NULL"))
                    .collect();
                format!("({})", values.join("|"))
            };
            format!("[{}]", rows.iter().map(row).collect::<String>())
        }
        Outcome::Done { affected } => format!("ok {affected}"),
        Outcome::Error { code, text } if SIGNAL_CODES.contains(code) => format!("error {code} {text}"),
        Outcome::Error { code, .. } => format!("error {code}"),
        Outcome::Broken(text) => format!("broken: {text}"),
    }
}

impl Replayer {
    pub(super) fn new(ours: &ServerEndpoint, reference: &ServerEndpoint) -> Replayer {
        Replayer {
            clients: [ours, reference].map(|place| Client::new(place.clone())),
            statements: 0,
            errors: 0,
        }
    }

    pub(super) async fn run(&mut self, script: &[Step]) -> Result<(), Difference> {
        let greeting = [
            "SET NAMES utf8mb4, @trace = '', @x = 1, @y = 2",
            "DROP DATABASE IF EXISTS programs",
            "CREATE DATABASE programs COLLATE utf8mb4_0900_ai_ci",
            "USE programs",
        ];
        for client in &mut self.clients {
            client.run("ROLLBACK").await;
            client.greet(greeting.map(String::from).into());
        }
        for (at, step) in script.iter().enumerate() {
            self.statements += 1;
            let [ours, reference] = &mut self.clients;
            let (ours, reference) = tokio::join!(observe(ours, step), observe(reference, step));
            for ((subject, ours), (_, reference)) in ours.into_iter().zip(reference) {
                // Two Ilmenite servers must not agree on a crash or an internal error.
                if ours != reference || ours.contains("broken: ") || ours.ends_with("error 1105") {
                    let script = script[..=at].to_vec();
                    return Err(Difference {
                        script,
                        subject,
                        ours,
                        reference,
                    });
                }
                self.errors += usize::from(subject == "results" && ours.contains("error "));
            }
        }
        Ok(())
    }

    /// Removes statements, and then lines of the remaining statements, while the same aspect still differs.
    pub(super) async fn reduce(&mut self, mut best: Difference) -> Difference {
        for size in [8, 1] {
            for start in (0..best.script.len()).step_by(size).rev() {
                let mut script = best.script.clone();
                if start + size < script.len() {
                    script.drain(start..start + size);
                    self.keep_if_different(&script, &mut best).await;
                }
            }
        }
        for at in (0..best.script.len()).rev() {
            for line in (0..best.script.get(at).map_or(0, |step| step.sql.lines().count())).rev() {
                let mut script = best.script.clone();
                let Some(step) = script.get_mut(at) else { break };
                let mut lines: Vec<_> = step.sql.lines().collect();
                if lines[line].ends_with(';')
                    && !lines[line].contains("END;")
                    && !lines[line].contains("BEGIN")
                {
                    lines.remove(line);
                    step.sql = lines.join("\n");
                    self.keep_if_different(&script, &mut best).await;
                }
            }
        }
        best
    }

    async fn keep_if_different(&mut self, script: &[Step], best: &mut Difference) {
        // Removing a definition changes the difference into one about a missing object.
        let first_error = |difference: &Difference| {
            [&difference.ours, &difference.reference]
                .map(|text| text.rsplit_once("error ").map(|(_, code)| code.to_owned()))
        };
        if let Err(found) = self.run(script).await
            && found.subject == best.subject
            && first_error(&found) == first_error(best)
        {
            *best = found;
        }
    }
}

/// Runs a statement, and returns a name and a description for each of its effects.
async fn observe(client: &mut Client, step: &Step) -> Vec<(&'static str, String)> {
    let outcomes = client.run_with_all_results(&step.sql, step.is_prepared).await;
    let results: Vec<_> = outcomes.iter().map(describe).collect();
    let mut effects = vec![("results", results.join(" "))];
    if step.sql.starts_with("CREATE") {
        return effects;
    }
    let mut warnings = client.run("SHOW WARNINGS").await;
    if let Outcome::Rows(rows) = &mut warnings {
        // Compare the levels and the codes, but not the messages.
        rows.iter_mut().for_each(|row| row.truncate(2));
        // MySQL still stores the NULL of a function that has failed, which can add error 1048.
        rows.dedup_by(|next, first| {
            first[0].as_deref() == Some("Error") && next[1].as_deref() == Some("1048")
        });
        // Ilmenite lists the warnings of functions before those of their statement.
        rows.sort();
    }
    let variables = client
        .run("SELECT @trace, CAST(@x AS SIGNED), CAST(@y AS SIGNED), @errno, @state")
        .await;
    let tables = (0..TABLES).map(|table| format!("SELECT * FROM t{table} ORDER BY id;"));
    let tables = tables.collect::<String>() + "SELECT entry FROM log ORDER BY n DESC LIMIT 30";
    let tables: Vec<_> = client
        .run_with_all_results(&tables, false)
        .await
        .iter()
        .map(describe)
        .collect();
    effects.push(("variables", describe(&variables)));
    effects.push(("tables", tables.join(" ")));
    effects.push(("warnings", describe(&warnings)));
    effects
}
