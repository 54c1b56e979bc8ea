//! SQL plan bindings, as in TiDB. A binding attaches hints to a statement without changing the application's
//! SQL text.
//!
//! The statements are `CREATE GLOBAL BINDING FOR statement USING statement`,
//! `DROP GLOBAL BINDING FOR statement` and `SHOW GLOBAL BINDINGS`.

use std::ops::ControlFlow;

use ilmenite_error::Error;

use crate::ast::{BindingStatement, BoundStatement, Statement};
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::lexer::lossy;
use crate::sql::{self, AstVisitorMut, IndexHint, NamedTable, Select, WalkMut};

/// Parses a binding statement. Returns `None` if the statement is of another kind.
pub(crate) fn binding(c: &mut Cursor) -> Parse<Option<Statement>> {
    let is_at = |c: &Cursor, at| c.peek_word_at(at, "BINDING") || c.peek_word_at(at, "BINDINGS");
    let statement = if c.words(&["SHOW", "GLOBAL", "BINDINGS"]) {
        BindingStatement::Show
    } else if c.words(&["DROP", "GLOBAL", "BINDING", "FOR"]) {
        BindingStatement::Drop(piece(c)?)
    } else if c.words(&["CREATE", "GLOBAL", "BINDING", "FOR"]) {
        let original = piece(c)?;
        c.expect_word("USING")?;
        BindingStatement::Create {
            original,
            hinted: piece(c)?,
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

/// Parses one statement of `… BINDING FOR statement [USING statement]`. Its end is located first, because
/// USING also continues a join or a DELETE.
fn piece(c: &mut Cursor) -> Parse<BoundStatement> {
    if !crate::grammar::starts_statement(c) {
        return Err(Error::wrong_arguments("BINDING").into());
    }
    let start = c.offset();
    let verbs = ["SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE"];
    let mut pairs = c.remaining().windows(2);
    let end = pairs.position(|pair| pair[0].token.is_word("USING") && pair[1].token.is_any_word(&verbs));
    let parsed = Box::new(c.within(end.unwrap_or(c.remaining().len()), |c| {
        crate::parsed::standalone(c, |c| crate::grammar::statement(c).map(Statement::Query))
    })?);
    let text = lossy(&c.lexed.excerpt(c.text, c.span_from(start))).into_owned();
    Ok(BoundStatement { text, parsed })
}

/// All hints of a statement in traversal order: the optimizer hints of each SELECT, UPDATE or DELETE, and the
/// index hints of each table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Hints {
    of_selects: Vec<Vec<String>>,
    of_tables: Vec<Vec<IndexHint>>,
}

impl Hints {
    /// Replaces the statement's hints with these, and returns its previous hints.
    pub fn exchange(&self, statement: &mut sql::Statement) -> Hints {
        let mut exchange = HintExchanger {
            given: self,
            taken: Hints::default(),
        };
        match statement {
            sql::Statement::Update(update) => exchange.exchange_comments(&mut update.hints),
            sql::Statement::Delete(delete) => exchange.exchange_comments(&mut delete.hints),
            sql::Statement::Query(_) | sql::Statement::Insert(_) => {}
        }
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

impl HintExchanger<'_> {
    fn exchange_comments(&mut self, own: &mut Vec<String>) {
        exchange(own, &self.given.of_selects, &mut self.taken.of_selects);
    }
}

impl AstVisitorMut for HintExchanger<'_> {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        self.exchange_comments(&mut select.hints);
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, table: &mut NamedTable) -> ControlFlow<()> {
        exchange(
            &mut table.index_hints,
            &self.given.of_tables,
            &mut self.taken.of_tables,
        );
        ControlFlow::Continue(())
    }
}
