//! Reads the settings that Flyway takes from a file such as `V1__a.sql.conf`.

use std::io::ErrorKind;
use std::path::Path;

use crate::placeholders::Placeholders;

pub(crate) struct FlywayConfig {
    pub replaces_placeholders: bool,
    pub should_execute: bool,
}

impl Default for FlywayConfig {
    fn default() -> Self {
        FlywayConfig {
            replaces_placeholders: true,
            should_execute: true,
        }
    }
}

impl FlywayConfig {
    /// Reads the settings of the migration at `script`, whose text is `decoded`.
    pub(crate) fn read(script: &Path, decoded: &[u8], values: &Placeholders) -> Result<FlywayConfig, String> {
        let (mut path, mut config) = (script.as_os_str().to_owned(), FlywayConfig::default());
        path.push(".conf");
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(config),
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with(['#', '!']) {
                config
                    .set(line, decoded, values)
                    .map_err(|reason| format!("{}:{number}: {reason}", path.display()))?;
            }
        }
        Ok(config)
    }

    fn set(&mut self, line: &str, decoded: &[u8], values: &Placeholders) -> Result<(), String> {
        let line = String::from_utf8_lossy(&values.substitute(line.as_bytes())?).into_owned();
        let (name, value) = line.split_once('=').unwrap_or((&line, ""));
        let value = value.trim();
        match name.trim() {
            // A failed file is rolled back in either case.
            "executeInTransaction" => {}
            "placeholderReplacement" => self.replaces_placeholders = condition(value)?,
            "shouldExecute" => self.should_execute = condition(value)?,
            "encoding" if decoded.is_ascii() || value.to_lowercase().starts_with("utf") => {}
            "encoding" => {
                return Err(format!(
                    "the encoding {value} is not supported; convert the migration to UTF-8 and remove this line"
                ));
            }
            other => return Err(format!("the setting '{other}' is unknown; remove it")),
        }
        Ok(())
    }
}

fn condition(text: &str) -> Result<bool, String> {
    if !text.contains(['&', '|', '(']) {
        if let Some((left, right)) = text.split_once("==") {
            return Ok(left.trim() == right.trim());
        } else if let Some((left, right)) = text.split_once("!=") {
            return Ok(left.trim() != right.trim());
        }
    }
    text.to_lowercase()
        .parse()
        .map_err(|_| format!("cannot evaluate '{text}'; write true, false, A==B or A!=B"))
}
