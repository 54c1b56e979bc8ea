//! Translates CREATE SEQUENCE and ALTER SEQUENCE.

use ilmenite_alter::{DdlStatement, SequenceOptions};
use ilmenite_error::Result;
use ilmenite_parser::SequenceDef;

use super::TranslateContext;

pub(crate) fn define(def: &SequenceDef, ctx: &TranslateContext<'_>) -> Result<DdlStatement> {
    let sequence = ctx.target(&def.name)?;
    let said = &def.options;
    let options = SequenceOptions {
        start: said.start,
        increment: said.increment,
        min: said.min,
        max: said.max,
        cache: said.cache,
        cycle: said.cycle,
        comment: said.comment.clone(),
        restart: said.restart,
        restart_with: said.restart_with,
    };
    Ok(match def.alter {
        true => DdlStatement::AlterSequence {
            sequence,
            options,
            if_exists: def.if_there,
        },
        false => DdlStatement::CreateSequence {
            sequence,
            options,
            if_not_exists: def.if_there,
        },
    })
}
