//! Reads the syntax that only releases up to 0.3.0 accepted, for the migration in `stored_text`.
//!
//! These functions consume nothing unless `Cursor::is_old` holds, so no client's statement can use them. Each yields
//! the tree of an equivalent statement in the current syntax.

use std::collections::HashMap;

use super::name::{any_name, column_list};
use super::query::{QueryOwner, into, limit_value, order_by};
use crate::ast::TableName;
use crate::column::data_type;
use crate::cursor::{Cursor, Parse};
use crate::sql::display::quoted;
use crate::sql::{Expr, Limit, Select, SelectItem, TableRef, TemporalKind};
use crate::token::{Lexeme, Symbol, Token};

/// The reserved words that were identifiers in every position.
const TOLERATED: &str = "\
    ACCESSIBLE DAY_HOUR DAY_MICROSECOND DAY_MINUTE DAY_SECOND DUAL ENCLOSED EXIT HOUR_MICROSECOND \
    HOUR_MINUTE HOUR_SECOND INFILE INT1 INT3 IO_AFTER_GTIDS IO_BEFORE_GTIDS ITERATE LEAVE LINEAR LOOP \
    MIDDLEINT MINUTE_MICROSECOND MINUTE_SECOND OPTIONALLY OUTFILE READ_WRITE REPEAT RESIGNAL \
    SECOND_MICROSECOND SIGNAL SSL STARTING UNDO UTC_DATE UTC_TIME UTC_TIMESTAMP VARCHARACTER YEAR_MONTH ZEROFILL";

/// Consumes a reserved word that was an identifier in every position, and records its quotes.
pub(crate) fn identifier(c: &mut Cursor) -> Option<String> {
    if !c.is_old() || !TOLERATED.split(' ').any(|word| word == c.peek().reserved()) {
        return None;
    }
    let start = c.offset();
    let name = any_name(c).ok()?;
    c.replace_from(start, quoted(&name).to_string());
    Some(name)
}

/// Returns whether the next operand is a keyword such as NOT that can only be the name of a column, because
/// the token after it follows an operand.
pub(super) fn is_at_keyword_column(c: &Cursor) -> bool {
    let is_prefix = match c.peek().reserved() {
        "NOT" | "EXISTS" => !is_before_keyword_column(c),
        word => matches!(word, "CASE" | "BINARY" | "SELECT" | "WHEN"),
    };
    is_prefix
        && match c.peek_at(1) {
            Token::End => true,
            Token::Symbol(symbol) => {
                use Symbol::*;
                !matches!(
                    symbol,
                    LParen | LBrace | Dot | Question | Bang | Tilde | Plus | Minus | Star
                )
            }
            next => next.is_any_word(&[
                "AND", "AS", "ASC", "BETWEEN", "COLLATE", "DESC", "DIV", "ELSE", "FOR", "FROM", "HAVING",
                "IN", "INTO", "IS", "LIKE", "OR", "REGEXP", "THEN", "UNION", "WHERE", "XOR",
            ]),
        }
}

/// Returns whether the word after the next token may itself be a column, as in `NOT desc` or `NOT like = 1`.
fn is_before_keyword_column(c: &Cursor) -> bool {
    match (c.peek_at(1).reserved(), c.peek_at(2)) {
        ("", _) => false,
        ("ASC" | "DESC" | "REGEXP", _) => true,
        (_, Token::Symbol(Symbol::LParen | Symbol::Question)) => false,
        (_, Token::Symbol(_) | Token::End) => true,
        (_, after) => after.is_any_word(&["AND", "OR", "FROM", "IS", "THEN"]),
    }
}

