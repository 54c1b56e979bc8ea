//! Migrates the text of views and stored programs to the current syntax when their definitions are decoded.
//!
//! Definitions of earlier releases arrive from the store, from backups and logs, and from the records of jobs and dropped
//! tables. Decoding is the one step that all of these share. The next write of a definition stores the result.

use ilmenite_parser::{LexMode, upgraded_body, upgraded_query};
use serde::{Deserialize, Deserializer};

use super::{ProgramContext, TriggerInfo, ViewInfo};

pub(super) fn view<'de, D: Deserializer<'de>>(stored: D) -> Result<Option<Box<ViewInfo>>, D::Error> {
    let mut view = Option::<Box<ViewInfo>>::deserialize(stored)?;
    if let Some(view) = view.as_mut().filter(|view| !view.has_current_syntax) {
        view.select = upgraded_query(&view.select, LexMode::of_sql_mode(view.sql_mode));
        view.has_current_syntax = true;
    }
    Ok(view)
}

pub(super) fn triggers<'de, D: Deserializer<'de>>(stored: D) -> Result<Vec<TriggerInfo>, D::Error> {
    let mut triggers = Vec::<TriggerInfo>::deserialize(stored)?;
    for trigger in &mut triggers {
        upgrade_program(&mut trigger.body, &mut trigger.context);
    }
    Ok(triggers)
}

pub(super) fn upgrade_program(body: &mut String, context: &mut ProgramContext) {
    if !context.has_current_syntax {
        *body = upgraded_body(body, LexMode::of_sql_mode(context.sql_mode));
        context.has_current_syntax = true;
    }
}
