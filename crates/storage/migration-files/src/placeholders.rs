//! Replaces placeholders such as `${name}` with the values of `--placeholder`.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?-u){text}")).expect("a valid pattern")
}

static BRACES: LazyLock<Regex> = LazyLock::new(|| pattern(r"\$\{([^}\n]*)\}"));
static PLAY: LazyLock<Regex> = LazyLock::new(|| pattern(r"(!?)\$evolutions\{\{\{([^}\n]*)\}\}\}"));
static SHELL: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"[$\\]\$|\$([A-Za-z]\w*)|\$\{(\w+)(?:(:?-)([^}$\n]*))?\}|\$\{"));

/// The argument of `--placeholder NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    name: String,
    value: String,
}

impl FromStr for Placeholder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            // A line break would change the line numbers in every message.
            Some(_) if text.contains(['\n', '\r']) => Err("the value must not contain a line break".into()),
            Some((name, value)) if !name.is_empty() => Ok(Placeholder {
                name: name.into(),
                value: value.into(),
            }),
            _ => Err("expected NAME=VALUE".into()),
        }
    }
}

/// The values by their lower-case names, because Flyway and Liquibase ignore the case.
#[derive(Clone)]
pub(crate) struct Placeholders(HashMap<String, String>);

impl Placeholders {
    pub(crate) fn new(given: &[Placeholder]) -> Self {
        let pairs = given
            .iter()
            .map(|one| (one.name.to_lowercase(), one.value.clone()));
        Placeholders(pairs.collect())
    }

    /// Sets a value unless the name has one.
    pub(crate) fn set_default(&mut self, name: &str, value: &str) {
        self.0.entry(name.to_lowercase()).or_insert_with(|| value.into());
    }

    fn get(&self, name: &[u8]) -> Result<Vec<u8>, String> {
        let name = String::from_utf8_lossy(name);
        let value = self
            .0
            .get(&name.to_lowercase())
            .map(|value| value.clone().into_bytes());
        value.ok_or_else(|| {
            format!("the placeholder '{name}' has no value; pass --placeholder '{name}=VALUE'")
        })
    }

    /// Replaces each `${name}`.
    pub(crate) fn substitute(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        replace(&BRACES, text, |found| self.get(&found[1]))
    }

    /// Replaces each `$evolutions{{{name}}}`, which an exclamation mark escapes.
    pub(crate) fn substitute_for_play(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        replace(&PLAY, text, |found| match found[1].is_empty() {
            true => self.get(&found[2]),
            false => Ok(found[0][1..].to_vec()),
        })
    }

    /// Replaces `$NAME`, `${NAME}`, `${NAME-default}` and `${NAME:-default}`, as goose does. The environment supplies
    /// the values that are not given.
    pub(crate) fn substitute_variables(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        replace(&SHELL, text, |found| {
            let Some(name) = found.get(1).or(found.get(2)) else {
                return match &found[0] {
                    b"${" => {
                        Err("this form of ${…} is not supported; write ${NAME} or ${NAME:-default}".into())
                    }
                    _ => Ok(b"$".to_vec()),
                };
            };
            let value = self.get(name.as_bytes()).or_else(|missing| {
                let variable = std::env::var(&*String::from_utf8_lossy(name.as_bytes())).ok();
                let variable = variable.filter(|value| !value.contains('\n'));
                variable.map(String::into_bytes).ok_or(missing)
            });
            match (value, found.get(4)) {
                (Ok(value), Some(default)) if value.is_empty() && &found[3] == b":-" => {
                    Ok(default.as_bytes().into())
                }
                (Err(_), Some(default)) => Ok(default.as_bytes().into()),
                (value, _) => value,
            }
        })
    }
}

fn replace(
    pattern: &Regex,
    text: &[u8],
    value: impl Fn(&Captures) -> Result<Vec<u8>, String>,
) -> Result<Vec<u8>, String> {
    let (mut result, mut copied) = (Vec::with_capacity(text.len()), 0);
    for found in pattern.captures_iter(text) {
        let range = found.get(0).map_or(0..0, |whole| whole.range());
        result.extend_from_slice(&text[copied..range.start]);
        result.extend(value(&found)?);
        copied = range.end;
    }
    result.extend_from_slice(&text[copied..]);
    Ok(result)
}
