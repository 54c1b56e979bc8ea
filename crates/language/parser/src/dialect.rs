//! Adapts sqlparser's MySQL dialect to MySQL's operator precedence and expression syntax.

use std::any::TypeId;

use sqlparser::ast as sql;
use sqlparser::dialect::{Dialect, MySqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::lexer::NotText;
use super::match_against;
use super::reserved::is_reserved;
use super::special_syntax;

/// The precedence of unary signs and BINARY, which bind more tightly than any binary operator.
pub(crate) const SIGN: u8 = 47;
/// The precedence of `->` and `->>`. It is the highest, because `column->'path'` is a single operand.
const ARROW: u8 = 60;

/// A dialect that delegates to `MySqlDialect`, except where that differs from MySQL's behaviour.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Mysql {
    base: MySqlDialect,
}

/// Parses a non-UTF-8 string literal at `ahead` tokens from the cursor as `introducer x'…'`. The introducer
/// makes it a string in every context, unlike a bare hexadecimal literal.
fn not_text(parser: &mut Parser, introducer: String, ahead: usize) -> Option<sql::Expr> {
    let literal = parser.peek_nth_token(ahead);
    let NotText(digits) = literal.token else {
        return None;
    };
    for _ in 0..=ahead {
        parser.advance_token();
    }
    let value = sql::Value::HexStringLiteral(digits).with_span(literal.span);
    Some(sql::Expr::Prefixed {
        prefix: sql::Ident::with_span(literal.span, introducer),
        value: Box::new(sql::Expr::Value(value)),
    })
}

macro_rules! as_base {
    ($($method:ident),* $(,)?) => {
        $(fn $method(&self) -> bool { self.base.$method() })*
    };
}

impl Dialect for Mysql {
    /// Identifies this dialect as `MySqlDialect`, so that sqlparser enables its MySQL-specific rules.
    fn dialect(&self) -> TypeId {
        TypeId::of::<MySqlDialect>()
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        self.base.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        self.base.is_identifier_part(ch)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        self.base.is_delimited_identifier_start(ch)
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        self.base.identifier_quote_style(identifier)
    }

    as_base!(
        supports_string_literal_backslash_escape,
        ignores_wildcard_escapes,
        supports_numeric_prefix,
        supports_bitwise_shift_operators,
        require_interval_qualifier,
        supports_limit_comma,
        supports_create_table_select,
        supports_insert_set,
        supports_user_host_grantee,
        supports_table_hints,
        supports_select_modifiers,
        supports_update_order_by,
        supports_data_type_signed_suffix,
        supports_cross_join_constraint,
        supports_double_ampersand_operator,
        supports_binary_kw_as_cast,
        supports_comment_optimizer_hint,
        supports_group_by_with_modifier,
        supports_left_associative_joins_without_parens,
    );

    fn supports_bang_not_operator(&self) -> bool {
        true
    }

    /// Disables this sqlparser feature, because Ilmenite's own lexer already handles comments and the
    /// concatenation of adjacent strings.
    fn supports_multiline_comment_hints(&self) -> bool {
        false
    }

    fn supports_string_literal_concatenation(&self) -> bool {
        false
    }

    /// Allows any word that MySQL does not reserve as an alias, even if other dialects reserve it.
    fn is_table_factor_alias(&self, _explicit: bool, kw: &Keyword, _parser: &mut Parser) -> bool {
        !is_reserved(*kw, &kw.to_string())
    }

    fn is_select_item_alias(&self, _explicit: bool, kw: &Keyword, _parser: &mut Parser) -> bool {
        !is_reserved(*kw, &kw.to_string())
    }

