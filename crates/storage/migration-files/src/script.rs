//! Reads one migration file.

use std::path::Path;

use crate::checksum::{checksum, flyway_checksum};
use crate::file_name::{HistoryName, file_name};
use crate::first_format;
use crate::flyway_config::FlywayConfig;
use crate::format::{self, FileConventions};
use crate::placeholders::Placeholders;
use crate::version::{Version, flyway_prefix};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ScriptKind {
    #[default]
    Once,
    /// The file runs again whenever it has changed.
    Repeatable,
    /// The file replaces all earlier versions in a new database.
    Baseline,
}

/// A file that migrates up.
#[derive(Debug, Default)]
pub struct MigrationScript {
    /// The path for messages.
    pub path: String,
    /// The statements. Skipped lines are blank, so that line numbers stay valid.
    pub text: Vec<u8>,
    /// The sections that are left out, each with its location and the reason.
    pub skipped: Vec<String>,
    pub(crate) names: HistoryName,
    pub(crate) kind: ScriptKind,
    pub(crate) version: Option<Version>,
    /// The position in Drizzle's journal, which takes the place of the version.
    pub(crate) journal_position: Option<usize>,
    /// The reason why the file must not run. It is an error only while the file is pending, because a file that
    /// another tool or an earlier release has applied need not be understood. `text` can then only be recorded.
    pub(crate) refusal: Option<String>,
    pub(crate) is_marked_up: bool,
    pub(crate) is_mybatis: bool,
    /// The checksums of `text` and of the text in the first format.
    checksums: [String; 2],
    /// Flyway's checksums of the file without and with the values of its placeholders.
    flyway_checksums: [i32; 2],
}

impl MigrationScript {
    /// Wraps a statement from the command line, which has no tool's syntax.
    pub fn of_statement(statement: &str) -> MigrationScript {
        MigrationScript {
            path: "statement".into(),
            text: statement.into(),
            ..MigrationScript::default()
        }
    }

    /// Converts the content of a file. Returns `None` if its Flyway settings exclude it.
    pub(crate) fn read(
        path: &Path,
        bytes: &[u8],
        journal_position: Option<usize>,
        values: &Placeholders,
    ) -> Result<Option<MigrationScript>, String> {
        let (decoded, prefix) = (decode(path, bytes)?, flyway_prefix(&file_name(path)));
        let config = match prefix {
            Some(_) => FlywayConfig::read(path, &decoded, values),
            None => Ok(FlywayConfig::default()),
        };
        if config.as_ref().is_ok_and(|config| !config.should_execute) {
            return Ok(None);
        }
        let (names, first_text) = (HistoryName::of(path), first_format::text(&decoded));
        let substituted = values.substitute(&decoded);
        let mut script = MigrationScript {
            path: path.display().to_string(),
            kind: match prefix {
                Some('r') => ScriptKind::Repeatable,
                _ if prefix == Some('b') || format::is_checkpoint(&decoded) => ScriptKind::Baseline,
                _ => ScriptKind::Once,
            },
            version: Version::of(&names.current).filter(|_| journal_position.is_none()),
            names,
            journal_position,
            flyway_checksums: [&decoded, substituted.as_ref().unwrap_or(&decoded)]
                .map(|text| flyway_checksum(text)),
            ..MigrationScript::default()
        };
        let converted = config.and_then(|config| {
            let conventions = FileConventions {
                has_flyway_placeholders: prefix.is_some() && config.replaces_placeholders,
                is_in_drizzle_journal: journal_position.is_some(),
            };
            format::convert(&decoded, conventions, values)
                .map_err(|refusal| format!("{}:{}: {}", script.path, refusal.line, refusal.reason))
        });
        let first_checksum = checksum(&first_text);
        match converted {
            Ok(converted) => {
                let located = |(line, reason)| format!("{}:{line}: {reason}", script.path);
                script.skipped = converted.skipped.into_iter().map(located).collect();
                (script.is_marked_up, script.is_mybatis) = (converted.is_marked_up, converted.is_mybatis);
                script.text = converted.text;
            }
            Err(refusal) => (script.refusal, script.text) = (Some(refusal), first_text),
        }
        script.checksums = [checksum(&script.text), first_checksum];
        Ok(Some(script))
    }

    /// Returns the name in the server's history, which does not depend on where the migrations are checked out.
    pub fn name(&self) -> &str {
        &self.names.current
    }

    /// Returns the checksums under which a history can know the present content.
    pub(crate) fn checksums(&self) -> &[String] {
        &self.checksums
    }

    pub(crate) fn has_flyway_checksum(&self, checksum: i64) -> bool {
        let [plain, substituted] = self.flyway_checksums.map(i64::from);
        // Flyway runs a repeatable file again if the value of a placeholder has changed.
        checksum == plain || (self.kind == ScriptKind::Repeatable && checksum == substituted)
    }

    /// Returns whether the history's file `name` still exists next to this one, although it was not given.
    pub(crate) fn has_neighbour(&self, name: &str) -> bool {
        // Some file systems find a file under its former case.
        !name.eq_ignore_ascii_case(self.name()) && self.names.root.join(name).is_file()
    }
}

fn decode(path: &Path, bytes: &[u8]) -> Result<Vec<u8>, String> {
    // The decoder's own advice applies to imports.
    let decoded = ilmenite_formats::decode_script(bytes).map_err(|_| {
        format!(
            "{} is not SQL text in UTF-8 or UTF-16; unpack or convert the file",
            path.display()
        )
    });
    let mut decoded = decoded?.to_vec();
    // With carriage returns alone as line ends, the first comment would hide the rest of the file.
    if !decoded.trim_ascii_end().contains(&b'\n') {
        decoded
            .iter_mut()
            .filter(|byte| **byte == b'\r')
            .for_each(|byte| *byte = b'\n');
    }
    Ok(decoded)
}
