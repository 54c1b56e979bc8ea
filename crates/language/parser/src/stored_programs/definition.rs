//! Parses the clauses of CREATE and ALTER for routines and triggers.

use ilmenite_error::Error;

use super::body::{ProgramParser, stored_text};
use super::program_kind;
use crate::account::account_name;
use crate::ast::*;
use crate::column::data_type;
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::token::Symbol;

impl ProgramParser<'_, '_> {
    pub(super) fn definition(&mut self) -> Parse<ProgramDdl> {
        let c = &mut *self.c;
        let creates = c.any_word(&["CREATE", "ALTER"]) == Some("CREATE");
        // A replica always replaces an existing program. The body is stored, so it must be in our own dialect.
        c.source_words(&["OR", "REPLACE"]);
        c.mode.source = None;
        let mut definer = None;
        if c.word("DEFINER") {
            c.expect(Symbol::Eq)?;
            definer = Some(account_name(c)?);
        }
        let offset = c.offset();
        match program_kind(c) {
            Some(ProgramKind::Event) if creates => self.create_event(definer),
            Some(ProgramKind::Event) => self.alter_event(definer),
            Some(ProgramKind::Trigger) if creates => self.create_trigger(definer),
            Some(kind) if creates => self.create_routine(kind, definer),
            Some(kind) if kind != ProgramKind::Trigger && definer.is_none() => Ok(ProgramDdl::AlterRoutine {
                kind,
                name: c.table_name()?,
                characteristics: characteristics(c, false)?,
            }),
            _ => Err(ParseFailure::At(offset)),
        }
    }

    fn create_routine(&mut self, kind: ProgramKind, definer: Option<AccountName>) -> Parse<ProgramDdl> {
        let c = &mut *self.c;
        let if_not_exists = c.if_not_exists();
        let name = c.table_name()?;
        if kind == ProgramKind::Function && c.peek_word("RETURNS") && c.peek_word_at(2, "SONAME") {
            return Err(Error::not_supported_yet("CREATE FUNCTION ... SONAME").into());
        }
        c.expect(Symbol::LParen)?;
        let start = c.taken_to();
        let parameters = match c.peek_symbol(Symbol::RParen) {
            true => Vec::new(),
            false => c.list(|c| parameter(c, kind))?,
        };
        let parameters_text = stored_text(c, start..c.offset())?;
        c.expect(Symbol::RParen)?;
        let mut returns = None;
        if kind == ProgramKind::Function {
            c.expect_word("RETURNS")?;
            returns = Some(variable_type(c)?);
        }
        Ok(ProgramDdl::CreateRoutine(CreateRoutine {
            definer,
            if_not_exists,
            name,
            parameters,
            parameters_text,
            returns,
            characteristics: characteristics(c, true)?,
            body: self.body(kind)?,
        }))
    }

    fn create_trigger(&mut self, definer: Option<AccountName>) -> Parse<ProgramDdl> {
        let c = &mut *self.c;
        let if_not_exists = c.if_not_exists();
        let name = c.table_name()?;
        let timing = match c.any_word(&["BEFORE", "AFTER"]) {
            Some("BEFORE") => TriggerTiming::Before,
            Some(_) => TriggerTiming::After,
            None => return c.stop(),
        };
        let event = match c.any_word(&["INSERT", "UPDATE", "DELETE"]) {
            Some("INSERT") => TriggerEvent::Insert,
            Some("UPDATE") => TriggerEvent::Update,
            Some(_) => TriggerEvent::Delete,
            None => return c.stop(),
        };
        c.expect_word("ON")?;
        let table = c.table_name()?;
        c.expect_words(&["FOR", "EACH", "ROW"])?;
        let order = match c.any_word(&["FOLLOWS", "PRECEDES"]) {
            Some("FOLLOWS") => Some(TriggerOrder::Follows(c.name_or_string()?)),
            Some(_) => Some(TriggerOrder::Precedes(c.name_or_string()?)),
            None => None,
        };
        Ok(ProgramDdl::CreateTrigger(CreateTrigger {
            definer,
            if_not_exists,
            name,
            timing,
            event,
            table,
            order,
            body: self.body(ProgramKind::Trigger)?,
        }))
    }
}

fn parameter(c: &mut Cursor, kind: ProgramKind) -> Parse<RoutineParameter> {
    let modes: &[&str] = match kind {
        ProgramKind::Procedure => &["IN", "OUT", "INOUT"],
        _ => &[],
    };
    let mode = match c.any_word(modes) {
        Some("OUT") => ParameterMode::Out,
        Some("INOUT") => ParameterMode::InOut,
        _ => ParameterMode::In,
    };
    Ok(RoutineParameter {
        mode,
        name: c.identifier()?,
        data_type: variable_type(c)?,
    })
}

/// Parses the type of a parameter, a local variable or a function's result.
pub(super) fn variable_type(c: &mut Cursor) -> Parse<DataType> {
    let national = ["NATIONAL", "NCHAR", "NVARCHAR"];
    let is_national = national.iter().any(|word| c.peek_word(word));
    let mut found = data_type(c)?;
    if is_national {
        found.charset.get_or_insert_with(|| "utf8mb3".into());
    }
    if c.word("COLLATE") {
        found.collate = Some(c.name_or_string()?);
        // MySQL refuses this too, so a dump of such a program could not be loaded there.
        if found.charset.is_none() {
            let what = "COLLATE with no CHARACTER SET in SP parameters, RETURNS, DECLARE";
            return Err(Error::not_supported_yet(what).into());
        }
    }
    Ok(found)
}

/// Parses a routine's characteristics. They may be repeated, and the last one of a kind applies.
fn characteristics(c: &mut Cursor, creates: bool) -> Parse<RoutineCharacteristics> {
    const DATA_ACCESS: [(&[&str], DataAccess); 4] = [
        (&["CONTAINS", "SQL"], DataAccess::ContainsSql),
        (&["NO", "SQL"], DataAccess::NoSql),
        (&["READS", "SQL", "DATA"], DataAccess::ReadsSqlData),
        (&["MODIFIES", "SQL", "DATA"], DataAccess::ModifiesSqlData),
    ];
    let mut found = RoutineCharacteristics::default();
    loop {
        if c.word("COMMENT") {
            found.comment = Some(c.string()?);
        } else if c.word("LANGUAGE") {
            if !c.word("SQL") {
                return Err(Error::not_supported_yet(format!("LANGUAGE {}", c.identifier()?)).into());
            }
        } else if creates && c.word("DETERMINISTIC") {
            found.deterministic = Some(true);
        } else if creates && c.words(&["NOT", "DETERMINISTIC"]) {
            found.deterministic = Some(false);
        } else if c.words(&["SQL", "SECURITY"]) {
            let Some(security) = c.any_word(&["DEFINER", "INVOKER"]) else {
                return c.stop();
            };
            found.invoker = Some(security == "INVOKER");
        } else if let Some((_, access)) = DATA_ACCESS.iter().find(|(words, _)| c.words(words)) {
            found.data_access = Some(*access);
        } else {
            return Ok(found);
        }
    }
}
