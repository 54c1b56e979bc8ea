//! Parses the clauses of CREATE EVENT and ALTER EVENT.

use ilmenite_error::Error;

use super::body::ProgramParser;
use crate::ast::*;
use crate::cursor::{Cursor, Parse};
use crate::sql::TimeUnit;

impl ProgramParser<'_, '_> {
    pub(super) fn create_event(&mut self, definer: Option<AccountName>) -> Parse<ProgramDdl> {
        let c = &mut *self.c;
        let if_not_exists = c.if_not_exists();
        let name = c.table_name()?;
        c.expect_words(&["ON", "SCHEDULE"])?;
        let schedule = schedule(c)?;
        let preserve = on_completion(c)?;
        let options = options(c, preserve)?;
        c.expect_word("DO")?;
        Ok(ProgramDdl::CreateEvent(CreateEvent {
            definer,
            if_not_exists,
            name,
            schedule,
            options,
            body: self.body(ProgramKind::Event)?,
        }))
    }

    pub(super) fn alter_event(&mut self, definer: Option<AccountName>) -> Parse<ProgramDdl> {
        let c = &mut *self.c;
        let name = c.table_name()?;
        if c.at_end() {
            return c.stop();
        }
        let schedule = match c.words(&["ON", "SCHEDULE"]) {
            true => Some(schedule(c)?),
            false => None,
        };
        let preserve = on_completion(c)?;
        let rename_to = c.words(&["RENAME", "TO"]).then(|| c.table_name()).transpose()?;
        let options = options(c, preserve)?;
        let body = c.word("DO").then(|| self.body(ProgramKind::Event));
        Ok(ProgramDdl::AlterEvent(AlterEvent {
            definer,
            name,
            schedule,
            rename_to,
            options,
            body: body.transpose()?,
        }))
    }
}

fn schedule(c: &mut Cursor) -> Parse<EventSchedule> {
    if c.word("AT") {
        return Ok(EventSchedule::At(c.expr()?));
    }
    c.expect_word("EVERY")?;
    let count = c.expr()?;
    let unit = c.take(|token| TimeUnit::by_name(token.name()?))?.name();
    if unit.ends_with("MICROSECOND") {
        return Err(Error::not_supported_yet("MICROSECOND").into());
    }
    Ok(EventSchedule::Every {
        count,
        unit,
        starts: c.word("STARTS").then(|| c.expr()).transpose()?,
        ends: c.word("ENDS").then(|| c.expr()).transpose()?,
    })
}

/// Parses an optional `ON COMPLETION [NOT] PRESERVE`, and returns whether the event is preserved.
fn on_completion(c: &mut Cursor) -> Parse<Option<bool>> {
    if !c.words(&["ON", "COMPLETION"]) {
        return Ok(None);
    }
    let preserve = !c.word("NOT");
    c.expect_word("PRESERVE")?;
    Ok(Some(preserve))
}

/// Parses the optional status and comment.
fn options(c: &mut Cursor, preserve: Option<bool>) -> Parse<EventOptions> {
    let status = match c.any_word(&["ENABLE", "DISABLE"]) {
        Some("ENABLE") => Some(EventStatus::Enabled),
        Some(_) if c.words(&["ON", "REPLICA"]) || c.words(&["ON", "SLAVE"]) => {
            Some(EventStatus::ReplicaSideDisabled)
        }
        Some(_) => Some(EventStatus::Disabled),
        None => None,
    };
    Ok(EventOptions {
        preserve,
        status,
        comment: c.word("COMMENT").then(|| c.string()).transpose()?,
    })
}
