//! Checks that `ilmenite explain --file --validate` predicts the failures and the final schema of a file.

use std::collections::BTreeSet;

use serde_json::Value;
use tokio::process::Command;

use super::schema::validate;
use super::steps::UndoHistory;
use crate::history::PATIENCE;

impl UndoHistory<'_> {
    /// Previews some statements as one file, and then runs them.
    pub(super) async fn migrate(&mut self) -> Result<(), String> {
        let (mut schema, mut rows) = (self.schema.clone(), self.candidates[0].clone());
        let mut statements = Vec::new();
        for _ in 0..self.generator.rng.between(1, 4) {
            let (sql, change) = self.generator.change(&schema);
            if let Ok(changed) = validate(&change.after).and_then(|()| rows.changed(&change)) {
                (schema, rows) = (change.after.clone(), changed);
            }
            statements.push((sql, change));
        }
        let text: Vec<&str> = statements.iter().map(|(sql, _)| &sql[..]).collect();
        let report = self.explain(&text.join(";\n")).await?;
        self.log.push(format!(
            "-- The next {} statements were previewed as one file.",
            statements.len()
        ));
        for (nth, (sql, change)) in statements.into_iter().enumerate() {
            if change.before != self.schema {
                self.count("explain: files cut short by a guessed AUTO_INCREMENT value", 1);
                return Ok(());
            }
            let failure = self.change(&sql, change, false).await?;
            let predicted = report["statements"][nth]
                .get("error")
                .ok_or("the preview omits a statement")?;
            // A file can change the two sides of a foreign key one after the other, so the check reports a mismatch as a
            // finding at the file's end. The statement fails immediately here, because it runs outside a file.
            let is_mismatch = failure.as_ref().is_some_and(|failure| failure.code == 3780);
            if predicted.is_null() && is_mismatch && report.to_string().contains("error 3780") {
                self.count("explain: mismatched foreign keys predicted", 1);
                return Ok(());
            }
            if predicted.is_null() != failure.is_none() {
                return Err(format!(
                    "the preview predicted {predicted}, but the error is {failure:?}"
                ));
            }
            self.count(
                match failure {
                    None => "explain: successes predicted",
                    Some(failure) if predicted["code"] == failure.code => "explain: failures predicted",
                    Some(_) => "explain: failures predicted with another error code",
                },
                1,
            );
        }
        let objects = report["schema"].as_array().into_iter().flatten();
        let predicted: BTreeSet<&str> = objects
            .filter(|object| object["type"] == "table")
            .filter_map(|object| object["definition"].as_str())
            .collect();
        if predicted != self.shown.iter().map(String::as_str).collect() {
            return Err(format!(
                "the previewed schema differs\npreview: {predicted:?}\nserver:  {:?}",
                self.shown
            ));
        }
        self.count("explain: final schemas predicted", 1);
        Ok(())
    }

    async fn explain(&mut self, text: &str) -> Result<Value, String> {
        let file = self.file("sql", text)?;
        let mut command = Command::new(self.program);
        command.args([
            "explain",
            "--validate",
            "--json",
            "--user",
            "root",
            "--database",
            &self.database,
            "--file",
            &file,
        ]);
        command.args([
            "--host",
            &self.address.ip().to_string(),
            "--port",
            &self.address.port().to_string(),
        ]);
        let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await;
        let output = output
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|e| format!("cannot preview {text}: {e}"))?;
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| {
            format!(
                "cannot preview {text}: {}",
                String::from_utf8_lossy(&output.stderr)
            )
        })?;
        let fails = report["statements"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|statement| !statement["error"].is_null());
        match output.status.code() == Some(i32::from(fails || report["passed"] != true)) {
            true => Ok(report),
            false => Err(format!("the preview ended with {}: {report}", output.status)),
        }
    }
}
