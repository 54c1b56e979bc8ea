//! Parses SET in a program's body. Each assignment becomes a statement of its own, as in MySQL, because local
//! variables, columns of NEW, user variables and system variables can be mixed.

use std::sync::Arc;

use super::body::ProgramParser;
use crate::ast::{BodyAssignment, SetScope, Statement};
use crate::cursor::{Cursor, Parse};
use crate::digest::Digest;
use crate::parsed::with_metadata;
use crate::set;
use crate::token::Symbol;

impl ProgramParser<'_, '_> {
    /// Returns whether a SET with a list of assignments follows. The other forms of SET are ordinary
    /// statements.
    pub(super) fn is_at_assignments(&self) -> bool {
        let c = &self.c;
        // ROLE and TRANSACTION are not reserved, so they can also name variables.
        let is_keyword = |at, word| c.peek_word_at(at, word) && !c.peek_assignment_at(at + 1);
        c.peek_word("SET")
            && !c.peek_word_at(1, "PASSWORD")
            && !c.peek_word_at(1, "DEFAULT")
            && !is_keyword(1, "ROLE")
            && !is_keyword(1, "TRANSACTION")
            && !is_keyword(2, "TRANSACTION")
    }

    pub(super) fn assignments(&mut self) -> Parse<Vec<BodyAssignment>> {
        let keyword = &self.c.remaining()[..1];
        self.c.expect_word("SET")?;
        let mut assignments = Vec::new();
        // The last GLOBAL or SESSION keyword also applies to the system variables after it.
        let mut last_scope = SetScope::Unsaid;
        loop {
            let (first, target) = (self.c.index(), target(self.c));
            let (mut parsed, _) = with_metadata(self.c, |c| {
                // A variable may be named like a keyword, such as NAMES.
                let item = match target {
                    Some(_) => set::variable(c, last_scope)?,
                    None => set::item(c, &mut last_scope)?,
                };
                Ok(Statement::Set(vec![item]))
            })?;
            parsed.text = format!("SET {}", parsed.text).into();
            parsed.digest = Digest::of(
                self.c.text,
                &[keyword, &self.c.lexed.tokens[first..self.c.index()]],
            );
            let statement = Arc::new(parsed);
            assignments.push(BodyAssignment { target, statement });
            if !self.c.comma() {
                return self.c.expect_end().map(|()| assignments);
            }
        }
    }
}

fn name_at(c: &Cursor, at: usize) -> Option<String> {
    c.peek_at(at).name().map(str::to_owned)
}

/// Returns the qualifier and the name if `[qualifier.]name =` follows.
fn target(c: &Cursor) -> Option<(Option<String>, String)> {
    let first = name_at(c, 0)?;
    if c.peek_assignment_at(1) {
        return Some((None, first));
    }
    let is_qualified = c.peek_at(1).is(Symbol::Dot) && c.peek_assignment_at(3);
    Some((Some(first), name_at(c, 2).filter(|_| is_qualified)?))
}
