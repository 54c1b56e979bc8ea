//! Rewrites parenthesized table lists, as in `t LEFT JOIN (u, v) ON …`, which sqlparser cannot parse. A list
//! becomes a join, and a single table loses its parentheses.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

/// The scan state of one level of parentheses.
struct Level {
    /// Whether the parentheses are in a position where a table is allowed.
    is_table: bool,
    /// Whether a comma at this level may be followed by a table.
    tables: bool,
    /// The comma-separated elements seen so far.
    elements: Vec<Element>,
    /// Whether the parentheses contain a subquery.
    is_query: bool,
}

/// One comma-separated element: its first token, and whether it contains a join.
struct Element {
    start: usize,
    joins: bool,
}

impl Level {
    fn new(is_table: bool, start: usize) -> Level {
        let first = Element { start, joins: false };
        Level {
            is_table,
            tables: is_table,
            elements: vec![first],
            is_query: false,
        }
    }
}

/// An edit that inserts tokens before the token at index `at`, and removes that token if `replaces` is set.
struct Edit {
    at: usize,
    put: &'static [InsertedToken],
    replaces: bool,
}

#[derive(Clone, Copy)]
enum InsertedToken {
    On,
    True,
    Cross,
    Join,
    Open,
    Close,
}

impl InsertedToken {
    fn token(self) -> Token {
        match self {
            InsertedToken::On => Token::make_word("ON", None),
            InsertedToken::True => Token::make_word("TRUE", None),
            InsertedToken::Cross => Token::make_word("CROSS", None),
            InsertedToken::Join => Token::make_word("JOIN", None),
            InsertedToken::Open => Token::LParen,
            InsertedToken::Close => Token::RParen,
        }
    }
}

