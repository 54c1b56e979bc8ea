//! Parses the statements of a program's body: blocks, control flow and cursor operations.

use std::sync::Arc;

use ilmenite_error::Error;

use super::body::ProgramParser;
use crate::ast::*;
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::parsed::{unreadable, with_metadata};
use crate::syntax_error::failure_error;
use crate::token::Symbol;
use crate::{respelling, sql};

/// The maximum nesting depth of compound statements. It bounds the stack for traversing and dropping a body.
const MAX_DEPTH: usize = 256;
/// The free stack with which a statement is parsed. An embedded statement may need as much as it would
/// outside a program.
const FREE_STACK_BYTES: usize = 1 << 20;

impl ProgramParser<'_, '_> {
    /// Parses one statement, without the semicolon after it.
    pub(super) fn statement(&mut self) -> Parse<BodyStatement> {
        if self.depth >= MAX_DEPTH {
            return Err(ParseFailure::TooDeep);
        }
        self.depth += 1;
        let statement = stacker::maybe_grow(FREE_STACK_BYTES, 4 * FREE_STACK_BYTES, || self.any_statement());
        self.depth -= 1;
        statement
    }

    fn is_at_label(&self) -> bool {
        self.c.peek_at(1).is(Symbol::Colon)
    }

    fn any_statement(&mut self) -> Parse<BodyStatement> {
        let mut label = None;
        if self.is_at_label() {
            label = Some(self.c.identifier()?);
            self.c.expect(Symbol::Colon)?;
        }
        match self.c.any_word(&["BEGIN", "LOOP", "WHILE", "REPEAT"]) {
            Some("BEGIN") => return self.block(label),
            Some(keyword) => return self.repetition(keyword, label),
            None if label.is_some() => return self.c.stop(),
            None => {}
        }
        let keywords = [
            "IF", "CASE", "LEAVE", "ITERATE", "RETURN", "OPEN", "CLOSE", "FETCH",
        ];
        Ok(match self.c.any_word(&keywords) {
            Some("IF") => self.if_statement()?,
            Some("CASE") => self.case_statement()?,
            Some("LEAVE") => BodyStatement::Leave(self.c.identifier()?),
            Some("ITERATE") => BodyStatement::Iterate(self.c.identifier()?),
            Some("RETURN") => BodyStatement::Return(self.shared_expr()?),
            Some("OPEN") => BodyStatement::Open(self.c.identifier()?),
            Some("CLOSE") => BodyStatement::Close(self.c.identifier()?),
            Some(_) => fetch(self.c)?,
            None => self.simple_statement()?,
        })
    }

    /// Parses a statement that contains no other.
    fn simple_statement(&mut self) -> Parse<BodyStatement> {
        let start = self.c.offset();
        let parsed = match self.is_at_assignments() {
            true => self.assignments().map(BodyStatement::Set),
            false => self.sql_statement(),
        };
        match parsed {
            // Earlier releases stored some invalid statements, which failed only when they ran.
            Err(failure) if self.c.is_old() => {
                let error = failure_error(failure, self.c.text);
                self.c.skip_rest();
                respelling::replace_invalid(self.c, start, &error);
                Ok(BodyStatement::Sql(Arc::new(unreadable(error))))
            }
            parsed => parsed,
        }
    }

    /// Parses a statement that is also valid outside a program, except that a query may assign to local
    /// variables.
    pub(super) fn sql_statement(&mut self) -> Parse<BodyStatement> {
        if super::starts_definition(self.c) {
            return Ok(BodyStatement::Sql(Arc::new(super::parse_definition(
                self.c, true,
            )?)));
        }
        let (parsed, targets) = with_metadata(self.c, crate::statement::parse)?;
        let query = Arc::new(parsed);
        Ok(match targets.is_empty() {
            true => BodyStatement::Sql(query),
            false => BodyStatement::SelectInto { query, targets },
        })
    }

    /// Parses statements, each with its semicolon, up to one of the words in `ends`.
    fn statements_until(&mut self, ends: &[&str]) -> Parse<Vec<BodyStatement>> {
        let mut statements = Vec::new();
        while !ends.iter().any(|end| self.c.peek_word(end)) || self.is_at_label() {
            statements.push(self.statement()?);
            self.semicolon()?;
        }
        Ok(statements)
    }

