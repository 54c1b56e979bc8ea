//! Token-level rewrites that bridge small differences between MySQL's grammar and sqlparser's.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

fn keyword(token: Option<&TokenWithSpan>) -> Keyword {
    match token.map(|t| &t.token) {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn word_is(token: Option<&TokenWithSpan>, expected: &str) -> bool {
    matches!(token.map(|t| &t.token), Some(Token::Word(word))
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
}

fn like(token: &TokenWithSpan, word: &str) -> TokenWithSpan {
    TokenWithSpan {
        token: Token::make_word(word, None),
        span: token.span,
    }
}

/// Rewrites MySQL syntax into equivalent forms that sqlparser accepts:
///
/// - `LOCK IN SHARE MODE` becomes `FOR SHARE`.
/// - `DISTINCTROW` becomes `DISTINCT`.
/// - `FROM DUAL` is removed.
/// - `TABLE t` becomes `SELECT * FROM t`.
/// - `UPDATE a, b` becomes `UPDATE a CROSS JOIN b`.
/// - `DELETE t.*` becomes `DELETE t`.
/// - `PARTITION (p) (a)` becomes `(a) PARTITION (p)`.
/// - `FOR UPDATE OF a, b` becomes `FOR UPDATE OF a FOR UPDATE OF b`.
pub(crate) fn before_parsing(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    const WORDS: &[&str] = &[
        "LOCK",
        "DISTINCTROW",
        "DUAL",
        "TABLE",
        "UPDATE",
        "DELETE",
        "OF",
        "PARTITION",
    ];
    let needs = tokens
        .iter()
        .any(|t| WORDS.iter().any(|word| word_is(Some(t), word)));
    if !needs {
        return tokens;
    }
    let mut out: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len() + 2);
    let mut at = 0;
    let mut depth = 0usize;
    // Rewrite the table lists after UPDATE and DELETE only in statements that start with these words.
    // Elsewhere, as in GRANT or ON UPDATE, the two keywords do not start a statement.
    let changes = ["UPDATE", "DELETE", "EXPLAIN", "DESCRIBE", "DESC", "WITH"];
    let changes = changes.iter().any(|word| word_is(tokens.first(), word));
    let inserts = ["INSERT", "REPLACE"];
    let start = behind_explain(&tokens);
    let inserts = inserts.iter().any(|word| word_is(tokens.get(start), word));
    // After `CREATE [GLOBAL] [TEMPORARY] TABLE`, a second TABLE keyword starts a query even without AS.
    let created = (start + 1..=start + 3).find(|at| word_is(tokens.get(*at), "TABLE"));
    let created = created.filter(|_| word_is(tokens.get(start), "CREATE"));
    // Whether the cursor is between UPDATE and SET, outside parentheses.
    let mut in_update_list = false;
    let mut deletes = false;
    while at < tokens.len() {
        let here = &tokens[at];
        let next = |ahead: usize| tokens.get(at + ahead);
        match here.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        if let Some(taken) = locking(&tokens[at..], &mut out) {
            at += taken;
            continue;
        }
        let before = at.checked_sub(1).map(|before| &tokens[before]);
        let fills =
            created.is_some_and(|created| at > created) && before.is_some_and(|t| t.token != Token::Period);
        let may_be_query = inserts || fills || at == start || before.is_some_and(is_before_query);
        if word_is(Some(here), "TABLE") && may_be_query {
            let star = TokenWithSpan {
                token: Token::Mul,
                span: here.span,
            };
            out.extend([like(here, "SELECT"), star, like(here, "FROM")]);
            at += 1;
            continue;
        }
        if keyword(Some(here)) == Keyword::FROM && word_is(next(1), "DUAL") {
            at += 2;
            continue;
        }
        if changes && depth == 0 && word_is(Some(here), "UPDATE") {
            let locking = at > 0 && word_is(tokens.get(at - 1), "FOR");
            in_update_list = !locking && !word_is(tokens.get(at.wrapping_sub(1)), "KEY");
        } else if depth == 0 && word_is(Some(here), "SET") {
            in_update_list = false;
        }
        // In a DELETE, `.*` outside parentheses can only follow a target table.
        deletes |= changes && depth == 0 && word_is(Some(here), "DELETE");
        if deletes
            && depth == 0
            && here.token == Token::Period
            && next(1).is_some_and(|t| t.token == Token::Mul)
        {
            at += 2;
            continue;
        }
        if let Some(columns) = columns_behind(&tokens, at) {
            out.extend_from_slice(&tokens[columns.clone()]);
            out.extend_from_slice(&tokens[at..columns.start]);
            at = columns.end;
            continue;
        }
        if word_is(Some(here), "DISTINCTROW") {
            out.push(like(here, "DISTINCT"));
        } else if in_update_list && depth == 0 && here.token == Token::Comma {
            out.extend([like(here, "CROSS"), like(here, "JOIN")]);
        } else {
            out.push(here.clone());
        }
        at += 1;
    }
    out
}

/// Rewrites `INSERT INTO t (VALUES …)` to `INSERT INTO t () (VALUES …)`, and likewise for WITH. sqlparser
/// would read the first parentheses as a column list, unless they begin with SELECT.
pub(crate) fn columns_before_query(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let start = behind_explain(&tokens);
    if !word_is(tokens.get(start), "INSERT") && !word_is(tokens.get(start), "REPLACE") {
        return tokens;
    }
    let is_open = |token: &TokenWithSpan| token.token == Token::LParen;
    let is_any = |token: &TokenWithSpan, words: &[&str]| words.iter().any(|word| word_is(Some(token), word));
    let ends_name = |token: &TokenWithSpan| {
        is_open(token) || is_any(token, &["VALUES", "VALUE", "SELECT", "WITH", "SET"])
    };
    let is_word = |at: usize, word: &str| word_is(tokens.get(at), word);
    if let Some(at) = tokens.iter().position(ends_name)
        && is_open(&tokens[at])
        && let Some(first) = tokens[at..].iter().position(|token| !is_open(token))
        && (is_word(at + first, "WITH") || (is_word(at + first, "VALUES") && is_word(at + first + 1, "ROW")))
    {
        let span = tokens[at].span;
        for token in [Token::RParen, Token::LParen] {
            tokens.insert(at, TokenWithSpan { token, span });
        }
    }
    tokens
}

/// Returns the index of the statement's first token, skipping any EXPLAIN and its options.
fn behind_explain(tokens: &[TokenWithSpan]) -> usize {
    let is_any = |at: usize, words: &[&str]| words.iter().any(|word| word_is(tokens.get(at), word));
    if !is_any(0, &["EXPLAIN", "DESCRIBE", "DESC"]) {
        return 0;
    }
    let mut at = 1;
    loop {
        if is_any(at, &["ANALYZE", "EXTENDED", "PARTITIONS"]) {
            at += 1;
        } else if is_any(at, &["FORMAT"]) {
            at += 3;
        } else {
            return at;
        }
    }
}

/// Returns whether a TABLE keyword after this token starts a `TABLE t` query. That includes a closing
/// parenthesis, after which `TABLE t` is the main query of a WITH.
fn is_before_query(token: &TokenWithSpan) -> bool {
    const WORDS: &[Keyword] = &[
        Keyword::UNION,
        Keyword::INTERSECT,
        Keyword::EXCEPT,
        Keyword::ALL,
        Keyword::DISTINCT,
        Keyword::AS,
    ];
    matches!(token.token, Token::LParen | Token::RParen) || WORDS.contains(&keyword(Some(token)))
}

/// Returns the token range of the column list in `INSERT INTO t PARTITION (p) (a, b)`, where `at` is the
/// index of PARTITION. sqlparser expects the two lists in the opposite order.
fn columns_behind(tokens: &[TokenWithSpan], at: usize) -> Option<std::ops::Range<usize>> {
    let is = |at: usize, token: Token| tokens.get(at).is_some_and(|found| found.token == token);
    let end_of = |at: usize| {
        let end = tokens[at..].iter().position(|token| token.token == Token::RParen);
        end.map(|end| at + end + 1)
    };
    if !word_is(tokens.get(at), "PARTITION") || !is(at + 1, Token::LParen) {
        return None;
    }
    let start = end_of(at)?;
    let query = [Keyword::SELECT, Keyword::WITH, Keyword::TABLE, Keyword::VALUES];
    let is_list = is(start, Token::LParen)
        && matches!(tokens.get(start + 1).map(|t| &t.token), Some(Token::Word(_)))
        && !query.contains(&keyword(tokens.get(start + 1)));
    is_list.then_some(start..end_of(start)?)
}

/// Rewrites a locking clause at the start of `tokens` into `out`. Returns the number of tokens consumed, or
/// `None` if there is no such clause.
fn locking(tokens: &[TokenWithSpan], out: &mut Vec<TokenWithSpan>) -> Option<usize> {
    let begins = |words: &[&str]| (0..).zip(words).all(|(at, word)| word_is(tokens.get(at), word));
    if begins(&["LOCK", "IN", "SHARE", "MODE"]) {
        out.extend([like(&tokens[0], "FOR"), like(&tokens[0], "SHARE")]);
        return Some(4);
    }
    if !begins(&["FOR", "UPDATE", "OF"]) && !begins(&["FOR", "SHARE", "OF"]) {
        return None;
    }
    // The table list consists of names, commas and dots. It ends at NOWAIT, SKIP LOCKED or the next clause.
    let ends = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) if word.quote_style.is_none() => ["NOWAIT", "SKIP", "FOR", "LOCK", "INTO"]
            .iter()
            .any(|end| word_is(Some(token), end)),
        Token::Word(_) | Token::Comma | Token::Period => false,
        _ => true,
    };
    let names = &tokens[3..];
    let names = &names[..names.iter().position(ends).unwrap_or(names.len())];
    let after = &tokens[3 + names.len()..];
    let wait = match after {
        [first, ..] if word_is(Some(first), "NOWAIT") => &after[..1],
        [first, second, ..] if word_is(Some(first), "SKIP") && word_is(Some(second), "LOCKED") => &after[..2],
        _ => &[],
    };
    for name in names.split(|token| token.token == Token::Comma) {
        out.extend_from_slice(&tokens[..3]);
        out.extend_from_slice(name);
        out.extend_from_slice(wait);
    }
    Some(3 + names.len() + wait.len())
}