/// Consumes the type before the string of a temporal literal, if it is DATETIME or has a precision or
/// `WITH[OUT] TIME ZONE`.
pub(super) fn temporal_keyword(c: &mut Cursor) -> Option<TemporalKind> {
    let extra_tokens = match (c.peek_at(1), c.peek_at(2)) {
        _ if !c.is_old() => return None,
        (Token::Symbol(Symbol::LParen), Token::Number(digits))
            if digits.len() == 1
                && c.peek_at(3).is(Symbol::RParen)
                && matches!(c.peek_at(4), Token::String(text) if text.contains(':')) =>
        {
            3
        }
        (with, time)
            if time.is_word("TIME")
                && with.is_any_word(&["WITH", "WITHOUT"])
                && c.peek_word_at(3, "ZONE") =>
        {
            3
        }
        _ => 0,
    };
    if !matches!(c.peek_at(1 + extra_tokens), Token::String(_)) {
        return None;
    }
    let kind = match c.any_word(&["DATE", "TIME", "TIMESTAMP", "DATETIME"])? {
        "DATE" => TemporalKind::Date,
        "TIME" => TemporalKind::Time,
        _ => TemporalKind::Timestamp,
    };
    c.skip(extra_tokens);
    Some(kind)
}

/// Consumes `(*)`.
pub(super) fn enclosed_star(c: &mut Cursor) -> bool {
    let symbols = [Symbol::LParen, Symbol::Star, Symbol::RParen];
    let is_found = c.is_old() && (0..3).all(|ahead| c.peek_at(ahead).is(symbols[ahead]));
    if is_found {
        c.skip(3);
    }
    is_found
}

/// Parses an INTO clause in a position where MySQL has none.
pub(super) fn early_into(c: &mut Cursor, owner: QueryOwner) -> Parse<()> {
    if c.is_old() { into(c, owner) } else { Ok(()) }
}

/// Parses LIMIT and OFFSET in either order, with `LIMIT ALL` and `OFFSET n ROWS`.
pub(super) fn limit(c: &mut Cursor) -> Parse<Option<Box<Limit>>> {
    let offset_value = |c: &mut Cursor| {
        let value = limit_value(c)?;
        c.any_word(&["ROW", "ROWS"]);
        Ok(value)
    };
    let mut offset = c.after("OFFSET", offset_value)?;
    unlimited(c);
    let mut count = c.after("LIMIT", limit_value)?;
    if offset.is_none() {
        offset = match count.is_some() && c.comma() {
            true => count.replace(limit_value(c)?),
            false => c.after("OFFSET", offset_value)?,
        };
    }
    let count = count.or_else(|| offset.as_ref().map(|_| Expr::number(u64::MAX)));
    Ok(count.map(|count| Box::new(Limit { count, offset })))
}

/// Skips `LIMIT ALL`.
pub(super) fn unlimited(c: &mut Cursor) {
    c.old_words(&["LIMIT", "ALL"]);
}

/// Removes a quoted DUAL, and the windows that the statement never names, whose columns did not have to exist.
pub(super) fn unused_parts(c: &Cursor, select: &mut Select) {
    if !c.is_old() {
        return;
    }
    if let [TableRef::Named(only)] = &select.from[..]
        && only.name.name.eq_ignore_ascii_case("dual")
        && only.name.database.is_none()
        && only.alias.is_none()
    {
        select.from.clear();
    }
    select.windows.retain(|(window, _)| {
        let names = c.lexed.tokens.iter().filter_map(|next| match &next.token {
            Token::String(text) => Some(&**text),
            other => other.name(),
        });
        names.filter(|name| folded(name) == folded(window)).count() > 1
    });
}

/// Returns the target of `DELETE FROM a JOIN b` or `DELETE FROM a, b`, which was the first table.
pub(super) fn deleted_table(c: &Cursor, tables: &[TableRef]) -> Parse<TableName> {
    let mut first = &tables[0];
    while let TableRef::Join(join) = first {
        first = &join.left;
    }
    match first {
        TableRef::Named(first) if c.is_old() => {
            let alias = first.alias.clone().map(|name| TableName { database: None, name });
            Ok(alias.unwrap_or_else(|| first.name.clone()))
        }
        _ => c.stop(),
    }
}

/// Skips the type in `alias (column type)`.
pub(super) fn column_type(c: &mut Cursor) -> Parse<()> {
    if c.is_old() && c.peek().name().is_some() {
        data_type(c)?;
    }
    Ok(())
}

pub(super) fn after_call(c: &mut Cursor) -> Parse<()> {
    if !c.is_old() {
        return Ok(());
    }
    if c.words(&["WITHIN", "GROUP"]) {
        c.parenthesized(order_by)?;
    }
    if !c.peek_word_at(2, "OVER") && !c.words(&["IGNORE", "NULLS"]) {
        c.words(&["RESPECT", "NULLS"]);
    }
    Ok(())
}