    /// Allows MySQL's compound units, such as DAY_SECOND, in EXTRACT and INTERVAL.
    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<sql::Expr, ParserError>> {
        let op = match &parser.peek_token_ref().token {
            Token::Minus => sql::UnaryOperator::Minus,
            Token::Plus => sql::UnaryOperator::Plus,
            Token::Tilde => sql::UnaryOperator::BitwiseNot,
            Token::ExclamationMark => sql::UnaryOperator::BangNot,
            NotText(_) => return not_text(parser, "_binary".to_owned(), 0).map(Ok),
            Token::Word(word)
                if word.quote_style.is_none()
                    && word.value.starts_with('_')
                    && matches!(parser.peek_nth_token_ref(1).token, NotText(_)) =>
            {
                let introducer = word.value.clone();
                return not_text(parser, introducer, 1).map(Ok);
            }
            Token::Word(word) if word.keyword == Keyword::MATCH && match_against::is_next(parser) => {
                return Some(match_against::parse(parser));
            }
            Token::Word(word) if word.quote_style.is_none() => {
                return special_syntax::parse(parser, word.keyword);
            }
            _ => return None,
        };
        parser.advance_token();
        Some(parser.parse_subexpr(SIGN).map(|expr| sql::Expr::UnaryOp {
            op,
            expr: Box::new(expr),
        }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        expr: &sqlparser::ast::Expr,
        precedence: u8,
    ) -> Option<Result<sqlparser::ast::Expr, ParserError>> {
        use sqlparser::ast::{BinaryOperator, Expr};
        if special_syntax::at_sounds_like(parser) {
            return Some(special_syntax::sounds_like(parser, expr, precedence));
        }
        if let Some(parsed) = special_syntax::beside_queries(parser, expr) {
            return Some(parsed);
        }
        let op = match &parser.peek_token_ref().token {
            Token::Word(word) if word.quote_style.is_none() => match word.keyword {
                Keyword::DIV => BinaryOperator::MyIntegerDivide,
                Keyword::MOD => BinaryOperator::Modulo,
                _ => return None,
            },
            Token::Arrow => BinaryOperator::Arrow,
            Token::LongArrow => BinaryOperator::LongArrow,
            _ => return None,
        };
        parser.advance_token();
        let left = match super::depth::copy_of(expr) {
            Ok(left) => Box::new(left),
            Err(error) => return Some(Err(error)),
        };
        Some(parser.parse_subexpr(precedence).map(|right| match right {
            // In `column->'path' COLLATE c`, COLLATE applies to the extracted value, not to the path.
            Expr::Collate {
                expr: right,
                collation,
            } if precedence == ARROW => {
                let expr = Box::new(Expr::BinaryOp { left, op, right });
                Expr::Collate { expr, collation }
            }
            right => Expr::BinaryOp {
                left,
                op,
                right: Box::new(right),
            },
        }))
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        match &parser.peek_token_ref().token {
            Token::Arrow | Token::LongArrow => Some(Ok(ARROW)),
            Token::StringConcat => Some(Ok(46)),
            Token::Caret => Some(Ok(45)),
            Token::ShiftLeft | Token::ShiftRight => Some(Ok(26)),
            // `:=` is not an infix operator here. Only a variable can be assigned, and the prefix parser
            // reads the whole assignment.
            Token::Assignment => Some(Ok(0)),
            Token::Word(word) if word.quote_style.is_none() && word.keyword == Keyword::MOD => {
                Some(Ok(self.prec_value(Precedence::MulDivModOp)))
            }
            Token::Word(_) if special_syntax::at_sounds_like(parser) => {
                Some(Ok(self.prec_value(Precedence::Like)))
            }
            _ => None,
        }
    }

    /// Returns the precedence levels of MySQL's grammar. From tightest to loosest they are `||`, `^`,
    /// `* / DIV % MOD`, `+ -`, `<< >>`, `&`, `|`, `IN BETWEEN LIKE`, comparisons, NOT, AND, XOR and OR.
    /// MySQL's manual differs from its grammar by listing IN and LIKE with the comparisons.
    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            Precedence::Ampersand => 23,
            Precedence::Pipe => 22,
            Precedence::Like | Precedence::Between => 21,
            Precedence::Is | Precedence::Eq => 20,
            Precedence::Xor => 7,
            other => self.base.prec_value(other),
        }
    }
}