fn keyword(token: &Token) -> Keyword {
    match token {
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Replaces the ODBC escape `{OJ a LEFT JOIN b …}` with parentheses.
fn without_escapes(tokens: &mut [TokenWithSpan]) {
    // For each open brace, whether it starts an `{OJ …}` escape.
    let mut open = Vec::new();
    for at in 0..tokens.len() {
        match &tokens[at].token {
            Token::LBrace => {
                let word = tokens.get(at + 1).map(|token| &token.token);
                let is_join =
                    matches!(word, Some(Token::Word(word)) if word.value.eq_ignore_ascii_case("OJ"));
                open.push(is_join);
                if is_join {
                    tokens[at].token = Token::LParen;
                    tokens[at + 1].token = Token::Whitespace(Whitespace::Space);
                }
            }
            Token::RBrace if open.pop() == Some(true) => tokens[at].token = Token::RParen,
            _ => {}
        }
    }
}

/// Rewrites the table list `(a, b JOIN c …)` to `(a CROSS JOIN (b JOIN c …))`. The inner parentheses are
/// needed because the comma has lower precedence than JOIN.
pub(crate) fn to_joins(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    without_escapes(&mut tokens);
    let starts = |pair: &[TokenWithSpan]| {
        let before = &pair[0].token;
        pair[1].token == Token::LParen
            && (*before == Token::Comma
                || matches!(
                    keyword(before),
                    Keyword::FROM | Keyword::JOIN | Keyword::STRAIGHT_JOIN
                ))
    };
    let mut edits = match tokens.windows(2).any(starts) {
        true => edits(&tokens),
        false => Vec::new(),
    };
    conditions(&tokens, &mut edits);
    if edits.is_empty() {
        return tokens;
    }
    edits.sort_by_key(|edit| edit.at);
    let mut edits = edits.into_iter().peekable();
    let mut out = Vec::with_capacity(tokens.len() + 8);
    for (at, token) in tokens.into_iter().enumerate() {
        let mut replaced = false;
        while let Some(edit) = edits.next_if(|edit| edit.at == at) {
            replaced |= edit.replaces;
            out.extend(edit.put.iter().map(|put| TokenWithSpan {
                token: put.token(),
                span: token.span,
            }));
        }
        if !replaced {
            out.push(token);
        }
    }
    out
}

fn edits(tokens: &[TokenWithSpan]) -> Vec<Edit> {
    let mut edits = Vec::new();
    let mut open = vec![Level::new(false, 0)];
    // Whether the next token may be a table.
    let mut table_next = false;
    let mut before = Keyword::NoKeyword;
    for (at, token) in tokens.iter().enumerate() {
        let Some(level) = open.last_mut() else { break };
        let may_be_table = std::mem::take(&mut table_next);
        match &token.token {
            Token::LParen => {
                open.push(Level::new(may_be_table, at + 1));
                table_next = may_be_table;
            }
            Token::RParen => {
                let closed = open.pop();
                if let Some(list) = closed.filter(|level| level.is_table && !level.is_query) {
                    match &list.elements[..] {
                        [only] if !only.joins => edits.extend([only.start - 1, at].map(|at| Edit {
                            at,
                            put: &[],
                            replaces: true,
                        })),
                        _ => joined(&list.elements, at, &mut edits),
                    }
                }
            }
            Token::Comma => {
                let start = at + 1;
                level.elements.push(Element { start, joins: false });
                table_next = level.tables;
            }
            token => match keyword(token) {
                Keyword::FROM => {
                    level.tables = true;
                    table_next = true;
                }
                // The list in `USE INDEX FOR JOIN (…)` contains indexes, not tables.
                Keyword::JOIN if before == Keyword::FOR => {}
                Keyword::JOIN | Keyword::STRAIGHT_JOIN => {
                    table_next = true;
                    if let Some(element) = level.elements.last_mut() {
                        element.joins = true;
                    }
                }
                Keyword::SELECT
                | Keyword::WITH
                | Keyword::VALUES
                | Keyword::TABLE
                | Keyword::WHERE
                | Keyword::GROUP
                | Keyword::HAVING
                | Keyword::UNION
                | Keyword::INTERSECT
                | Keyword::EXCEPT
                | Keyword::ORDER
                | Keyword::LIMIT => {
                    level.is_query = true;
                    level.tables = false;
                }
                _ => {}
            },
        }
        before = keyword(&token.token);
    }
    edits
}

/// Adds `ON TRUE` to a join without a condition that is followed by another join, to keep joins
/// left-associative. sqlparser would otherwise parse the next join as its right operand, unless that join
/// starts with NATURAL, CROSS or STRAIGHT_JOIN.
fn conditions(tokens: &[TokenWithSpan], edits: &mut Vec<Edit>) {
    let joins = tokens.iter().filter(|token| is_join(&token.token));
    if joins.take(2).count() < 2 {
        return;
    }
    // For each level of parentheses, the joins that have no condition yet, each with the index at which the
    // next join starts.
    let mut open: Vec<Vec<Option<usize>>> = vec![Vec::new()];
    let mut end = |waiting: Vec<Option<usize>>| {
        edits.extend(waiting.into_iter().flatten().map(|at| Edit {
            at,
            put: &[InsertedToken::On, InsertedToken::True],
            replaces: false,
        }));
    };
    // The index of the first keyword before JOIN, such as LEFT or NATURAL.
    let mut begin = None;
    for (at, token) in tokens.iter().enumerate() {
        let Some(waiting) = open.last_mut() else { break };
        let next = tokens.get(at + 1).map(|token| &token.token);
        match &token.token {
            Token::LParen => open.push(Vec::new()),
            Token::RParen => end(open.pop().unwrap_or_default()),
            Token::Comma => end(std::mem::take(waiting)),
            // The list in `USE INDEX FOR JOIN (…)` contains indexes, not tables.
            token if is_join(token) && at > 0 && keyword(&tokens[at - 1].token) != Keyword::FOR => {
                let first = begin.unwrap_or(at);
                match keyword(&tokens[first].token) {
                    Keyword::NATURAL | Keyword::CROSS | Keyword::STRAIGHT_JOIN => {
                        waiting.pop();
                    }
                    _ => {
                        if let Some(before @ None) = waiting.last_mut() {
                            *before = Some(first);
                        }
                    }
                }
                if keyword(&tokens[first].token) != Keyword::NATURAL {
                    waiting.push(None);
                }
            }
            token => match keyword(token) {
                Keyword::FROM => end(std::mem::take(waiting)),
                Keyword::ON if next.is_some_and(|next| keyword(next) == Keyword::DUPLICATE) => {}
                Keyword::ON | Keyword::USING => {
                    waiting.pop();
                }
                Keyword::NATURAL | Keyword::LEFT | Keyword::RIGHT | Keyword::INNER | Keyword::CROSS => {
                    begin = begin.or(Some(at));
                    continue;
                }
                Keyword::OUTER => continue,
                _ => {}
            },
        }
        begin = None;
    }
    open.into_iter().for_each(end);
}

fn is_join(token: &Token) -> bool {
    matches!(keyword(token), Keyword::JOIN | Keyword::STRAIGHT_JOIN)
}

/// Adds the edits that turn a list's elements into one cross join. `end` is the index of the closing
/// parenthesis.
fn joined(elements: &[Element], end: usize, edits: &mut Vec<Edit>) {
    for (number, element) in elements.iter().enumerate().skip(1) {
        let put: &[InsertedToken] = if element.joins {
            let next = elements.get(number + 1);
            edits.push(Edit {
                at: next.map_or(end, |next| next.start - 1),
                put: &[InsertedToken::Close],
                replaces: false,
            });
            &[InsertedToken::Cross, InsertedToken::Join, InsertedToken::Open]
        } else {
            &[InsertedToken::Cross, InsertedToken::Join]
        };
        edits.push(Edit {
            at: element.start - 1,
            put,
            replaces: true,
        });
    }
}