const SAMPLING_METHODS: [&str; 4] = ["BERNOULLI", "SYSTEM", "ROW", "BLOCK"];

pub(super) fn before_table_alias(c: &mut Cursor) -> Parse<()> {
    if !c.is_old() {
        return Ok(());
    }
    c.words(&["WITH", "ORDINALITY"]);
    // The words that begin a sample are not reserved, so they are an alias unless a method or a size follows.
    let next = c.peek_at(1);
    if next.is_any_word(&SAMPLING_METHODS)
        || matches!(next, Token::Number(_))
        || (next.is(Symbol::LParen) && matches!(c.peek_at(2), Token::Number(_)))
    {
        sample(c)?;
    }
    Ok(())
}

pub(super) fn after_table_alias(c: &mut Cursor) -> Parse<()> {
    if !c.is_old() {
        return Ok(());
    }
    column_list(c)?;
    if c.peek_at(1).is(Symbol::LParen) && c.word("WITH") {
        c.parenthesized_list(false, Cursor::expr)?;
    }
    sample(c)
}

fn sample(c: &mut Cursor) -> Parse<()> {
    if c.any_word(&["TABLESAMPLE", "SAMPLE"]).is_some() {
        c.any_word(&SAMPLING_METHODS);
        let amount = |c: &mut Cursor| c.expr().map(|_| c.any_word(&["ROWS", "PERCENT"]));
        match c.peek() {
            Token::Symbol(Symbol::LParen) => c.parenthesized(amount)?,
            _ => amount(c)?,
        };
        if c.any_word(&["REPEATABLE", "SEED"]).is_some() {
            c.parenthesized(Cursor::expr)?;
        }
    }
    Ok(())
}

pub(super) fn before_join(c: &mut Cursor) {
    c.old_words(&["GLOBAL"]);
}

/// Skips SQLite's `OR action` after INSERT or UPDATE, and returns whether the action is IGNORE.
pub(super) fn conflict_action(c: &mut Cursor) -> Parse<bool> {
    let mut ignore = false;
    while c.old_words(&["OR"]) {
        ignore |= c.expect_any_word(&["IGNORE", "REPLACE", "ROLLBACK", "ABORT", "FAIL"])? == "IGNORE";
    }
    Ok(ignore)
}

/// Restores the names by which a stored view refers to the expressions of a select list, which starts at the
/// token `first`. If the list contained a word that can end one, as in `t.order` or IS DISTINCT FROM, release
/// 0.1.0 changed the spacing and the case of those names.
pub(super) fn column_names(c: &Cursor, first: usize, items: &mut [SelectItem]) {
    const ENDS: [&str; 12] = [
        "FROM",
        "WHERE",
        "UNION",
        "EXCEPT",
        "INTERSECT",
        "ORDER",
        "GROUP",
        "HAVING",
        "LIMIT",
        "INTO",
        "FOR",
        "WINDOW",
    ];
    let tokens = &c.lexed.tokens;
    let mut words = tokens[first..c.index()]
        .iter()
        .filter_map(|next| next.token.name());
    if !c.is_old() || !words.any(|word| ENDS.iter().any(|end| end.eq_ignore_ascii_case(word))) {
        return;
    }
    let references = quoted_columns(tokens);
    for item in items {
        if let SelectItem::Expr {
            alias: Some(name), ..
        } = item
            && let Some(Some(only)) = references.get(&folded(name))
        {
            name.clone_from(only);
        }
    }
}

fn folded(name: &str) -> String {
    name.to_lowercase().split_whitespace().collect()
}

/// Maps the folded form of each name to its spelling, or to `None` if it has several or is not always
/// qualified and quoted.
fn quoted_columns(tokens: &[Lexeme]) -> HashMap<String, Option<String>> {
    let mut names = HashMap::new();
    for pair in tokens.windows(2) {
        if let Some(name) = pair[1].token.name() {
            let is_reference = pair[0].token.is(Symbol::Dot) && matches!(pair[1].token, Token::QuotedName(_));
            let spelling = names.entry(folded(name)).or_insert_with(|| Some(name.to_owned()));
            spelling.take_if(|known| !is_reference || known != name);
        }
    }
    names
}
