//! Runs a script on the server under test and on the reference server, finds their first difference, and
//! minimizes the script that shows it.

use std::fmt;

use super::generator::{Step, TABLES};
use super::known_differences;
use super::variants::{
    FLUSH, PLANS, PROBE, WORKAROUNDS, variant, with_row_order, with_stored_window_key, without_new_key,
};
use crate::client::{Client, Outcome, ServerEndpoint};

/// The codes of errors that SIGNAL and RESIGNAL raise, whose messages the script chooses.
const SIGNAL_CODES: [u16; 2] = [1643, 1644];

/// The codes of the invalid values in scripts, which are errors only in strict mode.
const STRICT_MODE_CODES: [&str; 4] = ["1048", "1264", "1364", "1406"];

pub(super) struct Difference {
    /// The statements up to and including the one that differs.
    pub script: Vec<Step>,
    /// The aspect that differs.
    pub subject: &'static str,
    pub ours: String,
    pub reference: String,
    pub reference_warnings: String,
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
    /// A second connection to the reference server, because FLUSH TABLES would commit the script's transaction.
    flusher: Client,
    pub statements: usize,
    /// The number of statements that failed in the same way on both servers.
    pub errors: usize,
    /// The reason for each explained difference.
    pub explanations: Vec<&'static str>,
}

/// Returns the part of an outcome that must be equal on both servers.
fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Error { code, .. } if !SIGNAL_CODES.contains(code) => format!("error {code}"),
        other => other.to_string(),
    }
}

/// Returns whether an effect is a crash or an internal error, which nothing explains.
fn is_fault(effect: &str) -> bool {
    effect.contains("broken: ") || effect.ends_with("error 1105")
}

async fn variable(client: &mut Client, name: &str) -> String {
    let rows = client
        .run(&format!("SELECT {name}"))
        .await
        .into_rows()
        .unwrap_or_default();
    rows.into_iter().flatten().flatten().collect()
}

impl Replayer {
    pub(super) fn new(ours: &ServerEndpoint, reference: &ServerEndpoint) -> Replayer {
        Replayer {
            clients: [ours, reference].map(|place| Client::new(place.clone())),
            flusher: Client::new(reference.clone()),
            statements: 0,
            errors: 0,
            explanations: Vec::new(),
        }
    }

    /// Runs a script, and returns its first difference that is not a bug of MySQL.
    pub(super) async fn check(&mut self, script: &[Step]) -> Result<(), Difference> {
        let Err(difference) = self.run(script, "").await else {
            return Ok(());
        };
        let counts = (self.statements, self.errors, self.explanations.clone());
        let reason = self.explain(&difference).await;
        (self.statements, self.errors, self.explanations) = counts;
        self.explanations.push(reason.ok_or(difference)?);
        Ok(())
    }

