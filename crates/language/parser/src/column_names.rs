//! Names the result columns that have no alias. As in MySQL, such a column is named after its source text.

use std::ops::{ControlFlow, Range};

use sqlparser::ast as sql;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::canonical::without_parentheses;
use super::walk::{AstVisitorMut, WalkMut};

/// The maximum length in bytes of a column name derived from an expression.
const MAX_AUTOMATIC_NAME_BYTES: usize = 256;

/// The select list of one SELECT.
pub(crate) struct SelectList {
    /// The position of the SELECT keyword.
    select: u64,
    /// The byte range of each item.
    items: Vec<Range<usize>>,
}

/// A select list whose end has not been reached yet.
struct OpenSelectList {
    list: SelectList,
    item: Option<Range<usize>>,
}

impl OpenSelectList {
    fn end_item(&mut self) {
        self.list.items.extend(self.item.take());
    }
}

/// Finds the select lists of a statement, ordered by the position of their SELECT keywords.
pub(crate) fn select_lists(tokens: &[TokenWithSpan]) -> Vec<SelectList> {
    let mut lists = Vec::new();
    // The select list being scanned, if any, at each nesting level: one entry for the top level, plus one for
    // each open parenthesis.
    let mut open: Vec<Option<OpenSelectList>> = vec![None];
    for token in tokens {
        let start = (token.span.start.column as usize).saturating_sub(1);
        let end = (token.span.end.column as usize).saturating_sub(1);
        let word = match &token.token {
            Token::Word(word) if word.quote_style.is_none() => word.keyword,
            _ => Keyword::NoKeyword,
        };
        if token.token == Token::RParen && open.len() > 1 {
            lists.extend(open.pop().flatten().map(ended));
        }
        let Some(level) = open.last_mut() else { break };
        if word == Keyword::SELECT {
            let (select, items) = (token.span.start.column, Vec::new());
            let list = SelectList { select, items };
            lists.extend(level.replace(OpenSelectList { list, item: None }).map(ended));
        } else if ends_list(word) || token.token == Token::SemiColon {
            lists.extend(level.take().map(ended));
        } else if let Some(reading) = level {
            let is_first = reading.list.items.is_empty() && reading.item.is_none();
            let is_before_list = matches!(token.token, Token::Whitespace(_)) || modifies_select(word);
            if token.token == Token::Comma {
                reading.end_item();
            } else if !(is_first && is_before_list) {
                let from = reading.item.as_ref().map_or(start, |item| item.start);
                reading.item = Some(from..end);
            }
        }
        if token.token == Token::LParen {
            open.push(None);
        }
    }
    lists.extend(open.into_iter().flatten().map(ended));
    lists.sort_by_key(|list| list.select);
    lists
}

fn ended(mut open: OpenSelectList) -> SelectList {
    open.end_item();
    open.list
}

fn modifies_select(word: Keyword) -> bool {
    matches!(
        word,
        Keyword::ALL
            | Keyword::DISTINCT
            | Keyword::HIGH_PRIORITY
            | Keyword::STRAIGHT_JOIN
            | Keyword::SQL_SMALL_RESULT
            | Keyword::SQL_BIG_RESULT
            | Keyword::SQL_BUFFER_RESULT
            | Keyword::SQL_NO_CACHE
            | Keyword::SQL_CALC_FOUND_ROWS
    )
}

fn ends_list(word: Keyword) -> bool {
    matches!(
        word,
        Keyword::FROM
            | Keyword::WHERE
            | Keyword::UNION
            | Keyword::EXCEPT
            | Keyword::INTERSECT
            | Keyword::ORDER
            | Keyword::GROUP
            | Keyword::HAVING
            | Keyword::LIMIT
            | Keyword::INTO
            | Keyword::FOR
            | Keyword::WINDOW
    )
}

/// Gives an alias to every unnamed expression in the statement's select lists, including those of subqueries.
pub(crate) fn name_columns(statement: &mut sql::Statement, text: &[u8], lists: &[SelectList]) {
    if !lists.is_empty() {
        let _ = statement.walk_mut(&mut ColumnNamer { text, lists });
    }
}

struct ColumnNamer<'a> {
    text: &'a [u8],
    lists: &'a [SelectList],
}

impl AstVisitorMut for ColumnNamer<'_> {
    fn pre_visit_select(&mut self, select: &mut sql::Select) -> ControlFlow<()> {
        let place = select.select_token.0.span.start.column;
        if let Ok(at) = self.lists.binary_search_by_key(&place, |list| list.select)
            && self.lists[at].items.len() == select.projection.len()
        {
            for (item, written) in select.projection.iter_mut().zip(&self.lists[at].items) {
                name_item(item, &self.text[written.clone()]);
            }
        }
        ControlFlow::Continue(())
    }
}

fn name_item(item: &mut sql::SelectItem, written: &[u8]) {
    let sql::SelectItem::UnnamedExpr(expr) = item else {
        return;
    };
    // Parentheses around a column or a literal are not part of its name.
    let bare = without_parentheses(expr);
    let is_column = match bare {
        sql::Expr::CompoundIdentifier(_) => true,
        sql::Expr::Identifier(ident) => !ident.value.starts_with('@'),
        _ => false,
    };
    if is_column {
        if matches!(expr, sql::Expr::Nested(_)) {
            *expr = bare.clone();
        }
        return;
    }
    let as_written = || automatic_name(&String::from_utf8_lossy(written));
    let name = match bare {
        sql::Expr::Value(value) => match &value.value {
            sql::Value::SingleQuotedString(text) => automatic_name(text),
            sql::Value::Null => "NULL".to_owned(),
            sql::Value::Number(digits, _) => digits.clone(),
            _ => as_written(),
        },
        _ => as_written(),
    };
    let expr = std::mem::replace(expr, sql::Expr::Wildcard(AttachedToken::empty()));
    *item = sql::SelectItem::ExprWithAlias {
        expr,
        alias: sql::Ident::with_quote('`', name),
    };
}

/// Derives a column name from source text by removing leading white space and control characters and
/// truncating it.
fn automatic_name(text: &str) -> String {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control());
    text[..text.floor_char_boundary(MAX_AUTOMATIC_NAME_BYTES)].to_owned()
}
