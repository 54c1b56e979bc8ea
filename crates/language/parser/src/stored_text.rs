//! Migrates the SQL text that releases up to 0.3.0 stored, which can contain syntax that is now refused.
//!
//! 1. The text is parsed with a cursor that also reads that syntax (`grammar::old_syntax`).
//! 2. `respelling` parses each query, DML statement and expression again in the current syntax. If that gives another
//!    tree, it records the printed tree as the replacement. All other text stays as it was written.
//! 3. [`upgraded`] applies the replacements.

use crate::cursor::{Cursor, Parse};
use crate::lexer::{LexMode, tokenize};
use crate::respelling::replaced;
use crate::sql::Span;
use crate::sql::display::quoted;
use crate::syntax_error::parse_with;
use crate::token::Token;
use crate::{grammar, stored_programs};

/// Returns the query of a view in the current syntax.
pub fn upgraded_query(text: &str, mode: LexMode) -> String {
    upgraded(text, mode, |c| {
        grammar::query_text(c, grammar::QueryOwner::View).map(drop)
    })
}

/// Returns the body of a routine, trigger or event in the current syntax.
pub fn upgraded_body(text: &str, mode: LexMode) -> String {
    upgraded(text, mode, stored_programs::parse_body)
}

/// Returns an expression of a table definition in the current syntax.
pub fn upgraded_expression(text: &str) -> String {
    upgraded(text, LexMode::default(), |c| grammar::value(c).map(drop))
}

/// Returns a text that `rule` parses in the current syntax. A text that no release could parse stays unchanged, and
/// fails when it is used.
pub(crate) fn upgraded(text: &str, mode: LexMode, rule: fn(&mut Cursor) -> Parse<()>) -> String {
    let text = with_quoted_numeric_names(text, mode);
    let replacements = parse_with(&text, mode, |c| {
        c.replacements = Some(Vec::new());
        rule(c).map(|()| c.replacements.take())
    });
    replaced(&text, replacements.ok().flatten().unwrap_or_default())
}

/// Quotes names such as `1e1a`, which are now a number and an alias.
fn with_quoted_numeric_names(text: &str, mode: LexMode) -> String {
    let Ok(lexed) = tokenize(text.as_bytes(), mode, &mut || true) else {
        return text.to_owned();
    };
    let names = lexed.tokens.windows(2).filter_map(|pair| {
        let span = Span {
            start: pair[0].span.start,
            end: pair[1].span.end,
        };
        let is_name = matches!(pair[0].token, Token::Number(digits) if !digits.contains(['.', '+', '-']))
            && matches!(pair[1].token, Token::Word(_, None))
            && pair[0].span.end == pair[1].span.start;
        is_name.then(|| (span, quoted(&text[span.range()]).to_string()))
    });
    replaced(text, names)
}