/// Rewrites `((SELECT …) UNION …)` to `(SELECT … UNION …)`, because sqlparser recognizes a subquery only if
/// it starts directly after the parenthesis. A query block with its own ORDER BY or LIMIT keeps its
/// parentheses.
pub(crate) fn open_first_blocks(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let is_operation = |token: Option<&TokenWithSpan>| {
        matches!(
            keyword(token),
            Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT
        )
    };
    // Returns whether the token at `at` is the second parenthesis of `((SELECT`.
    let begins = |at: usize| {
        let is_open = |at: usize| tokens.get(at).is_some_and(|token| token.token == Token::LParen);
        at > 0 && is_open(at - 1) && is_open(at) && keyword(tokens.get(at + 1)) == Keyword::SELECT
    };
    if !(0..tokens.len()).any(begins) {
        return tokens;
    }
    let mut dropped = vec![false; tokens.len()];
    // For each open parenthesis: its index, and whether it may be removed.
    let mut open: Vec<(usize, bool)> = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match token.token {
            Token::LParen => open.push((at, begins(at))),
            Token::RParen => {
                if let Some((from, true)) = open.pop()
                    && is_operation(tokens.get(at + 1))
                {
                    (dropped[from], dropped[at]) = (true, true);
                }
            }
            _ => {
                const OWN: &[Keyword] = &[Keyword::ORDER, Keyword::LIMIT, Keyword::FOR, Keyword::LOCK];
                if let Some((_, may_go)) = open.last_mut()
                    && (is_operation(Some(token)) || OWN.contains(&keyword(Some(token))))
                {
                    *may_go = false;
                }
            }
        }
    }
    let kept = tokens.into_iter().zip(dropped).filter(|(_, dropped)| !dropped);
    kept.map(|(token, _)| token).collect()
}
