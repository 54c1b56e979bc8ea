//! Parses expressions with special syntax, such as CAST, TRIM and INTERVAL, where sqlparser's grammar differs
//! from MySQL's.

use sqlparser::ast as sql;
use sqlparser::ast::{CharacterLength, DataType, ExactNumberInfo, Expr, TimezoneInfo};
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::depth::copy_of;
use super::dialect::{Mysql, SIGN};

type SqlparserResult<T> = Result<T, ParserError>;

/// Parses the special expression that starts with the next token, whose keyword is `word`. Returns `None` to
/// leave the expression to sqlparser.
pub(crate) fn parse(parser: &mut Parser, word: Keyword) -> Option<SqlparserResult<Expr>> {
    match word {
        Keyword::BINARY => return Some(binary(parser)),
        Keyword::INTERVAL => return Some(interval(parser)),
        _ => {}
    }
    match &parser.peek_nth_token_ref(1).token {
        Token::LParen => match word {
            Keyword::CHAR => Some(char_function(parser)),
            Keyword::CAST => Some(cast(parser)),
            Keyword::CONVERT => Some(convert(parser)),
            Keyword::TRIM => Some(trim(parser)),
            Keyword::POSITION => Some(position(parser)),
            _ => by_name(parser),
        },
        Token::Assignment => assignment(parser),
        Token::Word(second) if word == Keyword::NOT && second.keyword == Keyword::EXISTS => {
            Some(not_exists(parser))
        }
        Token::Word(second) if word == Keyword::NEXT && second.keyword == Keyword::VALUE => {
            next_value(parser)
        }
        // Without parentheses, TRIM is a column name.
        _ if word == Keyword::TRIM => Some(parser.parse_identifier().map(Expr::Identifier)),
        _ => without_parentheses(parser),
    }
}

/// Parses `CURRENT_USER`, `UTC_DATE`, `UTC_TIME` or `UTC_TIMESTAMP` without parentheses as a function call.
/// They are column names only when qualified by a table.
fn without_parentheses(parser: &mut Parser) -> Option<SqlparserResult<Expr>> {
    let Token::Word(word) = &parser.peek_token_ref().token else {
        return None;
    };
    let mut names = ["CURRENT_USER", "UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP"].into_iter();
    let name = names.find(|name| word.value.eq_ignore_ascii_case(name))?;
    if parser.get_current_token().token == Token::Period {
        return None;
    }
    parser.advance_token();
    Some(Ok(function(name, Vec::new())))
}

/// Parses NOT EXISTS with the normal precedence of NOT, so that `NOT EXISTS (…) IS NULL` negates the whole IS
/// NULL test.
fn not_exists(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    Ok(
        match parser.parse_subexpr(Mysql::default().prec_value(Precedence::UnaryNot))? {
            Expr::Exists { subquery, negated } => Expr::Exists {
                subquery,
                negated: !negated,
            },
            other => Expr::UnaryOp {
                op: sql::UnaryOperator::Not,
                expr: Box::new(other),
            },
        },
    )
}

/// Parses `NEXT VALUE FOR sequence`.
fn next_value(parser: &mut Parser) -> Option<SqlparserResult<Expr>> {
    if !parser.parse_keywords(&[Keyword::NEXT, Keyword::VALUE, Keyword::FOR]) {
        return None;
    }
    let name = parser.parse_object_name(false);
    Some(name.map(|name| {
        let parts = name.0.into_iter().filter_map(|part| part.as_ident().cloned());
        function("NEXTVAL", vec![Expr::CompoundIdentifier(parts.collect())])
    }))
}

/// Parses `BINARY x` as a cast to a binary string.
fn binary(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    Ok(cast_to(parser.parse_subexpr(SIGN)?, DataType::Binary(None)))
}

fn cast_to(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast {
        kind: sql::CastKind::Cast,
        expr: Box::new(expr),
        data_type,
        format: None,
    }
}

/// Parses `@x := value`, where the value is the entire expression to the right.
fn assignment(parser: &mut Parser) -> Option<SqlparserResult<Expr>> {
    let Token::Word(variable) = &parser.peek_token_ref().token else {
        return None;
    };
    if !variable.value.starts_with('@') || variable.value.starts_with("@@") {
        return None;
    }
    let variable = sql::Ident::new(variable.value.clone());
    parser.advance_token();
    parser.advance_token();
    Some(parser.parse_expr().map(|value| Expr::BinaryOp {
        left: Box::new(Expr::Identifier(variable)),
        op: sql::BinaryOperator::Assignment,
        right: Box::new(value),
    }))
}