    async fn explain(&mut self, difference: &Difference) -> Option<&'static str> {
        if is_fault(&difference.ours) {
            return None;
        }
        let tables = variable(&mut self.clients[1], "@null_in").await;
        if self.only_mysql_fails_despite_ignore(difference).await {
            return Some(
                "A strict caller turns the warnings of IGNORE in MySQL's triggers and functions into errors.",
            );
        }
        for (name, bug) in WORKAROUNDS {
            if self.run(&difference.script, name).await.is_ok() {
                return Some(bug);
            }
        }
        if let Some(script) = without_new_key(&difference.script)
            && self.run(&script, "").await.is_ok()
        {
            return Some("MySQL finds all rows of an UPDATE first if a BEFORE trigger reads the new key.");
        }
        tables
            .split_whitespace()
            .find_map(|table| known_differences::with_null_in_trigger(difference, table))
            .or_else(|| known_differences::of_limit(difference))
    }

    /// Returns whether, during the last statement, an IGNORE in a program fails only on MySQL, and with an error that
    /// IGNORE is documented to downgrade.
    async fn only_mysql_fails_despite_ignore(&mut self, difference: &Difference) -> bool {
        let script = &difference.script;
        if !script.iter().any(|step| step.sql.contains(PROBE)) {
            return false;
        }
        let probed = Vec::from_iter(script.iter().map(|step| Step {
            sql: variant(&step.sql, PROBE),
            ..step.clone()
        }));
        if self
            .run(&probed, "")
            .await
            .is_err_and(|found| found.script.len() < script.len())
        {
            return false;
        }
        let ours = variable(&mut self.clients[0], "@probed_errors").await;
        let mysql = variable(&mut self.clients[1], "@probed_errors").await;
        STRICT_MODE_CODES
            .iter()
            .any(|code| mysql.matches(code).count() > ours.matches(code).count())
    }

    /// Returns an explanation if MySQL has our effects with another plan, or once the trial leaves nothing open.
    async fn explain_trial(&mut self, step: &Step, ours: &Effects) -> Option<&'static str> {
        if self.mysql_can_agree(step, ours).await {
            return Some("MySQL calls the functions as Ilmenite does when it uses another plan.");
        }
        if let Some(step) = with_stored_window_key(step)
            && self.mysql_can_agree(&step, ours).await
        {
            return Some(
                "MySQL calls a function in a window's ORDER BY once to sort a row, and again to rank it.",
            );
        }
        if step.sql.contains("JOIN_ORDER")
            && observe(&mut self.clients[0], step, "a").await
                == observe(&mut self.clients[1], step, "a").await
        {
            return Some("The servers agree when a hint gives both the same join order.");
        }
        let step = with_row_order(step)?;
        let ours = observe(&mut self.clients[0], &step, "").await;
        self.mysql_can_agree(&step, &ours)
            .await
            .then_some("An UPDATE without ORDER BY can change its rows in any order.")
    }

    async fn mysql_can_agree(&mut self, step: &Step, ours: &Effects) -> bool {
        for plan in PLANS {
            if observe(&mut self.clients[1], step, plan).await == *ours {
                return true;
            }
        }
        false
    }

    /// Runs a script. The reference server runs its variant `workaround`.
    async fn run(&mut self, script: &[Step], workaround: &str) -> Result<(), Difference> {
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
            if workaround == FLUSH {
                self.flusher.run("FLUSH TABLES").await;
            }
            let [ours, reference] = &mut self.clients;
            let (ours, reference) =
                tokio::join!(observe(ours, step, ""), observe(reference, step, workaround));
            if step.is_trial
                && ours != reference
                && !ours.iter().any(|(_, effect)| is_fault(effect))
                && let Some(reason) = self.explain_trial(step, &ours).await
            {
                self.explanations.push(reason);
                continue;
            }
            let reference_warnings = reference.last().map(|(_, text)| text.clone()).unwrap_or_default();
            for ((subject, ours), (_, reference)) in ours.into_iter().zip(reference) {
                if let Some(reason) = known_differences::of_effect(step, subject, &ours, &reference) {
                    self.explanations.push(reason);
                    continue;
                }
                // Two Ilmenite servers must not agree on a crash or an internal error.
                if ours != reference || is_fault(&ours) {
                    let script = script[..=at].to_vec();
                    return Err(Difference {
                        script,
                        subject,
                        ours,
                        reference,
                        reference_warnings,
                    });
                }
                self.errors += usize::from(subject == "results" && ours.contains("error "));
            }
        }
        Ok(())
    }

    /// Removes statements, and then lines of the remaining statements, while the same aspect still differs.
    pub(super) async fn reduce(&mut self, mut best: Difference) -> Difference {
        let mut definitions = best.script.clone();
        let last = definitions.pop();
        let end = definitions
            .iter()
            .position(|step| step.sql.starts_with("CREATE TRIGGER"));
        let statements = definitions.split_off(end.unwrap_or(definitions.len()));
        definitions.extend(
            statements
                .into_iter()
                .filter(|step| step.sql.starts_with("CREATE"))
                .chain(last),
        );
        self.keep_if_different(&definitions, &mut best).await;
        for size in [16, 4, 1] {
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
            [&difference.ours, &difference.reference].map(|text| {
                let error = text
                    .rsplit_once("error ")
                    .filter(|_| difference.subject == "results");
                error.map(|(_, code)| code.to_owned())
            })
        };
        if let Err(found) = self.run(&without_unused_definitions(script), "").await
            && found.subject == best.subject
            && first_error(&found) == first_error(best)
        {
            *best = found;
        }
    }
}

/// Removes the tables, views and routines that no later statement names, because DDL is most of a run's cost.
fn without_unused_definitions(script: &[Step]) -> Vec<Step> {
    let mut used: Vec<Step> = Vec::new();
    for step in script.iter().rev() {
        let is_used = match Vec::from_iter(step.sql.splitn(4, [' ', '(']))[..] {
            ["CREATE", kind, name, _] if kind != "TRIGGER" => {
                used.iter().any(|later| later.sql.contains(name))
            }
            _ => true,
        };
        if is_used || used.is_empty() {
            used.insert(0, step.clone());
        }
    }
    used
}

/// A name and a description for each effect of a statement.
type Effects = Vec<(&'static str, String)>;

/// Runs the variant `name` of a statement.
async fn observe(client: &mut Client, step: &Step, name: &str) -> Effects {
    if step.is_trial {
        client
            .run("BEGIN; SET @x = 1, @y = 2, @errno = 0, @state = ''")
            .await;
    }
    client
        .run("SET @trace = '', @null_in = '', @probed_errors = ''")
        .await;
    let outcomes = client
        .run_with_all_results(&variant(&step.sql, name), step.is_prepared)
        .await;
    let results: Vec<_> = outcomes.iter().map(describe).collect();
    let mut effects = vec![("results", results.join(" "))];
    if step.sql.starts_with("CREATE") {
        return effects;
    }
    let mut warnings = client.run("SHOW WARNINGS").await;
    if let Outcome::Rows(rows) = &mut warnings {
        // Compare the levels and the codes, but not the messages.
        rows.iter_mut().for_each(|row| row.truncate(2));
        // MySQL still stores the NULL of a function that has failed, which can add error 1048. It adds error 1105
        // to any error in the deferred writes of a multi-table UPDATE.
        rows.dedup_by(|next, first| {
            first[0].as_deref() == Some("Error") && matches!(next[1].as_deref(), Some("1048" | "1105"))
        });
        // Ilmenite lists the warnings of functions before those of their statement.
        rows.sort();
    }
    let variables = client
        .run("SELECT @trace, CAST(@x AS SIGNED), CAST(@y AS SIGNED), @errno, @state")
        .await;
    let mut tables = Vec::new();
    for table in 0..TABLES {
        tables.push(describe(
            &client.run(&format!("SELECT * FROM t{table} ORDER BY id")).await,
        ));
    }
    tables.push(describe(
        &client.run("SELECT entry FROM log ORDER BY n DESC LIMIT 30").await,
    ));
    effects.push(("variables", describe(&variables)));
    effects.push(("tables", tables.join(" ")));
    effects.push(("warnings", describe(&warnings)));
    if step.is_trial {
        client.run("ROLLBACK").await;
    }
    effects
}
