//! Reads a TOML configuration file as values of flags. Errors name the line but never quote it, because it
//! may contain a secret.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use ilmenite_base::redact::redact_text;
use toml::de::{DeTable, DeValue};

/// The file's sections, each with the `--help` heading of its settings.
const SECTIONS: [(&str, &str); 2] = [
    ("security", "Cluster TLS"),
    ("shipping", "Log shipping and failover"),
];

/// The value of each setting, by the long name of its flag.
pub(super) type FileSettings = BTreeMap<String, String>;

/// The byte offset and the description of a mistake.
type Mistake = (usize, String);

/// Reads the settings of `command`. Each value is checked, even if a flag overrides it.
pub(super) fn read(path: &Path, command: &Command) -> Result<FileSettings, String> {
    let bytes = std::fs::read(path).map_err(|e| format!("{}: {e}", path.display()))?;
    parse(&bytes, command).map_err(|(offset, reason)| {
        let line = bytes.iter().take(offset).filter(|byte| **byte == b'\n').count() + 1;
        format!("{}, line {line}: {}", path.display(), redact_text(&reason))
    })
}

fn parse(bytes: &[u8], command: &Command) -> Result<FileSettings, Mistake> {
    let text = std::str::from_utf8(bytes).map_err(|e| {
        (
            e.valid_up_to(),
            "invalid character; save the file as UTF-8".to_owned(),
        )
    })?;
    let table =
        DeTable::parse(text).map_err(|e| (e.span().map_or(0, |span| span.start), e.message().to_owned()))?;
    let mut settings = FileSettings::new();
    read_section(table.get_ref(), None, command, &mut settings)?;
    Ok(settings)
}

fn read_section(
    table: &DeTable<'_>,
    section: Option<&str>,
    command: &Command,
    settings: &mut FileSettings,
) -> Result<(), Mistake> {
    for (key, value) in table {
        let (name, offset) = (&**key.get_ref(), key.span().start);
        let is_section = section.is_none() && SECTIONS.iter().any(|(known, _)| *known == name);
        match value.get_ref() {
            DeValue::Table(inner) if is_section => read_section(inner, Some(name), command, settings)?,
            _ if is_section => return Err((offset, format!("`{name}` is a section; write [{name}]"))),
            value => {
                let arg = find_setting(command, section, name).map_err(|reason| (offset, reason))?;
                let value = checked_value(command, arg, value)
                    .map_err(|reason| (offset, format!("invalid value for `{name}`: {reason}")))?;
                let flag = arg.get_long().unwrap_or(name);
                if settings.insert(flag.to_owned(), value).is_some() {
                    return Err((offset, format!("`{flag}` is set twice, under different names")));
                }
            }
        }
    }
    Ok(())
}

fn find_setting<'c>(command: &'c Command, section: Option<&str>, name: &str) -> Result<&'c Arg, String> {
    let spelling = name.trim_start_matches('-').replace('_', "-").to_lowercase();
    // A flag without an environment variable exists only for tests.
    let mut settings = command
        .get_arguments()
        .filter(|arg| arg.get_env().is_some() && arg.get_id() != "config");
    let found = settings.find(|arg| {
        arg.get_long_and_visible_aliases()
            .is_some_and(|names| names.contains(&&*spelling))
    });
    let unknown = |advice: String| Err(format!("unknown field `{name}`; {advice}"));
    let Some(arg) = found else {
        return unknown("--help lists the settings".into());
    };
    let home = SECTIONS
        .iter()
        .find(|(_, heading)| arg.get_help_heading() == Some(heading));
    match home.map(|(home, _)| *home) {
        _ if spelling != name => unknown(format!("write `{spelling}`")),
        home if home == section => Ok(arg),
        Some(home) => unknown(format!("move it to the section [{home}]")),
        None => unknown("move it above the first section".into()),
    }
}

/// Returns the value as it is written in a flag, if the flag's parser accepts it.
fn checked_value(command: &Command, arg: &Arg, value: &DeValue<'_>) -> Result<String, String> {
    let parser = arg.get_value_parser();
    let choices: Vec<String> = parser
        .possible_values()
        .into_iter()
        .flatten()
        .map(|choice| choice.get_name().to_owned())
        .collect();
    let text = match value {
        DeValue::String(text) => text.to_string(),
        _ if parser.type_id() == TypeId::of::<String>() || parser.type_id() == TypeId::of::<PathBuf>() => {
            return Err("expected a string in quotes".into());
        }
        DeValue::Boolean(is_on) if choices == ["on", "off"] => if *is_on { "on" } else { "off" }.to_owned(),
        DeValue::Boolean(is_on) => is_on.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_err(|e| e.to_string())?
            .to_string(),
        _ => return Err("expected a string in quotes, a whole number, true or false".into()),
    };
    let flag = format!("--{}={text}", arg.get_long().unwrap_or_default());
    match command.clone().try_get_matches_from([flag]) {
        Ok(_) => Ok(text),
        Err(_) if !choices.is_empty() => Err(format!("expected {}", choices.join(" or "))),
        Err(_) if text.is_empty() => Err("the value is empty".into()),
        Err(error) => Err(error
            .source()
            .map_or_else(|| error.kind().to_string(), ToString::to_string)),
    }
}