/// Parses `INTERVAL value UNIT` or the function `INTERVAL(a, b, …)`.
fn interval(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    let in_parens = parser.peek_token_ref().token == Token::LParen
        && !matches!(&parser.peek_nth_token_ref(1).token, Token::Word(word)
            if matches!(word.keyword, Keyword::SELECT | Keyword::WITH));
    let value = if in_parens {
        parser.advance_token();
        let first = parser.parse_expr()?;
        if parser.consume_token(&Token::Comma) {
            let mut args = vec![first];
            args.extend(parser.parse_comma_separated(Parser::parse_expr)?);
            parser.expect_token(&Token::RParen)?;
            return Ok(function("INTERVAL", args));
        }
        parser.expect_token(&Token::RParen)?;
        // The interval's value may continue after the closing parenthesis, as in `INTERVAL (1) + 2 DAY`.
        let mut value = Expr::Nested(Box::new(first));
        loop {
            match parser.get_next_precedence()? {
                0 => break value,
                precedence => value = parser.parse_infix(value, precedence)?,
            }
        }
    } else {
        parser.parse_expr()?
    };
    let unit = match &parser.peek_token_ref().token {
        Token::Word(word) if word.quote_style.is_none() && word.value.contains('_') => {
            let unit = sql::DateTimeField::Custom(sql::Ident::new(word.value.to_uppercase()));
            parser.advance_token();
            unit
        }
        _ => parser.parse_date_time_field()?,
    };
    Ok(Expr::Interval(sql::Interval {
        value: Box::new(value),
        leading_field: Some(unit),
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}

pub(crate) fn function(name: &str, args: Vec<Expr>) -> Expr {
    let args = args
        .into_iter()
        .map(|arg| sql::FunctionArg::Unnamed(sql::FunctionArgExpr::Expr(arg)))
        .collect();
    Expr::Function(sql::Function {
        name: sql::ObjectName::from(vec![sql::Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: sql::FunctionArguments::None,
        args: sql::FunctionArguments::List(sql::FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// An optional character set name.
type Charset = Option<sql::ObjectName>;

fn converted(expr: Expr, data_type: Option<DataType>, charset: Charset) -> Expr {
    Expr::Convert {
        is_try: false,
        expr: Box::new(expr),
        data_type,
        charset,
        target_before_value: false,
        styles: Vec::new(),
    }
}

/// Parses `CHAR(n, … [USING charset])`. USING becomes a conversion of the resulting bytes.
fn char_function(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let args = parser.parse_comma_separated(Parser::parse_expr)?;
    let charset = using(parser)?;
    parser.expect_token(&Token::RParen)?;
    let function = function("CHAR", args);
    Ok(match charset {
        Some(_) => converted(function, None, charset),
        None => function,
    })
}

/// Parses `[USING charset]`.
fn using(parser: &mut Parser) -> SqlparserResult<Charset> {
    if !parser.parse_keyword(Keyword::USING) {
        return Ok(None);
    }
    charset_name(parser).map(Some)
}

fn charset_name(parser: &mut Parser) -> SqlparserResult<sql::ObjectName> {
    Ok(sql::ObjectName::from(vec![parser.parse_identifier()?]))
}

/// Parses `CAST(x AS type)`.
fn cast(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let expr = parser.parse_expr()?;
    parser.expect_keyword_is(Keyword::AS)?;
    cast_end(parser, expr)
}

/// Parses `CONVERT(x, type)` or `CONVERT(x USING charset)`.
fn convert(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let expr = parser.parse_expr()?;
    if let Some(charset) = using(parser)? {
        parser.expect_token(&Token::RParen)?;
        return Ok(converted(expr, None, Some(charset)));
    }
    parser.expect_token(&Token::Comma)?;
    cast_end(parser, expr)
}

/// Parses the end of a cast: `type [ARRAY]` and the closing parenthesis.
fn cast_end(parser: &mut Parser, expr: Expr) -> SqlparserResult<Expr> {
    let (mut data_type, charset) = cast_type(parser)?;
    if parser.parse_keyword(Keyword::ARRAY) {
        data_type = DataType::Array(sql::ArrayElemTypeDef::Qualified(Box::new(data_type), None));
    }
    parser.expect_token(&Token::RParen)?;
    Ok(cast_or_convert(expr, data_type, charset))
}

fn cast_or_convert(expr: Expr, data_type: DataType, charset: Charset) -> Expr {
    match charset {
        Some(_) => converted(expr, Some(data_type), charset),
        None => cast_to(expr, data_type),
    }
}

/// The largest precision, in bits, for which `FLOAT(p)` is a FLOAT rather than a DOUBLE.
const FLOAT_BITS: u64 = 24;

/// Parses the target type of a cast, which allows fewer types than a column definition. Also returns the
/// character set of a string type.
fn cast_type(parser: &mut Parser) -> SqlparserResult<(DataType, Charset)> {
    let data_type = match word(parser).as_str() {
        "SIGNED" => {
            let _ = parser.parse_one_of_keywords(&[Keyword::INT, Keyword::INTEGER]);
            DataType::Signed
        }
        "UNSIGNED" => {
            let _ = parser.parse_one_of_keywords(&[Keyword::INT, Keyword::INTEGER]);
            DataType::Unsigned
        }
        "BINARY" => DataType::Binary(parser.parse_optional_precision()?),
        "CHAR" | "CHARACTER" => {
            let length = text_length(parser)?;
            return Ok((DataType::Char(length), charset(parser)?));
        }
        "NATIONAL" => {
            parser.expect_one_of_keywords(&[Keyword::CHAR, Keyword::CHARACTER])?;
            return Ok((DataType::Char(text_length(parser)?), named("utf8mb3")));
        }
        "NCHAR" => return Ok((DataType::Char(text_length(parser)?), named("utf8mb3"))),
        "DATE" => DataType::Date,
        "TIME" => DataType::Time(parser.parse_optional_precision()?, TimezoneInfo::None),
        "DATETIME" => DataType::Datetime(parser.parse_optional_precision()?),
        "YEAR" => DataType::Custom(sql::ObjectName::from(vec![sql::Ident::new("year")]), Vec::new()),
        "DECIMAL" | "DEC" => DataType::Decimal(parser.parse_exact_number_optional_precision_scale()?),
        "REAL" => DataType::Real,
        "DOUBLE" => {
            let _ = parser.parse_keyword(Keyword::PRECISION);
            DataType::Double(ExactNumberInfo::None)
        }
        "FLOAT" => match parser.parse_optional_precision()? {
            Some(bits) if bits > FLOAT_BITS => DataType::Double(ExactNumberInfo::None),
            _ => DataType::Float(ExactNumberInfo::None),
        },
        "JSON" => DataType::JSON,
        _ => {
            parser.prev_token();
            return parser.expected_ref("a type that values are converted to", parser.peek_token_ref());
        }
    };
    Ok((data_type, None))
}

/// Consumes the next token and returns it in uppercase, or returns an empty string if it is not an unquoted
/// word.
fn word(parser: &mut Parser) -> String {
    match parser.next_token().token {
        Token::Word(word) if word.quote_style.is_none() => word.value.to_uppercase(),
        _ => String::new(),
    }
}

fn named(charset: &str) -> Charset {
    Some(sql::ObjectName::from(vec![sql::Ident::new(charset)]))
}

fn text_length(parser: &mut Parser) -> SqlparserResult<Option<CharacterLength>> {
    let length = parser.parse_optional_precision()?;
    Ok(length.map(|length| CharacterLength::IntegerLength { length, unit: None }))
}

/// Parses `[CHARACTER SET name | CHARSET name | ASCII | UNICODE | BYTE]`.
fn charset(parser: &mut Parser) -> SqlparserResult<Charset> {
    if parser.parse_keywords(&[Keyword::CHARACTER, Keyword::SET]) || parser.parse_keyword(Keyword::CHARSET) {
        return charset_name(parser).map(Some);
    }
    let short = match &parser.peek_token_ref().token {
        Token::Word(word) if word.quote_style.is_none() => match word.value.to_uppercase().as_str() {
            "ASCII" => "latin1",
            "UNICODE" => "ucs2",
            "BYTE" => "binary",
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    parser.advance_token();
    Ok(named(short))
}

/// Parses `TRIM([[BOTH | LEADING | TRAILING] [characters] FROM] text)`.
fn trim(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let side = match parser.parse_one_of_keywords(&[Keyword::BOTH, Keyword::LEADING, Keyword::TRAILING]) {
        Some(Keyword::LEADING) => Some(sql::TrimWhereField::Leading),
        Some(Keyword::TRAILING) => Some(sql::TrimWhereField::Trailing),
        Some(_) => Some(sql::TrimWhereField::Both),
        None => None,
    };
    let first = match side {
        Some(_) if parser.parse_keyword(Keyword::FROM) => None,
        _ => Some(Box::new(parser.parse_expr()?)),
    };
    let (what, expr) = match first {
        Some(text) if side.is_none() && !parser.peek_keyword(Keyword::FROM) => (None, text),
        Some(what) => {
            parser.expect_keyword_is(Keyword::FROM)?;
            (Some(what), Box::new(parser.parse_expr()?))
        }
        None => (Some(Box::new(blank())), Box::new(parser.parse_expr()?)),
    };
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim {
        expr,
        trim_where: side,
        trim_what: what,
        trim_characters: None,
    })
}

pub(crate) fn at_sounds_like(parser: &Parser) -> bool {
    matches!(&parser.peek_token_ref().token, Token::Word(word)
        if word.keyword == Keyword::NoKeyword && word.value.eq_ignore_ascii_case("sounds"))
        && matches!(&parser.peek_nth_token_ref(1).token, Token::Word(word) if word.keyword == Keyword::LIKE)
}

/// Parses `left SOUNDS LIKE right` as a comparison of SOUNDEX values.
pub(crate) fn sounds_like(parser: &mut Parser, left: &Expr, precedence: u8) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.advance_token();
    let right = parser.parse_subexpr(precedence)?;
    let sound = |text| Box::new(function("SOUNDEX", vec![text]));
    Ok(Expr::BinaryOp {
        left: sound(copy_of(left)?),
        op: sql::BinaryOperator::Eq,
        right: sound(right),
    })
}

/// Parses `left > ALL ((SELECT …) UNION …)` and `left IN ((SELECT …), …)`. sqlparser misparses these, because
/// it decides between a subquery and a list from the first word after the parenthesis.
pub(crate) fn beside_queries(parser: &mut Parser, left: &Expr) -> Option<SqlparserResult<Expr>> {
    let keyword = |at: usize| match &parser.peek_nth_token_ref(at).token {
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let negated = keyword(0) == Keyword::NOT;
    let words = match keyword(usize::from(negated)) {
        Keyword::IN => 1 + usize::from(negated),
        _ if matches!(keyword(1), Keyword::ANY | Keyword::SOME | Keyword::ALL) => 2,
        _ => return None,
    };
    let is_open = |at: usize| parser.peek_nth_token_ref(at).token == Token::LParen;
    if !is_open(words) || !is_open(words + 1) {
        return None;
    }
    let compare_op = match &parser.peek_token_ref().token {
        Token::Eq => sql::BinaryOperator::Eq,
        Token::Neq => sql::BinaryOperator::NotEq,
        Token::Lt => sql::BinaryOperator::Lt,
        Token::LtEq => sql::BinaryOperator::LtEq,
        Token::Gt => sql::BinaryOperator::Gt,
        Token::GtEq => sql::BinaryOperator::GtEq,
        Token::Word(_) => return Some(in_parentheses(parser, left, words, negated)),
        _ => return None,
    };
    let (is_all, is_some) = (keyword(1) == Keyword::ALL, keyword(1) == Keyword::SOME);
    (0..=words).for_each(|_| parser.advance_token());
    let query = parser.parse_query().and_then(|query| {
        parser.expect_token(&Token::RParen)?;
        Ok((Box::new(copy_of(left)?), Box::new(Expr::Subquery(query))))
    });
    Some(query.map(|(left, right)| match is_all {
        true => Expr::AllOp {
            left,
            compare_op,
            right,
        },
        false => Expr::AnyOp {
            left,
            compare_op,
            right,
            is_some,
        },
    }))
}

/// Parses the subquery or value list of `left [NOT] IN (…)`. `words` is the number of keywords before the
/// parenthesis.
fn in_parentheses(parser: &mut Parser, left: &Expr, words: usize, negated: bool) -> SqlparserResult<Expr> {
    (0..=words).for_each(|_| parser.advance_token());
    let expr = Box::new(copy_of(left)?);
    let query = parser.maybe_parse(|parser| {
        let query = parser.parse_query()?;
        parser.expect_token(&Token::RParen)?;
        Ok(query)
    })?;
    if let Some(subquery) = query {
        return Ok(Expr::InSubquery {
            expr,
            subquery,
            negated,
        });
    }
    let list = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::InList { expr, list, negated })
}

/// Parses the special functions whose names are not sqlparser keywords.
fn by_name(parser: &mut Parser) -> Option<SqlparserResult<Expr>> {
    let Token::Word(name) = &parser.peek_token_ref().token else {
        return None;
    };
    if name.value.eq_ignore_ascii_case("weight_string") {
        Some(weight_string(parser))
    } else if name.value.eq_ignore_ascii_case("json_value") {
        Some(json_value(parser))
    } else {
        None
    }
}

/// Parses `POSITION(part IN whole)`. sqlparser retries a failed parse as an ordinary call, which takes
/// exponential time for nested calls.
fn position(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let expr = Box::new(parser.parse_subexpr(Mysql::default().prec_value(Precedence::Between))?);
    parser.expect_keyword_is(Keyword::IN)?;
    let r#in = Box::new(parser.parse_expr()?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Position { expr, r#in })
}

/// Parses `WEIGHT_STRING(x [AS {CHAR | BINARY}(n)])`. The AS clause pads or truncates `x` to length `n`.
fn weight_string(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let mut text = parser.parse_expr()?;
    if parser.parse_keyword(Keyword::AS) {
        let kind = parser.expect_one_of_keywords(&[Keyword::CHAR, Keyword::BINARY])?;
        parser.expect_token(&Token::LParen)?;
        let length = parser.parse_literal_uint()?;
        parser.expect_token(&Token::RParen)?;
        text = if kind == Keyword::BINARY {
            cast_to(text, DataType::Binary(Some(length)))
        } else {
            let length = Expr::value(sql::Value::Number(length.to_string(), false));
            function("RPAD", vec![text, length, blank()])
        };
    }
    parser.expect_token(&Token::RParen)?;
    Ok(function("WEIGHT_STRING", vec![text]))
}

fn blank() -> Expr {
    Expr::value(sql::Value::SingleQuotedString(" ".into()))
}

/// Parses `JSON_VALUE(document, path [RETURNING type] [{NULL | ERROR | DEFAULT value} ON EMPTY] [{…} ON
/// ERROR])` into a call with five arguments. The type is represented as a cast of NULL.
fn json_value(parser: &mut Parser) -> SqlparserResult<Expr> {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let document = parser.parse_expr()?;
    parser.expect_token(&Token::Comma)?;
    let place = parser.peek_token();
    let path = match parser.parse_expr()? {
        path @ (Expr::Value(_) | Expr::Prefixed { .. }) => path,
        _ => return parser.expected("a path", place),
    };
    let (data_type, charset) = match parser.parse_keyword(Keyword::RETURNING) {
        true => cast_type(parser)?,
        false => (DataType::Char(Some(JSON_VALUE_LENGTH)), None),
    };
    let on_empty = json_otherwise(parser, Keyword::EMPTY)?;
    let on_error = json_otherwise(parser, Keyword::ERROR)?;
    parser.expect_token(&Token::RParen)?;
    let returned = cast_or_convert(null(), data_type, charset);
    Ok(function(
        "JSON_VALUE",
        vec![document, path, returned, on_empty, on_error],
    ))
}

const JSON_VALUE_LENGTH: sql::CharacterLength = sql::CharacterLength::IntegerLength {
    length: 512,
    unit: None,
};

fn null() -> Expr {
    Expr::value(sql::Value::Null)
}

/// Parses an optional ON EMPTY or ON ERROR clause and returns its fallback value. ERROR is represented by the
/// identifier `ERROR`.
fn json_otherwise(parser: &mut Parser, when: Keyword) -> SqlparserResult<Expr> {
    for word in [Keyword::NULL, Keyword::ERROR, Keyword::DEFAULT] {
        let found = parser.maybe_parse(|parser| {
            parser.expect_keyword(word)?;
            let value = match word {
                Keyword::NULL => null(),
                Keyword::ERROR => Expr::Identifier(sql::Ident::new("ERROR")),
                _ => parser.parse_expr()?,
            };
            parser.expect_keywords(&[Keyword::ON, when])?;
            Ok(value)
        })?;
        if let Some(value) = found {
            return Ok(value);
        }
    }
    Ok(null())
}
