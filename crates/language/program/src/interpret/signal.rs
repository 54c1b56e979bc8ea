//! Executes SIGNAL and RESIGNAL.

use std::sync::Arc;

use ilmenite_error::{Error, Result, Warning, WarningLevel};
use ilmenite_parser::ConditionItem;
use ilmenite_parser::sql;

use super::handlers::RunningHandler;
use super::host::Host;

/// The maximum length of MESSAGE_TEXT, in characters.
const MAX_MESSAGE_CHARS: usize = 128;
/// The maximum length of the other items, in characters.
const MAX_ITEM_CHARS: usize = 64;

pub(super) async fn signal(
    host: &mut dyn Host,
    sqlstate: [u8; 5],
    items: &[(ConditionItem, sql::Expr)],
) -> Result<()> {
    let mut condition = default_condition(sqlstate);
    set_items(host, &mut condition, items).await?;
    raise(host, condition)
}

/// Raises the condition that `handler` is handling again. With an SQLSTATE, the result is an additional
/// condition, and otherwise it replaces the handled one.
pub(super) async fn resignal(
    host: &mut dyn Host,
    handler: &RunningHandler<'_>,
    sqlstate: Option<[u8; 5]>,
    items: &[(ConditionItem, sql::Expr)],
) -> Result<()> {
    let handled = &handler.condition;
    let mut condition = match sqlstate {
        Some(sqlstate) => Warning {
            message: handled.message.clone(),
            items: handled.items.clone(),
            ..default_condition(sqlstate)
        },
        None => handled.clone(),
    };
    let area = host.diagnostics();
    area.clear();
    let stacked = handler.stacked.kept().iter();
    for earlier in stacked.filter(|earlier| sqlstate.is_some() || *earlier != handled) {
        area.add(earlier.clone());
    }
    area.keep();
    set_items(host, &mut condition, items).await?;
    raise(host, condition)
}

/// Returns the condition that SIGNAL raises if it sets no items.
fn default_condition(sqlstate: [u8; 5]) -> Warning {
    let (level, error) = match &sqlstate[..2] {
        b"01" => (WarningLevel::Warning, Error::signalled_warning()),
        b"02" => (WarningLevel::Error, Error::signalled_not_found()),
        _ => (WarningLevel::Error, Error::signalled_exception()),
    };
    Warning {
        sqlstate,
        items: Some(Arc::default()),
        ..Warning::new(level, error)
    }
}

async fn set_items(
    host: &mut dyn Host,
    condition: &mut Warning,
    items: &[(ConditionItem, sql::Expr)],
) -> Result<()> {
    for (item, expr) in items {
        let name = item.as_str();
        let typed = host.evaluate(expr, false).await?;
        let text = typed.value.to_text(&typed.field_type);
        let text = text.ok_or_else(|| Error::wrong_value_for_variable(name, "NULL"))?;
        let text = String::from_utf8_lossy(&text).into_owned();
        match item {
            ConditionItem::MysqlErrno => {
                let digits = text.trim_start().split(|c: char| !c.is_ascii_digit()).next();
                let code = digits.and_then(|digits| digits.parse::<u16>().ok());
                let code = code.filter(|code| *code != 0);
                condition.code = code.ok_or_else(|| Error::wrong_value_for_variable(name, &text))?;
            }
            ConditionItem::MessageText => condition.message = fit(host, name, text, MAX_MESSAGE_CHARS)?,
            _ => {
                let text = fit(host, name, text, MAX_ITEM_CHARS)?;
                Arc::make_mut(condition.items.get_or_insert_default()).insert(name, text);
            }
        }
    }
    Ok(())
}

/// Truncates the value of an item to `max_chars`. Fails instead with error 1648 in strict mode.
fn fit(host: &mut dyn Host, item: &str, mut text: String, max_chars: usize) -> Result<String> {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        if host.is_strict() {
            return Err(Error::condition_item_too_long(item));
        }
        host.diagnostics().warn(&Error::condition_item_truncated(item));
        text.truncate(end);
    }
    Ok(text)
}

fn raise(host: &mut dyn Host, condition: Warning) -> Result<()> {
    let result = match condition.level {
        WarningLevel::Error => Err(Error::signalled(
            condition.code,
            condition.sqlstate,
            condition.message.clone(),
        )),
        WarningLevel::Warning | WarningLevel::Note => Ok(()),
    };
    host.diagnostics().add(condition);
    host.set_row_count(0);
    result
}
