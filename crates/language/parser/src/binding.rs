//! SQL plan bindings, as in TiDB. A binding attaches hints to a statement without changing the application's
//! SQL text.
//!
//! The statements are `CREATE GLOBAL BINDING FOR statement USING statement`,
//! `DROP GLOBAL BINDING FOR statement` and `SHOW GLOBAL BINDINGS`.

use std::ops::ControlFlow;

use ilmenite_error::Error;
use sqlparser::ast::{self as sql, OptimizerHint, Query, SetExpr, TableFactor, TableIndexHints};

use crate::ast::{BindingStatement, Statement};
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::lexer::lossy;
use crate::update_delete::is_delete_ignore;
use crate::walk::{AstVisitorMut, WalkMut};

/// Parses a binding statement. Returns `None` if the statement is of another kind.
pub(crate) fn binding(c: &mut Cursor, text: &[u8]) -> Parse<Option<Statement>> {
    let is_at = |c: &Cursor, at| c.peek_word_at(at, "BINDING") || c.peek_word_at(at, "BINDINGS");
    let statement = if c.words(&["SHOW", "GLOBAL", "BINDINGS"]) {
        BindingStatement::Show
    } else if c.words(&["DROP", "GLOBAL", "BINDING", "FOR"]) {
        BindingStatement::Drop(piece(c, text))
    } else if c.words(&["CREATE", "GLOBAL", "BINDING", "FOR"]) {
        let original = piece(c, text);
        c.expect_word("USING")?;
        BindingStatement::Create {
            original,
            hinted: piece(c, text),
        }
    } else if is_at(c, 1) || (is_at(c, 2) && c.peek_word_at(1, "SESSION")) {
        return Err(ParseFailure::Error(Error::not_supported_yet(
            "bindings that are not GLOBAL",
        )));
    } else {
        return Ok(None);
    };
    Ok(Some(Statement::Binding(statement)))
}

/// Consumes and returns the text of one statement in `… BINDING FOR statement [USING statement]`. The text
/// ends at the end of the input, or at a USING that introduces the second statement.
fn piece(c: &mut Cursor, text: &[u8]) -> String {
    let start = c.offset();
    let verbs = ["SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE"];
    let is_next = |c: &Cursor| c.peek_word("USING") && verbs.iter().any(|verb| c.peek_word_at(1, verb));
    while !c.at_end() && !is_next(c) {
        c.parser.advance_token();
    }
    lossy(&text[start..c.offset()]).trim().to_owned()
}

/// All hints of a statement in traversal order: the optimizer hints of each SELECT, UPDATE or DELETE, and the
/// index hints of each table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Hints {
    of_selects: Vec<Vec<OptimizerHint>>,
    of_tables: Vec<Vec<TableIndexHints>>,
}

impl Hints {
    /// Replaces the statement's hints with these, and returns its previous hints.
    pub fn exchange(&self, statement: &mut sql::Statement) -> Hints {
        let mut exchange = HintExchanger {
            given: self,
            taken: Hints::default(),
        };
        let _ = statement.walk_mut(&mut exchange);
        exchange.taken
    }
}

struct HintExchanger<'h> {
    given: &'h Hints,
    taken: Hints,
}

fn exchange<T: Clone>(own: &mut Vec<T>, given: &[Vec<T>], taken: &mut Vec<Vec<T>>) {
    let given = given.get(taken.len()).cloned().unwrap_or_default();
    taken.push(std::mem::replace(own, given));
}

impl AstVisitorMut for HintExchanger<'_> {
    fn pre_visit_statement(&mut self, statement: &mut sql::Statement) -> ControlFlow<()> {
        let (given, taken) = (&self.given.of_selects, &mut self.taken.of_selects);
        match statement {
            sql::Statement::Update(update) => exchange(&mut update.optimizer_hints, given, taken),
            sql::Statement::Delete(delete) => {
                // The IGNORE of DELETE IGNORE is stored as the last entry in the statement's list of
                // optimizer hints. It is not a real hint, so it must stay when the hints are replaced.
                let ignores = is_delete_ignore(delete).then(|| delete.optimizer_hints.pop());
                exchange(&mut delete.optimizer_hints, given, taken);
                delete.optimizer_hints.extend(ignores.flatten());
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let mut open = vec![&mut *query.body];
        while let Some(body) = open.pop() {
            match body {
                SetExpr::Select(select) => exchange(
                    &mut select.optimizer_hints,
                    &self.given.of_selects,
                    &mut self.taken.of_selects,
                ),
                SetExpr::SetOperation { left, right, .. } => open.extend([&mut **left, &mut **right]),
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { index_hints, .. } = factor {
            exchange(index_hints, &self.given.of_tables, &mut self.taken.of_tables);
        }
        ControlFlow::Continue(())
    }
}
