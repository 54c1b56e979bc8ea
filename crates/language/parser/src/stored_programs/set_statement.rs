//! Parses SET in a program's body. Each assignment becomes a statement of its own, as in MySQL, because local
//! variables, columns of NEW, user variables and system variables can be mixed.

use std::sync::Arc;

use sqlparser::tokenizer::Token;

use super::body::ProgramParser;
use crate::ast::{BodyAssignment, SetItem, SetScope, Statement};
use crate::cursor::{Cursor, Parse};

impl ProgramParser<'_, '_> {
    /// Returns whether a SET with a list of assignments follows. The other forms of SET are ordinary
    /// statements.
    pub(super) fn is_at_assignments(&self) -> bool {
        let c = &self.c;
        // ROLE and TRANSACTION are not reserved, so they can also name variables.
        let is_keyword = |at, word| c.peek_word_at(at, word) && !is_sign(c, at + 1);
        c.peek_word("SET")
            && !c.peek_word_at(1, "PASSWORD")
            && !c.peek_word_at(1, "DEFAULT")
            && !is_keyword(1, "ROLE")
            && !is_keyword(1, "TRANSACTION")
            && !is_keyword(2, "TRANSACTION")
    }

    pub(super) fn assignments(&mut self) -> Parse<Vec<BodyAssignment>> {
        self.c.expect_word("SET")?;
        let mut assignments = Vec::new();
        // The last GLOBAL or SESSION keyword also applies to the system variables after it.
        let mut last_scope = SetScope::Unsaid;
        loop {
            let target = target(&self.c);
            let has_keyword = target.is_none() && name_at(&self.c, 0).is_some();
            let mut segment = self.after_keyword("SET", self.expression_tokens(&[]))?;
            if let (Some(_), Token::Word(name)) = (&target, &mut segment.tokens[1].token) {
                // Without quotes, a variable could be taken for a keyword such as ROLE or NAMES.
                name.quote_style = Some('`');
            }
            let mut parsed = self.ordinary(segment)?;
            parsed.text = format!("SET {}", parsed.text).into();
            if let Statement::Set(items) = &mut parsed.statement
                && let [SetItem::Variable { scope, .. }] = &mut items[..]
            {
                if has_keyword {
                    last_scope = *scope;
                } else if target.is_some() {
                    *scope = last_scope;
                }
            }
            let statement = Arc::new(parsed);
            assignments.push(BodyAssignment { target, statement });
            if !self.c.comma() {
                return Ok(assignments);
            }
        }
    }
}

fn is_sign(c: &Cursor, at: usize) -> bool {
    matches!(
        c.parser.peek_nth_token_ref(at).token,
        Token::Eq | Token::Assignment
    )
}

fn name_at(c: &Cursor, at: usize) -> Option<String> {
    match &c.parser.peek_nth_token_ref(at).token {
        Token::Word(word) if word.quote_style.is_some() || !word.value.starts_with('@') => {
            Some(word.value.clone())
        }
        _ => None,
    }
}

/// Returns the qualifier and the name if `[qualifier.]name =` follows.
fn target(c: &Cursor) -> Option<(Option<String>, String)> {
    let first = name_at(c, 0)?;
    if is_sign(c, 1) {
        return Some((None, first));
    }
    let is_qualified = c.parser.peek_nth_token_ref(1).token == Token::Period && is_sign(c, 3);
    Some((Some(first), name_at(c, 2).filter(|_| is_qualified)?))
}
