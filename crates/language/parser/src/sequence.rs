//! Parses CREATE SEQUENCE and ALTER SEQUENCE, after those keywords.

use ilmenite_error::Error;

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::{Symbol, Token};

pub(crate) fn sequence(c: &mut Cursor, alter: bool) -> Parse<Ddl> {
    let if_there = match alter {
        true => c.if_exists(),
        false => c.if_not_exists(),
    };
    let name = c.table_name()?;
    if c.peek_word("AS") {
        return Err(ilmenite_error::Error::not_supported_yet("sequences of other types than BIGINT").into());
    }
    let mut options = SequenceOptions::default();
    while !c.at_end() {
        option(c, &name.name, &mut options, alter)?;
    }
    Ok(Ddl::Sequence(SequenceDef {
        name,
        alter,
        if_there,
        options,
    }))
}

fn option(c: &mut Cursor, sequence: &str, options: &mut SequenceOptions, alter: bool) -> Parse<()> {
    if c.word("START") {
        options.start = Some(number(c, sequence, "WITH")?);
    } else if c.word("INCREMENT") {
        options.increment = Some(number(c, sequence, "BY")?);
    } else if c.word("MINVALUE") {
        options.min = Some(number(c, sequence, "")?);
    } else if c.word("MAXVALUE") {
        options.max = Some(number(c, sequence, "")?);
    } else if c.word("NOMINVALUE") || c.words(&["NO", "MINVALUE"]) {
        options.min = Some(i64::MIN);
    } else if c.word("NOMAXVALUE") || c.words(&["NO", "MAXVALUE"]) {
        options.max = Some(i64::MAX);
    } else if c.word("CACHE") {
        options.cache = Some(number(c, sequence, "")?);
    } else if c.word("NOCACHE") || c.words(&["NO", "CACHE"]) {
        options.cache = Some(0);
    } else if c.word("CYCLE") {
        options.cycle = Some(true);
    } else if c.word("NOCYCLE") || c.words(&["NO", "CYCLE"]) {
        options.cycle = Some(false);
    } else if c.word("COMMENT") {
        c.symbol(Symbol::Eq);
        options.comment = Some(c.string()?);
    } else if c.word("ENGINE") {
        c.symbol(Symbol::Eq);
        c.name_or_string()?;
    } else if alter && c.word("RESTART") {
        options.restart = true;
        if c.peek_word("WITH") || !c.at_end() && !next_is_word(c) {
            options.restart_with = Some(number(c, sequence, "WITH")?);
        }
    } else {
        return c.stop();
    }
    Ok(())
}

fn next_is_word(c: &Cursor) -> bool {
    matches!(c.peek(), Token::Word(..))
}

/// Parses `[word | =] n`. Fails with error 4136 if the magnitude of `n` exceeds `i64::MAX`. This excludes
/// `i64::MIN`, which represents NO MINVALUE.
fn number(c: &mut Cursor, sequence: &str, word: &str) -> Parse<i64> {
    if !c.word(word) {
        c.symbol(Symbol::Eq);
    }
    let negative = c.symbol(Symbol::Minus);
    let out_of_range = |_| ParseFailure::Error(Error::sequence_options_conflict(sequence));
    let magnitude = i64::try_from(c.unsigned()?).map_err(out_of_range)?;
    Ok(if negative { -magnitude } else { magnitude })
}