    /// Works like `statements_until`, but requires at least one statement.
    fn some_statements_until(&mut self, ends: &[&str]) -> Parse<Vec<BodyStatement>> {
        let statements = self.statements_until(ends)?;
        match statements.is_empty() {
            true => self.c.stop(),
            false => Ok(statements),
        }
    }

    fn block(&mut self, label: Option<String>) -> Parse<BodyStatement> {
        let mut declarations = Vec::new();
        while self.c.word("DECLARE") {
            declarations.push(self.declaration()?);
            self.semicolon()?;
        }
        let statements = self.statements_until(&["END"])?;
        self.c.expect_word("END")?;
        end_label(self.c, label.as_deref())?;
        Ok(BodyStatement::Block {
            label,
            declarations,
            statements,
        })
    }

    /// Parses a loop after its first `keyword`: LOOP, WHILE or REPEAT.
    fn repetition(&mut self, keyword: &str, label: Option<String>) -> Parse<BodyStatement> {
        let mut test = LoopTest::None;
        if keyword == "WHILE" {
            test = LoopTest::While(self.shared_expr()?);
            self.c.expect_word("DO")?;
        }
        let statements = self.some_statements_until(&["END", "UNTIL"])?;
        if keyword == "REPEAT" {
            self.c.expect_word("UNTIL")?;
            test = LoopTest::Until(self.shared_expr()?);
        }
        self.c.expect_words(&["END", keyword])?;
        end_label(self.c, label.as_deref())?;
        Ok(BodyStatement::Loop {
            label,
            test,
            statements,
        })
    }

    fn if_statement(&mut self) -> Parse<BodyStatement> {
        let branches = self.branches("ELSEIF", |test| test)?;
        Ok(BodyStatement::If {
            branches,
            otherwise: self.otherwise("IF")?,
        })
    }

    fn case_statement(&mut self) -> Parse<BodyStatement> {
        let operand = match self.c.peek_word("WHEN") {
            true => None,
            false => Some(self.shared_expr()?),
        };
        self.c.expect_word("WHEN")?;
        let branches = match operand {
            Some(_) => self.branches("WHEN", equals_case_operand)?,
            None => self.branches("WHEN", |test| test)?,
        };
        Ok(BodyStatement::Case {
            operand,
            branches,
            otherwise: self.otherwise("CASE")?,
        })
    }

    /// Parses `expression THEN statements`, repeated after each `separator`.
    fn branches(&mut self, separator: &str, test_of: fn(sql::Expr) -> sql::Expr) -> Parse<Vec<Branch>> {
        let mut branches = Vec::new();
        loop {
            let test = Arc::new(test_of(self.c.expr()?));
            self.c.expect_word("THEN")?;
            let statements = self.some_statements_until(&[separator, "ELSE", "END"])?;
            branches.push(Branch { test, statements });
            if !self.c.word(separator) {
                return Ok(branches);
            }
        }
    }

    /// Parses `[ELSE statements] END keyword`.
    fn otherwise(&mut self, keyword: &str) -> Parse<Vec<BodyStatement>> {
        let statements = match self.c.word("ELSE") {
            true => self.some_statements_until(&["END"])?,
            false => Vec::new(),
        };
        self.c.expect_words(&["END", keyword])?;
        Ok(statements)
    }
}

pub(super) fn is_query(parsed: &ParsedStatement) -> bool {
    matches!(&parsed.statement, Statement::Query(query) if matches!(**query, sql::Statement::Query(_)))
}

fn equals_case_operand(value: sql::Expr) -> sql::Expr {
    sql::Expr::compare(
        sql::Expr::column(CASE_OPERAND),
        sql::CompareOp::Eq,
        value.parenthesized(),
    )
}

/// Parses the optional repetition of a label after END.
fn end_label(c: &mut Cursor, label: Option<&str>) -> Parse<()> {
    let Some(label) = label.filter(|_| !c.at_end()) else {
        return Ok(());
    };
    let repeated = c.identifier()?;
    match repeated.to_lowercase() == label.to_lowercase() {
        true => Ok(()),
        false => Err(Error::end_label_differs(repeated).into()),
    }
}

/// Parses `[[NEXT] FROM] cursor INTO variables` after FETCH.
fn fetch(c: &mut Cursor) -> Parse<BodyStatement> {
    if !c.words(&["NEXT", "FROM"]) {
        c.word("FROM");
    }
    let cursor = c.identifier()?;
    c.expect_word("INTO")?;
    let variables = c.list(Cursor::identifier)?;
    Ok(BodyStatement::Fetch { cursor, variables })
}
