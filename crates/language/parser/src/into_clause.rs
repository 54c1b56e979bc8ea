//! Extracts the INTO clause of a query from its tokens, because sqlparser's grammar lacks MySQL's form.

use ilmenite_error::{Error, Result};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::ast::VariableName;
use crate::reserved::is_reserved;
use crate::segments::is_any_word;

/// Returns whether the tokens start like a query. `WITH` may also start an UPDATE or a DELETE.
pub(crate) fn starts_query(tokens: &[TokenWithSpan]) -> bool {
    tokens.first().is_some_and(|first| {
        first.token == Token::LParen || is_any_word(first, &["SELECT", "WITH", "TABLE", "VALUES"])
    })
}

/// Removes `INTO a, @b` from a query and returns the variables. The list is empty if there is no such clause.
pub(crate) fn take(tokens: &mut Vec<TokenWithSpan>) -> Result<Vec<VariableName>> {
    let Some(at) = position(tokens)? else {
        return Ok(Vec::new());
    };
    let is_file = |token| is_any_word(token, &["OUTFILE", "DUMPFILE"]);
    if tokens.get(at + 1).is_some_and(is_file) {
        return Err(Error::not_supported_yet("SELECT ... INTO a file"));
    }
    let mut names = Vec::new();
    // The index of INTO, and then of the token after the last name.
    let mut end = at;
    while let Some(name) = tokens.get(end + 1).and_then(|token| variable_name(&token.token)) {
        names.push(name);
        end += 2;
        if tokens.get(end).is_none_or(|token| token.token != Token::Comma) {
            break;
        }
    }
    tokens.drain(at..end);
    Ok(names)
}

/// Returns the index of the query's INTO keyword.
fn position(tokens: &[TokenWithSpan]) -> Result<Option<usize>> {
    if !starts_query(tokens) {
        return Ok(None);
    }
    let leading = tokens.iter().take_while(|token| token.token == Token::LParen);
    // The parentheses around the whole query, unlike those of a subquery, may contain the clause.
    let mut outer_depth = leading.count();
    let (mut depth, mut found) = (0usize, None);
    for (at, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::LParen => depth += 1,
            Token::RParen => {
                depth = depth.saturating_sub(1);
                outer_depth = outer_depth.min(depth);
            }
            Token::Word(word) if word.keyword == Keyword::INTO && tokens[at - 1].token != Token::Period => {
                if is_any_word(&tokens[at - 1], &["INSERT", "REPLACE", "IGNORE"]) {
                    return Ok(None);
                }
                if depth > outer_depth {
                    return Err(Error::misplaced_into_clause());
                }
                if found.replace(at).is_some() {
                    return Err(Error::multiple_into_clauses());
                }
            }
            _ => {}
        }
    }
    Ok(found)
}

/// Returns the variable that a token names as the destination of a value.
pub(crate) fn variable_name(token: &Token) -> Option<VariableName> {
    match token {
        Token::Word(word) if word.quote_style.is_some() => Some(VariableName::Local(word.value.clone())),
        Token::Word(word) => match word.value.strip_prefix('@') {
            Some(name) => (!name.starts_with('@')).then(|| VariableName::User(name.to_lowercase())),
            None => {
                (!is_reserved(word.keyword, &word.value)).then(|| VariableName::Local(word.value.clone()))
            }
        },
        Token::SingleQuotedString(name) => Some(VariableName::Local(name.clone())),
        _ => None,
    }
}

/// Returns the names of user variables, or error 1327 for a local variable, which exists only in a program.
pub(crate) fn user_variables(names: Vec<VariableName>) -> Result<Vec<String>> {
    let user = |name| match name {
        VariableName::User(name) => Ok(name),
        VariableName::Local(name) => Err(Error::undeclared_variable(name)),
    };
    names.into_iter().map(user).collect()
}
